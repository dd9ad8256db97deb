//! Opens the backing directory of a mount in such a way that an on-access virus scanner cannot
//! deadlock the session.
//!
//! A scanner blocks the session's `open` of a file until it has scanned the file. Some scanners
//! reopen the file by the path that the kernel reports. If that path led through Havre's mount, the
//! scanner and the session would wait for each other.
//!
//! The directory is therefore opened through a detached clone of its mount. Scanners that watch
//! mounts do not see this clone. Scanners that watch the directory or its file system get paths
//! relative to the replicated directory, such as `/table` for `/data/table`. Those paths do not
//! lead through Havre's mount.
//!
//! Sources: fanotify(7), open_tree(2).

use std::{os::fd::OwnedFd, path::Path};

use rustix::{
    fs::{OFlags, fcntl_setfl},
    io::Errno,
};

use crate::storage::volume::{fs::CheckedDirectory, system_mounts::storage_inside};

/// Returns the directory to mount over, and the descriptor through which the session reaches it.
pub(super) fn open(path: &Path) -> Result<(CheckedDirectory, OwnedFd), Errno> {
    let directory = CheckedDirectory::at(path)
        .map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::ACCESS))?;
    // A detached clone does not contain nested mounts. Through a clone, an access would reach the
    // files hidden under such a mount, instead of failing with EXDEV.
    let beneath = match storage_inside(path) {
        Some(_) => directory.open_attached()?,
        None => directory.open_detached()?,
    };
    fcntl_setfl(&beneath, OFlags::NOATIME)?;
    Ok((directory, beneath))
}
