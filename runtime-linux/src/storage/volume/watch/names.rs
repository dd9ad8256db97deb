//! Detects changes to content, names and attributes in the replicated directories, through any
//! mount.
//!
//! The kernel reports these changes only for a whole file system, and identifies the parent
//! directory by a file handle.

use std::{collections::HashMap, ffi::OsStr, io, os::unix::ffi::OsStrExt as _, path::PathBuf};

use havre_replication::files::directories::ReplicatedDirectories;

use super::{EventRecord, FanotifyEvent, FanotifyGroup, parse, record};
use crate::storage::volume::{
    fs::{descriptor, handle},
    handles::KernelHandle,
};

/// A change that another process made in a replicated directory.
#[derive(Debug)]
pub(in crate::storage::volume) struct WatchedChange {
    /// The index of the replicated directory, and the path within it.
    pub(in crate::storage::volume) place: (usize, PathBuf),
    /// Whether a directory was created at this path or moved here, possibly with contents.
    pub(in crate::storage::volume) is_new_directory: bool,
    pub(in crate::storage::volume) pid: u32,
}

/// Selects the events that count as out-of-band writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage::volume) enum Vigilance {
    /// No other way into the directories is known. A process outside this PID namespace does not
    /// count. Such a process belongs to the host that provides this machine's disk, so its writes
    /// are disk faults, which `havre verify` finds.
    Routine,
    /// Another way into the directories is known, so every event counts.
    Raised,
}

impl Vigilance {
    fn counts(self, event: &FanotifyEvent, group: &FanotifyGroup) -> bool {
        // A child of the daemon briefly holds the data path's descriptors when it starts a script,
        // so it may be the one that closes a file.
        let may_be_child = !group.ignores_own_mounts && event.mask == libc::FAN_CLOSE_WRITE;
        self == Self::Raised || event.pid != 0 && !may_be_child
    }
}

/// Watches the file systems of replicated directories.
#[derive(Debug)]
pub(in crate::storage::volume) struct NameWatch {
    group: FanotifyGroup,
    /// Set when a change may have created an outside hard link to a replicated file.
    pub(in crate::storage::volume) has_seen_link: bool,
}

impl NameWatch {
    /// Starts watching.
    ///
    /// # Errors
    /// Fails if the kernel has no fanotify, or the file system does not support file handles.
    pub(in crate::storage::volume) fn new(places: &ReplicatedDirectories) -> io::Result<Self> {
        let names = libc::FAN_CREATE | libc::FAN_DELETE | libc::FAN_MOVE | libc::FAN_ONDIR;
        let group = FanotifyGroup::of_file_systems(places, libc::FAN_REPORT_DFID_NAME, names)?;
        Ok(Self { group, has_seen_link: false })
    }

    /// Returns the changes since the last call. Omits a change if `is_own` returns `true` for the
    /// process that made it.
    pub(in crate::storage::volume) fn take(
        &mut self,
        places: &ReplicatedDirectories,
        vigilance: Vigilance,
        is_own: impl Fn(u32) -> bool,
    ) -> io::Result<Vec<WatchedChange>> {
        let (mut changes, mut directories) = (Vec::new(), HashMap::new());
        let group = &self.group;
        group.take(|bytes| {
            let counts =
                |event: &FanotifyEvent| !is_own(event.pid) && vigilance.counts(event, group);
            let Some(event) = parse(bytes).filter(counts) else { return };
            let Some(EventRecord { file_system, handle, rest }) =
                record(bytes, libc::FAN_EVENT_INFO_TYPE_DFID_NAME)
            else {
                return;
            };
            let name = OsStr::from_bytes(rest.split(|byte| *byte == 0).next().unwrap_or(rest));
            let is_named = event.mask & (libc::FAN_CREATE | libc::FAN_MOVED_TO) != 0;
            let find = || handle.find(places, |root| group.is_on(root, file_system));
            let directory = directories.entry((file_system, handle.clone())).or_insert_with(find);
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

/// Returns whether an entry outside the replicated directories has several hard links.
fn is_linked(places: &ReplicatedDirectories, directory: &KernelHandle, name: &OsStr) -> bool {
    let mut opened = places.roots().filter_map(|root| directory.open(descriptor(root)).ok());
    opened.any(|dir| handle(dir).status(name.as_bytes()).is_ok_and(|it| it.is_linked()))
}
