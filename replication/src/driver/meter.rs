//! Measures what replication costs on a source (the primary): the bytes that it sends, and the time
//! that it adds to commits. No decision depends on these figures.
//!
//! A commit is a barrier, such as `fsync`. Its *added latency* is the time from the end of the
//! local flush to the reply, because without replication the reply would follow the flush at once.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering::Relaxed},
};

use havre_core::{replication::source::RequestTicket, time::Instant};

/// The totals of one module. The data path adds to them, and any thread may read them.
#[derive(Debug, Default)]
pub struct TrafficCounters {
    bytes: AtomicU64,
    commits: AtomicU64,
    added_ns: AtomicU64,
}

/// A reading of [`TrafficCounters`].
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct TrafficTotals {
    /// The bytes of changes and of resyncs that were sent to the target.
    pub bytes: u64,
    /// The commits that were made while replication was synchronous.
    pub commits: u64,
    /// The sum of the added latencies of those commits.
    pub added_ns: u64,
}

impl TrafficCounters {
    pub fn sent(&self, bytes: usize) {
        self.bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub fn totals(&self) -> TrafficTotals {
        let [bytes, commits, added_ns] =
            [&self.bytes, &self.commits, &self.added_ns].map(|counter| counter.load(Relaxed));
        TrafficTotals { bytes, commits, added_ns }
    }
}

#[derive(Debug, Clone, Default)]
pub struct SourceMeter {
    pub counters: Arc<TrafficCounters>,
    /// The time of the state machine's last input. Using it saves a reading of the clock.
    pub(super) now: Option<Instant>,
    /// When the local flush of each open commit ended, indexed by ticket.
    flushed: Vec<Option<Instant>>,
}

impl SourceMeter {
    pub(super) fn flushed(&mut self, ticket: RequestTicket) {
        let index = ticket.0 as usize;
        if index >= self.flushed.len() {
            self.flushed.resize(index + 1, None);
        }
        self.flushed[index] = self.now;
    }

    #[inline]
    pub(super) fn completed(&mut self, ticket: RequestTicket) {
        let flushed = self.flushed.get_mut(ticket.0 as usize).and_then(Option::take);
        if let Some((flushed, now)) = flushed.zip(self.now) {
            self.counters.commits.fetch_add(1, Relaxed);
            self.counters.added_ns.fetch_add(now.since(flushed).as_nanos() as u64, Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_the_wait_after_the_local_flush_of_a_commit_is_counted() {
        let at = |ms| Some(Instant::ZERO + Duration::from_millis(ms));
        let mut meter = SourceMeter { now: at(5), ..SourceMeter::default() };
        meter.flushed(RequestTicket(3));
        meter.now = at(7);
        // The ticket 0 is a plain write, and so is the second use of the ticket 3.
        [0, 3, 3].into_iter().for_each(|ticket| meter.completed(RequestTicket(ticket)));
        let expected = TrafficTotals { bytes: 0, commits: 1, added_ns: 2_000_000 };
        assert_eq!(meter.counters.totals(), expected);
    }
}
