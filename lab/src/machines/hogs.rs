//! Keeps processors busy during a test or a measurement, as on a machine that does other work too.

use std::{
    hint,
    sync::atomic::{AtomicBool, Ordering},
    thread,
};

/// Ends the hogs also when the job panics.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Does a job while `count` threads of ordinary priority compute without a pause.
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
