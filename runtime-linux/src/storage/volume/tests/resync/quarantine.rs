//! Tests that the quarantine keeps an unchanged copy of every file that Havre did not replicate.
//! Replicated files must not be quarantined.

use super::*;

const KEPT: &str = ".havre/diverged/g3";

impl Pair {
    /// Starts a resync attempt that quarantines files.
    pub(super) fn quarantine(&mut self, replicated: ReplicatedFiles) {
        let aside = FileQuarantine::new("g3", [0].into(), replicated);
        self.link.performer = ResyncTarget::new(Some(aside), 0, STREAM_PROTOCOL);
        self.next_pass();
    }

    /// Forgets which trees were copied, so that they are compared again.
    fn next_pass(&mut self) {
        self.copier =
            ResyncSource::new(places(self.from.path()), self.changes.counter(), STREAM_PROTOCOL);
    }

    #[track_caller]
    fn kept(&self, path: &str) -> Vec<u8> {
        fs::read(self.target(KEPT).join(path)).expect("it is quarantined")
    }
}

fn inode(path: &Path) -> u64 {
    fs::metadata(path).expect("it exists").ino()
}

#[test]
fn a_file_is_quarantined_by_renaming_even_if_its_beginning_is_equal() {
    let mut it = Pair::new();
    let old = pattern(9 << 20, 1);
    let mut new = old.clone();
    new[8 << 20] ^= 1;
    for (name, source) in [("late", &new[..]), ("shorter", &old[..5 << 20]), ("small", &b"new"[..])]
    {
        fs::write(it.target(name), &old).expect("write");
        fs::write(it.source(name), source).expect("write");
    }
    let before = ["late", "shorter", "small"].map(|name| (name, inode(&it.target(name))));
    it.quarantine(ReplicatedFiles::default());
    it.copy(&everything());
    it.assert_equal();
    for (name, number) in before {
        assert_eq!(inode(&it.target(KEPT).join(name)), number, "{name}");
        assert!(it.kept(name) == old, "{name}");
    }
}

/// Otherwise `cp -a` from the quarantine would lock the application out of its own folders.
#[test]
fn the_folders_of_the_quarantine_have_the_permissions_of_their_originals() {
    let mut it = Pair::new();
    for (folder, text) in [(it.source("log"), "new"), (it.target("log"), "old")] {
        fs::create_dir(&folder).expect("mkdir");
        fs::write(folder.join("file"), text).expect("write");
    }
    let modes = [("", 0o751), ("log", 0o775)];
    for (name, mode) in modes {
        for path in [it.source(name), it.target(name)] {
            fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("chmod");
        }
    }
    it.quarantine(ReplicatedFiles::default());
    it.copy(&everything());
    let mode_of = |path: &Path| fs::metadata(path).expect("it exists").mode() & 0o7777;
    for (name, mode) in modes {
        assert_eq!(mode_of(&it.target(KEPT).join(name)), mode, "{name}");
    }
    assert_eq!(mode_of(&it.target(".havre")), 0o700);
}

#[test]
fn equal_files_and_files_from_the_primary_are_not_quarantined_when_they_change_later() {
    // Only root can read a file while it is being rewritten.
    need::root();
    let (mut it, state) = (Pair::new(), tempdir().expect("tempdir"));
    for (name, len) in [("small", 9), ("large", 5 << 20)] {
        fs::write(it.source(name), pattern(len, 1)).expect("write");
        fs::write(it.target(name), pattern(len, 1)).expect("write");
    }
    fs::create_dir(it.source("dir")).expect("mkdir");
    fs::write(it.source("dir/new"), b"new").expect("write");
    symlink("new", it.source("dir/link")).expect("symlink");
    it.quarantine(crate::storage::volume::quarantined::replicated_files(state.path()));
    it.copy(&everything());
    fs::write(it.source("small"), b"changed").expect("write");
    fs::write(it.source("large"), pattern(5 << 20, 2)).expect("write");
    fs::remove_dir_all(it.source("dir")).expect("remove");
    // A new attempt needs birth times to recognise the files that the first attempt copied. If the
    // file system has no birth times, continue the first attempt instead.
    if fs::metadata(it.target("small")).and_then(|file| file.created()).is_ok() {
        it.quarantine(crate::storage::volume::quarantined::replicated_files(state.path()));
    }
    it.next_pass();
    it.copy(&everything());
    it.assert_equal();
    assert!(!it.target(KEPT).exists());
}

#[test]
fn a_second_attempt_never_overwrites_what_the_first_one_saved() {
    let mut it = Pair::new();
    fs::write(it.target("f"), pattern(100_000, 0)).expect("write");
    for attempt in 1..=2 {
        fs::write(it.source("f"), pattern(100_000, attempt)).expect("write");
        it.quarantine(ReplicatedFiles::default());
        it.copy(&everything());
    }
    fs::remove_file(it.source("f")).expect("remove");
    fs::remove_file(it.target("f")).expect("remove");
    fs::create_dir(it.source("f")).expect("mkdir");
    fs::create_dir(it.target("f")).expect("mkdir");
    fs::write(it.target("f/inside"), b"third").expect("write");
    it.quarantine(ReplicatedFiles::default());
    it.copy(&everything());
    it.assert_equal();
    assert!(it.kept("f") == pattern(100_000, 0));
    assert!(it.kept("f.~1~") == pattern(100_000, 1));
    assert_eq!(it.kept("f.~2~/inside"), b"third");
}

#[test]
fn a_quarantined_hard_link_does_not_change_with_the_name_that_stays() {
    let mut it = Pair::new();
    let old = pattern(100_000, 0);
    fs::create_dir(it.target("a")).expect("mkdir");
    fs::write(it.target("b"), &old).expect("write");
    fs::hard_link(it.target("b"), it.target("a/gone")).expect("link");
    fs::hard_link(it.target("b"), it.target("c")).expect("link");
    fs::write(it.source("b"), pattern(100_000, 1)).expect("write");
    fs::hard_link(it.source("b"), it.source("c")).expect("link");
    it.quarantine(ReplicatedFiles::default());
    it.copy(&everything());
    it.assert_equal();
    assert!(it.kept("a/gone") == old && it.kept("b") == old);
}
