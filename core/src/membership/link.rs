//! The heartbeat session with one peer: numbers, acknowledgements, repetitions.
//!
//! Each heartbeat is numbered and acknowledges the last number that was heard of the other side.
//! What a hearer has promised counts from the moment at which the acknowledged heartbeat was
//! *sent*, whatever the network did meanwhile. Late, repeated and foreign datagrams are told apart
//! here.
//!
//! A heartbeat is believed once the sender's present run has *proven* that it lives, by
//! acknowledging something that this run of ours sent. A recording from before our start cannot do
//! that, whoever repeats it now. Two live nodes prove themselves to each other within one round
//! trip.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    ids::{Incarnation, LinkId},
    time::Instant,
};

/// Heartbeats whose time of sending is remembered.
const SENT_MAX: usize = 256;
/// Ended runs of the peer that are remembered, so that a late datagram does not revive them.
const RETIRED_MAX: usize = 8;

/// What a received heartbeat turned out to be.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HeartbeatOutcome {
    /// Late, repeated, or of an ended run: says nothing about the present.
    Stale,
    /// New, but its sender has not acknowledged anything of this run of ours: it may have been
    /// recorded before our start.
    Unproven,
    /// New on this network.
    Fresh {
        /// The peer's daemon was restarted since the last one.
        restarted: bool,
        /// No newer heartbeat has been heard on any network: its content is the latest.
        latest: bool,
        /// The heartbeat of ours that it acknowledges, if any.
        echo: Option<AcknowledgedHeartbeat>,
    },
}

/// A heartbeat of ours that the peer has acknowledged.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct AcknowledgedHeartbeat {
    pub number: u64,
    /// When it was sent.
    pub sent: Instant,
}

/// Heartbeat session with one peer.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct HeartbeatSession {
    incarnation: Incarnation,
    number: u64,
    sent: VecDeque<(u64, Instant)>,
    peer: Option<Incarnation>,
    /// The peer's present run has acknowledged a heartbeat of this run of ours.
    proven: bool,
    /// An earlier run of the peer has proven itself.
    known: bool,
    peer_number: u64,
    per_link: BTreeMap<LinkId, u64>,
    /// Runs of the peer that count as ended, each with the last number that this node had sent by
    /// then.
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

    /// Numbers a heartbeat that is sent now.
    pub fn sending(&mut self, now: Instant) -> u64 {
        self.number += 1;
        if self.sent.len() == SENT_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back((self.number, now));
        self.number
    }

    /// The peer's run and the highest number heard of it.
    pub fn heard(&self) -> Option<(Incarnation, u64)> {
        self.peer.map(|p| (p, self.peer_number))
    }

    pub fn peer(&self) -> Option<Incarnation> {
        self.peer
    }

    /// Whether what this run of the peer says is believed.
    pub fn believes(&self, run: Incarnation) -> bool {
        self.proven && self.peer == Some(run)
    }

    /// Whether the peer's present run has proven that it lives.
    pub fn proven(&self) -> bool {
        self.proven
    }

    /// Judges a heartbeat that arrived on `link`.
    pub fn receive(
        &mut self,
        link: LinkId,
        incarnation: Incarnation,
        number: u64,
        heard: Option<(Incarnation, u64)>,
    ) -> HeartbeatOutcome {
        if self.peer != Some(incarnation) {
            if let Some(place) = self.retired.iter().position(|(run, _)| *run == incarnation) {
                // A delayed datagram of an earlier run may arrive after the first one of a later
                // run, which then counts as ended. Only a live run acknowledges what was sent
                // since.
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
