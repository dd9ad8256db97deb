//! Makes a directory read-only for all other processes, by bind-mounting the directory read-only
//! over itself. That mount is called the cover.
//!
//! Readers immediately see changes to the backing directory, and writers get `EROFS`. The cover
//! keeps the restrictions of the underlying mount. The cover propagates to other mount namespaces,
//! such as those of services. To be read-only in those namespaces too, the cover is made read-only
//! before it is attached. The cover outlives this process, so that nothing can write while the
//! daemon restarts.
//!
//! A mount is recognised as a cover if its own flags are read-only and it lies directly over the
//! directory that it shows.

use std::{
    io,
    os::fd::{AsFd as _, OwnedFd},
    path::Path,
};

use rustix::{
    fs::StatVfsMountFlags,
    io::Errno,
    mount::{MountPropagationFlags, MoveMountFlags, OpenTreeFlags, move_mount, open_tree},
};

use super::{
    elsewhere,
    fs::CheckedDirectory,
    restrict::restrict,
    ways::{FileSystemPlace, MountEntry, mounts, resolved},
};

/// The maximum number of stacked covers to remove. This is more than a restart can leave behind.
const COVERS_MAX: u32 = 8;

/// Covers the directory at `path`, and returns a descriptor through which it stays writable.
pub(super) fn cover(path: &Path) -> io::Result<OwnedFd> {
    uncover(path);
    let directory = CheckedDirectory::at(path)?;
    let beneath = directory.open_detached()?;
    let flags = OpenTreeFlags::OPEN_TREE_CLONE
        | OpenTreeFlags::OPEN_TREE_CLOEXEC
        | OpenTreeFlags::AT_EMPTY_PATH;
    let copy = open_tree(&directory, c"", flags)?;
    restrict(copy.as_fd(), StatVfsMountFlags::RDONLY, MountPropagationFlags::PRIVATE)?;
    // Give the cover its own peer group (mount_namespaces(7)). The cover's clones are later
    // recognised by this group.
    restrict(copy.as_fd(), StatVfsMountFlags::empty(), MountPropagationFlags::SHARED)?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_EMPTY_PATH;
    move_mount(&copy, c"", &directory, c"", flags)?;
    Ok(beneath)
}

/// Removes the cover of `directory`, if there is one.
pub(super) fn uncover(directory: &Path) {
    for _ in 0..COVERS_MAX {
        if !matches!(is_covered(directory), Ok(true)) {
            return;
        }
        match elsewhere::unmount(directory) {
            Ok(()) | Err(Errno::INVAL) => {}
            Err(error) => {
                tracing::error!(
                    directory = %directory.display(),
                    %error,
                    "cannot remove read-only mount"
                );
                return;
            }
        }
    }
}

/// Returns whether the top mount at `directory` is a cover. A cover is a read-only bind mount of a
/// directory over itself, on a writable file system.
pub(super) fn is_covered(directory: &Path) -> io::Result<bool> {
    let at = resolved(directory);
    let table = mounts(Path::new("/proc/self"))?;
    let Some(top) = table.iter().rfind(|mount| mount.point == at) else { return Ok(false) };
    Ok(is_cover(top, &table) && top.is_writable_inside)
}

/// Returns `true` only if `directory` certainly has no cover, not even below other mounts.
pub(super) fn lacks_cover(directory: &Path) -> bool {
    let at = resolved(directory);
    mounts(Path::new("/proc/self"))
        .is_ok_and(|table| !table.iter().any(|mount| mount.point == at && is_cover(mount, &table)))
}

/// Returns whether the top mount at `directory` is another file system that lies over a cover.
pub(super) fn is_cover_hidden(directory: &Path) -> bool {
    let (at, table) = (resolved(directory), mounts(Path::new("/proc/self")).unwrap_or_default());
    let mut here = table.iter().rev().filter(|mount| mount.point == at);
    here.next().is_some_and(|top| {
        here.any(|mount| {
            mount.id == top.parent && mount.device != top.device && is_cover(mount, &table)
        })
    })
}

fn is_cover(mount: &MountEntry, table: &[MountEntry]) -> bool {
    let shown = |by: &MountEntry| FileSystemPlace::under(by, &mount.point);
    let beneath = table.iter().find(|other| other.id == mount.parent);
    mount.read_only && beneath.is_some_and(|beneath| shown(beneath) == shown(mount))
}

#[cfg(test)]
mod tests {
    //! Tests how a cover appears to other processes.

    use std::{fs, process::Command};

    use havre_harness::need;

    use super::*;

    /// Starts `command` in a shell with its own mount namespace, to which later mounts propagate.
    /// Returns the child and its `/proc` directory.
    fn shell(command: &str) -> (std::process::Child, std::path::PathBuf) {
        let mut shell = Command::new("unshare");
        shell.args(["--mount", "--propagation", "slave", "sh", "-c", command]);
        let child = shell.spawn().expect("unshare is there");
        let process = format!("/proc/{}", child.id()).into();
        (child, process)
    }

    #[test]
    fn a_propagated_cover_is_read_only_too() {
        need::root();
        let parent = tempfile::tempdir().expect("tempdir");
        let (parent, directory) = (parent.path(), parent.path().join("data"));
        // Create a mount that propagates and has a restriction.
        rustix::mount::mount_bind(parent, parent).expect("bind");
        rustix::mount::mount_change(parent, MountPropagationFlags::SHARED).expect("shared");
        let flags = rustix::mount::MountFlags::BIND | rustix::mount::MountFlags::NOSUID;
        rustix::mount::mount_remount(parent, flags, c"").expect("remount");
        fs::create_dir(&directory).expect("mkdir");
        let place = directory.display();
        let (mut child, process) = shell(&format!(
            "touch {place}/ready; while [ ! -e {place}/go ]; do sleep 0.01; done; echo x >{place}/x"
        ));
        let ready = || directory.join("ready").exists();
        crate::storage::volume::testkit::until("a shell with mounts of its own", ready);
        let beneath = cover(&directory).expect("covered");
        let seen = mounts(&process).expect("its mounts");
        assert!(seen.iter().any(|mount| mount.point == directory && mount.read_only));
        let flags = rustix::fs::statvfs(&directory).expect("statvfs").f_flag;
        let kept = StatVfsMountFlags::RDONLY | StatVfsMountFlags::NOSUID;
        assert!(flags.contains(kept), "{flags:?}");
        let go = rustix::fs::OFlags::CREATE | rustix::fs::OFlags::WRONLY;
        rustix::fs::openat(&beneath, "go", go, 0o600.into())
            .expect("the backing directory is writable");
        let status = child.wait().expect("the shell ends");
        uncover(&directory);
        let written = directory.join("x").exists();
        rustix::mount::unmount(parent, rustix::mount::UnmountFlags::DETACH).expect("unmount");
        assert!(!status.success() && !written, "the cover is read-only there too");
    }
}
