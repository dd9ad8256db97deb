//! Opens directories, and resolves paths below them without following symbolic links.

use std::{
    ffi::OsStr,
    io,
    os::{
        fd::{AsFd, AsRawFd as _, BorrowedFd, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
    path::{Path, PathBuf},
};

use havre_replication::files::housekeeping;
use rustix::{
    fs::{CWD, Mode, OFlags, ResolveFlags},
    io::Errno,
    mount::{OpenTreeFlags, open_tree},
};

use crate::storage::leases::open_unleased;

/// The longest path that one system call accepts, in bytes (`PATH_MAX` without the final NUL).
const CALL_BYTES_MAX: usize = 4095;
/// The maximum number of symbolic links to follow. The kernel has the same limit.
const LINKS_MAX: usize = 40;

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

/// A directory whose path was resolved once, and checked. Havre mounts over the directory through
/// this descriptor, because the owner of a parent can change where the path leads.
#[derive(Debug)]
pub struct CheckedDirectory(OwnedFd);

impl CheckedDirectory {
    /// Finds the directory that is currently at the absolute `path`.
    ///
    /// Fails if a user's symbolic link leads to a directory of another user that Havre has never
    /// used. The application's user could otherwise direct a mount, a resync or a restore to any
    /// directory.
    pub fn at(path: &Path) -> io::Result<Self> {
        let mut link_owners = Vec::new();
        let directory = Self(follow(CWD, path, &mut link_owners)?);
        for user in link_owners.into_iter().filter(|user| *user != 0) {
            if rustix::fs::fstat(&directory)?.st_uid != user
                && housekeeping::open(&*super::handle(directory.open_detached()?)).is_err()
            {
                let text = format!(
                    "a symbolic link of user {user} leads to a directory of another user: remove \
                     the link, or confirm it with `chown -h root`"
                );
                return Err(io::Error::new(io::ErrorKind::PermissionDenied, text));
            }
        }
        Ok(directory)
    }

    /// Opens the directory in the mount where it was found.
    pub fn open_attached(&self) -> Result<OwnedFd, Errno> {
        rustix::fs::openat(self, c".", DIRECTORY, Mode::empty())
    }

    /// Opens the directory in a detached clone of its mount. The descriptor reaches no other mount,
    /// and its operations cause no events for a process that watches the visible mount.
    pub fn open_detached(&self) -> Result<OwnedFd, Errno> {
        let flags = OpenTreeFlags::OPEN_TREE_CLONE
            | OpenTreeFlags::OPEN_TREE_CLOEXEC
            | OpenTreeFlags::AT_EMPTY_PATH;
        // Cloning a mount needs root, and not every kernel supports it.
        let Ok(clone) = open_tree(self, c"", flags) else { return self.open_attached() };
        Self(clone).open_attached()
    }
}

impl AsFd for CheckedDirectory {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Opens the directory that is currently at the absolute `path`, checked and detached. If something
/// is mounted over the directory later, the descriptor still refers to the original directory.
pub fn open_root(path: &Path) -> io::Result<OwnedFd> {
    Ok(CheckedDirectory::at(path)?.open_detached()?)
}

/// Resolves the path of a directory, and notes the owner of each symbolic link on the way.
fn follow(from: BorrowedFd<'_>, path: &Path, link_owners: &mut Vec<u32>) -> Result<OwnedFd, Errno> {
    let flags = OFlags::PATH | OFlags::CLOEXEC | OFlags::NOFOLLOW;
    let mut reached: Option<OwnedFd> = None;
    for name in path {
        let parent = reached.as_ref().map_or(from, |it| it.as_fd());
        let open = |flags| rustix::fs::openat(parent, name, flags, Mode::empty());
        reached = Some(match open(flags | OFlags::DIRECTORY) {
            Err(Errno::NOTDIR) if link_owners.len() == LINKS_MAX => return Err(Errno::LOOP),
            Err(Errno::NOTDIR) => {
                let link = open(flags)?;
                let to = rustix::fs::readlinkat(&link, c"", []).map_err(|_| Errno::NOTDIR)?;
                link_owners.push(rustix::fs::fstat(&link)?.st_uid);
                follow(parent, Path::new(OsStr::from_bytes(to.as_bytes())), link_owners)?
            }
            opened => opened?,
        });
    }
    reached.ok_or(Errno::NOENT)
}

/// Returns a `/proc/self/fd` path to `name` in `dir`, for system calls that take no descriptor.
pub fn magic_path(dir: BorrowedFd<'_>, name: &[u8]) -> PathBuf {
    let mut path = PathBuf::from(format!("/proc/self/fd/{}", dir.as_raw_fd()));
    if !name.is_empty() {
        path.push(OsStr::from_bytes(name));
    }
    path
}
