//! The typed events that a node emits. The log, the console, the metrics and the simulator's checks
//! all read these values.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    generation::Generation,
    ids::{Epoch, ModuleId, NodeId},
    resource::ResourceState,
    status::{Phase, QuarantinedFiles, State, StateReason, WaitReason},
};

/// The detected failure that caused an action, and the number of failures so far.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Cause {
    /// The component of Havre, or the external program, that detected the failure.
    pub detector: String,
    /// The failover rule that fired, if any.
    pub rule: Option<String>,
    /// The resources that triggered the action, each with its observed state.
    pub resources: Vec<String>,
    /// The number of failures counted so far, including this failure.
    pub count: u32,
    /// The number of failures that the restart limit allows.
    pub max: u32,
}

/// The originator or cause of an action.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Actor {
    /// An administrator gave a command.
    Administrator,
    /// The module was started automatically at boot.
    Boot,
    /// The peer's heartbeats stopped on all networks.
    NoHeartbeat,
    /// The peer reported that it stopped.
    RemoteStop,
    /// `failover="off"` prevented a failover.
    FailoverOff,
    /// `defaultprim` requires a switchover.
    DefaultPrimary,
    /// The lease was lost.
    Fencing,
    /// Both nodes were primary.
    SplitBrain,
    /// The module acted automatically, as a consequence of an earlier action.
    Automatic,
    /// A checker, a failover rule or an external detector found a failure.
    Detected(Box<Cause>),
    /// The restart limit was reached. The value describes the last failure.
    MaxLoop(Box<Cause>),
    /// The failover rule with this name caused the action, by firing or by ceasing to fire.
    Rule(String),
    /// The module is started again, because the pause after reaching the restart limit
    /// (`maxloop_retry`) is over.
    Retry,
}

impl Actor {
    /// Returns a text that explains why a module was stopped. The text is meant to follow the word
    /// "stopped". It is empty unless a detector, a rule or the restart limit stopped the module.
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
                ": {} (failed {} times, but maxloop allows only {} restarts)",
                found(cause),
                cause.count,
                cause.max
            ),
            Self::Rule(rule) => format!(" by failover rule {rule}"),
            _ => String::new(),
        }
    }
}

/// An action on a module, as it is named in the log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
// The names of the variants appear in the log.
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

/// The severity of an event.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum EventLevel {
    /// `D`: information for developers.
    Debug,
    /// `I`: detailed information.
    Info,
    /// `S`: the start or end of a script.
    Script,
    /// `E`: a normal event that is of interest to operators.
    Event,
    /// `W`: the module is degraded.
    Warning,
    /// `C`: the operator must act.
    Critical,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// The module that the event concerns, or `None` if it concerns the node itself.
    pub module: Option<ModuleId>,
    pub kind: EventKind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum EventKind {
    /// The local state or phase changed.
    StateChanged {
        /// The previous state and phase.
        from: (State, Phase),
        /// The new state and phase.
        to: (State, Phase),
        reason: StateReason,
    },
    /// The peer's state or phase changed, or became unknown.
    RemoteChanged {
        /// The new state and phase, or `None` if they are unknown.
        to: Option<(State, Phase)>,
    },
    /// An action began.
    ActionCalled {
        action: ModuleAction,
        /// The originator or cause of the action.
        by: Actor,
    },
    /// The module is waiting for this reason.
    Waiting(WaitReason),
    /// A script was started.
    ScriptStarted {
        /// The script's name and arguments.
        script: String,
    },
    ScriptEnded {
        /// The script's name.
        script: String,
        /// A description of how the script ended.
        outcome: String,
        /// Whether the script succeeded.
        ok: bool,
    },
    /// A virtual IP address was added to or removed from this node.
    AddressChanged {
        /// Whether the address was added.
        held: bool,
    },
    /// A new generation is durable.
    GenerationBegun(Generation),
    /// The lease was obtained, or was renewed with a new epoch.
    #[serde(rename = "RightObtained")]
    LeaseObtained {
        /// The epoch, if a witness granted the lease.
        epoch: Option<Epoch>,
    },
    /// The lease was lost.
    #[serde(rename = "RightLost")]
    LeaseLost,
    /// Heartbeats started or stopped arriving on one network.
    LinkChanged {
        /// The node that sends the heartbeats.
        peer: NodeId,
        /// The name of the network.
        link: String,
        /// Whether heartbeats arrive.
        up: bool,
    },
    /// A resync of the local copy or of the peer's copy began.
    ResyncStarted {
        /// Whether the local copy is the copy being resynchronised.
        target: bool,
        /// Whether the resync covers all data instead of only the dirty regions.
        full: bool,
    },
    /// A resync finished, and the copies are equal.
    ResyncEnded {
        /// Whether the local copy is the copy that was resynchronised.
        target: bool,
        /// The number of bytes that were sent because they differed.
        bytes_copied: u64,
    },
    /// Replication to the peer stopped. The application keeps running.
    ReplicationLost { reason: String },
    /// A split brain was detected: both nodes were primary, or their copies have diverged.
    SplitBrain {
        /// Whether this node stays primary.
        stays: bool,
    },
    /// The nodes that share a farm's load changed.
    FarmChanged {
        /// The leader, which decides which members share the load.
        leader: Option<NodeId>,
        /// The members that share the load, in order.
        members: Vec<NodeId>,
    },
    /// This node's share of a load-balancing group changed.
    ShareChanged {
        group: String,
        /// The number of buckets that this node owns, out of 256.
        share: u16,
    },
    /// This node started or stopped accepting new clients.
    TrafficChanged {
        /// Whether this node accepts new clients now.
        open: bool,
    },
    /// A member of a farm is excluded because it has a different configuration.
    MemberRefused {
        /// The member.
        peer: NodeId,
        /// The digest of the local configuration.
        local: u64,
        /// The digest of the member's configuration.
        remote: u64,
    },
    /// The last connection of a draining node has closed.
    Drained,
    ResourceChanged {
        /// The name of the resource.
        resource: String,
        /// The new state of the resource.
        state: ResourceState,
        /// The checker, program or user that reported the state.
        by: String,
        /// A description of what was observed. It is empty if no details are known.
        detail: String,
    },
    /// A detector found a failure. The text describes the failure for the log.
    Detected(String),
    /// Local files that differed from the primary's files were quarantined, for example after a
    /// split brain.
    #[serde(rename = "KeptAside")]
    QuarantinedFiles(QuarantinedFiles),
    /// An operation failed. The text says what to do.
    Failure(String),
    /// A free-form message from a script or from the runtime.
    Message(String),
    /// A problem may occur later. The text says what to do.
    Warning(String),
}

impl EventKind {
    /// Returns the severity of this event.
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
