//! Examines things that belong to other programs, such as processes and mounts.
//!
//! A hung file system can block such a check for good. The checks therefore run on a helper thread,
//! and another thread takes over the remaining ones if that thread stalls. A subject whose check is
//! blocked keeps its last result, and is not checked again, so it costs one thread at most.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

/// If no check has begun for this long, another thread continues with the waiting checks.
const STALL: Duration = Duration::from_millis(200);

pub(in crate::storage::volume) type BlockingCheck<V> = Box<dyn FnOnce() -> V + Send>;

/// Repeated checks of the subjects `K`, with results of the type `V`.
pub(super) struct BlockingChecks<K, V> {
    shared: Arc<SharedChecks<K, V>>,
    subjects: BTreeSet<K>,
    round_begun: Instant,
}

struct SharedChecks<K, V> {
    progress: Mutex<CheckProgress<K, V>>,
    thread_ended: Condvar,
}

struct CheckProgress<K, V> {
    waiting: VecDeque<(K, BlockingCheck<V>)>,
    running_since: BTreeMap<K, Instant>,
    results: BTreeMap<K, V>,
    /// When a check or a thread has last begun.
    advanced: Instant,
}

impl<K, V> SharedChecks<K, V> {
    fn lock(&self) -> MutexGuard<'_, CheckProgress<K, V>> {
        self.progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<K: Ord + Clone, V> SharedChecks<K, V> {
    fn work(&self) {
        let mut progress = self.lock();
        while let Some((subject, check)) = progress.waiting.pop_front() {
            progress.advanced = Instant::now();
            progress.running_since.insert(subject.clone(), Instant::now());
            drop(progress);
            let result = check();
            progress = self.lock();
            progress.running_since.remove(&subject);
            progress.results.insert(subject, result);
        }
        self.thread_ended.notify_one();
    }
}

impl<K: Ord + Clone + Send + 'static, V: Clone + Send + 'static> BlockingChecks<K, V> {
    pub(super) fn new() -> Self {
        let (waiting, running_since, results, subjects, thread_ended) = Default::default();
        let now = Instant::now();
        let progress = Mutex::new(CheckProgress { waiting, running_since, results, advanced: now });
        Self {
            shared: Arc::new(SharedChecks { progress, thread_ended }),
            subjects,
            round_begun: now,
        }
    }

    /// Begins a round with these checks, in this order, and forgets all other subjects.
    pub(super) fn begin(&mut self, mut checks: Vec<(K, BlockingCheck<V>)>) {
        self.subjects = checks.iter().map(|(subject, _)| subject.clone()).collect();
        let mut progress = self.shared.lock();
        self.round_begun = Instant::now();
        progress.results.retain(|subject, _| self.subjects.contains(subject));
        checks.retain(|(subject, _)| !progress.running_since.contains_key(subject));
        progress.waiting = checks.into();
        if !progress.waiting.is_empty() {
            self.add_thread(progress);
        }
    }

    /// Waits until the round has ended, or has not advanced for `timeout`.
    pub(super) fn wait(&self, timeout: Duration) {
        loop {
            let progress = self.shared.lock();
            let (is_waiting, idle) = (!progress.waiting.is_empty(), progress.advanced.elapsed());
            let is_running = progress.running_since.values().any(|at| *at >= self.round_begun);
            if is_waiting && idle >= STALL {
                self.add_thread(progress);
            } else if (is_waiting || is_running) && idle < timeout {
                drop(self.shared.thread_ended.wait_timeout(progress, STALL.min(timeout - idle)));
            } else {
                return;
            }
        }
    }

    /// Returns the latest result for each subject that has one.
    pub(super) fn results(&self) -> BTreeMap<K, V> {
        let mut results = self.shared.lock().results.clone();
        results.retain(|subject, _| self.subjects.contains(subject));
        results
    }

    /// Returns a subject whose check has been running for at least `span`.
    pub(super) fn blocked_for(&self, span: Duration) -> Option<K> {
        let progress = self.shared.lock();
        let mut old = progress.running_since.iter().filter(|(_, at)| at.elapsed() >= span);
        old.find_map(|(subject, _)| self.subjects.get(subject).cloned())
    }

    fn add_thread(&self, mut progress: MutexGuard<'_, CheckProgress<K, V>>) {
        progress.advanced = Instant::now();
        drop(progress);
        let (shared, thread) = (Arc::clone(&self.shared), std::thread::Builder::new());
        if thread.name("havre-checks".into()).spawn(move || shared.work()).is_err() {
            // A limit on processes must not hide a writer.
            self.shared.work();
        }
    }
}

impl<K, V> Drop for BlockingChecks<K, V> {
    fn drop(&mut self) {
        self.shared.lock().waiting.clear();
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use super::*;
    use crate::storage::volume::testkit::{WAIT_LIMIT, until};

    fn gives(result: u8) -> BlockingCheck<u8> {
        Box::new(move || result)
    }

    #[test]
    fn a_blocked_subject_keeps_its_result_and_holds_up_no_other() {
        let (mut checks, (release, hung)) = (BlockingChecks::new(), channel());
        checks.begin(vec![('a', gives(1)), ('z', gives(1))]);
        checks.wait(WAIT_LIMIT);
        checks.begin(vec![('a', Box::new(move || hung.recv().unwrap_or(0))), ('b', gives(2))]);
        until("the later check", || {
            checks.wait(Duration::ZERO);
            checks.results() == [('a', 1), ('b', 2)].into()
        });
        checks.begin(vec![('a', gives(3)), ('b', gives(3))]);
        checks.wait(WAIT_LIMIT);
        assert_eq!(checks.results(), [('a', 1), ('b', 3)].into());
        assert_eq!(checks.blocked_for(Duration::ZERO), Some('a'));
        release.send(2).expect("the check waits");
        until("the late result", || checks.results() == [('a', 2), ('b', 3)].into());
        assert_eq!(checks.blocked_for(Duration::ZERO), None);
    }
}
