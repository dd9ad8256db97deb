//! A copy gives way to a busy application: the loop then spends a fixed share of its time on it.
//!
//! Reading, the network and the target's disk take their part in proportion, so this slows a copy
//! only if it is fast enough to be felt. An application that rests gives its time back at once.

use std::time::Duration;

use havre_core::time::Instant;

/// Time left to the application for each unit that the loop spends on a copy.
const SHARE: u32 = 15;
/// Silence after which an application counts as resting.
const REST: Duration = Duration::from_millis(2);
/// Longest pause for one batch: the loop may have been kept from its processor meanwhile.
const PAUSE_MAX: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct CopyYield {
    rests_at: Instant,
    paid_at: Instant,
}

impl CopyYield {
    /// The application has asked for something.
    pub(super) fn served(&mut self, now: Instant) {
        self.rests_at = now + REST;
    }

    /// The loop has spent this time on a copy.
    pub(super) fn copied(&mut self, from: Instant, until: Instant) {
        self.paid_at = until + (until.since(from) * SHARE).min(PAUSE_MAX);
    }

    pub(super) fn resumes_at(&self) -> Instant {
        self.paid_at.min(self.rests_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Batches of 200 us in a second, beside an application that asks with this period.
    fn batches(period_us: u64) -> u32 {
        let at = |micros| Instant::ZERO + Duration::from_micros(micros);
        let (mut yielding, mut count, mut now, mut asks_at) = (CopyYield::default(), 0, 0, 0);
        while now < 1_000_000 {
            if now >= asks_at {
                yielding.served(at(now));
                asks_at = now + period_us;
            }
            if at(now) >= yielding.resumes_at() {
                yielding.copied(at(now), at(now + 200));
                count += 1;
                now += 200;
            } else {
                now += 10;
            }
        }
        count
    }

    #[test]
    fn a_copy_gives_way_to_a_busy_application_only_and_never_stands_still() {
        assert_eq!(batches(50), 5_000 / (SHARE + 1) + 1);
        assert!(batches(100_000) > 4_800);
    }
}
