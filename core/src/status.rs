//! The status of a node and its modules. The command line, the console, the metrics and the
//! simulator's checks all read these types.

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
    rules::RuleAction,
    time::Instant,
};

pub use code::{Refusal, RefusalCode};
pub use impediment::{Impediment, StorageTarget};
pub use reason::{ReasonCode, StateReason};
pub use refusal::{CommandRefusal, CommandStatus};
pub use safeguards::{Arbiter, ClientSilence, MirrorSafeguards};

/// The state of a module on one node. The names are the same as in SafeKit.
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
    /// The module is stopped, and can be started.
    #[default]
    Stop,
    /// The module is starting or stopping, or is blocked until a problem is resolved.
    Wait,
    /// The node is primary, and has no synchronised secondary.
    Alone,
    /// The node is primary, and has a synchronised secondary.
    Prim,
    /// The node is secondary.
    Second,
    /// The application of a farm or a light module is running.
    Up,
}

impl State {
    /// Returns the exit code of `havre state -lq`: 0 for STOP, 1 for WAIT, 2 for ALONE or UP, 3 for
    /// PRIM and 4 for SECOND.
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

/// The readiness of a module within its state, which is shown as red, orange or green.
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
    /// The module is stopped or blocked (red).
    #[default]
    NotReady,
    /// The module is changing state (orange).
    Transient,
    /// The module is working (green).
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

/// The reason why a module waits. If an administrator must act, the displayed text includes the
/// remedy.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub enum WaitReason {
    /// The module is starting or stopping.
    Transition,
    /// The local copy may be outdated, and the peer has not started yet. SafeKit calls this
    /// `notuptodate_server`.
    NotUpToDate,
    /// Neither node has ever held data. An administrator must run `prim` on the node with the
    /// correct data.
    NeverStarted,
    /// This node waits for the peer to become primary and to accept a secondary.
    PeerNotReady,
    /// The primary was lost during a resync, which left the local copy inconsistent.
    #[serde(rename = "HalfCopied")]
    InconsistentCopy,
    /// The primary is gone, and `failover="off"` forbids a failover.
    FailoverOff,
    /// Neither the peer nor the witness responds (`splitbrain_failure`).
    NoQuorum,
    /// The witness reports that another node holds the lease.
    LeaseHeld(NodeId),
    /// The witness reports that the local copy lacks acknowledged writes.
    NotInSync,
    /// The copies have diverged in a split brain. An administrator must choose one copy with
    /// `prim`.
    Diverged,
    /// The peer has a different configuration of this module.
    ConfigurationDiffers {
        /// The digest of the local configuration.
        local: u64,
        /// The digest of the peer's configuration.
        remote: u64,
    },
    /// The farm is split because some members use another cluster key. The members that have the
    /// same key as the node `name` have priority, so this node waits.
    OtherKey { name: String },
    /// This node lost its lease while it was running the application.
    Fenced,
    /// A replicated directory cannot be used. The text describes the error.
    Volume(String),
    /// The virtual IP address cannot be used. The text is the operating system's error.
    Address(String),
    /// Before it restarted, this node may have promised to respect the peer's lease. It waits until
    /// that lease would have expired.
    BootHold,
    /// A failover rule keeps the module in WAIT until the rule stops firing.
    Rule {
        /// The label of the rule.
        rule: String,
        /// The resources that triggered the rule, with their states.
        resources: Vec<String>,
    },
    /// A membership change is not complete.
    MembersChanging,
}

impl fmt::Display for WaitReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Transition => f.write_str("starting or stopping"),
            Self::NotUpToDate => f.write_str(
                "the data may not be up to date: waiting for the other node to start (to run on \
                 this copy anyway, run `stop` and then `prim`, which may lose the latest writes)",
            ),
            Self::NeverStarted => f.write_str(
                "first start: run `prim` on the node that has the correct data, then start the \
                 other node",
            ),
            Self::PeerNotReady => f.write_str("waiting for the other node to become primary"),
            Self::InconsistentCopy => f.write_str(
                "the primary was lost during resynchronisation or after a write had failed here, \
                 so this copy is inconsistent: start the other node, or accept a mix of old and \
                 new data with `prim --force`",
            ),
            Self::FailoverOff => f.write_str(
                "failover is off: restart the other node, or run `stop` and then `prim` on this \
                 node",
            ),
            Self::NoQuorum => f.write_str(
                "no heartbeat and no witness answers: repair the network or the witness. Only if \
                 you are certain that the other node is off, run `prim --without-witness`, or \
                 `stop` and then `prim` if the module uses no witness",
            ),
            Self::LeaseHeld(_) => {
                f.write_str("the witness says that the other node may still be primary")
            }
            Self::NotInSync => f.write_str(
                "the witness reports that this copy may lack acknowledged writes: start the other \
                 node",
            ),
            Self::Diverged => f.write_str(
                "split brain: both nodes were primary separately; to keep this copy, run `stop` on \
                 the other node, `prim` here and `start` there; to give it up while the other node \
                 is primary, run `second` here",
            ),
            Self::ConfigurationDiffers { local, remote } => write!(
                f,
                "the configurations differ: {local:016x} here, {remote:016x} on the other node; \
                 install the same one on both",
            ),
            Self::OtherKey { name } => write!(
                f,
                "{name} uses another key than this node, so the farm is split and only one side \
                 may serve: repeat `havre cluster join` on the nodes with the wrong key, using \
                 a bundle from the same `havre cluster init`",
            ),
            Self::Fenced => f.write_str("the lease was lost: waiting for quorum"),
            Self::Volume(error) => write!(f, "replicated directory: {error}"),
            Self::Address(error) => write!(f, "virtual IP address: {error}"),
            Self::MembersChanging => {
                f.write_str("the cluster's members are being changed; see `havre cluster members`")
            }
            Self::BootHold => f.write_str("waiting for an earlier lease to expire"),
            Self::Rule { rule, resources } if resources.is_empty() => {
                write!(f, "failover rule {rule} keeps the module waiting")
            }
            Self::Rule { rule, resources } => {
                write!(f, "failover rule {rule} keeps the module waiting: {}", resources.join(", "))
            }
        }
    }
}

/// The progress of a resync.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ResyncProgress {
    /// The estimated total number of bytes to compare or copy.
    pub bytes_total: u64,
    /// The number of bytes compared or copied so far.
    pub bytes_done: u64,
    /// The number of bytes that were sent because they differed.
    pub bytes_copied: u64,
    /// The time since the resync began.
    pub elapsed: Duration,
}

impl ResyncProgress {
    /// Returns the remaining time at the average speed so far, or `None` if there is no progress to
    /// measure yet.
    pub fn time_left(&self) -> Option<Duration> {
        let bytes_left = u128::from(self.bytes_total.saturating_sub(self.bytes_done));
        let scaled = bytes_left.checked_mul(self.elapsed.as_millis())?;
        let left_ms = scaled.checked_div(u128::from(self.bytes_done))?;
        u64::try_from(left_ms).ok().map(Duration::from_millis)
    }
}

/// A quarantine folder. A resync saves local files there instead of overwriting or deleting them.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
pub struct QuarantinedFiles {
    /// The path of the folder.
    pub place: String,
    /// The number of entries in the folder, excluding directories.
    pub entries: u64,
}

/// The status of one module on one node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ModuleStatus {
    pub module: ModuleId,
    pub name: String,
    pub state: State,
    pub phase: Phase,
    /// The reason why the module is waiting, if it is.
    pub wait: Option<WaitReason>,
    /// The reason for the last change of state, as text.
    pub reason: StateReason,
    /// The stable code of that reason. Daemons of version 0.2.0 or earlier do not send it.
    #[serde(default)]
    pub reason_code: Option<ReasonCode>,
    /// The time of the last change of state.
    pub since: Instant,
    /// Whether the local copy holds every acknowledged write, as far as this node can know.
    pub up_to_date: bool,
    /// The history of the local copy.
    pub lineage: Lineage,
    /// Whether this node holds the virtual IP addresses.
    pub address_held: bool,
    /// Whether the application may be running on this node. This is true from the beginning of the
    /// start script to the end of the stop script.
    pub application: bool,
    /// The epoch of the lease, under the policy `lease`.
    pub epoch: Option<Epoch>,
    /// The time at which the lease expires unless it is renewed, or `None` if no time limit
    /// applies.
    #[serde(rename = "right_until")]
    pub lease_until: Option<Instant>,
    /// The progress of the running resync, if there is one.
    pub resync: Option<ResyncProgress>,
    /// The quarantine folders that no administrator has acknowledged yet.
    #[serde(rename = "kept_aside")]
    pub quarantined_folders: Vec<QuarantinedFiles>,
    /// A problem that does not stop the module, and its remedy. The problem is a failed start
    /// script or a replication error.
    #[serde(default)]
    pub problem: Option<String>,
    /// The last known status of the module's other nodes. A mirror has exactly one peer.
    pub peers: Vec<PeerStatus>,
    /// The distribution of the load, or `None` if the module is not a farm.
    pub farm: Option<FarmStatus>,
    /// The digest of the configuration.
    pub signature: u64,
    /// The number of times that the application has started since the daemon started.
    pub starts: u64,
    /// The state of the checkers, failover rules, restart limit and maintenance switches.
    pub checks: ChecksStatus,
    /// Every command, and whether it would be accepted now. The list is empty if the node's release
    /// does not report it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "orders")]
    pub commands: Vec<CommandStatus>,
    /// The start script that failed, if the module kept running despite the failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed_script: Option<String>,
    /// The facts that a failover depends on. `None` if the module is a farm, or if the node's
    /// release does not report these facts.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub safeguards: Option<MirrorSafeguards>,
    /// Set while this node gets no reply on the network of the virtual IP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub client_silence: Option<ClientSilence>,
    /// When the module starts, if `boot_delay` still holds its start back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub starts_at: Option<Instant>,
}

impl ModuleStatus {
    pub fn is_on_probation(&self) -> bool {
        self.safeguards.as_ref().is_some_and(|it| it.is_on_probation)
    }

    /// Returns when the module continues, if the rule that it waits for has stopped firing.
    pub fn wakes_at(&self) -> Option<Instant> {
        let Some(WaitReason::Rule { .. }) = self.wait else { return None };
        self.checks.rule.as_ref().filter(|it| it.action == RuleAction::Wakeup.word())?.at
    }

    /// Says why a witness that responds cannot be used.
    pub fn witness_problem(&self) -> Option<&str> {
        self.safeguards.as_ref()?.witness_problem.as_deref()
    }

    /// Returns the code of the reason. For an older daemon, the code is derived from the text.
    pub fn reason_code(&self) -> ReasonCode {
        self.reason_code.unwrap_or_else(|| older_daemons::reason_code(&self.reason.to_string()))
    }

    /// Returns whether the module is stopped and has no start pending. A module that awaits a retry
    /// or `boot_delay` needs a stop command like a running one, or it starts again.
    pub fn stays_stopped(&self) -> bool {
        self.state == State::Stop && self.checks.restart_limit.retry_at.or(self.starts_at).is_none()
    }
}

/// The distribution of a farm's load, as this node sees it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FarmStatus {
    /// The member that decides which members share the load.
    pub leader: Option<NodeId>,
    /// All members in order, including this node.
    pub members: Vec<MemberStatus>,
    /// The load-balancing groups. The list is empty if the farm has no virtual IP addresses.
    pub groups: Vec<GroupStatus>,
    /// Whether this node accepts new clients.
    pub open: bool,
    pub drain: DrainState,
    /// The number of established connections on this node, at the last count.
    pub connections: u32,
}

/// A member of a farm.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MemberStatus {
    pub node: NodeId,
    pub name: String,
    pub standing: MemberStanding,
}

/// Whether a member of a farm shares the load, and if not, why.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum MemberStanding {
    /// No heartbeats arrive from the member.
    Silent,
    /// Heartbeats arrive, but the member's module is not serving.
    NotReady,
    /// The member is excluded because it has a different configuration of the module.
    OtherConfiguration,
    /// The member is serving, but the leader has not included it among the sharing members.
    NotCounted,
    /// The member keeps its existing clients, but accepts no new clients.
    Draining,
    /// The member shares the load.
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

/// The progress of draining a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Hash, Serialize, Deserialize, JsonSchema)]
pub enum DrainState {
    /// The node is not draining, and accepts new clients.
    #[default]
    No,
    /// The node accepts no new clients, but still has connections.
    Under,
    /// The node's last connection has closed.
    Done,
}

/// One load-balancing group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupStatus {
    pub name: String,
    /// The number of buckets that this node owns, out of 256.
    pub share: u16,
    /// The owner of each of the 256 buckets.
    pub owners: Vec<Option<NodeId>>,
    /// The number of buckets that this node owns but does not serve yet, because another node must
    /// release them first.
    pub withheld: u16,
}

/// The last known status of another node of a module.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct PeerStatus {
    pub node: NodeId,
    pub name: String,
    /// Whether heartbeats arrive.
    pub alive: bool,
    /// The peer's state and phase, if known.
    pub state: Option<(State, Phase)>,
    /// The generation of the peer's copy, if known.
    pub generation: Option<Generation>,
    /// The id and name of each network, and whether heartbeats arrive on it.
    pub links: Vec<(LinkId, String, bool)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NodeStatus {
    pub node: NodeId,
    pub name: String,
    /// The node's modules, ordered by number.
    pub modules: Vec<ModuleStatus>,
    /// Whether the witness has responded recently, or `None` if no module uses a witness.
    pub witness: Option<bool>,
    /// The version of the protocol that the node uses.
    pub protocol: u16,
    /// Problems with received datagrams, each with its remedy. Examples are a wrong key, a
    /// different cluster or version, and a duplicate address.
    #[serde(default)]
    pub problems: Vec<String>,
}

impl NodeStatus {
    pub fn has_cloned_witness(&self) -> bool {
        self.modules.iter().any(|it| it.witness_problem().is_some())
    }

    /// Returns the status without the fields that are excluded from journals. A journal records a
    /// node's inputs for replay, and stores a digest of each reply. Newer fields of the status
    /// would change that digest, and older journals would no longer replay. Those fields are
    /// therefore cleared.
    pub(crate) fn for_journal(mut self) -> Self {
        for module in &mut self.modules {
            (module.commands, module.failed_script, module.safeguards) = (Vec::new(), None, None);
        }
        self
    }
}

/// A virtual IP address to add, remove or announce.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct VirtualIp {
    pub addr: IpAddr,
    /// The prefix length. It is needed if the node has no other address in that network. With
    /// `None`, only the address itself is added (/32 or /128).
    pub prefix: Option<u8>,
    /// The network interface. With `None`, Havre chooses the interface whose network contains the
    /// address.
    pub interface: Option<String>,
    /// Whether every node of a farm holds the address. A shared address is added without a test for
    /// duplicates, and is announced only on request.
    pub shared: bool,
}
