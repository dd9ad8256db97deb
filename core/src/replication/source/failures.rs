//! Measures how long the application's changes have kept failing. On a full disk, that tells an
//! application that can save nothing from one that only overwrites or reads.

use std::time::Duration;

use crate::time::Instant;

/// Failures that are further apart are unrelated, such as an occasional `rmdir` of a full folder.
const GAP_MAX: Duration = Duration::from_mins(1);

/// The first and the last of the failures since the last successful write.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FailureStreak(Option<(Instant, Instant)>);

impl FailureStreak {
    fn current(self, now: Instant) -> Option<(Instant, Instant)> {
        self.0.filter(|(_, last)| now.since(*last) <= GAP_MAX)
    }

    pub(super) fn extend(&mut self, now: Instant) {
        self.0 = Some((self.current(now).map_or(now, |(first, _)| first), now));
    }

    pub(super) fn length(self, now: Instant) -> Duration {
        self.current(now).map_or(Duration::ZERO, |(first, last)| last.since(first))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_and_recent_failures_count() {
        let (mut streak, at) =
            (FailureStreak::default(), |s| Instant::ZERO + Duration::from_secs(s));
        streak.extend(at(0));
        streak.extend(at(100));
        assert_eq!(streak.length(at(110)), Duration::ZERO);
        streak.extend(at(110));
        assert_eq!(streak.length(at(120)), Duration::from_secs(10));
        assert_eq!(streak.length(at(200)), Duration::ZERO);
    }
}
