//! Tests that damage on the source's disk does not destroy the target's intact blocks.

use std::{collections::BTreeSet, process::Command};

use havre_core::replication::item::{FileFootprint, ShrunkFile};
use havre_replication::files::resync::delete_archives;
use rustix::{mount, thread::UnshareFlags};

use super::*;
use crate::process::namespace;

const ARCHIVE: &str = ".havre/overwritten/latest.tar";
const CUTS: &str = ".havre/overwritten/cut-latest.tar";
const REMOVED: &str = ".havre/overwritten/removed";

/// Returns the folder into which `tar` has unpacked the target's archive, and the members' names.
fn unpack(pair: &Pair, archive: &str) -> (TempDir, Vec<String>) {
    let folder = tempdir().expect("tempdir");
    let mut tar = Command::new("tar");
    let done = tar.arg("-xvif").arg(pair.target(archive)).current_dir(&folder).output();
    let done = done.expect("tar runs");
    assert!(done.status.success(), "{done:?}");
    (folder, String::from_utf8_lossy(&done.stdout).lines().map(str::to_owned).collect())
}

#[test]
fn the_blocks_that_a_comparison_overwrites_are_archived() {
    need::programs(&["tar"]);
    let mut it = Pair::new();
    let (long, large) = ("n".repeat(255), pattern(9 << 20, 1));
    for (name, intact, at) in [("large", &large[..], (5 << 20) + 7), (&long, b"small", 0)] {
        let mut damaged = intact.to_vec();
        damaged[at] ^= 1;
        fs::write(it.source(name), damaged).expect("write");
        fs::write(it.target(name), intact).expect("write");
    }
    fs::write(it.source("new"), &large).expect("write");
    it.copy(&everything());
    it.assert_equal();
    // The application's own write needs no archive.
    let marked = it.write("large", 0, b"x");
    it.copy_dirty(marked);

    let (folder, mut names) = unpack(&it, ARCHIVE);
    names.sort();
    assert_eq!(names, [format!("0/large/{}", 5 << 20), format!("0/{long}/0")]);
    let kept = |name: &String| fs::read(folder.path().join(name)).expect("it is unpacked");
    assert!(kept(&names[0]) == large[5 << 20..][..64 << 10]);
    assert_eq!(kept(&names[1]), b"small");
}

#[test]
fn what_the_source_has_lost_is_archived_before_it_is_removed_or_cut_off() {
    need::programs(&["tar"]);
    let (intact, half) = (pattern(2 << 20, 1), 1 << 20);
    for prunes in [false, true] {
        let mut it = Pair::new();
        fs::create_dir(it.target("folder")).expect("mkdir");
        for name in ["lost", "folder/lost", "folder/first", "short", "hollow"] {
            fs::write(it.target(name), &intact).expect("write");
        }
        fs::hard_link(it.target("folder/first"), it.target("folder/second")).expect("link");
        for (name, len) in [("short", half), ("hollow", intact.len())] {
            fs::write(it.source(name), &intact[..half]).expect("write");
            let file = fs::File::options().write(true).open(it.source(name)).expect("open");
            file.set_len(len as u64).expect("set_len");
        }
        // The pruning of a resync sends these steps before anything is compared.
        for (name, size) in [("short", 1 << 20), ("hollow", 2 << 20)].into_iter().filter(|_| prunes)
        {
            let step = ResyncStep::Shrink(ShrunkFile {
                file: at(name),
                others: Vec::new(),
                may_unlink: false,
                footprint: FileFootprint { links: 1, size, allocated: 1 << 20 },
                holes: Vec::from_iter((size > 1 << 20).then_some(1 << 20..size)),
            });
            let Direct { performer, places, dirty, .. } = &mut it.link;
            performer.step(places, dirty, &step, &[]).expect("it shrinks");
        }
        it.copy(&everything());
        it.assert_equal();

        for name in ["0-lost", "0-folder%2Flost", "0-folder%2Fsecond"] {
            let kept = fs::read(it.target(REMOVED).join(name));
            assert!(kept.is_ok_and(|kept| kept == intact), "{name}");
        }
        let (folder, _) = unpack(&it, CUTS);
        // Without pruning, the comparison finds the hole.
        let hole = prunes.then_some(("hollow", half));
        for (name, at) in [("short", half)].into_iter().chain(hole) {
            let kept = fs::read(folder.path().join(format!("0/{name}/{at}")));
            assert!(kept.is_ok_and(|kept| kept == intact[at..]), "{name}");
        }
    }
}

#[test]
fn a_hole_that_the_resync_has_made_is_not_archived_as_zeros() {
    need::programs(&["tar"]);
    let (mut it, intact) = (Pair::new(), pattern(128 << 10, 1));
    fs::write(it.source("f"), vec![7; intact.len()]).expect("write");
    fs::write(it.target("f"), &intact).expect("write");
    let step = ResyncStep::Shrink(ShrunkFile {
        file: at("f"),
        others: Vec::new(),
        may_unlink: false,
        footprint: FileFootprint { links: 1, size: 128 << 10, allocated: 96 << 10 },
        holes: vec![0..16 << 10, 96 << 10..112 << 10],
    });
    let Direct { performer, places, dirty, .. } = &mut it.link;
    performer.step(places, dirty, &step, &[]).expect("it shrinks");
    it.copy(&everything());

    let mut archived = 0;
    for (folder, names) in [unpack(&it, CUTS), unpack(&it, ARCHIVE)] {
        for name in names {
            let offset: usize = name.trim_prefix("0/f/").parse().expect("an offset");
            let kept = fs::read(folder.path().join(&name)).expect("it is unpacked");
            assert!(intact[offset..].starts_with(&kept), "{name}");
            archived += kept.len();
        }
    }
    assert_eq!(archived, intact.len());
}

#[test]
fn removed_files_whose_long_paths_end_alike_are_all_kept() {
    let mut it = Pair::new();
    for user in ["alice", "bob"] {
        fs::create_dir(it.target(user)).expect("mkdir");
        fs::write(it.target(user).join("€".repeat(85)), user).expect("write");
    }
    it.copy(&everything());
    let kept = fs::read_dir(it.target(REMOVED)).expect("the folder exists").flatten();
    let kept = kept.filter(|it| it.file_name().to_str().is_some());
    let kept = BTreeSet::from_iter(kept.flat_map(|it| fs::read_to_string(it.path())));
    assert_eq!(Vec::from_iter(kept), ["alice", "bob"]);
}

#[test]
fn removed_files_give_way_oldest_first_and_to_a_full_disk() {
    need::root();
    let top = tempdir().expect("tempdir");
    namespace::on_own_thread(|| {
        namespace::unshare(UnshareFlags::NEWNS).expect("root may unshare");
        let private = mount::MountPropagationFlags::PRIVATE | mount::MountPropagationFlags::REC;
        mount::mount_change("/", private).expect("private");
        mount::mount("test", top.path(), "tmpfs", mount::MountFlags::empty(), c"size=88m")
            .expect("mount");
        let mut it = Pair::new();
        it.link.places = places(top.path());
        let kept = || {
            let entries = fs::read_dir(top.path().join(REMOVED)).expect("the folder exists");
            BTreeSet::from_iter(entries.flatten().map(|it| it.file_name().display().to_string()))
        };
        // An eighth of the disk holds two of these files.
        for (stamp, names, expected) in [
            (1, &["a"][..], &["1-a"][..]),
            (2, &["b"], &["1-a", "2-b"]),
            (3, &["c"], &["2-b", "3-c"]),
            (4, &["d", "e", "f"], &["4-d", "4-e"]),
        ] {
            for name in names {
                fs::write(top.path().join(name), vec![1; 4 << 20]).expect("write");
            }
            it.link.performer = ResyncTarget::new(None, stamp, STREAM_PROTOCOL);
            it.copier =
                ResyncSource::new(places(it.from.path()), it.changes.counter(), STREAM_PROTOCOL);
            it.copy(&everything());
            assert_eq!(Vec::from_iter(kept()), expected);
            assert!(names.iter().all(|name| !top.path().join(name).exists()));
        }
        delete_archives(&*root_handle(top.path()).expect("open"));
        assert!(kept().is_empty());
    });
}

#[test]
fn a_member_that_a_power_cut_has_torn_does_not_hide_later_ones() {
    need::programs(&["tar"]);
    let mut it = Pair::new();
    for stamp in [1, 2] {
        fs::write(it.source("f"), "damaged").expect("write");
        fs::write(it.target("f"), "intact!").expect("write");
        it.link.performer = ResyncTarget::new(None, stamp, STREAM_PROTOCOL);
        it.copy(&DirtyItem::Region { file: at("f"), index: 0 });
        let archive = fs::File::options().write(true).open(it.target(ARCHIVE)).expect("open");
        archive.set_len(stamp * 4096).expect("the length was durable before the content");
    }
    assert_eq!(unpack(&it, ARCHIVE).1, ["1/f/0", "2/f/0"]);
}
