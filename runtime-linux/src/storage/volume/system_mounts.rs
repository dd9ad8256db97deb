//! Handles the mounts that a chroot inside a replicated directory needs, such as `/proc`. They hold
//! none of the application's data, so they do not bypass replication.

use std::{
    io,
    os::fd::{AsFd as _, OwnedFd},
    path::{Path, PathBuf},
};

use rustix::{
    fs::{CWD, Mode, OFlags, ResolveFlags, StatVfsMountFlags},
    mount::{MountPropagationFlags, MoveMountFlags, OpenTreeFlags, move_mount, open_tree},
};

use super::{
    restrict::restrict,
    ways::{MountEntry, mounts, resolved},
};

/// The file systems that only show the state of the kernel.
const KERNEL_KINDS: &str = "binfmt_misc bpf cgroup cgroup2 configfs debugfs devpts devtmpfs efivarfs \
    fusectl hugetlbfs mqueue nfsd nsfs proc pstore rpc_pipefs securityfs selinuxfs sysfs tracefs";
/// A file system in memory is accepted at or below a directory with one of these names.
const VOLATILE_NAMES: [&str; 6] = ["dev", "proc", "run", "shm", "sys", "tmp"];

/// Returns whether a mount holds no data. `inside` is its path within the replicated directory.
pub(super) fn holds_no_data(mount: &MountEntry, inside: &Path) -> bool {
    match &*mount.kind {
        "tmpfs" | "ramfs" => inside.iter().any(|name| VOLATILE_NAMES.iter().any(|it| name == *it)),
        "autofs" => inside.ends_with("binfmt_misc"),
        kind => KERNEL_KINDS.split(' ').any(|known| known == kind),
    }
}

/// Returns the mounts inside `directory`, each with its path within that directory.
fn mounts_inside(directory: &Path) -> Vec<(PathBuf, MountEntry)> {
    let (top, table) = (resolved(directory), mounts(Path::new("/proc/self")).unwrap_or_default());
    let below = table.into_iter().filter(|mount| mount.point != top);
    below.filter_map(|it| Some((it.point.strip_prefix(&top).ok()?.to_owned(), it))).collect()
}

/// Returns a mount point inside `directory` that may hold data.
pub(crate) fn storage_inside(directory: &Path) -> Option<PathBuf> {
    let mut all = mounts_inside(directory).into_iter();
    all.find(|(inside, mount)| !holds_no_data(mount, inside)).map(|(_, mount)| mount.point)
}

/// A clone of a mount that Havre's own mount is about to hide, for example one from `/etc/fstab`.
#[derive(Debug)]
pub(super) struct HiddenMount {
    point: PathBuf,
    tree: io::Result<OwnedFd>,
}

impl HiddenMount {
    /// Clones the mounts inside `directory`. Call this before anything is mounted over it.
    pub(super) fn all_inside(directory: &Path) -> Vec<Self> {
        let all = mounts_inside(directory);
        let outermost = all.iter().filter(|(_, it)| all.iter().all(|(_, up)| up.id != it.parent));
        let clone = |point: &Path| {
            let flags = OpenTreeFlags::OPEN_TREE_CLONE
                | OpenTreeFlags::OPEN_TREE_CLOEXEC
                | OpenTreeFlags::AT_EMPTY_PATH
                | OpenTreeFlags::AT_RECURSIVE;
            let tree = open_tree(open(point)?, c"", flags)?;
            // Unmounting the clone must not propagate to the original.
            restrict(tree.as_fd(), StatVfsMountFlags::empty(), MountPropagationFlags::PRIVATE)?;
            Ok(tree)
        };
        outermost.map(|(_, it)| Self { tree: clone(&it.point), point: it.point.clone() }).collect()
    }

    /// Attaches the clone on Havre's mount, which another thread must be serving.
    pub(super) fn show(self) {
        let flags =
            MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
        let attach = |tree| Ok(move_mount(tree, c"", open(&self.point)?, c"", flags)?);
        if let Err(error) = self.tree.and_then(attach) {
            tracing::warn!(place = %self.point.display(), %error, "this mount stays hidden");
        }
    }
}

fn open(point: &Path) -> io::Result<OwnedFd> {
    let flags = OFlags::PATH | OFlags::CLOEXEC;
    Ok(rustix::fs::openat2(CWD, point, flags, Mode::empty(), ResolveFlags::NO_SYMLINKS)?)
}
