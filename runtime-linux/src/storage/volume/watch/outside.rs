//! Finds replicated files that another process has written to under a name outside the replicated
//! directories, or under an excluded name. That name is a hard link. Link counts cannot always
//! reveal it, because the link may be deleted before Havre reads the fanotify event.
//!
//! A written file is *cleared* if it cannot be a replicated file. Either the file has been deleted,
//! or an outside name is its only hard link. Every other file is a *suspect*, which the next walk
//! of the replicated directories looks for.

use std::{
    collections::{HashMap, HashSet},
    ffi::OsString,
    os::unix::ffi::OsStrExt as _,
};

use havre_replication::{
    files::directories::ReplicatedDirectories,
    fs::{FileIdentity, InodeStatus},
};

use super::{EventRecord, FanotifyGroup, WatchedChange, WatchedFile};
use crate::storage::volume::{fs::handle, written_files::is_excluded};

#[derive(Debug, Default)]
pub(super) struct OutsideChanges {
    /// The entries that events have named, by directory. Each name maps to `true` if the entry is
    /// new.
    names: HashMap<WatchedFile, HashMap<OsString, bool>>,
    /// The files that were written, each with the writer's PID.
    written: HashMap<WatchedFile, u32>,
    /// The files that the last call of `end_round` could not clear. The next call checks them once
    /// more, because a file may have been renamed just after the events were read.
    pub(super) doubtful: HashSet<FileIdentity>,
}

#[derive(Debug, Default)]
pub(super) struct OutsideFindings {
    /// The writes to files that need no walk, because the kernel has cached the file's name in a
    /// replicated directory.
    pub(super) changes: Vec<WatchedChange>,
    pub(super) suspects: HashSet<FileIdentity>,
    /// Whether a new outside name belongs to a file that has several hard links.
    pub(super) has_new_link: bool,
}

impl OutsideChanges {
    pub(super) fn note_name(&mut self, entry: &EventRecord<'_>, is_new: bool) {
        let names = self.names.entry((entry.file_system, entry.handle.clone())).or_default();
        *names.entry(entry.name().to_owned()).or_default() |= is_new;
    }

    pub(super) fn note_write(&mut self, file: EventRecord<'_>, pid: u32) {
        self.written.insert((file.file_system, file.handle), pid);
    }

    /// Examines what was noted since the last round.
    pub(super) fn end_round(
        &mut self,
        places: &ReplicatedDirectories,
        group: &FanotifyGroup,
    ) -> OutsideFindings {
        let open = |(file_system, file): &WatchedFile| {
            group.roots_on(places, *file_system).find_map(|root| file.open(root).ok()).map(handle)
        };
        let (mut findings, mut cleared) = (OutsideFindings::default(), HashSet::new());
        for (directory, names) in std::mem::take(&mut self.names) {
            let Some(directory) = open(&directory) else { continue };
            for (name, is_new) in names {
                let Ok(status) = directory.status(name.as_bytes()) else { continue };
                findings.has_new_link |= is_new && status.is_linked();
                cleared.extend((!status.is_linked()).then_some(status.identity));
            }
        }
        findings.suspects = &std::mem::take(&mut self.doubtful) - &cleared;
        let is_doubtful = |it: &InodeStatus| it.links > 0 && !cleared.contains(&it.identity);
        for (file, pid) in std::mem::take(&mut self.written) {
            let status = open(&file).and_then(|opened| opened.status(b"").ok());
            let Some(status) = status.filter(is_doubtful) else { continue };
            match file
                .1
                .find(places, |root| group.is_on(root, file.0))
                .filter(|place| !is_excluded(places, place))
            {
                Some(place) => findings.changes.push(WatchedChange::by_link(place, pid)),
                None => drop(self.doubtful.insert(status.identity)),
            }
        }
        findings
    }
}
