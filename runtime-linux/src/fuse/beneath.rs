//! Opens the directory beneath a mount so that an on-access scanner cannot deadlock the session.
//!
//! A scanner holds the session's `open` of a file until it has looked at the file, and some
//! scanners open it again by the path that the kernel reports. If that path led through our mount,
//! the scanner would wait for the session, and the session for the scanner.
//!
//! The directory is therefore opened on a detached mount of its own. Scanners that watch mounts see
//! nothing of it. Those that watch the directory or its file system get paths that begin at the
//! replicated directory, such as `/table` for `/data/table`, which do not lead through our mount.
//!
//! Sources: fanotify(7), open_tree(2).

use std::{os::fd::OwnedFd, path::Path};

use rustix::{
    fs::{Mode, OFlags, fcntl_setfl},
    io::Errno,
};

use super::mounts_below;
use crate::storage::volume::fs::open_root;

pub(super) fn open(directory: &Path) -> Result<OwnedFd, Errno> {
    // A detached mount lacks the mounts inside it, and would serve what they hide instead of EXDEV.
    if mounts_below(directory).is_ok_and(|inside| !inside.is_empty()) {
        let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC | OFlags::NOATIME;
        return rustix::fs::open(directory, flags, Mode::empty());
    }
    let beneath =
        open_root(directory).map_err(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO))?;
    fcntl_setfl(&beneath, OFlags::NOATIME)?;
    Ok(beneath)
}
