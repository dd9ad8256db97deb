//! Tests of long reads and writes, which bypass the cache of the backing files.

use std::{
    fs::{self, File},
    os::{
        fd::AsFd as _,
        unix::fs::{FileExt as _, MetadataExt as _},
    },
    path::Path,
    time::Duration,
};

use havre_core::{
    config::module::{BarrierAcknowledgement, WriteMode},
    rng::Rng,
};
use havre_harness::need;
use rustix::{
    fs::{Advice, Mode, OFlags, fadvise, openat},
    mm::{MapFlags, ProtFlags},
};

use super::{Pair, SyncTrust, TestVolume, ended, faults::SmallDisk, pattern, until, write_synced};
use crate::{
    fuse::pieces::start_writing,
    storage::volume::direct::{DirectOutcome, DirectWriter, OwnedWrite},
};

const MIB: usize = 1 << 20;

/// Starts a pair whose copies are on `disk`. Also returns the source's backing directory.
fn pair_on(disk: &SmallDisk) -> (Pair, File) {
    let (contract, write) = (BarrierAcknowledgement::Durable, WriteMode::Back);
    let mut pair = Pair::new(contract, write);
    let listen = pair.source.settings.listen;
    [pair.source, pair.target] = ["source", "target"].map(|name| {
        fs::create_dir(disk.mount.join(name)).expect("mkdir");
        TestVolume::new(disk.mount.join(name), contract, write, listen)
    });
    let backing = File::open(&pair.source.dir).expect("open");
    pair.source.boot();
    pair.serve();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    (pair, backing)
}

fn cached_bytes(file: &File) -> usize {
    let len = file.metadata().expect("stat").len() as usize;
    let mut pages = vec![0u8; len.div_ceil(4096)];
    // SAFETY: the mapping is new and is never accessed, and `pages` has a byte for each page.
    unsafe {
        let (anywhere, flags) = (std::ptr::null_mut(), MapFlags::SHARED);
        let start = rustix::mm::mmap(anywhere, len, ProtFlags::READ, flags, file, 0).expect("mmap");
        assert_eq!(libc::mincore(start, len, pages.as_mut_ptr()), 0);
        rustix::mm::munmap(start, len).expect("munmap");
    }
    pages.iter().filter(|page| *page & 1 != 0).count() * 4096
}

#[test]
fn a_stream_is_cached_only_by_the_mount() {
    need::root();
    let disk = SmallDisk::new(256 << 20);
    let (pair, backing) = pair_on(&disk);
    let (path, content) = (pair.source.path("video"), pattern(32 * MIB, 1));
    write_synced(&path, &content);
    let beneath =
        File::from(openat(backing, "video", OFlags::RDONLY, Mode::empty()).expect("open"));
    let copy = File::open(pair.target.path("video")).expect("open");
    assert!(cached_bytes(&copy) < 2 * MIB, "the target has cached {}", cached_bytes(&copy));
    // The source drops pages behind a stream as it continues, unless the disk is too slow.
    until("the source to drop its pages", || {
        let file = File::options().write(true).open(&path).expect("open");
        file.write_all_at(&content[31 * MIB..], 31 * MIB as u64).expect("write");
        file.sync_all().expect("fsync");
        cached_bytes(&beneath) <= 4 * MIB
    });
    fadvise(File::open(&path).expect("open"), 0, None, Advice::DontNeed).expect("fadvise");
    assert!(fs::read(&path).expect("read") == content);
    assert!(cached_bytes(&beneath) < 8 * MIB, "a read has cached {}", cached_bytes(&beneath));
    drop((beneath, copy));
    pair.assert_equal_at_the_end();
}

/// Mixes long and short writes, truncations, renames and reads, and compares each read with a
/// model.
fn mix_operations(directory: &Path, copy: &Path, seed: u64) {
    let (mut rng, mut model) = (Rng::new(seed), Vec::new());
    let mut draw = |below: usize| rng.next_u64() as usize % below;
    let mut name = format!("{seed}-first");
    let file = File::create_new(directory.join(&name)).expect("create");
    for step in 0..120 {
        let (offset, len) = match draw(8) {
            0..3 => (draw(512) * 4096, (32 + draw(200)) * 4096),
            3..5 => (draw(3 * MIB), 1 + draw(9000)),
            5 => {
                model.resize(draw(3 * MIB), 0);
                file.set_len(model.len() as u64).expect("truncate");
                continue;
            }
            6 => {
                let before = std::mem::replace(&mut name, format!("{seed}-{step}"));
                fs::rename(directory.join(before), directory.join(&name)).expect("rename");
                // A reader on the secondary fills the cache that direct writes must invalidate.
                drop(fs::read(copy.join(&name)));
                continue;
            }
            _ => {
                file.sync_data().expect("fdatasync");
                fadvise(&file, 0, None, Advice::DontNeed).expect("fadvise");
                assert!(fs::read(directory.join(&name)).expect("read") == model, "{seed}: {step}");
                continue;
            }
        };
        model.resize(model.len().max(offset + len), 0);
        model[offset..offset + len].fill(step + 1);
        file.write_all_at(&model[offset..offset + len], offset as u64).expect("write");
        start_writing(&file, 0..0);
    }
    file.sync_all().expect("fsync");
    until("the copy", || fs::read(copy.join(&name)).is_ok_and(|content| content == model));
}

#[test]
fn direct_and_cached_access_see_the_same_data() {
    need::root();
    let small_blocks = ["-q", "-F", "-O", "^extent,^64bit", "-b", "1024"];
    for (program, arguments) in [
        ("mkfs.ext4", &["-q", "-F"][..]),
        ("mkfs.ext4", &small_blocks),
        ("mkfs.xfs", &["-q"]),
        ("mkfs.btrfs", &["-q"]),
    ] {
        let disk = SmallDisk::formatted(1 << 30, program, arguments);
        let (pair, _) = pair_on(&disk);
        let applications = [1, 2, 3].map(|seed| {
            let (directory, copy) = (pair.source.dir.clone(), pair.target.dir.clone());
            std::thread::spawn(move || mix_operations(&directory, &copy, seed))
        });
        applications.into_iter().for_each(ended);
        pair.assert_equal_at_the_end();
    }
}

struct AlignedWrite(Vec<u8>);

// SAFETY: the data is on the heap, and nothing changes it.
unsafe impl OwnedWrite for AlignedWrite {
    fn bytes(&self) -> &[u8] {
        &self.0[self.0.as_ptr().addr().wrapping_neg() % 4096..][..MIB]
    }
}

#[test]
fn direct_writes_pause_after_a_failure_and_the_next_data_path_waits_for_them() {
    need::root();
    let disk = SmallDisk::new(16 << 20);
    let file = File::create(disk.mount.join("file")).expect("create");
    let mut writer = DirectWriter::new(&disk.mount).expect("no earlier writer");
    let mut outcomes = Vec::new();
    for offset in (0..32 * MIB as u64).step_by(MIB) {
        let write = AlignedWrite(vec![7; MIB + 4096]);
        let Some(admission) = writer.admit(file.as_fd(), offset, write.bytes()) else { break };
        writer.queue(admission, write);
        writer.wait_for_all();
        outcomes.push(writer.finished().expect("it has ended").1);
    }
    assert_eq!(outcomes.pop(), Some(DirectOutcome::Failed), "the disk is full");
    assert!(outcomes.len() > 4 && outcomes.iter().all(|it| *it == DirectOutcome::Written));

    let folder = disk.mount.clone();
    let next = std::thread::spawn(move || drop(DirectWriter::<AlignedWrite>::new(&folder)));
    std::thread::sleep(Duration::from_millis(100));
    assert!(!next.is_finished());
    drop(writer);
    ended(next);
}

#[test]
fn a_sync_of_xfs_flushes_the_cache_of_the_disk() {
    need::root();
    let disk = SmallDisk::formatted(1 << 30, "mkfs.xfs", &["-q"]);
    let root = File::open(&disk.mount).expect("open");
    let device = root.metadata().expect("stat").dev();
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    // Source: Linux, Documentation/block/stat.rst.
    let flushes = || {
        let counts = fs::read_to_string(format!("/sys/dev/block/{major}:{minor}/stat"));
        counts.expect("sysfs").split_whitespace().nth(15).expect("16 fields").to_owned()
    };
    let file = File::create(disk.mount.join("file")).expect("create");
    fs::create_dir(disk.mount.join(".havre")).expect("mkdir");
    fs::write(disk.mount.join(".havre/label"), "label").expect("write");
    let trust = SyncTrust::noted_in(disk.mount.join("note"));
    for round in 0..100 {
        file.write_all_at(&[round; 4096], 0).expect("write");
        let before = flushes();
        trust.sync(&root).expect("sync");
        assert_ne!(flushes(), before, "round {round}");
    }
}
