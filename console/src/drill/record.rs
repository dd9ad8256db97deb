//! What a drill was asked to do, and what it found. The shared settings hold the last record of
//! each module.

use std::time::Duration;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::words;
use crate::{context::Console, words::Language};

pub(super) const PREFIX: &str = "drill/";
/// A reason is cut to this many characters, because the shared settings have a limited size.
const DETAIL_CHARACTERS_MAX: usize = 400;

#[derive(
    Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize, JsonSchema, clap::Args,
)]
#[serde(default, deny_unknown_fields)]
pub struct DrillOptions {
    /// Also kill the application's processes, and wait until Havre has started them again.
    #[arg(long)]
    pub kill: bool,
    /// Also cut the primary off from the other node and the witness, which causes a failover.
    #[arg(long)]
    pub isolate: bool,
    /// Do not compare the two copies first.
    #[arg(long)]
    pub no_verify: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrillStepKind {
    /// The mirror is protected at the beginning.
    Begin,
    Verify,
    /// A new restore point is read back. The step exists only if restore points are scheduled.
    RestorePoint,
    SwitchOver,
    Checkers,
    SwitchBack,
    Kill,
    Isolate,
    Alarms,
    /// The application runs and is protected at the end.
    End,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrillStepResult {
    Pending,
    Passed,
    Failed(String),
    NotTried(DrillOmission),
}

/// Why a step was not tried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DrillOmission {
    NotRequested,
    EarlierFailure,
    NoData,
    NoChecker,
    /// `defaultprim` took the application back before the checkers had reported.
    TakenBack,
    NoWitness,
    OtherModules,
    NoReceiver,
    /// A repair would count towards a restart limit that is already partly used.
    RestartLimit,
    Unsupported,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrillStep {
    pub kind: DrillStepKind,
    pub result: DrillStepResult,
    /// The time from the command or fault until a node was ready again.
    pub outage_ms: Option<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct DrillRecord {
    pub by: String,
    /// The node whose daemon runs the drill.
    pub runner: String,
    /// The primary at the beginning.
    pub primary: String,
    pub secondary: String,
    /// In milliseconds since 1970.
    pub began_ms: u64,
    pub ended_ms: Option<u64>,
    pub steps: Vec<DrillStep>,
}

impl DrillStepKind {
    pub(super) const ALL: [Self; 10] = [
        Self::Begin,
        Self::Verify,
        Self::RestorePoint,
        Self::SwitchOver,
        Self::Checkers,
        Self::SwitchBack,
        Self::Kill,
        Self::Isolate,
        Self::Alarms,
        Self::End,
    ];
}

impl DrillStepResult {
    pub(super) fn failed(error: &anyhow::Error) -> Self {
        Self::Failed(format!("{error:#}").chars().take(DETAIL_CHARACTERS_MAX).collect())
    }
}

impl DrillRecord {
    pub(super) fn has_failed(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.result, DrillStepResult::Failed(_)))
    }

    pub fn has_passed(&self) -> bool {
        self.ended_ms.is_some() && !self.has_failed()
    }

    /// Describes a step and its result in one line.
    pub fn describe(&self, l: Language, step: &DrillStep) -> String {
        let outage =
            step.outage_ms.map(|ms| words::outage_was(l, l.span(Duration::from_millis(ms))));
        let result = match &step.result {
            DrillStepResult::Pending => words::pending(l),
            DrillStepResult::Passed => words::passed(l),
            DrillStepResult::Failed(why) => format!("{} ({why})", words::failed(l)),
            DrillStepResult::NotTried(why) => {
                format!("{} ({})", words::not_tried(l), words::omission(l, *why))
            }
        };
        format!("{}: {result}{}", words::step(l, self, step.kind), outage.unwrap_or_default())
    }

    /// Says why a drill that is not running has no end.
    pub fn describe_interruption(&self, l: Language) -> String {
        words::was_interrupted(l, &self.runner)
    }
}

pub(super) fn load(console: &Console, module: &str) -> Option<DrillRecord> {
    console.shared.get(&format!("{PREFIX}{module}"))
}

pub(super) async fn store(
    console: &Console,
    module: &str,
    record: &DrillRecord,
) -> anyhow::Result<()> {
    Ok(console.shared.set(&format!("{PREFIX}{module}"), record).await?)
}
