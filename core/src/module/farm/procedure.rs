//! The procedures of a farm. A procedure is the list of steps for one state transition, and the
//! [`runner`](crate::module::runner) carries the steps out in order.

use crate::{
    effect::{
        ScriptAction,
        ScriptName::{Poststop, Prestart, StartBoth, StopBoth, Transition},
    },
    module::{
        procedure::{CHANGING, StopGoal},
        record::RecordChange,
        sequence::{Goal, ProcedureStep, RunningProcedure},
    },
    status::State,
};

#[derive(Debug, Clone, Copy)]
pub(super) struct FarmProcedureOptions {
    /// Whether traffic is also accepted while the start and stop scripts run. If not, traffic is
    /// accepted only after the start script and before the stop script.
    pub(super) script_control: bool,
}

impl FarmProcedureOptions {
    /// Returns the steps that start the application and then accept traffic. If `script_control` is
    /// set, the order is reversed.
    fn begin(self) -> [ProcedureStep; 2] {
        let steps = [ProcedureStep::Script(StartBoth), ProcedureStep::Open];
        if self.script_control { reversed(steps) } else { steps }
    }

    /// Returns the steps that block traffic and then stop the application. If `script_control` is
    /// set, the order is reversed.
    fn end(self) -> [ProcedureStep; 2] {
        let steps = [ProcedureStep::Close, ProcedureStep::Script(StopBoth)];
        if self.script_control { reversed(steps) } else { steps }
    }
}

fn reversed([first, second]: [ProcedureStep; 2]) -> [ProcedureStep; 2] {
    [second, first]
}

/// Returns the procedure that removes whatever an earlier run of the daemon may have left behind.
pub(super) fn clean() -> RunningProcedure {
    let steps = vec![ProcedureStep::AddressRemove, ProcedureStep::FilterClear, ProcedureStep::Kill];
    RunningProcedure::new(Goal::Stopped, State::Stop, State::Stop, ScriptAction::Stop, steps)
}

/// Returns the procedure from STOP to WAIT.
pub(super) fn start() -> RunningProcedure {
    let steps = vec![
        ProcedureStep::Record(vec![RecordChange::Started(true), CHANGING]),
        ProcedureStep::Script(Transition),
        ProcedureStep::Script(Prestart),
    ];
    RunningProcedure::new(Goal::Started, State::Stop, State::Wait, ScriptAction::Start, steps)
}

/// Returns the procedure from WAIT to UP. The packet filter is installed before the virtual IP
/// address is added, and at first rejects all clients.
pub(super) fn up(procedure_options: FarmProcedureOptions) -> RunningProcedure {
    let mut steps =
        vec![ProcedureStep::Script(Transition), ProcedureStep::Filter, ProcedureStep::AddressAdd];
    steps.extend(procedure_options.begin());
    RunningProcedure::new(Goal::Promoted, State::Wait, State::Up, ScriptAction::Start, steps)
}

/// Returns the procedure that brings the module back to UP after a restart of the daemon. The
/// application has kept running in the meantime.
pub(super) fn resume() -> RunningProcedure {
    let steps = vec![ProcedureStep::Filter, ProcedureStep::AddressAdd, ProcedureStep::Open];
    RunningProcedure::new(Goal::Promoted, State::Up, State::Up, ScriptAction::Start, steps)
}

/// Returns the procedure that stops the application and starts it again on the same node.
pub(super) fn restart(procedure_options: FarmProcedureOptions) -> RunningProcedure {
    let steps = procedure_options.end().into_iter().chain(procedure_options.begin()).collect();
    RunningProcedure::new(Goal::Restarted, State::Up, State::Up, ScriptAction::Start, steps)
}

/// Returns the procedure that stops everything that is running.
pub(super) fn stop(
    procedure_options: FarmProcedureOptions,
    from: State,
    after: &StopGoal,
) -> RunningProcedure {
    let (goal, to, action) = match after {
        StopGoal::StartAgain => (Goal::StartAgain, State::Stop, ScriptAction::Stopstart),
        StopGoal::Wait(reason) => {
            (Goal::Waiting(reason.clone()), State::Wait, ScriptAction::Stopwait)
        }
        StopGoal::Stop | StopGoal::Shutdown | StopGoal::Yield => {
            (Goal::Stopped, State::Stop, ScriptAction::Stop)
        }
    };
    let mut steps = Vec::new();
    if from == State::Up {
        steps.extend(procedure_options.end());
    }
    steps.extend([
        ProcedureStep::AddressRemove,
        ProcedureStep::FilterClear,
        ProcedureStep::Script(Transition),
    ]);
    if to == State::Stop {
        steps.extend([
            ProcedureStep::Force(StopBoth),
            ProcedureStep::Script(Poststop),
            ProcedureStep::Kill,
        ]);
    }
    if *after == StopGoal::Stop {
        steps.push(ProcedureStep::Record(vec![RecordChange::Started(false)]));
    }
    RunningProcedure::new(goal, from, to, action, steps)
}

/// Returns the procedure that kills the application before it runs the stop scripts.
pub(super) fn force_stop(from: State) -> RunningProcedure {
    let steps = vec![
        ProcedureStep::Close,
        ProcedureStep::Kill,
        ProcedureStep::AddressRemove,
        ProcedureStep::FilterClear,
        ProcedureStep::Force(StopBoth),
        ProcedureStep::Script(Poststop),
        ProcedureStep::Record(vec![RecordChange::Started(false)]),
    ];
    RunningProcedure::new(Goal::Stopped, from, State::Stop, ScriptAction::Stop, steps).hurried()
}
