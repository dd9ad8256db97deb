//! Tests that the simulator's file system gives the same results as ext4 for random operations.

use std::{io, path::Path, process::Command};

use havre_core::{
    replication::record::{AllocateMode, Location, RenameMode},
    rng::Rng,
};
use havre_linux::storage::volume::fs::root_handle;
use havre_replication::{
    files::{directories::ReplicatedDirectories, exclusions::ExcludedEntries},
    fs::{ITSELF, InodeKind, NewEntry, OpenFor},
};
use havre_sim::files::{fs::SimulatedFileSystem, tree::ComparedTree};

use crate::need;

const PATHS: [&str; 8] = ["a", "b", "c", "a/a", "a/b", "b/a", "b/b", "a/a/a"];

/// Performs the operation that the random `numbers` encode. Returns the bytes that the operation
/// has read, if any.
fn perform(places: &mut ReplicatedDirectories, numbers: [u64; 4]) -> io::Result<Vec<u8>> {
    let [kind, first, second, value] = numbers;
    let [from, to] = [first, second].map(|at| Location::new(0, PATHS[at as usize % PATHS.len()]));
    places.forget_parents();
    let (dir, name) = places.parent(&from)?;
    let file = || dir.open(name, OpenFor::Writing);
    let (offset, byte) = (value % 9_000, value as u8);
    match kind % 18 {
        0 => dir.create(name, 0o600).map(drop),
        1 | 2 => dir.make(name, NewEntry::Directory),
        3 => dir.make(name, NewEntry::Symlink(b"nowhere")),
        4 => dir.unlink(name),
        5 => dir.remove_directory(name),
        6 | 7 => {
            let modes = [RenameMode::Replace, RenameMode::NoReplace, RenameMode::Exchange];
            let (to_dir, to_name) = places.parent(&to)?;
            dir.rename(name, (&*to_dir, to_name), modes[value as usize % modes.len()])
        }
        8 => places.parent(&to).and_then(|(to_dir, to_name)| dir.link(name, (&*to_dir, to_name))),
        9 => file()?.write_at(&[byte; 3], offset),
        10 => file()?.set_len(offset),
        11 => file()?.allocate(AllocateMode::PunchHole, offset..offset + 5_000),
        12 => dir.set_owner(name, Some(byte.into()), None),
        13 => dir.set_mode(name, u16::from(byte)),
        14 if dir.status(name)?.kind != InodeKind::Symlink => {
            dir.set_xattr(name, b"user.a", &[byte])
        }
        16 => {
            let entry = dir.open(name, OpenFor::Status)?;
            let mut read = entry.read_link(ITSELF).unwrap_or_default();
            read.extend(entry.xattrs(ITSELF)?.into_iter().flat_map(|(_, value)| value));
            return Ok(read);
        }
        15 => {
            let unnamed = dir.create_unnamed()?;
            unnamed.write_at(&[byte], 1).and_then(|()| unnamed.link(ITSELF, (&*dir, name)))
        }
        _ => {
            let mut bytes = vec![0; 4_000];
            let len = file()?.read_at(&mut bytes, offset)?;
            return Ok(bytes[..len].to_vec());
        }
    }
    .map(|()| Vec::new())
}

/// Runs 300 random operations on ext4 and on the simulated file system. Returns the first
/// difference, or `None` if there is none.
fn compare(seed: u64, directory: &Path) -> Option<String> {
    let real = root_handle(directory).expect("it opens");
    real.set_mode(ITSELF, 0o700).expect("it is root's");
    let roots = [real, SimulatedFileSystem::new(1).root()];
    let mut both =
        roots.map(|root| ReplicatedDirectories::new([(root, ExcludedEntries::default())]));
    let mut rng = Rng::new(seed);
    (0..300).find_map(|_| {
        let numbers = [(); 4].map(|()| rng.next_u64() >> 8);
        let results = both.each_mut().map(|places| {
            perform(places, numbers).map_err(|error| {
                // Several errors mean "absent". No caller distinguishes between them, so the
                // comparison treats them as equal.
                if havre_replication::fs::is_absent(&error) {
                    io::ErrorKind::NotFound
                } else {
                    error.kind()
                }
            })
        });
        let [real, simulated] =
            both.each_ref().map(|it| ComparedTree::read(it).expect("reads").timeless());
        let different_results = (results[0] != results[1]).then(|| format!("{results:?}"));
        let difference = different_results.or_else(|| real.difference(&simulated))?;
        Some(format!("seed {seed}, operation {}: {difference}", numbers[0] % 18))
    })
}

#[test]
fn the_simulated_file_system_behaves_as_ext4() {
    need::disks();
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (image, disk) = (folder.path().join("image"), folder.path().join("disk"));
    let succeeds = |command: &mut Command| assert!(command.status().expect("it runs").success());
    std::fs::File::create(&image).and_then(|it| it.set_len(64 << 20)).expect("a new file");
    std::fs::create_dir(&disk).expect("a new directory");
    succeeds(Command::new("mkfs.ext4").arg("-q").arg(&image));
    succeeds(Command::new("mount").args(["-o", "loop"]).args([&image, &disk]));
    let difference = (1..=30).find_map(|seed| {
        let directory = disk.join(seed.to_string());
        std::fs::create_dir(&directory).ok();
        compare(seed, &directory)
    });
    succeeds(Command::new("umount").arg(&disk));
    assert_eq!(difference, None);
}
