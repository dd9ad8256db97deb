//! The status of a node and its modules, which the command line, the console, the metrics and the
//! checkers of the simulator all read.

mod code;
mod impediment;
pub mod older_daemons;
mod reason;
mod refusal;
mod safeguards;

use std::{fmt, net::IpAddr, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    checks_record::ChecksStatus,
    generation::{Generation, Lineage},
    ids::{Epoch, LinkId, ModuleId, NodeId},
    time::Instant,
};

pub use code::{Refusal, RefusalCode};
pub use impediment::{Impediment, StorageTarget};
pub use reason::{ReasonCode, StateReason};
pub use refusal::{CommandRefusal, CommandStatus};
pub use safeguards::{Arbiter, MirrorSafeguards};

/// Role of a module on one node, with the names that SafeKit gives them.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "UPPERCASE")]
pub enum State {
    /// Stopped; can be started.
    #[default]
    Stop,
    /// Starting or stopping, or blocked until something is repaired.
    Wait,
    /// Primary without a synchronised secondary.
    Alone,
    /// Primary with a synchronised secondary.
    Prim,
    /// Secondary.
    Second,
    /// Member of a farm, or a light module, that runs.
    Up,
}

impl State {
    /// Exit code of `havre state -lq`: 0 STOP, 1 WAIT, 2 ALONE or UP, 3 PRIM, 4 SECOND.
    pub const fn exit_code(self) -> u8 {
        match self {
            Self::Stop => 0,
            Self::Wait => 1,
            Self::Alone | Self::Up => 2,
            Self::Prim => 3,
            Self::Second => 4,
        }
    }
}

impl fmt::Display for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Stop => "STOP",
            Self::Wait => "WAIT",
            Self::Alone => "ALONE",
            Self::Prim => "PRIM",
            Self::Second => "SECOND",
            Self::Up => "UP",
        })
    }
}

/// Colour of a state: red, orange, green.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
pub enum Phase {
    /// Red: stopped or blocked.
    #[default]
    NotReady,
    /// Orange: on the way.
    Transient,
    /// Green: works.
    Ready,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::NotReady => "NotReady",
            Self::Transient => "Transient",
            Self::Ready => "Ready",
        })
    }
}

/// Why a module waits. The text names the remedy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum WaitReason {
    /// The module is starting or stopping.
    Transition,
    /// The peer has not been heard yet and this copy may be stale (`notuptodate_server`).
    NotUpToDate,
    /// Neither node ever held data: an administrator must say which one is right with `prim`.
    NeverStarted,
    /// The peer runs the application and this node waits to be let in as its secondary.
    PeerNotReady,
    /// The peer died while this copy was half copied.
    #[serde(rename = "HalfCopied")]
    InconsistentCopy,
    /// The primary is gone and `failover="off"` forbids to take over.
    FailoverOff,
    /// No heartbeat, and no witness answers (`splitbrain_failure`).
    NoQuorum,
    /// The witness says that another node holds the right to run.
    LeaseHeld(NodeId),
    /// The witness says that this copy misses acknowledged writes.
    NotInSync,
    /// The two nodes were both primary; an administrator must choose with `prim`.
    Diverged,
    /// The peer has another configuration of this module.
    ConfigurationDiffers {
        /// Digest of the local configuration.
        local: u64,
        /// Digest of the peer's.
        remote: u64,
    },
    /// A member of the farm is heard under another key, and its side is the one that may serve.
    OtherKey { name: String },
    /// The right to run was lost while running.
    Fenced,
    /// A replicated directory cannot be used; the text is the operating system's.
    Volume(String),
    /// The virtual address cannot be used; the text is the operating system's.
    Address(String),
    /// This node waits until a lease has run out that it may have promised to respect before its
    /// restart.
    BootHold,
    /// A failover rule holds the module until it fires no more.
    Rule {
        /// Its label.
        rule: String,
        /// The resources that decided, with their states.
        resources: Vec<String>,
    },
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transition => f.write_str("starting or stopping"),
            Self::NotUpToDate => f.write_str(
                "data may be not up to date: waiting for the start of the other node \
                 (to run on this copy anyway: stop, then prim)",
            ),
            Self::NeverStarted => f.write_str(
                "first start: run `prim` on the node whose data are right, then start the other",
            ),
            Self::PeerNotReady => f.write_str("waiting for the other node to become primary"),
            Self::InconsistentCopy => f.write_str(
                "the primary was lost during resynchronisation: start the other node, \
                 or accept mixed data with `prim --force`",
            ),
            Self::FailoverOff => f.write_str(
                "failover is off: restart the other node, or stop this one and run `prim`",
            ),
            Self::NoQuorum => f.write_str(
                "no heartbeat and no witness answers: repair the network or the witness; only if \
                 the other node is off for certain: stop, then `prim` (with quorum=\"lease\", \
                 before it set quorum=\"none\" here: `havre module config -m AM --local`)",
            ),
            Self::LeaseHeld(node) => write!(f, "the witness says that {node} may still be primary"),
            Self::NotInSync => f.write_str(
                "the witness says that this copy misses acknowledged writes: start the other node",
            ),
            Self::Diverged => f.write_str(
                "both nodes were primary separately: choose with `prim` which data to keep",
            ),
            Self::ConfigurationDiffers { local, remote } => write!(
                f,
                "the configurations differ: {local:016x} here, {remote:016x} on the other node; \
                 install the same one on both",
            ),
            Self::OtherKey { name } => write!(
                f,
                "{name} is heard and uses another key, so that only one of the two sides may \
                 serve: repeat `havre cluster join` on the side that is wrong, with a bundle of \
                 the same `havre cluster init`",
            ),
            Self::Fenced => f.write_str("the right to run was lost: waiting for quorum"),
            Self::Volume(error) => write!(f, "replicated directory: {error}"),
            Self::Address(error) => write!(f, "virtual address: {error}"),
            Self::BootHold => f.write_str("letting an older lease run out"),
            Self::Rule { rule, resources } if resources.is_empty() => {
                write!(f, "failover rule {rule} makes it wait")
            }
            Self::Rule { rule, resources } => {
                write!(f, "failover rule {rule} makes it wait: {}", resources.join(", "))
            }
        }
    }
}

/// Progress of a resynchronisation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ResyncProgress {
    /// Bytes known to need comparison or copying when this pass began.
    pub bytes_total: u64,
    /// Bytes compared or copied so far.
    pub bytes_done: u64,
    /// Bytes sent because they differed.
    pub bytes_copied: u64,
    /// Time since the resynchronisation began.
    pub elapsed: Duration,
}

impl ResyncProgress {
    /// Time until the end at the mean speed so far; `None` while there is no speed yet.
    pub fn time_left(&self) -> Option<Duration> {
        let bytes_left = u128::from(self.bytes_total.saturating_sub(self.bytes_done));
        let scaled = bytes_left.checked_mul(self.elapsed.as_millis())?;
        let left_ms = scaled.checked_div(u128::from(self.bytes_done))?;
        u64::try_from(left_ms).ok().map(Duration::from_millis)
    }
}

/// A quarantine folder: files of this node that a resync did not overwrite or delete, but kept.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct QuarantinedFiles {
    /// The directory.
    pub place: String,
    /// Files and other entries in it, without directories.
    pub entries: u64,
}

/// One module on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ModuleStatus {
    pub module: ModuleId,
    pub name: String,
    pub state: State,
    pub phase: Phase,
    /// Why it waits, if it waits.
    pub wait: Option<WaitReason>,
    /// Why the last transition happened, in words.
    pub reason: StateReason,
    /// The stable code of that reason. A daemon of 0.2.0 or earlier does not send it.
    #[serde(default)]
    pub reason_code: Option<ReasonCode>,
    /// When the last transition happened.
    pub since: Instant,
    /// Whether this copy holds every acknowledged write, as far as this node can know.
    pub up_to_date: bool,
    /// History of this copy.
    pub lineage: Lineage,
    /// Whether the virtual addresses are set here.
    pub address_held: bool,
    /// Whether the application may be running here (start script begun, stop script not ended).
    pub application: bool,
    /// Right to run, under policy `lease`.
    pub epoch: Option<Epoch>,
    /// When the right to run ends unless it is renewed; `None` if it has no end.
    #[serde(rename = "right_until")]
    pub lease_until: Option<Instant>,
    /// Resynchronisation in progress.
    pub resync: Option<ResyncProgress>,
    /// Quarantine folders that nobody has acknowledged yet.
    #[serde(rename = "kept_aside")]
    pub quarantined_folders: Vec<QuarantinedFiles>,
    /// What does not work although the module goes on, and what to do: a start script that failed,
    /// or replication.
    #[serde(default)]
    pub problem: Option<String>,
    /// The other nodes of the module, as last heard: exactly one for a mirror.
    pub peers: Vec<PeerStatus>,
    /// How the load is shared; `None` unless the module is a farm.
    pub farm: Option<FarmStatus>,
    /// Digest of the configuration.
    pub signature: u64,
    /// How often its application was started in this run of the daemon.
    pub starts: u64,
    /// Checkers, rules, loop guard, switches.
    pub checks: ChecksStatus,
    /// Every order, and whether it would be carried out now; empty if the node's release does not
    /// tell.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "orders")]
    pub commands: Vec<CommandStatus>,
    /// The start script that failed, while the module goes on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_script: Option<String>,
    /// `None` for a farm, and if the node's release does not tell.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safeguards: Option<MirrorSafeguards>,
}

impl ModuleStatus {
    /// The code of the reason, also for the status of an older daemon.
    pub fn reason_code(&self) -> ReasonCode {
        self.reason_code.unwrap_or_else(|| older_daemons::reason_code(&self.reason.to_string()))
    }
}

/// How a farm shares its load, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FarmStatus {
    /// The member that decides who shares.
    pub leader: Option<NodeId>,
    /// Every member, this node included, in order.
    pub members: Vec<MemberStatus>,
    /// The load-balancing groups; empty without virtual addresses.
    pub groups: Vec<GroupStatus>,
    /// Whether new clients are taken here.
    pub open: bool,
    pub drain: DrainState,
    /// Connections established here, as last counted.
    pub connections: u32,
}

/// A member of a farm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberStatus {
    pub node: NodeId,
    pub name: String,
    pub standing: MemberStanding,
}

/// How a member of a farm is counted.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum MemberStanding {
    /// Not heard.
    Silent,
    /// Heard, but its module does not serve.
    NotReady,
    /// It has another configuration of the module: never counted.
    OtherConfiguration,
    /// It serves, but the leader does not count it (yet).
    NotCounted,
    /// It keeps the clients it has.
    Draining,
    /// It shares the load.
    Sharing,
}

impl fmt::Display for MemberStanding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Silent => "silent",
            Self::NotReady => "not ready",
            Self::OtherConfiguration => "other configuration",
            Self::NotCounted => "not counted",
            Self::Draining => "draining",
            Self::Sharing => "sharing",
        })
    }
}

/// How far a node is drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash, Serialize, Deserialize, JsonSchema)]
pub enum DrainState {
    /// It takes new clients.
    #[default]
    No,
    /// It takes no new clients, and still has connections.
    Under,
    /// It has no connection any more.
    Done,
}

/// One load-balancing group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupStatus {
    pub name: String,
    /// Buckets of this node, of 256.
    pub share: u16,
    /// Who owns each of the 256 buckets.
    pub owners: Vec<Option<NodeId>>,
    /// Buckets that this node owns and does not take yet, because another node must let go first.
    pub withheld: u16,
}

/// Another node of a module, as last heard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PeerStatus {
    pub node: NodeId,
    pub name: String,
    /// Whether heartbeats arrive.
    pub alive: bool,
    /// Its role, if known.
    pub state: Option<(State, Phase)>,
    /// Its generation, if known.
    pub generation: Option<Generation>,
    /// Each network: its name and whether heartbeats arrive on it.
    pub links: Vec<(LinkId, String, bool)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    pub node: NodeId,
    pub name: String,
    /// Its modules, by number.
    pub modules: Vec<ModuleStatus>,
    /// Whether the witness answered lately; `None` if there is no witness.
    pub witness: Option<bool>,
    /// Protocol version spoken.
    pub protocol: u16,
    /// What this node hears and cannot use, and what to do: wrong keys, other clusters or
    /// versions, doubled addresses.
    #[serde(default)]
    pub problems: Vec<String>,
}

impl NodeStatus {
    /// The status as a journal knows it. Journals hold a digest of each answer, so fields that are
    /// added to the status must stay out of its encoding, or stored journals would replay no more.
    pub(crate) fn for_journal(mut self) -> Self {
        for module in &mut self.modules {
            (module.commands, module.failed_script, module.safeguards) = (Vec::new(), None, None);
        }
        self
    }
}

/// A virtual address to be set, removed or announced.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VirtualIp {
    pub addr: IpAddr,
    /// Prefix length of a network in which the node has no other address; `None`: only the address
    /// itself is set (/32 or /128).
    pub prefix: Option<u8>,
    /// Interface; `None`: the one whose network contains the address.
    pub interface: Option<String>,
    /// Every node of a farm holds it: set without a test for other holders, and not announced
    /// unless told to.
    pub shared: bool,
}
