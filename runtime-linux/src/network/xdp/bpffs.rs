//! Mounts a private BPF file system in the daemon's state directory. With a private one, several
//! daemons on one machine never see each other's filters. It also works under `ip netns exec`,
//! which hides the system-wide BPF file system.
//!
//! The mount deliberately outlives the daemon. [`unmount`] removes it when no filter is left.

use std::{
    ffi::CString,
    fs, io,
    path::{Path, PathBuf},
};

use rustix::{
    fs::statfs,
    mount::{MountFlags, UnmountFlags},
};

/// `BPF_FS_MAGIC` (Linux `include/uapi/linux/magic.h`).
const MAGIC: i64 = 0xcafe_4a11;

/// Returns the mount point of the BPF file system in a state directory.
pub fn place(state_dir: &Path) -> PathBuf {
    state_dir.join("bpf")
}

/// Mounts the file system, unless it is already mounted.
pub fn mount(state_dir: &Path) -> io::Result<PathBuf> {
    let dir = place(state_dir);
    fs::create_dir_all(&dir)?;
    if !is_mounted(&dir)? {
        let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
        let mode = CString::new("mode=0700").expect("a constant without a zero byte");
        rustix::mount::mount("bpf", &dir, "bpf", flags, &*mode)?;
    }
    Ok(dir)
}

/// Unmounts the file system with everything that is pinned in it. If a filter's pin was its last
/// reference, the filter is detached.
pub fn unmount(state_dir: &Path) -> io::Result<()> {
    let dir = place(state_dir);
    if dir.exists() && is_mounted(&dir)? {
        rustix::mount::unmount(&dir, UnmountFlags::DETACH)?;
    }
    Ok(())
}

fn is_mounted(dir: &Path) -> io::Result<bool> {
    // The magic number is unsigned, but the field is signed on some architectures.
    Ok(statfs(dir)?.f_type as i64 & 0xffff_ffff == MAGIC)
}
