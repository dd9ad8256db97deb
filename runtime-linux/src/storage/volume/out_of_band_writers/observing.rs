//! Collects the changes that other processes have made. The information comes from the watches and
//! from the timestamps of memory-mapped files.

use std::{
    collections::BTreeMap,
    ffi::OsString,
    io,
    os::unix::ffi::OsStringExt as _,
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{Receiver, TryRecvError, channel},
    },
};

use havre_core::replication::record::Location;
use havre_replication::fs::OpenFor;

use super::{
    FileAt, ForeignWriterSearch, ObservedWrites, Stamp, location, other_modules::ServedLinks,
};
use crate::storage::volume::{fs::descriptor, watch::LinkWatch};

/// Tracks files that have hard links outside the replicated directories. A directory walk finds
/// these files, and they are then watched.
#[derive(Debug, Default)]
pub(super) struct OutsideLinks {
    pub(super) watch: Option<LinkWatch>,
    /// Whether another process may have created such a link since the last walk began.
    pub(super) is_outdated: bool,
    walk: Option<Receiver<Option<LinkWatch>>>,
    has_walked: bool,
    served: Option<ServedLinks>,
    /// If another module also replicates one of the files: the file's path in each of the two
    /// modules.
    pub(super) shared: Option<(PathBuf, PathBuf)>,
}

impl ForeignWriterSearch {
    /// Starts the walk on a separate thread, so that it does not delay any report.
    pub(super) fn begin_link_walk(&mut self) {
        let (places, own, halt) = (self.places.clone(), self.own.clone(), Arc::clone(&self.halt));
        let (found, result) = channel();
        (self.links.walk, self.links.is_outdated) = (Some(result), false);
        let explain = |error| tracing::warn!(%error, "cannot watch external hard links");
        let walk = move || match LinkWatch::begin(&places, own, || !halt.is_halted()) {
            // The detection thread may have exited.
            Ok(watch) => drop(found.send(watch)),
            Err(error) => explain(error),
        };
        let _ = std::thread::Builder::new().name("havre-links".into()).spawn(walk).map_err(explain);
    }

    /// Takes the result of a finished walk, and starts the next walk if one is due.
    pub(super) fn renew_link_watch(&mut self) {
        match self.links.walk.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return,
            Some(Ok(watch)) => {
                self.report_writes();
                let earlier = std::mem::replace(&mut self.links.watch, watch);
                if let Some(watch) = self.links.watch.as_mut().filter(|_| self.links.has_walked) {
                    watch.succeed(earlier);
                }
                self.links.has_walked = true;
                self.announce_links();
            }
            _ => {}
        }
        self.links.walk = None;
        if self.links.is_outdated {
            self.begin_link_walk();
        }
    }

    fn announce_links(&mut self) {
        let met = self.links.watch.as_mut().map(|watch| std::mem::take(&mut watch.met));
        let path =
            |at: Location| self.directories[usize::from(at.root)].join(OsString::from_vec(at.path));
        let files = met
            .filter(|_| self.serves)
            .map(|met| met.into_iter().map(|(file, at)| (file, path(at))).collect());
        self.links.served = files.map(ServedLinks::new);
        self.links.shared = self.links.served.as_ref().and_then(ServedLinks::shared);
    }

    /// Checks whether any file is shared with another module, because that module may have started
    /// since the last check. If a file is shared, requests a new walk, because only a walk can show
    /// that the shared link has been removed.
    pub(super) fn look_at_other_modules(&mut self) {
        self.links.shared = self.links.served.as_ref().and_then(ServedLinks::shared);
        self.links.is_outdated |= self.links.shared.is_some();
    }

    /// Returns what other processes have changed since the last call.
    pub(super) fn written(&mut self) -> ObservedWrites {
        let mut writes = ObservedWrites::default();
        let named = self.names.iter_mut().try_for_each(|watch| -> io::Result<()> {
            for change in watch.take(&self.places, |pid| self.own.writes_as(pid))? {
                let (number, path) = &change.place;
                if !self.places.excludes(&location(*number, path)) {
                    writes.trees.extend(change.is_new_directory.then(|| change.place.clone()));
                    writes.files.insert(change.place);
                    writes.by.insert(change.pid);
                }
            }
            self.links.is_outdated |= std::mem::take(&mut watch.has_seen_link);
            Ok(())
        });
        let linked = self.links.watch.iter_mut().try_for_each(|watch| {
            for (place, pid) in watch.take(&self.places)? {
                writes.files.insert((place.root.into(), OsString::from_vec(place.path).into()));
                writes.by.insert(pid);
                writes.is_by_link = true;
            }
            Ok(())
        });
        // Anything may have changed if events were lost, or if another module caches a shared file.
        if named.and(linked).is_err() || self.is_blind() || self.links.shared.is_some() {
            let everything = (0..self.directories.len()).map(|number| (number, PathBuf::new()));
            writes.files.extend(everything);
        }
        writes
    }

    /// Returns whether other processes can change the directories without being detected.
    pub(super) fn is_blind(&self) -> bool {
        let is_open = || self.is_exposed && !self.open_paths().is_empty();
        self.names.is_none() && (self.has_foreign_writers() || is_open())
    }

    /// Adds the memory-mapped files that were modified since the last call. No watch reports writes
    /// through a mapping.
    pub(super) fn modified(&mut self, writes: &mut ObservedWrites) {
        let mut stamps = BTreeMap::new();
        for user in &self.users {
            for file in &user.mapped {
                let Ok(stamp) = self.stamp(file) else { continue };
                if self.stamps.get(file).is_some_and(|before| *before != stamp) {
                    writes.files.insert(file.clone());
                    writes.by.extend(user.pid());
                }
                stamps.insert(file.clone(), stamp);
            }
        }
        self.stamps = stamps;
    }

    fn stamp(&self, (number, path): &FileAt) -> io::Result<Stamp> {
        let file = self.places.open(&location(*number, path), OpenFor::Reading)?;
        let file = descriptor(&*file);
        // A write through a mapping updates mtime only if the page was clean. So flush the dirty
        // pages, which makes the next write visible.
        rustix::fs::fdatasync(file)?;
        let stat = rustix::fs::fstat(file)?;
        Ok((stat.st_mtime, stat.st_mtime_nsec, stat.st_size))
    }
}
