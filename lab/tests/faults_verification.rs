//! Tests `havre verify` on real daemons. The command compares the two copies and must list each
//! difference. The module must then count as unprotected until the difference is repaired. Writes
//! by the application during a comparison must cause no false differences. Needs root.

use std::{
    fs,
    os::{
        fd::AsRawFd as _,
        unix::fs::{FileExt as _, PermissionsExt as _},
    },
    path::Path,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use havre_core::{effect::ModuleCommand, status::State};
use havre_lab::{demo, machines::pair::LaboratoryPair};
use rustix::{
    mm::{MapFlags, ProtFlags, mmap},
    process::{Pid, PidfdFlags, PidfdGetfdFlags, pidfd_getfd, pidfd_open},
};

use crate::{
    console_support::{Browser, add_account, comes_true, url},
    need,
    support::program,
};

const LIMIT: Duration = Duration::from_secs(60);
/// Repairing a file that is mapped on the secondary changes its time, which counts as another
/// out-of-band write. The repair therefore takes several resyncs, each after 5 s without a write.
const MAPPED_LIMIT: Duration = Duration::from_mins(3);

/// Builds a pair that has never run, with files on its first node.
fn pair_with_files(directory: &Path) -> LaboratoryPair {
    let spec = demo::spec(directory, program()).expect("a module");
    let pair = LaboratoryPair::build(directory, program(), spec).expect("a laboratory");
    let at = |name: &str| pair.disk(0).join(name);
    fs::create_dir(at("many")).expect("the file can be written");
    (0..600).for_each(|n| {
        fs::write(at(&format!("many/{n}")), n.to_string()).expect("the file can be written")
    });
    fs::write(at("db"), vec![7; 20 << 20]).expect("the file can be written");
    fs::hard_link(at("many/1"), at("link")).expect("the file can be written");
    pair
}

/// Hides later changes to node2's files from its daemon, so that they look like disk damage. The
/// daemon detects changes with fanotify, so this function removes its fanotify marks. The next
/// resync sets the marks again.
fn hide_changes(pair: &LaboratoryPair) {
    let pid = pair.cluster.daemon_pid(1).expect("it runs");
    let process = Pid::from_raw(pid.cast_signed()).expect("not zero");
    let process = pidfd_open(process, PidfdFlags::empty()).expect("it runs");
    for entry in fs::read_dir(format!("/proc/{pid}/fd")).expect("it runs").flatten() {
        if fs::read_link(entry.path()).is_ok_and(|it| it.ends_with("anon_inode:[fanotify]"))
            && let Ok(number) = entry.file_name().to_string_lossy().parse()
            && let Ok(group) = pidfd_getfd(&process, number, PidfdGetfdFlags::empty())
        {
            for kind in [libc::FAN_MARK_FILESYSTEM, libc::FAN_MARK_INODE] {
                let (group, flags) = (group.as_raw_fd(), libc::FAN_MARK_FLUSH | kind);
                // SAFETY: a flush takes no path, so the call reads no memory.
                let result = unsafe { libc::fanotify_mark(group, flags, 0, 0, std::ptr::null()) };
                assert_eq!(result, 0);
            }
        }
    }
}

fn corrupt_byte(file: &Path, offset: u64) {
    let file = fs::File::options().write(true).open(file).expect("it exists");
    let modified = file.metadata().and_then(|it| it.modified()).expect("it has a time");
    file.write_all_at(b"?", offset).expect("the file can be written");
    file.set_modified(modified).expect("the time can be set");
}

fn is_intact(db: &Path) -> bool {
    fs::read(db).is_ok_and(|bytes| bytes == vec![7; 20 << 20])
}

#[track_caller]
fn wait_for_output(pair: &LaboratoryPair, node: usize, command: &[&str], expected: &str) {
    let output = || pair.cluster.havre(node, command).unwrap_or_else(|error| error.to_string());
    assert!(
        comes_true(|| output().contains(expected)),
        "{expected:?} is missing in:\n{}",
        output()
    );
}

#[test]
fn every_kind_of_difference_is_named_changes_the_verdict_and_is_repaired() {
    need::root();
    let directory = tempfile::tempdir().expect("a directory");
    let mut pair = pair_with_files(directory.path());
    pair.start_all().expect("both serve");
    assert!(pair.cluster.havre(1, &["rfsverify"]).expect("equal").contains("are equal"));
    hide_changes(&pair);
    let at = |name: &str| pair.disk(1).join(name);
    let modified = at("link").metadata().and_then(|it| it.modified()).expect("it has a time");
    corrupt_byte(&at("db"), 17 << 20);
    corrupt_byte(&at("many/599"), 0);
    fs::remove_file(at("many/300")).expect("it exists");
    fs::write(at("many/extra"), "precious").expect("the file can be written");
    fs::set_permissions(at("many/7"), fs::Permissions::from_mode(0o600)).expect("it exists");
    fs::remove_file(at("link"))
        .and_then(|()| fs::copy(at("many/1"), at("link")))
        .expect("the file can be written");
    for name in ["many/extra", "link"] {
        let file = fs::File::open(at(name)).expect("it exists");
        file.set_modified(modified).expect("the time can be set");
    }
    let output = pair.cluster.havre(0, &["verify"]).expect_err("they differ").to_string();
    for expected in [
        "exit status: 1",
        "/db: the content differs (block at byte 17825792)",
        "/many/599: the content differs",
        "/many/300: exists only on the primary",
        "/many/extra: exists only on the secondary",
        "/many/7: owner, mode",
        "the hard links differ",
        "differ in 6 place(s)",
    ] {
        assert!(output.contains(expected), "{expected:?} is missing in:\n{output}");
    }
    wait_for_output(&pair, 1, &["state", "--json"], "\"protection\": \"unprotected\"");
    wait_for_output(&pair, 1, &["state", "--json"], "copies_differ");

    let output = pair.cluster.havre(1, &["verify", "--repair"]).expect("it is repaired");
    assert!(output.contains("are equal"), "{output}");
    assert!(is_intact(&at("db")));
    wait_for_output(&pair, 1, &["quarantine", "list"], "many/extra");
    wait_for_output(&pair, 0, &["state", "--json"], "\"protection\": \"protected\"");
}

#[test]
#[ignore = "soak: waits for two checkpoints"]
fn a_repair_follows_a_differing_file_that_was_renamed_after_the_verification() {
    need::root();
    let directory = tempfile::tempdir().expect("a directory");
    let mut pair = pair_with_files(directory.path());
    pair.start_all().expect("both serve");
    let data = directory.path().join("data");
    hide_changes(&pair);
    corrupt_byte(&pair.disk(1).join("db"), 5);
    pair.cluster.havre(0, &["verify"]).expect_err("they differ");
    let rename = || fs::rename(data.join("db"), data.join("many/moved"));
    pair.cluster.lab().machine(0).enter(rename).expect("it is served");
    // After a checkpoint, no resync has a reason to look at the file.
    thread::sleep(havre_core::replication::source::CHECKPOINT_PERIOD * 5 / 2);
    let output = pair.cluster.havre(0, &["verify", "--repair"]).expect("it is repaired");
    wait_for_output(&pair, 1, &["quarantine", "list"], "many/moved");
    assert!(output.contains("are equal") && is_intact(&pair.disk(1).join("many/moved")));
}

#[test]
#[ignore = "soak: tries one more kind of write by a container's host"]
fn a_write_by_the_host_of_a_container_needs_no_verification() {
    need::root();
    let directory = tempfile::tempdir().expect("a directory");
    let mut pair = pair_with_files(directory.path());
    pair.start_all().expect("both serve");
    corrupt_byte(&pair.disk(1).join("db"), 5);
    assert!(comes_true(|| is_intact(&pair.disk(1).join("db"))));
    pair.wait_until_whole(LIMIT).expect("both serve");
    corrupt_byte(&pair.disk(0).join("db"), 5);
    assert!(comes_true(|| !is_intact(&pair.disk(1).join("db"))));
}

/// Maps the first byte of a file for good, and closes the file.
fn map_first_byte(path: &Path) -> *mut u8 {
    let file = fs::File::options().read(true).write(true).open(path).expect("it exists");
    // SAFETY: the kernel chooses the address, so no memory of this process is replaced.
    let map = unsafe { mmap(std::ptr::null_mut(), 1, ProtFlags::WRITE, MapFlags::SHARED, file, 0) };
    map.expect("it can be mapped").cast()
}

#[test]
fn a_mapping_of_the_host_is_found_although_the_application_writes_to_the_same_file() {
    need::root();
    let directory = tempfile::tempdir().expect("a directory");
    let mut pair = pair_with_files(directory.path());
    pair.start_all().expect("both serve");
    let (data, outside) = (directory.path().join("data"), pair.disk(0).with_file_name("outside"));
    // The host writes on the primary, on the secondary, and through a temporary hard link.
    for (node, name, kept) in [(0, "db", 9), (1, "many/2", b'2'), (0, "many/3", 9)] {
        let open = || fs::File::options().write(true).open(data.join(name));
        let own = pair.cluster.lab().machine(0).enter(open).expect("it exists");
        let write = || own.write_all_at(b"own", 1 << 20).and_then(|()| own.sync_all());
        write().expect("it is served");
        let mut path = pair.disk(node).join(name);
        if name == "many/3" {
            fs::hard_link(std::mem::replace(&mut path, outside.clone()), &outside).expect("links");
        }
        let mapping = map_first_byte(&path);
        drop(fs::remove_file(&outside));
        // SAFETY: the mapping is never removed, and its file is not empty.
        unsafe { mapping.write_volatile(9) };
        write().expect("it is served");
        let first_byte = |node| fs::read(pair.disk(node).join(name)).expect("it exists")[0];
        assert!(comes_true(|| [0, 1].map(first_byte) == [kept; 2]), "{name}");
        pair.wait_until_whole(MAPPED_LIMIT).expect("both serve");
    }
    wait_for_output(&pair, 0, &["log"], "outside Havre's container");
    // The idle mapping on the secondary must not end each resync anew.
    let mut broken = Instant::now();
    let stays_whole = || {
        if pair.wait_until_whole(Duration::ZERO).is_err() {
            broken = Instant::now();
        }
        broken.elapsed() > Duration::from_secs(6)
    };
    assert!(comes_true(stays_whole));
}

#[test]
#[ignore = "soak: tries one more kind of write by a container's host"]
fn a_write_through_a_mapping_that_the_host_keeps_needs_no_verification() {
    need::root();
    let directory = tempfile::tempdir().expect("a directory");
    let mut pair = pair_with_files(directory.path());
    let mappings = [0, 1].map(|node| {
        let path = pair.disk(node).join("db");
        fs::write(&path, vec![7; 20 << 20]).expect("the file can be written");
        map_first_byte(&path)
    });
    pair.start_all().expect("both serve");
    let first_byte = |node| fs::read(pair.disk(node).join("db")).expect("it exists")[0];
    for (node, written, kept) in [(1, 1, 7), (0, 2, 2), (0, 3, 3)] {
        // SAFETY: the mapping is never removed, and its file is longer than one byte.
        unsafe { mappings[node].write_volatile(written) };
        assert!(comes_true(|| [0, 1].map(first_byte) == [kept; 2]), "write {written}");
        pair.wait_until_whole(MAPPED_LIMIT).expect("both serve");
    }
}

#[test]
fn a_resync_from_the_damaged_copy_keeps_the_good_version() {
    need::root();
    let directory = tempfile::tempdir().expect("a directory");
    let mut pair = pair_with_files(directory.path());
    pair.start_all().expect("both serve");
    hide_changes(&pair);
    corrupt_byte(&pair.disk(1).join("db"), 17 << 20);
    pair.cluster.havre(0, &["verify"]).expect_err("they differ");
    pair.command(0, ModuleCommand::Swap).expect("a switchover");
    pair.wait_for(1, State::Prim, LIMIT).expect("it takes over");
    let data = directory.path().join("data");
    let rename = || fs::rename(data.join("db"), data.join("renamed"));
    pair.wait_until_whole(LIMIT).expect("both serve");
    pair.cluster.lab().machine(1).enter(rename).expect("it exists");
    for arguments in [&["stop"][..], &["waitstop"], &["second", "--fullsync"]] {
        pair.cluster.havre(0, arguments).expect("it is accepted");
    }
    pair.wait_until_whole(LIMIT).expect("both serve");
    assert!(!is_intact(&pair.disk(0).join("renamed")));
    let folders = fs::read_dir(pair.disk(0).join(".havre/diverged")).expect("a quarantine");
    let holds = |folder: &Path| ["db", "renamed"].iter().any(|name| is_intact(&folder.join(name)));
    assert!(folders.flatten().any(|folder| holds(&folder.path())));
    wait_for_output(&pair, 0, &["state"], "file(s) on node1 are quarantined");
}

#[test]
fn a_repair_quarantines_the_files_beyond_the_limit_of_a_run_too() {
    need::root();
    let directory = tempfile::tempdir().expect("a directory");
    let mut pair = pair_with_files(directory.path());
    let many = |node: usize, pair: &LaboratoryPair, n| pair.disk(node).join(format!("many/{n}"));
    (600..1_200)
        .for_each(|n| fs::write(many(0, &pair, n), "good").expect("the file can be written"));
    pair.start_all().expect("both serve");
    hide_changes(&pair);
    (2..1_200).for_each(|n| corrupt_byte(&many(1, &pair, n), 0));
    let output = pair.cluster.havre(0, &["verify"]).expect_err("they differ").to_string();
    assert!(output.contains("differ in 1000 place(s), and the comparison stopped at that limit"));
    pair.cluster.havre(0, &["verify", "--repair"]).expect("it is repaired");
    let folders = fs::read_dir(pair.disk(1).join(".havre/diverged")).expect("a quarantine");
    let files = folders.flatten().filter_map(|it| fs::read_dir(it.path().join("many")).ok());
    assert_eq!(files.flatten().count(), 1_198);
}

#[test]
fn writes_renames_and_links_during_a_run_cause_no_false_alarm() {
    need::root();
    let directory = tempfile::tempdir().expect("a directory");
    let mut pair = pair_with_files(directory.path());
    pair.start_all().expect("both serve");
    let (stop, data) = (AtomicBool::new(false), directory.path().join("data"));
    let churn = || -> std::io::Result<u64> {
        let (db, mut round) = (fs::File::options().write(true).open(data.join("db"))?, 0_u64);
        while !stop.load(Ordering::Relaxed) {
            round += 1;
            db.write_all_at(&round.to_le_bytes(), round % 8 * (2 << 20))?;
            db.sync_data()?;
            let name = data.join(format!("many/{}", round % 600));
            fs::write(data.join("new"), round.to_string())?;
            fs::hard_link(data.join("new"), data.join("newer"))?;
            fs::rename(data.join("new"), &name)?;
            fs::rename(data.join("newer"), name.with_extension("also"))?;
        }
        Ok(round)
    };
    let (runs, rounds) = thread::scope(|scope| {
        let writer = scope.spawn(|| pair.cluster.lab().machine(0).enter(churn));
        let runs = [(); 5].map(|()| pair.cluster.havre(0, &["verify"]));
        stop.store(true, Ordering::Relaxed);
        (runs, writer.join().expect("no panic").expect("every call works"))
    });
    assert!(rounds > 10, "the application has made only {rounds} rounds");
    runs.into_iter().for_each(|output| drop(output.expect("the copies are equal")));
}

#[test]
#[ignore = "soak: repeats in a browser what an ordinary test does by commands"]
fn the_console_verifies_lists_the_difference_and_repairs_it() {
    need::browser();
    let directory = tempfile::tempdir().expect("a directory");
    let mut pair = pair_with_files(directory.path());
    let browser = Browser::start(&mut pair.cluster);
    pair.start_all().expect("both serve");
    hide_changes(&pair);
    corrupt_byte(&pair.disk(1).join("db"), 5);
    let password = add_account(&pair.cluster, "carl", "control");
    let page = browser.window(&url(&pair.cluster, 1, "/modules/demo"));
    page.sign_in("carl", &password);
    let link = "a[href='/modules/demo/verification']";
    page.wait_for(link);
    page.click(link);
    page.wait_for_text("No full verification has been completed yet");
    page.click("#verification button.main");
    page.wait_for_text("The content differs.");
    page.inspect("verification-differences");
    page.click("#verification button.danger");
    page.wait_for_text("The copies were identical");
}
