//! Opens directories and walks below them without following a symbolic link.

use std::{
    ffi::OsStr,
    io,
    os::{
        fd::{AsFd as _, AsRawFd as _, BorrowedFd, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
    path::{Path, PathBuf},
};

use rustix::{
    fs::{CWD, Mode, OFlags, ResolveFlags},
    io::Errno,
    mount::{OpenTreeFlags, open_tree},
};

/// Longest path that Linux takes in one call, in bytes (PATH_MAX without its end).
const CALL_BYTES_MAX: usize = 4095;

/// How every descriptor of a directory is opened.
pub(in crate::storage::volume) const DIRECTORY: OFlags =
    OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC).union(OFlags::NOFOLLOW);

pub(super) fn open_beneath(
    dir: BorrowedFd<'_>,
    path: &[u8],
    flags: OFlags,
) -> Result<OwnedFd, Errno> {
    let resolve =
        ResolveFlags::BENEATH.union(ResolveFlags::NO_SYMLINKS).union(ResolveFlags::NO_MAGICLINKS);
    let flags = flags.union(OFlags::CLOEXEC).union(OFlags::NOFOLLOW);
    if path.len() > CALL_BYTES_MAX
        && let Some(cut) = path[..=CALL_BYTES_MAX].iter().rposition(|byte| *byte == b'/')
    {
        // Longer than one call takes.
        let way = OFlags::PATH.union(OFlags::DIRECTORY);
        let above = open_beneath(dir, &path[..cut], way)?;
        return open_beneath(above.as_fd(), &path[cut + 1..], flags);
    }
    rustix::fs::openat2(dir, path, flags, Mode::empty(), resolve)
}

/// Opens the directory that is now at the absolute `path`; what is mounted over it later is not
/// seen through this descriptor.
///
/// The descriptor belongs to a detached mount of its own: whoever watches the visible mount gets no
/// events for what is done through it.
pub fn open_root(path: &Path) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    match open_tree(CWD, path, flags) {
        Ok(own) => Ok(rustix::fs::openat(own, c".", DIRECTORY, Mode::empty())?),
        // Only root may, and not on every kernel.
        Err(_) => {
            let flags = DIRECTORY.difference(OFlags::NOFOLLOW);
            Ok(rustix::fs::openat(CWD, path, flags, Mode::empty())?)
        }
    }
}

/// A path that names `name` in the directory `dir` to system calls that take no descriptor.
pub(in crate::storage::volume) fn magic_path(dir: BorrowedFd<'_>, name: &[u8]) -> PathBuf {
    let mut path = PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd()));
    if !name.is_empty() {
        path.push(OsStr::from_bytes(name));
    }
    path
}
