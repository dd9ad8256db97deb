//! The configuration, inputs and outputs of the quorum, which decides whether this node may run the
//! application.

use std::time::Duration;

use super::{WitnessTenure, policy::PolicyKind};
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
    /// The length of a lease and of a secondary's promise.
    pub lease: Duration,
    /// The time limit for one attempt to obtain the permission to run.
    pub attempt: Duration,
    /// The interval at which unanswered requests are sent again.
    pub resend: Duration,
    /// Without a witness: how long a silent peer gets to find out that this node is only unheard.
    pub notice_period: Duration,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuorumInput {
    /// This node wants to become primary and begin this generation.
    Acquire {
        generation: Generation,
        /// Whether an administrator forced the promotion.
        forced: bool,
        /// The generations whose acknowledged writes the local copy holds, if it is consistent.
        history: Vec<Generation>,
    },
    /// The primary wants to begin this generation without its peer.
    CommitStandalone(Generation),
    /// The peer also holds every acknowledged write of this generation.
    RecordBoth(Generation),
    /// The same, and this is the last record that the witness shall get.
    Retire(Generation),
    Tenure(WitnessTenure),
    /// The peer's copy is on record as outdated (`true`), or may be current again (`false`).
    PeerOutdated(bool),
    /// This node was primary until its daemon restarted, so it cannot have promised anything to the
    /// peer.
    Unbound,
    /// The peer was in sync when the daemon restarted. If it is silent, it times out by this time.
    PeerTimesOut(Instant),
    /// This node no longer runs the application, and gives up its permission.
    Release,
    /// The peer's heartbeats started (`true`) or stopped (`false`) arriving.
    PeerAlive(bool),
    /// Whether the peer cannot hear a claim, and will stay passive. It matters only without a
    /// witness.
    PeerAbstains(bool),
    /// A heartbeat arrived from a peer that is serving. That peer relies on this node's promise not
    /// to take over for one lease length.
    PeerServing,
    /// The same promise, but without a sign that the peer was forced. For example, an outdated peer
    /// may only be cleaning up after a start of its daemon.
    PeerMayHoldLease,
    /// The peer promised not to take over, in reply to a heartbeat that was sent at this time.
    Backed(Instant),
    /// The peer replied to a claim.
    ClaimAnswered {
        /// The number of the claim.
        nonce: u64,
        verdict: ClaimDecision,
    },
    WitnessAnswered(WitnessReply),
    /// The ping finished. The value is true if any of the configured hosts answered.
    Pinged(bool),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuorumAction {
    Claim(Claim),
    Ask(WitnessRequest),
    /// Ping the hosts that are configured for the policy `ping`.
    Ping,
    /// This node may now run the application.
    Acquired {
        /// The epoch of the lease, if the witness granted it.
        epoch: Option<Epoch>,
        /// The generation in the witness's record, if any.
        recorded: Option<RecordedGeneration>,
    },
    /// The permission to run the application was refused.
    Refused(QuorumRefusal),
    /// The quorum has accepted that this node alone holds every acknowledged write of the
    /// generation.
    Committed(Generation),
    /// The witness has its last record, so it votes no more.
    Retired,
    /// The successor of a retired witness has a record of its own.
    Succeeded,
    /// The permission has ended, so the application must be stopped immediately.
    Lost,
}

/// The content of the witness's record at the time when the lease was granted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct RecordedGeneration {
    pub generation: Generation,
    /// Whether both nodes were recorded as in sync.
    pub shared: bool,
}

/// The reason why the permission to run the application was refused.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum QuorumRefusal {
    /// Neither the peer nor an arbiter (the witness or a pinged host) replied.
    NoAnswer,
    /// The peer is serving, or is about to serve.
    PeerServing,
    /// The peer's copy is newer or unrelated.
    PeerLineage,
    /// The peer's configuration differs.
    PeerConfiguration,
    /// The witness reports that this other node holds the lease.
    Held(NodeId),
    /// The witness reports that the local copy lacks acknowledged writes.
    NotInSync,
    /// The witness has no record of the module, for example because it is a new machine.
    NoRecord,
    /// A promise that this node made before its last restart may still apply.
    BootHold,
}
