//! The cause of a verdict, and the party that must act on it.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::status::{Impediment, Phase, State, WaitReason};

/// The reason for an application's level of protection.
///
/// `node` is the node with the problem. If the application is running, that is usually the standby
/// node. Otherwise it is the node that should run the application.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum VerdictCause {
    /// The secondary has all data and would take over.
    PairReady {
        primary: String,
        secondary: String,
    },
    /// At least two members of a farm share its clients.
    FarmShares {
        nodes: Vec<String>,
    },
    /// Both nodes of a mirror are serving (split brain).
    TwoPrimaries,
    NobodyAnswers,
    /// The two nodes have reported incompatible states for longer than a heartbeat timeout.
    Contradiction {
        states: [(String, State, Phase); 2],
    },
    /// No administrator has chosen yet which node has the correct data.
    FirstStart,
    /// Each copy has changes that the other copy lacks.
    Diverged,
    /// The module is stopped on every node.
    AllStopped,
    Stopped {
        node: String,
    },
    /// A checker, a failover rule or the restart limit stopped the module. `reason` is the text
    /// that the node reports.
    GaveUp {
        node: String,
        reason: String,
        /// Whether Havre will start the module again.
        #[serde(default)]
        retries: bool,
    },
    Waits {
        node: String,
        reason: WaitReason,
    },
    /// The module is starting, stopping or changing its role on this node.
    Changing {
        node: String,
    },
    StartFailed {
        node: String,
        script: String,
        /// Whether the script succeeded, but the application did not appear or soon died.
        #[serde(default)]
        did_not_last: bool,
    },
    /// A failover rule is about to act because of these resources.
    CheckFails {
        node: String,
        resources: Vec<String>,
    },
    /// The node does not respond to queries, and sends no heartbeats.
    Silent {
        node: String,
    },
    /// The node's heartbeats have stopped, and Havre is waiting for the timeout before it acts.
    Overdue {
        node: String,
        timeout: Duration,
    },
    /// The node responds to queries, but heartbeats do not pass between the nodes.
    NotHeard {
        node: String,
    },
    /// The node's heartbeats show that it is waiting. The reason is unknown, because the node
    /// cannot be queried.
    WaitsUnasked {
        node: String,
    },
    /// The module is not installed on the node, or is configured differently there.
    NotConfigured {
        node: String,
    },
    Resynchronising {
        node: String,
        time_left: Option<Duration>,
    },
    /// Replication, the virtual IP address or a check does not work. `problem` is the text that
    /// the node reports.
    Trouble {
        node: String,
        problem: String,
    },
    /// The node is alive, but a disk or replication does not work.
    Impeded {
        node: String,
        impediment: Impediment,
    },
    /// The secondary would not take over automatically.
    FailoverOff {
        node: String,
    },
    /// These nodes would need the witness to continue alone, but the witness does not respond to
    /// them.
    WitnessSilent {
        nodes: Vec<String>,
    },
    /// The witness has not yet recorded that the secondary is in sync.
    WitnessBehind {
        node: String,
    },
    /// A member of a farm is drained, and accepts no new clients.
    Drained {
        node: String,
    },
    /// The module has no second node.
    SingleServer,
}

/// The party that must act on a verdict.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Responsible {
    /// No action is needed, because the module runs as configured.
    Nobody,
    /// Havre will resolve the situation automatically.
    Havre,
    /// A technician must repair or start something.
    Technician,
    /// A person who knows the data must decide which copy is correct.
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

    /// Returns how useful this cause is as an explanation. If no node is serving, each node has its
    /// own cause, and the cause with the highest value is reported.
    pub(super) fn rank(&self) -> u8 {
        use WaitReason::{InconsistentCopy, NeverStarted, NotUpToDate};
        match self {
            Self::StartFailed { .. } => 9,
            Self::Impeded { .. } => 8,
            Self::Changing { .. } | Self::Resynchronising { .. } => 7,
            Self::GaveUp { .. } => 6,
            Self::Waits { reason: WaitReason::PeerNotReady, .. } => 2,
            Self::Waits { reason: NotUpToDate | InconsistentCopy | NeverStarted, .. } => 4,
            Self::Waits { .. } => 5,
            Self::Silent { .. } | Self::NotConfigured { .. } => 1,
            _ => 3,
        }
    }
}
