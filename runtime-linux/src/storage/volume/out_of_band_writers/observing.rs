//! Collects the changes that other processes have made. The information comes from the watches and
//! from the timestamps of the files that these processes hold.

use std::{
    collections::{BTreeMap, HashSet},
    ffi::OsString,
    io,
    os::unix::ffi::OsStringExt as _,
    path::PathBuf,
    sync::{
        Arc,
        mpsc::{Receiver, TryRecvError, channel},
    },
    time::{Duration, Instant},
};

use havre_core::replication::record::Location;
use havre_replication::fs::{FileIdentity, OpenFor};

use super::{
    FileAt, ForeignProcess, ForeignWriterSearch, ObservedWrites, Stamp, location,
    other_modules::ServedLinks,
};
use crate::storage::volume::{
    fs::descriptor,
    offline_changes::KnownCopyState,
    watch::{
        DirectoryWatch, LinkWatch, LinkWatchError, MappingCoverage, NameWatch, Vigilance,
        WatchedChange,
    },
};

/// The pause after a search for outside hard links (a walk), as a multiple of the walk's duration.
/// A new hard link anywhere on the file system can trigger a walk, so without a pause the walks
/// would never stop on a busy server.
const REST_PER_WALK: u32 = 20;

/// The outcome of a walk, and how long the walk took.
type WalkResult = (Result<Option<LinkWatch>, LinkWatchError>, Duration);

/// Tracks files that have hard links outside the replicated directories. A directory walk finds
/// these files, and they are then watched.
#[derive(Debug, Default)]
pub(super) struct OutsideLinks {
    pub(super) watch: Option<LinkWatch>,
    /// Whether another process may have created such a link since the last walk began.
    pub(super) is_outdated: bool,
    /// Why the last walk could not start a watch.
    pub(super) failure: Option<LinkWatchError>,
    /// The walk that is running.
    walk: Option<Receiver<WalkResult>>,
    /// The suspects that the running walk is looking for.
    pub(super) suspects: HashSet<FileIdentity>,
    rest_until: Option<Instant>,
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
        let suspects = self.names.as_mut().map(|it| std::mem::take(&mut it.suspects));
        self.links.suspects.extend(suspects.unwrap_or_default());
        let (suspects, failed) = (self.links.suspects.clone(), found.clone());
        // A send fails only if the detection thread has exited.
        let walk = move || {
            let begun = Instant::now();
            let watch = LinkWatch::begin(&places, own, &suspects, || !halt.is_halted());
            drop(found.send((watch, begun.elapsed())));
        };
        if let Err(error) = std::thread::Builder::new().name("havre-links".into()).spawn(walk) {
            drop(failed.send((Err(error.into()), Duration::ZERO)));
        }
    }

    pub(super) fn wait_for_link_walk(&mut self) {
        if let Some(Ok(result)) = self.links.walk.as_ref().map(Receiver::recv) {
            self.end_link_walk(result);
        }
    }

    /// Takes the result of a finished walk, and starts the next walk if one is due.
    pub(super) fn renew_link_watch(&mut self) {
        match self.links.walk.as_ref().map(Receiver::try_recv) {
            Some(Err(TryRecvError::Empty)) => return,
            Some(Err(error)) => {
                self.end_link_walk((Err(io::Error::other(error).into()), Duration::ZERO))
            }
            Some(Ok(result)) => self.end_link_walk(result),
            None => {}
        }
        let has_rested = self.links.rest_until.is_none_or(|until| until <= Instant::now());
        if self.links.is_outdated && (has_rested || self.has_other_ways()) {
            self.begin_link_walk();
        }
    }

    fn end_link_walk(&mut self, (result, took): WalkResult) {
        self.links.walk = None;
        if self.halt.is_halted() {
            // The walk may have stopped early, so its suspects remain.
            return;
        }
        let suspects = std::mem::take(&mut self.links.suspects);
        self.links.rest_until = Some(Instant::now() + took * REST_PER_WALK);
        let watch = match result {
            Ok(watch) => watch,
            Err(error) => return self.links.failure = Some(error),
        };
        if self.links.has_walked || self.links.failure.is_some() {
            self.report_writes();
        }
        self.links.failure = None;
        let earlier = std::mem::replace(&mut self.links.watch, watch);
        match &mut self.links.watch {
            Some(watch) if self.links.has_walked => watch.succeed(earlier),
            Some(watch) => watch.assume_written(&suspects),
            None => {}
        }
        self.links.has_walked = true;
        self.announce_links();
    }

    /// Returns the files that were written under an outside name, and that may be replicated.
    pub(super) fn unresolved_suspects(&self) -> HashSet<FileIdentity> {
        let waiting = self.names.iter().flat_map(NameWatch::unresolved);
        waiting.chain(&self.links.suspects).copied().collect()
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

    /// Checks again whether another module replicates one of these files. That module may have
    /// started only recently. While a file is shared, keeps requesting walks to notice when the
    /// link is removed.
    pub(super) fn check_other_modules(&mut self) {
        self.links.shared = self.links.served.as_ref().and_then(ServedLinks::shared);
        self.links.is_outdated |= self.links.shared.is_some();
    }

    /// Watches the file systems as a whole. If that fails, watches each directory.
    pub(super) fn begin_watch(&mut self) {
        let explain = |error: &_| tracing::info!(%error, "cannot watch the whole file system");
        self.names = NameWatch::new(&self.places).inspect_err(explain).ok();
        self.directory_watch = None;
        if self.names.is_none() {
            let explain = |error: &_| tracing::info!(%error, "cannot watch the directories");
            let watch = DirectoryWatch::new(&self.places, &|| !self.halt.is_halted());
            self.directory_watch = watch.inspect_err(explain).ok();
        }
    }

    fn watched_changes(&mut self, vigilance: Vigilance) -> io::Result<Vec<WatchedChange>> {
        let is_own = |pid| self.own.writes_as(pid);
        match (&mut self.names, &mut self.directory_watch) {
            (Some(watch), _) => {
                let changes = watch.take(&self.places, vigilance, is_own);
                self.links.is_outdated |= std::mem::take(&mut watch.has_seen_link);
                changes
            }
            (None, Some(watch)) => watch.take(&self.places, is_own),
            (None, None) => Ok(Vec::new()),
        }
    }

    /// Returns what other processes have changed since the last call.
    pub(super) fn written(&mut self) -> ObservedWrites {
        let (mut writes, vigilance) = (ObservedWrites::default(), self.vigilance());
        let mut named = self.watched_changes(vigilance);
        for change in named.iter_mut().flat_map(std::mem::take) {
            writes.trees.extend(change.is_new_directory.then(|| change.place.clone()));
            writes.files.insert(change.place);
            writes.by.insert(change.pid);
            writes.is_by_link |= change.is_by_link;
        }
        // If no way to bypass replication was known, an out-of-band write proves that one exists.
        self.is_exposed |= vigilance == Vigilance::Routine && !writes.files.is_empty();
        // A process that cannot be watched may create or remove links at any time.
        self.links.is_outdated |= self.is_blind();
        let linked = self.links.watch.iter_mut().try_for_each(|watch| {
            for (place, pid) in watch.take(&self.places)? {
                writes.files.insert((place.root.into(), OsString::from_vec(place.path).into()));
                writes.by.insert(pid);
                writes.is_by_link = true;
            }
            Ok(())
        });
        if named.is_err() {
            self.begin_watch();
        }
        self.links.is_outdated |= linked.is_err();
        if named.is_err() || linked.is_err() {
            self.report_outdated(
                KnownCopyState::of_killed(self.unwatched_since, &self.timing).until(),
            );
        }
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
        let has_way = || self.has_foreign_writers() || !self.open_elsewhere.is_empty() || is_open();
        !self.scans.kernel_writers.is_empty()
            || self.links.failure.is_some()
            || self.names.is_none() && has_way()
    }

    /// Adds the files of other processes whose timestamps have changed since the last call.
    pub(super) fn modified(&mut self, writes: &mut ObservedWrites) {
        let mut stamps = BTreeMap::new();
        for user in &self.users {
            // On a secondary, replication itself changes the timestamps of files. A secondary
            // therefore blames a process for a new timestamp only if that process can write without
            // causing a fanotify event.
            let is_suspect = self.serves || user.can_write_unreported;
            for file in &user.files {
                let Ok(stamp) = self.stamp(file) else { continue };
                let has_changed = self.stamps.get(file).is_some_and(|before| *before != stamp);
                if is_suspect && has_changed || self.may_hide(user, file) {
                    writes.files.insert(file.clone());
                    writes.by.extend(user.pid());
                }
                stamps.insert(file.clone(), stamp);
            }
        }
        self.stamps = stamps;
    }

    /// Returns whether a process can write to a file without an event and without a new timestamp.
    pub(super) fn may_hide(&self, user: &ForeignProcess, (number, _): &FileAt) -> bool {
        user.can_write_unreported && self.coverage[*number] < MappingCoverage::Writes
    }

    fn stamp(&self, (number, path): &FileAt) -> io::Result<Stamp> {
        let file = self.places.open(&location(*number, path), OpenFor::Reading)?;
        let file = descriptor(&*file);
        // Flush the dirty pages, so that the next write through a mapping updates mtime. A write to
        // a page that is already dirty does not.
        rustix::fs::fdatasync(file)?;
        let stat = rustix::fs::fstat(file)?;
        Ok((stat.st_mtime, stat.st_mtime_nsec, stat.st_size))
    }
}
