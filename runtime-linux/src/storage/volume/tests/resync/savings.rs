//! Tests that a resync does not request, compare or send more than necessary.

use super::*;

fn equal_files(bytes: usize) -> Pair {
    let it = Pair::new();
    for path in [it.source("f"), it.target("f")] {
        fs::write(path, pattern(bytes, 1)).expect("write");
    }
    it
}

#[test]
fn pages_that_are_known_to_differ_are_sent_and_nothing_else_is_read() {
    let mut it = equal_files(9 << 20);
    // Add a difference that only a comparison would find.
    let target = fs::File::options().write(true).open(it.target("f")).expect("open");
    std::os::unix::fs::FileExt::write_all_at(&target, b"unmarked", 6 << 20).expect("write");
    it.write("f", (5 << 20) + 4095, b"xy");
    let marked = it.write("f", 7 << 20, b"z");
    assert_eq!(it.copy_dirty(marked).copied, 3 * 4096);
    assert_eq!(it.copy(&DirtyItem::File { file: at("f") }).copied, 64 << 10);
    it.assert_equal();
}

#[test]
fn a_changed_page_of_a_file_that_the_target_lacks_copies_the_whole_file() {
    let mut it = equal_files(9 << 20);
    fs::remove_file(it.target("f")).expect("unlink");
    let marked = it.write("f", 5 << 20, b"x");
    assert_eq!(it.copy_dirty(marked).copied, 9 << 20);
    it.assert_equal();
}

#[test]
fn a_region_copied_with_its_whole_file_is_sent_again_only_if_it_changed_since() {
    let mut it = Pair::new();
    fs::write(it.source("f"), pattern(9 << 20, 1)).expect("write");
    let before = it.write("f", 5 << 20, b"before");
    it.copy(&DirtyItem::Entries { directory: at("") });
    let after = it.write("f", 8 << 20, b"after");
    assert_eq!(it.copy_dirty(before), CopyTally::default());
    assert_eq!(it.copy_dirty(after).copied, 4096);
    it.assert_equal();
}

#[test]
fn requests_for_several_regions_are_pipelined() {
    let mut it = equal_files(20 << 20);
    it.copy_all(&[0, 1, 2].map(|index| DirtyItem::Region { file: at("f"), index }.into()));
    assert_eq!(std::mem::take(&mut it.link.open_most), 3);
    it.copy(&DirtyItem::File { file: at("f") });
    assert_eq!(it.link.open_most, 4, "all after the first");
}

#[test]
fn an_initial_sync_sends_no_requests_about_the_files_in_a_new_directory() {
    let mut it = Pair::new();
    fs::create_dir_all(it.source("a/b")).expect("mkdir");
    for number in 0..50 {
        fs::write(it.source(&format!("a/b/{number}")), pattern(1000, number)).expect("write");
    }
    let tally = it.copy(&everything());
    assert_eq!((tally.compared, tally.copied, it.link.asked), (50_000, 50_000, 2));
    it.assert_equal();
}

#[test]
fn a_copied_file_does_not_inherit_the_default_acl_of_its_directory() {
    // The ACL `user::rwx,user:7:rwx,group::---,mask::rwx,other::---`, encoded as the kernel's
    // `posix_acl_xattr_entry`.
    let entries = [(1_u16, 7_u16, !0_u32), (2, 7, 7), (4, 0, !0), (0x10, 7, !0), (0x20, 0, !0)];
    let mut list = 2_u32.to_le_bytes().to_vec();
    for (tag, rights, id) in entries {
        list.extend([&tag.to_le_bytes()[..], &rights.to_le_bytes(), &id.to_le_bytes()].concat());
    }
    let mut it = Pair::new();
    fs::create_dir(it.source("d")).expect("mkdir");
    fs::write(it.source("d/older"), b"than the list").expect("write");
    let (name, flags) = ("system.posix_acl_default", rustix::fs::XattrFlags::empty());
    rustix::fs::setxattr(it.source("d"), name, &list, flags).expect("setxattr");
    it.copy(&DirtyItem::Entries { directory: at("") });
    it.assert_equal();
}
