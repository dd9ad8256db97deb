//! Runs the source's side of a resync while the application works. A helper thread reads and
//! compares the dirty items, and produces steps for the target to execute. The data path's loop
//! sends these steps.
//!
//! The steps reach the loop in batches (`copying/link.rs`), and the loop gives each step its
//! position in the stream. The loop takes a batch only while the send window has space and the
//! resync is not throttled. A slow target therefore stalls the helper thread. To cancel a resync,
//! the loop closes the channels. The thread then stops without a report.

use std::sync::{
    Arc, Mutex, PoisonError,
    mpsc::{Receiver, Sender},
};

use havre_core::{
    replication::{
        intent::DirtyRegionId,
        item::{ResyncStep, StepAnswer},
        quarantine::CopySize,
        source::{ResyncInput, SourceInput},
        stream::{STREAM_PROTOCOL, ToTarget},
    },
    status::ResyncProgress,
    time::Instant,
};
use havre_replication::{
    driver::{SourceDriver as _, SourceLink as _},
    files::{
        directories::ReplicatedDirectories,
        history::{ChangeCounter, CopyRequest},
        resync::{CopyStop, CopyTally, ResyncSource, copy_size},
    },
};
use havre_runtime::volume::helper::HelperThread;

use self::link::{ChannelLink, EncodedStep, PayloadPool};
use super::{SourceDataPath, meter::CopyMeter, yielding::CopyYield};
use crate::{daemon::clock, process::waker::Waker, storage::volume::quarantined::directory_sizes};

mod link;

/// A report from the helper thread.
enum CopyingReport {
    /// A batch of steps. `passed` is the number of bytes processed since the last report.
    Steps {
        item: DirtyRegionId,
        steps: Vec<EncodedStep>,
        passed: u64,
    },
    Done {
        items: Vec<DirtyRegionId>,
        tally: CopyTally,
    },
    Failed {
        error: String,
    },
}

/// The state of one round. A round is one resync, from its first item until it finishes or is
/// cancelled.
struct CopyingRound {
    reports: Receiver<CopyingReport>,
    answers: Sender<StepAnswer>,
    worker: Arc<Mutex<(ResyncSource, ChannelLink)>>,
    pool: PayloadPool,
    /// Items that the state machine has requested, and that the helper thread has not received yet.
    due: Vec<(DirtyRegionId, CopyRequest)>,
    hinted: bool,
    meter: CopyMeter,
    /// The directory sizes that the target has requested. `None` until they have been measured.
    sizes: Arc<Mutex<Option<Vec<CopySize>>>>,
}

impl CopyingRound {
    fn new(source: ResyncSource, waker: &Arc<Waker>) -> Self {
        let pool = PayloadPool::default();
        let (link, reports, answers) = ChannelLink::new(pool.clone(), waker);
        let worker = Arc::new(Mutex::new((source, link)));
        let meter = CopyMeter::default();
        let sizes = Arc::default();
        Self { reports, answers, worker, pool, due: Vec::new(), hinted: false, meter, sizes }
    }
}

/// The helper threads of a resync, and their output.
pub(super) struct ItemCopying {
    /// This field is declared before the threads so that it is dropped first. Dropping a helper
    /// thread waits for the thread's job, and that job may be blocked on the round's channels.
    round: CopyingRound,
    reader: HelperThread<()>,
    measurer: HelperThread<()>,
    places: ReplicatedDirectories,
    waker: Arc<Waker>,
    changes: ChangeCounter,
    /// The stream protocol version for the next round.
    pub(super) protocol: u16,
    yielding: CopyYield,
    pub(super) paused_until: Option<Instant>,
    /// The step that is currently being submitted to the state machine.
    pub(super) step: Option<EncodedStep>,
}

impl ItemCopying {
    pub(super) fn new(
        places: ReplicatedDirectories,
        changes: ChangeCounter,
        waker: &Arc<Waker>,
    ) -> Self {
        Self {
            round: CopyingRound::new(
                ResyncSource::new(places.clone(), changes.clone(), STREAM_PROTOCOL),
                waker,
            ),
            reader: HelperThread::new("havre-resync", Arc::clone(waker)),
            measurer: HelperThread::new("havre-measure", Arc::clone(waker)),
            places,
            waker: Arc::clone(waker),
            changes,
            protocol: STREAM_PROTOCOL,
            yielding: CopyYield::default(),
            paused_until: None,
            step: None,
        }
    }

    pub(super) fn command(&mut self, item: DirtyRegionId, command: CopyRequest) {
        self.round.due.push((item, command));
    }

    /// Measures the total size of the data in the background, to show the progress of a full
    /// resync.
    pub(super) fn measure(&mut self) {
        let size = Arc::downgrade(self.round.meter.size.insert(Arc::default()));
        let mut places = self.places.clone();
        self.measurer.run(move |_| {
            let bytes = copy_size(&mut places, || size.strong_count() > 0);
            if let (Some(bytes), Some(size)) = (bytes, size.upgrade()) {
                size.get_or_init(|| bytes);
            }
        });
    }

    /// Measures each directory. The target uses the sizes to decide whether its copy may be
    /// replaced.
    pub(super) fn measure_directories(&self) {
        let (answer, mut places) = (Arc::clone(&self.round.sizes), self.places.clone());
        self.measurer.run(move |_| {
            let sizes = directory_sizes(&mut places);
            *answer.lock().unwrap_or_else(PoisonError::into_inner) = Some(sizes);
        });
    }

    pub(super) fn progress(&self, counted: ResyncProgress) -> ResyncProgress {
        self.round.meter.corrected(counted)
    }

    /// Passes the target's reply to the helper thread.
    pub(super) fn answer(&self, answer: StepAnswer) {
        // If the thread has finished its round, the reply is no longer needed.
        let _ = self.round.answers.send(answer);
    }

    /// Returns a payload buffer to the pool.
    pub(super) fn give_back(&self, buffer: Vec<u8>) {
        if self.round.hinted {
            self.round.pool.put(buffer);
        }
    }

    /// Gives all requested items to the helper thread in one job. The thread can then send requests
    /// about one item while the target works on another.
    fn dispatch(&mut self, hints: impl FnOnce() -> Vec<ResyncStep>) {
        let (items, commands): (Vec<_>, Vec<_>) = self.round.due.drain(..).unzip();
        let Some(first) = items.first().copied() else { return };
        let hints = if self.round.hinted { Vec::new() } else { hints() };
        self.round.hinted = true;
        let worker = Arc::downgrade(&self.round.worker);
        self.reader.run(move |_| {
            let Some(worker) = worker.upgrade() else { return };
            let (copier, link) = &mut *worker.lock().unwrap_or_else(PoisonError::into_inner);
            link.item = first;
            let copied = copier.hint(&hints, link).and_then(|()| copier.copy(&commands, link));
            // The loop may have cancelled the resync in the meantime.
            let _ = link.conclude(match copied {
                Ok(tally) => CopyingReport::Done { items, tally },
                Err(CopyStop::Cancelled) => return,
                Err(error) => CopyingReport::Failed { error: error.to_string() },
            });
        });
    }
}

impl SourceDataPath {
    /// Ends the round without a report, and frees its memory.
    pub(super) fn end_round(&mut self) {
        let ItemCopying { round, places, changes, protocol, waker, .. } = &mut self.copying;
        *round =
            CopyingRound::new(ResyncSource::new(places.clone(), changes.clone(), *protocol), waker);
        self.files.history.discard();
    }

    /// Records that the application has made requests.
    pub(super) fn note_served(&mut self, requests: u32) {
        if self.state.machine.is_in_first_pass() {
            self.copying.yielding.served(clock::now(), requests);
        }
    }

    /// Returns when the current pause of the resync ends. The resync pauses to respect its
    /// bandwidth limit, or to yield to the application.
    fn copy_pause(&mut self, now: Instant) -> Option<Instant> {
        let capped = Some(self.state.machine.copy_resumes_at()).filter(|until| *until > now);
        let yields = self.state.machine.is_in_first_pass();
        capped.max(yields.then(|| self.copying.yielding.pause(now)).flatten())
    }

    /// Handles at most one report from the helper thread, so that the application is served between
    /// reports.
    pub(super) fn take_copied(&mut self, now: Instant) -> bool {
        // This call only propagates a panic of the helper thread. The thread's reports arrive
        // through the round's channel instead.
        self.copying.reader.result();
        let sizes = self.copying.round.sizes.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(sizes) = sizes {
            self.cork.pull();
            self.shipping.send(&ToTarget::Sizes(sizes), &mut self.peer);
            return true;
        }
        // To pause the resync, leave the reports in the channel, which stalls the helper thread. An
        // acknowledgement or the deadline will wake this loop again.
        self.copying.paused_until = self.copy_pause(now);
        let may = self.state.machine.has_room(now) && self.copying.paused_until.is_none();
        let report = may.then(|| self.copying.round.reports.try_recv().ok()).flatten();
        let active = report.is_some();
        match report {
            Some(CopyingReport::Steps { item, steps, passed }) => {
                self.copying.round.meter.passed += passed;
                steps.into_iter().for_each(|step| self.take_step(item, step));
            }
            Some(CopyingReport::Done { items, tally }) => self.take_done(&items, tally),
            Some(CopyingReport::Failed { error }) => {
                // The secondary would otherwise report only that the connection has ended.
                let reason = format!("the primary cannot send its copy: {error}");
                self.link().send(&ToTarget::Refused { reason });
                self.input(SourceInput::Resync(ResyncInput::Failed { error }));
            }
            None => {}
        }
        active
    }

    /// Starts copying the items that were requested in this turn.
    pub(super) fn start_copies(&mut self) {
        let table = &self.files.dirty;
        self.copying.dispatch(|| table.hints());
    }

    fn take_step(&mut self, item: DirtyRegionId, step: EncodedStep) {
        let bytes = u32::try_from(step.payload.len()).unwrap_or(u32::MAX);
        self.copying.round.meter.sent += u64::from(bytes);
        self.copying.step = Some(step);
        self.input(SourceInput::Resync(ResyncInput::Step { item, bytes }));
    }

    fn take_done(&mut self, items: &[DirtyRegionId], mut tally: CopyTally) {
        (self.copying.round.meter.passed, self.copying.round.meter.sent) = (0, 0);
        for item in items.iter().copied() {
            // The state machine needs only the totals, so the first item carries them all.
            let CopyTally { compared: bytes_compared, copied: bytes_copied } =
                std::mem::take(&mut tally);
            let done = ResyncInput::Done { item, bytes_compared, bytes_copied };
            self.feed(SourceInput::Resync(done));
        }
        self.run();
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, sync::mpsc::channel, thread, time::Duration};

    use havre_core::replication::{item::DirtyItem, record::Location};
    use havre_replication::files::exclusions::ExcludedEntries;
    use tempfile::tempdir;

    use super::*;
    use crate::storage::volume::{fs::root_handle, testkit::until};

    #[test]
    fn dropping_does_not_wait_for_a_reply_from_the_target() {
        let dir = tempdir().expect("tempdir");
        fs::write(dir.path().join("f"), b"text").expect("write");
        let places = ReplicatedDirectories::new([(
            root_handle(dir.path()).expect("open"),
            ExcludedEntries::default(),
        )]);
        let waker = Arc::new(Waker::new().expect("a descriptor"));
        let mut copying = ItemCopying::new(places, ChangeCounter::default(), &waker);
        let file = DirtyItem::File { file: Location::new(0, *b"f") };
        copying.round.due.push((DirtyRegionId(1), file.into()));
        copying.dispatch(Vec::new);
        until("a report", || copying.round.reports.try_recv().is_ok());
        let (done, ended) = channel();
        thread::spawn(move || {
            drop(copying);
            done.send(()).expect("the test waits");
        });
        ended.recv_timeout(Duration::from_secs(10)).expect("the drop does not wait for a reply");
    }
}
