//! The scripts of a module: their names, arguments and results.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::status::State;

/// The scripts of a module.
///
/// `Prestart` runs before all other scripts, `Poststop` runs after them, and `Transition` runs at
/// each change of state. The suffix of the remaining names shows where they run:
/// - `Both` scripts run in every role.
/// - `Prim` scripts run on a primary.
/// - `Second` scripts run on a secondary.
/// - `Sec` scripts run on a secondary, and on a primary that has no secondary.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ScriptName {
    Prestart,
    Poststop,
    Transition,
    StartPrim,
    StopPrim,
    StartSecond,
    StopSecond,
    StartBoth,
    StopBoth,
    StartSec,
    StopSec,
}

impl ScriptName {
    pub const ALL: [Self; 11] = [
        Self::Prestart,
        Self::Poststop,
        Self::Transition,
        Self::StartPrim,
        Self::StopPrim,
        Self::StartSecond,
        Self::StopSecond,
        Self::StartBoth,
        Self::StopBoth,
        Self::StartSec,
        Self::StopSec,
    ];

    /// Returns the script's file name without an extension.
    pub const fn file_name(self) -> &'static str {
        match self {
            Self::Prestart => "prestart",
            Self::Poststop => "poststop",
            Self::Transition => "transition",
            Self::StartPrim => "start_prim",
            Self::StopPrim => "stop_prim",
            Self::StartSecond => "start_second",
            Self::StopSecond => "stop_second",
            Self::StartBoth => "start_both",
            Self::StopBoth => "stop_both",
            Self::StartSec => "start_sec",
            Self::StopSec => "stop_sec",
        }
    }
}

/// The third argument that scripts receive.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
// Each variant is named after the word that is passed.
pub enum ScriptAction {
    Start,
    Stop,
    Stopstart,
    Stopwait,
}

impl ScriptAction {
    /// Returns the argument that scripts receive.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Stopstart => "stopstart",
            Self::Stopwait => "stopwait",
        }
    }
}

/// One call of a script. The arguments are `[force] FROM TO ACTION`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScriptCall {
    pub name: ScriptName,
    /// Whether the script gets the argument `force`, which asks it to stop the application
    /// forcibly.
    pub force: bool,
    /// The current state.
    pub from: State,
    /// The next state.
    pub to: State,
    pub action: ScriptAction,
    /// The time after which the script and its process group are killed, or `None` for no limit.
    pub limit: Option<Duration>,
    /// If set, the call affects only these services. They are passed as `-Services "a, b"` after
    /// the other arguments.
    pub services: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScriptEnd {
    /// The module has no such script, so nothing was run.
    Absent,
    /// The script exited with this status.
    Exited(i32),
    /// The script was killed by this signal.
    Signalled(i32),
    /// The script exceeded its time limit and was killed.
    TimedOut,
    /// The script could not be started. The text gives the reason and the remedy.
    NotStarted(String),
}
