//! Tests with two data paths in one process, using real mounts and a real connection. Everything
//! that is written on the source must reach the target, even after interruptions.

mod apply;
mod barriers;
mod crossing;
mod descriptor_store;
mod directories;
mod dirty_set;
mod ending;
mod faults;
mod maintenance;
mod names;
mod offline_changes;
mod out_of_band_writers;
mod own_files;
mod quarantine;
mod random;
mod resync;
mod returning;
mod room;
mod source;
mod streams;
mod times;

use std::{
    fs::{self, File, OpenOptions},
    io::{Seek as _, SeekFrom, Write as _},
    os::unix::fs::{FileExt as _, PermissionsExt as _, symlink},
    path::Path,
    time::Duration,
};

use havre_core::{
    config::module::{BarrierAcknowledgement, ReplicatedConfig, WriteMode},
    effect::{Outcome, OverwriteRight, VolumeEvent, VolumeRequest},
    ids::NodeId,
};
use havre_harness::need;
use tempfile::{TempDir, tempdir};

use super::{
    SyncTrust, start,
    testkit::{Tree, WAIT_LIMIT, assert_equal, pair::*, until},
};

/// Waits until an application has reported `count` more rounds of writes.
#[track_caller]
fn await_rounds(rounds: &std::sync::mpsc::Receiver<()>, count: usize) {
    let mut missing = count;
    rounds.try_iter().for_each(drop);
    // Poll, so that the wait can end at any point of a round.
    until("more writes", || {
        missing = missing.saturating_sub(rounds.try_iter().count());
        missing == 0
    });
}

#[test]
fn what_is_written_on_the_source_is_on_the_target() {
    need::root();
    for contract in [BarrierAcknowledgement::Received, BarrierAcknowledgement::Durable] {
        let pair = Pair::running(contract, WriteMode::Back);
        let source = |name| pair.source.path(name);
        write_synced(&source("a"), &pattern(300_000, 1));
        // The target acknowledges on receipt, so it may not have written the data yet.
        let first = pair.target.path("a");
        until("the content", || fs::metadata(&first).is_ok_and(|file| file.len() == 300_000));
        fs::create_dir(source("d")).expect("mkdir");
        fs::rename(source("a"), source("d/b")).expect("rename");
        fs::hard_link(source("d/b"), source("c")).expect("link");
        symlink("d/b", source("s")).expect("symlink");
        fs::set_permissions(source("d"), fs::Permissions::from_mode(0o1750)).expect("chmod");
        let mut file = OpenOptions::new().append(true).open(source("c")).expect("open");
        file.write_all(b"appended").expect("write");
        file.sync_data().expect("fdatasync");
        fs::write(source("gone"), b"x").expect("write");
        fs::remove_file(source("gone")).expect("unlink");
        fs::write(source("x.tmp"), b"not replicated").expect("write");
        let flags = rustix::fs::XattrFlags::empty();
        rustix::fs::setxattr(source("d"), "user.k", b"v", flags).expect("setxattr");
        File::open(source("d")).expect("open").sync_all().expect("fsync");
        let target = pair.target.path("c");
        assert!(!pair.target.path("x.tmp").exists());
        until("what was appended", || {
            fs::read(&target).is_ok_and(|content| content.ends_with(b"appended"))
        });
        fs::remove_file(source("x.tmp")).expect("unlink");
        drop(file);
        pair.assert_equal_at_the_end();
    }
}

#[test]
fn the_targets_directory_is_read_only_for_everyone_else() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    let refused = fs::write(pair.target.path("x"), b"x").expect_err("read-only");
    assert_eq!(refused.raw_os_error(), Some(30), "EROFS");
    pair.target.ask_ok(VolumeRequest::Close { clean: false });
    fs::write(pair.target.path("x"), b"x").expect("a stopped module's directory is plain");
}

#[test]
fn a_barrier_waits_for_the_peer_until_the_source_is_standalone() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    write_synced(&pair.source.path("f"), b"before");
    pair.target.crash();
    pair.source.wait_lost();
    let path = pair.source.path("g");
    let writer = std::thread::spawn(move || write_synced(&path, b"after"));
    std::thread::sleep(Duration::from_millis(200));
    assert!(!writer.is_finished(), "the barrier must not complete without the peer");
    pair.standalone();
    ended(writer);
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    pair.assert_equal_at_the_end();
}

#[test]
fn after_a_disconnection_only_changed_regions_are_copied() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    fs::create_dir(pair.source.path("db")).expect("mkdir");
    write_synced(&pair.source.path("db/big"), &pattern(24 << 20, 3));
    // Stop both nodes and restart the source, so that no region is dirty.
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.target.crash();
    pair.generation += 1;
    pair.serve();
    let file = OpenOptions::new().write(true).open(pair.source.path("db/big")).expect("open");
    file.write_all_at(b"changed", 9 << 20).expect("write");
    file.write_all_at(b"changed", 21 << 20).expect("write");
    file.sync_all().expect("fsync");
    pair.admit(false);
    pair.follow();
    let copied = pair.in_sync();
    assert!(copied <= 2 * (64 << 10), "{copied} bytes copied for two changed blocks");
    assert!(copied > 0);
    pair.assert_equal_at_the_end();
}

#[test]
fn the_application_keeps_writing_during_a_resynchronisation() {
    need::root();
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    write_synced(&pair.source.path("big"), &pattern(32 << 20, 5));
    pair.source.boot();
    pair.serve();
    let path = pair.source.path("log");
    let (stop, stopped) = std::sync::mpsc::channel::<()>();
    let (progress, rounds) = std::sync::mpsc::channel::<()>();
    let writer = std::thread::spawn(move || {
        let mut file = File::create(&path).expect("create");
        let mut count = 0u32;
        while stopped.try_recv().is_err() {
            file.write_all(&pattern(1000, count as u8)).expect("write");
            if count.is_multiple_of(16) {
                file.sync_data().expect("fdatasync");
                file.seek(SeekFrom::Start(u64::from(count % 7) * 100_000)).expect("seek");
            }
            count += 1;
            let _ = progress.send(());
        }
        file.sync_all().expect("fsync");
        count
    });
    pair.admit(true);
    pair.follow();
    let copied = pair.in_sync();
    assert!(copied >= 32 << 20, "{copied} bytes");
    await_rounds(&rounds, 32);
    stop.send(()).expect("the writer runs");
    assert!(ended(writer) > 0);
    pair.assert_equal_at_the_end();
}

#[test]
fn a_promoted_target_holds_everything_that_barriers_promised() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    for n in 0..50u8 {
        write_synced(&pair.source.path(&format!("f{n}")), &pattern(5000, n));
    }
    pair.source.ask_ok(VolumeRequest::Fence);
    let refused = File::create(pair.source.path("late")).and_then(|mut file| {
        file.write_all(b"late")?;
        file.sync_all()
    });
    assert!(refused.is_err(), "a fenced source completes nothing");
    pair.target.ask_ok(VolumeRequest::Serve { generation: generation(9), held: false });
    for n in 0..50u8 {
        let content = fs::read(pair.target.path(&format!("f{n}"))).expect("there");
        assert!(content == pattern(5000, n));
    }
    fs::write(pair.target.path("new"), b"the new primary writes").expect("write");
}

#[test]
fn a_renamed_directory_is_not_copied_after_a_disconnection() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    fs::create_dir(pair.source.path("old")).expect("mkdir");
    write_synced(&pair.source.path("old/big"), &pattern(8 << 20, 6));
    pair.target.crash();
    pair.source.wait_lost();
    pair.standalone();
    fs::rename(pair.source.path("old"), pair.source.path("new")).expect("rename");
    pair.admit(false);
    pair.follow();
    let copied = pair.in_sync();
    assert_eq!(copied, 0, "renamed, not copied");
    pair.assert_equal_at_the_end();
}

#[test]
fn files_quarantined_after_a_split_brain_are_reported_now_and_at_each_start() {
    need::root();
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    write_synced(&pair.source.path("same"), b"same");
    write_synced(&pair.target.path("same"), b"same");
    write_synced(&pair.source.path("f"), b"right");
    write_synced(&pair.target.path("f"), b"given up");
    write_synced(&pair.target.path("only"), b"given up");
    pair.source.boot();
    pair.serve();
    pair.admit(true);
    pair.target.boot();
    pair.target.ask_ok(VolumeRequest::Follow {
        overwrites: OverwriteRight::Always,
        full: false,
        source: NodeId(0),
        generation: generation(1),
        quarantine_as: Some(generation(7)),
    });
    let quarantine_report = |event: &VolumeEvent| match event {
        VolumeEvent::QuarantinedFiles(kept) if !kept.is_empty() => Some(kept.clone()),
        _ => None,
    };
    let kept = pair.target.wait(quarantine_report);
    let place = pair.target.path(".havre/diverged").join(generation(7).to_string());
    assert_eq!(kept.len(), 1);
    assert_eq!((Path::new(&kept[0].place), kept[0].entries), (&*place, 2));
    assert_eq!(fs::read(place.join("only")).expect("kept"), b"given up");
    pair.source.wait_caught_up();
    pair.target.crash();
    pair.target.boot();
    assert_eq!(pair.target.wait(quarantine_report), kept, "the next start reports it too");
}
