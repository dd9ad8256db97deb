//! Changes of content, names and attributes in the replicated directories, by whatever mount.
//!
//! The kernel reports these only for a whole file system, and names the directory by a file handle.

use std::{collections::HashMap, ffi::OsStr, io, os::unix::ffi::OsStrExt as _, path::PathBuf};

use havre_replication::files::directories::ReplicatedDirectories;

use super::{FanotifyGroup, parse, record};
use crate::storage::volume::{
    fs::{descriptor, handle},
    handles::KernelHandle,
};

/// A change that somebody made in a replicated directory.
#[derive(Debug)]
pub(in crate::storage::volume) struct WatchedChange {
    /// The number of the replicated directory, and the path there.
    pub(in crate::storage::volume) place: (usize, PathBuf),
    /// Whether a directory has got this name, with whatever is in it.
    pub(in crate::storage::volume) is_new_directory: bool,
    pub(in crate::storage::volume) pid: u32,
}

/// Watches the file systems of replicated directories.
#[derive(Debug)]
pub(in crate::storage::volume) struct NameWatch {
    group: FanotifyGroup,
    /// Set when a change may have given a replicated file a hard link outside.
    pub(in crate::storage::volume) has_seen_link: bool,
}

impl NameWatch {
    /// # Errors
    /// The kernel has no fanotify, or the file system has no file handles.
    pub(in crate::storage::volume) fn new(places: &ReplicatedDirectories) -> io::Result<Self> {
        let names = libc::FAN_CREATE | libc::FAN_DELETE | libc::FAN_MOVE | libc::FAN_ONDIR;
        let group = FanotifyGroup::of_file_systems(places, libc::FAN_REPORT_DFID_NAME, names)?;
        Ok(Self { group, has_seen_link: false })
    }

    /// Returns the changes since the last call, except those of processes that are `own`.
    pub(in crate::storage::volume) fn take(
        &mut self,
        places: &ReplicatedDirectories,
        is_own: impl Fn(u32) -> bool,
    ) -> io::Result<Vec<WatchedChange>> {
        let (mut changes, mut directories) = (Vec::new(), HashMap::new());
        self.group.take(|bytes| {
            let Some(event) = parse(bytes).filter(|event| !is_own(event.pid)) else { return };
            let Some((handle, rest)) = record(bytes, libc::FAN_EVENT_INFO_TYPE_DFID_NAME) else {
                return;
            };
            let name = OsStr::from_bytes(rest.split(|byte| *byte == 0).next().unwrap_or(rest));
            let is_named = event.mask & (libc::FAN_CREATE | libc::FAN_MOVED_TO) != 0;
            let directory =
                directories.entry(handle.clone()).or_insert_with(|| handle.find(places));
            let Some((number, directory)) = directory else {
                self.has_seen_link |= is_named && is_linked(places, &handle, name);
                return;
            };
            self.has_seen_link |= is_named || event.mask & libc::FAN_MOVED_FROM != 0;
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

/// Whether an entry outside the replicated directories has several hard links.
fn is_linked(places: &ReplicatedDirectories, directory: &KernelHandle, name: &OsStr) -> bool {
    let mut opened = places.roots().filter_map(|root| directory.open(descriptor(root)).ok());
    opened.any(|dir| handle(dir).status(name.as_bytes()).is_ok_and(|it| it.is_linked()))
}
