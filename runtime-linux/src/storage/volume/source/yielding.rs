//! Throttles a resync if it slows the application down. The greater the slowdown, the longer the
//! resync pauses.
//!
//! After each stretch of copying, the resync pauses and measures the application's undisturbed
//! request rate. It also computes the application's average rate over the stretch and the pause
//! together. The pause ends when this average is close to the undisturbed rate. The method works
//! whether the resync and the application compete for CPUs, the disk or the data path's loop.

use std::time::Duration;

use havre_core::time::Instant;

/// The application should keep this fraction of its undisturbed request rate.
const KEPT: f64 = 0.85;
const STRETCH: Duration = Duration::from_millis(250);
/// At the start of a pause, the resync still affects the application, so nothing is measured for
/// this long. The measurement then lasts at least this long too.
const SETTLING: Duration = Duration::from_millis(25);
/// The longest pause. It must be shorter than any value of the setting `locktimeout`, after which
/// an idle connection to the target is dropped.
const PAUSE_MAX: Duration = Duration::from_millis(800);
/// After this long without a request, the application counts as idle and the resync does not pause.
const IDLE_AFTER: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct CopyYield {
    began: Instant,
    /// The number of requests since the stretch began. `undisturbed` counts only the requests in
    /// the measured part of the pause.
    requests: u64,
    undisturbed: u64,
    idle_at: Instant,
}

impl CopyYield {
    /// Records that the application has made requests.
    pub(super) fn served(&mut self, now: Instant, requests: u32) {
        self.idle_at = now + IDLE_AFTER;
        self.requests += u64::from(requests);
        if now >= self.began + STRETCH + SETTLING {
            self.undisturbed += u64::from(requests);
        }
    }

    /// Returns `None` if the resync may run. Otherwise returns when to call this function again.
    /// Also call it as soon as a request arrives before that time.
    pub(super) fn pause(&mut self, now: Instant) -> Option<Instant> {
        let passed = now.since(self.began);
        let paused = passed.checked_sub(STRETCH)?;
        let rate = |requests: u64, span: Duration| requests as f64 / span.as_secs_f64();
        let has_had_its_share = paused >= 2 * SETTLING
            && rate(self.requests, passed) >= KEPT * rate(self.undisturbed, paused - SETTLING);
        if now < self.idle_at && paused < PAUSE_MAX && !has_had_its_share {
            return Some(self.idle_at);
        }
        *self = Self { began: now, idle_at: self.idle_at, ..Self::default() };
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates an application that makes a request every `disturbed_us` while the resync runs,
    /// and every `undisturbed_us` while the resync pauses. Returns the application's average rate
    /// as a fraction of its undisturbed rate. Also returns the fraction of the time that the resync
    /// runs.
    fn shares(disturbed_us: u64, undisturbed_us: u64) -> (f64, f64) {
        const STEP_US: u64 = 50;
        const END_US: u64 = 30_000_000;
        let (mut yielding, mut requests, mut copying, mut asks_at) =
            (CopyYield::default(), 0, 0, 0);
        for micros in (0..END_US).step_by(STEP_US as usize) {
            let now = Instant::ZERO + Duration::from_micros(micros);
            let copies = yielding.pause(now).is_none();
            copying += u64::from(copies) * STEP_US;
            if micros >= asks_at {
                yielding.served(now, 1);
                requests += undisturbed_us;
                asks_at = micros + if copies { disturbed_us } else { undisturbed_us };
            }
        }
        (requests as f64 / END_US as f64, copying as f64 / END_US as f64)
    }

    #[test]
    fn an_application_keeps_most_of_its_rate_and_the_resync_never_stalls() {
        for disturbed_us in [200, 1_000, 9_000] {
            let (kept, copying) = shares(disturbed_us, 100);
            assert!(kept > 0.75 && copying >= 0.23, "{disturbed_us}: {kept}, {copying}");
        }
    }

    #[test]
    fn a_resync_that_does_not_slow_the_application_hardly_pauses() {
        assert!(shares(100, 100).1 > 0.8);
        assert!(shares(100_000, 100_000).1 > 0.98);
    }
}
