//! Distinguishes a file system that has run out of inodes from one that has run out of blocks. Both
//! fail with `ENOSPC`, but `df -h` shows only the lack of blocks.

use std::path::Path;

/// A file system with fewer free inodes than this counts as full. The limit is above zero because a
/// failed operation releases the few inodes that it had allocated.
#[cfg(unix)]
const INODES_FEW: u64 = 8;

/// Returns advice on what to do about the full file system at `path`.
pub fn remedy(path: &Path) -> &'static str {
    if is_out_of_inodes(path) {
        "its file system has run out of inodes (see `df -i`): delete files there, or enlarge it"
    } else {
        "free some space on its file system"
    }
}

/// Returns whether the file system of `path` has run out of inodes. The path itself need not exist.
#[cfg(unix)]
pub fn is_out_of_inodes(path: &Path) -> bool {
    let about = path.ancestors().find_map(|path| rustix::fs::statvfs(path).ok());
    about.as_ref().is_some_and(lacks_inodes)
}

#[cfg(unix)]
const fn lacks_inodes(about: &rustix::fs::StatVfs) -> bool {
    // File systems that allocate inodes as needed, such as btrfs, report a total of zero.
    about.f_files > 0 && about.f_favail < INODES_FEW
}

/// Returns the number of bytes that an unprivileged user can write to new files, or `None` if the
/// file system does not report its size.
#[cfg(unix)]
pub fn usable_bytes(about: &rustix::fs::StatVfs) -> Option<u64> {
    let blocks = if lacks_inodes(about) { 0 } else { about.f_bavail };
    (about.f_blocks > 0).then(|| blocks.saturating_mul(about.f_frsize))
}

#[cfg(not(unix))]
pub fn is_out_of_inodes(_path: &Path) -> bool {
    false
}
