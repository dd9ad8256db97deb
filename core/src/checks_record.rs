//! Two views of a module's health checks: the state that is saved on disk, and the status that the
//! command line and the console show.

use std::{collections::BTreeMap, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{resource::ResourceStatus, time::Instant};

/// The state of one module's checks that a node saves on disk.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChecksRecord {
    /// The number of failures detected in the current window of the restart limit.
    pub count: u32,
    /// How long that window had been open when this record was written. Time during which the
    /// machine was off does not count.
    pub age: Duration,
    /// How many times the module was started automatically after the checks had
    /// stopped it. Each automatic start doubles the delay before the next one. The number returns
    /// to 0 after a command from an administrator, or after a window without failures.
    pub retries: u32,
    /// Whether the checks have stopped the module, and the module has had no role since.
    pub stopped: bool,
    pub switches: SwitchPositions,
    /// The classes (groups of checkers) that were switched on with `errd enable` or off with `errd
    /// disable`. These settings last until the module stops.
    #[serde(default)]
    pub classes: BTreeMap<String, bool>,
    /// Set after a start that did not last: how long the application must now work on this node.
    #[serde(default)]
    pub probation: Option<Duration>,
}

/// A switch with which an administrator turns an automatic function on or off for maintenance.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum MaintenanceSwitch {
    /// Monitoring of processes and services.
    Errd,
    /// All checkers other than those of processes and services.
    Checker,
    /// Automatic failover.
    Failover,
    /// Starting the module with the daemon. The switch applies only if the configuration has
    /// `boot="ignore"`.
    Boot,
}

impl MaintenanceSwitch {
    pub const fn word(self) -> &'static str {
        match self {
            Self::Errd => "errd",
            Self::Checker => "checker",
            Self::Failover => "failover",
            Self::Boot => "boot",
        }
    }
}

/// The positions of the maintenance switches. They survive a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SwitchPositions {
    /// Whether processes and services are monitored.
    pub errd: bool,
    /// Whether the other checkers run.
    pub checker: bool,
    /// Whether a secondary takes over automatically. If unset, the configuration decides.
    pub failover: Option<bool>,
    /// Whether the module starts with the daemon. If unset, the configuration decides.
    pub boot: Option<bool>,
}

impl Default for SwitchPositions {
    fn default() -> Self {
        Self { errd: true, checker: true, failover: None, boot: None }
    }
}

/// The status of the restart limit (`maxloop`), which stops a module that keeps failing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct LoopStatus {
    /// The number of failures detected in the current window.
    pub count: u32,
    /// The number of failures allowed in one window (`maxloop`).
    pub max: u32,
    /// Whether `count` exceeds `max`, which stops the module.
    pub reached: bool,
    /// The end of the current window. It is unset if no window is open or the restart limit is
    /// disabled.
    pub until: Option<Instant>,
    /// When the module will be started automatically, if Havre has stopped it.
    pub retry_at: Option<Instant>,
}

/// A failover rule that holds a module in WAIT or is about to act.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleStatus {
    pub rule: String,
    /// The rule's action as it is written in rules, such as `wait` or `stopstart`.
    pub action: String,
    /// The resources that made the rule fire, with their states.
    pub resources: Vec<String>,
    /// The time at which the rule will act if nothing changes. It is unset if the rule has already
    /// acted.
    pub at: Option<Instant>,
}

/// The status of a module's health checks.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChecksStatus {
    /// Every resource, sorted by name.
    pub resources: Vec<ResourceStatus>,
    /// The rule that is about to act or that holds the module in WAIT.
    pub rule: Option<RuleStatus>,
    #[serde(rename = "guard")]
    pub restart_limit: LoopStatus,
    pub switches: SwitchPositions,
    /// The checkers that do not run because their user-defined class is waiting for `errd enable`.
    /// A checker is no longer listed after its class has been explicitly enabled or disabled, until
    /// the module stops.
    #[serde(default)]
    pub never_enabled: Vec<IdleChecker>,
    /// The resources of a started application that are missing, but still have time to appear.
    #[serde(default)]
    pub late: Vec<String>,
    /// Whether the running application has yet to work for as long as a drill demands. In a farm,
    /// whether it has yet to be seen working after a failure.
    #[serde(default)]
    pub is_unproven: bool,
    /// Whether the application has started, and a checker's first probe of it is still running.
    #[serde(default)]
    pub awaits_first_finding: bool,
    /// The resources of the running application whose checkers cannot run their probes.
    #[serde(default)]
    pub unprobed: Vec<String>,
    /// How long the checkers need to look at the application again. It is unset if none can.
    #[serde(default)]
    pub proof_time: Option<Duration>,
}

/// A checker that does not run until its class is enabled with `errd enable`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdleChecker {
    pub resource: String,
    pub class: String,
}
