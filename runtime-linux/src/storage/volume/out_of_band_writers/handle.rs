//! Starts and stops the detection thread, and passes its reports to the data path.

use std::{
    collections::BTreeSet,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, RecvTimeoutError, Sender, TryRecvError, channel},
    },
    time::{Duration, Instant},
};

use havre_core::replication::record::FileTime;
use havre_replication::files::{directories::ReplicatedDirectories, dirty_set::DirtySet};

use super::{ForeignWriterReport, ForeignWriterSearch, SharedAnchors, scans::PROCESS_TIMEOUT};
use crate::{
    process::waker::Waker,
    storage::{
        descriptor_store::DescriptorStoreClient,
        volume::{
            elsewhere::{self, CoveringHalt},
            offline_changes::KnownCopyState,
            settings::{DetectionTiming, VolumeSettings},
            users::OwnProcesses,
        },
    },
};

/// How long to wait for the thread's last findings, and for its exit. The waits are limited because
/// the thread may be blocked on a hung file system.
const CATCH_UP_MAX: Duration = PROCESS_TIMEOUT.saturating_mul(2);
/// The thread limits its own waits for other programs. So only the data disk or the path to it can
/// delay a report for this long, and a takeover needs both.
const TAKEOVER_MAX: Duration = Duration::from_mins(2);
const END_MAX: Duration = Duration::from_millis(200);

/// The role of the data path whose directories are watched.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::storage::volume) enum WatchedRole {
    Source,
    /// A source that has inherited mounts, and with them the kernel's cache. The earlier daemon may
    /// have missed the out-of-band writes after `undetected_since`.
    ResumedSource {
        undetected_since: FileTime,
    },
    Target,
}

/// The data path's handle to the thread that detects out-of-band writers.
#[derive(Debug)]
pub(in crate::storage::volume) struct ForeignWriters {
    reports: Receiver<ForeignWriterReport>,
    halt: Arc<CoveringHalt>,
    waiters: Sender<()>,
    /// The number of calls of [`catch_up`](Self::catch_up) that the thread has not answered.
    unanswered: usize,
    /// When the wait for those answers ends.
    catch_up_until: Instant,
    /// Whether the copy counts as changed if that wait ends without the answers.
    needs_answers: bool,
    last_round: Arc<Mutex<FileTime>>,
    /// The number of replicated directories.
    roots: usize,
    /// The directories with out-of-band writes that no resync has compared yet.
    uncompared: BTreeSet<u8>,
    busy: bool,
    /// The deadline for the first report.
    first_until: Option<Instant>,
    anchors: SharedAnchors,
    is_limited: Arc<AtomicBool>,
    timing: DetectionTiming,
}

impl ForeignWriters {
    /// Starts detection. Call this after the directories have been mounted over. Detection runs
    /// only inside a daemon, so it is disabled if `settings` names no descriptor store.
    /// The previous role has accounted for all changes up to `watched_until`, including its own.
    pub(in crate::storage::volume) fn begin(
        settings: &VolumeSettings,
        places: &ReplicatedDirectories,
        waker: &Arc<Waker>,
        role: WatchedRole,
        watched_until: Option<FileTime>,
    ) -> Self {
        let serves = role != WatchedRole::Target;
        let (sender, reports) = channel();
        let failures = sender.clone();
        let mut search = ForeignWriterSearch::new(serves, settings, places, waker, sender);
        search.unwatched_since = watched_until.into_iter().fold(search.unwatched_since, Ord::max);
        let (halt, anchors) = (Arc::clone(&search.halt), SharedAnchors::default());
        let (shared, is_limited) = (Arc::clone(&anchors), Arc::clone(&search.is_limited));
        let last_round = Arc::clone(&search.last_round);
        let (mut busy, (waiters, waiting)) = (false, channel());
        if let Some(descriptor_store) = settings.descriptor_store.clone() {
            busy = true;
            let name = "havre-strangers"; // Stored name.
            let thread = std::thread::Builder::new().name(name.to_owned());
            if let Err(error) = thread.spawn(move || {
                // Connect on this thread, so that an unresponsive store cannot block the data path.
                let descriptor_store = DescriptorStoreClient::connect(&descriptor_store).ok();
                search.own = OwnProcesses::with_descriptor_store(
                    descriptor_store.and_then(|descriptor_store| descriptor_store.pid()),
                );
                search.run(&shared, role, &waiting);
            }) {
                let text = format!(
                    "cannot start the thread that detects out-of-band writers ({error}): raise the \
                     limit on processes, and restart the module"
                );
                let _ =
                    failures.send(ForeignWriterReport::Present { text: Some(text), busy: true });
            }
        }
        let first_until = Some(Instant::now() + settings.detection.first_report_max);
        Self {
            reports,
            halt,
            waiters,
            unanswered: 0,
            catch_up_until: Instant::now(),
            needs_answers: false,
            last_round,
            roots: settings.rfs.directories.len(),
            uncompared: BTreeSet::new(),
            busy,
            first_until,
            anchors,
            is_limited,
            timing: settings.detection,
        }
    }

    /// Returns how often the copies must be verified, if out-of-band writes can go undetected.
    pub(in crate::storage::volume) fn verify_period(&self) -> Option<Duration> {
        self.is_limited.load(Ordering::Relaxed).then_some(self.timing.verify_period)
    }

    /// Returns `true` if the copies must not be compared now. Also returns `true` while the data
    /// path is waiting for the thread's first report.
    pub(in crate::storage::volume) fn busy(&self) -> bool {
        self.busy && self.first_until.is_none_or(|until| until > Instant::now())
    }

    /// Asks for a report of the writes so far. Call this before the roles change, because the
    /// thread otherwise looks only once a second.
    pub(in crate::storage::volume) fn catch_up(&mut self) {
        // Before the first report, the copies are not in sync anyway.
        if self.first_until.is_none() && self.waiters.send(()).is_ok() {
            if self.unanswered == 0 {
                (self.catch_up_until, self.needs_answers) = (Instant::now() + CATCH_UP_MAX, false);
            }
            self.unanswered += 1;
            self.halt.nudge();
        }
    }

    /// Works like [`catch_up`](Self::catch_up), but the report cannot be left to the next data
    /// path, whose resync would carry the writes to the good copy.
    pub(in crate::storage::volume) fn catch_up_for_takeover(&mut self) {
        self.catch_up();
        (self.catch_up_until, self.needs_answers) = (Instant::now() + TAKEOVER_MAX, true);
    }

    /// Returns how much longer to wait for that report, if at all. A hung thread must not prevent
    /// a stop, and the next data path searches for what the thread has missed.
    pub(in crate::storage::volume) fn catch_up_rest(&self) -> Option<Duration> {
        let rest = self.catch_up_until.saturating_duration_since(Instant::now());
        (self.unanswered > 0 && (self.needs_answers || !rest.is_zero())).then_some(rest)
    }

    pub(in crate::storage::volume) fn note_resynchronised(&mut self) {
        self.uncompared.clear();
    }

    /// Returns the reports that have arrived, without repetitions. A lasting writer causes reports
    /// without end, so handling them one by one could keep the data path from all other work.
    pub(in crate::storage::volume) fn take_reports(&mut self) -> Vec<ForeignWriterReport> {
        let mut reports = Vec::new();
        loop {
            match self.reports.try_recv() {
                Ok(report) => {
                    self.note(&report);
                    merge(&mut reports, report);
                }
                Err(TryRecvError::Empty) if self.catch_up_rest() == Some(Duration::ZERO) => {
                    self.needs_answers = false;
                    let reason = "the check for out-of-band writes has not ended, so this copy may \
                        have been changed: check the data disk";
                    let (items, reason) = (Vec::new(), reason.to_owned());
                    reports.push(ForeignWriterReport::Written { items, reason });
                }
                Err(TryRecvError::Empty) => return reports,
                Err(TryRecvError::Disconnected) => {
                    self.unanswered = 0;
                    return reports;
                }
            }
        }
    }

    fn note(&mut self, report: &ForeignWriterReport) {
        match report {
            ForeignWriterReport::Outdated { .. } => return,
            ForeignWriterReport::CaughtUp => return self.unanswered -= 1,
            ForeignWriterReport::Written { items, .. } => {
                self.uncompared.extend(items.iter().map(|item| item.place().root));
            }
            ForeignWriterReport::Displaced { .. } | ForeignWriterReport::Present { .. } => {}
        }
        self.busy = !matches!(report, ForeignWriterReport::Present { busy: false, .. });
        self.first_until = None;
    }

    /// Waits for one report, and marks its writes as dirty.
    fn record_next(
        &mut self,
        until: Instant,
        table: &mut DirtySet,
    ) -> Result<(), RecvTimeoutError> {
        let report = self.reports.recv_timeout(until.saturating_duration_since(Instant::now()))?;
        self.note(&report);
        if let ForeignWriterReport::Written { items, reason } = report {
            tracing::warn!(reason, "the role has ended with writes that were not replicated");
            let regions: Vec<_> = items.into_iter().map(|item| table.id(item)).collect();
            if let Err(error) = table.persist(&regions) {
                tracing::error!(%error, "cannot record out-of-band writes in the write-intent log");
            }
        }
        Ok(())
    }

    /// Stops detection, and marks the last reported writes as dirty. No more paths are covered
    /// after this call, and the thread soon closes all its descriptors. Also unmounts Havre's
    /// mounts that are no longer at their configured paths, because the caller would not find them.
    ///
    /// Returns the numbers of the directories whose out-of-band writes the peer may lack.
    pub(in crate::storage::volume) fn end(mut self, table: &mut DirtySet) -> BTreeSet<u8> {
        let until = self.catch_up_until.min(Instant::now() + CATCH_UP_MAX);
        while self.catch_up_rest().is_some() && self.record_next(until, table).is_ok() {}
        if self.unanswered > 0 {
            self.uncompared.extend((0..=u8::MAX).take(self.roots));
        }
        self.halt.halt();
        for mount in self.anchors.get().into_iter().flatten().filter_map(|it| it.stray_mount()) {
            if let Err(error) = elsewhere::unmount(&mount) {
                tracing::warn!(place = %mount.display(), %error, "cannot unmount this path");
            }
        }
        let until = Instant::now() + END_MAX;
        loop {
            match self.record_next(until, table) {
                Ok(()) => {}
                Err(RecvTimeoutError::Disconnected) => return std::mem::take(&mut self.uncompared),
                Err(RecvTimeoutError::Timeout) => break,
            }
        }
        // The last report is missing, so the next data path must search for recent changes.
        let last_round = *self.last_round.lock().unwrap_or_else(PoisonError::into_inner);
        let known = KnownCopyState::of_killed(last_round, &self.timing).encode();
        if table.known().is_none()
            && let Err(error) = table.set_known(Some(known))
        {
            tracing::error!(%error, "cannot record the shutdown time in the write-intent log");
        }
        std::mem::take(&mut self.uncompared)
    }
}

impl Drop for ForeignWriters {
    fn drop(&mut self) {
        self.halt.halt();
    }
}

fn merge(reports: &mut Vec<ForeignWriterReport>, report: ForeignWriterReport) {
    use ForeignWriterReport::Outdated;
    match (reports.iter_mut().find(|it| matches!(it, Outdated { .. })), report) {
        (Some(Outdated { places }), Outdated { places: more }) => places.extend(more),
        (_, report) => {
            // Keep the later one, because the last report decides whether a target is admitted.
            reports.retain(|earlier| *earlier != report);
            reports.push(report);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use havre_core::{
        config::module::{BarrierAcknowledgement, WriteMode},
        replication::record::Location,
    };

    use super::{ForeignWriterReport::*, *};
    use crate::storage::volume::testkit::pair::Pair;

    #[test]
    fn a_hung_thread_is_given_up_and_the_next_data_path_searches_from_its_last_round() {
        let node = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back).target;
        let (places, waker) = (ReplicatedDirectories::new([]), Waker::new().expect("a waker"));
        let mut handle = ForeignWriters::begin(
            &node.settings,
            &places,
            &Arc::new(waker),
            WatchedRole::Target,
            None,
        );
        let ((_sender, reports), (waiters, _waiting)) = (channel(), channel());
        (handle.reports, handle.waiters, handle.first_until) = (reports, waiters, None);
        let hung_since = FileTime { seconds: 1_000, nanoseconds: 0 };
        handle.last_round = Arc::new(Mutex::new(hung_since));
        handle.catch_up();
        assert!(handle.catch_up_rest().is_some());
        handle.catch_up_until -= CATCH_UP_MAX;
        handle.catch_up();
        assert_eq!((handle.take_reports(), handle.catch_up_rest()), (vec![], None));
        handle.catch_up_for_takeover();
        handle.catch_up_until -= TAKEOVER_MAX;
        assert!(handle.catch_up_rest().is_some(), "the sync must not precede the verdict");
        assert_matches!(handle.take_reports()[..], [Written { .. }]);
        assert_eq!(handle.catch_up_rest(), None);
        let mut table = node.settings.open_dirty_set().expect("a log");
        assert_eq!(handle.end(&mut table), [0].into());
        let known = table.known().and_then(KnownCopyState::decode).expect("a time");
        assert!(known.until() <= hung_since);
    }

    #[test]
    fn the_end_of_writes_is_reported_even_if_the_thread_has_stalled_since_their_report() {
        let mut node = Pair::new(BarrierAcknowledgement::Received, WriteMode::Back).target;
        node.settings.detection.quiet = Duration::ZERO;
        let (places, waker) = (ReplicatedDirectories::new([]), Waker::new().expect("a waker"));
        let (sender, reports) = channel();
        let mut search =
            ForeignWriterSearch::new(false, &node.settings, &places, &Arc::new(waker), sender);
        search.present();
        let files = [(0, "table".into())].into();
        search.send_writes(&super::super::ObservedWrites { files, ..Default::default() });
        search.present();
        assert_matches!(reports.try_iter().last(), Some(Present { busy: false, .. }));
    }

    #[test]
    fn the_reports_of_a_lasting_writer_do_not_pile_up() {
        let place = |name: u8| Location::new(0, [name]);
        let written = Written { items: Vec::new(), reason: "a loop device".into() };
        let (quiet, mut reports) = (Present { text: None, busy: false }, Vec::new());
        for name in *b"abab" {
            for report in
                [Outdated { places: [place(name)].into() }, written.clone(), quiet.clone()]
            {
                merge(&mut reports, report);
            }
        }
        merge(&mut reports, written.clone());
        assert_eq!(reports, [Outdated { places: b"ab".map(place).into() }, quiet, written]);
    }
}
