//! Opens directories, and resolves paths below them without following symbolic links.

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

use crate::storage::leases::open_unleased;

/// The longest path that one system call accepts, in bytes (`PATH_MAX` without the final NUL).
const CALL_BYTES_MAX: usize = 4095;

/// The flags with which every directory is opened.
pub const DIRECTORY: OFlags =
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
        // The path is too long for one system call, so resolve it in parts.
        let way = OFlags::PATH.union(OFlags::DIRECTORY);
        let above = open_beneath(dir, &path[..cut], way)?;
        return open_beneath(above.as_fd(), &path[cut + 1..], flags);
    }
    open_unleased(|| rustix::fs::openat2(dir, path, flags, Mode::empty(), resolve))
}

/// Opens the directory that is currently at the absolute `path`. If something is mounted over the
/// directory later, the descriptor still refers to the original directory.
///
/// The descriptor belongs to a detached clone of the mount. Operations through the descriptor
/// therefore cause no events for a process that watches the visible mount.
pub fn open_root(path: &Path) -> io::Result<OwnedFd> {
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    match open_tree(CWD, path, flags) {
        Ok(own) => Ok(rustix::fs::openat(own, c".", DIRECTORY, Mode::empty())?),
        // Cloning a mount needs root, and not every kernel supports it.
        Err(_) => {
            let flags = DIRECTORY.difference(OFlags::NOFOLLOW);
            Ok(rustix::fs::openat(CWD, path, flags, Mode::empty())?)
        }
    }
}

/// Returns a `/proc/self/fd` path to `name` in `dir`, for system calls that take no descriptor.
pub fn magic_path(dir: BorrowedFd<'_>, name: &[u8]) -> PathBuf {
    let mut path = PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd()));
    if !name.is_empty() {
        path.push(OsStr::from_bytes(name));
    }
    path
}
