//! Tests of durable records.

use std::{assert_matches, fs};

use havre_core::{
    effect::{ModuleRecord, Record},
    generation::CopyState,
    ids::ModuleId,
};

use super::*;

fn scratch() -> (tempfile::TempDir, Store) {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let store = Store::open(dir.path().join("records")).expect("opens");
    (dir, store)
}

#[test]
fn a_record_is_read_as_it_was_written_last() {
    let (_dir, store) = scratch();
    assert_eq!(store.read("a").expect("reads"), None);
    store.write("a", b"one").expect("writes");
    store.write("a", b"two").expect("writes");
    store.write("b", b"").expect("writes");
    assert_eq!(store.read("a").expect("reads").as_deref(), Some(&b"two"[..]));
    assert_eq!(store.read("b").expect("reads").as_deref(), Some(&b""[..]));
    assert_eq!(store.names().expect("lists"), ["a", "b"]);
}

#[test]
fn every_flipped_bit_and_every_cut_of_a_record_is_noticed() {
    let (dir, store) = scratch();
    store.write("a", b"{\"x\":1}").expect("writes");
    let path = dir.path().join("records/a.record");
    let _ = fs::remove_file(twin::of(&path));
    let whole = fs::read(&path).expect("reads");
    for position in 0..whole.len() {
        let mut corrupt = whole.clone();
        corrupt[position] ^= 0x10;
        fs::write(&path, &corrupt).expect("writes");
        assert_matches!(store.read("a"), Err(StoreError::Damaged(_)), "byte {position}");
        fs::write(&path, &whole[..position]).expect("writes");
        assert_matches!(store.read("a"), Err(StoreError::Damaged(_)), "cut at {position}");
    }
}

#[test]
fn a_damaged_module_record_counts_as_inconsistent_and_is_reported() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let records = ModuleRecords::open(dir.path()).expect("opens");
    let mut record = ModuleRecord::blank();
    record.started = true;
    for module in [ModuleId(1), ModuleId(2)] {
        records.save(&Record::Module { module, record: record.clone() }).expect("saves");
    }
    for file in ["records/module-2.record", "records/module-2.twin"] {
        fs::write(dir.path().join(file), b"rot").expect("writes");
    }
    let (saved, errors) = records.load().expect("loads");
    assert_eq!(saved.modules[&ModuleId(1)], record);
    assert_eq!(saved.modules[&ModuleId(2)].lineage.copy, CopyState::Inconsistent);
    assert!(errors.len() == 1 && errors[0].contains("module-2"), "{errors:?}");
}

#[test]
fn two_daemons_cannot_share_a_state_directory() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let first = StateLock::take(dir.path()).expect("the first daemon gets it");
    assert_matches!(StateLock::take(dir.path()), Err(StoreError::InUse(_)));
    drop(first);
    StateLock::take(dir.path()).expect("free again");
}

#[test]
fn the_number_of_runs_only_grows() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let first = next_run(dir.path(), u64::MAX / 2).expect("draws");
    assert_eq!(first, u64::MAX / 2);
    assert_eq!(next_run(dir.path(), 0).expect("draws"), first + 1);
}

#[cfg(unix)]
#[test]
fn secrets_and_records_can_be_read_by_their_owner_only() {
    use std::os::unix::fs::PermissionsExt;
    let (dir, store) = scratch();
    let path = dir.path().join("secret");
    fs::write(&path, b"old and open").expect("writes");
    write_private(&path, b"secret").expect("writes");
    store.write("a", b"x").expect("writes");
    for path in [path, dir.path().join("records/a.record")] {
        let mode = fs::metadata(&path).expect("exists").permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{}", path.display());
    }
}

#[cfg(unix)]
#[test]
fn only_the_owner_can_open_the_lock_file() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().expect("a temporary directory");
    let state = dir.path().join("made/by/hand");
    let mode = |path: &Path| fs::metadata(path).expect("is there").permissions().mode() & 0o777;
    drop(StateLock::take(&state).expect("free"));
    assert_eq!(mode(&state), 0o700);
    // Earlier releases created the lock file with read permission for all users.
    let everybody = fs::Permissions::from_mode(0o644);
    fs::set_permissions(state.join("lock"), everybody).expect("allowed");
    let _lock = StateLock::take(&state).expect("free");
    assert_eq!(mode(&state.join("lock")), 0o600);
    assert_matches!(StateLock::take(&state), Err(StoreError::InUse(_)));
}

#[cfg(unix)]
#[test]
fn hand_over_gives_files_to_the_owner_of_the_state_directory() {
    use std::os::unix::fs::{MetadataExt, chown};
    let dir = tempfile::tempdir().expect("a temporary directory");
    let state = dir.path().join("state");
    create_private_dir(&state).expect("creates");
    havre_harness::need::that(chown(&state, Some(54_321), Some(54_321)).is_ok(), "root");
    let file = state.join("witness/clusters/1.json");
    create_private_dir(file.parent().expect("it has one")).expect("creates");
    write_private(&file, b"secret").expect("writes");
    hand_over(&state, &file).expect("our own");
    let owner = |path: &Path| fs::metadata(path).expect("it is there").uid();
    for path in [&file, &state.join("witness/clusters"), &state.join("witness"), &state] {
        assert_eq!(owner(path), 54_321, "{}", path.display());
    }
    assert_eq!(owner(dir.path()), 0, "nothing outside has changed");
}

#[test]
#[cfg(target_os = "linux")]
fn a_record_is_written_although_others_have_filled_the_disk() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mount = |program: &str, arguments: &[&str]| {
        let status = std::process::Command::new(program).args(arguments).arg(dir.path()).status();
        status.is_ok_and(|status| status.success())
    };
    havre_harness::need::that(mount("mount", &["-t", "tmpfs", "-o", "size=1m", "tmpfs"]), "root");
    let store = Store::open(dir.path().join("records")).expect("opens");
    store.write("a", b"one").expect("writes");
    let filled = fs::write(dir.path().join("filler"), vec![1; 2 << 20]);
    let written = store.write("a", b"two");
    let read = store.read("a");
    fs::remove_file(dir.path().join("filler")).expect("removed");
    let later = store.write("a", b"three").map(|()| dir.path().join("records/reserve").exists());
    assert!(mount("umount", &[]), "unmounted");
    assert!(filled.is_err(), "the disk was not full");
    written.expect("there is room for a record");
    assert_eq!(read.expect("reads").as_deref(), Some(&b"two"[..]));
    assert!(later.expect("writes"), "the reserve is created again");
}

#[test]
#[cfg(target_os = "linux")]
fn records_are_written_although_others_take_every_inode_that_becomes_free() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let mount = |program: &str, arguments: &[&str]| {
        let status = std::process::Command::new(program).args(arguments).arg(dir.path()).status();
        status.is_ok_and(|status| status.success())
    };
    let mounted = mount("mount", &["-t", "tmpfs", "-o", "nr_inodes=16", "tmpfs"]);
    havre_harness::need::that(mounted, "root");
    let store = Store::open(dir.path().join("records")).expect("opens");
    store.write("a", b"first").expect("writes");
    let mut names = (0..).map(|number: u32| dir.path().join(number.to_string()));
    names.find(|name| fs::write(name, "").is_err());
    let new = store.write("b", b"it takes the reserve");
    let rounds = [b"1", b"2", b"3"].map(|content| {
        names.find(|name| fs::write(name, "").is_err());
        store.write("a", content).and_then(|()| store.read("a")).ok().flatten()
    });
    assert!(mount("umount", &[]), "unmounted");
    new.expect("a new record is written");
    assert_eq!(rounds, [b"1", b"2", b"3"].map(|content| Some(content.to_vec())));
}

#[test]
fn the_write_check_fails_until_a_record_can_be_written_again() {
    use havre_core::{
        effect::{ModuleRecord, Record},
        ids::ModuleId,
    };

    let dir = tempfile::tempdir().expect("a temporary directory");
    let (records, module) = (ModuleRecords::open(dir.path()).expect("opens"), ModuleId(1));
    let record = Record::Module { module, record: ModuleRecord::blank() };
    records.save(&record).expect("writes");
    let before = records.load().expect("reads");
    havre_harness::need::that(cfg!(unix), "records that are replaced by a rename");
    let obstacle = dir.path().join("records/module-1.new");
    fs::create_dir(&obstacle).expect("creates");
    records.save(&record).expect_err("the temporary file cannot be made");
    records.prove(module).expect_err("the obstacle is still there");
    records.prove(ModuleId(2)).expect("other modules are not affected");
    fs::remove_dir(obstacle).expect("removes");
    records.prove(module).expect("it works again");
    assert_eq!(records.load().expect("reads"), before);
    fs::remove_dir_all(dir.path().join("records")).expect("removes");
    records.prove(module).expect_err("no write has to fail first");
}

#[test]
fn a_daemon_waits_for_a_lock_that_outlives_its_predecessor_for_a_moment() {
    let dir = tempfile::tempdir().expect("tempdir");
    let inherited = StateLock::take(dir.path()).expect("it is free");
    std::thread::spawn(move || {
        std::thread::sleep(std::time::Duration::from_millis(100));
        drop(inherited);
    });
    StateLock::take(dir.path()).expect("it becomes free");
}
