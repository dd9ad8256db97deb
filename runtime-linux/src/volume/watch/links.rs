//! Changes through a hard link that lies outside the replicated directories, as `cp -al` makes them.
//!
//! No such link can be made through a mount or a cover, so one walk finds all files that have one.

use std::{
    collections::{HashMap, HashSet},
    io,
};

use havre_core::replication::record::Location;
use havre_replication::{
    files::{directories::ReplicatedDirectories, links::walk},
    fs::{InodeStatus, OpenFor, found},
};

use super::{FanotifyGroup, handle_of, parse};
use crate::volume::{fs::descriptor, handles::KernelHandle, users::OwnProcesses};

/// Entries of the walk after which the kernel's events are taken, so that they do not pile up.
const ENTRIES_PER_TAKE: u64 = 4_096;

#[derive(Debug)]
pub(in crate::volume) struct LinkWatch {
    group: FanotifyGroup,
    own: OwnProcesses,
    /// The files with a name outside, each with a replicated name that it had at the walk.
    files: HashMap<KernelHandle, Location>,
    /// Files that other processes have changed, and their pids.
    changed: HashSet<(KernelHandle, u32)>,
}

impl LinkWatch {
    /// Walks the directories while `go_on` says so; `None` if no file has a name outside.
    pub(in crate::volume) fn begin(
        places: &ReplicatedDirectories,
        own: OwnProcesses,
        go_on: impl Fn() -> bool,
    ) -> io::Result<Option<Self>> {
        // The watch comes first, so that no change is missed during the walk.
        let group = FanotifyGroup::of_file_systems(places, libc::FAN_REPORT_FID, 0);
        let (files, changed) = Default::default();
        let mut watch = group.map(|group| Self { group, own, files, changed });
        let (mut unmet, mut entries) = (HashMap::new(), 0);
        let mut visit = |place, status: InodeStatus| {
            if status.is_linked() {
                let (_, names) = unmet.entry(status.identity).or_insert((place, status.links));
                *names -= 1;
                if *names == 0 {
                    unmet.remove(&status.identity);
                }
            }
            entries += 1;
            if entries % ENTRIES_PER_TAKE == 0 {
                // The queue is unlimited, so nothing is dropped.
                let _ = watch.as_mut().map(Self::collect);
            }
            go_on()
        };
        for top in places.tops() {
            walk(places, &top, &mut visit)?;
        }
        if unmet.is_empty() {
            return Ok(None);
        }
        let mut watch = watch?;
        for (place, _) in unmet.into_values() {
            watch.files.extend(handle_at(places, &place)?.map(|handle| (handle, place)));
        }
        Ok(Some(watch))
    }

    fn collect(&mut self) -> io::Result<()> {
        self.group.take(|bytes| {
            let event = parse(bytes).filter(|event| !self.own.writes_as(event.pid));
            self.changed.extend(event.and_then(|event| Some((handle_of(bytes)?.0, event.pid))));
        })
    }

    /// The places that were changed since the last call, and by whom. A file that has been renamed
    /// is reported as its whole replicated directory.
    pub(in crate::volume) fn take(
        &mut self,
        places: &ReplicatedDirectories,
    ) -> io::Result<Vec<(Location, u32)>> {
        self.collect()?;
        let mut changes = Vec::new();
        for (handle, pid) in self.changed.drain() {
            let Some(place) = self.files.get(&handle) else { continue };
            if handle_at(places, place)?.as_ref() == Some(&handle) {
                changes.push((place.clone(), pid));
            } else {
                changes.push((Location::new(place.root, *b""), pid));
            }
        }
        Ok(changes)
    }
}

fn handle_at(places: &ReplicatedDirectories, at: &Location) -> io::Result<Option<KernelHandle>> {
    let file = found(places.open(at, OpenFor::Status))?;
    file.map(|file| KernelHandle::of(descriptor(&*file))).transpose()
}
