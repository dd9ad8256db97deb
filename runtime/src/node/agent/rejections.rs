//! Datagrams that were refused: counted, and reported at most once per minute.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use havre_core::{ids::NodeId, time::Instant};

use crate::network::seal::Rejected;

/// Least time between two reports.
const REPORT_PERIOD: Duration = Duration::from_secs(60);
/// Least time between two reports to the machine that one member uses another key.
const TELL_PERIOD: Duration = Duration::from_millis(20);
/// How long a refused datagram is shown as a problem of the node.
const PRESENT: Duration = Duration::from_secs(10);

/// Counts since the last report.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    counts: BTreeMap<Rejected, (u64, SocketAddr)>,
    /// Sender and time of the last refused datagram, for each reason.
    latest: BTreeMap<Rejected, (SocketAddr, Instant)>,
    /// When the machine was last told that a member uses another key.
    told: BTreeMap<NodeId, Instant>,
    due: Option<Instant>,
    not_before: Instant,
}

impl Rejections {
    /// Counts one refused datagram. Repetitions are normal on redundant networks: not counted.
    pub(crate) fn count(&mut self, now: Instant, reason: Rejected, from: SocketAddr) {
        if reason == Rejected::Replayed {
            return;
        }
        let entry = self.counts.entry(reason).or_insert((0, from));
        *entry = (entry.0 + 1, from);
        self.latest.insert(reason, (from, now));
        self.due.get_or_insert(self.not_before.max(now));
    }

    /// Whether to tell the machine again that this member uses another key. However many datagrams
    /// come, that is not more often than the fastest heartbeats.
    pub(crate) fn is_new(&mut self, now: Instant, from: NodeId) -> bool {
        let event = self.told.get(&from).is_none_or(|at| now >= *at + TELL_PERIOD);
        if event {
            self.told.insert(from, now);
        }
        event
    }

    /// Problems of the last seconds, for `havre state`.
    pub(crate) fn present(&self, now: Instant) -> Vec<String> {
        let present = self.latest.iter().filter(|(_, (_, at))| now < *at + PRESENT);
        present.map(|(reason, (from, _))| format!("datagrams of {from}: {reason}")).collect()
    }

    /// When the next report is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// The report, if it is due.
    pub(crate) fn report(&mut self, now: Instant) -> Option<String> {
        self.due.filter(|due| *due <= now)?;
        self.due = None;
        self.not_before = now + REPORT_PERIOD;
        let parts: Vec<String> = std::mem::take(&mut self.counts)
            .into_iter()
            .map(|(reason, (count, from))| format!("{count} from {from}: {reason}"))
            .collect();
        Some(format!("datagrams refused: {}", parts.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refused_datagrams_are_reported_at_once_and_then_once_per_minute() {
        let from = SocketAddr::from(([127, 0, 0, 1], 4800));
        let mut rejections = Rejections::default();
        let start = Instant::from_millis(1_000);
        rejections.count(start, Rejected::Seal, from);
        let report = rejections.report(start).expect("the first report is due at once");
        assert!(report.starts_with("datagrams refused: 1 from 127.0.0.1:4800"), "{report}");
        for _ in 0..5 {
            rejections.count(start, Rejected::Seal, from);
        }
        assert_eq!(rejections.report(start), None);
        let later = start + REPORT_PERIOD;
        assert_eq!(rejections.deadline(), Some(later));
        assert!(rejections.report(later).is_some_and(|r| r.contains("5 from")));
        assert_eq!(rejections.present(start).len(), 1);
        assert!(rejections.present(start + PRESENT).is_empty());
    }
}
