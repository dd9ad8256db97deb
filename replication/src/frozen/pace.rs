//! Decides when a pass rests, so that it leaves the disk and the CPUs to a busy application.

use std::time::Duration;

/// The work after which a pass may rest.
const SLICE: Duration = Duration::from_millis(2);
/// A rest lasts this many times as long as the work before it.
const REST_FACTOR: u32 = 59;
/// A pass that has lasted this long rests no more, because the restore point is overdue.
const RESTING_MAX: Duration = Duration::from_mins(5);

/// The pace of one pass. All times count from its beginning.
#[derive(Debug, Clone, Default)]
pub struct CopyPace {
    pub copied_bytes: u64,
    works_since: Duration,
    rests_until: Option<Duration>,
    /// The backlog at the end of the last slice.
    seen_bytes: u64,
}

impl CopyPace {
    /// Returns whether the pass should rest now. `backlog_bytes` is the size of the next pass.
    pub fn rests(&mut self, now: Duration, backlog_bytes: u64) -> bool {
        if self.rests_until.is_none() {
            let worked = now.saturating_sub(self.works_since);
            if worked < SLICE {
                return false;
            }
            let is_busy = std::mem::replace(&mut self.seen_bytes, backlog_bytes) != backlog_bytes;
            self.rests_until = is_busy.then(|| (now + worked * REST_FACTOR).min(RESTING_MAX));
        }
        // If each pass shrinks by a quarter, all passes together last four times as long as the
        // first.
        let is_ahead = backlog_bytes <= self.copied_bytes / 4 * 3;
        self.rests_until = self.rests_until.filter(|until| now < *until && is_ahead);
        self.works_since = now;
        self.rests_until.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns how many seconds a pass lasts that copies 100 MB per second while it works.
    fn seconds(megabytes: u64, changed_bytes_per_ms: u64) -> u64 {
        let (mut pace, mut ms) = (CopyPace::default(), 0);
        while pace.copied_bytes < megabytes * 1_000_000 {
            let rests = pace.rests(Duration::from_millis(ms), ms * changed_bytes_per_ms);
            pace.copied_bytes += if rests { 0 } else { 100_000 };
            ms += 1;
        }
        (ms + 500) / 1_000
    }

    #[test]
    fn a_pass_rests_only_for_a_busy_application_and_only_while_it_stays_ahead() {
        assert_eq!(seconds(1_000, 0), 10);
        assert_eq!(seconds(400, 1_000), 240);
        assert_eq!(seconds(1_000, 20_000), 37);
        assert_eq!(seconds(1_000, 80_000), 10);
        assert_eq!(seconds(10_000, 1_000), 300 + 95);
    }
}
