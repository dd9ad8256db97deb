//! Random trees of files, for property tests.

use std::{
    fs,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
};

use proptest::prelude::*;

/// A description of a small tree.
#[derive(Debug, Clone)]
pub(crate) struct Recipe(Vec<(Vec<u8>, Part)>);

#[derive(Debug, Clone)]
enum Part {
    File { len: usize, seed: u8, mode: u32 },
    Directory { mode: u32 },
    Symlink(String),
    Fifo,
    LinkTo(usize),
    Xattr(Vec<u8>),
}

fn part() -> impl Strategy<Value = Part> {
    let len = prop_oneof![Just(0usize), 1usize..100, 60_000usize..200_000];
    prop_oneof![
        4 => (len, 0u8..3, prop::sample::select(vec![0o600u32, 0o4755, 0o444]))
            .prop_map(|(len, seed, mode)| Part::File { len, seed, mode }),
        2 => prop::sample::select(vec![0o755u32, 0o1777, 0o2700])
            .prop_map(|mode| Part::Directory { mode }),
        1 => "[a-c]{1,3}".prop_map(Part::Symlink),
        1 => Just(Part::Fifo),
        1 => (0usize..8).prop_map(Part::LinkTo),
        1 => prop::collection::vec(any::<u8>(), 0..40).prop_map(Part::Xattr),
    ]
}

/// Generates recipes whose paths often collide.
pub(crate) fn random_tree() -> impl Strategy<Value = Recipe> {
    let path = prop::collection::vec(b'a'..b'd', 1..4);
    prop::collection::vec((path, part()), 0..14).prop_map(Recipe)
}

impl Recipe {
    /// Creates the tree in an empty directory, skipping parts that cannot be created.
    pub(crate) fn make(&self, root: &Path) {
        let place = |path: &[u8]| {
            path.iter().fold(root.to_owned(), |at, byte| at.join(char::from(*byte).to_string()))
        };
        for (path, part) in &self.0 {
            let path = place(path);
            let _ = fs::create_dir_all(path.parent().expect("below the root"));
            match part {
                Part::File { len, seed, mode } => {
                    let bytes: Vec<u8> = (0..*len).map(|n| (n / 7) as u8 ^ seed).collect();
                    // Writing to a named pipe would wait for a reader.
                    let fifo = fs::metadata(&path).is_ok_and(|stat| !stat.is_file());
                    if !fifo && fs::write(&path, bytes).is_ok() {
                        let _ = fs::set_permissions(&path, fs::Permissions::from_mode(*mode));
                    }
                }
                Part::Directory { mode } => {
                    if fs::create_dir(&path).is_ok() {
                        let _ = fs::set_permissions(&path, fs::Permissions::from_mode(*mode));
                    }
                }
                Part::Symlink(target) => {
                    let _ = symlink(target, &path);
                }
                Part::Fifo => {
                    let mode = rustix::fs::Mode::from_raw_mode(0o640);
                    let _ = rustix::fs::mkfifoat(rustix::fs::CWD, &path, mode);
                }
                Part::LinkTo(index) => {
                    if let Some((from, _)) = self.0.get(*index) {
                        let from = place(from);
                        if fs::symlink_metadata(&from).is_ok_and(|stat| stat.is_file()) {
                            let _ = fs::hard_link(from, &path);
                        }
                    }
                }
                Part::Xattr(value) => {
                    let flags = rustix::fs::XattrFlags::empty();
                    if fs::symlink_metadata(&path).is_ok_and(|stat| stat.is_file() || stat.is_dir())
                    {
                        let _ = rustix::fs::setxattr(&path, "user.x", value, flags);
                    }
                }
            }
        }
    }
}
