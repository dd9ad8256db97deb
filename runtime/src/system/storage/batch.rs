//! Runs the routine disk probes of all modules one after the other on one thread.
//!
//! The probes of a node are due at the same instant. Most of them reuse the result of the first, so
//! waking a thread for each would cost more than the probes themselves. A probe that has not begun
//! within [`WAIT_MAX`] gets its own thread, so one hung disk cannot delay the probes of the others.
//! The results are collected at the end of the batch, so that the control loop wakes up only once.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use havre_core::effect::Outcome;
use tokio::{sync::oneshot, task::spawn_blocking, time::timeout};

use super::DiskProbe;
use crate::node::server::on_a_thread;

const WAIT_MAX: Duration = Duration::from_millis(50);

enum ProbeProgress {
    Queued(Box<dyn FnOnce() -> Outcome + Send>),
    /// The sender is there if the caller no longer waits for the end of the batch.
    Running(Option<oneshot::Sender<Outcome>>),
    Ended(Outcome),
}

/// A probe, and a sender that is dropped at the end of its batch.
type QueuedProbe = (Arc<Mutex<ProbeProgress>>, oneshot::Sender<()>);

/// The probes that the running thread has not reached yet. `None` if no thread takes new probes.
static BATCH: Mutex<Option<Arc<Mutex<VecDeque<QueuedProbe>>>>> = Mutex::new(None);

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl DiskProbe {
    /// Runs `work`, which may block for as long as a disk hangs.
    pub async fn run(self, work: impl FnOnce(Self) -> Outcome + Send + 'static) -> Outcome {
        if self.max_age.is_zero() {
            // A failover may be waiting for this probe.
            return on_a_thread(move || work(self)).await;
        }
        let probe = Arc::new(Mutex::new(ProbeProgress::Queued(Box::new(move || work(self)))));
        let (in_batch, batch_end) = oneshot::channel();
        enqueue((Arc::clone(&probe), in_batch));
        if timeout(WAIT_MAX, batch_end).await.is_err() {
            // The thread may be stuck, so later probes start a new batch.
            *lock(&BATCH) = None;
        }
        let (sender, result) = oneshot::channel();
        let progress = std::mem::replace(&mut *lock(&probe), ProbeProgress::Running(Some(sender)));
        match progress {
            ProbeProgress::Ended(outcome) => outcome,
            ProbeProgress::Queued(work) => on_a_thread(work).await,
            ProbeProgress::Running(_) => {
                // The channel closes if the thread has panicked.
                drop(probe);
                let lost = |_| Outcome::Failed("the probe has ended without a result".into());
                result.await.unwrap_or_else(lost)
            }
        }
    }
}

fn enqueue(probe: QueuedProbe) {
    let mut current = lock(&BATCH);
    if let Some(batch) = &*current {
        return lock(batch).push_back(probe);
    }
    let batch = Arc::clone(current.insert(Arc::new(Mutex::new(VecDeque::from([probe])))));
    drop(current);
    let next = move || {
        let mut current = lock(&BATCH);
        let probe = lock(&batch).pop_front();
        current.take_if(|current| probe.is_none() && Arc::ptr_eq(current, &batch));
        probe
    };
    spawn_blocking(move || {
        let ended = std::iter::from_fn(next).inspect(|(probe, _)| execute(probe));
        drop(Vec::from_iter(ended));
    });
}

fn execute(probe: &Mutex<ProbeProgress>) {
    let progress = std::mem::replace(&mut *lock(probe), ProbeProgress::Running(None));
    let ProbeProgress::Queued(work) = progress else { return };
    let outcome = work();
    let mut progress = lock(probe);
    match std::mem::replace(&mut *progress, ProbeProgress::Running(None)) {
        ProbeProgress::Running(Some(sender)) => drop(sender.send(outcome)),
        _ => *progress = ProbeProgress::Ended(outcome),
    }
}

#[cfg(test)]
mod tests {
    use havre_core::ids::ModuleId;

    use super::*;

    #[tokio::test]
    async fn a_hung_probe_does_not_hold_up_the_others() {
        let probe = DiskProbe { module: ModuleId(1), max_age: Duration::from_secs(1) };
        let (release, released) = std::sync::mpsc::channel();
        let before = probe.run(|_| Outcome::Done);
        let hung = probe.run(move |_| released.recv().map_or(Outcome::Done, Outcome::Failed));
        let others = async {
            assert_eq!(before.await, Outcome::Done);
            for _ in 0..3 {
                assert_eq!(probe.run(|_| Outcome::Done).await, Outcome::Done);
            }
            release.send("late".to_owned()).expect("the first probe still waits");
        };
        assert_eq!(tokio::join!(biased; others, hung).1, Outcome::Failed("late".into()));
    }
}
