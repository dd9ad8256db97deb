//! The channels between the data path's loop and the thread that reads files for a resync. Steps
//! are sent in batches, because waking a thread costs as much as copying a small file.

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

/// The maximum number of batches that wait for the loop.
const BATCHES_MAX: usize = 8;
const STEP_PAYLOAD_BYTES: u64 = FileGeometry::SERVER.payload_bytes();
/// The maximum number of steps in one batch.
const STEPS_MAX: usize = 256;

/// An encoded resync step and its payload.
pub(in crate::storage::volume::source) struct EncodedStep {
    pub(in crate::storage::volume::source) body: Vec<u8>,
    pub(in crate::storage::volume::source) payload: Vec<u8>,
}

/// A pool of large payload buffers, because allocating a buffer costs more than filling it. The
/// send window bounds the size of the pool.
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

/// The reading thread's end of the channels.
pub(super) struct ChannelLink {
    /// The dirty item that the steps are reported for.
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
    /// Returns the link, and the loop's ends of the two channels.
    pub(super) fn new(
        pool: PayloadPool,
        waker: &Arc<Waker>,
    ) -> (Self, Receiver<CopyingReport>, Sender<StepAnswer>) {
        let (reports, taken) = sync_channel(BATCHES_MAX);
        let (given, answers) = channel();
        let (item, steps, waker) = (DirtyRegionId::default(), Vec::new(), Arc::clone(waker));
        (Self { item, steps, bytes: 0, passed: 0, reports, answers, pool, waker }, taken, given)
    }

    /// Sends the remaining steps, followed by the final report.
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
        // Send digests immediately, so that the target compares in parallel with this thread.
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
