//! Restricts a mount before it is attached, with `mount_setattr(2)`, which rustix lacks.

use std::{
    io,
    os::fd::{AsRawFd as _, BorrowedFd},
};

use rustix::{fs::StatVfsMountFlags, mount::MountPropagationFlags};

/// `MOUNT_ATTR_*` of include/uapi/linux/mount.h, and the flags that say the same.
const KNOWN: [(StatVfsMountFlags, u64); 4] = [
    (StatVfsMountFlags::RDONLY, 1),
    (StatVfsMountFlags::NOSUID, 2),
    (StatVfsMountFlags::NODEV, 4),
    (StatVfsMountFlags::NOEXEC, 8),
];

/// `struct mount_attr` of the same file.
#[repr(C)]
struct MountAttributes {
    set: u64,
    clear: u64,
    propagation: u64,
    user_namespace: u64,
}

/// Forbids on the mount `tree` what these flags forbid, besides what it forbids already, and says
/// how it propagates from now on (empty: as before).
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
    // SAFETY: the path is an empty string that ends with zero, the structure is the kernel's and
    // has the length that is given; the call only reads both.
    let result = unsafe {
        libc::syscall(
            libc::SYS_mount_setattr,
            tree.as_raw_fd(),
            c"".as_ptr(),
            libc::AT_EMPTY_PATH,
            &raw const attributes,
            size_of::<MountAttributes>(),
        )
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}
