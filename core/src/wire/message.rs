//! The messages that nodes and the witness exchange in datagrams. Datagrams may be lost, duplicated
//! or reordered, so every message is either periodic or repeated until a reply arrives.

use std::net::Ipv4Addr;

use serde::{Deserialize, Serialize};

use crate::{
    generation::{Editions, Generation, Lineage},
    ids::{Epoch, Incarnation, ModuleId, NodeId},
    members::{BucketSet, MemberSet, MemberSlot},
    resource::ResourceState,
    status::{Phase, State},
};

/// The content of one datagram.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Message {
    Heartbeat(Heartbeat),
    /// A node requests its peer's consent to become primary or to continue alone. See [`Claim`].
    Claim {
        module: ModuleId,
        claim: Claim,
    },
    /// The reply to a claim.
    ClaimReply {
        module: ModuleId,
        /// The nonce of the claim.
        nonce: u64,
        verdict: ClaimDecision,
    },
    Witness {
        module: ModuleId,
        request: WitnessRequest,
    },
    WitnessReply {
        module: ModuleId,
        reply: WitnessReply,
    },
    /// The heartbeat for farms. It is numbered separately from the heartbeat for mirrors, because
    /// farms have their own heartbeat intervals.
    Farms(FarmHeartbeat),
    /// A step of a membership change. Only a cluster that is changed sends this message.
    Reconfiguration(super::reconfiguration::ReconfigurationMessage),
}

/// The periodic liveness message between two nodes that are members of the same farms.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FarmHeartbeat {
    /// Identifies the current run of the sender's daemon. The value changes when the daemon
    /// restarts.
    pub incarnation: Incarnation,
    /// The sequence number. It increases by one with each farm heartbeat to this peer during the
    /// current run.
    pub number: u64,
    /// Acknowledges the receiver's heartbeats. It holds the receiver's incarnation and the highest
    /// sequence number received from that incarnation on any network.
    pub heard: Option<(Incarnation, u64)>,
    /// The state of each of the sender's farms.
    pub farms: Vec<FarmSummary>,
}

/// The state of one farm on the sender, as far as the other members need to know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FarmSummary {
    pub module: ModuleId,
    /// The digest of the module's configuration. Nodes with different digests do not cooperate.
    pub signature: u64,
    pub state: State,
    pub phase: Phase,
    /// Whether the sender is ready to serve clients.
    pub ready: bool,
    /// Whether the sender is still waiting to learn which other members are alive. Until it knows,
    /// it must not be given a share of the load.
    pub listening: bool,
    /// Whether the sender accepts no new clients because an administrator is draining it.
    pub draining: bool,
    /// The members from which the sender receives heartbeats.
    pub hears: MemberSet,
    /// The leader that the sender follows. If the sender is the leader, the field holds its own
    /// slot.
    pub leader: Option<MemberSlot>,
    /// The members that share the load according to the sender's leader.
    pub sharing: MemberSet,
    /// Tells the other members which clients the sender may be accepting. Each entry is a set of
    /// members that share the load. From that set, a receiver can compute the sender's clients.
    ///
    /// The list holds the set in effect and any sets that are still being applied to the packet
    /// filter. Before its next heartbeat, the sender may accept new connections under any of them.
    pub claims: Vec<MemberSet>,
    /// For each group, the buckets (slices of the clients) that the sender does not own but in
    /// which it may still have connections.
    pub held: Vec<BucketSet>,
    /// The field is `Unknown` before protocol version 3.
    pub clients: ClientReach,
    /// The field is `Good` before protocol version 3.
    pub health: ApplicationHealth,
}

/// The result of a node's last probe of the clients' network.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClientReach {
    /// `None` if the node cannot tell.
    pub extent: Option<ReachExtent>,
    /// The third host that has last replied to the node.
    pub third_host: Option<Ipv4Addr>,
    pub link: LinkQuality,
    pub paths: ClientPaths,
}

/// How often a node has had to repeat its question to the third host.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum LinkQuality {
    #[default]
    Unclear,
    Lossy,
    Lossless,
}

/// What a node knows of its routes to the clients, and of its firewall.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ClientPaths {
    /// A host that has been connected to the virtual IP.
    pub client: Option<Ipv4Addr>,
    pub routes: ClientRoutes,
    /// The first of the application's ports.
    #[serde(with = "short_port")]
    pub port: Option<u16>,
    /// What the node has found at these ports of another node.
    pub knock: Option<PortKnock>,
    /// How many of these ports another node has found open on this one.
    pub open_ports: Option<u8>,
}

/// Encodes a port in two bytes instead of four, because the heartbeat of a full node has no room.
mod short_port {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    #[expect(clippy::ref_option, clippy::trivially_copy_pass_by_ref, reason = "serde calls it so")]
    pub(super) fn serialize<S: Serializer>(port: &Option<u16>, to: S) -> Result<S::Ok, S::Error> {
        port.unwrap_or(0).to_be_bytes().serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u16>, D::Error> {
        Ok(Some(u16::from_be_bytes(Deserialize::deserialize(from)?)).filter(|it| *it != 0))
    }
}

/// Which clients a node reaches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum ClientRoutes {
    #[default]
    None,
    /// It reaches the client that it names, but not the one that another node names.
    Some,
    /// It reaches both.
    All,
    /// It reaches other clients than the one that it names, and asks who reaches that one.
    Asks,
    /// It reaches both, and the client that it names also answers its pings.
    Echoes,
    /// It has a route to both, but a router bounces its pings to the client that it names.
    Bounces,
    /// It reaches both, and its pings get an echo from the network of the client that it names.
    Nears,
}

impl ClientPaths {
    pub fn has_client(self) -> bool {
        self.routes != ClientRoutes::None
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PortKnock {
    pub node: NodeId,
    /// How many ports have accepted or refused a connection.
    pub open: u8,
}

/// The best sign of clients among the hosts that reply to a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ReachExtent {
    Nobody,
    Nodes,
    Witness,
    /// A host that is no member of the cluster, or a gateway.
    ThirdHost,
}

impl ClientReach {
    /// Returns whether any host has replied.
    pub fn is_heard(self) -> bool {
        self.extent > Some(ReachExtent::Nobody)
    }

    pub fn exceeds(self, other: Self) -> bool {
        other.extent.is_some() && self.extent > other.extent
    }
}

/// What the checkers know about a running application, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize)]
pub enum ApplicationHealth {
    #[default]
    Good,
    /// A checker cannot probe, but that may still be a glitch.
    BrieflyUnknown,
    /// The application may have died unnoticed.
    Unknown,
    /// The application has failed on a farm's node, and has not been seen to work since.
    Failing,
}

/// The periodic liveness message between two nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// Identifies the current run of the sender's daemon. The value changes when the daemon
    /// restarts.
    pub incarnation: Incarnation,
    /// The sequence number. It increases by one with each heartbeat to this peer during the current
    /// run.
    pub number: u64,
    /// Acknowledges the receiver's heartbeats. It holds the receiver's incarnation and the highest
    /// sequence number received from that incarnation on any network.
    pub heard: Option<(Incarnation, u64)>,
    /// The state of each mirror module that is configured on the sender.
    pub modules: Vec<MirrorSummary>,
}

/// The state of one mirror module on the sender, as far as the peer needs to know it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MirrorSummary {
    pub module: ModuleId,
    /// The digest of the module's configuration. Nodes with different digests do not cooperate.
    pub signature: u64,
    pub state: State,
    pub phase: Phase,
    /// Whether the sender is running, starting or stopping the application, or may still hold the
    /// virtual IP address.
    pub serving: bool,
    /// Whether the sender promises not to take over for the duration of one lease.
    /// The promise starts when the sender received the primary's heartbeat that
    /// [`Heartbeat::heard`] acknowledges.
    pub backing: bool,
    /// Whether the application is running and a secondary may join.
    pub open: bool,
    /// Whether the module is started.
    pub started: bool,
    /// Whether the sender is requesting permission to run the application.
    pub wanting: bool,
    /// The durable history of the sender's copy of the data.
    pub lineage: Lineage,
    /// Whether the sender was the most recent primary, as far as it knows.
    pub was_primary: bool,
    /// Whether the sender is a primary that is giving up its role in a switchover. If so, the
    /// secondary should take over now.
    pub yielding: bool,
    /// Whether the sender is requesting a switchover from the current primary.
    pub swap_wanted: bool,
    /// Whether the sender takes over automatically when it is secondary. It is `false` with
    /// `failover="off"`.
    pub failover: bool,
    /// Whether the sender needs a full resync because it received the command `second fullsync`.
    pub full_resync: bool,
    /// The states, on the sender, of the resources that the peer's failover rules read. Both nodes
    /// derive the order of this list from the configuration.
    pub resources: Vec<ResourceState>,
    /// The sender's edition, and the receiver's edition as the sender last saw it. An edition is a
    /// counter that shows whether a node was restored from a snapshot. The field is `None` in
    /// protocol version 1.
    pub editions: Option<Editions>,
    /// How well the sender could serve. The field is `None` before protocol version 3.
    pub fitness: Option<ServingFitness>,
    /// The signature under which this mirror has retired its witness for a membership change. The
    /// field is `None` before protocol version 3.
    pub retired_under: Option<u64>,
}

impl MirrorSummary {
    /// Returns whether the other node's older copy may have the only intact version of a file.
    pub fn has_damaged_data(&self) -> bool {
        self.fitness.is_some_and(|it| it.has_damaged_data)
    }

    /// Returns whether the sender has no role and would take none, as with a broken disk.
    pub const fn is_out_of_service(&self) -> bool {
        !(self.started || self.failover || self.serving)
    }
}

/// The facts with which two nodes compare where the application could serve.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServingFitness {
    pub start: StartOutlook,
    /// Whether the sender's start script has found the data damaged.
    pub has_damaged_data: bool,
    /// Whether the sender's data disks have free space.
    pub has_room: bool,
    pub reaches_witness: bool,
    pub clients: ClientReach,
    pub witness: Option<WitnessSighting>,
    /// How long the sender's promises last, in milliseconds. Other settings may give it another
    /// lease length.
    pub promise_ms: u16,
}

/// What a node expects of a start of the application on itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartOutlook {
    /// Its last start has failed, or something keeps the application from starting now.
    Doubtful,
    Good,
    /// It restarts the application in vain or cannot probe it, and would hand it over if the peer
    /// could start it.
    Futile,
    /// Like `Good`, but a mirror that the application needs runs on the peer, and must move first.
    AwaitsDependency,
}

/// Which process of the witness replies to a node. See `quorum/twins.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessSighting {
    /// An arbitrary number, which is 0 for every older release.
    pub run: u64,
    /// Counts that process's replies while a peer reports another one. It wraps around.
    pub replies: u8,
}

/// A request for the peer's consent to begin a new generation. A generation is a period during
/// which the same nodes hold every acknowledged write.
///
/// The request is repeated until a reply arrives. `nonce` distinguishes a repetition from a new
/// request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Claim {
    /// The request's number. It is unique within one run of the requesting node's daemon.
    pub nonce: u64,
    /// Identifies the current run of the requesting node's daemon.
    pub incarnation: Incarnation,
    /// The generation that the requesting node is about to begin. Before the peer consents, it
    /// records on disk that this generation makes its own copy outdated.
    pub generation: Generation,
    /// Whether the requesting node wants to become primary. If `false`, the node is already primary
    /// and wants to continue standalone.
    pub promote: bool,
    /// Whether an administrator forced the claim. If so, the peer consents even if its own copy is
    /// newer or has diverged.
    pub forced: bool,
}

/// The peer's reply to a [`Claim`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClaimDecision {
    /// The peer has recorded on disk that its copy is outdated. It will not become primary as long
    /// as it receives heartbeats from the requesting node.
    Granted,
    /// The peer is primary or is becoming primary.
    RefusedServing,
    /// The peer's copy is newer, or the two copies have diverged.
    RefusedLineage,
    /// The configurations differ.
    RefusedConfiguration,
    /// The requesting node may become primary, but the peer's copy still counts as current. Another
    /// claim or the witness must record the generation. Only protocol version 3 has this reply.
    Lent,
}

/// A request to the witness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessRequest {
    /// The request's number, which the reply repeats. It is unique within one run of the requesting
    /// node's daemon.
    pub nonce: u64,
    /// Identifies the current run of the requesting node's daemon.
    pub incarnation: Incarnation,
    pub verb: WitnessVerb,
}

/// The operation that a node requests from the witness.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WitnessVerb {
    /// Requests the lease in order to become primary.
    Acquire {
        /// The duration of the lease, in milliseconds.
        lease_ms: u32,
        /// Whether an administrator forced this node to become primary. If so, the witness does not
        /// require the node to be recorded as in sync.
        forced: bool,
    },
    /// Extends the lease with the number `epoch`.
    Renew {
        /// The new duration of the lease, counted from now, in milliseconds.
        lease_ms: u32,
        /// The epoch (the number) of the lease.
        epoch: Epoch,
    },
    /// Records which nodes hold every acknowledged write.
    Commit {
        /// The epoch (the number) of the lease that the node holds.
        epoch: Epoch,
        /// The generation that is current from now on.
        generation: Generation,
        /// The nodes that hold every acknowledged write of that generation.
        in_sync: Vec<NodeId>,
    },
    /// Releases the lease.
    Release {
        /// The epoch (the number) of the lease to release.
        epoch: Epoch,
    },
    /// Requests the lease for a consistent copy with this history. If it includes the recorded
    /// generation, the node counts as in sync, because the witness has only missed its resync.
    /// Before protocol version 3, a plain `Acquire` is sent instead.
    AcquireWithHistory { lease_ms: u32, history: Vec<Generation> },
}

impl WitnessVerb {
    /// A request that only tests whether the witness replies. It has no effect, because no node
    /// ever holds epoch 0. The epoch in the refusal identifies the witness's process.
    pub const TEST: Self = Self::Renew { lease_ms: 0, epoch: Epoch(0) };
    /// Like `TEST`, but the process first takes a new identity, which its clones do not share. To
    /// an older release, this is one more renewal of a lease that nobody holds.
    pub const DISTINGUISH: Self = Self::Renew { lease_ms: 1, epoch: Epoch(0) };

    pub fn is_test(&self) -> bool {
        [Self::TEST, Self::DISTINGUISH].contains(self)
    }
}

/// The witness's reply to a request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessReply {
    /// The nonce of the request.
    pub nonce: u64,
    pub verdict: WitnessAnswer,
}

/// The witness's decision. The witness makes a decision durable before it sends the reply.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum WitnessAnswer {
    /// The lease is granted. Its duration counts from the moment at which the request was sent.
    Granted {
        /// The epoch of the lease.
        epoch: Epoch,
        /// The recorded generation, if any.
        generation: Option<Generation>,
        /// The nodes recorded as in sync.
        in_sync: Vec<NodeId>,
    },
    /// The witness has durably recorded the contents of a [`WitnessVerb::Commit`].
    Committed {
        /// The epoch of the lease.
        epoch: Epoch,
    },
    /// Another node holds the lease.
    RefusedHeld {
        holder: NodeId,
        /// That lease expires after at most this many milliseconds.
        remaining_ms: u32,
    },
    /// According to the witness's record, the requesting node may lack some acknowledged writes.
    RefusedNotInSync { in_sync: Vec<NodeId> },
    /// The epoch in the request is not the current epoch.
    RefusedEpoch {
        /// The current epoch.
        epoch: Epoch,
    },
    /// The witness has just started and must wait for earlier leases to expire.
    RefusedStarting {
        /// The remaining waiting time, in milliseconds.
        remaining_ms: u32,
    },
}
