//! Tests that path resolution stays inside the replicated directory, and that exclusions match the
//! configuration.

use std::{fs, os::unix::fs::symlink, path::PathBuf};

use havre_core::{config::module::ReplicatedConfig, replication::record::Location};
use havre_replication::{
    files::{directories::ReplicatedDirectories, exclusions::ExcludedEntries, removal::remove},
    fs::{NewEntry, OpenFor},
};
use tempfile::tempdir;

use crate::storage::volume::fs::root_handle;

fn config(paths: &[&str], names: &[&str]) -> ReplicatedConfig {
    ReplicatedConfig {
        dir: PathBuf::from("/data"),
        excluded_paths: paths.iter().map(PathBuf::from).collect(),
        excluded_names: names.iter().map(ToString::to_string).collect(),
        ..ReplicatedConfig::default()
    }
}

#[test]
fn housekeeping_and_lost_found_are_excluded_at_the_top_only() {
    let excluded = ExcludedEntries::default();
    assert!(excluded.contains(b".havre", || false));
    assert!(excluded.contains(b".havre/diverged/g1", || false));
    assert!(excluded.contains(b"lost+found", || false));
    assert!(!excluded.contains(b"a/lost+found", || false));
    assert!(!excluded.contains(b".havrette", || false));
}

#[test]
fn configured_paths_exclude_what_is_below_them() {
    let excluded = ExcludedEntries::new(&config(&["tmp/", "./a/b"], &[])).expect("valid");
    assert!(excluded.contains(b"tmp", || false));
    assert!(excluded.contains(b"tmp/deep/file", || false));
    assert!(excluded.contains(b"a/b", || false));
    assert!(!excluded.contains(b"a", || false));
    assert!(!excluded.contains(b"tmpfile", || false));
}

#[test]
fn configured_expressions_are_matched_against_every_name_of_a_path() {
    let excluded = ExcludedEntries::new(&config(&[], &[r".*\.log$", "^core$"])).expect("valid");
    assert!(excluded.contains(b"x.log", || false));
    assert!(excluded.contains(b"a/x.log/y", || false));
    assert!(excluded.contains(b"a/core", || false));
    assert!(!excluded.contains(b"a/score", || false));
}

#[test]
fn an_exclamation_mark_includes_only_matching_files_and_their_directories() {
    let excluded = ExcludedEntries::new(&config(&["d/old"], &[r"!\.mdf$", r"!\.ldf$", "^tmp"]));
    let excluded = excluded.expect("valid");
    for path in [&b"x.mdf"[..], b"d/e/x.ldf", b"x.txt/y.mdf"] {
        assert!(!excluded.contains(path, || false), "{}", path.escape_ascii());
    }
    for path in [&b"x.txt"[..], b"d/readme", b"x.mdf/y", b"tmp.mdf", b"d/old/x.mdf"] {
        assert!(excluded.contains(path, || false), "{}", path.escape_ascii());
    }
    assert!(!excluded.contains(b"d/e", || true), "a directory may lead to matches");
    assert!(excluded.contains(b"tmp", || true) && excluded.contains(b"d/old", || true));
}

#[test]
fn a_bad_expression_is_reported_with_its_text() {
    let fault = ExcludedEntries::new(&config(&[], &["("])).expect_err("invalid");
    assert!(fault.to_string().contains("regexpath=\"(\""), "{fault}");
}

#[test]
fn a_symbolic_link_is_never_followed() {
    let (inside, outside) = (tempdir().expect("tempdir"), tempdir().expect("tempdir"));
    fs::write(outside.path().join("secret"), b"x").expect("write");
    symlink(outside.path(), inside.path().join("out")).expect("symlink");
    let root = root_handle(inside.path()).expect("open");
    let mut places = ReplicatedDirectories::new([(root, ExcludedEntries::default())]);
    assert!(places.open(&Location::new(0, *b"out/secret"), OpenFor::Reading).is_err());
    assert!(places.parent(&Location::new(0, *b"out/secret")).is_err());
    assert!(places.open(&Location::new(0, *b"out"), OpenFor::Reading).is_err());
}

#[test]
fn a_path_longer_than_path_max_is_resolved_in_parts() {
    let dir = tempdir().expect("tempdir");
    let mut places = ReplicatedDirectories::new([(
        root_handle(dir.path()).expect("open"),
        ExcludedEntries::default(),
    )]);
    let mut at = Location::new(0, *b"");
    for level in 0..60 {
        let name = [b"abcdefgh"[level % 8]; 255];
        let parent = places.directory(&at).expect("there");
        parent.make(&name, NewEntry::Directory).expect("mkdir");
        at = at.join(&name[..]);
    }
    assert!(at.path.len() > 3 * libc::PATH_MAX as usize);
    assert_eq!(places.is_directory(&at), Some(true));
    assert_eq!(places.is_directory(&at.join(b"nothing")), None);
}

#[test]
fn a_tree_of_any_depth_is_removed_except_for_excluded_entries() {
    let dir = tempdir().expect("tempdir");
    let config = ReplicatedConfig {
        dir: dir.path().to_owned(),
        excluded_paths: Vec::new(),
        excluded_names: vec![r"\.tmp$".into()],
        ..ReplicatedConfig::default()
    };
    let excluded = ExcludedEntries::new(&config).expect("an expression");
    let places = ReplicatedDirectories::new([(root_handle(dir.path()).expect("open"), excluded)]);
    fs::create_dir_all(dir.path().join("a/keeps/deep")).expect("mkdir");
    fs::create_dir_all(dir.path().join("a/goes/deep")).expect("mkdir");
    fs::write(dir.path().join("a/keeps/deep/x.tmp"), b"").expect("write");
    fs::write(dir.path().join("a/keeps/deep/x"), b"").expect("write");
    let root = places.root(0).expect("there is one");
    let gone = |name: &[u8]| remove(&places, &**root, name, &Location::new(0, name));
    assert!(!gone(b"a").expect("removed"), "something stays");
    assert!(dir.path().join("a/keeps/deep/x.tmp").exists());
    assert!(!dir.path().join("a/keeps/deep/x").exists());
    assert!(!dir.path().join("a/goes").exists());

    let mut below = root_handle(dir.path()).expect("open");
    for _ in 0..3000 {
        below.make(b"d", NewEntry::Directory).expect("mkdir");
        below = below.open(b"d", OpenFor::Entries).expect("open");
    }
    drop(below);
    assert!(gone(b"d").expect("removed"));
    assert!(!dir.path().join("d").exists());
}
