//! Scripts of a module, of either kind: how one is ordered, and what its end means.

use std::time::Duration;

use crate::{
    config::module::{ModuleConfig, StartFailure},
    effect::{Effect, ModuleCommand, ScriptAction, ScriptCall, ScriptEnd, ScriptName},
    event::EventKind,
    ids::{ModuleId, OpId},
    image::StaticText,
    module::sequence::{ProcedureStep, RunningProcedure},
};

/// Limit of stop scripts unless `<user>` says otherwise.
const STOP_LIMIT: Duration = Duration::from_secs(300);

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ScriptSettings {
    pub module: ModuleId,
    /// Whether scripts run at all (`<user>`).
    pub enabled: bool,
    /// Limit of stop scripts.
    pub nice_stop_timeout: Duration,
    /// Limit of forced stop scripts.
    pub force_stop_timeout: Duration,
    /// Limit of what runs on the way to a role; `None`: none.
    pub start_timeout: Option<Duration>,
    /// Whether a failed start script has consequences (`onstartfailure`).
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

    /// The start script under way, which has kept a stop waiting for too long and is to be killed,
    /// and the event that reports it.
    pub fn outstayed(
        &self,
        sequence: Option<&RunningProcedure>,
    ) -> Option<(&'static str, EventKind)> {
        let script = starting(sequence)?;
        let limit = self.nice_stop_timeout.as_secs();
        let text = format!("{script} kept the stop waiting for {limit} s: killed");
        Some((script, EventKind::Failure(text)))
    }

    /// Makes the order for a script with the arguments of a sequence, and the event that reports
    /// it. `services`: only these are meant. `None`: scripts do not run.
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

/// Whether a script stops something.
pub const fn is_stop(name: ScriptName) -> bool {
    matches!(
        name,
        ScriptName::StopPrim | ScriptName::StopBoth | ScriptName::StopSec | ScriptName::StopSecond
    )
}

/// Whether an order stops everything: no start script may keep it waiting for ever.
pub const fn is_stopped_by(command: ModuleCommand) -> bool {
    matches!(command, ModuleCommand::Stop | ModuleCommand::Shutdown | ModuleCommand::StopStart)
}

/// The start script under way, if any: a stop waits for its end only for a limited time.
fn starting(sequence: Option<&RunningProcedure>) -> Option<&'static str> {
    let sequence = sequence.filter(|sequence| sequence.action == ScriptAction::Start)?;
    match sequence.current() {
        Some(ProcedureStep::Script(name)) if !is_stop(*name) => Some(name.file_name()),
        _ => None,
    }
}

/// Whether a script starts something, or clears the way for it: after its failure nothing may be
/// started beside what it left.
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

/// Returns the start script whose failure is shown, after the script `name` has ended. `known`: the
/// one that was shown before.
pub fn failed(known: Option<StaticText>, name: ScriptName, ok: bool) -> Option<StaticText> {
    use ScriptName::{StartBoth, StartPrim, StartSec, StartSecond};
    let is = |script: ScriptName| known == Some(script.file_name());
    let is_over = match name {
        // These stop scripts have removed what their start scripts left.
        ScriptName::StopSec => is(StartSec),
        ScriptName::StopSecond => is(StartSecond),
        ScriptName::StopPrim => is(StartPrim),
        ScriptName::StopBoth => is(StartBoth) || is(ScriptName::Prestart),
        // The failure of `start_sec` ends first, so it must not hide another one.
        StartSec if !ok => return known.or(Some(name.file_name())),
        _ if !ok && is_start(name) => return Some(name.file_name()),
        _ => is(name),
    };
    known.filter(|_| !is_over)
}

/// The problem that status shows while a start script has failed and the module goes on.
pub fn problem(failed: Option<StaticText>) -> Option<String> {
    let script = failed?;
    Some(format!(
        "{script} failed, so the application may not run: `havre log` shows what it said; repair \
         the cause, then `havre restart`"
    ))
}

/// Whether a script succeeded, and how it ended, in words.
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
