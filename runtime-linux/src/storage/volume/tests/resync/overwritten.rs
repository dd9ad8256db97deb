//! Tests that damage on the source's disk does not destroy the target's intact blocks.

use std::process::Command;

use havre_core::replication::item::{FileFootprint, ShrunkFile};

use super::*;

const ARCHIVE: &str = ".havre/overwritten/latest.tar";
const REMOVED: &str = ".havre/overwritten/removed-latest.tar";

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
        for name in ["lost", "folder/lost", "short", "hollow"] {
            fs::write(it.target(name), &intact).expect("write");
        }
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

        let (folder, _) = unpack(&it, REMOVED);
        // Without pruning, the comparison finds the hole.
        let hole = prunes.then_some(("hollow", half));
        for (name, at) in [("lost", 0), ("folder/lost", 0), ("short", half)].into_iter().chain(hole)
        {
            let kept = fs::read(folder.path().join(format!("0/{name}/{at}")));
            assert!(kept.is_ok_and(|kept| kept == intact[at..]), "{name}");
        }
    }
}

#[test]
fn neither_many_nor_large_deletions_displace_a_lost_file_or_a_part_of_it() {
    need::programs(&["tar"]);
    let (mut it, intact) = (Pair::new(), pattern(21 << 20, 1));
    for number in 0..1_100 {
        fs::write(it.target(&format!("deleted-{number}")), "old").expect("write");
    }
    fs::write(it.target("huge"), "old").expect("write");
    let huge = fs::File::options().write(true).open(it.target("huge")).expect("open");
    huge.set_len(1 << 40).expect("set_len");
    fs::write(it.target("lost"), &intact).expect("write");
    it.copy(&everything());
    it.assert_equal();

    let (folder, _) = unpack(&it, REMOVED);
    let member = |at| fs::read(folder.path().join(format!("0/lost/{at}"))).unwrap_or_default();
    assert!((0..intact.len()).step_by(4 << 20).flat_map(member).eq(intact));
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
