//! Changes that a watch of mounts does not see: names, attributes and lengths.
//!
//! The kernel reports these only for a whole file system, and names the directory by a file handle.

use std::{
    collections::HashMap,
    ffi::OsStr,
    io,
    os::{
        fd::{AsFd as _, AsRawFd as _, FromRawFd as _, OwnedFd},
        unix::ffi::OsStrExt as _,
    },
    path::{Path, PathBuf},
};

use havre_core::replication::record::Location;
use havre_replication::{files::directories::ReplicatedDirectories, fs::OpenFor};

use super::{FanotifyGroup, parse};
use crate::volume::fs::{descriptor, magic_path};

/// Bytes of an event before its file handle: the header, that of the record, and the `fsid`.
const HANDLE_AT: usize = 24 + 4 + 8;

/// A change that somebody made in a replicated directory.
#[derive(Debug)]
pub(in crate::volume) struct WatchedChange {
    /// The number of the replicated directory, and the path there.
    pub(in crate::volume) place: (usize, PathBuf),
    /// Whether a directory has got this name, with whatever is in it.
    pub(in crate::volume) is_new_directory: bool,
    pub(in crate::volume) pid: u32,
}

/// Watches the file systems of replicated directories.
#[derive(Debug)]
pub(in crate::volume) struct NameWatch(FanotifyGroup);

impl NameWatch {
    /// # Errors
    /// The kernel has no fanotify, or the file system has no file handles.
    pub(in crate::volume) fn new(places: &ReplicatedDirectories) -> io::Result<Self> {
        let group = FanotifyGroup::new(libc::FAN_REPORT_DFID_NAME)?;
        let names = libc::FAN_CREATE | libc::FAN_DELETE | libc::FAN_MOVE | libc::FAN_ONDIR;
        // Only its end tells of a shared mapping.
        let events = names | libc::FAN_ATTRIB | libc::FAN_MODIFY | libc::FAN_CLOSE_WRITE;
        for root in places.roots() {
            let path = magic_path(descriptor(root).as_fd(), b"");
            group.mark(libc::FAN_MARK_FILESYSTEM, events, &path)?;
        }
        Ok(Self(group))
    }

    /// Returns the changes since the last call, except those of processes that are `own`.
    pub(in crate::volume) fn take(
        &self,
        places: &ReplicatedDirectories,
        is_own: impl Fn(u32) -> bool,
    ) -> io::Result<Vec<WatchedChange>> {
        let (mut changes, mut directories) = (Vec::new(), HashMap::new());
        self.0.take(|bytes| {
            let Some(event) = parse(bytes).filter(|event| !is_own(event.pid)) else { return };
            let Some((handle, name)) = entry_of(bytes) else { return };
            let directory =
                directories.entry(handle.to_vec()).or_insert_with(|| find(places, handle));
            let Some((number, directory)) = directory else { return };
            let is_named = event.mask & (libc::FAN_CREATE | libc::FAN_MOVED_TO) != 0;
            let path = if name == "." { directory.clone() } else { directory.join(name) };
            let is_new_directory = is_named && event.mask & libc::FAN_ONDIR != 0;
            changes.push(WatchedChange {
                place: (*number, path),
                is_new_directory,
                pid: event.pid,
            });
        })?;
        Ok(changes)
    }
}

/// The `struct file_handle` of the directory that an event names, and the name in it.
fn entry_of(event: &[u8]) -> Option<(&[u8], &OsStr)> {
    let record = event.get(HANDLE_AT..)?;
    let (handle, name) =
        record.split_at_checked(8 + u32::from_ne_bytes(*record.first_chunk()?) as usize)?;
    Some((handle, OsStr::from_bytes(name.split(|byte| *byte == 0).next()?)))
}

/// Where a directory is now; `None` if it is gone, or outside the replicated directories.
fn find(places: &ReplicatedDirectories, handle: &[u8]) -> Option<(usize, PathBuf)> {
    let path_of = |file: &OwnedFd| std::fs::read_link(magic_path(file.as_fd(), b"")).ok();
    let identity = |file: &OwnedFd| rustix::fs::fstat(file).ok().map(|it| (it.st_dev, it.st_ino));
    places.roots().zip(0..=u8::MAX).find_map(|(root, number)| {
        let directory = open_by_handle(descriptor(root), handle)?;
        let path = path_of(&directory)?;
        let inside: &Path = path.strip_prefix(path_of(descriptor(root))?).ok()?;
        // The kernel shows a place outside a detached mount as the top of that mount.
        let place = Location::new(number, inside.as_os_str().as_bytes());
        let there = places.open(&place, OpenFor::Entries).ok()?;
        (identity(descriptor(&*there)) == identity(&directory))
            .then(|| (number.into(), inside.into()))
    })
}

fn open_by_handle(mount: &OwnedFd, handle: &[u8]) -> Option<OwnedFd> {
    let flags = libc::O_PATH | libc::O_DIRECTORY | libc::O_CLOEXEC;
    // SAFETY: the handle is as long as it says, and the kernel only reads it.
    let file = unsafe {
        libc::open_by_handle_at(mount.as_raw_fd(), handle.as_ptr().cast_mut().cast(), flags)
    };
    // SAFETY: the kernel has just made the descriptor, and nobody else has it.
    (file >= 0).then(|| unsafe { OwnedFd::from_raw_fd(file) })
}
