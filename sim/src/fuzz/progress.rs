//! Progress reports for a long fuzzing session.

use std::time::Duration;

/// Produces a progress line at regular intervals.
pub struct FuzzProgress {
    next: Duration,
}

impl FuzzProgress {
    const PERIOD: Duration = Duration::from_secs(10);
    /// If the output is not a terminal, a session shorter than this prints no progress.
    const SHORT: Duration = Duration::from_secs(60);

    /// Creates the reporter. `budget` is the planned duration of the session, if it is known.
    pub fn new(to_terminal: bool, budget: Option<Duration>) -> Self {
        let next = match (to_terminal, budget) {
            (true, _) => Self::PERIOD,
            (false, Some(budget)) if budget >= Self::SHORT => Self::PERIOD,
            // The session may be short, so print nothing until it has lasted for `SHORT`.
            (false, _) => Self::SHORT,
        };
        Self { next }
    }

    /// Returns the next progress line, or `None` if no line is due.
    pub fn line(&mut self, elapsed: Duration, done: u64, failed: u64) -> Option<String> {
        if elapsed < self.next {
            return None;
        }
        self.next = elapsed + Self::PERIOD;
        let rate = done as f64 / elapsed.as_secs_f64();
        Some(format!("{:.0} s: {done} seeds, {rate:.1} per s, {failed} failed", elapsed.as_secs()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_run_reports_progress_every_ten_seconds_and_a_short_run_does_not() {
        let reported = |to_terminal, budget: Option<u64>, until: u64| -> Vec<u64> {
            let mut progress = FuzzProgress::new(to_terminal, budget.map(Duration::from_secs));
            let reported = |s: &u64| progress.line(Duration::from_secs(*s), 5 * s, 1).is_some();
            (1..=until).filter(reported).collect()
        };
        assert_eq!(reported(true, None, 35), [10, 20, 30]);
        assert_eq!(reported(false, Some(90), 25), [10, 20]);
        assert!(reported(false, Some(30), 30).is_empty());
        assert_eq!(reported(false, None, 75), [60, 70]);
        let line = FuzzProgress::new(true, None).line(Duration::from_secs(12), 30, 1);
        assert_eq!(line.as_deref(), Some("12 s: 30 seeds, 2.5 per s, 1 failed"));
    }
}
