//! Tests that the scan finds exactly the changes made after a given time.

use std::{
    fs::{self, File, Permissions},
    os::unix::fs::PermissionsExt as _,
    path::Path,
    sync::Mutex,
};

use havre_core::replication::{item::REGION_BYTES, record::Location};
use havre_replication::files::exclusions::ExcludedEntries;
use tempfile::{TempDir, tempdir};

use super::*;
use crate::storage::volume::{fs::root_handle, intent_log::open_dirty_set};

/// The inode numbers of the replicated directories that are to be scanned in the background.
/// Start-up does not wait for their scan.
pub(in crate::storage::volume) static IMPATIENT: Mutex<Vec<u64>> = Mutex::new(Vec::new());

fn at(path: &str) -> Location {
    Location::new(0, path.as_bytes())
}

fn entries(path: &str) -> DirtyItem {
    DirtyItem::Entries { directory: at(path) }
}

fn attributes(path: &str) -> DirtyItem {
    DirtyItem::Attributes { at: at(path) }
}

fn file(path: &str) -> DirtyItem {
    DirtyItem::File { file: at(path) }
}

/// Creates a directory with some files, and records its current state.
fn copy() -> (TempDir, KnownCopyState) {
    let dir = tempdir().expect("tempdir");
    fs::create_dir_all(dir.path().join("a/b")).expect("mkdir");
    fs::create_dir(dir.path().join("c")).expect("mkdir");
    for name in ["a/f", "a/b/f", "c/f"] {
        fs::write(dir.path().join(name), b"text").expect("write");
    }
    let large = File::create(dir.path().join("c/large")).expect("create");
    large.set_len(REGION_BYTES + 1).expect("set_len");
    fs::hard_link(dir.path().join("c/f"), dir.path().join("c/g")).expect("link");
    let root = fs::metadata(dir.path()).expect("stat").ino();
    let known = known_now(vec![root]);
    (dir, known)
}

fn known_now(roots: Vec<u64>) -> KnownCopyState {
    KnownCopyState { until: KnownCopyState::now(), roots }
}

fn search(dir: &Path, known: &KnownCopyState) -> OfflineChangeScan {
    let places =
        ReplicatedDirectories::new([(root_handle(dir).expect("open"), ExcludedEntries::default())]);
    let mut search = OfflineChangeScan::new(places, known.clone());
    // With a zero time limit, each call scans one directory.
    while !search.go_on(Duration::ZERO) {}
    search
}

#[track_caller]
fn assert_found<const N: usize>(dir: &Path, known: &KnownCopyState, expected: [DirtyItem; N]) {
    let search = search(dir, known);
    assert!(!search.everything);
    assert_eq!(search.found, BTreeSet::from(expected));
}

#[test]
fn threads_that_share_many_directories_and_a_large_one_miss_nothing() {
    let (dir, _) = copy();
    let names =
        Vec::from_iter((0..5_000).map(|n| format!("d{}/{n}", if n < 4_900 { 0 } else { n })));
    for name in names.iter().map(|name| dir.path().join(name)) {
        fs::create_dir_all(name.parent().expect("it has one")).expect("mkdir");
        fs::write(name, b"").expect("write");
    }
    let places = ReplicatedDirectories::new([(
        root_handle(dir.path()).expect("open"),
        ExcludedEntries::default(),
    )]);
    let known = known_now(root_inodes(&places));
    let mut expected = BTreeSet::new();
    for name in names.iter().step_by(7) {
        fs::write(dir.path().join(name), b"changed").expect("write");
        let file = Location::new(0, name.as_bytes());
        expected.extend([DirtyItem::Attributes { at: file.clone() }, DirtyItem::File { file }]);
    }
    let mut search = OfflineChangeScan::new(places, known);
    while !search.go_on(SLICE) {}
    assert_eq!(search.found, expected);
}

#[test]
fn nothing_is_found_where_nothing_was_changed() {
    let (dir, known) = copy();
    fs::read(dir.path().join("a/f")).expect("read");
    assert_found(dir.path(), &known, []);
}

#[test]
fn a_file_is_found_whatever_its_modification_time_says() {
    let (dir, known) = copy();
    let path = dir.path().join("a/b/f");
    let before = fs::metadata(&path).expect("stat").modified().expect("a time");
    fs::write(&path, b"TEXT").expect("write");
    File::options().write(true).open(&path).expect("open").set_modified(before).expect("utimes");
    fs::set_permissions(dir.path().join("c/g"), Permissions::from_mode(0o600)).expect("chmod");
    let names = [attributes("c/f"), file("c/f"), attributes("c/g"), file("c/g"), entries("c")];
    let found: Vec<DirtyItem> =
        names.into_iter().chain([attributes("a/b/f"), file("a/b/f")]).collect();
    assert_found::<7>(dir.path(), &known, found.try_into().expect("seven"));
}

#[test]
fn the_entries_of_a_changed_directory_cover_its_small_files() {
    let (dir, known) = copy();
    fs::remove_file(dir.path().join("c/g")).expect("unlink");
    File::options()
        .write(true)
        .open(dir.path().join("c/large"))
        .expect("open")
        .set_len(1 << 30)
        .expect("set_len");
    assert_found(dir.path(), &known, [attributes("c"), entries("c"), file("c/large")]);
}

#[test]
fn a_directory_that_may_have_been_moved_is_found_with_all_that_is_in_it() {
    let (dir, known) = copy();
    fs::rename(dir.path().join("c"), dir.path().join("a/c")).expect("rename");
    let tree = |path| DirtyItem::Tree { directory: at(path) };
    assert_found(dir.path(), &known, [attributes(""), entries(""), tree("a")]);
}

#[test]
fn everything_is_dirty_if_file_times_cannot_be_trusted() {
    let (dir, known) = copy();
    let (other, _) = copy();
    assert!(search(other.path(), &known).everything, "another directory has the name");
    let mut later = known;
    later.until.seconds += 1000;
    assert!(search(dir.path(), &later).everything, "the clock was set back");
}

#[test]
fn everything_is_dirty_if_too_much_was_changed() {
    let dir = tempdir().expect("tempdir");
    let names = (0..=FOUND_MAX / 2).map(|n| dir.path().join(n.to_string()));
    names.clone().for_each(|name| fs::write(name, b"").expect("write"));
    let root = fs::metadata(dir.path()).expect("stat").ino();
    let known = known_now(vec![root]);
    let mode = Permissions::from_mode(0o600);
    names.for_each(|name| fs::set_permissions(name, mode.clone()).expect("chmod"));
    assert!(search(dir.path(), &known).everything);
}

#[test]
fn a_write_just_before_the_last_sign_of_life_is_found_after_a_crash() {
    let (dir, _) = copy();
    let stored = KnownCopyState::of_killed(KnownCopyState::now(), &Default::default()).encode();
    let search = search(dir.path(), &KnownCopyState::decode(&stored).expect("it is valid"));
    assert!(!search.everything);
    assert!(search.found.contains(&DirtyItem::Tree { directory: at("c") }));
}

#[test]
fn an_edit_is_told_from_other_changes_wherever_it_lies() {
    for (script, is_edit) in [
        ("chmod -R g+w .", false),
        ("rm a/b/f", false),
        ("chmod -R g+w .; echo more >>a/b/f", true),
        ("mv a/f a/b/moved", true),
        ("mv a/b c/moved", true),
    ] {
        let (dir, known) = copy();
        let mut shell = std::process::Command::new("sh");
        assert!(shell.args(["-ec", script]).current_dir(&dir).status().expect("sh").success());
        for everything in [false, true] {
            let mut search =
                OfflineChangeScan::new(search(dir.path(), &known).places, known.clone());
            (search.everything, search.edits.since) = (everything, Some(known.until));
            while !search.go_on(Duration::ZERO) {}
            assert_eq!(search.edits.roots.contains(&0), is_edit, "{script}, {everything}");
        }
    }
}

#[test]
fn only_a_boot_after_the_last_sign_of_life_dates_a_crash() {
    let boot = machine_start().expect("process 1 has a start time");
    assert!(boot < KnownCopyState::present());
    let at = |offset: i64| FileTime { seconds: boot.seconds + offset, ..boot };
    let timing = &Default::default();
    let dead_at =
        |alive| KnownCopyState::of_killed(at(alive), timing).surely_dead_at([boot], timing);
    assert_eq!([-60, -3, 3].map(dead_at), [-45, 0, 18].map(|it| Some(at(it))));
}

#[test]
fn a_power_cut_leaves_a_large_file_to_its_logged_regions_unless_it_is_edited() {
    let (dir, _) = copy();
    let state = tempdir().expect("tempdir");
    let mut table = open_dirty_set(state.path(), "0.intent").expect("a write-intent log");
    let timing = &Default::default();
    let known = KnownCopyState::of_killed(KnownCopyState::now(), timing);
    let write = || fs::write(dir.path().join("large"), vec![1; REGION_BYTES as usize + 1]);
    write().expect("write");
    let is_compared_whole = |table: &DirtySet, boot| {
        let mut search = OfflineChangeScan::new(search(dir.path(), &known).places, known.clone());
        search.logged = known.logged_files(table, boot, timing);
        while !search.go_on(SLICE) {}
        search.found.contains(&file("large"))
    };
    let boot = KnownCopyState::now();
    assert!(is_compared_whole(&table, boot), "the application has not written it");
    table.id(DirtyItem::Region { file: at("large"), index: 1 });
    assert!(!is_compared_whole(&table, boot));
    assert!(is_compared_whole(&table, known.until), "the machine has not restarted");
    write().expect("write");
    assert!(is_compared_whole(&table, boot), "it was edited after the boot");
}

#[test]
fn a_power_cut_leaves_a_directory_to_its_logged_entries() {
    let (dir, _) = copy();
    let state = tempdir().expect("tempdir");
    let mut table = open_dirty_set(state.path(), "0.intent").expect("a write-intent log");
    let timing = &Default::default();
    let known = KnownCopyState::of_killed(KnownCopyState::now(), timing);
    table.id(entries("a"));
    let mut search = OfflineChangeScan::new(search(dir.path(), &known).places, known.clone());
    search.logged = known.logged_files(&table, KnownCopyState::now(), timing);
    while !search.go_on(SLICE) {}
    let is_whole = |path| search.found.contains(&DirtyItem::Tree { directory: at(path) });
    assert_eq!(["a", "a/b", "c"].map(is_whole), [false, true, true]);
}
