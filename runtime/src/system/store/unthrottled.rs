//! Opens the files that the daemon writes, so that no write waits for room in the system's cache.
//!
//! Windows has one limit on dirty pages for all drives, and suspends every cached write while that
//! limit is exceeded (Windows Driver Kit, `CcCanIWrite`). While a primary waits for a failed
//! secondary, the dirty pages of its virtual disk cannot leave the cache. A cached write of the
//! record that lets the primary continue alone would then wait for ever.
//!
//! Writes in write-through mode are exempt from the limit. Sources: `CcCanIWrite` of ReactOS, and
//! `Program.Log.cs` of iSCSIConsole, a target for Windows. `havre selftest --beyond-memory` checks
//! this on a real machine.

use std::{
    fs::{File, OpenOptions},
    io::{self, Write as _},
    path::Path,
};

/// Replaces [`File::options`] for every file that the daemon writes. The options allow writing.
pub fn write_options() -> OpenOptions {
    let mut options = File::options();
    options.write(true);
    #[cfg(windows)]
    {
        const FILE_FLAG_WRITE_THROUGH: u32 = 0x8000_0000;
        std::os::windows::fs::OpenOptionsExt::custom_flags(&mut options, FILE_FLAG_WRITE_THROUGH);
    }
    options
}

/// Replaces [`std::fs::write`] in the daemon. The write is neither atomic nor durable.
///
/// # Errors
/// The file cannot be created or written.
pub fn write_unthrottled(path: &Path, bytes: &[u8]) -> io::Result<()> {
    write_options().create(true).truncate(true).open(path)?.write_all(bytes)
}
