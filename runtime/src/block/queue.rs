//! Jobs for the disk: several at once on threads of their own, those that meet one after the other.
//!
//! Changes of the same blocks end in the order in which they were given, so both copies get the
//! same. A single short job is done by the loop itself while the disk is fast (`volume::pace`).

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Condvar, Mutex},
    thread::JoinHandle,
    time::Duration,
};

use havre_core::time::Instant;

use super::{
    BlockBuffer, DiskExtent, TRANSFER_BYTES_MAX,
    disks::ModuleDisks,
    image::lock,
    label::ImageUse,
    waker::LoopWaker,
    work::{ChangedPart, DiskWork},
};
use crate::volume::pace::SyncPace;

const WORKERS: usize = 8;
/// Room that is made at the start: more than requests, copies and marks need together.
const JOBS_MAX: usize = 128;
/// An image that is put back from a backup older than this is recognised.
const EDITION_PERIOD: Duration = Duration::from_secs(5);

/// `P` tells the role what the job was for.
pub(super) struct ImageJob<P> {
    /// `None`: nothing waits for it.
    pub(super) purpose: Option<P>,
    pub(super) work: DiskWork,
    pub(super) buffer: BlockBuffer,
    pub(super) result: io::Result<()>,
}

struct SharedJobs<P> {
    /// `None`: the workers shall end.
    due: Mutex<Option<VecDeque<ImageJob<P>>>>,
    more: Condvar,
    done: Mutex<VecDeque<ImageJob<P>>>,
    disks: Arc<ModuleDisks>,
    waker: Arc<LoopWaker>,
}

/// When it is dropped, the jobs under way end first.
pub(super) struct DiskQueue<P> {
    shared: Arc<SharedJobs<P>>,
    waiting: VecDeque<ImageJob<P>>,
    /// Of each job that has begun and was not taken back.
    running: Vec<ChangedPart>,
    workers: Vec<JoinHandle<()>>,
    pace: SyncPace,
    edition_at: Instant,
    /// Since the last edition.
    is_changed: bool,
    /// The last period ended without a new edition, so a backup of any age may pass for current.
    is_paused: bool,
}

impl<P: Send + 'static> DiskQueue<P> {
    pub(super) fn start(disks: ModuleDisks, waker: &Arc<LoopWaker>) -> io::Result<Self> {
        let disks = Arc::new(disks);
        let jobs = || VecDeque::with_capacity(JOBS_MAX);
        let (due, done, waker) = (Mutex::new(Some(jobs())), Mutex::new(jobs()), Arc::clone(waker));
        let mut queue = Self {
            shared: Arc::new(SharedJobs { due, more: Condvar::new(), done, disks, waker }),
            waiting: jobs(),
            running: Vec::with_capacity(JOBS_MAX),
            workers: Vec::new(),
            pace: SyncPace::default(),
            edition_at: Instant::ZERO,
            is_changed: false,
            is_paused: true,
        };
        for _ in 0..WORKERS {
            let (shared, scratch) =
                (Arc::clone(&queue.shared), BlockBuffer::new(TRANSFER_BYTES_MAX));
            let thread = std::thread::Builder::new().name("havre-disk".into());
            queue.workers.push(thread.spawn(move || shared.work(scratch))?);
        }
        Ok(queue)
    }

    pub(super) fn disks(&self) -> &Arc<ModuleDisks> {
        &self.shared.disks
    }

    pub(super) fn push(&mut self, purpose: Option<P>, work: DiskWork, buffer: BlockBuffer) {
        if matches!(work.changes(), ChangedPart::Blocks(_)) && std::mem::take(&mut self.is_paused) {
            self.push(None, DiskWork::RenewLabelsFirst, BlockBuffer::default());
        }
        self.waiting.push_back(ImageJob { purpose, work, buffer, result: Ok(()) });
    }

    /// Whether the blocks are a hole that no job is about to change, or has just made.
    pub(super) fn is_settled_hole(&self, extent: DiskExtent) -> bool {
        let waiting = self.waiting.iter().map(|job| job.work.changes());
        let mut parts = self.running.iter().copied().chain(waiting);
        !parts.any(|part| part.meets(ChangedPart::Blocks(extent)))
            && self.disks().image(extent.disk).is_hole(extent)
    }

    /// Begins the jobs whose turn it is.
    pub(super) fn dispatch(&mut self, now: Instant) {
        if self.edition_at <= now {
            self.edition_at = now + EDITION_PERIOD;
            if !self.running.contains(&ChangedPart::Labels) {
                let is_changed = std::mem::take(&mut self.is_changed);
                self.is_paused = !is_changed;
                let work = if is_changed { DiskWork::RenewLabels } else { DiskWork::CheckLabels };
                self.push(None, work, BlockBuffer::default());
            }
        }
        while let Some(mut job) = self
            .waiting
            .pop_front_if(|job| !self.running.iter().any(|part| part.meets(job.work.changes())))
        {
            let is_alone = self.waiting.is_empty() && self.running.is_empty();
            self.running.push(job.work.changes());
            self.is_changed |= matches!(job.work.changes(), ChangedPart::Blocks(_));
            if is_alone && job.work.is_short() && self.pace.allows() {
                let begun = std::time::Instant::now();
                job.result = job.work.perform(self.disks(), &mut job.buffer, &mut []);
                self.pace.took(begun.elapsed());
                lock(&self.shared.done).push_back(job);
            } else {
                lock(&self.shared.due).as_mut().expect("it is not dropped").push_back(job);
                self.shared.more.notify_one();
            }
        }
    }

    pub(super) fn take_done(&mut self) -> Option<ImageJob<P>> {
        let job = lock(&self.shared.done).pop_front()?;
        let index = self.running.iter().position(|part| *part == job.work.changes());
        self.running.swap_remove(index.expect("it had begun"));
        Some(job)
    }

    pub(super) const fn deadline(&self) -> Instant {
        self.edition_at
    }
}

impl<P> SharedJobs<P> {
    fn work(&self, mut scratch: BlockBuffer) {
        while let Some(mut job) = self.next() {
            job.result = job.work.perform(&self.disks, &mut job.buffer, &mut scratch);
            lock(&self.done).push_back(job);
            self.waker.wake();
        }
    }

    fn next(&self) -> Option<ImageJob<P>> {
        let is_idle = |due: &mut Option<VecDeque<_>>| due.as_ref().is_some_and(VecDeque::is_empty);
        self.more.wait_while(lock(&self.due), is_idle).ok()?.as_mut()?.pop_front()
    }
}

impl<P> Drop for DiskQueue<P> {
    fn drop(&mut self) {
        let due = lock(&self.shared.due).take().unwrap_or_default();
        self.shared.more.notify_all();
        self.workers.drain(..).for_each(|worker| drop(worker.join()));
        // Marks that a clean end has cleared need not be compared at the next start.
        let disks = &self.shared.disks;
        let left = due.iter().chain(&self.waiting).map(|job| &job.work);
        let mut marks = left.filter(|work| work.changes() == ChangedPart::Marks);
        let ended = marks.try_for_each(|work| work.perform(disks, &mut [], &mut []));
        if let Err(error) = ended.and_then(|()| disks.renew_labels(ImageUse::AtRest)) {
            tracing::warn!(%error, "the end of a volume cannot be noted in its images");
        }
    }
}
