//! Tests that Havre's own files are out of the reach of the application and of the directory's
//! owner.

use std::{
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    process::Command,
};

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::*;
use crate::{
    fuse::{self, FuseSession, MountOptions},
    storage::volume::{backup::StagingFolder, fs::open_root, readonly},
};

const OWNER: u32 = 1234;

pub(super) fn succeeds(user: u32, directory: &Path, script: &str) -> bool {
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("cd {}; {script}", directory.display())]).uid(user).gid(user);
    shell.status().expect("a shell").success()
}

/// Returns a source that has run once, and that has the file `kept` in its quarantine.
fn stopped() -> Pair {
    need::root();
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    pair.source.boot();
    pair.serve();
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    let script = "chown 1234 .; mkdir -p .havre/diverged/g; echo 1 >.havre/diverged/g/kept
        mkdir -m 700 .havre/overwritten; echo 1 >.havre/overwritten/latest.tar";
    assert!(succeeds(0, &pair.source.dir, script));
    pair
}

#[test]
fn the_mount_hides_the_folder_and_lets_root_change_only_the_quarantine() {
    let mut pair = stopped();
    pair.serve();
    let dir = &pair.source.dir;
    for user in [OWNER, 0] {
        let tools = "test -z \"$(ls -A)\"; touch f; chown -R 1234 .; tar -c . >/dev/null; \
            find . -mindepth 1 -delete";
        assert!(succeeds(user, dir, tools));
        for change in [
            "mv .havre x",
            "chmod 777 .havre",
            "rm -f .havre/label",
            ": >.havre/label",
            "ln .havre/label x",
            "mkdir .havre/restore",
            "mv .havre/diverged/g/kept .havre/label",
        ] {
            assert!(!succeeds(user, dir, change), "{change}");
        }
    }
    let manual = "cat .havre/label; mv .havre/diverged/g/kept .; \
        rm -r .havre/diverged; cat .havre/overwritten/latest.tar";
    assert!(succeeds(0, dir, manual));
}

#[test]
fn a_folder_that_was_renamed_replaced_or_given_away_is_taken_back() {
    for (user, change) in [
        (OWNER, "mv .havre x"),
        (OWNER, "mv .havre x; ln -s x .havre"),
        (OWNER, "mv .havre x; mkdir -m 700 .havre; echo havre- >.havre/label"),
        (0, "chown -R 1234 .; ln -s /nowhere .havre/unnamed"),
        (0, "chmod -R a+rwX ."),
        (0, "mv .havre x; chown -R 1234 ."),
    ] {
        let mut pair = stopped();
        assert!(succeeds(user, &pair.source.dir, change));
        assert_eq!(pair.source.ask(VolumeRequest::Prepare), Outcome::Done, "{change}");
        let own = fs::symlink_metadata(pair.source.path(".havre")).expect("it is back");
        assert_eq!((own.uid(), own.mode() & 0o777), (0, 0o700), "{change}");
        assert!(pair.source.path(".havre/diverged/g/kept").exists(), "{change}");
        assert!(!pair.source.path(".havre/unnamed").is_symlink(), "{change}");
    }
}

#[test]
fn an_entry_of_the_wrong_kind_in_a_folder_that_was_given_away_is_moved_aside() {
    let mut pair = stopped();
    let change = "chown -R 1234 .; cd .havre; rm -f probe; mkdir probe; touch frozen";
    assert!(succeeds(0, &pair.source.dir, change));
    pair.source.ask_ok(VolumeRequest::Prepare);
    assert!(succeeds(0, &pair.source.dir, "cd .havre; ! [ -d probe ] && ! [ -f frozen ]"));
}

#[test]
fn a_label_that_is_removed_beneath_the_mount_is_written_again() {
    let mut pair = stopped();
    let backing = open_root(&pair.source.dir).expect("open");
    pair.serve();
    rustix::fs::unlinkat(backing, ".havre/label", rustix::fs::AtFlags::empty()).expect("unlink");
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.source.ask_ok(VolumeRequest::Prepare);
}

#[test]
fn a_stopped_directory_is_still_known_if_it_has_lost_only_the_folder() {
    for (change, is_known) in [
        ("rm .havre/label", true),
        ("rm -r .havre", true),
        ("mv .havre d/old", true),
        ("mkdir d/e; mv .havre/label d/e", false),
        ("chown -R 1234 .; mkdir -p new/er; mv .havre new/er", true),
        ("cp -a .havre d; rm -r .havre", false),
        ("mkdir old; mv .havre d top old", false),
        ("mv .havre top d", false),
        ("rm -r .havre top", false),
        ("rm -r .havre d/deep", false),
        ("rm -r .havre; echo 0 >d/deep", false),
    ] {
        let mut pair = stopped();
        pair.serve();
        assert!(succeeds(0, &pair.source.dir, "mkdir d; echo 1 >top; echo 2 >d/deep; sync d/deep"));
        pair.source.ask_ok(VolumeRequest::Close { clean: true });
        assert!(succeeds(0, &pair.source.dir, change));
        pair.source.crash();
        pair.source.running = Some(start(pair.source.settings.clone()).expect("a data path"));
        assert_eq!(pair.source.ask(VolumeRequest::Prepare) == Outcome::Done, is_known, "{change}");
        if is_known {
            pair.serve();
            pair.source.ask_ok(VolumeRequest::Close { clean: true });
            pair.source.ask_ok(VolumeRequest::Prepare);
            assert!(pair.source.path(".havre/label").exists());
        }
    }
}

#[test]
fn a_moved_folder_is_found_after_a_crash_although_all_files_are_newer_than_its_label() {
    let mut pair = stopped();
    pair.serve();
    assert!(succeeds(0, &pair.source.dir, "sleep 0.1; mkdir d"));
    pair.source.running.take().expect("it runs").0.die();
    fuse::unmount(&pair.source.dir).expect("unmount");
    assert!(succeeds(0, &pair.source.dir, "mv .havre d"));
    pair.source.boot();
    assert!(pair.source.path(".havre/diverged/g/kept").exists());
}

#[test]
fn a_secondary_and_a_node_that_was_idle_in_its_last_run_may_lose_the_folder_too() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Durable, WriteMode::Back);
    write_synced(&pair.source.path("f"), b"written");
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.target.ask_ok(VolumeRequest::Close { clean: false });
    pair.serve();
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    let findings = [&mut pair.source, &mut pair.target].map(|node| {
        fs::remove_dir_all(node.path(".havre")).expect("remove");
        node.ask(VolumeRequest::Prepare)
    });
    assert_eq!(findings, [Outcome::Done, Outcome::Done]);
}

#[test]
fn the_owner_cannot_redirect_a_staging_folder_or_the_directory_itself() {
    let (pair, outside) = (stopped(), tempdir().expect("tempdir"));
    let (dir, place) = (&pair.source.dir, outside.path().display());
    let redirect = format!("n=$(echo .havre-*); mv $n x; mkdir $n; ln -s {place} $n/restore");
    let _ = StagingFolder::fill(dir, |staging| {
        assert!(succeeds(OWNER, dir, &redirect));
        assert!(succeeds(0, &staging.path()?, "touch unpacked"));
        Ok(())
    });
    assert!(dir.join("unpacked").exists() && !outside.path().join("unpacked").exists());
    assert!(succeeds(OWNER, dir, &format!("ln -s {place} foreign; mkdir own; ln -s own link")));
    assert!(open_root(&dir.join("foreign")).is_err() && open_root(&dir.join("link")).is_ok());
}

#[test]
fn the_owner_of_a_parent_cannot_redirect_a_mount_by_a_race() {
    need::root();
    let (parent, outside) = (tempdir().expect("tempdir"), tempdir().expect("tempdir"));
    let place = outside.path().display();
    let links = format!("mkdir own; ln -s own data; ln -s {place} other; chown -hR {OWNER} .");
    assert!(succeeds(0, parent.path(), &links));
    let [own, data, other] = ["own", "data", "other"].map(|name| parent.path().join(name));
    // Returns whether the mount is over the wrong directory.
    let is_misplaced = |round: u32| {
        let _mount = match round % 2 {
            0 => FuseSession::mount(&data, MountOptions::new(0, WriteMode::Back)).ok(),
            _ => readonly::cover(&data).ok().and(None),
        };
        let _ = fuse::unmount(&own);
        fuse::unmount(outside.path()).is_ok()
    };
    let misplaced = std::thread::scope(|scope| {
        let rounds = scope.spawn(|| (0..200).filter(|round| is_misplaced(*round)).count());
        while !rounds.is_finished() {
            renameat_with(CWD, &data, CWD, &other, RenameFlags::EXCHANGE).expect("an exchange");
        }
        rounds.join().expect("no panic")
    });
    assert_eq!(misplaced, 0);
}
