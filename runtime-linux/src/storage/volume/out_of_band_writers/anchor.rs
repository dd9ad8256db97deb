//! Checks that the configured path of a replicated directory still leads to Havre's mount.
//!
//! The path can be redirected without an unmount: a parent can be renamed, a symbolic link can be
//! changed, or another file system can be mounted over the path. The application would then write
//! to a directory that is not replicated.

use std::path::{Path, PathBuf};

use rustix::{
    fs::{AtFlags, CWD, Statx, StatxFlags},
    io::Errno,
};

use crate::{
    fuse::resolved,
    storage::volume::ways::{MountEntry, mounts},
};

/// Where the path of a replicated directory led when the data path started.
#[derive(Debug)]
pub(super) struct DirectoryAnchor {
    /// The index of the replicated directory.
    pub(super) number: usize,
    path: PathBuf,
    found: Statx,
    mount: Option<MountEntry>,
    /// Whether the inode number must stay the same too. This is `false` for a FUSE mount, because
    /// the inode number of its root changes when the root is first read.
    compares_inode: bool,
}

impl DirectoryAnchor {
    /// `serves` is `true` if the directory has a FUSE mount over it.
    pub(super) fn new(number: usize, path: &Path, serves: bool) -> Option<Self> {
        let found = status(path).ok()?;
        let mount = mount_with_id(found.stx_mnt_id);
        Some(Self { number, path: path.to_owned(), found, mount, compares_inode: !serves })
    }

    /// Returns whether the path leads elsewhere or nowhere. A recursive bind mount creates a clone
    /// of Havre's mount, and that clone counts as the same place.
    pub(super) fn is_lost(&self) -> bool {
        let place = |it: &Statx| {
            (it.stx_dev_major, it.stx_dev_minor, self.compares_inode.then_some(it.stx_ino))
        };
        match status(&self.path) {
            Ok(now) => place(&now) != place(&self.found),
            Err(error) => matches!(error, Errno::NOENT | Errno::NOTDIR | Errno::LOOP),
        }
    }

    /// If Havre's mount is no longer at the configured path, returns its current mount point.
    pub(super) fn stray_mount(&self) -> Option<PathBuf> {
        let (before, now) = (self.mount.as_ref()?, mount_with_id(self.found.stx_mnt_id)?);
        // The kernel reuses the ID of a removed mount, so the other properties must match too.
        let (point, root) = (now.point.clone(), now.root.clone());
        let is_same = MountEntry { point, root, ..before.clone() } == now;
        let is_visible = || status(&now.point).is_ok_and(|top| top.stx_mnt_id == now.id);
        (is_same && now.point != resolved(&self.path) && is_visible()).then_some(now.point)
    }
}

fn mount_with_id(id: u64) -> Option<MountEntry> {
    mounts(Path::new("/proc/self")).ok()?.into_iter().find(|mount| mount.id == id)
}

/// Uses cached attributes, so that no request is sent to Havre's own mount.
fn status(path: &Path) -> Result<Statx, Errno> {
    rustix::fs::statx(CWD, path, AtFlags::STATX_DONT_SYNC, StatxFlags::INO | StatxFlags::MNT_ID)
}
