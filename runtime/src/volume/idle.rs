//! When a loop with nothing to do goes to sleep.
//!
//! Waking a thread takes 5 to 20 microseconds and more, so an idle loop polls for a moment before
//! it sleeps: always for a short one, and for a longer one while the next event usually comes
//! within that time, as from an application that waits for the end of each request.

use std::time::Duration;

use havre_core::time::Instant;

/// How long an idle loop always polls.
const SHORT: Duration = Duration::from_micros(15);
/// How long it polls while events usually come within that time.
const LONG: Duration = Duration::from_micros(80);
/// Longer pauses count as this long in the average.
const PAUSE_MAX: Duration = Duration::from_micros(400);

/// What is known of the pauses of a loop.
#[derive(Debug, Default)]
pub struct IdlePolling {
    since: Option<Instant>,
    usual: Duration,
}

impl IdlePolling {
    /// Notes that the loop had something to do.
    pub fn active(&mut self, now: Instant) {
        if let Some(since) = self.since.take() {
            self.usual = (self.usual * 3 + now.since(since).min(PAUSE_MAX)) / 4;
        }
    }

    /// Notes that there is nothing to do; returns whether the loop should sleep.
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

    /// Lets pauses of so many microseconds pass, and says after how long the loop would sleep.
    fn grace_period(idle: &mut IdlePolling, pause: u64) -> u64 {
        for turn in 0..20 {
            assert!(!idle.rests(at(turn * pause)), "it looks around first");
            idle.active(at((turn + 1) * pause));
        }
        let start = 1_000_000;
        let slept = (0..1000).find(|micros| idle.rests(at(start + micros)));
        idle.active(at(start));
        slept.expect("it sleeps at last")
    }

    #[test]
    fn a_loop_is_patient_only_while_patience_pays() {
        let mut idle = IdlePolling::default();
        assert_eq!(grace_period(&mut idle, 30), 80);
        assert_eq!(grace_period(&mut idle, 5_000), 15);
        assert_eq!(grace_period(&mut idle, 30), 80);
    }
}
