//! Waits for conditions in tests that use real threads and sockets.

use std::time::{Duration, Instant};

pub(crate) const WAIT_LIMIT: Duration = Duration::from_secs(120);

#[track_caller]
pub(crate) fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < WAIT_LIMIT, "timed out while waiting for: {what}");
        std::thread::sleep(Duration::from_millis(1));
    }
}
