//! Runs the routine disk probes of all modules one after the other on one thread.
//!
//! The probes of a node are due at the same instant. Most of them reuse the result of the first, so
//! waking a thread for each would cost more than the probes themselves. A probe that has not begun
//! within [`WAIT_MAX`] gets its own thread, so one hung disk cannot delay the probes of the others.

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

/// A probe, until a thread has taken it.
type QueuedProbe = Arc<Mutex<Option<Box<dyn FnOnce() + Send>>>>;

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
        let (sender, mut result) = oneshot::channel();
        let probe: QueuedProbe =
            Arc::new(Mutex::new(Some(Box::new(move || drop(sender.send(work(self)))))));
        enqueue(Arc::clone(&probe));
        let ended = match timeout(WAIT_MAX, &mut result).await {
            Ok(ended) => ended,
            Err(_) => {
                // The thread may be stuck, so later probes start a new batch.
                *lock(&BATCH) = None;
                spawn_blocking(move || execute(&probe));
                result.await
            }
        };
        ended.unwrap_or_else(|_| Outcome::Failed("the probe has ended without a result".into()))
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
    spawn_blocking(move || std::iter::from_fn(next).for_each(|probe| execute(&probe)));
}

fn execute(probe: &QueuedProbe) {
    let work = lock(probe).take();
    work.into_iter().for_each(|work| work());
}

#[cfg(test)]
mod tests {
    use havre_core::ids::ModuleId;

    use super::*;

    #[tokio::test]
    async fn a_hung_probe_does_not_hold_up_the_others() {
        let probe = DiskProbe { module: ModuleId(1), max_age: Duration::from_secs(1) };
        let (release, released) = std::sync::mpsc::channel();
        let hung = probe.run(move |_| released.recv().map_or(Outcome::Done, Outcome::Failed));
        let others = async {
            for _ in 0..3 {
                assert_eq!(probe.run(|_| Outcome::Done).await, Outcome::Done);
            }
            release.send("late".to_owned()).expect("the first probe still waits");
        };
        assert_eq!(tokio::join!(hung, others).0, Outcome::Failed("late".into()));
    }
}
