//! Detects changes that are made to replicated files through outside hard links. These are links
//! outside the replicated directories, such as those that `cp -al` creates.
//!
//! A walk of the directories finds the files that have such links. Applications cannot create more
//! of them, because a hard link cannot cross Havre's mount. A walk is therefore needed only at the
//! start, and again after an out-of-band writer has created names.

use std::{
    collections::{HashMap, HashSet},
    io,
    os::fd::OwnedFd,
};

use havre_core::replication::record::Location;
use havre_replication::{
    files::{directories::ReplicatedDirectories, exclusions::ExcludedEntries, links::walk},
    fs::{FileIdentity, InodeStatus, OpenFor, found},
};

use super::{EventRecord, FanotifyGroup, FileSystemId, parse, record};
use crate::storage::volume::{fs::descriptor, handles::KernelHandle, users::OwnProcesses};

/// During the walk, pending events are read each time this many entries have been visited.
/// Otherwise the events would pile up.
pub(super) const ENTRIES_PER_TAKE: u64 = 4_096;

/// With these flags, each event identifies its file. It also gives the directory and the name that
/// were used to reach the file.
pub(super) const REPORTS: libc::c_uint = libc::FAN_REPORT_DFID_NAME | libc::FAN_REPORT_FID;

/// Why outside links cannot be watched.
#[derive(Debug)]
pub(in crate::storage::volume) enum LinkWatchError {
    /// This file has an outside link, and its file system does not report writes.
    Unwatchable(Location),
    Walk(io::Error),
}

impl From<io::Error> for LinkWatchError {
    fn from(error: io::Error) -> Self {
        Self::Walk(error)
    }
}

#[derive(Debug)]
pub(in crate::storage::volume) struct LinkWatch {
    group: FanotifyGroup,
    own: OwnProcesses,
    /// Maps each file that has an outside link to its last known name in the replicated
    /// directories.
    files: HashMap<KernelHandle, Location>,
    /// The same files, with the identity and name that the walk found.
    pub(in crate::storage::volume) met: Vec<(FileIdentity, Location)>,
    /// The files that other processes have changed, each with the writer's PID. The PID is zero if
    /// the writer is unknown.
    changed: HashSet<(FileSystemId, KernelHandle, u32)>,
}

impl LinkWatch {
    /// Walks the directories and starts the watch. The walk stops early if `go_on` returns `false`.
    /// Returns `None` if no file has an outside link. The `suspects` are files that were written
    /// under an outside name, and they count as having such a link.
    pub(in crate::storage::volume) fn begin(
        places: &ReplicatedDirectories,
        own: OwnProcesses,
        suspects: &HashSet<FileIdentity>,
        go_on: impl Fn() -> bool,
    ) -> Result<Option<Self>, LinkWatchError> {
        // Start the watch first, so that no change is missed during the walk.
        let group = FanotifyGroup::of_file_systems(places, REPORTS, 0);
        let (files, met, changed) = Default::default();
        let mut watch = group.map(|group| Self { group, own, files, met, changed });
        let mut entries = 0;
        let mut on_entry = || {
            entries += 1;
            if entries % ENTRIES_PER_TAKE == 0 {
                // Errors can be ignored, because the kernel's queue is unlimited and drops no
                // events.
                let _ = watch.as_mut().map(|watch| watch.collect(places));
            }
            go_on()
        };
        let all = with_excluded(places)?;
        let mut unmet = with_missing_names(&all, suspects, &mut on_entry)?;
        if !unmet.is_empty() {
            // If the application moves a name during the walk, the walk may miss that name and
            // mistake it for an outside link. So confirm the result with a second walk.
            let again = with_missing_names(&all, suspects, &mut on_entry)?;
            let earlier = std::mem::replace(&mut unmet, again);
            unmet.retain(|file, _| earlier.contains_key(file));
        }
        let Some(first) = unmet.values().map(|(place, _)| place).min() else { return Ok(None) };
        let mut watch = watch.map_err(|_| LinkWatchError::Unwatchable(first.clone()))?;
        for (identity, (place, _)) in unmet {
            watch.met.push((identity, place.clone()));
            watch.files.extend(handle_at(places, &place)?.map(|handle| (handle, place)));
        }
        Ok(Some(watch))
    }

    /// Takes over from an earlier watch. Files that the earlier watch did not know count as
    /// changed.
    pub(in crate::storage::volume) fn succeed(&mut self, earlier: Option<Self>) {
        let known = earlier.map(|earlier| earlier.files).unwrap_or_default();
        let new = self.files.iter().filter(|(file, _)| !known.contains_key(file));
        let file_system = |at: &Location| self.group.file_systems[usize::from(at.root)];
        self.changed.extend(new.map(|(file, at)| (file_system(at), file.clone(), 0)));
    }

    /// Counts those of the `suspects` that the walk has found as changed.
    pub(in crate::storage::volume) fn assume_written(&mut self, suspects: &HashSet<FileIdentity>) {
        let met = self.met.iter().filter(|(file, _)| suspects.contains(file));
        let places: HashSet<&Location> = met.map(|(_, place)| place).collect();
        let files = self.files.iter().filter(|(_, at)| places.contains(at));
        let file_system = |at: &Location| self.group.file_systems[usize::from(at.root)];
        self.changed.extend(files.map(|(file, at)| (file_system(at), file.clone(), 0)));
    }

    fn collect(&mut self, places: &ReplicatedDirectories) -> io::Result<()> {
        let group = &self.group;
        group.take(|bytes| {
            let (Some(event), Some(EventRecord { file_system, handle: file, .. })) =
                (parse(bytes), record(bytes, libc::FAN_EVENT_INFO_TYPE_FID))
            else {
                return;
            };
            let directory = record(bytes, libc::FAN_EVENT_INFO_TYPE_DFID_NAME).map(|it| it.handle);
            let is_outside = |directory: KernelHandle| {
                directory.find(places, |root| group.is_on(root, file_system)).is_none()
                    && group.roots_on(places, file_system).any(|root| exists(&directory, root))
            };
            let counts = if self.own.writes_as(event.pid) {
                // The daemon's own write counts only if it went through an outside link. That
                // happens if the link is in another module.
                self.files.contains_key(&file) && directory.is_some_and(is_outside)
            } else {
                // Ignore a change of the link count, which is reported as `FAN_ATTRIB` without a
                // name.
                directory.is_some() || event.mask != libc::FAN_ATTRIB
            };
            self.changed.extend(counts.then_some((file_system, file, event.pid)));
        })
    }

    /// Returns the files that were changed since the last call, each with the writer's PID.
    pub(in crate::storage::volume) fn take(
        &mut self,
        places: &ReplicatedDirectories,
    ) -> io::Result<Vec<(Location, u32)>> {
        self.collect(places)?;
        let mut changes = Vec::new();
        for (file_system, handle, pid) in std::mem::take(&mut self.changed) {
            let place = self.place_of(places, handle)?;
            let place = place.filter(|place| self.group.is_on(place.root, file_system));
            changes.extend(place.map(|place| (place, pid)));
        }
        Ok(changes)
    }

    /// Returns a replicated name of a watched file. Walks the directory if the last known name is
    /// gone or excluded.
    pub(in crate::storage::volume) fn place_of(
        &mut self,
        places: &ReplicatedDirectories,
        handle: KernelHandle,
    ) -> io::Result<Option<Location>> {
        let Some(last) = self.files.get(&handle) else { return Ok(None) };
        let is_it = |place: &Location| {
            handle_at(places, place).is_ok_and(|there| there.as_ref() == Some(&handle))
        };
        if is_it(last) && !places.excludes(last) {
            return Ok(Some(last.clone()));
        }
        let (top, mut now) = (Location::new(last.root, *b""), None);
        walk(places, &top, &mut |place, _| {
            now = Some(place).filter(is_it);
            now.is_none()
        })?;
        // If the walk did not find the file, keep watching it. It may have moved during the walk.
        self.files.extend(now.clone().map(|place| (handle, place)));
        Ok(now)
    }
}

/// Returns the directories without their exclusions. A watch needs the excluded files too, because
/// the application can give them replicated names.
pub(super) fn with_excluded(places: &ReplicatedDirectories) -> io::Result<ReplicatedDirectories> {
    let root = |top: Location| Ok((places.root(top.root)?.clone(), ExcludedEntries::default()));
    Ok(ReplicatedDirectories::new(places.tops().map(root).collect::<io::Result<Vec<_>>>()?))
}

/// Walks the directories, and returns the files whose link count exceeds the number of names found.
/// Also returns any of the `suspects` that the walk finds. Each file comes with one of its names
/// and the number of missing names. Returns no files if `go_on` stops the walk.
fn with_missing_names(
    places: &ReplicatedDirectories,
    suspects: &HashSet<FileIdentity>,
    go_on: &mut impl FnMut() -> bool,
) -> io::Result<HashMap<FileIdentity, (Location, u32)>> {
    let mut unmet = HashMap::new();
    let mut visit = |place, status: InodeStatus| {
        if suspects.contains(&status.identity) {
            unmet.insert(status.identity, (place, 0));
        } else if status.is_linked() {
            let (_, names) = unmet.entry(status.identity).or_insert((place, status.links));
            *names -= 1;
            if *names == 0 {
                unmet.remove(&status.identity);
            }
        }
        go_on()
    };
    for top in places.tops() {
        if !walk(places, &top, &mut visit)? {
            return Ok(HashMap::new());
        }
    }
    Ok(unmet)
}

fn exists(directory: &KernelHandle, beside: &OwnedFd) -> bool {
    directory.open(beside).is_ok_and(|it| rustix::fs::fstat(it).is_ok_and(|it| it.st_nlink > 0))
}

pub(super) fn handle_at(
    places: &ReplicatedDirectories,
    at: &Location,
) -> io::Result<Option<KernelHandle>> {
    let file = found(places.open(at, OpenFor::Status))?;
    file.map(|file| KernelHandle::of(descriptor(&*file))).transpose()
}
