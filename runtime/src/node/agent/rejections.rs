//! Counts rejected datagrams, and reports them at most once per minute.

use std::{collections::BTreeMap, net::SocketAddr, time::Duration};

use havre_core::{ids::NodeId, time::Instant};

use crate::network::seal::Rejected;

/// The minimum interval between two reports.
const REPORT_PERIOD: Duration = Duration::from_secs(60);
/// The state machine is notified when a member uses a different key. This is the minimum interval
/// between two such notifications about one member.
const NOTIFY_PERIOD: Duration = Duration::from_millis(20);
/// How long a rejected datagram is shown as a problem of the node.
const SHOWN_FOR: Duration = Duration::from_secs(10);

/// The rejected datagrams since the last report.
#[derive(Debug, Default)]
pub(crate) struct Rejections {
    counts: BTreeMap<Rejected, (u64, SocketAddr)>,
    /// For each reason, the sender and time of the last rejected datagram.
    latest: BTreeMap<Rejected, (SocketAddr, Instant)>,
    /// For each member that uses a different key, the time at which the state machine was last
    /// notified of it.
    notified_at: BTreeMap<NodeId, Instant>,
    due: Option<Instant>,
    not_before: Instant,
}

impl Rejections {
    /// Counts one rejected datagram. Repeated datagrams are not counted, because they are normal on
    /// redundant networks.
    pub(crate) fn count(&mut self, now: Instant, reason: Rejected, from: SocketAddr) {
        if reason == Rejected::Replayed {
            return;
        }
        let entry = self.counts.entry(reason).or_insert((0, from));
        *entry = (entry.0 + 1, from);
        self.latest.insert(reason, (from, now));
        self.due.get_or_insert(self.not_before.max(now));
    }

    /// Returns whether the state machine should be notified again that `from` uses a different key.
    /// Even in a flood of datagrams, notifications are no more frequent than the fastest
    /// heartbeats.
    pub(crate) fn is_new(&mut self, now: Instant, from: NodeId) -> bool {
        let is_due = self.notified_at.get(&from).is_none_or(|at| now >= *at + NOTIFY_PERIOD);
        if is_due {
            self.notified_at.insert(from, now);
        }
        is_due
    }

    /// Returns the problems of the last few seconds, for `havre state`.
    pub(crate) fn present(&self, now: Instant) -> Vec<String> {
        let present = self.latest.iter().filter(|(_, (_, at))| now < *at + SHOWN_FOR);
        present.map(|(reason, (from, _))| format!("datagrams of {from}: {reason}")).collect()
    }

    /// Returns the time at which the next report is due.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.due
    }

    /// Returns the report if it is due.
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
        assert!(rejections.present(start + SHOWN_FOR).is_empty());
    }
}
