//! The finding that decides a verdict, and who must act on it.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::status::{Impediment, Phase, State, WaitReason};

/// Why an application has its protection. `node` is the one at fault: the reserve if the
/// application runs, otherwise the one that should run it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum VerdictCause {
    /// The secondary holds everything, and would take over.
    PairReady {
        primary: String,
        secondary: String,
    },
    /// At least two members of a farm share its clients.
    FarmShares {
        nodes: Vec<String>,
    },
    /// Both nodes of a mirror serve.
    TwoPrimaries,
    NobodyAnswers,
    /// For longer than a heartbeat time-out, the two nodes have had states that exclude each other.
    Contradiction {
        states: [(String, State, Phase); 2],
    },
    /// Neither copy was ever declared the right one.
    FirstStart,
    /// Each copy has changes that the other lacks.
    Diverged,
    /// It is stopped on every node.
    AllStopped,
    Stopped {
        node: String,
    },
    /// A checker, a rule or the loop guard stopped it; `reason` is the node's own text.
    GaveUp {
        node: String,
        reason: String,
    },
    Waits {
        node: String,
        reason: WaitReason,
    },
    /// It starts, stops, or changes its role.
    Changing {
        node: String,
    },
    StartFailed {
        node: String,
        script: String,
    },
    /// A failover rule is about to act because of these resources.
    CheckFails {
        node: String,
        resources: Vec<String>,
    },
    /// Neither answers nor heartbeats arrive.
    Silent {
        node: String,
    },
    /// Its heartbeats have stopped, and Havre waits for the time-out before it acts.
    Overdue {
        node: String,
        timeout: Duration,
    },
    /// It answers, but heartbeats do not pass.
    NotHeard {
        node: String,
    },
    /// Its heartbeats say that it waits, and it cannot be asked why.
    WaitsUnasked {
        node: String,
    },
    /// It lacks the module, or has another configuration of it.
    NotConfigured {
        node: String,
    },
    Resynchronising {
        node: String,
        time_left: Option<Duration>,
    },
    /// Replication or the virtual address does not work; `problem` is the node's own text.
    Trouble {
        node: String,
        problem: String,
    },
    /// The node is alive, but a disk or replication does not work.
    Impeded {
        node: String,
        impediment: Impediment,
    },
    /// The secondary would not take over by itself.
    FailoverOff {
        node: String,
    },
    /// These nodes would need the witness to go on alone, and it does not answer them.
    WitnessSilent {
        nodes: Vec<String>,
    },
    /// The witness has not yet recorded that the secondary holds everything.
    WitnessBehind {
        node: String,
    },
    /// A member of a farm takes no new clients.
    Drained {
        node: String,
    },
    /// The module has no second node.
    SingleServer,
}

/// Who must act on a verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Responsible {
    /// All is as configured.
    Nobody,
    /// It ends by itself.
    Havre,
    /// Somebody must repair or start something.
    Technician,
    /// Somebody who knows the data must say which are right.
    DataOwner,
}

impl VerdictCause {
    pub(super) fn responsible(&self) -> Responsible {
        match self {
            Self::PairReady { .. } | Self::FarmShares { .. } | Self::SingleServer => {
                Responsible::Nobody
            }
            Self::Changing { .. }
            | Self::Resynchronising { .. }
            | Self::WitnessBehind { .. }
            | Self::CheckFails { .. }
            | Self::Overdue { .. }
            | Self::Waits { reason: WaitReason::BootHold, .. } => Responsible::Havre,
            Self::TwoPrimaries | Self::FirstStart | Self::Diverged => Responsible::DataOwner,
            _ => Responsible::Technician,
        }
    }

    /// When nobody serves, each node has its reason: the one with the highest rank explains most.
    pub(super) fn rank(&self) -> u8 {
        match self {
            Self::StartFailed { .. } => 9,
            Self::Impeded { .. } => 8,
            Self::Changing { .. } | Self::Resynchronising { .. } => 7,
            Self::GaveUp { .. } => 6,
            Self::Waits { reason: WaitReason::PeerNotReady, .. } => 2,
            Self::Waits {
                reason:
                    WaitReason::NotUpToDate | WaitReason::InconsistentCopy | WaitReason::NeverStarted,
                ..
            } => 4,
            Self::Waits { .. } => 5,
            Self::Silent { .. } | Self::NotConfigured { .. } => 1,
            _ => 3,
        }
    }
}
