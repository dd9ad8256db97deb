//! Decides when an idle event loop goes to sleep.
//!
//! Waking a thread takes 5 to 20 microseconds or more, so an idle loop polls briefly before it
//! sleeps. Normally it polls for 15 microseconds. If its recent pauses averaged less than 80
//! microseconds, it polls for 80 instead. Pauses are that short when an application sends one
//! request after another.

use std::time::Duration;

use havre_core::time::Instant;

/// The minimum time for which an idle loop polls.
const SHORT: Duration = Duration::from_micros(15);
/// The longer polling time. It is used if the next event usually arrives within this time.
const LONG: Duration = Duration::from_micros(80);
/// When the average pause is computed, each pause is capped at this length.
const PAUSE_MAX: Duration = Duration::from_micros(400);

/// Tracks the average length of a loop's idle pauses.
#[derive(Debug, Default)]
pub struct IdlePolling {
    since: Option<Instant>,
    usual: Duration,
}

impl IdlePolling {
    /// Records that the loop had work to do.
    pub fn active(&mut self, now: Instant) {
        if let Some(since) = self.since.take() {
            self.usual = (self.usual * 3 + now.since(since).min(PAUSE_MAX)) / 4;
        }
    }

    /// Records that the loop has nothing to do, and returns whether it should sleep.
    pub fn rests(&mut self, now: Instant) -> bool {
        let since = *self.since.get_or_insert(now);
        now.since(since) >= if self.usual < LONG { LONG } else { SHORT }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(micros: u64) -> Instant {
        Instant::ZERO + Duration::from_micros(micros)
    }

    /// Simulates pauses of `pause` microseconds. Returns how many microseconds the loop then polls
    /// before it sleeps.
    fn polling_time(idle: &mut IdlePolling, pause: u64) -> u64 {
        for turn in 0..20 {
            assert!(!idle.rests(at(turn * pause)), "the loop polls before it sleeps");
            idle.active(at((turn + 1) * pause));
        }
        let start = 1_000_000;
        let slept = (0..1000).find(|micros| idle.rests(at(start + micros)));
        idle.active(at(start));
        slept.expect("the loop sleeps eventually")
    }

    #[test]
    fn a_loop_polls_longer_only_while_pauses_are_short() {
        let mut idle = IdlePolling::default();
        assert_eq!(polling_time(&mut idle, 30), 80);
        assert_eq!(polling_time(&mut idle, 5_000), 15);
        assert_eq!(polling_time(&mut idle, 30), 80);
    }
}
