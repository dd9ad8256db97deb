//! Tests that a resync makes two directories equal and sends only the differences.

use std::{
    collections::VecDeque,
    fs,
    os::unix::fs::{MetadataExt as _, PermissionsExt as _, symlink},
    path::{Path, PathBuf},
};

use havre_core::replication::{
    intent::DirtyRegionId,
    item::{DirtyItem, ResyncStep, StepAnswer},
    record::Location,
    stream::STREAM_PROTOCOL,
};
use havre_harness::need;
use havre_replication::files::{
    directories::ReplicatedDirectories,
    dirty_set::DirtySet,
    exclusions::ExcludedEntries,
    history::{CopyRequest, DirtyChanges},
    quarantine::{FileQuarantine, ReplicatedFiles},
    resync::{CopyStop, CopyTally, ResyncSource, ResyncTarget, StepLink, copy_size},
};
use proptest::prelude::*;
use tempfile::{TempDir, tempdir};

mod overwritten;
mod quarantine;
mod savings;

use crate::storage::volume::{
    fs::root_handle,
    testkit::{Tree, assert_equal},
};

/// A link that encodes and decodes each step and passes it directly to a [`ResyncTarget`].
struct Direct {
    places: ReplicatedDirectories,
    performer: ResyncTarget,
    dirty: DirtySet,
    _state: TempDir,
    written: u64,
    asked: u32,
    answers: VecDeque<StepAnswer>,
    /// The largest number of requests that were outstanding at the same time.
    open_most: usize,
    /// A hook that is called after each step that compares or writes.
    look: Option<Box<dyn FnMut()>>,
}

impl Direct {
    fn carry(&mut self, step: &ResyncStep, payload: &[u8]) -> Result<Option<StepAnswer>, CopyStop> {
        let step = ResyncStep::decode(&step.encode()).expect("steps are well formed");
        if matches!(step, ResyncStep::Write { .. }) {
            self.written += payload.len() as u64;
        }
        let answer = self
            .performer
            .step(&mut self.places, &mut self.dirty, &step, payload)
            .map_err(CopyStop::Local)?;
        if let (ResyncStep::Write { .. } | ResyncStep::Compare { .. }, Some(look)) =
            (&step, &mut self.look)
        {
            look();
        }
        Ok(answer.map(|answer| StepAnswer::decode(&answer.encode()).expect("well formed")))
    }
}

impl StepLink for Direct {
    fn send(&mut self, step: &ResyncStep, payload: Vec<u8>) -> Result<(), CopyStop> {
        let answer = self.carry(step, &payload)?;
        assert_eq!(answer.is_some(), step.asks(), "{step:?}");
        self.asked += u32::from(step.asks());
        self.answers.extend(answer);
        self.open_most = self.open_most.max(self.answers.len());
        Ok(())
    }

    fn answer(&mut self) -> Result<StepAnswer, CopyStop> {
        Ok(self.answers.pop_front().expect("a request is outstanding"))
    }
}

struct Pair {
    from: TempDir,
    to: TempDir,
    changes: DirtyChanges,
    copier: ResyncSource,
    link: Direct,
}

fn places(dir: &Path) -> ReplicatedDirectories {
    ReplicatedDirectories::new([(root_handle(dir).expect("open"), ExcludedEntries::default())])
}

impl Pair {
    fn new() -> Self {
        let (from, to) = (tempdir().expect("tempdir"), tempdir().expect("tempdir"));
        let changes = DirtyChanges::default();
        let copier = ResyncSource::new(places(from.path()), changes.counter(), STREAM_PROTOCOL);
        let (places, performer) = (places(to.path()), ResyncTarget::new(None, 0, STREAM_PROTOCOL));
        let state = tempdir().expect("tempdir");
        let link = Direct {
            places,
            performer,
            dirty: crate::storage::volume::intent_log::open_dirty_set(state.path(), "marks")
                .expect("open"),
            _state: state,
            written: 0,
            asked: 0,
            answers: VecDeque::new(),
            open_most: 0,
            look: None,
        };
        Self { from, to, changes, copier, link }
    }

    fn source(&self, path: &str) -> PathBuf {
        self.from.path().join(path)
    }

    fn target(&self, path: &str) -> PathBuf {
        self.to.path().join(path)
    }

    #[track_caller]
    fn copy(&mut self, item: &DirtyItem) -> CopyTally {
        self.copy_all(&[item.clone().into()])
    }

    #[track_caller]
    fn copy_all(&mut self, commands: &[CopyRequest]) -> CopyTally {
        let tally = self.copier.copy(commands, &mut self.link).expect("copied");
        assert!(self.link.answers.is_empty(), "the next item would get these replies");
        tally
    }

    /// Writes to the source's file as an application does, and marks the region as dirty.
    fn write(&mut self, path: &str, offset: u64, bytes: &[u8]) -> (DirtyRegionId, DirtyItem) {
        let file = fs::File::options().write(true).open(self.source(path)).expect("open");
        std::os::unix::fs::FileExt::write_all_at(&file, bytes, offset).expect("write");
        let dirty_region = DirtyRegionId(offset >> 22);
        let item = DirtyItem::Region { file: at(path), index: dirty_region.0 as u32 };
        self.changes.begin(dirty_region, &item);
        self.changes.changed(dirty_region, &item, Some(&(offset..offset + bytes.len() as u64)));
        (dirty_region, item)
    }

    #[track_caller]
    fn copy_dirty(&mut self, (dirty_region, item): (DirtyRegionId, DirtyItem)) -> CopyTally {
        let command = self.changes.take(dirty_region, item);
        self.copy_all(&[command])
    }

    #[track_caller]
    fn assert_equal(&self) {
        assert_equal(&Tree::read(self.from.path()), &Tree::read(self.to.path()));
    }
}

fn at(path: &str) -> Location {
    Location::new(0, path.as_bytes())
}

fn everything() -> DirtyItem {
    DirtyItem::Tree { directory: at("") }
}

fn pattern(len: usize, seed: u8) -> Vec<u8> {
    (0..len).map(|n| (n / 512) as u8 ^ (n as u8) ^ seed).collect()
}

#[test]
fn a_region_copies_the_blocks_that_differ() {
    let mut it = Pair::new();
    let mut bytes = pattern(9 << 20, 0);
    fs::write(it.source("f"), &bytes).expect("write");
    fs::write(it.target("f"), &bytes).expect("write");
    bytes[(5 << 20) + 3] ^= 1;
    fs::write(it.source("f"), &bytes).expect("write");
    let untouched = it.copy(&DirtyItem::Region { file: at("f"), index: 0 });
    assert_eq!((untouched.compared, untouched.copied), (4 << 20, 0));
    let touched = it.copy(&DirtyItem::Region { file: at("f"), index: 1 });
    assert_eq!((touched.compared, touched.copied), (4 << 20, 64 << 10));
    assert_eq!(it.link.written, 64 << 10);
    it.assert_equal();
}

#[test]
fn holes_stay_holes() {
    let mut it = Pair::new();
    let file = fs::File::create(it.source("f")).expect("create");
    file.set_len(40 << 20).expect("set_len");
    std::os::unix::fs::FileExt::write_all_at(&file, b"end", (40 << 20) - 3).expect("write");
    let tally = it.copy(&DirtyItem::Entries { directory: at("") });
    assert!(tally.copied <= 64 << 10, "{tally:?}");
    let blocks = fs::metadata(it.target("f")).expect("stat").blocks();
    assert!(blocks <= 512, "{blocks} blocks of 512 bytes");
    it.assert_equal();
}

/// Asserts that the file has length `size`, and contains only holes apart from the given `pieces`.
#[track_caller]
fn assert_only(file: &Path, size: u64, pieces: &[(u64, &[u8])]) {
    use std::os::unix::fs::FileExt as _;
    let stat = fs::metadata(file).expect("stat");
    assert_eq!(stat.len(), size);
    assert!(stat.blocks() * 512 <= (pieces.len() as u64 + 1) << 20, "{} blocks", stat.blocks());
    let open = fs::File::open(file).expect("open");
    let seeker = crate::storage::volume::fs::handle(open.try_clone().expect("dup").into());
    let mut offset = 0;
    let mut found = Vec::new();
    while let Some(at) = seeker.next_data(offset).expect("seek") {
        let mut bytes = vec![0; 64 << 10];
        let len = open.read_at(&mut bytes, at).expect("read");
        found.extend(bytes[..len].iter().zip(at..).filter(|(byte, _)| **byte != 0).map(|b| b.1));
        offset = at + len.max(1) as u64;
    }
    let expected = pieces.iter().flat_map(|(at, bytes)| *at..*at + bytes.len() as u64);
    assert!(found.iter().copied().eq(expected), "bytes are somewhere else");
}

#[test]
fn a_huge_sparse_file_needs_few_requests() {
    use std::os::unix::fs::FileExt as _;
    const SIZE: u64 = 1 << 40;
    let places = [0, 100 << 30, SIZE - 4];
    for there in [None, Some(SIZE), Some(7 << 30)] {
        let mut it = Pair::new();
        let file = fs::File::create(it.source("f")).expect("create");
        file.set_len(SIZE).expect("set_len");
        places.iter().for_each(|at| file.write_all_at(b"data", *at).expect("write"));
        if let Some(size) = there {
            let old = fs::File::create(it.target("f")).expect("create");
            old.set_len(size).expect("set_len");
            old.write_all_at(b"old", 5 << 30).expect("write");
        }
        it.copy(&DirtyItem::File { file: at("f") });
        assert!(it.link.asked <= 4, "{} requests", it.link.asked);
        assert_only(&it.target("f"), SIZE, &places.map(|at| (at, &b"data"[..])));
    }
}

#[test]
fn holes_are_skipped_without_requests() {
    use std::os::unix::fs::FileExt as _;
    const SIZE: u64 = 400 << 20;
    let mut it = Pair::new();
    let file = fs::File::create(it.source("f")).expect("create");
    file.set_len(SIZE).expect("set_len");
    file.write_all_at(&vec![1; 1 << 20], 40 << 20).expect("write");
    let old = fs::File::create(it.target("f")).expect("create");
    old.write_all_at(b"old", 200 << 20).expect("write");
    it.copy(&DirtyItem::File { file: at("f") });
    assert_eq!(it.link.asked, 2, "the first region, and the one with data");
    assert_only(&it.target("f"), SIZE, &[(40 << 20, &vec![1; 1 << 20])]);
}

#[test]
fn a_file_that_is_removed_during_the_resync_is_skipped() {
    let mut it = Pair::new();
    for path in [it.source("f"), it.target("f")] {
        fs::write(path, pattern(40 << 20, 1)).expect("write");
    }
    let path = it.source("f");
    it.link.look = Some(Box::new(move || drop(fs::remove_file(&path))));
    it.copy(&DirtyItem::File { file: at("f") });
    assert!(it.link.asked <= 2, "{} requests about a deleted file", it.link.asked);
}

#[test]
fn new_content_is_not_exposed_under_the_old_mode() {
    need::root();
    for item in [DirtyItem::Region { file: at("f"), index: 0 }, everything()] {
        let mut it = Pair::new();
        fs::write(it.source("f"), pattern(300_000, 1)).expect("write");
        fs::write(it.target("f"), pattern(300_000, 2)).expect("write");
        fs::set_permissions(it.source("f"), fs::Permissions::from_mode(0o600)).expect("chmod");
        fs::set_permissions(it.target("f"), fs::Permissions::from_mode(0o644)).expect("chmod");
        let (path, old) = (it.target("f"), pattern(300_000, 2));
        it.link.look = Some(Box::new(move || {
            let changed = fs::read(&path).expect("root reads all") != old;
            let mode = fs::metadata(&path).expect("stat").permissions().mode();
            assert!(!changed || mode & 0o077 == 0, "new content with mode {mode:o}");
        }));
        it.copy(&item);
        it.copy(&DirtyItem::Attributes { at: at("") });
        it.assert_equal();
    }
}

#[test]
fn a_longer_and_a_shorter_file_become_equal() {
    need::root();
    let mut it = Pair::new();
    for (own, other) in [(100, 300_000), (300_000, 100), (200_000, 200_001), (5_000_000, 0)] {
        fs::write(it.source("f"), pattern(own, 1)).expect("write");
        fs::write(it.target("f"), pattern(other, 1)).expect("write");
        it.copy(&DirtyItem::File { file: at("f") });
        it.assert_equal();
    }
}

#[test]
fn a_missing_directory_comes_with_everything_in_it() {
    let mut it = Pair::new();
    fs::create_dir_all(it.source("a/b/c")).expect("mkdir");
    fs::write(it.source("a/b/c/f"), pattern(100_000, 2)).expect("write");
    symlink("f", it.source("a/b/c/s")).expect("symlink");
    fs::set_permissions(it.source("a/b"), fs::Permissions::from_mode(0o1711)).expect("chmod");
    it.copy(&DirtyItem::Region { file: at("a/b/c/f"), index: 0 });
    it.assert_equal();
}

#[test]
fn entries_of_other_kinds_are_replaced_and_surplus_ones_removed() {
    let mut it = Pair::new();
    fs::create_dir_all(it.target("x/deep")).expect("mkdir");
    fs::write(it.target("x/deep/f"), b"old").expect("write");
    fs::write(it.target("surplus"), b"old").expect("write");
    fs::write(it.source("x"), b"new").expect("write");
    symlink("x", it.source("y")).expect("symlink");
    fs::create_dir(it.target("y")).expect("mkdir");
    it.copy(&DirtyItem::Entries { directory: at("") });
    it.assert_equal();
}

#[test]
fn hard_links_are_preserved() {
    let mut it = Pair::new();
    fs::create_dir(it.source("d")).expect("mkdir");
    fs::write(it.source("d/a"), pattern(100_000, 3)).expect("write");
    fs::hard_link(it.source("d/a"), it.source("b")).expect("link");
    fs::write(it.source("c"), b"own").expect("write");
    // On the target, a different pair of names is hard-linked.
    fs::write(it.target("b"), b"x").expect("write");
    fs::hard_link(it.target("b"), it.target("c")).expect("link");
    it.copy(&everything());
    it.assert_equal();
    let inode = |path| fs::metadata(it.target(path)).expect("stat").ino();
    assert_eq!(inode("d/a"), inode("b"));
    assert_ne!(inode("c"), inode("b"));
}

#[test]
fn a_renamed_directory_is_renamed_rather_than_copied() {
    let mut it = Pair::new();
    for root in [it.source("new"), it.target("old")] {
        fs::create_dir(&root).expect("mkdir");
        fs::write(root.join("big"), pattern(2 << 20, 4)).expect("write");
    }
    it.link
        .send(&ResyncStep::Renamed { from: at("old"), to: at("new") }, Vec::new())
        .expect("sent");
    it.copy(&DirtyItem::Entries { directory: at("") });
    let tally = it.copy(&DirtyItem::Tree { directory: at("new") });
    assert_eq!((tally.copied, it.link.written), (0, 0));
    it.assert_equal();
}

#[test]
fn a_large_directory_is_listed_in_several_steps() {
    let mut it = Pair::new();
    for n in 0..3000 {
        let name = format!("file-with-a-longer-name-{n:05}");
        if n % 3 != 0 {
            fs::write(it.source(&name), name.as_bytes()).expect("write");
        }
        if n % 4 != 0 {
            fs::write(it.target(&name), name.as_bytes()).expect("write");
        }
    }
    it.copy(&DirtyItem::Entries { directory: at("") });
    assert!(it.link.asked > 2, "{} steps", it.link.asked);
    it.assert_equal();
}

#[test]
fn extended_attributes_become_equal() {
    let mut it = Pair::new();
    fs::write(it.source("f"), b"same").expect("write");
    fs::write(it.target("f"), b"same").expect("write");
    let set = |path: &Path, name: &str, value: &[u8]| {
        rustix::fs::setxattr(path, name, value, rustix::fs::XattrFlags::empty()).expect("setxattr");
    };
    set(&it.source("f"), "user.one", b"1");
    set(&it.source("f"), "user.large", &[7; 2000]);
    set(&it.target("f"), "user.two", b"2");
    set(it.from.path(), "user.root", b"r");
    it.copy(&DirtyItem::Attributes { at: at("f") });
    it.copy(&DirtyItem::Attributes { at: at("") });
    it.assert_equal();
}

#[test]
fn a_file_that_differs_is_quarantined_once() {
    let mut it = Pair::new();
    it.quarantine(ReplicatedFiles::default());
    fs::create_dir_all(it.target("gone/deep")).expect("mkdir");
    fs::write(it.target("gone/deep/f"), b"only here").expect("write");
    fs::write(it.target("small"), b"theirs").expect("write");
    fs::write(it.source("small"), b"ours").expect("write");
    let mut bytes = pattern(200_000, 5);
    fs::write(it.target("large"), &bytes).expect("write");
    let theirs = bytes.clone();
    bytes[70_000] ^= 1;
    bytes[150_000] ^= 1;
    fs::write(it.source("large"), &bytes).expect("write");
    it.copy(&everything());
    it.assert_equal();
    let kept = it.target(".havre/diverged/g3");
    assert_eq!(fs::read(kept.join("gone/deep/f")).expect("kept"), b"only here");
    assert_eq!(fs::read(kept.join("small")).expect("kept"), b"theirs");
    assert!(fs::read(kept.join("large")).expect("kept") == theirs);
    assert_eq!(it.link.performer.kept(), 3);
}

#[test]
fn the_size_of_a_copy_leaves_out_what_is_not_replicated() {
    let it = Pair::new();
    fs::create_dir_all(it.source("a/b")).expect("mkdir");
    fs::create_dir(it.source(".havre")).expect("mkdir");
    for (name, bytes) in [("a/b/big", 9 << 20), ("small", 5), (".havre/label", 256)] {
        fs::File::create(it.source(name)).expect("create").set_len(bytes).expect("set_len");
    }
    assert_eq!(copy_size(&mut places(it.from.path()), || true), Some((9 << 20) + 5));
    assert_eq!(copy_size(&mut places(it.from.path()), || false), None);
}

#[test]
fn hard_links_are_preserved_whatever_the_target_already_has() {
    for there in [&[][..], &["a"], &["b"], &["a", "b"]] {
        let mut it = Pair::new();
        fs::write(it.source("a"), b"").expect("write");
        fs::hard_link(it.source("a"), it.source("b")).expect("link");
        for name in there {
            fs::write(it.target(name), b"x").expect("write");
        }
        it.copy(&everything());
        it.copy(&DirtyItem::Attributes { at: at("") });
        it.assert_equal();
    }
}

#[test]
fn a_hard_link_is_not_made_to_a_file_that_has_replaced_the_original() {
    let directories = ["a", "b", "c"];
    for replaced in directories {
        let mut it = Pair::new();
        fs::write(it.source("f"), pattern(100_000, 1)).expect("write");
        for name in directories {
            fs::create_dir(it.source(name)).expect("mkdir");
            fs::hard_link(it.source("f"), it.source(name).join("f")).expect("link");
        }
        fs::remove_file(it.source("f")).expect("unlink");
        it.copy(&everything());
        let file = it.source(replaced).join("f");
        fs::remove_file(&file).expect("unlink");
        fs::write(&file, pattern(200_000, 2)).expect("write");
        it.copy(&DirtyItem::Entries { directory: at(replaced) });
        for name in directories.into_iter().filter(|name| *name != replaced) {
            it.copy(&DirtyItem::Entries { directory: at(name) });
        }
        it.assert_equal();
    }
}

#[test]
fn file_capabilities_outlive_writes_and_a_change_of_the_owner() {
    need::root();
    let mut it = Pair::new();
    // `cap_net_raw=ep` in the layout of the kernel's `vfs_cap_data`, version 2.
    let mut capability = [0u8; 20];
    (capability[0], capability[3], capability[5]) = (1, 2, 0x20);
    let program = |path: &Path, bytes: &[u8], owner: u32| {
        fs::write(path, bytes).expect("write");
        std::os::unix::fs::chown(path, Some(owner), Some(owner)).expect("chown");
        let flags = rustix::fs::XattrFlags::empty();
        rustix::fs::setxattr(path, "security.capability", &capability, flags).expect("setxattr");
    };
    let bytes = pattern(5 << 20, 1);
    for name in ["new", "owner", "small", "region"] {
        let len = if name == "small" { 10 } else { bytes.len() };
        program(&it.source(name), &bytes[..len], 1000);
    }
    program(&it.target("owner"), &bytes, 0);
    program(&it.target("small"), &bytes[..10], 0);
    program(&it.target("region"), &pattern(5 << 20, 2), 1000);
    it.copy(&DirtyItem::Entries { directory: at("") });
    it.copy(&DirtyItem::Region { file: at("region"), index: 1 });
    it.copy(&DirtyItem::Attributes { at: at("") });
    it.assert_equal();
}

#[test]
fn any_two_trees_become_equal() {
    need::root();
    let config = ProptestConfig { cases: 40, ..ProptestConfig::default() };
    proptest!(config, |(
        own in crate::storage::volume::testkit::random_tree(),
        other in crate::storage::volume::testkit::random_tree()
    )| {
        let mut it = Pair::new();
        own.make(it.from.path());
        other.make(it.to.path());
        it.copy(&everything());
        it.copy(&DirtyItem::Attributes { at: at("") });
        it.assert_equal();
        let again = it.copy(&everything());
        prop_assert_eq!(again.copied, 0, "nothing differs any more");
    });
}
