//! Configuration, inputs and outputs of the quorum.

use std::time::Duration;

use super::policy::PolicyKind;
use crate::{
    generation::Generation,
    ids::{Epoch, NodeId},
    time::Instant,
    wire::message::{Claim, ClaimDecision, WitnessReply, WitnessRequest},
};

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct QuorumSettings {
    pub kind: PolicyKind,
    pub node: NodeId,
    pub peer: NodeId,
    /// Length of a lease and of a secondary's promise.
    pub lease: Duration,
    /// How long one attempt to obtain the right may take.
    pub attempt: Duration,
    /// Period of repeated questions.
    pub resend: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuorumInput {
    /// This node wants to become primary and begin this generation.
    Acquire {
        generation: Generation,
        /// An administrator forced it.
        forced: bool,
    },
    /// The primary wants to begin this generation, held by itself alone.
    CommitStandalone(Generation),
    /// The peer holds every acknowledged write of this generation too.
    RecordBoth(Generation),
    /// This node was primary until now, so it has promised nothing.
    Unbound,
    /// This node runs nothing any more.
    Release,
    /// Whether heartbeats of the peer arrive.
    PeerAlive(bool),
    /// A heartbeat of a serving peer was heard: it relies on the promise of this node not to take
    /// over for one lease length.
    PeerServing,
    /// The peer backs this node, as the answer to a heartbeat sent at this moment.
    Backed(Instant),
    /// The peer answered a claim.
    ClaimAnswered {
        /// Number of the claim.
        nonce: u64,
        verdict: ClaimDecision,
    },
    WitnessAnswered(WitnessReply),
    /// Whether any host of policy `ping` answered.
    Pinged(bool),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuorumAction {
    Claim(Claim),
    Ask(WitnessRequest),
    /// Ping the hosts of the policy.
    Ping,
    /// The right is held.
    Acquired {
        /// Under this epoch, if the witness granted it.
        epoch: Option<Epoch>,
        /// The generation that the witness has on record, if any.
        recorded: Option<RecordedGeneration>,
    },
    /// The right was not obtained.
    Refused(QuorumRefusal),
    /// It is on record that this node alone holds every acknowledged write of the generation.
    Committed(Generation),
    /// The right has ended: stop at once.
    Lost,
}

/// What the witness had on record when it granted the lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RecordedGeneration {
    pub generation: Generation,
    /// Both nodes were recorded as in sync.
    pub shared: bool,
}

/// Why the right was not obtained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum QuorumRefusal {
    /// Nobody who could agree answered.
    NoAnswer,
    /// The peer serves, or is about to.
    PeerServing,
    /// The peer's copy is newer or unrelated.
    PeerLineage,
    /// The peer's configuration differs.
    PeerConfiguration,
    /// The witness says that the other node holds the lease.
    Held(NodeId),
    /// The witness says that this copy misses acknowledged writes.
    NotInSync,
    /// A promise made before the last restart may still bind this node.
    BootHold,
}
