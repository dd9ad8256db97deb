//! Makes a directory read-only for everybody else: a read-only bind mount of it over itself.
//!
//! Readers see changes made underneath at once; writers get `EROFS`. The cover is read-only before
//! it is in place, so that whatever gets it by propagation (services with mount namespaces of their
//! own) gets it so, with the restrictions of what is beneath. It survives this process, so that
//! nobody writes while a daemon restarts. Covers are recognised by their kind: a mount whose own
//! flags are read-only, lying directly over the same directory.

use std::{io, os::fd::AsFd as _, path::Path};

use rustix::{
    fs::{CWD, StatVfsMountFlags},
    io::Errno,
    mount::{MountPropagationFlags, MoveMountFlags, OpenTreeFlags, move_mount, open_tree},
};

use super::{
    elsewhere,
    restrict::restrict,
    ways::{FileSystemPlace, MountEntry, mounts, resolved},
};

/// Covers taken away at most: more than a restart can leave.
const COVERS_MAX: u32 = 8;

pub(super) fn cover(directory: &Path) -> io::Result<()> {
    uncover(directory);
    let flags = OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC;
    let copy = open_tree(CWD, directory, flags)?;
    restrict(copy.as_fd(), StatVfsMountFlags::RDONLY, MountPropagationFlags::PRIVATE)?;
    // A peer group of its own (mount_namespaces(7)), by which copies elsewhere are recognised.
    restrict(copy.as_fd(), StatVfsMountFlags::empty(), MountPropagationFlags::SHARED)?;
    let flags = MoveMountFlags::MOVE_MOUNT_F_EMPTY_PATH | MoveMountFlags::MOVE_MOUNT_T_SYMLINKS;
    Ok(move_mount(&copy, c"", CWD, directory, flags)?)
}

/// Takes the cover of `directory` away, if there is one.
pub(super) fn uncover(directory: &Path) {
    for _ in 0..COVERS_MAX {
        if !matches!(is_covered(directory), Ok(true)) {
            return;
        }
        match elsewhere::unmount(directory) {
            Ok(()) | Err(Errno::INVAL) => {}
            Err(error) => {
                tracing::error!(directory = %directory.display(), %error, "cannot uncover");
                return;
            }
        }
    }
}

/// Whether a cover of ours lies over `directory`: read-only by itself over a writable file
/// system, with the same directory beneath.
fn is_covered(directory: &Path) -> io::Result<bool> {
    let at = resolved(directory);
    let table = mounts(Path::new("/proc/self"))?;
    let Some(top) = table.iter().rfind(|mount| mount.point == at) else { return Ok(false) };
    Ok(is_cover(top, &table) && top.is_writable_inside)
}

/// Whether it is certain that no cover lies over `directory`, not even beneath other mounts.
pub(super) fn lacks_cover(directory: &Path) -> bool {
    let at = resolved(directory);
    mounts(Path::new("/proc/self"))
        .is_ok_and(|table| !table.iter().any(|mount| mount.point == at && is_cover(mount, &table)))
}

fn is_cover(mount: &MountEntry, table: &[MountEntry]) -> bool {
    let shown = |by: &MountEntry| FileSystemPlace::under(by, &mount.point);
    let beneath = table.iter().find(|other| other.id == mount.parent);
    mount.read_only && beneath.is_some_and(|beneath| shown(beneath) == shown(mount))
}

#[cfg(test)]
mod tests {
    //! A cover as others see it.

    use std::{fs, process::Command};

    use havre_harness::need;

    use super::*;

    /// What `command` says in a shell with mounts of its own, which get what is mounted later.
    fn shell(command: &str) -> (std::process::Child, std::path::PathBuf) {
        let mut shell = Command::new("unshare");
        shell.args(["--mount", "--propagation", "slave", "sh", "-c", command]);
        let child = shell.spawn().expect("unshare is there");
        let process = format!("/proc/{}", child.id()).into();
        (child, process)
    }

    #[test]
    fn whoever_gets_the_cover_by_propagation_cannot_write_either() {
        need::root();
        let parent = tempfile::tempdir().expect("tempdir");
        let (parent, directory) = (parent.path(), parent.path().join("data"));
        // A mount that propagates, with restrictions.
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
        let beneath = super::super::fs::open_root(&directory).expect("open");
        cover(&directory).expect("covered");
        let seen = mounts(&process).expect("its mounts");
        assert!(seen.iter().any(|mount| mount.point == directory && mount.read_only));
        let flags = rustix::fs::statvfs(&directory).expect("statvfs").f_flag;
        let kept = StatVfsMountFlags::RDONLY | StatVfsMountFlags::NOSUID;
        assert!(flags.contains(kept), "{flags:?}");
        let go = rustix::fs::OFlags::CREATE | rustix::fs::OFlags::WRONLY;
        rustix::fs::openat(&beneath, "go", go, 0o600.into()).expect("beneath it is writable");
        let status = child.wait().expect("the shell ends");
        uncover(&directory);
        let written = directory.join("x").exists();
        rustix::mount::unmount(parent, rustix::mount::UnmountFlags::DETACH).expect("unmount");
        assert!(!status.success() && !written, "the cover is read-only there too");
    }
}
