//! Test helpers that read, compare and randomly generate directory trees.

pub mod pair;
#[cfg(test)]
mod random;

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    os::unix::{ffi::OsStrExt as _, fs::MetadataExt as _},
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

#[cfg(test)]
pub(crate) use self::random::*;

/// The timeout for every wait, so that a test fails instead of hanging.
pub const WAIT_LIMIT: Duration = Duration::from_secs(120);

/// Waits until `condition` returns `true`. Panics after [`WAIT_LIMIT`].
#[track_caller]
pub fn until(what: &str, mut condition: impl FnMut() -> bool) {
    let end = Instant::now() + WAIT_LIMIT;
    while !condition() {
        assert!(Instant::now() < end, "{what}: not within {WAIT_LIMIT:?}");
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// A snapshot of all the replicated entries in a directory tree.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Tree {
    entries: BTreeMap<PathBuf, TestNode>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct TestNode {
    mode: u32,
    owner: (u32, u32),
    /// The modification time, for regular files only.
    modified: Option<(i64, i64)>,
    content: Option<blake3::Hash>,
    size: u64,
    link: Option<PathBuf>,
    device: u64,
    xattrs: havre_replication::fs::Xattrs,
    /// The first of the file's hard links in this tree.
    first_name: PathBuf,
}

impl Tree {
    /// Reads a tree, skipping the entries that are never replicated.
    #[track_caller]
    pub fn read(root: &Path) -> Self {
        Self::read_without(root, |_| false)
    }

    /// Like [`read`](Self::read), but also skips the paths that are `excluded`.
    #[track_caller]
    pub fn read_without(root: &Path, excluded: fn(&Path) -> bool) -> Self {
        let mut tree = Self::default();
        tree.visit(root, excluded, Path::new(""), &mut HashMap::new());
        tree
    }

    /// Removes leftover directories from this snapshot. A leftover is missing from `other`, and
    /// exists here only because it contains excluded entries.
    pub fn without_leftovers(mut self, root: &Path, other: &Self) -> Self {
        let is_full = |at| fs::read_dir(root.join(at)).is_ok_and(|mut it| it.next().is_some());
        self.entries.retain(|at, _| other.entries.contains_key(at) || !is_full(at.clone()));
        self
    }

    fn visit(
        &mut self,
        root: &Path,
        excluded: fn(&Path) -> bool,
        at: &Path,
        names: &mut HashMap<u64, PathBuf>,
    ) {
        let path = root.join(at);
        let stat = fs::symlink_metadata(&path).expect("stat");
        let kind = stat.file_type();
        let first_name = if kind.is_dir() {
            at.to_owned()
        } else {
            names.entry(stat.ino()).or_insert_with(|| at.to_owned()).clone()
        };
        let dir = super::fs::handle(fs::File::open(root).expect("open").into());
        let xattrs = dir.xattrs(at.as_os_str().as_bytes()).expect("extended attributes");
        self.entries.insert(
            at.to_owned(),
            TestNode {
                mode: if kind.is_symlink() { 0 } else { stat.mode() },
                owner: (stat.uid(), stat.gid()),
                modified: kind.is_file().then(|| (stat.mtime(), stat.mtime_nsec())),
                content: kind.is_file().then(|| blake3::hash(&fs::read(&path).expect("read"))),
                size: if kind.is_file() { stat.size() } else { 0 },
                link: kind.is_symlink().then(|| fs::read_link(&path).expect("readlink")),
                device: stat.rdev(),
                xattrs,
                first_name,
            },
        );
        if kind.is_dir() {
            let mut entries: Vec<_> = fs::read_dir(&path)
                .expect("readdir")
                .map(|entry| entry.expect("entry").file_name())
                .collect();
            entries.sort();
            for name in entries {
                let hidden =
                    at.as_os_str().is_empty() && (name == ".havre" || name == "lost+found");
                if !hidden && !excluded(&at.join(&name)) {
                    self.visit(root, excluded, &at.join(name), names);
                }
            }
        }
    }
}

/// Panics if the trees differ, and shows the first differences.
#[track_caller]
pub fn assert_equal(a: &Tree, b: &Tree) {
    let mut differences = Vec::new();
    for path in a.entries.keys().chain(b.entries.keys()) {
        let (one, other) = (a.entries.get(path), b.entries.get(path));
        if one != other {
            differences.push(format!("{}:\n  {one:?}\n  {other:?}", path.display()));
        }
    }
    differences.dedup();
    differences.truncate(5);
    assert!(differences.is_empty(), "the trees differ:\n{}", differences.join("\n"));
}
