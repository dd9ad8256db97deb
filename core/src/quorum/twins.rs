//! Detects that this node and a peer use two copies of the witness, each of which would grant a
//! lease. A cloned machine and a stale host name are enough for that.
//!
//! The nodes tell each other which process replies to them. After a restart of the witness they
//! disagree too, so both ask again. Only a process that replies before and after another one proves
//! that there are two. That proof is stored, and holds until the nodes name the same process.
//!
//! A witness counts as a new process whenever a lease expires or gets a new holder, which also
//! reveals a copy of its running memory.

use std::collections::BTreeMap;

use crate::{ids::NodeId, wire::message::WitnessSighting};

/// Each node needs this many replies, because the first may have been under way already.
const REPLIES_MIN: u8 = 2;

#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
struct Disagreement {
    first: WitnessSighting,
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

    /// Returns a peer that certainly uses another witness, and that witness's process.
    pub fn rival(&self) -> Option<(NodeId, u32)> {
        self.peers.iter().find(|(_, it)| it.is_proven()).map(|(peer, it)| (*peer, it.first.run))
    }

    pub fn recall(&mut self, (peer, run): (NodeId, u32)) {
        let first = WitnessSighting { run, replies: 0 };
        self.peers.insert(peer, Disagreement { first, own_replies: Some(REPLIES_MIN) });
    }

    pub fn note_reply(&mut self, run: u32) {
        let Some(own) = self.own.as_mut().filter(|it| it.run == run) else {
            self.own = Some(WitnessSighting { run, replies: 0 });
            self.peers.retain(|_, it| it.is_proven() && it.first.run != run);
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
            let mut it = known.unwrap_or(Disagreement { first: seen, own_replies: None });
            if seen.replies.wrapping_sub(it.first.replies).cast_signed()
                >= REPLIES_MIN.cast_signed()
            {
                it.own_replies.get_or_insert(0);
            }
            it.first.run = seen.run;
            self.peers.insert(peer, it);
        }
    }
}
