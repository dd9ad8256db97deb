//! Detects changes to content, names and attributes in the replicated directories, through any
//! mount.
//!
//! The kernel reports these changes only for a whole file system, and identifies the parent
//! directory by a file handle.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    io,
    path::PathBuf,
    time::Duration,
};

use havre_replication::{files::directories::ReplicatedDirectories, fs::FileIdentity};

use super::{FanotifyEvent, FanotifyGroup, outside::OutsideChanges, parse, record};
use crate::storage::volume::written_files::{is_excluded, replicated_names};

const WRITES: u64 = libc::FAN_MODIFY | libc::FAN_CLOSE_WRITE | libc::FAN_ATTRIB;

/// A change that another process made in a replicated directory.
#[derive(Debug)]
pub(in crate::storage::volume) struct WatchedChange {
    /// The index of the replicated directory, and the path within it.
    pub(in crate::storage::volume) place: (usize, PathBuf),
    /// Whether a directory was created at this path or moved here, possibly with contents.
    pub(in crate::storage::volume) is_new_directory: bool,
    /// Whether the process used a hard link outside the replicated directories.
    pub(in crate::storage::volume) is_by_link: bool,
    /// The PID, or zero if the process is not visible in this PID namespace.
    pub(in crate::storage::volume) pid: u32,
}

impl WatchedChange {
    pub(super) const fn at(place: (usize, PathBuf), pid: u32) -> Self {
        Self { place, is_new_directory: false, is_by_link: false, pid }
    }

    pub(super) fn by_link(place: (usize, PathBuf), pid: u32) -> Self {
        Self { is_by_link: true, ..Self::at(place, pid) }
    }
}

/// Selects the events that count as out-of-band writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage::volume) enum Vigilance {
    /// No way to bypass replication is known. Close events are ignored if the daemon's own children
    /// may have caused them.
    Routine,
    /// A way to bypass replication is known, so every event counts.
    Raised,
}

impl Vigilance {
    fn counts(self, event: &FanotifyEvent, group: &FanotifyGroup) -> bool {
        // When the daemon starts a script, the forked child briefly shares the data path's
        // descriptors. A close event may therefore come from that child.
        let may_be_child = !group.ignores_own_mounts && event.mask == libc::FAN_CLOSE_WRITE;
        self == Self::Raised || !may_be_child
    }
}

/// Watches the file systems of replicated directories.
#[derive(Debug)]
pub(in crate::storage::volume) struct NameWatch {
    group: FanotifyGroup,
    outside: OutsideChanges,
    /// The files that were written under an outside name, and that may be replicated files.
    pub(in crate::storage::volume) suspects: HashSet<FileIdentity>,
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
        let reports = libc::FAN_REPORT_DFID_NAME | libc::FAN_REPORT_FID;
        let group = FanotifyGroup::of_file_systems(places, reports, names)?;
        let (outside, suspects) = Default::default();
        Ok(Self { group, outside, suspects, has_seen_link: false })
    }

    /// Waits for `period` between two calls of `take`. Ends early and returns `true` if `sleep`
    /// returns `true`.
    pub(in crate::storage::volume) fn rest(
        &self,
        period: Duration,
        sleep: impl FnMut(Duration) -> bool,
    ) -> bool {
        self.group.rest(period, sleep)
    }

    /// Returns the suspects, and the files that may become suspects in the next call of `take`.
    pub(in crate::storage::volume) fn unresolved(&self) -> impl Iterator<Item = &FileIdentity> {
        self.suspects.iter().chain(&self.outside.doubtful)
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
        let (group, mut excluded) = (&self.group, BTreeMap::new());
        group.take(|bytes| {
            let counts =
                |event: &FanotifyEvent| !is_own(event.pid) && vigilance.counts(event, group);
            let Some(event) = parse(bytes).filter(counts) else { return };
            let Some(entry) = record(bytes, libc::FAN_EVENT_INFO_TYPE_DFID_NAME) else { return };
            let is_named = event.mask & (libc::FAN_CREATE | libc::FAN_MOVED_TO) != 0;
            let find = || entry.handle.find(places, |root| group.is_on(root, entry.file_system));
            let directory = directories.entry((entry.file_system, entry.handle.clone()));
            let place = directory.or_insert_with(find).as_ref().map(|(number, directory)| {
                let name = entry.name();
                (*number, if name == "." { directory.clone() } else { directory.join(name) })
            });
            // An excluded name can be a hard link to a replicated file, like an outside name.
            if place.as_ref().is_none_or(|place| is_excluded(places, place)) {
                let file = record(bytes, libc::FAN_EVENT_INFO_TYPE_FID);
                if event.mask & libc::FAN_ONDIR == 0 && (is_named || file.is_some()) {
                    self.outside.note_name(&entry, is_named);
                    file.into_iter().for_each(|file| self.outside.note_write(file, event.pid));
                }
                let is_write = event.mask & WRITES != 0;
                return excluded.extend(place.filter(|_| is_write).map(|it| (it, event.pid)));
            }
            let Some(place) = place else { return };
            self.has_seen_link |= is_named || event.mask & libc::FAN_MOVED_FROM != 0;
            let is_new_directory = is_named && event.mask & libc::FAN_ONDIR != 0;
            let change = WatchedChange::at(place, event.pid);
            changes.push(WatchedChange { is_new_directory, ..change });
        })?;
        // Resolve the excluded names that still exist at once, because the next walk may be late.
        let pid = excluded.values().next().copied().unwrap_or_default();
        let linked = replicated_names(places, excluded.into_keys().collect());
        changes.extend(linked.into_iter().map(|place| WatchedChange::by_link(place, pid)));
        let findings = self.outside.end_round(places, group);
        self.has_seen_link |= findings.has_new_link || !findings.suspects.is_empty();
        self.suspects.extend(findings.suspects);
        changes.extend(findings.changes);
        Ok(changes)
    }
}
