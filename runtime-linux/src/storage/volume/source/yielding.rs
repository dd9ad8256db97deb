//! A copy gives way to a busy application, as far as it slows it down.
//!
//! After each stretch of copying there is a pause, which shows how many requests the application
//! makes without the copy. It lasts until the application has had most of that rate, stretch and
//! pause together. So it does not matter what the two compete for: processors, disk or this loop.

use std::time::Duration;

use havre_core::time::Instant;

/// The part of its rate that the application keeps.
const KEPT: f64 = 0.85;
const STRETCH: Duration = Duration::from_millis(250);
/// The beginning of a pause, in which the copy is still felt; and how long is watched at least.
const SETTLING: Duration = Duration::from_millis(25);
/// Shorter than any `locktimeout`, after which a silent stream is given up.
const PAUSE_MAX: Duration = Duration::from_millis(800);
/// Silence after which an application counts as resting, and gets no pause.
const REST: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct CopyYield {
    began: Instant,
    /// Requests since the stretch began, and those of them since the pause has settled.
    requests: u64,
    undisturbed: u64,
    rests_at: Instant,
}

impl CopyYield {
    /// The application has made requests.
    pub(super) fn served(&mut self, now: Instant, requests: u32) {
        self.rests_at = now + REST;
        self.requests += u64::from(requests);
        if now >= self.began + STRETCH + SETTLING {
            self.undisturbed += u64::from(requests);
        }
    }

    /// If the copy is to pause: when to ask again, unless a request comes before.
    pub(super) fn pause(&mut self, now: Instant) -> Option<Instant> {
        let passed = now.since(self.began);
        let paused = passed.checked_sub(STRETCH)?;
        let rate = |requests: u64, span: Duration| requests as f64 / span.as_secs_f64();
        let has_had_its_share = paused >= 2 * SETTLING
            && rate(self.requests, passed) >= KEPT * rate(self.undisturbed, paused - SETTLING);
        if now < self.rests_at && paused < PAUSE_MAX && !has_had_its_share {
            return Some(self.rests_at);
        }
        *self = Self { began: now, rests_at: self.rests_at, ..Self::default() };
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An application that asks with one period in microseconds while the copy runs and another
    /// while it pauses: the part of its rate that it keeps, and the copy's part of the time.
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
    fn an_application_keeps_most_of_its_rate_and_the_copy_never_stands_still() {
        for disturbed_us in [200, 1_000, 9_000] {
            let (kept, copying) = shares(disturbed_us, 100);
            assert!(kept > 0.75 && copying >= 0.23, "{disturbed_us}: {kept}, {copying}");
        }
    }

    #[test]
    fn a_copy_that_is_not_felt_hardly_pauses() {
        assert!(shares(100, 100).1 > 0.8);
        assert!(shares(100_000, 100_000).1 > 0.98);
    }
}
