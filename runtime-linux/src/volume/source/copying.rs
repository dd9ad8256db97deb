//! Copying items beside the application: a helper thread reads and compares, the loop ships.
//!
//! The thread sees the target through a [`StepLink`] whose steps go to the loop, which gives each
//! its place in the stream; answers come back through a channel. The loop takes a step only while
//! the window has room, so a slow target stops the thread. Cancelling closes the channels: the
//! thread's current item ends, nothing is reported.

use std::{
    collections::{HashMap, VecDeque},
    sync::{
        Arc, Mutex, PoisonError,
        mpsc::{Receiver, Sender, SyncSender, channel, sync_channel},
    },
};

use havre_core::{
    replication::{
        intent::MarkId,
        item::{MarkedItem, ResyncStep, StepAnswer},
        source::{ENUMERATE_MAX, ResyncInput, SourceInput},
    },
    status::ResyncProgress,
};

use super::{SourceDataPath, meter::CopyMeter};
use crate::{
    volume::{
        helper::HelperThread,
        place::ReplicatedDirectories,
        resync::{CopyStop, CopyTally, CopyWalk, ItemCopier, StepLink},
    },
    waker::Waker,
};

/// A step of a resynchronisation and its payload, as they travel.
type EncodedStep = (Vec<u8>, Vec<u8>);

/// Steps made and not yet taken by the loop.
const STEPS_MAX: usize = 8;

/// What the thread reports.
pub(in crate::volume) enum CopyingReport {
    Step { item: MarkId, body: Vec<u8>, payload: Vec<u8> },
    Done { item: MarkId, tally: CopyTally },
    Failed { error: String },
    Items { items: Vec<MarkedItem>, last: bool },
    Measured { size: u64 },
}

/// Channels of one round: from its first item until it is cancelled.
struct CopyingRound {
    steps: Receiver<CopyingReport>,
    sender: SyncSender<CopyingReport>,
    answers: Sender<StepAnswer>,
    incoming: Arc<Mutex<Receiver<StepAnswer>>>,
    hinted: bool,
    meter: CopyMeter,
}

impl CopyingRound {
    fn new() -> Self {
        let (sender, steps) = sync_channel(STEPS_MAX);
        let (answers, incoming) = channel();
        Self {
            steps,
            sender,
            answers,
            incoming: Arc::new(Mutex::new(incoming)),
            hinted: false,
            meter: CopyMeter::default(),
        }
    }
}

/// The thread, and what it has made.
pub(super) struct ItemCopying {
    /// Comes before `helper`, so that it is dropped first: dropping the helper waits for its job,
    /// and the job may wait for this end of the channels.
    round: CopyingRound,
    helper: HelperThread<CopyingReport>,
    copier: Arc<Mutex<ItemCopier>>,
    walk: Arc<Mutex<CopyWalk>>,
    waker: Arc<Waker>,
    ready: HashMap<MarkId, VecDeque<EncodedStep>>,
}

struct ChannelLink {
    item: MarkId,
    sender: SyncSender<CopyingReport>,
    answers: Arc<Mutex<Receiver<StepAnswer>>>,
    waker: Arc<Waker>,
}

impl StepLink for ChannelLink {
    fn send(&mut self, step: &ResyncStep, payload: &[u8]) -> Result<(), CopyStop> {
        let report =
            CopyingReport::Step { item: self.item, body: step.encode(), payload: payload.to_vec() };
        self.waker.wake();
        let sent = self.sender.send(report).map_err(|_| CopyStop::Cancelled);
        self.waker.wake();
        sent
    }

    fn ask(&mut self, step: &ResyncStep) -> Result<StepAnswer, CopyStop> {
        self.send(step, &[])?;
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        answers.recv().map_err(|_| CopyStop::Cancelled)
    }
}

impl ItemCopying {
    pub(super) fn new(places: ReplicatedDirectories, waker: &Arc<Waker>) -> Self {
        Self {
            round: CopyingRound::new(),
            helper: HelperThread::new("havre-resync", Arc::clone(waker)),
            walk: Arc::new(Mutex::new(CopyWalk::default())),
            copier: Arc::new(Mutex::new(ItemCopier::new(places))),
            waker: Arc::clone(waker),
            ready: HashMap::new(),
        }
    }

    /// Ends the round without a report.
    pub(super) fn cancel(&mut self) {
        self.round = CopyingRound::new();
        self.ready.clear();
    }

    /// Finds the size of the data before the first item of a full copy is begun.
    pub(super) fn measure(&mut self) {
        let (copier, sender) = (Arc::clone(&self.copier), self.round.sender.clone());
        self.helper.run(move |_| {
            let mut copier = copier.lock().unwrap_or_else(PoisonError::into_inner);
            let _ = sender.send(CopyingReport::Measured { size: CopyWalk::size(copier.places()) });
        });
    }

    pub(super) fn progress(&self, counted: ResyncProgress) -> ResyncProgress {
        self.round.meter.corrected(counted)
    }

    /// Hands the target's answer to the thread.
    pub(super) fn answer(&self, answer: StepAnswer) {
        // A thread that has ended its round wants no answer.
        let _ = self.round.answers.send(answer);
    }

    /// Takes the next step of an item that is to be shipped.
    pub(super) fn step_for(&mut self, item: MarkId) -> Option<(Vec<u8>, Vec<u8>)> {
        let steps = self.ready.get_mut(&item)?;
        let step = steps.pop_front();
        if steps.is_empty() {
            self.ready.remove(&item);
        }
        step
    }

    fn copy(&mut self, id: MarkId, item: MarkedItem, hints: impl FnOnce() -> Vec<ResyncStep>) {
        let hints = if self.round.hinted { Vec::new() } else { hints() };
        self.round.hinted = true;
        let mut link = ChannelLink {
            item: id,
            sender: self.round.sender.clone(),
            answers: Arc::clone(&self.round.incoming),
            waker: Arc::clone(&self.waker),
        };
        let copier = Arc::clone(&self.copier);
        self.helper.run(move |_| {
            let mut copier = copier.lock().unwrap_or_else(PoisonError::into_inner);
            let copied = hints
                .iter()
                .try_for_each(|hint| link.send(hint, &[]))
                .and_then(|()| copier.copy(&item, &mut link));
            let report = match copied {
                Ok(tally) => CopyingReport::Done { item: id, tally },
                Err(CopyStop::Cancelled) => return,
                Err(error) => CopyingReport::Failed { error: error.to_string() },
            };
            // The loop may have cancelled meanwhile.
            let _ = link.sender.send(report);
        });
    }

    pub(super) fn enumerate(&mut self, restart: bool) {
        let (copier, walk) = (Arc::clone(&self.copier), Arc::clone(&self.walk));
        let sender = self.round.sender.clone();
        self.helper.run(move |_| {
            let mut copier = copier.lock().unwrap_or_else(PoisonError::into_inner);
            let mut walk = walk.lock().unwrap_or_else(PoisonError::into_inner);
            if restart {
                *walk = CopyWalk::new(copier.places());
            }
            let report = match walk.next(copier.places(), ENUMERATE_MAX) {
                Ok(items) => {
                    let last = items.len() < ENUMERATE_MAX;
                    CopyingReport::Items { items, last }
                }
                Err(error) => CopyingReport::Failed { error: error.to_string() },
            };
            let _ = sender.send(report);
        });
    }

    pub(super) fn report(&mut self) -> Option<CopyingReport> {
        // Reports of an earlier round cannot arrive: its channel is gone.
        self.round.steps.try_recv().ok()
    }
}

impl SourceDataPath {
    pub(super) fn copy_item(&mut self, id: MarkId) {
        let Some(item) = self.table.item(id).cloned() else {
            let done = ResyncInput::Done { item: id, bytes_compared: 0, bytes_copied: 0 };
            return self.input(SourceInput::Resync(done));
        };
        let table = &self.table;
        self.copying.copy(id, item, || table.hints());
    }

    pub(super) fn copied(&mut self, report: CopyingReport) {
        let input = match report {
            CopyingReport::Step { item, body, payload } => {
                let bytes = u32::try_from(payload.len()).unwrap_or(u32::MAX);
                self.copying.round.meter.unfinished += u64::from(bytes);
                self.copying.ready.entry(item).or_default().push_back((body, payload));
                ResyncInput::Step { item, bytes }
            }
            CopyingReport::Done { item, tally } => {
                self.copying.round.meter.unfinished = 0;
                ResyncInput::Done {
                    item,
                    bytes_compared: tally.compared,
                    bytes_copied: tally.copied,
                }
            }
            CopyingReport::Measured { size } => return self.copying.round.meter.size = Some(size),
            CopyingReport::Failed { error } => ResyncInput::Failed { error },
            CopyingReport::Items { items, last } => {
                let items = items.into_iter().map(|item| self.table.id(item)).collect();
                ResyncInput::Items { items, last }
            }
        };
        self.input(SourceInput::Resync(input));
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, thread, time::Duration};

    use havre_core::replication::record::Location;
    use tempfile::tempdir;

    use super::*;
    use crate::volume::{
        place::{ExcludedEntries, open_root},
        testkit::until,
    };

    #[test]
    fn it_ends_while_the_target_owes_an_answer() {
        let dir = tempdir().expect("tempdir");
        fs::write(dir.path().join("f"), b"text").expect("write");
        let places = ReplicatedDirectories::new([(
            open_root(dir.path()).expect("open"),
            ExcludedEntries::default(),
        )]);
        let waker = Arc::new(Waker::new().expect("a descriptor"));
        let mut copying = ItemCopying::new(places, &waker);
        copying.copy(MarkId(1), MarkedItem::File { file: Location::new(0, *b"f") }, Vec::new);
        until("a report", || copying.report().is_some());
        let (done, ended) = channel();
        thread::spawn(move || {
            drop(copying);
            done.send(()).expect("the test waits");
        });
        ended.recv_timeout(Duration::from_secs(10)).expect("nobody will answer any more");
    }
}
