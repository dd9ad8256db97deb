//! The durable record of the checks, and their status as command line and console show it.

use std::{collections::BTreeMap, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{resource::ResourceStatus, time::Instant};

/// The durable record of the checks of one module on one node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChecksRecord {
    /// Detections counted in the present window.
    pub count: u32,
    /// Age of the window when this was written. Time without power does not count.
    pub age: Duration,
    /// Automatic starts after stops by `maxloop`; each doubles the next pause. An administrator's
    /// order or a window without detections sets it to 0.
    pub retries: u32,
    /// The module was stopped by `maxloop`, and nobody has started it since.
    pub stopped: bool,
    pub switches: SwitchPositions,
    /// Classes switched on or off with `errd enable` and `errd disable`, until the module stops.
    #[serde(default)]
    pub classes: BTreeMap<String, bool>,
}

/// A maintenance switch.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum MaintenanceSwitch {
    /// Watching processes and services.
    Errd,
    /// Every other checker.
    Checker,
    /// Taking over by itself.
    Failover,
    /// Starting with the daemon, where the configuration leaves it to this switch.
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

/// Positions of the maintenance switches. They outlive a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct SwitchPositions {
    /// Processes and services are watched.
    pub errd: bool,
    /// Other checkers run.
    pub checker: bool,
    /// A secondary takes over by itself; `None`: as configured.
    pub failover: Option<bool>,
    /// The module starts with the daemon; `None`: as configured.
    pub boot: Option<bool>,
}

impl Default for SwitchPositions {
    fn default() -> Self {
        Self { errd: true, checker: true, failover: None, boot: None }
    }
}

/// The loop guard as it is shown.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct LoopStatus {
    /// Detections counted in the present window.
    pub count: u32,
    /// How many are allowed (`maxloop`).
    pub max: u32,
    /// Whether `count` exceeds `max`, which stops the module.
    pub reached: bool,
    /// When the window ends; `None`: no window is open, or the guard is switched off.
    pub until: Option<Instant>,
    /// When the module is started again after a stop by `maxloop`.
    pub retry_at: Option<Instant>,
}

/// A rule that holds a module or is about to act.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct RuleStatus {
    pub rule: String,
    /// Its action, as rules write it: `wait`, `stopstart` ...
    pub action: String,
    /// The resources that decide, with their states.
    pub resources: Vec<String>,
    /// When it acts, if nothing changes; `None`: it has acted.
    pub at: Option<Instant>,
}

/// The checks of a module as they are shown.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema)]
pub struct ChecksStatus {
    /// Every resource, sorted by name.
    pub resources: Vec<ResourceStatus>,
    /// The rule that decides at present.
    pub rule: Option<RuleStatus>,
    #[serde(rename = "guard")]
    pub restart_limit: LoopStatus,
    pub switches: SwitchPositions,
    /// Checkers of a custom class that nobody has enabled or disabled since the module started.
    #[serde(default)]
    pub never_enabled: Vec<IdleChecker>,
}

/// A checker that waits for `errd enable`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct IdleChecker {
    pub resource: String,
    pub class: String,
}
