//! Detects that this node and a peer use two copies of the witness, each of which would grant a
//! lease. A cloned machine and a stale host name are enough for that.
//!
//! The nodes tell each other which process replies to them. After a restart of the witness they
//! disagree too, so both ask again. Only a process that replies before and after another one proves
//! that there are two. That proof is stored, and holds until the nodes name the same process.
//!
//! A copy of the running memory is the same process, so the nodes also compare when a lease last
//! expired or got a new holder. The primary then gives its copy a new identity, so that the
//! secondary can recognise that copy after the primary's death.

use std::collections::BTreeMap;

use crate::{ids::NodeId, time::Instant, wire::message::WitnessSighting};

/// Each node needs this many replies, because the first may have been under way already.
const REPLIES_MIN: u8 = 2;
/// Stands for a peer's witness that this node could not tell from its own without the peer.
const UNRECOGNISABLE: u32 = u32::MAX;

/// Returns the number with which a witness identifies itself.
pub(super) const fn witness_run(identity: Instant, leases_changed: Instant) -> u64 {
    (leases_changed.as_nanos() << 32) | (identity.as_nanos() % UNRECOGNISABLE as u64)
}

const fn process_of(run: u64) -> u32 {
    run as u32
}

#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
struct Disagreement {
    first: WitnessSighting,
    /// A reply from this process ends the disagreement, even if the peer is dead.
    process: u32,
    /// The replies to this node since the peer's witness was shown to be alive.
    own_replies: Option<u8>,
}

impl Disagreement {
    fn is_proven(&self) -> bool {
        self.own_replies >= Some(REPLIES_MIN)
    }
}

#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
pub struct WitnessTwins {
    own: Option<WitnessSighting>,
    peers: BTreeMap<NodeId, Disagreement>,
}

impl WitnessTwins {
    pub const fn own(&self) -> Option<WitnessSighting> {
        self.own
    }

    pub fn are_suspected(&self) -> bool {
        !self.peers.is_empty()
    }

    pub fn are_proven(&self) -> bool {
        self.rival().is_some()
    }

    /// Returns whether two copies claim to be the same process. A new identity would restart the
    /// peer's proof, so the peer first gets the time to complete it.
    pub fn look_alike(&self) -> bool {
        let own = self.own.map(|it| process_of(it.run));
        self.peers.values().any(|it| {
            it.own_replies >= Some(2 * REPLIES_MIN) && own == Some(process_of(it.first.run))
        })
    }

    /// Returns a peer that certainly uses another witness, and that witness's process.
    pub fn rival(&self) -> Option<(NodeId, u32)> {
        self.peers.iter().find(|(_, it)| it.is_proven()).map(|(peer, it)| (*peer, it.process))
    }

    pub fn recall(&mut self, (peer, process): (NodeId, u32)) {
        let first = WitnessSighting { run: process.into(), replies: 0 };
        self.peers.insert(peer, Disagreement { first, process, own_replies: Some(REPLIES_MIN) });
    }

    pub fn note_reply(&mut self, run: u64) {
        let Some(own) = self.own.as_mut().filter(|it| it.run == run) else {
            self.own = Some(WitnessSighting { run, replies: 0 });
            self.peers.retain(|_, it| {
                it.is_proven() && it.first.run != run && it.process != process_of(run)
            });
            return;
        };
        own.replies = own.replies.wrapping_add(u8::from(!self.peers.is_empty()));
        for count in self.peers.values_mut().flat_map(|it| &mut it.own_replies) {
            *count = count.saturating_add(1);
        }
    }

    pub fn note_peer(&mut self, peer: NodeId, seen: WitnessSighting) {
        let known =
            self.peers.remove(&peer).filter(|it| it.first.run == seen.run || it.is_proven());
        if self.own.is_none_or(|own| own.run != seen.run) {
            let mut it = known.unwrap_or(Disagreement {
                first: seen,
                process: UNRECOGNISABLE,
                own_replies: None,
            });
            if seen.replies.wrapping_sub(it.first.replies).cast_signed()
                >= REPLIES_MIN.cast_signed()
            {
                it.own_replies.get_or_insert(0);
            }
            it.first.run = seen.run;
            match self.own.map(|own| process_of(own.run) == process_of(seen.run)) {
                Some(true) => it.process = UNRECOGNISABLE,
                Some(false) => it.process = process_of(seen.run),
                None => {}
            }
            self.peers.insert(peer, it);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_expiry_of_a_lease_on_a_copy_of_the_memory_does_not_end_the_distrust() {
        let run = |changed| witness_run(Instant::from_millis(1), Instant::from_millis(changed));
        let mut twins = WitnessTwins::default();
        for replies in 0..=2 * REPLIES_MIN {
            twins.note_reply(run(3));
            twins.note_peer(NodeId(0), WitnessSighting { run: run(2), replies });
        }
        let mut rebooted = WitnessTwins::default();
        rebooted.recall(twins.rival().expect("a proof"));
        rebooted.note_reply(run(4));
        assert!(rebooted.are_proven());
        rebooted.note_peer(NodeId(0), WitnessSighting { run: run(4), replies: 0 });
        assert!(!rebooted.are_proven());
    }
}
