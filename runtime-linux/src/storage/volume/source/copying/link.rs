//! The channels between the thread that reads for a resynchronisation and the loop. Steps travel in
//! batches: waking a thread costs as much as copying a small file.

use std::sync::{
    Arc, Mutex, MutexGuard, PoisonError,
    mpsc::{Receiver, Sender, SyncSender, channel, sync_channel},
};

use havre_core::replication::{
    intent::DirtyRegionId,
    item::{BLOCK_BYTES, ResyncStep, StepAnswer},
};
use havre_replication::files::{
    geometry::FileGeometry,
    resync::{CopyStop, StepLink},
};

use super::CopyingReport;
use crate::process::waker::Waker;

/// Batches made and not yet taken by the loop.
const BATCHES_MAX: usize = 8;
const STEP_PAYLOAD_BYTES: u64 = FileGeometry::SERVER.payload_bytes();
/// Steps of one batch.
const STEPS_MAX: usize = 256;

/// A step of a resynchronisation and its payload, as they travel.
pub(in crate::storage::volume::source) struct EncodedStep {
    pub(in crate::storage::volume::source) body: Vec<u8>,
    pub(in crate::storage::volume::source) payload: Vec<u8>,
}

/// Memory of long payloads, used again: new memory costs more than filling it. The window bounds
/// how much there is.
#[derive(Clone, Default)]
pub(super) struct PayloadPool(Arc<Mutex<Vec<Vec<u8>>>>);

impl PayloadPool {
    fn lock(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn put(&self, buffer: Vec<u8>) {
        if buffer.capacity() as u64 == STEP_PAYLOAD_BYTES {
            self.lock().push(buffer);
        }
    }

    fn take(&self, len: usize) -> Vec<u8> {
        if (len as u64) < STEP_PAYLOAD_BYTES - BLOCK_BYTES {
            return vec![0; len];
        }
        let used = self.lock().pop();
        let mut buffer = used.unwrap_or_else(|| Vec::with_capacity(STEP_PAYLOAD_BYTES as usize));
        buffer.resize(len, 0);
        buffer
    }
}

/// The thread's end of the channels.
pub(super) struct ChannelLink {
    /// On whose account steps are sent.
    pub(super) item: DirtyRegionId,
    steps: Vec<EncodedStep>,
    bytes: u64,
    passed: u64,
    reports: SyncSender<CopyingReport>,
    answers: Receiver<StepAnswer>,
    pool: PayloadPool,
    waker: Arc<Waker>,
}

impl ChannelLink {
    /// The link, and the loop's ends.
    pub(super) fn new(
        pool: PayloadPool,
        waker: &Arc<Waker>,
    ) -> (Self, Receiver<CopyingReport>, Sender<StepAnswer>) {
        let (reports, taken) = sync_channel(BATCHES_MAX);
        let (given, answers) = channel();
        let (item, steps, waker) = (DirtyRegionId::default(), Vec::new(), Arc::clone(waker));
        (Self { item, steps, bytes: 0, passed: 0, reports, answers, pool, waker }, taken, given)
    }

    /// Hands over the last steps, and how the work ended.
    pub(super) fn conclude(&mut self, report: CopyingReport) -> Result<(), CopyStop> {
        self.hand_over()?;
        self.passed = 0;
        self.report(report)
    }

    fn hand_over(&mut self) -> Result<(), CopyStop> {
        if self.steps.is_empty() {
            return Ok(());
        }
        let (steps, passed) = (std::mem::take(&mut self.steps), std::mem::take(&mut self.passed));
        self.bytes = 0;
        self.report(CopyingReport::Steps { item: self.item, steps, passed })
    }

    fn report(&self, report: CopyingReport) -> Result<(), CopyStop> {
        let sent = self.reports.send(report).map_err(|_| CopyStop::Cancelled);
        self.waker.wake();
        sent
    }
}

impl StepLink for ChannelLink {
    fn send(&mut self, step: &ResyncStep, payload: Vec<u8>) -> Result<(), CopyStop> {
        let body = step.encode();
        self.bytes += (body.len() + payload.len()) as u64;
        self.steps.push(EncodedStep { body, payload });
        // The target shall compare while this thread does.
        let compares = matches!(step, ResyncStep::Compare { digests, .. } if digests.len() > 1);
        if compares || self.bytes >= STEP_PAYLOAD_BYTES || self.steps.len() >= STEPS_MAX {
            return self.hand_over();
        }
        Ok(())
    }

    fn answer(&mut self) -> Result<StepAnswer, CopyStop> {
        if let Ok(answer) = self.answers.try_recv() {
            return Ok(answer);
        }
        self.hand_over()?;
        self.answers.recv().map_err(|_| CopyStop::Cancelled)
    }

    fn buffer(&mut self, len: usize) -> Vec<u8> {
        self.pool.take(len)
    }

    fn passed(&mut self, bytes: u64) {
        self.passed += bytes;
    }
}
