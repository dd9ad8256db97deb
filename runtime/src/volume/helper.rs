//! A helper thread for the blocking work of a module's data path, such as syncing whole file
//! systems and reading files for a resync.
//!
//! Jobs run one after the other. Their results come back through a channel and wake the data path's
//! loop. The thread exists only while there is work, so an idle module has no helper thread.

use std::{
    collections::VecDeque,
    sync::{
        Arc, Condvar, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, Sender, channel},
    },
    task::Waker,
    thread::{Builder, JoinHandle},
    time::Duration,
};

/// How long the thread waits for another job before it exits.
const IDLE_LIMIT: Duration = Duration::from_secs(1);
/// If the kernel refuses to create the thread, the next attempt follows after this delay.
const RETRY: Duration = Duration::from_millis(10);

type HelperJob<R> = Box<dyn FnOnce(&Sender<R>) + Send>;

/// A queue of jobs and the thread that runs them. The queued jobs still run if this value is
/// dropped.
pub struct HelperThread<R> {
    name: &'static str,
    shared: Arc<HelperState<R>>,
    results: Receiver<R>,
}

struct HelperState<R> {
    queue: Mutex<JobQueue<R>>,
    changed: Condvar,
    sender: Sender<R>,
    waker: Waker,
    panicked: AtomicBool,
}

/// Notifies the loop if the thread panics.
struct PanicNotice<'a>(&'a AtomicBool, &'a Waker);

impl Drop for PanicNotice<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.store(true, Ordering::Release);
            self.1.wake_by_ref();
        }
    }
}

struct JobQueue<R> {
    jobs: VecDeque<HelperJob<R>>,
    /// The running thread. If this is `None`, the next job starts a thread.
    thread: Option<JoinHandle<()>>,
    closing: bool,
}

impl<R: Send + 'static> HelperThread<R> {
    /// Creates a helper whose thread will be called `name`.
    pub fn new(name: &'static str, waker: impl Into<Waker>) -> Self {
        let waker = waker.into();
        let (sender, results) = channel();
        let queue = JobQueue { jobs: VecDeque::new(), thread: None, closing: false };
        let (changed, panicked) = (Condvar::new(), AtomicBool::new(false));
        let shared = HelperState { queue: Mutex::new(queue), changed, sender, waker, panicked };
        Self { name, shared: Arc::new(shared), results }
    }

    /// Queues a job. The values that the job sends are returned by [`result`](Self::result).
    ///
    /// This blocks for as long as the kernel refuses to create a thread, because the data path
    /// cannot continue safely without the helper.
    pub fn run(&self, job: impl FnOnce(&Sender<R>) + Send + 'static) {
        let mut queue = self.shared.lock();
        queue.jobs.push_back(Box::new(job));
        while queue.thread.is_none() {
            let shared = Arc::clone(&self.shared);
            match Builder::new().name(self.name.to_owned()).spawn(move || shared.work()) {
                Ok(thread) => queue.thread = Some(thread),
                Err(error) => {
                    tracing::error!(%error, "cannot start a helper thread for the data path");
                    std::thread::sleep(RETRY);
                }
            }
        }
        self.shared.changed.notify_one();
    }

    /// Returns the next value that a job has sent, if there is any.
    ///
    /// Panics if a job has panicked, because the caller would otherwise wait for that job's result
    /// for ever.
    pub fn result(&self) -> Option<R> {
        assert!(!self.shared.panicked.load(Ordering::Acquire), "a job of {} panicked", self.name);
        self.results.try_recv().ok()
    }
}

impl<R> HelperState<R> {
    fn lock(&self) -> MutexGuard<'_, JobQueue<R>> {
        // Jobs run without the lock, so a panic in a job leaves the queue intact.
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn work(&self) {
        let _alarm = PanicNotice(&self.panicked, &self.waker);
        let mut queue = self.lock();
        loop {
            if let Some(job) = queue.jobs.pop_front() {
                drop(queue);
                job(&self.sender);
                self.waker.wake_by_ref();
                queue = self.lock();
                continue;
            }
            if queue.closing {
                return;
            }
            let waited = self.changed.wait_timeout(queue, IDLE_LIMIT);
            let (again, waited) = waited.unwrap_or_else(PoisonError::into_inner);
            queue = again;
            if waited.timed_out() && queue.jobs.is_empty() && !queue.closing {
                queue.thread = None;
                return;
            }
        }
    }
}

impl<R> Drop for HelperThread<R> {
    fn drop(&mut self) {
        let mut queue = self.shared.lock();
        queue.closing = true;
        let thread = queue.thread.take();
        drop(queue);
        self.shared.changed.notify_one();
        if let Some(thread) = thread {
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::volume::testkit::until;

    fn results(helper: &HelperThread<u32>, count: usize) -> Vec<u32> {
        let mut found = Vec::new();
        until("results", || {
            found.extend(helper.result());
            found.len() >= count
        });
        found
    }

    #[test]
    fn a_thread_that_exited_when_idle_is_started_again() {
        let helper = HelperThread::new("test", Waker::noop().clone());
        let queue = || helper.shared.lock();
        assert!(queue().thread.is_none(), "no work, no thread");
        for round in 0..2 {
            for n in 0..3 {
                helper.run(move |done| done.send(3 * round + n).expect("the receiver exists"));
            }
            let first = 3 * round;
            assert_eq!(results(&helper, 3), [first, first + 1, first + 2]);
            until("the end of the thread", || queue().thread.is_none());
        }
    }

    #[test]
    fn queued_jobs_run_before_the_helper_is_dropped() {
        let done = Arc::new(Mutex::new(0));
        let helper = HelperThread::<u32>::new("test", Waker::noop().clone());
        for _ in 0..5 {
            let done = Arc::clone(&done);
            helper.run(move |_| *done.lock().expect("no panic") += 1);
        }
        drop(helper);
        assert_eq!(*done.lock().expect("no panic"), 5);
    }

    #[test]
    fn the_panic_of_a_job_reaches_the_caller_that_waits_for_its_result() {
        let helper = HelperThread::<u32>::new("test", Waker::noop().clone());
        helper.run(|_| panic!("planned"));
        let waiting = std::panic::AssertUnwindSafe(|| results(&helper, 1));
        assert!(std::panic::catch_unwind(waiting).is_err());
    }
}
