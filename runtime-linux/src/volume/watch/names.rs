//! Changes of content, names and attributes in the replicated directories, by whatever mount.
//!
//! The kernel reports these only for a whole file system, and names the directory by a file handle.

use std::{collections::HashMap, ffi::OsStr, io, os::unix::ffi::OsStrExt as _, path::PathBuf};

use havre_replication::files::directories::ReplicatedDirectories;

use super::{FanotifyGroup, parse, record};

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
        let names = libc::FAN_CREATE | libc::FAN_DELETE | libc::FAN_MOVE | libc::FAN_ONDIR;
        FanotifyGroup::of_file_systems(places, libc::FAN_REPORT_DFID_NAME, names).map(Self)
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
            let Some((handle, rest)) = record(bytes, libc::FAN_EVENT_INFO_TYPE_DFID_NAME) else {
                return;
            };
            let name = OsStr::from_bytes(rest.split(|byte| *byte == 0).next().unwrap_or(rest));
            let directory = directories.entry(handle).or_insert_with_key(|it| it.find(places));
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
