//! The table at the end of the demonstration.

use std::{
    fmt,
    time::{Duration, Instant},
};

use super::AcknowledgedRecords;

/// One fault and its outcome.
#[derive(Debug, Clone)]
pub(super) struct FailoverRound {
    /// When the primary was killed.
    pub(super) fault_at: Instant,
    /// When the killed node was up to date again.
    pub(super) whole_at: Instant,
    /// The longest time without an acknowledgement between `fault_at` and `whole_at`.
    pub(super) gap: Duration,
    /// Bytes copied to the node that came back.
    pub(super) copied: u64,
}

/// The figures of a demonstration.
#[derive(Debug, Clone)]
pub(super) struct FailoverReport {
    acknowledged: usize,
    lost: Vec<u64>,
    rounds: Vec<FailoverRound>,
}

impl FailoverReport {
    pub(super) fn new(
        seen: &AcknowledgedRecords,
        found: &[String],
        rounds: Vec<FailoverRound>,
    ) -> Self {
        let lost = seen.lost(found).collect();
        Self { acknowledged: seen.acknowledged.len(), lost, rounds }
    }

    /// Returns the number of acknowledged records that are missing.
    pub(super) fn lost(&self) -> usize {
        self.lost.len()
    }
}

impl fmt::Display for FailoverReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f)?;
        writeln!(f, "  acknowledged writes   {:>12}", self.acknowledged)?;
        writeln!(f, "  lost writes           {:>12}", self.lost.len())?;
        for (index, round) in self.rounds.iter().enumerate() {
            writeln!(f, "  takeover {:<3}", index + 1)?;
            writeln!(f, "    service gap         {:>9} ms", round.gap.as_millis())?;
            writeln!(f, "    bytes resynchronised{:>12}", round.copied)?;
        }
        if let Some(first) = self.lost.first() {
            writeln!(f, "  FAILED: acknowledged record {first} is missing")?;
        }
        writeln!(f)
    }
}

#[cfg(test)]
mod tests {
    use super::{super::workload::text, *};

    #[test]
    fn the_table_names_the_losses() {
        let now = Instant::now();
        let seen = AcknowledgedRecords { acknowledged: vec![(1, now), (2, now)], last: 2 };
        let report = FailoverReport::new(&seen, &[text(1)], Vec::new());
        assert_eq!(report.lost(), 1);
        assert!(report.to_string().contains("record 2 is missing"), "{report}");
        let report = FailoverReport::new(&seen, &[text(2), text(1)], Vec::new());
        assert_eq!(report.lost(), 0);
        assert!(!report.to_string().contains("FAILED"), "{report}");
    }
}
