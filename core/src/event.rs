//! Typed events: log lines, console, metrics and the checkers of the simulator all read these
//! values.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    generation::Generation,
    ids::{Epoch, ModuleId, NodeId},
    resource::ResourceState,
    status::{Phase, QuarantinedFiles, State, StateReason, WaitReason},
};

/// Why a detection orders an action, and how many there were before.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cause {
    /// The part of Havre, or the program, that found it.
    pub detector: String,
    /// The rule that fired, if one did.
    pub rule: Option<String>,
    /// The resources that decided, with what was seen.
    pub resources: Vec<String>,
    /// Detections counted so far, this one included.
    pub count: u32,
    /// How many are allowed.
    pub max: u32,
}

/// Who ordered an action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Actor {
    /// A command of an administrator.
    Administrator,
    /// Automatic start at boot.
    Boot,
    /// All heartbeats of the peer are lost.
    NoHeartbeat,
    /// The peer said that it stopped.
    RemoteStop,
    /// `failover="off"`.
    FailoverOff,
    /// `defaultprim` names this node or the other.
    DefaultPrimary,
    /// The right to run was lost.
    Fencing,
    /// Two primaries met.
    SplitBrain,
    /// The module itself, as a consequence of an earlier action.
    Automatic,
    /// A checker, a rule, or a detector outside.
    Detected(Box<Cause>),
    /// The loop guard, after too many detections; this is the last one.
    MaxLoop(Box<Cause>),
    /// A rule that fires no more, or lets the module go on.
    Rule(String),
    /// The loop guard, after a pause (`maxloop_retry`).
    Retry,
}

impl Actor {
    /// Why a module was stopped, to be read behind "stopped"; empty for an order of a person.
    pub fn reason(&self) -> String {
        let found = |cause: &Cause| match cause.resources.join(", ").as_str() {
            "" => cause.detector.clone(),
            resources => resources.to_owned(),
        };
        match self {
            Self::Detected(cause) if cause.resources.is_empty() => {
                format!(" by {}", cause.detector)
            }
            Self::Detected(cause) => format!(": {}", found(cause)),
            Self::MaxLoop(cause) => format!(
                ": {} (found {} times, and maxloop is {})",
                found(cause),
                cause.count,
                cause.max
            ),
            Self::Rule(rule) => format!(" by failover rule {rule}"),
            _ => String::new(),
        }
    }
}

/// What is done to a module, in the words of the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
// The names are the words of the log.
pub enum ModuleAction {
    Start,
    Prim,
    Second,
    Alone,
    Wait,
    Wakeup,
    Stop,
    ForceStop,
    Restart,
    StopStart,
    Swap,
    Drain,
    Undrain,
    Reboot,
}

/// How much an event matters.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum EventLevel {
    /// `D`: for developers.
    Debug,
    /// `I`: detail.
    Info,
    /// `S`: scripts.
    Script,
    /// `E`: what an operator follows.
    Event,
    /// `W`: degraded.
    Warning,
    /// `C`: the operator must act.
    Critical,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// The module concerned; `None` for the node itself.
    pub module: Option<ModuleId>,
    pub kind: EventKind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EventKind {
    /// The local role or colour changed.
    StateChanged {
        /// Role and colour before.
        from: (State, Phase),
        /// Role and colour now.
        to: (State, Phase),
        reason: StateReason,
    },
    /// The peer's role or colour changed, or became unknown.
    RemoteChanged {
        /// Role and colour now; `None`: unknown.
        to: Option<(State, Phase)>,
    },
    /// An action began.
    ActionCalled {
        action: ModuleAction,
        /// Who ordered it.
        by: Actor,
    },
    /// The module waits, and why.
    Waiting(WaitReason),
    /// A script began.
    ScriptStarted {
        /// Its name with arguments.
        script: String,
    },
    ScriptEnded {
        /// Its name.
        script: String,
        /// How it ended, in words.
        outcome: String,
        /// Whether it did what it should.
        ok: bool,
    },
    /// A virtual address was set or removed here.
    AddressChanged {
        /// Set rather than removed.
        held: bool,
    },
    /// A new generation is durable.
    GenerationBegun(Generation),
    /// The right to run was obtained or renewed under a new epoch.
    #[serde(rename = "RightObtained")]
    LeaseObtained {
        /// The epoch, if a witness granted it.
        epoch: Option<Epoch>,
    },
    /// The right to run was lost.
    #[serde(rename = "RightLost")]
    LeaseLost,
    /// A heartbeat link changed.
    LinkChanged {
        /// The other end.
        peer: NodeId,
        /// Name of the network.
        link: String,
        /// Whether heartbeats arrive.
        up: bool,
    },
    /// A resynchronisation of this copy, or of the peer's, began.
    ResyncStarted {
        /// Whether this node is the target.
        target: bool,
        /// Whether everything is copied.
        full: bool,
    },
    /// A resynchronisation ended with equal copies.
    ResyncEnded {
        /// Whether this node was the target.
        target: bool,
        /// Bytes that were sent because they differed.
        bytes_copied: u64,
    },
    /// Replication to the peer stopped; the application goes on.
    ReplicationLost { reason: String },
    /// Two primaries met, or copies that both nodes changed separately.
    SplitBrain {
        /// Whether this node stays primary.
        stays: bool,
    },
    /// The nodes that share a farm's load changed.
    FarmChanged {
        /// Who decides this.
        leader: Option<NodeId>,
        /// Who shares, in order.
        members: Vec<NodeId>,
    },
    /// This node's share of a group changed.
    ShareChanged {
        group: String,
        /// Buckets of this node, of 256.
        share: u16,
    },
    /// This node began or ceased to take new clients.
    TrafficChanged {
        /// Whether it takes them.
        open: bool,
    },
    /// A member of a farm has another configuration, and is not counted.
    MemberRefused {
        /// The member.
        peer: NodeId,
        /// Digest of the local configuration.
        local: u64,
        /// Digest of the member's.
        remote: u64,
    },
    /// A node that is being drained has no connection any more.
    Drained,
    ResourceChanged {
        /// Its name.
        resource: String,
        /// Its state now.
        state: ResourceState,
        /// Who says so.
        by: String,
        /// What was seen, in words; empty if nothing more is known.
        detail: String,
    },
    /// A detector found something, in the words that operators know.
    Detected(String),
    /// After a split brain, data of this node that differed are kept in this directory.
    #[serde(rename = "KeptAside")]
    QuarantinedFiles(QuarantinedFiles),
    /// Something went wrong; the text says what to do.
    Failure(String),
    /// Free text of a script or of the runtime.
    Message(String),
    /// Something may go wrong later; the text says what to do.
    Warning(String),
}

impl EventKind {
    /// How much this event matters.
    pub const fn level(&self) -> EventLevel {
        match self {
            Self::StateChanged { .. }
            | Self::LinkChanged { up: true, .. }
            | Self::RemoteChanged { .. }
            | Self::ActionCalled { .. }
            | Self::AddressChanged { .. }
            | Self::ResourceChanged { .. }
            | Self::ResyncStarted { .. }
            | Self::ResyncEnded { .. }
            | Self::FarmChanged { .. }
            | Self::ShareChanged { .. }
            | Self::TrafficChanged { .. }
            | Self::Drained => EventLevel::Event,
            Self::ScriptStarted { .. } | Self::ScriptEnded { ok: true, .. } => EventLevel::Script,
            Self::Waiting(_)
            | Self::ReplicationLost { .. }
            | Self::Detected(_)
            | Self::Warning(_)
            | Self::QuarantinedFiles(_)
            | Self::LinkChanged { up: false, .. }
            | Self::ScriptEnded { ok: false, .. } => EventLevel::Warning,
            Self::LeaseLost
            | Self::SplitBrain { .. }
            | Self::MemberRefused { .. }
            | Self::Failure(_) => EventLevel::Critical,
            Self::GenerationBegun(_) | Self::LeaseObtained { .. } | Self::Message(_) => {
                EventLevel::Info
            }
        }
    }
}
