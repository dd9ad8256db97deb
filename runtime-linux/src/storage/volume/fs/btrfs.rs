//! Finds the space that btrfs has promised to data that are not on the disk yet. Unlike ext4 and
//! XFS, btrfs still reports that space as free, and it can amount to gigabytes.
//!
//! Sources: Linux, include/uapi/linux/btrfs.h; btrfs(5), "Sysfs interface".

use std::os::fd::{AsRawFd as _, OwnedFd};

const BTRFS_SUPER_MAGIC: i64 = 0x9123_683e;
/// Fills a structure of 1,024 bytes, whose bytes 16 to 31 are the file system's UUID.
const BTRFS_IOC_FS_INFO: libc::Ioctl = 0x8400_941F_u32 as libc::Ioctl;

pub(super) fn holds(file: &OwnedFd) -> bool {
    rustix::fs::fstatfs(file).is_ok_and(|it| it.f_type == BTRFS_SUPER_MAGIC)
}

/// Returns `None` for other file systems, and if sysfs is missing.
pub(super) fn promised_bytes(file: &OwnedFd) -> Option<u64> {
    holds(file).then_some(())?;
    let mut info = [0u8; 1024];
    // SAFETY: the descriptor is open, and the buffer has the size that the ioctl writes.
    if unsafe { libc::ioctl(file.as_raw_fd(), BTRFS_IOC_FS_INFO, info.as_mut_ptr()) } != 0 {
        return None;
    }
    let hex = |bytes: &[u8]| String::from_iter(bytes.iter().map(|it| format!("{it:02x}")));
    let uuid = [16..20, 20..22, 22..24, 24..26, 26..32].map(|it| hex(&info[it])).join("-");
    let read = |name| {
        let text = std::fs::read_to_string(format!("/sys/fs/btrfs/{uuid}/allocation/data/{name}"));
        text.ok()?.trim().parse::<u64>().ok()
    };
    ["bytes_may_use", "bytes_reserved"].map(read).into_iter().sum()
}
