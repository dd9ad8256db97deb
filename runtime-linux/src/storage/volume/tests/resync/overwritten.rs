//! Tests that damage on the source's disk does not destroy the target's intact blocks.

use std::process::Command;

use super::*;

const ARCHIVE: &str = ".havre/overwritten/latest.tar";

/// Returns the folder into which `tar` has unpacked the target's archive, and the members' names.
fn unpack(pair: &Pair) -> (TempDir, Vec<String>) {
    let folder = tempdir().expect("tempdir");
    let mut tar = Command::new("tar");
    let done = tar.arg("-xvif").arg(pair.target(ARCHIVE)).current_dir(&folder).output();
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

    let (folder, mut names) = unpack(&it);
    names.sort();
    assert_eq!(names, [format!("0/large/{}", 5 << 20), format!("0/{long}/0")]);
    let kept = |name: &String| fs::read(folder.path().join(name)).expect("it is unpacked");
    assert!(kept(&names[0]) == large[5 << 20..][..64 << 10]);
    assert_eq!(kept(&names[1]), b"small");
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
    assert_eq!(unpack(&it).1, ["1/f/0", "2/f/0"]);
}
