//! Builds the calls of a module's scripts and interprets their results, for both mirrors and farms.

use std::time::Duration;

use crate::{
    config::module::{ModuleConfig, StartFailure},
    effect::{Effect, ModuleCommand, ScriptAction, ScriptCall, ScriptEnd, ScriptName},
    event::EventKind,
    ids::{ModuleId, OpId},
    image::StaticText,
    module::sequence::{ProcedureStep, RunningProcedure},
};

/// The default timeout for stop scripts. The element `<user>` can override it.
const STOP_LIMIT: Duration = Duration::from_secs(300);
/// How `start_prim` ends if it refuses damaged data. The code is `EX_DATAERR` of `sysexits.h`.
pub const DAMAGED_DATA: ScriptEnd = ScriptEnd::Exited(65);

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ScriptSettings {
    pub module: ModuleId,
    /// Whether scripts run at all (`<user>`).
    pub enabled: bool,
    /// The timeout for stop scripts.
    pub nice_stop_timeout: Duration,
    /// The timeout for stop scripts that are called with `force`.
    pub force_stop_timeout: Duration,
    /// The timeout for the scripts that run while the module takes a role. `None` means no timeout.
    pub start_timeout: Option<Duration>,
    /// Whether the module reacts to a failed start script (`onstartfailure`).
    pub start_failures_count: bool,
}

impl ScriptSettings {
    pub fn new(module: ModuleId, config: &ModuleConfig) -> Self {
        let user = config.user.as_ref();
        Self {
            module,
            enabled: user.is_some(),
            nice_stop_timeout: user.map_or(STOP_LIMIT, |user| user.nice_stop_timeout),
            force_stop_timeout: user.map_or(STOP_LIMIT, |user| user.force_stop_timeout),
            start_timeout: user.and_then(|user| user.start_timeout),
            start_failures_count: config.service.on_start_failure != StartFailure::Ignore,
        }
    }

    /// Returns the name of the running start script, and an event for the log. The event says that
    /// the script was killed for delaying a stop. Returns `None` if no start script is running.
    pub fn overdue_start_script(
        &self,
        sequence: Option<&RunningProcedure>,
    ) -> Option<(&'static str, EventKind)> {
        let script = starting(sequence)?;
        let limit = self.nice_stop_timeout.as_secs();
        let text = format!("{script} was killed because it kept the stop waiting for {limit} s");
        Some((script, EventKind::Failure(text)))
    }

    /// Builds the effect that runs a script with the arguments of `sequence`, and the event that
    /// reports the call. If `services` is set, the call affects only those services. Returns `None`
    /// if scripts are disabled.
    pub fn command(
        &self,
        sequence: &RunningProcedure,
        name: ScriptName,
        force: bool,
        services: &Option<String>,
        op: impl FnOnce() -> OpId,
    ) -> Option<(OpId, EventKind, Effect)> {
        if !self.enabled {
            return None;
        }
        let limit = match force {
            true => {
                Some(self.force_stop_timeout.min(sequence.force_limit.unwrap_or(Duration::MAX)))
            }
            false if is_stop(name) || sequence.action != ScriptAction::Start => {
                Some(self.nice_stop_timeout)
            }
            false => self.start_timeout,
        };
        let call = ScriptCall {
            name,
            force,
            from: sequence.from,
            to: sequence.to,
            action: sequence.action,
            limit,
            services: services.clone(),
        };
        let started = EventKind::ScriptStarted { script: describe(&call) };
        let op = op();
        Some((op, started, Effect::RunScript { op, module: self.module, call }))
    }
}

/// Returns whether `name` is a stop script.
pub const fn is_stop(name: ScriptName) -> bool {
    matches!(
        name,
        ScriptName::StopPrim | ScriptName::StopBoth | ScriptName::StopSec | ScriptName::StopSecond
    )
}

/// Returns whether `command` stops the whole module. A start script may delay such a command only
/// for a limited time.
pub const fn is_stopped_by(command: ModuleCommand) -> bool {
    matches!(command, ModuleCommand::Stop | ModuleCommand::Shutdown | ModuleCommand::StopStart)
}

/// Returns the name of the running start script, if there is one. A stop waits for that script only
/// for a limited time.
fn starting(sequence: Option<&RunningProcedure>) -> Option<&'static str> {
    let sequence = sequence.filter(|sequence| sequence.action == ScriptAction::Start)?;
    match sequence.current() {
        Some(ProcedureStep::Script(name)) if !is_stop(*name) => Some(name.file_name()),
        _ => None,
    }
}

/// Returns whether `name` is a start script or `prestart`. If such a script fails, whatever it
/// started must be stopped before anything else is started.
pub const fn is_start(name: ScriptName) -> bool {
    matches!(
        name,
        ScriptName::Prestart
            | ScriptName::StartPrim
            | ScriptName::StartBoth
            | ScriptName::StartSec
            | ScriptName::StartSecond
    )
}

/// Updates which start script is reported as failed. Call this whenever a script ends: `name` is
/// that script, and `known` is the previous result.
pub fn failed(known: Option<StaticText>, name: ScriptName, ok: bool) -> Option<StaticText> {
    use ScriptName::{StartBoth, StartPrim, StartSec, StartSecond};
    let is = |script: ScriptName| known == Some(script.file_name());
    let is_over = match name {
        // A stop script clears the failure of its matching start script.
        ScriptName::StopSec => is(StartSec),
        ScriptName::StopSecond => is(StartSecond),
        ScriptName::StopPrim => is(StartPrim),
        ScriptName::StopBoth => is(StartBoth) || is(ScriptName::Prestart),
        // A failure of `start_sec` must not replace the failure of another script. `stop_sec` runs
        // first in a stop, and would clear the report while the other failure still stands.
        StartSec if !ok => return known.or(Some(name.file_name())),
        _ if !ok && is_start(name) => return Some(name.file_name()),
        _ => is(name),
    };
    known.filter(|_| !is_over)
}

/// Returns the problem to show in the status while the module keeps running after a failed start
/// script.
pub fn problem(failed: Option<StaticText>) -> Option<String> {
    let script = failed?;
    Some(format!(
        "{script} failed, so the application may not be running; read the script's output with \
         `havre log` and fix the cause; unless `maxloop_retry` makes Havre try again, run \
         `havre restart`"
    ))
}

/// Returns whether a script succeeded, and a description of how it ended.
pub fn outcome(end: &ScriptEnd) -> (bool, String) {
    match end {
        ScriptEnd::Absent => (true, "absent".to_owned()),
        ScriptEnd::Exited(0) => (true, "done".to_owned()),
        ScriptEnd::Exited(status) => (false, format!("exit status {status}")),
        ScriptEnd::Signalled(signal) => (false, format!("killed by signal {signal}")),
        ScriptEnd::TimedOut => (false, "took too long and was killed".to_owned()),
        ScriptEnd::NotStarted(error) => (false, error.clone()),
    }
}

fn describe(call: &ScriptCall) -> String {
    let force = if call.force { " force" } else { "" };
    format!("{}{force} {} {} {}", call.name.file_name(), call.from, call.to, call.action.word())
}
