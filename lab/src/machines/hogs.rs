//! Keeps CPUs busy during a test or a benchmark, to imitate a machine that has other work to do.

use std::{
    hint,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

/// Stops the busy threads even if the job panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs `job` while `count` threads spin at normal priority.
pub fn beside<T>(count: usize, job: impl FnOnce() -> T) -> T {
    let ended = AtomicBool::new(false);
    thread::scope(|scope| {
        let _ending = StopOnDrop(&ended);
        for _ in 0..count {
            scope.spawn(|| {
                while !ended.load(Ordering::Relaxed) {
                    hint::spin_loop();
                }
            });
        }
        job()
    })
}
