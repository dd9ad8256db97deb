//! The heartbeat session with one peer. It numbers and acknowledges heartbeats, and detects late,
//! repeated and replayed datagrams.
//!
//! Each heartbeat has a number, and acknowledges the highest number received from the other side.
//! An acknowledgement may carry the peer's promise not to take over for a while. That period is
//! measured from the time at which the acknowledged heartbeat was *sent*, so network delays cannot
//! extend it.
//!
//! A *run* (or incarnation) is the life of a daemon from its start to its exit. Heartbeats are
//! accepted only after the sender's current run has *proven* that it is live. The proof is an
//! acknowledgement of a heartbeat from this node's current run. Replayed datagrams from before this
//! daemon started cannot contain such an acknowledgement. Two live nodes complete the proof within
//! one round trip.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    ids::{Incarnation, LinkId},
    time::Instant,
};

/// The number of heartbeats whose send time is remembered.
const SENT_MAX: usize = 256;
/// The session remembers this many of the peer's ended runs, so that a late datagram does not make
/// an ended run current again.
const RETIRED_MAX: usize = 8;

/// The classification of a received heartbeat.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeartbeatOutcome {
    /// The heartbeat is late, is a duplicate, or comes from an ended run, so it is ignored.
    Stale,
    /// The heartbeat is new, but its sender has not acknowledged any heartbeat from this node's
    /// current run. It may be a replay.
    Unproven,
    /// The heartbeat is new on this network.
    Fresh {
        /// Whether the peer's daemon has restarted since the previous heartbeat.
        restarted: bool,
        /// Whether this is the newest heartbeat received on any network. If so, its content is
        /// current.
        latest: bool,
        /// The local heartbeat that this heartbeat acknowledges, if any.
        echo: Option<AcknowledgedHeartbeat>,
    },
}

/// A heartbeat from this node that the peer has acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcknowledgedHeartbeat {
    pub number: u64,
    /// The time at which the heartbeat was sent.
    pub sent: Instant,
}

/// The heartbeat session with one peer.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct HeartbeatSession {
    incarnation: Incarnation,
    number: u64,
    sent: VecDeque<(u64, Instant)>,
    peer: Option<Incarnation>,
    /// Whether the peer's current run has acknowledged a heartbeat from this node's current run.
    proven: bool,
    /// Whether any run of the peer has been proven live in this session.
    known: bool,
    peer_number: u64,
    per_link: BTreeMap<LinkId, u64>,
    /// The peer's runs that count as ended. Each entry also holds the number of the last heartbeat
    /// that this node sent before the run was replaced.
    retired: VecDeque<(Incarnation, u64)>,
}

impl HeartbeatSession {
    pub fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            number: 0,
            sent: VecDeque::new(),
            peer: None,
            proven: false,
            known: false,
            peer_number: 0,
            per_link: BTreeMap::new(),
            retired: VecDeque::new(),
        }
    }

    /// Returns the number for a heartbeat that is being sent, and remembers its send time.
    pub fn sending(&mut self, now: Instant) -> u64 {
        self.number += 1;
        if self.sent.len() == SENT_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back((self.number, now));
        self.number
    }

    /// Returns the peer's current run and the highest heartbeat number received from that run.
    pub fn heard(&self) -> Option<(Incarnation, u64)> {
        self.peer.map(|p| (p, self.peer_number))
    }

    pub fn peer(&self) -> Option<Incarnation> {
        self.peer
    }

    /// Returns whether `run` is the peer's current run and has proven that it is live.
    pub fn believes(&self, run: Incarnation) -> bool {
        self.proven && self.peer == Some(run)
    }

    /// Returns whether the peer's current run has proven that it is live.
    pub fn proven(&self) -> bool {
        self.proven
    }

    /// Classifies a heartbeat that arrived on `link`.
    pub fn receive(
        &mut self,
        link: LinkId,
        incarnation: Incarnation,
        number: u64,
        heard: Option<(Incarnation, u64)>,
    ) -> HeartbeatOutcome {
        if self.peer != Some(incarnation) {
            if let Some(place) = self.retired.iter().position(|(run, _)| *run == incarnation) {
                // A delayed datagram from an earlier run can replace the live run, which then
                // wrongly counts as ended (retired). Only a live run can acknowledge a heartbeat
                // that was sent after its retirement. Such an acknowledgement makes the run current
                // again.
                let since = self.retired[place].1;
                if heard.is_none_or(|(run, n)| run != self.incarnation || n <= since) {
                    return HeartbeatOutcome::Stale;
                }
                self.retired.remove(place);
            }
            if let Some(old) = self.peer.replace(incarnation) {
                if self.retired.len() == RETIRED_MAX {
                    self.retired.pop_front();
                }
                self.retired.push_back((old, self.number));
            }
            self.proven = false;
            self.peer_number = 0;
            self.per_link.clear();
        }
        let last = self.per_link.entry(link).or_insert(0);
        if number <= *last {
            return HeartbeatOutcome::Stale;
        }
        *last = number;
        let latest = number > self.peer_number;
        self.peer_number = self.peer_number.max(number);
        let answered = heard.filter(|(run, _)| *run == self.incarnation);
        let mut restarted = false;
        if !self.proven {
            if answered.is_none() {
                return HeartbeatOutcome::Unproven;
            }
            self.proven = true;
            restarted = std::mem::replace(&mut self.known, true);
        }
        let echo = answered.and_then(|(_, n)| {
            self.sent
                .iter()
                .rev()
                .find(|(sent, _)| *sent == n)
                .map(|&(number, sent)| AcknowledgedHeartbeat { number, sent })
        });
        HeartbeatOutcome::Fresh { restarted, latest, echo }
    }
}

#[cfg(test)]
mod tests;
