//! Tests dirty tracking when names are removed, created and reused. After a disconnection, a resync
//! must make the copies equal.

use std::{
    fs::{self, File, OpenOptions},
    os::unix::fs::{FileExt as _, PermissionsExt as _},
};

use havre_core::{
    config::module::{BarrierAcknowledgement, ReplicatedConfig, WriteMode},
    effect::VolumeRequest,
};
use havre_harness::need;
use tempfile::tempdir;

use super::{Pair, pattern, write_synced};

/// The size of three regions.
const LARGE: usize = 12 << 20;

impl Pair {
    /// Crashes the target, and lets the source continue standalone.
    #[track_caller]
    fn cut(&mut self) {
        self.target.crash();
        self.source.wait_lost();
        self.standalone();
    }

    /// Restarts the source with no dirty regions and no target.
    #[track_caller]
    fn restart_clean(&mut self) {
        self.source.ask_ok(VolumeRequest::Close { clean: true });
        self.target.crash();
        self.generation += 1;
        self.serve();
    }

    #[track_caller]
    fn rejoin(&mut self) -> u64 {
        self.admit(false);
        self.follow();
        self.in_sync()
    }
}

#[test]
fn a_rename_that_the_target_has_carried_out_is_not_repeated() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    let root = pair.source.dir.clone();
    let source = |name: &str| root.join(name);
    write_synced(&source("log"), &pattern(LARGE, 1));
    fs::rename(source("log"), source("log.1")).expect("rename");
    write_synced(&source("log"), &pattern(LARGE, 2));
    fs::remove_file(source("log.1")).expect("unlink");
    File::open(&pair.source.dir).expect("open").sync_all().expect("fsync");
    pair.cut();
    assert_eq!(pair.rejoin(), 0, "the target's new log is the same");
    pair.assert_equal_at_the_end();
}

#[test]
fn a_change_made_through_a_deleted_link_is_found_under_another_link() {
    need::root();
    for other_is_known in [true, false] {
        let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Through);
        let root = pair.source.dir.clone();
        let source = |name: &str| root.join(name);
        for name in ["a", "b"] {
            fs::create_dir(source(name)).expect("mkdir");
        }
        write_synced(&source("a/f"), &pattern(LARGE, 1));
        fs::hard_link(source("a/f"), source("b/f")).expect("link");
        pair.restart_clean();
        if other_is_known {
            fs::metadata(source("a/f")).expect("stat");
        }
        let file = OpenOptions::new().write(true).open(source("b/f")).expect("open");
        file.write_all_at(b"changed", 9 << 20).expect("write");
        fs::remove_file(source("b/f")).expect("unlink");
        file.write_all_at(b"changed", 5 << 20).expect("write");
        drop(file);
        pair.rejoin();
        pair.assert_equal_at_the_end();
    }
}

#[test]
fn a_file_that_reuses_a_name_is_compared_in_full() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    let root = pair.source.dir.clone();
    let source = |name: &str| root.join(name);
    for name in ["deleted", "renamed", "replaced", "linked"] {
        write_synced(&source(name), &pattern(LARGE, 1));
    }
    write_synced(&source("small"), b"small");
    for name in ["q/deep", "q.old"] {
        fs::create_dir_all(source(name)).expect("mkdir");
        fs::write(source(name).join("f"), name).expect("write");
    }
    pair.restart_clean();
    fs::remove_file(source("deleted")).expect("unlink");
    fs::rename(source("renamed"), source("elsewhere")).expect("rename");
    fs::write(source("new"), b"new").expect("write");
    fs::rename(source("new"), source("replaced")).expect("rename");
    for name in ["deleted", "renamed", "replaced"] {
        let mut options = OpenOptions::new();
        let file = options.create(true).truncate(false).write(true).open(source(name));
        let file = file.expect("open");
        file.write_all_at(b"sparse", 9 << 20).expect("write");
    }
    fs::remove_file(source("small")).expect("unlink");
    fs::hard_link(source("linked"), source("small")).expect("link");
    fs::remove_dir_all(source("q.old")).expect("rm -r");
    fs::rename(source("q"), source("q.old")).expect("rename");
    fs::create_dir_all(source("q/deep")).expect("mkdir");
    pair.rejoin();
    pair.assert_equal_at_the_end();
}

#[test]
fn a_newly_added_directory_is_copied() {
    need::root();
    let mut pair = Pair::running(BarrierAcknowledgement::Received, WriteMode::Back);
    write_synced(&pair.source.path("f"), b"in sync");
    pair.restart_clean();
    pair.rejoin();
    pair.source.ask_ok(VolumeRequest::Close { clean: true });
    pair.source.crash();
    pair.target.crash();
    let more = [tempdir().expect("tempdir"), tempdir().expect("tempdir")];
    write_synced(&more[0].path().join("g"), b"there before");
    for (node, dir) in [&mut pair.source, &mut pair.target].into_iter().zip(&more) {
        let first = node.settings.rfs.directories[0].clone();
        let added = ReplicatedConfig { dir: dir.path().to_owned(), ..first };
        node.settings.rfs.directories.insert(0, added);
    }
    pair.source.boot();
    pair.generation += 1;
    pair.serve();
    pair.rejoin();
    assert_eq!(fs::read(more[1].path().join("g")).expect("copied"), b"there before");
    pair.assert_equal_at_the_end();
}

#[test]
fn an_open_pipe_cannot_be_changed_after_its_only_known_link_is_removed() {
    need::root();
    let mut pair = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back);
    let [known, other] = ["known", "other"].map(|name| pair.source.path(name));
    rustix::fs::mkfifoat(rustix::fs::CWD, &known, rustix::fs::Mode::RWXU).expect("mkfifo");
    fs::hard_link(&known, other).expect("link");
    pair.source.boot();
    pair.serve();
    pair.admit(true);
    pair.follow();
    pair.in_sync();
    let pipe = File::options().read(true).write(true).open(&known).expect("open");
    pipe.set_permissions(fs::Permissions::from_mode(0o600)).expect("it has a name");
    fs::remove_file(&known).expect("unlink");
    let refused = pipe.set_permissions(fs::Permissions::from_mode(0o666));
    drop(pipe);
    pair.assert_equal_at_the_end();
    assert_eq!(refused.map_err(|it| it.kind()), Err(std::io::ErrorKind::StaleNetworkFileHandle));
}
