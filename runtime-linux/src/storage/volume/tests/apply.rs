//! Tests that replicated changes are applied correctly and are idempotent.

use std::{
    fs, io,
    os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _, symlink},
    path::Path,
};

use havre_core::replication::record::{
    AccessRights, AllocateMode, AttributeTarget, FileId, FileTime, Location, NodeKind, RenameMode,
    ReplicatedChange,
};
use havre_harness::need;
use havre_replication::files::{
    apply::ChangeApplier, directories::ReplicatedDirectories, exclusions::ExcludedEntries,
};
use rustix::io::Errno;
use tempfile::{TempDir, tempdir};

use crate::storage::volume::fs::root_handle;

struct Fixture {
    dir: TempDir,
    applier: ChangeApplier,
}

impl Fixture {
    fn new() -> Self {
        let dir = tempdir().expect("tempdir");
        let root = root_handle(dir.path()).expect("open");
        Self {
            dir,
            applier: ChangeApplier::new(
                ReplicatedDirectories::new([(root, ExcludedEntries::default())]),
                usize::MAX,
            ),
        }
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.dir.path().join(name)
    }

    /// Applies the change twice. The second time must change nothing.
    #[track_caller]
    fn twice(&mut self, change: &ReplicatedChange, payload: &[u8]) {
        self.applier.apply(change, payload).expect("performed");
        self.applier.apply(change, payload).expect("performed again");
    }
}

fn at(path: &str) -> Location {
    Location::new(0, path.as_bytes())
}

fn access(mode: u16) -> AccessRights {
    let me = rustix::process::getuid().as_raw();
    AccessRights { mode, uid: me, gid: rustix::process::getgid().as_raw() }
}

#[test]
fn a_file_is_created_written_and_truncated() {
    let mut it = Fixture::new();
    let id = FileId(1);
    it.twice(&ReplicatedChange::Create { location: at("f"), id, access: access(0o640) }, b"");
    it.twice(&ReplicatedChange::Write { id, offset: 2, len: 5 }, b"hello");
    it.twice(&ReplicatedChange::Truncate { id, size: 6 }, b"");
    assert_eq!(fs::read(it.path("f")).expect("read"), b"\0\0hell");
    assert_eq!(fs::metadata(it.path("f")).expect("stat").mode() & 0o7777, 0o640);
}

#[test]
fn a_replayed_create_replaces_a_directory_that_was_made_later() {
    let mut it = Fixture::new();
    fs::create_dir_all(it.path("f/deep")).expect("mkdir");
    fs::write(it.path("f/deep/x"), b"x").expect("write");
    let create =
        ReplicatedChange::Create { location: at("f"), id: FileId(1), access: access(0o600) };
    it.twice(&create, b"");
    assert!(fs::metadata(it.path("f")).expect("stat").is_file());
}

#[test]
fn a_renamed_open_file_is_still_written() {
    let mut it = Fixture::new();
    let id = FileId(7);
    it.twice(&ReplicatedChange::Create { location: at("a"), id, access: access(0o600) }, b"");
    let rename = ReplicatedChange::Rename { from: at("a"), to: at("b"), mode: RenameMode::Replace };
    it.twice(&rename, b"");
    it.twice(&ReplicatedChange::Write { id, offset: 0, len: 1 }, b"z");
    assert_eq!(fs::read(it.path("b")).expect("read"), b"z");
    assert!(!it.path("a").exists());
}

#[test]
fn a_renamed_directory_is_not_reached_under_its_old_name() {
    let mut it = Fixture::new();
    it.twice(&ReplicatedChange::MakeDirectory { location: at("d"), access: access(0o755) }, b"");
    it.twice(
        &ReplicatedChange::Create { location: at("d/f"), id: FileId(1), access: access(0o600) },
        b"",
    );
    let rename = ReplicatedChange::Rename { from: at("d"), to: at("e"), mode: RenameMode::Replace };
    it.applier.apply(&rename, b"").expect("renamed");
    let stale =
        ReplicatedChange::Create { location: at("d/g"), id: FileId(2), access: access(0o600) };
    assert!(it.applier.apply(&stale, b"").is_err(), "the copies have diverged");
    assert!(!it.path("d").exists());
}

#[test]
fn a_link_replaces_an_existing_name() {
    let mut it = Fixture::new();
    fs::write(it.path("a"), b"a").expect("write");
    fs::write(it.path("b"), b"b").expect("write");
    it.twice(&ReplicatedChange::Link { from: at("a"), to: at("b") }, b"");
    assert_eq!(
        fs::metadata(it.path("a")).expect("stat").ino(),
        fs::metadata(it.path("b")).expect("stat").ino()
    );
}

#[test]
fn a_temporary_file_gets_its_name_later() {
    let mut it = Fixture::new();
    let id = FileId(3);
    let temporary = ReplicatedChange::Temporary { directory: at(""), id, access: access(0o600) };
    it.applier.apply(&temporary, b"").expect("made");
    it.twice(&ReplicatedChange::Write { id, offset: 0, len: 2 }, b"ok");
    it.applier
        .apply(&ReplicatedChange::LinkOpen { id, location: at("named") }, b"")
        .expect("linked");
    assert_eq!(fs::read(it.path("named")).expect("read"), b"ok");
}

#[test]
fn nodes_links_and_directories_are_made_and_removed() {
    let mut it = Fixture::new();
    it.twice(
        &ReplicatedChange::MakeNode {
            location: at("p"),
            kind: NodeKind::Fifo,
            access: access(0o622),
        },
        b"",
    );
    let fifo = fs::metadata(it.path("p")).expect("stat");
    assert!(fifo.file_type().is_fifo());
    assert_eq!(fifo.mode() & 0o7777, 0o622);
    let me = access(0);
    let link = |target: &[u8]| ReplicatedChange::Symlink {
        location: at("s"),
        target: target.to_vec(),
        uid: me.uid,
        gid: me.gid,
    };
    it.twice(&link(b"x"), b"");
    it.twice(&link(b"y"), b"");
    assert_eq!(fs::read_link(it.path("s")).expect("readlink"), Path::new("y"));
    it.twice(&ReplicatedChange::MakeDirectory { location: at("d"), access: access(0o1777) }, b"");
    assert_eq!(fs::metadata(it.path("d")).expect("stat").permissions().mode() & 0o7777, 0o1777);
    it.twice(&ReplicatedChange::Unlink { location: at("s") }, b"");
    it.twice(&ReplicatedChange::Unlink { location: at("p") }, b"");
    it.twice(&ReplicatedChange::RemoveDirectory { location: at("d") }, b"");
    assert_eq!(fs::read_dir(it.dir.path()).expect("readdir").count(), 0);
}

#[test]
fn attributes_are_set_by_path_and_by_open_file() {
    let mut it = Fixture::new();
    let id = FileId(1);
    it.twice(&ReplicatedChange::Create { location: at("f"), id, access: access(0o600) }, b"");
    let time = FileTime { seconds: -5, nanoseconds: 123_456_789 };
    for target in [AttributeTarget::Path(at("f")), AttributeTarget::Id(id)] {
        it.twice(&ReplicatedChange::SetMode { target: target.clone(), mode: 0o4711 }, b"");
        it.twice(
            &ReplicatedChange::SetXattr {
                target: target.clone(),
                name: b"user.k".to_vec(),
                value: b"v".to_vec(),
            },
            b"",
        );
        let times = ReplicatedChange::SetTimes {
            target: target.clone(),
            accessed: None,
            modified: Some(time),
        };
        it.twice(&times, b"");
        let stat = fs::metadata(it.path("f")).expect("stat");
        assert_eq!(stat.mode() & 0o7777, 0o4711);
        assert_eq!((stat.mtime(), stat.mtime_nsec()), (-5, 123_456_789));
        let mut value = [0u8; 8];
        let len = rustix::fs::lgetxattr(it.path("f"), "user.k", &mut value[..]).expect("xattr");
        assert_eq!(&value[..len], b"v");
        it.twice(
            &ReplicatedChange::RemoveXattr { target: target.clone(), name: b"user.k".to_vec() },
            b"",
        );
        it.twice(&ReplicatedChange::SetMode { target, mode: 0o600 }, b"");
    }
}

#[test]
fn a_change_never_leaves_the_directory_through_a_symbolic_link() {
    let mut it = Fixture::new();
    let outside = tempdir().expect("tempdir");
    fs::write(outside.path().join("f"), b"safe").expect("write");
    symlink(outside.path(), it.path("out")).expect("symlink");
    let id = FileId(1);
    it.applier.apply(&ReplicatedChange::Open { id, location: at("out/f") }, b"").expect("ignored");
    it.applier.apply(&ReplicatedChange::Truncate { id, size: 0 }, b"").expect("ignored");
    assert!(it.applier.apply(&ReplicatedChange::Unlink { location: at("out/f") }, b"").is_err());
    let mode = ReplicatedChange::SetMode { target: AttributeTarget::Path(at("out")), mode: 0o700 };
    it.applier.apply(&mode, b"").expect("void on a symbolic link");
    assert_eq!(fs::read(outside.path().join("f")).expect("read"), b"safe");
}

#[test]
fn excluded_entries_are_neither_created_nor_removed() {
    let mut it = Fixture::new();
    fs::create_dir_all(it.path("lost+found/keep")).expect("mkdir");
    it.twice(&ReplicatedChange::RemoveDirectory { location: at("lost+found") }, b"");
    it.twice(
        &ReplicatedChange::Create {
            location: at(".havre/x"),
            id: FileId(1),
            access: access(0o600),
        },
        b"",
    );
    assert!(it.path("lost+found/keep").exists());
    assert!(!it.path(".havre").exists());
}

#[test]
fn allocation_and_holes_keep_their_meaning() {
    let mut it = Fixture::new();
    let id = FileId(1);
    it.twice(&ReplicatedChange::Create { location: at("f"), id, access: access(0o600) }, b"");
    it.twice(&ReplicatedChange::Write { id, offset: 0, len: 8192 }, &[7; 8192]);
    let allocate = |mode, offset, len| ReplicatedChange::Allocate { id, mode, offset, len };
    it.twice(&allocate(AllocateMode::PunchHole, 0, 4096), b"");
    it.twice(&allocate(AllocateMode::Reserve, 8192, 4096), b"");
    let content = fs::read(it.path("f")).expect("read");
    assert_eq!(content.len(), 12_288);
    assert!(content[..4096].iter().all(|b| *b == 0));
    assert!(content[4096..8192].iter().all(|b| *b == 7));
}

#[test]
fn any_number_of_files_without_a_name_is_written_and_may_be_named_later() {
    need::root();
    let mut it = Fixture::new();
    it.applier = ChangeApplier::new(it.applier.places().clone(), 4);
    for n in 0..12u8 {
        let id = FileId(n.into());
        if n % 3 == 0 {
            let location = at("gone");
            it.twice(&ReplicatedChange::Create { location, id, access: access(0o600) }, b"");
            it.twice(&ReplicatedChange::Unlink { location: at("gone") }, b"");
        } else {
            it.twice(
                &ReplicatedChange::Temporary { directory: at(""), id, access: access(0o600) },
                b"",
            );
        }
        it.twice(&ReplicatedChange::Write { id, offset: 0, len: 1 }, &[n]);
    }
    let stashed = fs::read_dir(it.path(".havre/unnamed")).expect("it was made").count();
    assert!(stashed >= 4, "only {stashed} were closed");
    for n in [1u8, 2, 11] {
        let id = FileId(n.into());
        it.twice(&ReplicatedChange::Write { id, offset: 1, len: 1 }, &[n]);
        let name = format!("named-{n}");
        it.twice(&ReplicatedChange::LinkOpen { id, location: at(&name) }, b"");
        assert_eq!(fs::read(it.path(&name)).expect("there"), [n, n]);
        it.twice(&ReplicatedChange::Close { id }, b"");
        assert_eq!(fs::metadata(it.path(&name)).expect("there").nlink(), 1);
    }
    it.applier.unbind_all();
    let left = fs::read_dir(it.path(".havre/unnamed")).expect("made").count();
    assert_eq!(left, 0, "nothing stays");
}

#[test]
fn copying_a_range_beyond_the_end_of_a_file_fails() {
    let mut it = Fixture::new();
    for (name, id) in [("from", FileId(1)), ("to", FileId(2))] {
        it.twice(&ReplicatedChange::Create { location: at(name), id, access: access(0o600) }, b"");
    }
    it.twice(&ReplicatedChange::Write { id: FileId(1), offset: 0, len: 3 }, b"abc");
    let copy = |len| ReplicatedChange::CopyRange {
        from: FileId(1),
        from_offset: 0,
        to: FileId(2),
        to_offset: 0,
        len,
    };
    it.twice(&copy(3), b"");
    let error = it.applier.apply(&copy(4), b"").expect_err("one byte is missing");
    assert_eq!(error.source.kind(), io::ErrorKind::UnexpectedEof);
}

#[test]
fn a_failed_unlink_of_an_immutable_file_reports_eperm() {
    use rustix::fs::{IFlags, ioctl_getflags, ioctl_setflags};
    need::root();
    let mut it = Fixture::new();
    let file = fs::File::create(it.path("f")).expect("create");
    let flags = ioctl_getflags(&file).unwrap_or(IFlags::empty());
    need::that(ioctl_setflags(&file, flags | IFlags::IMMUTABLE).is_ok(), "immutable files");
    let refused = it.applier.apply(&ReplicatedChange::Unlink { location: at("f") }, b"");
    ioctl_setflags(&file, flags).expect("as before");
    let error = refused.expect_err("an immutable file stays");
    assert_eq!(Errno::from_io_error(&error.source), Some(Errno::PERM));
}
