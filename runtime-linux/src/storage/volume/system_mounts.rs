//! Handles the mounts that a chroot inside a replicated directory needs, such as `/proc`. They hold
//! none of the application's data, so they do not bypass replication.

use std::{
    collections::BTreeSet,
    ffi::OsStr,
    io,
    os::{
        fd::{AsFd as _, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
    path::{Path, PathBuf},
};

use havre_core::replication::record::Location;
use havre_replication::{
    files::{directories::ReplicatedDirectories, exclusions::HOUSEKEEPING, links},
    fs::{ITSELF, InodeKind, InodeStatus},
};
use rustix::{
    fs::StatVfsMountFlags,
    io::Errno,
    mount::{
        MountPropagationFlags, MoveMountFlags, OpenTreeFlags, UnmountFlags, mount_change,
        move_mount, open_tree, unmount,
    },
    thread::UnshareFlags,
};

use super::{
    fs::{magic_path, root_handle},
    restrict::restrict,
    ways::{FileSystemPlace, MountEntry, MountNamespace, mounts, namespaces},
};
use crate::{fuse, process::namespace};

/// The file systems that only show the state of the kernel.
const KERNEL_KINDS: &str = "binfmt_misc bpf cgroup cgroup2 configfs debugfs devpts devtmpfs \
    efivarfs fusectl hugetlbfs mqueue nfsd nsfs proc pstore rpc_pipefs securityfs selinuxfs sysfs \
    tracefs";
/// A file system in memory is accepted at or below a directory with one of these names.
const VOLATILE_NAMES: [&str; 6] = ["dev", "proc", "run", "shm", "sys", "tmp"];

/// Returns whether the application can store nothing lasting in a mount. `inside` is its path
/// within the replicated directory.
pub(super) fn holds_no_data(mount: &MountEntry, inside: &Path) -> bool {
    let is_volatile = inside.iter().any(|name| VOLATILE_NAMES.iter().any(|it| name == *it));
    mount.read_only
        || is_of_kernel(mount)
        || is_in_memory(mount) && is_volatile
        || mount.kind == "autofs" && inside.ends_with("binfmt_misc")
}

fn is_of_kernel(mount: &MountEntry) -> bool {
    KERNEL_KINDS.split(' ').any(|kind| mount.kind == kind)
}

fn is_in_memory(mount: &MountEntry) -> bool {
    matches!(&*mount.kind, "tmpfs" | "ramfs")
}

/// Returns the mounts inside `directory`, each with its path within that directory.
fn mounts_inside(directory: &Path) -> Vec<(PathBuf, MountEntry)> {
    let (top, table) =
        (fuse::resolved(directory), mounts(Path::new("/proc/self")).unwrap_or_default());
    let below = table.into_iter().filter(|mount| mount.point != top);
    below.filter_map(|it| Some((it.point.strip_prefix(&top).ok()?.to_owned(), it))).collect()
}

/// Returns the mount points on Havre's mount over `directory`, in all namespaces, as paths within
/// that directory. Hidden mounts count too, because they may be about to be shown.
pub(super) fn points_on(directory: &Path) -> BTreeSet<PathBuf> {
    let (top, namespaces) = (fuse::resolved(directory), namespaces());
    let mut own = namespaces.first().into_iter().flat_map(|it| &it.mounts);
    let ours = own.find(|it| it.point == top && fuse::is_replicated(&it.kind));
    let mut points = BTreeSet::from_iter(mounts_inside(directory).into_iter().map(|it| it.0));
    for MountNamespace { mounts, .. } in &namespaces {
        for parent in mounts.iter().filter(|it| ours.is_some_and(|ours| it.device == ours.device)) {
            let children = mounts.iter().filter(|it| it.parent == parent.id);
            let places = children.filter_map(|it| FileSystemPlace::under(parent, &it.point));
            points.extend(places.filter_map(|it| Some(it.path.strip_prefix("/").ok()?.into())));
        }
    }
    points
}

/// Returns a mount point inside `directory` that may hold data.
pub(crate) fn storage_inside(directory: &Path) -> Option<PathBuf> {
    let mut all = mounts_inside(directory).into_iter();
    all.find(|(inside, mount)| !holds_no_data(mount, inside)).map(|(_, mount)| mount.point)
}

/// Unmounts what a rename has carried to a wrong place while Havre's mount was hiding it. Call this
/// after removing that mount.
///
/// A tmpfs in a wrong place would prevent the next takeover. A mount in the quarantine would lose
/// its files, which may be the host's `/dev`, when the administrator deletes the quarantine.
pub(super) fn remove_misplaced(directory: &Path) {
    let is_misplaced = |(inside, mount): &(PathBuf, MountEntry)| {
        inside.starts_with(OsStr::from_bytes(HOUSEKEEPING))
            || is_in_memory(mount) && !holds_no_data(mount, inside)
    };
    for (_, MountEntry { point, .. }) in
        mounts_inside(directory).iter().rev().filter(|it| is_misplaced(it))
    {
        let place = point.display();
        match remove(point) {
            Ok(()) => tracing::warn!(%place, "a mount was removed, because its folder has moved"),
            Err(error) => tracing::warn!(%place, %error, "cannot remove a misplaced mount"),
        }
    }
}

/// Returns whether a mount would hide replicated data, which the application has written while that
/// mount was absent. Kernel file systems and `/dev` never count, because a chroot needs them.
fn hides_data(directory: &Path, inside: &Path, mount: &MountEntry) -> bool {
    let search = || -> io::Result<bool> {
        let places = ReplicatedDirectories::new([(root_handle(directory)?, Default::default())]);
        let top = Location::new(0, inside.as_os_str().as_bytes());
        let mut is_empty = |_, it: InodeStatus| it.kind != InodeKind::File || it.size == 0;
        Ok(!links::walk(&places, &top, &mut is_empty)?)
    };
    !is_of_kernel(mount) && !inside.ends_with("dev") && search().unwrap_or(false)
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
        let hide = |(inside, mount): &(PathBuf, MountEntry)| {
            let tree = match hides_data(directory, inside, mount) {
                true => Err(io::Error::other("it would hide replicated files")),
                false => fuse::look_up(&mount.point).and_then(clone),
            };
            Self { tree, point: mount.point.clone() }
        };
        outermost.map(hide).collect()
    }

    /// Attaches the clone on Havre's mount, which another thread must be serving.
    pub(super) fn show(self) {
        if let Err(error) = self.tree.and_then(|tree| attach(tree, &self.point)) {
            tracing::warn!(place = %self.point.display(), %error, "this mount stays hidden");
        }
    }
}

/// Returns the file systems in memory that are mounted at replicated places of `directory`. Their
/// files exist nowhere else, and would vanish together with Havre's mount.
pub(super) fn data_in_memory(
    directory: &Path,
    root: u8,
    places: &ReplicatedDirectories,
) -> Vec<MountEntry> {
    let holds_data = |(inside, mount): &(PathBuf, MountEntry)| {
        let place = Location::new(root, inside.as_os_str().as_bytes());
        is_in_memory(mount) && !holds_no_data(mount, inside) && !places.excludes_as(&place, || true)
    };
    mounts_inside(directory).into_iter().filter(holds_data).map(|it| it.1).collect()
}

pub(super) fn remove(point: &Path) -> io::Result<()> {
    let mount = fuse::look_up(point)?;
    let place = magic_path(mount.as_fd(), ITSELF);
    // Unmounting must not propagate to the mounts from which these were bound.
    mount_change(&place, MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
    Ok(unmount(&place, UnmountFlags::DETACH)?)
}

fn clone(mount: OwnedFd) -> io::Result<OwnedFd> {
    clone_with(mount, OpenTreeFlags::AT_RECURSIVE)
}

/// Clones one mount. A recursive clone would include a mount that has just been put on top of it.
pub(super) fn clone_alone(mount: OwnedFd) -> io::Result<OwnedFd> {
    clone_with(mount, OpenTreeFlags::empty())
}

fn clone_with(mount: OwnedFd, flags: OpenTreeFlags) -> io::Result<OwnedFd> {
    let flags = flags
        | OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH;
    let tree = open_tree(mount, c"", flags)?;
    // Unmounting the clone must not propagate to the original.
    restrict(tree.as_fd(), StatVfsMountFlags::empty(), MountPropagationFlags::PRIVATE)?;
    Ok(tree)
}

pub(super) fn attach(tree: OwnedFd, point: &Path) -> io::Result<()> {
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    Ok(move_mount(tree, c"", fuse::look_up(point)?, c"", flags)?)
}

/// Makes a call that removes or renames an entry of a backing directory through descriptors.
///
/// The entry may be a mount point that Havre's mount hides, so that nobody can unmount it. Linux
/// refuses the call only in the namespace of that mount. Elsewhere a rename moves the mount along,
/// and a removal detaches it. Source: mount_namespaces(7), "Restrictions on mount namespaces".
pub(crate) fn despite_mounts(call: impl Fn() -> Result<(), Errno> + Sync) -> Result<(), Errno> {
    match call() {
        Err(Errno::BUSY) => namespace::on_own_thread(|| {
            let leave_all_mounts = || -> io::Result<()> {
                namespace::unshare(UnshareFlags::FS | UnshareFlags::NEWNS)?;
                mount_change("/", MountPropagationFlags::PRIVATE | MountPropagationFlags::REC)?;
                Ok(unmount("/", UnmountFlags::DETACH)?)
            };
            leave_all_mounts().map_or(Err(Errno::BUSY), |()| call())
        }),
        result => result,
    }
}
