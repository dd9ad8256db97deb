//! What others changed in the replicated directories while no data path ran.
//!
//! A data path that ends notes until when every change is known. The next one, whatever its role,
//! looks through the copy once for what was changed later, and marks it: by the time of the last
//! status change (`ctime`), which nobody can set. The note goes when the marks are durable, so that
//! a search that was broken off begins anew.

use std::{
    collections::BTreeSet,
    os::unix::fs::MetadataExt as _,
    sync::Arc,
    time::{Duration, Instant},
};

use havre_core::replication::{intent::DirtyRegionId, item::DirtyItem, record::FileTime};
use havre_replication::files::{directories::ReplicatedDirectories, dirty_set::DirtySet};
use havre_runtime::volume::helper::HelperThread;
use rustix::{
    fs::Stat,
    time::{ClockId, clock_gettime},
};

use super::settings::VolumeSettings;
use crate::process::waker::Waker;

mod looking;
#[cfg(test)]
pub(super) mod tests;

use self::looking::{DuePart, look_at};

/// Time for which a start waits for the search; the rest runs beside the data path.
const AT_ONCE: Duration = Duration::from_secs(1);
/// Length of one job of the search: whoever ends the data path waits for it.
const SLICE: Duration = Duration::from_millis(200);
/// Parts that are marked one by one; with more, everything is.
const FOUND_MAX: usize = 16_384;
/// Parts of the copy that are shared out among the threads at once.
const PARTS_MAX: usize = 1_024;
/// Longest wait for the next tick of the clock.
const TICK_MAX: Duration = Duration::from_millis(100);

/// What was known when a data path ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct KnownCopyState {
    /// Every change until then is marked or on both nodes.
    until: FileTime,
    /// Changes up to here may be those of a data path that was killed, which are marked already.
    /// The same moment as `until` if it ended in order.
    own_until: FileTime,
    /// The replicated directories themselves: another one may be under the name by now.
    roots: Vec<u64>,
}

impl KnownCopyState {
    /// The present moment, for [`Self::of`]. Whatever others change after this has returned bears
    /// a later time.
    pub(super) fn now() -> FileTime {
        let now = time(ClockId::Realtime);
        // Files get the time of the last tick.
        let end = Instant::now() + TICK_MAX;
        while time(ClockId::RealtimeCoarse) <= now && Instant::now() < end {
            std::thread::sleep(Duration::from_millis(1));
        }
        now
    }

    /// The present moment, for a note of what is written later.
    pub(super) fn present() -> FileTime {
        time(ClockId::Realtime)
    }

    /// What is known of the directories once nothing is mounted over them any more.
    pub(super) fn of(settings: &VolumeSettings, until: FileTime) -> Self {
        let number = |dir| std::fs::metadata(dir).map_or(0, |about| about.ino());
        let roots = settings.rfs.directories.iter().map(|config| number(&config.dir)).collect();
        Self { until, own_until: until, roots }
    }

    /// The same after a data path that was killed: `until` is the last time that it noted, and it
    /// may have written for up to `seconds` more.
    pub(super) fn of_killed(settings: &VolumeSettings, until: FileTime, seconds: i64) -> Self {
        let mut own_until = FileTime { seconds: until.seconds + seconds, ..until };
        // Nothing that was changed after the machine started can be its own.
        let up = time(ClockId::Boottime).seconds;
        let booted = FileTime { seconds: Self::present().seconds - up, nanoseconds: 0 };
        if booted > until {
            own_until = own_until.min(booted);
        }
        Self { own_until, ..Self::of(settings, until) }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut bytes = self.until.seconds.to_le_bytes().to_vec();
        bytes.extend(self.until.nanoseconds.to_le_bytes());
        bytes.extend(self.roots.iter().flat_map(|root| root.to_le_bytes()));
        bytes
    }

    /// `None`: not the encoding of one.
    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let (seconds, rest) = bytes.split_first_chunk()?;
        let (nanoseconds, rest) = rest.split_first_chunk()?;
        let (seconds, nanoseconds) =
            (i64::from_le_bytes(*seconds), u32::from_le_bytes(*nanoseconds));
        let (roots, []) = rest.as_chunks() else { return None };
        let roots = roots.iter().map(|root| u64::from_le_bytes(*root)).collect();
        let until = FileTime { seconds, nanoseconds };
        Some(Self { until, own_until: until, roots })
    }

    fn is_before(&self, stat: &Stat) -> bool {
        is_later(stat, self.until)
    }

    /// Whether a change that is not known may be our own.
    fn may_be_own(&self, stat: &Stat) -> bool {
        !is_later(stat, self.own_until)
    }
}

fn is_later(stat: &Stat, than: FileTime) -> bool {
    let nanoseconds = u32::try_from(stat.st_ctime_nsec).unwrap_or(0);
    let changed = FileTime { seconds: stat.st_ctime, nanoseconds };
    // Some file systems keep whole seconds.
    changed > than || nanoseconds == 0 && changed.seconds >= than.seconds
}

fn time(clock: ClockId) -> FileTime {
    let now = clock_gettime(clock);
    FileTime { seconds: now.tv_sec, nanoseconds: u32::try_from(now.tv_nsec).unwrap_or(0) }
}

/// The inode numbers of the replicated directories.
fn numbers(places: &ReplicatedDirectories) -> Vec<u64> {
    places
        .roots()
        .map(|dir| rustix::fs::fstat(super::fs::descriptor(dir)).map_or(0, |stat| stat.st_ino))
        .collect()
}

/// The search through one copy.
struct OfflineChangeScan {
    places: ReplicatedDirectories,
    known: KnownCopyState,
    due: Vec<DuePart>,
    found: BTreeSet<DirtyItem>,
    everything: bool,
}

impl OfflineChangeScan {
    fn new(places: ReplicatedDirectories, known: KnownCopyState) -> Self {
        let same = numbers(&places) == known.roots;
        // With a clock that was set back no time says anything.
        let everything = !same || time(ClockId::Realtime) < known.until;
        let due =
            places.tops().map(|place| DuePart::Directory { place, above_changed: false }).collect();
        Self { places, known, due, found: BTreeSet::new(), everything }
    }

    /// Looks on for about so long; says whether it has come to its end.
    fn go_on(&mut self, span: Duration) -> bool {
        let end = Instant::now() + span;
        while !self.everything && !self.due.is_empty() {
            let Self { places, known, due, found, everything } = self;
            let parts = due.split_off(due.len().saturating_sub(PARTS_MAX));
            for findings in look_at(parts, places, known, end) {
                due.extend(findings.due);
                found.extend(findings.changed);
                *everything |= findings.is_unreadable || found.len() > FOUND_MAX;
            }
            if Instant::now() >= end {
                break;
            }
        }
        self.everything || self.due.is_empty()
    }

    /// Marks what was found, and forgets the note.
    fn mark(self, table: &mut DirtySet) -> Vec<DirtyRegionId> {
        let dirty_regions: Vec<DirtyRegionId> = if self.everything {
            vec![DirtyRegionId::EVERYTHING]
        } else {
            self.found.into_iter().map(|item| table.id(item)).collect()
        };
        if !dirty_regions.is_empty() {
            let parts = dirty_regions.len();
            tracing::info!(parts, "changed by others: they will be compared with the other node");
        }
        // If this fails, the marks hold in memory, and after a crash the note makes the search
        // begin anew.
        if let Err(error) = table.persist(&dirty_regions).and_then(|()| table.set_known(None)) {
            tracing::error!(%error, "what others have changed cannot be noted");
        }
        dirty_regions
    }
}

/// What was changed later than `since`, by whomever; `None` if `go_on` has ended the search.
pub(super) fn changed_since(
    places: &ReplicatedDirectories,
    since: FileTime,
    go_on: impl Fn() -> bool,
) -> Option<Vec<DirtyItem>> {
    let known = KnownCopyState { until: since, own_until: since, roots: numbers(places) };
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

/// A moment before every change that is made from now on.
pub(super) fn before_now() -> FileTime {
    let mut now = time(ClockId::RealtimeCoarse);
    // A change may bear the time of the present tick.
    now.seconds -= 1;
    now
}

#[cfg(not(test))]
const fn at_once(_known: &KnownCopyState) -> Duration {
    AT_ONCE
}

/// Tests may have no patience with some directories.
#[cfg(test)]
fn at_once(known: &KnownCopyState) -> Duration {
    let impatient = tests::IMPATIENT.lock().expect("no panic");
    if known.roots.iter().any(|root| impatient.contains(root)) { Duration::ZERO } else { AT_ONCE }
}

/// A search that goes on beside the data path.
pub(super) struct BackgroundSearch(HelperThread<(OfflineChangeScan, bool)>);

impl BackgroundSearch {
    /// Searches for what others have changed, if it is known since when, and marks it. `None`:
    /// nothing is left to search. The directories must be covered by now.
    pub(super) fn begin(
        table: &mut DirtySet,
        places: &ReplicatedDirectories,
        waker: &Arc<Waker>,
    ) -> Option<Self> {
        let known = &KnownCopyState::decode(table.known()?)?;
        let at_once = at_once(known);
        let mut search = OfflineChangeScan::new(places.clone(), known.clone());
        if search.go_on(at_once) {
            search.mark(table);
            return None;
        }
        let looking = Self(HelperThread::new("havre-look", Arc::clone(waker)));
        looking.go_on(search);
        Some(looking)
    }

    fn go_on(&self, mut search: OfflineChangeScan) {
        self.0.run(move |results| {
            let ended = search.go_on(SLICE);
            // The loop may have ended.
            let _ = results.send((search, ended));
        });
    }

    /// At the end of the search: what is marked now.
    pub(super) fn ended(&self, table: &mut DirtySet) -> Option<Vec<DirtyRegionId>> {
        let (search, ended) = self.0.result()?;
        if ended {
            return Some(search.mark(table));
        }
        self.go_on(search);
        None
    }
}
