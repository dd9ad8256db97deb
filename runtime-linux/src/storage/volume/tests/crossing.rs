//! Tests renames between replicated and excluded names. On the other node, the renamed entry must
//! appear or disappear, and the connection must stay up.

use std::{
    fs::{self, File, OpenOptions},
    io::Write as _,
    os::unix::fs::{FileExt as _, PermissionsExt as _, symlink},
    path::Path,
};

use havre_core::{
    config::module::{BarrierAcknowledgement, WriteMode},
    effect::VolumeEvent,
};
use havre_harness::need;

use super::{Pair, pattern, write_synced};

/// Fails if the source lost its target.
#[track_caller]
fn assert_never_lost(pair: &mut Pair) {
    let (_, events) = pair.source.running.as_mut().expect("it runs");
    while let Ok(one) = events.try_recv() {
        assert!(!matches!(one, VolumeEvent::PeerLost { .. }), "{one:?}");
    }
}

#[test]
fn a_file_saved_under_an_excluded_name_and_renamed_arrives_with_its_content() {
    need::root();
    for write in [WriteMode::Back, WriteMode::Through] {
        let mut pair = Pair::running(BarrierAcknowledgement::Durable, write);
        let source = |name: &str| pair.source.dir.join(name);
        write_synced(&source("doc"), &pattern(9_000, 1));
        fs::hard_link(source("doc"), source("old")).expect("link");
        for (round, bytes) in [(2u8, 300_000), (3, 0), (4, 5_000)] {
            write_synced(&source("doc.tmp"), &pattern(bytes, round));
            let mode = fs::Permissions::from_mode(0o640);
            fs::set_permissions(source("doc.tmp"), mode).expect("chmod");
            let flags = rustix::fs::XattrFlags::empty();
            rustix::fs::setxattr(source("doc.tmp"), "user.k", b"v", flags).expect("setxattr");
            fs::rename(source("doc.tmp"), source("doc")).expect("rename");
            File::open(&pair.source.dir).expect("open").sync_all().expect("fsync");
            let arrived = fs::read(pair.target.path("doc")).expect("it is there");
            assert!(arrived == pattern(bytes, round), "{} bytes", arrived.len());
        }
        let kept = fs::read(pair.target.path("old")).expect("there");
        assert!(kept == pattern(9_000, 1), "another name keeps the replaced content");
        symlink("doc", source("s.tmp")).expect("symlink");
        fs::rename(source("s.tmp"), source("s")).expect("rename");
        assert_never_lost(&mut pair);
        pair.assert_equal_at_the_end();
    }
}

#[test]
fn a_file_renamed_to_an_excluded_name_disappears_and_open_files_are_followed() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Durable, WriteMode::Through);
    let source = |name: &str| pair.source.dir.join(name);
    fs::create_dir(source("d")).expect("mkdir");
    write_synced(&source("d/f"), b"below");
    let mut log = OpenOptions::new().create(true).append(true).open(source("log")).expect("open");
    log.write_all(b"one ").expect("write");
    log.sync_all().expect("fsync");
    fs::rename(source("log"), source("log.tmp")).expect("rename");
    log.write_all(b"two ").expect("write");
    log.sync_all().expect("fsync");
    assert!(!pair.target.path("log").exists(), "it is gone there");
    fs::rename(source("log.tmp"), source("log2")).expect("rename");
    log.write_all(b"three").expect("write");
    log.sync_all().expect("fsync");
    let arrived = fs::read(pair.target.path("log2")).expect("it is there");
    assert_eq!(String::from_utf8_lossy(&arrived), "one two three");
    fs::rename(source("d"), source("d.tmp")).expect("rename");
    File::open(&pair.source.dir).expect("open").sync_all().expect("fsync");
    assert!(!pair.target.path("d").exists(), "a directory goes with what is in it");
    drop(log);
    fs::remove_dir_all(source("d.tmp")).expect("removed");
    assert_never_lost(&mut pair);
    pair.assert_equal_at_the_end();
}

/// Returns every entry below a directory, except Havre's own `.havre` folder.
fn entries(root: &Path) -> Vec<String> {
    let mut found = Vec::new();
    let mut due = vec![root.to_owned()];
    while let Some(directory) = due.pop() {
        for entry in fs::read_dir(directory).expect("readdir") {
            let entry = entry.expect("entry");
            let path = entry.path();
            if entry.file_name() == ".havre" {
                continue;
            }
            if path.is_dir() {
                due.push(path.clone());
            }
            found.push(path.strip_prefix(root).expect("below").display().to_string());
        }
    }
    found.sort();
    found
}

#[test]
fn with_include_patterns_only_matching_files_and_directories_are_replicated() {
    need::root();
    let mut pair = Pair::new(BarrierAcknowledgement::Durable, WriteMode::Through);
    for node in [&mut pair.source, &mut pair.target] {
        node.settings.rfs.directories[0].excluded_names = vec![r"!\.mdf$".into()];
    }
    let source = pair.source.dir.clone();
    fs::create_dir_all(source.join("old/deep")).expect("mkdir");
    fs::write(source.join("old/deep/a.mdf"), b"a").expect("write");
    fs::write(source.join("old/deep/a.log"), b"not replicated").expect("write");
    fs::write(pair.target.path("own.log"), b"left alone").expect("write");
    fs::write(pair.target.path("own.mdf"), b"goes").expect("write");
    pair.source.boot();
    pair.serve();
    pair.admit(true);
    pair.follow();
    pair.in_sync();
    assert_eq!(entries(&pair.target.dir), ["old", "old/deep", "old/deep/a.mdf", "own.log"]);
    fs::create_dir_all(source.join("new/deep")).expect("mkdir");
    write_synced(&source.join("new/deep/b.txt"), b"b");
    write_synced(&source.join("new/deep/c.mdf"), b"c");
    fs::rename(source.join("new/deep/b.txt"), source.join("new/b.mdf")).expect("arrives");
    fs::rename(source.join("new/deep/c.mdf"), source.join("new/c.txt")).expect("goes");
    fs::rename(source.join("old"), source.join("older")).expect("a directory");
    fs::set_permissions(source.join("new/c.txt"), fs::Permissions::from_mode(0o600)).expect("mode");
    fs::remove_dir(source.join("new/deep")).expect("rmdir");
    File::open(&source).expect("open").sync_all().expect("fsync");
    let expected = ["new", "new/b.mdf", "older", "older/deep", "older/deep/a.mdf", "own.log"];
    assert_eq!(entries(&pair.target.dir), expected);
    assert_never_lost(&mut pair);
    // A later resync follows the same exclusion rule.
    pair.target.crash();
    pair.source.wait_lost();
    pair.standalone();
    fs::rename(source.join("new/b.mdf"), source.join("new/b.txt")).expect("goes");
    fs::create_dir(source.join("last")).expect("mkdir");
    fs::write(source.join("last/d.mdf"), b"d").expect("write");
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    let expected = ["last", "last/d.mdf", "new", "older", "older/deep", "older/deep/a.mdf"];
    assert_eq!(entries(&pair.target.dir), [&expected[..], &["own.log"]].concat());
}

#[test]
fn a_file_is_read_from_the_current_directory_of_that_name() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Durable, WriteMode::Back);
    let source = |name: &str| pair.source.dir.join(name);
    for content in [b"one", b"two"] {
        fs::create_dir(source("out")).expect("mkdir");
        write_synced(&source("out/doc.tmp"), content);
        fs::rename(source("out/doc.tmp"), source("out/doc")).expect("rename");
        File::open(source("out")).expect("open").sync_all().expect("fsync");
        assert_eq!(fs::read(pair.target.path("out/doc")).expect("there"), content);
        fs::rename(source("out"), source(&format!("out.{}", content[0]))).expect("rename");
    }
    assert_never_lost(&mut pair);
    pair.assert_equal_at_the_end();
}

#[test]
fn a_file_with_an_excluded_hard_link_is_replicated() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Durable, WriteMode::Through);
    let root = pair.source.dir.clone();
    let source = |name: &str| root.join(name);
    let change = |text: &[u8], offset: u64| {
        let file = OpenOptions::new().write(true).open(source("f")).expect("open");
        file.write_all_at(text, offset).expect("write");
        file.sync_all().expect("fsync");
    };
    write_synced(&source("f"), &pattern(9_000, 1));
    fs::create_dir(source("scratch")).expect("mkdir");
    fs::hard_link(source("f"), source("scratch/f")).expect("link");
    change(b"one", 100);
    assert_never_lost(&mut pair);
    pair.target.crash();
    pair.source.wait_lost();
    pair.standalone();
    change(b"two", 200);
    pair.admit(false);
    pair.follow();
    pair.in_sync();
    change(b"three", 300);
    fs::remove_dir_all(source("scratch")).expect("rm -r");
    pair.assert_equal_at_the_end();
}
