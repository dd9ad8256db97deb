//! Runs the jobs of a block volume on threads of their own. A single short job is done by the loop
//! itself while the disk is fast (`volume::pace`).

use std::{
    collections::VecDeque,
    io,
    sync::{Arc, Condvar, Mutex},
    thread::JoinHandle,
    time::Duration,
};

use havre_core::time::Instant;
use havre_replication::blocks::{DiskFailure, DiskJob, JobQueue};

use super::{
    BlockBuffer, TRANSFER_BYTES_MAX, disks::ModuleDisks, image::lock, label::ImageUse,
    waker::LoopWaker, work::perform,
};
use crate::volume::pace::SyncPace;

const WORKERS: usize = 8;
/// Room that is made at the start: more than requests, copies and marks need together.
const JOBS_MAX: usize = 128;
/// An image that is put back from a backup older than this is recognised.
pub(super) const EDITION_PERIOD: Duration = Duration::from_secs(5);

type EndedJob = (DiskJob, Result<(), DiskFailure>);

struct SharedJobs {
    /// `None`: the workers shall end.
    due: Mutex<Option<VecDeque<DiskJob>>>,
    more: Condvar,
    done: Mutex<VecDeque<EndedJob>>,
    disks: Arc<ModuleDisks>,
    waker: Arc<LoopWaker>,
}

/// When it is dropped, the jobs under way end first.
pub(super) struct DiskWorkers {
    shared: Arc<SharedJobs>,
    threads: Vec<JoinHandle<()>>,
    pace: SyncPace,
    /// Jobs that had not begun when the role ended.
    left: Vec<DiskJob>,
}

impl DiskWorkers {
    pub(super) fn start(disks: ModuleDisks, waker: &Arc<LoopWaker>) -> io::Result<Self> {
        let shared = Arc::new(SharedJobs {
            due: Mutex::new(Some(VecDeque::with_capacity(JOBS_MAX))),
            more: Condvar::new(),
            done: Mutex::new(VecDeque::with_capacity(JOBS_MAX)),
            disks: Arc::new(disks),
            waker: Arc::clone(waker),
        });
        let mut workers =
            Self { shared, threads: Vec::new(), pace: SyncPace::default(), left: Vec::new() };
        for _ in 0..WORKERS {
            let (shared, scratch) =
                (Arc::clone(&workers.shared), BlockBuffer::new(TRANSFER_BYTES_MAX));
            let thread = std::thread::Builder::new().name("havre-disk".into());
            workers.threads.push(thread.spawn(move || shared.work(scratch))?);
        }
        Ok(workers)
    }

    pub(super) fn disks(&self) -> &Arc<ModuleDisks> {
        &self.shared.disks
    }

    /// Begins the jobs whose turn it is.
    pub(super) fn dispatch(&mut self, jobs: &mut JobQueue, now: Instant) {
        while let Some(mut job) = jobs.begin_next(now) {
            if jobs.has_only_one() && job.work.is_short() && self.pace.allows() {
                let begun = std::time::Instant::now();
                let result = perform(&mut job, self.disks(), &mut []);
                self.pace.took(begun.elapsed());
                lock(&self.shared.done).push_back((job, result));
            } else {
                lock(&self.shared.due).as_mut().expect("it is not dropped").push_back(job);
                self.shared.more.notify_one();
            }
        }
    }

    pub(super) fn take_done(&self) -> Option<EndedJob> {
        lock(&self.shared.done).pop_front()
    }

    pub(super) fn keep_waiting(&mut self, jobs: &JobQueue) {
        self.left.extend(jobs.waiting().filter(|job| job.work.outlives_role()).cloned());
    }
}

impl SharedJobs {
    fn work(&self, mut scratch: BlockBuffer) {
        while let Some(mut job) = self.next() {
            let result = perform(&mut job, &self.disks, &mut scratch);
            lock(&self.done).push_back((job, result));
            self.waker.wake();
        }
    }

    fn next(&self) -> Option<DiskJob> {
        let is_idle = |due: &mut Option<VecDeque<_>>| due.as_ref().is_some_and(VecDeque::is_empty);
        self.more.wait_while(lock(&self.due), is_idle).ok()?.as_mut()?.pop_front()
    }
}

impl Drop for DiskWorkers {
    fn drop(&mut self) {
        let due = lock(&self.shared.due).take().unwrap_or_default();
        self.shared.more.notify_all();
        self.threads.drain(..).for_each(|thread| drop(thread.join()));
        let disks = &self.shared.disks;
        let due = due.into_iter().filter(|job| job.work.outlives_role());
        let mut left = due.chain(self.left.drain(..));
        let ended = left.try_for_each(|mut job| perform(&mut job, disks, &mut []));
        let ended = ended.map_err(|failure| io::Error::other(failure.text));
        if let Err(error) = ended.and_then(|()| disks.renew_labels(ImageUse::AtRest)) {
            tracing::warn!(%error, "the end of a volume cannot be noted in its images");
        }
    }
}
