//! Runs the disk jobs of a block volume on worker threads. If there is only one short job and the
//! disk is fast, the volume's own thread runs the job instead (see `volume::pace`).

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
/// The initial capacity of the queues. It is enough for the jobs of all requests, resync reads and
/// updates of dirty regions together.
const JOBS_MAX: usize = 128;
/// The interval at which the labels of changed images are renewed. An outdated label reveals that
/// an image was restored from a backup. A backup that is younger than this interval may still have
/// the current label, and then goes unnoticed.
pub(super) const EDITION_PERIOD: Duration = Duration::from_secs(5);

type EndedJob = (DiskJob, Result<(), DiskFailure>);

struct SharedJobs {
    /// The jobs that wait for a worker. `None` tells the workers to exit.
    due: Mutex<Option<VecDeque<DiskJob>>>,
    more: Condvar,
    done: Mutex<VecDeque<EndedJob>>,
    disks: Arc<ModuleDisks>,
    waker: Arc<LoopWaker>,
}

/// The worker threads of a volume. Dropping this value waits for the running jobs to finish.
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

    /// Starts every job that is ready to run.
    pub(super) fn dispatch(&mut self, jobs: &mut JobQueue, now: Instant) {
        while let Some(mut job) = jobs.begin_next(now) {
            if jobs.has_only_one() && job.work.is_short() && self.pace.allows() {
                let begun = std::time::Instant::now();
                let result = perform(&mut job, self.disks(), &mut []);
                self.pace.took(begun.elapsed());
                lock(&self.shared.done).push_back((job, result));
            } else {
                lock(&self.shared.due)
                    .as_mut()
                    .expect("the workers have not been dropped")
                    .push_back(job);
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
            tracing::warn!(%error, "the volume's shutdown cannot be recorded in its images");
        }
    }
}
