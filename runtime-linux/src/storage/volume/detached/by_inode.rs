//! Finds the replicated directories that an open file or directory leads to, on a file system that
//! has no file handles. This search compares inode numbers, so it must walk the directories.

use std::{
    os::{fd::OwnedFd, unix::fs::DirEntryExt as _},
    path::Path,
};

use havre_replication::files::directories::ReplicatedDirectories;
use rustix::fs::{AtFlags, Mode, OFlags, StatVfsMountFlags, StatxFlags};

use crate::storage::volume::{entries, fs::descriptor, ways::FileSystemPlace};

/// Follows a `/proc` link, and returns the indices of the replicated directories that can be
/// written to from there.
pub(super) fn reached_from(
    link: &Path,
    places: &ReplicatedDirectories,
    located: &[FileSystemPlace],
) -> Vec<usize> {
    let is_writable = |file: &OwnedFd| {
        rustix::fs::fstatvfs(file).is_ok_and(|it| !it.f_flag.contains(StatVfsMountFlags::RDONLY))
    };
    let opened = super::open(link, OFlags::PATH).ok().filter(is_writable);
    let Some(opened) = opened else { return Vec::new() };
    let Some((mount, inode)) = identify(&opened, Path::new("")) else { return Vec::new() };
    let top = top_of_mount(opened);
    let device = |file| rustix::fs::fstat(file).ok().map(|it| it.st_dev);
    let reaches = |root, place: &FileSystemPlace| {
        let Some((_, wanted)) = identify(root, Path::new("")) else { return false };
        // If the mount's root is an ancestor of the replicated directory, some suffix of the
        // directory's path leads from that root to the directory. So try every suffix.
        let mut ends = place.path.ancestors().filter_map(|it| place.path.strip_prefix(it).ok());
        device(root) == device(&top)
            && (inode == wanted
                || ends.any(|end| identify(&top, end) == Some((mount, wanted)))
                || entries::below(root, Path::new("")).any(|(_, entry)| entry.ino() == inode))
    };
    let all = places.roots().map(descriptor).zip(located).enumerate();
    all.filter(|(_, (root, place))| reaches(root, place)).map(|(number, _)| number).collect()
}

/// Returns the mount ID and the inode number of `path` below `dir`.
fn identify(dir: &OwnedFd, path: &Path) -> Option<(u64, u64)> {
    let flags = AtFlags::EMPTY_PATH | AtFlags::SYMLINK_NOFOLLOW | AtFlags::STATX_DONT_SYNC;
    let about = rustix::fs::statx(dir, path, flags, StatxFlags::MNT_ID | StatxFlags::INO).ok()?;
    Some((about.stx_mnt_id, about.stx_ino))
}

/// Returns the highest directory that `..` leads to within the mount. Returns a regular file as it
/// is.
fn top_of_mount(mut at: OwnedFd) -> OwnedFd {
    while let (Some(here), Some(above)) = (identify(&at, "".as_ref()), identify(&at, "..".as_ref()))
        && above.0 == here.0
        && above.1 != here.1
        && let Ok(next) =
            rustix::fs::openat(&at, "..", OFlags::PATH | OFlags::CLOEXEC, Mode::empty())
    {
        at = next;
    }
    at
}
