//! Tests changes that are made to files while the module is stopped. After the next start, the
//! files must be equal on both nodes.

use std::{assert_matches, os::unix::fs::MetadataExt as _};

use havre_harness::need;
use havre_replication::files::dirty_set::DirtySet;

use super::*;
use crate::storage::volume::offline_changes::{KnownCopyState, tests::IMPATIENT};

/// Returns a stopped pair. Before the stop, both nodes had some files and were in sync.
fn stopped() -> Pair {
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    let path = |name| pair.source.path(name);
    for name in ["conf", "app", "app.new", "data"] {
        fs::create_dir(path(name)).expect("mkdir");
        fs::create_dir(path(name).join("lib")).expect("mkdir");
        write_synced(&path(name).join("lib/f"), name.as_bytes());
        write_synced(&path(name).join("gone"), b"x");
    }
    write_synced(&path("data/large"), &pattern(9 << 20, 1));
    // Leave one write unsynced, because Havre defers setting such a file's modification time.
    fs::write(path("data/log"), b"not synced").expect("write");
    close(&mut pair);
    pair
}

fn close(pair: &mut Pair) {
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.target.ask_ok(VolumeRequest::Close { clean: false });
    (pair.source.running, pair.target.running) = (None, None);
}

fn start_again(pair: &mut Pair) -> u64 {
    pair.generation += 1;
    pair.source.boot();
    pair.serve();
    pair.admit(false);
    pair.follow();
    pair.in_sync()
}

fn table(node: &TestVolume) -> DirtySet {
    node.settings.open_dirty_set().expect("the write-intent log")
}

/// Makes the changes that are typical of manual maintenance and of an application upgrade.
fn change(node: &TestVolume) {
    fs::write(node.path("conf/lib/f"), b"CONF").expect("write");
    fs::remove_file(node.path("conf/gone")).expect("unlink");
    fs::write(node.path("conf/added"), b"added").expect("write");
    fs::set_permissions(node.path("data/gone"), fs::Permissions::from_mode(0o640)).expect("chmod");
    fs::rename(node.path("app"), node.path("app.old")).expect("rename");
    fs::rename(node.path("app.new"), node.path("app")).expect("rename");
    let large = OpenOptions::new().write(true).open(node.path("data/large")).expect("open");
    large.write_all_at(b"changed", 8 << 20).expect("write");
}

#[test]
fn a_stop_and_a_start_mark_nothing_if_nothing_was_changed() {
    need::root();
    let mut pair = stopped();
    assert!(table(&pair.source).known().is_some() && table(&pair.target).known().is_some());
    assert_eq!(start_again(&mut pair), 0);
    let known = |node| table(node).known().map(<[u8]>::to_vec);
    assert_eq!((known(&pair.source), known(&pair.target)), (None, None), "a crash notes nothing");
    close(&mut pair);
    pair.source.boot();
    pair.serve();
    assert_eq!(table(&pair.source).dirty_regions(), []);
}

#[test]
fn what_is_changed_on_a_stopped_primary_reaches_the_secondary() {
    need::root();
    let mut pair = stopped();
    change(&pair.source);
    let copied = start_again(&mut pair);
    assert!(copied < 1 << 20, "{copied} bytes for small changes");
    assert_eq!(fs::read(pair.target.path("conf/lib/f")).expect("there"), b"CONF");
    assert_eq!(fs::read(pair.target.path("app/lib/f")).expect("there"), b"app.new");
    pair.assert_equal_at_the_end();
}

#[test]
fn edits_on_a_stopped_primary_are_quarantined_if_the_other_node_starts_first() {
    need::root();
    for (is_edited, is_in_background) in [(true, false), (true, true), (false, false)] {
        let mut pair = stopped();
        let path = pair.source.path("conf/lib/f");
        fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).expect("chmod");
        if is_edited {
            fs::write(&path, b"conf, edited").expect("write");
        }
        let root = fs::metadata(&pair.source.dir).expect("stat").ino();
        IMPATIENT.lock().expect("no panic").extend(is_in_background.then_some(root));
        pair.swap_roles();
        fs::write(pair.source.path("conf/lib/f"), b"newer").expect("write");
        start_again(&mut pair);
        let mut search = std::process::Command::new("grep");
        search
            .args(["-rqsx", "-e", "conf", "-e", "conf, edited"])
            .arg(pair.target.path(".havre/diverged"));
        assert_eq!(search.status().expect("it runs").success(), is_edited);
        pair.assert_equal_at_the_end();
    }
}

#[test]
fn edits_after_a_crash_are_quarantined_even_if_the_duty_cannot_be_saved() {
    need::root();
    for (dead_seconds, is_edit) in [(60, true), (0, false)] {
        let mut pair = stopped();
        fs::write(pair.target.path("conf/lib/f"), b"edited").expect("write");
        let mut alive = KnownCopyState::now();
        alive.seconds -= dead_seconds;
        let known = KnownCopyState::of_killed(alive, &pair.target.settings.detection).encode();
        table(&pair.target).set_known(Some(known)).expect("the log is writable");
        fs::create_dir(pair.target.settings.state_dir.join("quarantine-duty.new")).expect("mkdir");
        start_again(&mut pair);
        let search = "grep -rqsx edited .havre/diverged";
        assert_eq!(own_files::succeeds(0, &pair.target.dir, search), is_edit);
        assert_eq!(table(&pair.target).known().is_some(), is_edit, "a crash repeats the scan");
        pair.assert_equal_at_the_end();
    }
}

#[test]
fn edits_right_after_a_crash_are_quarantined_and_the_last_writes_before_it_are_not() {
    need::root();
    for is_edited in [true, false] {
        let mut pair = stopped();
        start_again(&mut pair);
        pair.target.ask_ok(VolumeRequest::Close { clean: false });
        fs::write(pair.source.path("conf/lib/f"), b"unacknowledged").expect("write");
        pair.source.running.take().expect("the node runs").0.die();
        pair.source.boot();
        pair.source.crash();
        if is_edited {
            fs::write(pair.source.path("conf/lib/f"), b"edited").expect("write");
        }
        pair.swap_roles();
        start_again(&mut pair);
        let search = "grep -rqsx -e edited -e unacknowledged .havre/diverged";
        assert_eq!(own_files::succeeds(0, &pair.target.dir, search), is_edited);
    }
}

#[test]
fn changes_on_a_stopped_secondary_are_reverted() {
    need::root();
    let mut pair = stopped();
    change(&pair.target);
    start_again(&mut pair);
    assert_eq!(fs::read(pair.target.path("conf/lib/f")).expect("there"), b"conf");
    assert!(!pair.target.path("conf/added").exists());
    pair.assert_equal_at_the_end();
}

#[test]
fn a_long_scan_does_not_block_the_application_and_finishes_before_the_nodes_are_in_sync() {
    need::root();
    let mut pair = stopped();
    change(&pair.source);
    change(&pair.target);
    fs::write(pair.target.path("data/lib/f"), b"only there").expect("write");
    for n in 0..300 {
        fs::create_dir(pair.source.path(&format!("data/lib/{n}"))).expect("mkdir");
    }
    let numbers =
        [&pair.source, &pair.target].map(|node| fs::metadata(&node.dir).expect("stat").ino());
    IMPATIENT.lock().expect("no panic").extend(numbers);
    pair.source.boot();
    pair.serve();
    write_synced(&pair.source.path("conf/lib/f"), b"of the application");
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    assert_eq!(fs::read(pair.target.path("data/lib/f")).expect("there"), b"data");
    pair.assert_equal_at_the_end();
}

#[test]
fn offline_changes_after_a_crash_are_replicated_or_reverted() {
    need::root();
    let mut pair = stopped();
    start_again(&mut pair);
    for node in [&mut pair.source, &mut pair.target] {
        let (handle, _) = node.running.take().expect("the node runs");
        handle.die();
        // Simulate a reboot, after which nothing is mounted over the directories.
        crate::fuse::unmount(&node.dir).expect("unmounted");
    }
    fs::write(pair.source.path("conf/lib/f"), b"CONF").expect("write");
    fs::rename(pair.source.path("app"), pair.source.path("app.old")).expect("rename");
    fs::rename(pair.source.path("app.new"), pair.source.path("app")).expect("rename");
    fs::write(pair.target.path("data/lib/f"), b"only there").expect("write");
    pair.target.boot();
    let copied = start_again(&mut pair);
    assert!((1..1 << 20).contains(&copied), "{copied} bytes for small changes");
    assert_eq!(fs::read(pair.target.path("conf/lib/f")).expect("there"), b"CONF");
    assert_eq!(fs::read(pair.target.path("data/lib/f")).expect("there"), b"data");
    pair.assert_equal_at_the_end();
}

#[test]
fn a_directory_that_lost_its_data_is_served_only_if_forced_and_is_resynchronised_in_full() {
    need::root();
    let mut pair = stopped();
    for entry in fs::read_dir(&pair.source.dir).expect("readable") {
        let path = entry.expect("an entry").path();
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }.expect("gone");
    }
    pair.source.running = Some(start(pair.source.settings.clone()).expect("a data path"));
    let looked = pair.source.ask(VolumeRequest::Prepare);
    assert_matches!(&looked, Outcome::Foreign(text) if text.contains("replaced"));
    let generation = generation(9);
    let served = pair.source.ask(VolumeRequest::Serve { generation, held: false });
    assert_matches!(served, Outcome::Failed(_));
    // The other node becomes the source, and this node is resynchronised from it.
    std::mem::swap(&mut pair.source, &mut pair.target);
    let (source, target) = (pair.source.settings.listen, pair.target.settings.listen);
    assert_eq!(source, target, "one address serves both");
    start_again(&mut pair);
    assert_eq!(fs::read(pair.target.path("conf/lib/f")).expect("there"), b"conf");
    pair.assert_equal_at_the_end();
}

#[test]
fn every_directory_that_lost_its_data_is_named() {
    need::root();
    let mut node = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back).source;
    let second = tempdir().expect("tempdir");
    let first = node.settings.rfs.directories[0].clone();
    let dirs = [node.dir.clone(), second.path().to_owned()];
    node.settings.rfs.directories.push(ReplicatedConfig { dir: dirs[1].clone(), ..first });
    node.boot();
    node.ask_ok(VolumeRequest::Serve { generation: generation(1), held: false });
    node.ask_ok(VolumeRequest::Close { clean: true });
    for dir in &dirs {
        fs::remove_dir_all(dir.join(".havre")).expect("a label was there");
    }
    node.running = Some(start(node.settings.clone()).expect("a data path"));
    let looked = node.ask(VolumeRequest::Prepare);
    let Outcome::Foreign(text) = &looked else { panic!("{looked:?}") };
    assert!(dirs.iter().all(|dir| text.contains(&dir.display().to_string())), "{text}");
}
