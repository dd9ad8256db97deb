//! Tests with disks that have little room, and with files that are in use on the target.

use std::{
    fs::{self, File},
    io::{ErrorKind, Write as _},
    os::unix::fs::{FileExt as _, PermissionsExt as _, fchown},
    process::{Command, Stdio},
};

use havre_core::{
    config::module::{BarrierAcknowledgement::Durable, WriteMode},
    effect::VolumeEvent,
};
use havre_harness::need;
use havre_replication::fs::{ITSELF, set_xattrs};
use rustix::{
    fs::{FallocateFlags, XattrFlags},
    io::Errno,
};

use super::{Pair, TestVolume, faults::SmallDisk, pattern, write_synced};
use crate::storage::volume::{fs::root_handle, testkit::until};

pub(super) fn served_from(disk: &SmallDisk) -> Pair {
    let mut pair = Pair::new(Durable, WriteMode::Back);
    let listen = pair.source.settings.listen;
    pair.source = TestVolume::new(disk.mount.clone(), Durable, WriteMode::Back, listen);
    pair.source.boot();
    pair.serve();
    pair.admit(true);
    pair.follow();
    pair.in_sync();
    pair
}

/// Returns a file that takes all space but `free_bytes`.
pub(super) fn fill(disk: &SmallDisk, free_bytes: u64) -> File {
    let mut filler = File::create(disk.mount.join("filler")).expect("create");
    // Small writes through a mount are slow, so they take only the last 2 MiB.
    let free =
        rustix::fs::statvfs(&disk.mount).map(|it| it.f_bavail * it.f_frsize).expect("statvfs");
    for _ in 0..free.saturating_sub(2 << 20) >> 16 {
        filler.write_all(&[1; 1 << 16]).expect("there is room");
    }
    while filler.write_all(&[1; 1024]).is_ok() {}
    filler.set_len(filler.metadata().expect("stat").len() - free_bytes).expect("truncate");
    filler
}

fn resync(pair: &mut Pair) {
    pair.target.crash();
    pair.standalone();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
}

#[test]
fn after_a_call_fails_halfway_the_cache_and_both_copies_agree() {
    need::root();
    let disk = SmallDisk::new(16 << 20);
    let mut pair = served_from(&disk);
    let path = pair.source.path("image");
    write_synced(&path, &pattern(1 << 20, 1));
    let file = File::options().write(true).open(&path).expect("open");
    let zeroed = rustix::fs::fallocate(&file, FallocateFlags::ZERO_RANGE, 0, 64 << 20);
    assert_eq!(zeroed, Err(Errno::NOSPC));
    let shown = fs::read(&path).expect("read");
    drop(file);
    assert!(pair.source.wait_lost().contains("halfway"));
    resync(&mut pair);
    assert!(shown == fs::read(pair.target.path("image")).expect("read"), "the cache is stale");
    pair.assert_equal_at_the_end();
}

#[test]
fn a_tool_that_fills_the_disk_fails_and_keeps_its_original() {
    need::root();
    let (disk, outside) = (SmallDisk::new(16 << 20), tempfile::tempdir().expect("tempdir"));
    let (pair, original) = (served_from(&disk), outside.path().join("original"));
    fs::write(&original, pattern(24 << 20, 1)).expect("write");
    let succeeds = |script: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-c", script]).arg(&original).current_dir(&pair.source.dir);
        shell.stderr(Stdio::null()).status().expect("sh is there").success()
    };
    assert!(!succeeds("mv $0 copy") && original.exists());
    assert!(succeeds("head -c 1000 $0 >copy"), "the file is whole again");
    assert!(succeeds("timeout 60 cp /dev/zero --sparse=never endless; [ $? = 1 ]"), "no error");
}

#[test]
fn a_log_holds_exactly_the_appends_that_a_full_disk_has_accepted() {
    need::root();
    for (mib, program) in [(16, "mkfs.ext4"), (120, "mkfs.btrfs")] {
        let disk = SmallDisk::formatted(mib << 20, program, &["-q"]);
        let pair = served_from(&disk);
        let (path, filler) = (pair.source.path("log"), disk.mount.join("filler"));
        write_synced(&filler, &pattern(4 << 20, 0));
        let mut log = File::options().create(true).append(true).open(&path).expect("create");
        let (record, mut accepted) = (pattern(50_001, 1), Vec::new());
        let error = loop {
            match log.write(&record) {
                Ok(len) => accepted.extend_from_slice(&record[..len]),
                Err(error) => break error,
            }
            assert!(accepted.len() as u64 <= mib << 20, "more was accepted than fits: {program}");
        };
        assert_eq!(error.kind(), ErrorKind::StorageFull);
        fs::remove_file(filler).expect("unlink");
        until("room for an append", || log.write_all(b"!").is_ok());
        accepted.push(b'!');
        log.sync_all().expect("nothing that was accepted is lost");
        assert!(fs::read(pair.target.path("log")).expect("read") == accepted, "{program}");
        assert!(fs::read(&path).expect("read") == accepted, "{program}");
    }
}

#[test]
fn the_bytes_of_a_refused_write_do_not_stay_in_the_cache() {
    need::root();
    let disk = SmallDisk::new(16 << 20);
    let pair = served_from(&disk);
    let path = pair.source.path("sparse");
    let file = File::create(&path).expect("create");
    file.set_len(1 << 20).expect("truncate");
    let (mut content, _filler) = (fs::read(&path).expect("read"), fill(&disk, 0));
    let mut written = 0;
    for offset in (0..900_000).step_by(50_000) {
        written = file.write_at(&[7; 40_000], offset as u64).unwrap_or(0);
        content[offset..offset + written].fill(7);
    }
    assert_eq!(written, 0, "the disk is full");
    until("the stored content", || fs::read(&path).expect("read") == content);
}

#[test]
fn a_write_by_root_keeps_the_set_id_bits_on_a_nearly_full_disk() {
    need::root();
    let disk = SmallDisk::new(16 << 20);
    let pair = served_from(&disk);
    let file = File::create(pair.source.path("program")).expect("create");
    fchown(&file, Some(1234), None).expect("chown");
    file.set_permissions(fs::Permissions::from_mode(0o6755)).expect("chmod");
    file.write_all_at(b"text", 0).and_then(|()| file.sync_all()).expect("write");
    drop(file);
    pair.assert_equal_at_the_end();
}

#[test]
fn extended_attributes_can_exchange_their_sizes() {
    need::root();
    let disk = SmallDisk::formatted(16 << 20, "mkfs.ext4", &["-q", "-F", "-b", "4096"]);
    let file = root_handle(&disk.mount).and_then(|dir| dir.create(b"f", 0o600)).expect("create");
    for (a, b) in [(200, 3_000), (3_000, 200)] {
        let wanted = vec![(b"user.a".to_vec(), vec![1; a]), (b"user.b".to_vec(), vec![2; b])];
        set_xattrs(&*file, ITSELF, &wanted).expect("they fit");
        assert_eq!(file.xattrs(ITSELF).expect("read"), wanted);
    }
}

#[test]
fn a_resync_frees_the_blocks_of_removed_extended_attributes_first() {
    need::root();
    let disk = SmallDisk::formatted(16 << 20, "mkfs.ext4", &["-q", "-F", "-b", "4096"]);
    let mut pair = Pair::new(Durable, WriteMode::Back);
    let peer = pair.target.settings.peer;
    pair.target = TestVolume::new(disk.mount.clone(), Durable, WriteMode::Back, peer);
    fs::create_dir(pair.source.path("z")).expect("mkdir");
    let paths = Vec::from_iter((0..500).map(|number| pair.source.path(&format!("z/{number}"))));
    for path in &paths {
        // The values differ, because ext4 shares equal blocks.
        let value = format!("{:3000}", path.display());
        File::create(path).expect("create");
        rustix::fs::setxattr(path, "user.a", value.as_bytes(), XattrFlags::empty()).expect("set");
    }
    pair.source.boot();
    pair.serve();
    pair.admit(true);
    pair.follow();
    pair.in_sync();
    pair.target.crash();
    pair.standalone();
    let free = rustix::fs::statvfs(&disk.mount).map(|it| it.f_bfree * it.f_bsize).expect("statvfs");
    write_synced(&pair.source.path("a"), &pattern(free as usize + (512 << 10), 1));
    paths.iter().for_each(|path| rustix::fs::removexattr(path, "user.a").expect("remove"));
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    pair.assert_equal_at_the_end();
}

#[test]
fn a_resync_ends_on_btrfs_although_patched_files_keep_their_old_data() {
    need::root();
    let disk = SmallDisk::formatted(200 << 20, "mkfs.btrfs", &["-q"]);
    let mut pair = Pair::new(Durable, WriteMode::Back);
    let peer = pair.target.settings.peer;
    pair.target = TestVolume::new(disk.mount.clone(), Durable, WriteMode::Back, peer);
    let free =
        rustix::fs::statvfs(&disk.mount).map(|it| it.f_bavail * it.f_bsize).expect("statvfs");
    let content = |salt| pattern(free as usize / 10 * 8, salt);
    let [first, second, other] = ["first", "second", "other"].map(|name| pair.source.path(name));
    // A file that is written at once gets large extents.
    for path in [&first, &pair.target.path("first")] {
        write_synced(path, &content(1));
    }
    pair.source.boot();
    pair.serve();
    pair.admit(true);
    pair.follow();
    pair.in_sync();
    let changes: [&dyn Fn(); 3] = [
        &|| write_synced(&first, &content(2)),
        &|| {
            let file = File::options().write(true).open(&first);
            file.and_then(|it| it.set_len(1 << 16)).expect("truncate");
            write_synced(&second, &content(3));
            fs::hard_link(&second, &other).expect("link");
        },
        &|| write_synced(&second, &content(4)),
    ];
    for change in changes {
        pair.target.crash();
        pair.standalone();
        change();
        pair.admit(false);
        pair.follow();
        let has_failed = pair.target.wait(|event| match event {
            VolumeEvent::CaughtUp { .. } => Some(false),
            VolumeEvent::Failed { .. } => Some(true),
            _ => None,
        });
        if has_failed {
            resync(&mut pair);
        } else {
            pair.source.wait_caught_up();
        }
    }
    pair.assert_equal_at_the_end();
}

#[test]
fn programs_that_run_on_the_target_are_deleted_and_replaced() {
    need::root();
    let mut pair = Pair::running(Durable, WriteMode::Back);
    let names = ["deleted", "single", "linked"];
    for name in names {
        fs::copy("/bin/sh", pair.source.path(name)).expect("copy");
    }
    fs::hard_link(pair.source.path("linked"), pair.source.path("other")).expect("link");
    // The target closes its files, so that they can be executed.
    pair.target.crash();
    pair.source.wait_lost();
    resync(&mut pair);
    let run = |name| {
        // A child of a parallel test may hold an inherited descriptor for a moment.
        let mut program = None;
        until("the program's start", || {
            program = Command::new(pair.target.path(name)).stdin(Stdio::piped()).spawn().ok();
            program.is_some()
        });
        program
    };
    let programs = names.map(run);
    fs::remove_file(pair.source.path("deleted")).expect("unlink");
    for name in &names[1..] {
        fs::write(pair.source.path(name), name).expect("write");
    }
    let reason = pair.source.wait_lost();
    assert!(reason.contains("/single cannot be changed"), "{reason}");
    resync(&mut pair);
    pair.assert_equal_at_the_end();
    for mut program in programs.into_iter().flatten() {
        program.wait().expect("it ends with its input");
    }
}

#[test]
fn the_space_of_a_deleted_file_serves_the_next_file_on_a_full_source() {
    super::descriptor_store::with_store(|socket| {
        let (disk, mut pair) = (SmallDisk::new(16 << 20), Pair::new(Durable, WriteMode::Back));
        let listen = pair.source.settings.listen;
        pair.source = TestVolume::new(disk.mount.clone(), Durable, WriteMode::Back, listen);
        pair.source.settings.descriptor_store = Some(socket);
        pair.source.boot();
        pair.serve();
        drop(fill(&disk, 900_000));
        let (path, content) = (pair.source.path("recording"), pattern(600_000, 1));
        let record = |_| fs::write(&path, &content).and_then(|()| fs::remove_file(&path));
        let recorded = (0..10).try_for_each(record);
        pair.source.ask_ok(havre_core::effect::VolumeRequest::Close { clean: true });
        recorded.expect("each file fits");
    });
}
