//! Lists the entries below a directory without reading the status of each one.

use std::{
    fs::{self, DirEntry},
    os::fd::{AsFd as _, OwnedFd},
    path::{Path, PathBuf},
};

use super::fs::magic_path;

/// Returns every entry below `top`, with its path. `top` and the returned paths are relative to
/// `root`. A directory is returned before its entries are read. Unreadable directories are skipped.
pub(super) fn below(root: &OwnedFd, top: &Path) -> impl Iterator<Item = (PathBuf, DirEntry)> {
    let mut due = vec![top.to_owned()];
    let mut listed = Vec::new();
    std::iter::from_fn(move || {
        while listed.is_empty() {
            let directory = due.pop()?;
            let entries = fs::read_dir(magic_path(root.as_fd(), b"").join(&directory));
            let entries = entries.into_iter().flatten().flatten();
            listed.extend(entries.map(|entry| (directory.join(entry.file_name()), entry)));
        }
        let (path, entry) = listed.pop()?;
        due.extend(is_directory(&entry).then(|| path.clone()));
        Some((path, entry))
    })
}

/// Returns the paths of `top` and of all directories below it, as [`below`] does.
pub(super) fn directories(root: &OwnedFd, top: &Path) -> impl Iterator<Item = PathBuf> {
    let inner = below(root, top).filter(|(_, entry)| is_directory(entry));
    std::iter::once(top.to_owned()).chain(inner.map(|(path, _)| path))
}

fn is_directory(entry: &DirEntry) -> bool {
    entry.file_type().is_ok_and(|kind| kind.is_dir())
}
