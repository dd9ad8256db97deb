//! Finds offline changes: changes made to the replicated directories while no data path was
//! running.
//!
//! On shutdown, the data path writes a timestamp to the write-intent log. The next data path scans
//! the directories once, on a primary as on a secondary. Everything that changed after the
//! timestamp is marked as dirty. The scan uses each file's status change time (`ctime`), because
//! programs cannot choose its value. The timestamp is removed only after the dirty regions are
//! durable, so an interrupted scan is repeated.

use std::{
    collections::BTreeSet,
    io,
    os::unix::fs::MetadataExt as _,
    sync::Arc,
    time::{Duration, Instant},
};

use havre_core::replication::{
    intent::DirtyRegionId,
    item::DirtyItem,
    record::{FileTime, Location},
};
use havre_replication::{
    files::{directories::ReplicatedDirectories, dirty_set::DirtySet},
    fs::{InodeKind, OpenFor},
};
use havre_runtime::volume::{helper::HelperThread, verification};
use rustix::{
    fs::{AtFlags, Stat},
    time::{ClockId, clock_gettime},
};

use super::{DetectionTiming, fs::descriptor, settings::VolumeSettings};
use crate::{daemon::clock, process::waker::Waker};

mod looking;
#[cfg(test)]
pub(super) mod tests;

use self::looking::{DuePart, EditSearch, LoggedFiles, ParentState, SoughtChanges, scan_parts};

/// How long start-up waits for the scan. After that, the scan continues in the background.
const FOREGROUND_LIMIT: Duration = Duration::from_secs(1);
/// The background scan runs in jobs of this duration. When the data path stops, it waits for the
/// current job to finish.
const SLICE: Duration = Duration::from_millis(200);
/// The maximum number of items that are marked as dirty individually. If the scan finds more,
/// everything is marked as dirty.
const FOUND_MAX: usize = 16_384;
/// The maximum number of work units ([`DuePart`]) that the scanning threads get in one batch.
const PARTS_MAX: usize = 1_024;
/// The longest wait for the next tick of the kernel's coarse clock, from which file times come.
const TICK_MAX: Duration = Duration::from_millis(100);
/// A running data path gives a sign of life within this time after each write.
const SILENCE_SECONDS_MAX: i64 = 15;

/// What was known about the directories when a data path stopped.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KnownCopyState {
    /// Every change up to this time is either marked as dirty or present on both nodes.
    until: FileTime,
    /// The inode numbers of the replicated directories. A different number shows that a directory
    /// has been replaced. Empty after an unclean stop, when only the labels can show that.
    roots: Vec<u64>,
}

impl KnownCopyState {
    /// Returns the current time, for [`Self::of`]. Any change made after this function returns has
    /// a later `ctime`.
    pub(super) fn now() -> FileTime {
        let now = time(ClockId::Realtime);
        // File times come from the coarse clock, so wait until that clock has passed `now`.
        let end = Instant::now() + TICK_MAX;
        while time(ClockId::RealtimeCoarse) <= now && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(1));
        }
        now
    }

    /// Returns the current time without waiting for a clock tick.
    pub(super) fn present() -> FileTime {
        time(ClockId::Realtime)
    }

    /// Records the state of the directories. Call this after all mounts over the directories have
    /// been removed.
    pub(super) fn of(settings: &VolumeSettings, until: FileTime) -> Self {
        let number = |dir| std::fs::metadata(dir).map_or(0, |about| about.ino());
        let roots = settings.rfs.directories.iter().map(|config| number(&config.dir)).collect();
        Self { until, roots }
    }

    /// Returns what is known after an unclean stop of a data path that was still running at the
    /// time `alive`. Its last moments count as unknown, because it may not have detected every
    /// out-of-band write yet.
    pub(super) const fn of_killed(alive: FileTime, timing: &DetectionTiming) -> Self {
        let until = FileTime { seconds: alive.seconds - timing.delay_seconds_max, ..alive };
        Self { until, roots: Vec::new() }
    }

    /// After an unclean stop, returns the time after which no write was the data path's own.
    /// `absences` are times at which that data path was not running.
    pub(super) fn surely_dead_at(
        &self,
        absences: impl IntoIterator<Item = FileTime>,
        timing: &DetectionTiming,
    ) -> Option<FileTime> {
        let alive =
            FileTime { seconds: self.until.seconds + timing.delay_seconds_max, ..self.until };
        let silent = FileTime { seconds: alive.seconds + SILENCE_SECONDS_MAX, ..alive };
        let later = absences.into_iter().filter(|it| *it > alive);
        self.roots.is_empty().then(|| later.fold(silent, FileTime::min))
    }

    pub(super) const fn until(&self) -> FileTime {
        self.until
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.until.seconds.to_le_bytes().to_vec();
        bytes.extend(self.until.nanoseconds.to_le_bytes());
        bytes.extend(self.roots.iter().flat_map(|root| root.to_le_bytes()));
        bytes
    }

    /// Returns `None` if `bytes` is not a valid encoding.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (seconds, rest) = bytes.split_first_chunk()?;
        let (nanoseconds, rest) = rest.split_first_chunk()?;
        let (seconds, nanoseconds) =
            (i64::from_le_bytes(*seconds), u32::from_le_bytes(*nanoseconds));
        let (roots, []) = rest.as_chunks() else { return None };
        let roots = roots.iter().map(|root| u64::from_le_bytes(*root)).collect();
        let until = FileTime { seconds, nanoseconds };
        Some(Self { until, roots })
    }

    fn is_before(&self, stat: &Stat) -> bool {
        let changed = change_time(stat);
        // Some file systems store only whole seconds.
        changed > self.until || changed.nanoseconds == 0 && changed.seconds >= self.until.seconds
    }

    /// Returns `None` unless the machine has restarted since an unclean stop. While it runs on, an
    /// out-of-band writer can go on too.
    fn logged_files(
        &self,
        table: &DirtySet,
        boot: FileTime,
        timing: &DetectionTiming,
    ) -> Option<LoggedFiles> {
        let until = self.surely_dead_at([boot], timing).filter(|_| boot > self.until)?;
        let files = BTreeSet::from_iter(table.items().filter_map(|item| match item {
            DirtyItem::Region { file: at, .. } | DirtyItem::Entries { directory: at } => {
                Some(at.clone())
            }
            _ => None,
        }));
        (!files.is_empty()).then_some(LoggedFiles { files, until })
    }
}

fn change_time(stat: &Stat) -> FileTime {
    FileTime { seconds: stat.st_ctime, nanoseconds: u32::try_from(stat.st_ctime_nsec).unwrap_or(0) }
}

pub(super) fn time(clock: ClockId) -> FileTime {
    let now = clock_gettime(clock);
    FileTime { seconds: now.tv_sec, nanoseconds: u32::try_from(now.tv_nsec).unwrap_or(0) }
}

/// Returns when this machine or container was started.
pub(super) fn machine_start() -> Option<FileTime> {
    let uptime = Duration::try_from(clock_gettime(ClockId::Boottime)).ok()?;
    let boot = std::time::UNIX_EPOCH.elapsed().ok()?.checked_sub(uptime)?;
    let start = boot + Duration::from_millis(clock::init_start_ticks()? * 10);
    Some(FileTime { seconds: start.as_secs().cast_signed(), nanoseconds: start.subsec_nanos() })
}

/// Returns the inode numbers of the replicated directories.
fn root_inodes(places: &ReplicatedDirectories) -> Vec<u64> {
    places
        .roots()
        .map(|dir| rustix::fs::fstat(descriptor(dir)).map_or(0, |stat| stat.st_ino))
        .collect()
}

/// A scan of one node's replicated directories for offline changes.
struct OfflineChangeScan {
    places: ReplicatedDirectories,
    known: KnownCopyState,
    due: Vec<DuePart>,
    found: BTreeSet<DirtyItem>,
    everything: bool,
    edits: EditSearch,
    logged: Option<LoggedFiles>,
}

/// Receives the numbers of the replicated directories in which files were written or created. It
/// fails if it cannot record them durably.
type EditHandler<'a> = &'a mut dyn FnMut(&BTreeSet<u8>) -> io::Result<()>;

impl OfflineChangeScan {
    fn new(places: ReplicatedDirectories, known: KnownCopyState) -> Self {
        let same = known.roots.is_empty() || root_inodes(&places) == known.roots;
        // If the clock was set back, file times prove nothing, so everything counts as changed.
        let everything = !same || time(ClockId::Realtime) < known.until;
        let due = places
            .tops()
            .map(|place| DuePart::Directory { place, above: ParentState::Unchanged })
            .collect();
        Self {
            places,
            known,
            due,
            found: BTreeSet::new(),
            everything,
            edits: EditSearch::default(),
            logged: None,
        }
    }

    fn has_finished(&self) -> bool {
        let seeks_edits = || self.places.tops().any(|top| self.edits.since_in(top.root).is_some());
        self.due.is_empty() || self.everything && !seeks_edits()
    }

    /// Continues the scan for about `span`. Returns whether the scan has finished.
    fn go_on(&mut self, span: Duration) -> bool {
        let end = Instant::now() + span;
        while !self.has_finished() {
            let Self { places, known, due, found, everything, edits, logged } = self;
            let parts = due.split_off(due.len().saturating_sub(PARTS_MAX));
            let sought = SoughtChanges { known, edits, logged: logged.as_ref() };
            for findings in scan_parts(parts, places, sought, end) {
                due.extend(findings.due);
                found.extend(findings.changed.into_iter().filter(|_| !*everything));
                edits.roots.extend(findings.edited);
                *everything |= findings.is_unreadable || found.len() > FOUND_MAX;
            }
            if Instant::now() >= end {
                break;
            }
        }
        self.has_finished()
    }

    /// Marks the changed items as dirty, and removes the timestamp from the write-intent log.
    fn mark(self, table: &mut DirtySet, on_edits: EditHandler<'_>) -> Vec<DirtyRegionId> {
        let recorded = on_edits(&self.edits.roots);
        let dirty_regions: Vec<DirtyRegionId> = if self.everything {
            vec![DirtyRegionId::EVERYTHING]
        } else {
            self.found.into_iter().map(|item| table.id(item)).collect()
        };
        if !dirty_regions.is_empty() {
            let parts = dirty_regions.len();
            tracing::info!(
                parts,
                "found offline changes: they will be compared with the other node"
            );
        }
        // If this fails, the dirty regions remain in memory. The timestamp also remains in the log,
        // so a crash would cause a new scan.
        let recorded = table.persist(&dirty_regions).map_err(io::Error::other).and(recorded);
        if let Err(error) = recorded.and_then(|()| table.set_known(None).map_err(io::Error::other))
        {
            tracing::error!(%error, "cannot record the offline changes in the state directory");
        }
        dirty_regions
    }
}

/// Returns the items that any process changed after `since`. Returns `None` if `go_on` returns
/// `false`, which stops the scan.
pub(super) fn changed_since(
    places: &ReplicatedDirectories,
    since: FileTime,
    go_on: impl Fn() -> bool,
) -> Option<Vec<DirtyItem>> {
    let known = KnownCopyState { until: since, roots: root_inodes(places) };
    let mut search = OfflineChangeScan::new(places.clone(), known);
    while !search.go_on(SLICE) {
        if !go_on() {
            return None;
        }
    }
    if search.everything {
        return Some(places.tops().map(|directory| DirtyItem::Tree { directory }).collect());
    }
    Some(search.found.into_iter().collect())
}

/// Returns every entry that any process changed after `since`, including the directories whose
/// entries changed. Stops early if `go_on` returns `false`.
pub(super) fn entries_changed_since(
    places: &ReplicatedDirectories,
    since: FileTime,
    go_on: impl Fn() -> bool,
) -> Vec<Location> {
    let known = KnownCopyState { until: since, roots: Vec::new() };
    let (mut changed, mut due) = (Vec::new(), Vec::from_iter(places.tops()));
    while let Some(directory) = due.pop().filter(|_| go_on()) {
        let Ok(dir) = places.open(&directory, OpenFor::Entries) else { continue };
        let has_changed = |name: &[u8]| {
            let stat = rustix::fs::statat(descriptor(&*dir), name, AtFlags::SYMLINK_NOFOLLOW);
            stat.is_ok_and(|stat| known.is_before(&stat))
        };
        for (name, kind) in dir.entries().unwrap_or_default() {
            let (place, is_directory) = (directory.join(&name), kind == InodeKind::Directory);
            if !places.excludes_as(&place, || is_directory) {
                match is_directory {
                    true => due.push(place),
                    false => changed.extend(has_changed(&name).then_some(place)),
                }
            }
        }
        changed.extend(has_changed(b".").then_some(directory));
    }
    changed
}

/// Returns a time that is earlier than the `ctime` of any future change.
pub(super) fn before_now() -> FileTime {
    let mut now = time(ClockId::RealtimeCoarse);
    // Go back a second, because a future change may still get the time of the current clock tick.
    now.seconds -= 1;
    now
}

#[cfg(not(test))]
const fn foreground_limit(_known: &KnownCopyState) -> Duration {
    FOREGROUND_LIMIT
}

/// Returns zero if a test has asked for these directories to be scanned in the background.
#[cfg(test)]
fn foreground_limit(known: &KnownCopyState) -> Duration {
    let impatient = tests::IMPATIENT.lock().expect("no panic");
    if known.roots.iter().any(|root| impatient.contains(root)) {
        Duration::ZERO
    } else {
        FOREGROUND_LIMIT
    }
}

/// A scan for offline changes that runs on a helper thread while the data path works.
pub(super) struct BackgroundSearch(HelperThread<(OfflineChangeScan, bool)>);

impl BackgroundSearch {
    /// If the write-intent log has a timestamp, scans for offline changes and marks them as dirty.
    /// Returns `None` if no scan is needed or the scan has already finished. Call this only after
    /// mounting over the directories, so that no further change can bypass the data path.
    ///
    /// Files that were written after `edits_since` count as edits.
    pub(super) fn begin(
        settings: &VolumeSettings,
        table: &mut DirtySet,
        places: &ReplicatedDirectories,
        waker: &Arc<Waker>,
        edits_since: Option<FileTime>,
        on_edits: EditHandler<'_>,
    ) -> Option<Self> {
        let known = &KnownCopyState::decode(table.known()?)?;
        let foreground_limit = foreground_limit(known);
        let mut search = OfflineChangeScan::new(places.clone(), known.clone());
        search.edits.since = edits_since;
        // The verification finds an out-of-band write that came just before the power cut.
        search.logged = machine_start()
            .and_then(|boot| known.logged_files(table, boot, &settings.detection))
            .filter(|_| verification::owe_run(&settings.state_dir).is_ok());
        if search.go_on(foreground_limit) {
            search.mark(table, on_edits);
            return None;
        }
        let looking = Self(HelperThread::new("havre-look", Arc::clone(waker)));
        looking.go_on(search);
        Some(looking)
    }

    fn go_on(&self, mut search: OfflineChangeScan) {
        self.0.run(move |results| {
            let ended = search.go_on(SLICE);
            // The data path's loop may have exited.
            let _ = results.send((search, ended));
        });
    }

    /// Returns the newly dirty regions if the scan has finished. Otherwise keeps the scan running
    /// and returns `None`.
    pub(super) fn ended(
        &self,
        table: &mut DirtySet,
        on_edits: EditHandler<'_>,
    ) -> Option<Vec<DirtyRegionId>> {
        let (search, ended) = self.0.result()?;
        if ended {
            return Some(search.mark(table, on_edits));
        }
        self.go_on(search);
        None
    }
}
