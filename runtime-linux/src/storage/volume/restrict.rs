//! Restricts a mount before it is attached, with `mount_setattr(2)`, which rustix lacks.

use std::{
    io,
    os::fd::{AsRawFd as _, BorrowedFd},
};

use rustix::{fs::StatVfsMountFlags, mount::MountPropagationFlags};

/// The `MOUNT_ATTR_*` values of include/uapi/linux/mount.h, with the equivalent `statvfs` flags.
const KNOWN: [(StatVfsMountFlags, u64); 4] = [
    (StatVfsMountFlags::RDONLY, 1),
    (StatVfsMountFlags::NOSUID, 2),
    (StatVfsMountFlags::NODEV, 4),
    (StatVfsMountFlags::NOEXEC, 8),
];

/// `struct mount_attr` of include/uapi/linux/mount.h.
#[repr(C)]
struct MountAttributes {
    set: u64,
    clear: u64,
    propagation: u64,
    user_namespace: u64,
}

/// Adds the restrictions in `flags` to all mounts of `tree`, and sets their propagation type. An
/// empty `propagation` leaves the type unchanged.
pub(super) fn restrict(
    tree: BorrowedFd<'_>,
    flags: StatVfsMountFlags,
    propagation: MountPropagationFlags,
) -> io::Result<()> {
    let set = KNOWN.iter().filter(|(flag, _)| flags.contains(*flag));
    let attributes = MountAttributes {
        set: set.fold(0, |all, (_, attribute)| all | attribute),
        clear: 0,
        propagation: propagation.bits().into(),
        user_namespace: 0,
    };
    // SAFETY: the path is an empty NUL-terminated string. The structure has the kernel's layout and
    // the given length. The call only reads these two arguments.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH | libc::AT_RECURSIVE,
            &raw const attributes,
            size_of::<MountAttributes>(),
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
