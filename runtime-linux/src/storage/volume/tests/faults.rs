//! Tests with full disks, failed syncs, and other processes that interfere with the mounts.

use std::{
    assert_matches,
    fs::{self, File, OpenOptions},
    io::Write as _,
    path::PathBuf,
};

use havre_core::{
    config::module::{BarrierAcknowledgement, WriteMode},
    effect::{Outcome, VolumeEvent, VolumeRequest},
};
use havre_harness::need;
use havre_replication::files::intent_log::AppendError;
use rustix::{fs::FallocateFlags, io::Errno};
use tempfile::{TempDir, tempdir};

use super::{Pair, SyncTrust, TestVolume, ended, pattern, start, write_synced};
use crate::storage::volume::intent_log::open_log;

/// A small separate file system that a test can fill.
pub(super) struct SmallDisk {
    pub(super) mount: PathBuf,
    _image: TempDir,
}

impl SmallDisk {
    pub(super) fn new(bytes: u64) -> Self {
        Self::formatted(bytes, "mkfs.ext4", &["-q", "-F"])
    }

    pub(super) fn formatted(bytes: u64, program: &str, arguments: &[&str]) -> Self {
        need::programs(&[program, "mount", "fsfreeze"]);
        let image = tempdir().expect("tempdir");
        let file = image.path().join("disk");
        File::create(&file).expect("create").set_len(bytes).expect("set_len");
        let mount = image.path().join("mount");
        fs::create_dir(&mount).expect("mkdir");
        let run = |program: &str, arguments: &[&std::ffi::OsStr]| {
            std::process::Command::new(program)
                .args(arguments)
                .output()
                .is_ok_and(|output| output.status.success())
        };
        let arguments = arguments.iter().map(AsRef::as_ref).chain([file.as_os_str()]);
        let made = run(program, &arguments.collect::<Vec<_>>())
            && run("mount", &["-o".as_ref(), "loop".as_ref(), file.as_os_str(), mount.as_os_str()]);
        need::that(made, &format!("a loop device and the file system of {program}"));
        Self { mount, _image: image }
    }

    /// Freezes or thaws the file system. Writes block while it is frozen.
    fn freeze(&self, frozen: bool) {
        let command = if frozen { "--freeze" } else { "--unfreeze" };
        let status = std::process::Command::new("fsfreeze").arg(command).arg(&self.mount).status();
        assert!(status.expect("a part of util-linux, as mount is").success());
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").arg("-l").arg(&self.mount).output();
    }
}

#[test]
fn a_full_disk_on_the_target_stops_replication_but_not_the_application() {
    need::root();
    let disk = SmallDisk::new(24 << 20);
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    pair.target = TestVolume::new(
        disk.mount.clone(),
        BarrierAcknowledgement::Received,
        WriteMode::Back,
        pair.source.settings.listen,
    );
    let ballast = disk.mount.join(".havre/ballast");
    fs::create_dir_all(&ballast).expect("mkdir");
    write_synced(&ballast.join("ballast"), &vec![1; 12 << 20]);
    pair.source.boot();
    pair.serve();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    let path = pair.source.path("big");
    let writer = std::thread::spawn(move || {
        for n in 0..16u8 {
            let mut file = OpenOptions::new().create(true).append(true).open(&path).expect("open");
            file.write_all(&pattern(1 << 20, n)).expect("write");
            file.sync_all().expect("fsync");
        }
    });
    let reason = pair.source.wait_lost();
    assert!(reason.contains("no room for this copy") && reason.contains("/big: "), "{reason}");
    pair.standalone();
    ended(writer);
    let closed = pair.target.ask(VolumeRequest::Close { clean: false });
    assert_matches!(closed, Outcome::Failed(_), "a disk that failed is not closed cleanly");
    fs::remove_file(ballast.join("ballast")).expect("unlink");
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    pair.assert_equal_at_the_end();
    drop(disk);
}

/// When the sync fails, this many bytes are marked as dirty although they are equal on both nodes.
const DIRTY_BYTES: u64 = 4 << 20;

#[test]
fn what_a_target_could_not_sync_is_written_again_although_it_reads_as_equal() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Durable, WriteMode::Back);
    fs::create_dir(pair.source.path("d")).expect("mkdir");
    write_synced(&pair.source.path("d/big"), &pattern(DIRTY_BYTES as usize, 1));
    pair.target.settings.trust.fail_next(1);
    let path = pair.source.path("d/small");
    let writer = std::thread::spawn(move || write_synced(&path, b"small"));
    pair.source.wait_lost();
    pair.standalone();
    ended(writer);
    pair.target.wait(|event| matches!(event, VolumeEvent::Failed { .. }).then_some(()));
    // The failure is still known after the daemon restarts.
    pair.target.crash();
    let note = pair.target.state.path().join("unsynced");
    pair.target.settings.trust = SyncTrust::noted_in(note.clone());
    assert!(!pair.target.settings.trust.holds(), "the failure is noted");
    pair.admit(false);
    pair.follow();
    let copied = pair.in_sync();
    assert!(copied >= DIRTY_BYTES, "{copied} bytes were written again");
    assert!(pair.target.settings.trust.holds() && !note.exists(), "all is on the disk now");
    pair.assert_equal_at_the_end();
}

#[test]
fn a_source_whose_sync_failed_stops_and_is_written_again_by_the_other_node() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Durable, WriteMode::Back);
    fs::create_dir(pair.source.path("d")).expect("mkdir");
    write_synced(&pair.source.path("d/big"), &pattern(DIRTY_BYTES as usize, 2));
    let mut file = File::create(pair.source.path("d/small")).expect("create");
    file.write_all(b"small").expect("write");
    pair.source.settings.trust.fail_next(1);
    assert!(file.sync_all().is_err(), "the application learns that its data are not safe");
    assert!(file.sync_all().is_err(), "a later sync fails too");
    drop(file);
    pair.source.wait(|event| matches!(event, VolumeEvent::Failed { .. }).then_some(()));
    assert!(!pair.source.settings.trust.holds());
    // The other node takes over, and this node becomes the target.
    pair.source.ask_ok(VolumeRequest::Close { clean: false });
    pair.swap_roles();
    pair.generation += 1;
    pair.serve();
    pair.admit(false);
    pair.follow();
    let copied = pair.in_sync();
    assert!(copied >= DIRTY_BYTES, "{copied} bytes were written again");
    assert!(pair.target.settings.trust.holds());
    pair.assert_equal_at_the_end();
}

#[test]
fn a_source_that_cannot_trust_its_cache_keeps_every_dirty_region() {
    need::root();
    for trusts in [true, false] {
        let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
        if !trusts {
            pair.source.crash();
            pair.source.settings.trust.fail_next(1);
            assert!(pair.source.settings.trust.heed(Ok(())).is_err());
            pair.source.boot();
            pair.generation += 1;
            pair.serve();
            pair.target.ask_ok(VolumeRequest::Close { clean: false });
            pair.admit(false);
            pair.follow();
            pair.in_sync();
        }
        write_synced(&pair.source.path("f"), &pattern(100_000, 3));
        pair.source.ask_ok(VolumeRequest::Close { clean: true });
        pair.target.crash();
        let dirty_regions = pair.source.settings.open_dirty_set().expect("the log").dirty_regions();
        assert_eq!(dirty_regions.is_empty(), trusts, "{dirty_regions:?}");
    }
}

#[test]
fn an_application_gets_enospc_and_the_replica_stays_equal() {
    need::root();
    let disk = SmallDisk::new(16 << 20);
    for write in [WriteMode::Back, WriteMode::Through] {
        let mut pair = Pair::new(BarrierAcknowledgement::Durable, write);
        let listen = pair.source.settings.listen;
        pair.source =
            TestVolume::new(disk.mount.clone(), BarrierAcknowledgement::Durable, write, listen);
        pair.source.boot();
        pair.serve();
        pair.admit(true);
        pair.follow();
        pair.in_sync();
        let mut refused = File::create(pair.source.path("refused")).expect("create");
        refused.sync_all().expect("fsync");
        let path = pair.source.path("big");
        let mut file = OpenOptions::new().create(true).append(true).open(&path).expect("open");
        let error = (0..64u8)
            .map(|n| file.write_all(&pattern(1 << 20, n)).and_then(|()| file.sync_all()))
            .find_map(Result::err)
            .expect("the disk has no room for 64 MiB");
        assert_eq!(error.kind(), std::io::ErrorKind::StorageFull, "{write:?}: {error}");
        drop(file);
        // Even a failed write updates the modification time.
        for _ in 0..2 {
            let result = refused.write_all(&pattern(1 << 20, 7)).and_then(|()| refused.sync_all());
            assert!(result.is_err(), "{write:?}: the disk is full");
        }
        // The page cache must not keep showing data that neither node has stored.
        let is_gone = |_| {
            std::thread::sleep(std::time::Duration::from_millis(20));
            let shown = fs::read(pair.source.path("refused")).expect("read");
            shown.iter().skip(1 << 20).all(|byte| *byte == 0)
        };
        assert!((0..500).any(is_gone), "{write:?}: refused bytes are still read");
        // ext4 allocates the remaining space and extends the file before it fails.
        let reserved = rustix::fs::fallocate(&refused, FallocateFlags::empty(), 0, 64 << 20);
        assert_eq!(reserved, Err(Errno::NOSPC), "{write:?}");
        fs::remove_file(&path).expect("space is freed");
        write_synced(&pair.source.path("after"), &pattern(1 << 20, 9));
        fs::remove_file(pair.source.path("after")).expect("unlink");
        write_synced(&pair.source.path("small"), b"the application goes on");
        pair.assert_equal_at_the_end();
    }
    drop(disk);
}

#[test]
fn a_sync_reports_a_write_that_fitted_only_partly() {
    need::root();
    let disk = SmallDisk::new(16 << 20);
    let housekeeping = disk.mount.join(".havre");
    fs::create_dir(&housekeeping).expect("mkdir");
    let mut ballast = File::create(housekeeping.join("ballast")).expect("create");
    while ballast.write_all(&[1; 4096]).is_ok() {}
    let mut pair = Pair::new(BarrierAcknowledgement::Durable, WriteMode::Back);
    let listen = pair.source.settings.listen;
    pair.source = TestVolume::new(
        disk.mount.clone(),
        BarrierAcknowledgement::Durable,
        WriteMode::Back,
        listen,
    );
    pair.source.boot();
    pair.serve();
    pair.admit(true);
    pair.follow();
    pair.in_sync();
    let mut file = File::create(pair.source.path("f")).expect("create");
    file.sync_all().expect("fsync");
    let len = ballast.metadata().expect("stat").len();
    ballast.set_len(len - (100 << 10)).expect("truncate");
    ballast.sync_all().expect("the space is free from now on");
    // The write itself fails if the mount has become synchronous by now.
    let written = file.write_all(&pattern(200 << 10, 4));
    let error = written.and_then(|()| file.sync_all()).expect_err("half of it has no room");
    assert_eq!(error.kind(), std::io::ErrorKind::StorageFull, "{error}");
    File::open(&disk.mount).expect("open").sync_all().expect("the target has what came before");
    let there = fs::metadata(pair.target.path("f")).expect("there").len();
    assert!((1..200 << 10).contains(&there), "{there} bytes were written before it was full");
    drop((file, ballast));
    pair.assert_equal_at_the_end();
    drop(disk);
}

#[test]
fn a_target_that_writes_later_gets_the_modification_times_of_the_source() {
    need::root();
    let disk = SmallDisk::new(16 << 20);
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    let listen = pair.source.settings.listen;
    pair.target = TestVolume::new(
        disk.mount.clone(),
        BarrierAcknowledgement::Received,
        WriteMode::Back,
        listen,
    );
    pair.source.boot();
    pair.serve();
    pair.admit(true);
    pair.follow();
    pair.in_sync();
    disk.freeze(true);
    // Write each file in the same clock tick as its creation, so that the kernel reports no new
    // modification time.
    let written = (0..20).try_for_each(|n| fs::write(pair.source.path(&format!("f{n}")), b"new"));
    std::thread::sleep(std::time::Duration::from_millis(50));
    disk.freeze(false);
    written.expect("writes do not wait for the target");
    pair.assert_equal_at_the_end();
    drop(disk);
}

#[test]
fn a_lazy_unmount_with_open_files_is_detected() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    let file = File::create(pair.source.path("f")).expect("create");
    let other = tempdir().expect("tempdir");
    // Mounting and unmounting elsewhere must have no effect.
    rustix::mount::mount_bind(other.path(), other.path()).expect("mount");
    crate::fuse::unmount(other.path()).expect("unmount");
    file.sync_all().expect("it is served");
    rustix::mount::unmount(&pair.source.dir, rustix::mount::UnmountFlags::DETACH).expect("unmount");
    let error = pair.source.wait(|event| match event {
        VolumeEvent::Failed { error } => Some(error.clone()),
        _ => None,
    });
    assert!(error.contains("was unmounted"), "{error}");
    drop(file);
}

#[test]
fn a_directory_that_is_reached_by_a_symbolic_link_is_served_and_freed() {
    need::root();
    let place = tempdir().expect("tempdir");
    let mut pair = Pair::new(BarrierAcknowledgement::Durable, WriteMode::Back);
    let listen = pair.source.settings.listen;
    for (name, node) in [("source", &mut pair.source), ("target", &mut pair.target)] {
        let link = place.path().join(name);
        std::os::unix::fs::symlink(format!("real-{name}"), &link).expect("symlink");
        fs::create_dir(fs::read_link(&link).map(|real| place.path().join(real)).expect("link"))
            .expect("mkdir");
        *node = TestVolume::new(link, BarrierAcknowledgement::Durable, WriteMode::Back, listen);
    }
    pair.source.boot();
    pair.serve();
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    write_synced(&pair.source.path("f"), b"through the link");
    write_synced(&place.path().join("real-source/g"), b"directly");
    assert_eq!(fs::read(pair.target.path("g")).expect("there"), b"directly");
    assert!(fs::write(pair.target.path("x"), b"").is_err(), "the copy is read-only");
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.target.ask_ok(VolumeRequest::Close { clean: false });
    for node in [&pair.source, &pair.target] {
        assert_eq!(crate::fuse::mounted_at(&node.dir).expect("the mount table"), None);
        fs::write(node.path("x"), b"").expect("a plain directory");
    }
}

#[test]
fn a_file_system_inside_a_replicated_directory_is_refused_by_name() {
    need::root();
    let mut node = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back).source;
    let inside = node.path("inside");
    fs::create_dir(&inside).expect("mkdir");
    let flags = rustix::mount::MountFlags::empty();
    rustix::mount::mount("test", &inside, "tmpfs", flags, None).expect("mount");
    node.running = Some(start(node.settings.clone()).expect("a data path"));
    let refused = node.ask(VolumeRequest::Prepare);
    crate::fuse::unmount(&inside).expect("unmount");
    let Outcome::Failed(text) = &refused else { panic!("{refused:?}") };
    assert!(text.starts_with(&format!("{} is a file system", inside.display())), "{text}");
    node.ask_ok(VolumeRequest::Prepare);
}

#[test]
fn a_directory_that_another_daemon_of_this_machine_replicates_is_left_alone() {
    need::root();
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    // No store listens there. The path only distinguishes the two daemons.
    pair.source.settings.descriptor_store = Some("/nowhere/one".into());
    pair.source.boot();
    pair.serve();
    let (dir, listen) = (pair.source.dir.clone(), pair.source.settings.listen);
    let mut other = TestVolume::new(dir, BarrierAcknowledgement::Received, WriteMode::Back, listen);
    other.settings.descriptor_store = Some("/nowhere/two".into());
    other.running = Some(start(other.settings.clone()).expect("a data path"));
    let refused = other.ask(VolumeRequest::Prepare);
    let Outcome::Failed(text) = &refused else { panic!("{refused:?}") };
    assert!(text.contains("is already replicated by another daemon of this machine"), "{text}");
    write_synced(&pair.source.path("f"), b"unharmed");
    assert_eq!(fs::read(pair.source.path("f")).expect("it is served"), b"unharmed");
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    other.ask_ok(VolumeRequest::Prepare);
}

#[test]
fn the_write_intent_log_works_on_a_full_copy_on_write_disk() {
    const CAPACITY: u64 = 128 << 10;
    need::root();
    let disk = SmallDisk::formatted(128 << 20, "mkfs.btrfs", &["-q"]);
    // Test a log that an earlier release created, and a new log in a compressed directory.
    let (old, compressed) = (disk.mount.join("old"), disk.mount.join("compressed"));
    for directory in [&old, &compressed] {
        fs::create_dir(directory).expect("mkdir");
    }
    for name in ["marks.a", "marks.b"] {
        write_synced(&old.join(name), &vec![0; CAPACITY as usize]);
    }
    let flags = rustix::fs::IFlags::COMPRESSED;
    rustix::fs::ioctl_setflags(File::open(&compressed).expect("open"), flags).expect("chattr");
    let open = |dir| open_log(dir, "marks", CAPACITY).expect("the log opens").log;
    let mut logs = [open(&old), open(&compressed)];
    let mut ballast = File::create(disk.mount.join("ballast")).expect("create");
    for piece in [1 << 20, 4096] {
        while ballast.write_all(&vec![1; piece]).is_ok() {}
        let _ = ballast.sync_data();
    }
    for log in &mut logs {
        for _ in 0..2 {
            let full = loop {
                if let Err(error) = log.append(&["a record"]) {
                    break error;
                }
            };
            assert_matches!(full, AppendError::Full, "it needs no free space: {full}");
            log.replace(&["a record"]).expect("it needs no free space");
        }
    }
}
