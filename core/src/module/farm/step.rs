//! Carries out the procedure steps that are specific to farms, and changes the mode when a
//! procedure ends.

use super::{FarmMode, FarmModule, FarmRecordPurpose, procedure};
use crate::{
    checks::ModuleCall,
    effect::{Effect, ModuleCommand, Outcome, ScriptName},
    event::{Actor, EventKind, ModuleAction},
    filter::FilterRequest,
    ids::OpId,
    machine::Out,
    module::{
        procedure::StopGoal,
        runner::{ModuleKind, ProcedureRunner},
        script::ScriptSettings,
        sequence::{Awaited, Goal, ProcedureStep, RunningProcedure},
    },
    mutant::{self, Mutant},
    status::{CommandRefusal, DrainState, Phase, State, StateReason, VirtualIp, WaitReason},
    time::Instant,
};

impl ModuleKind for FarmModule {
    type Purpose = FarmRecordPurpose;
    type Action = Effect;
    const STEP: FarmRecordPurpose = FarmRecordPurpose::Step;
    const APPLICATION: FarmRecordPurpose = FarmRecordPurpose::Application;

    fn runner(&mut self) -> &mut ProcedureRunner<FarmRecordPurpose> {
        &mut self.runner
    }

    fn name(&self) -> &str {
        &self.settings.name
    }

    fn scripts(&self) -> &ScriptSettings {
        &self.settings.scripts
    }

    fn addresses(&self) -> Vec<VirtualIp> {
        self.settings.addresses()
    }

    fn shown(&self) -> (State, Phase) {
        self.shown()
    }

    fn busy(&self) -> bool {
        self.runner.is_busy()
    }

    fn refusal(&self, command: ModuleCommand) -> Option<CommandRefusal> {
        self.refusal(command)
    }

    fn waits_on(&self, command: ModuleCommand) -> bool {
        // A `restart` or `drain` that arrived during the start must wait until the module is UP.
        self.mode == FarmMode::Waiting(WaitReason::Transition)
            && matches!(command, ModuleCommand::Restart | ModuleCommand::Drain { .. })
    }

    fn obey(&mut self, now: Instant, command: ModuleCommand, by: Actor, out: &mut Out<Effect>) {
        self.obey(now, command, by, out);
    }

    fn wait(&mut self, _: Instant, call: ModuleCall, out: &mut Out<Effect>) {
        self.runner.held = Some(call.wait.unwrap_or(WaitReason::Transition));
        if self.mode == FarmMode::Up {
            self.notify(EventKind::ActionCalled { action: ModuleAction::Wait, by: call.by }, out);
        }
    }

    fn perform_own(
        &mut self,
        now: Instant,
        step: &ProcedureStep,
        out: &mut Out<Effect>,
    ) -> Option<Awaited> {
        let filtered = self.settings.filtered();
        let op = match step {
            ProcedureStep::Filter if filtered => self.command_filter(out)?,
            ProcedureStep::FilterClear if filtered => {
                self.shares.cleared();
                let (op, module) = (self.runner.ops.take(), self.settings.module);
                out.push(Effect::Filter { op, module, request: FilterRequest::Clear });
                op
            }
            ProcedureStep::Open => {
                self.open = true;
                self.stale = true;
                self.elect(now, out);
                return None;
            }
            ProcedureStep::Close if mutant::active(Mutant::FarmStopsBeforeClosing) => return None,
            ProcedureStep::Close => {
                self.open = false;
                self.elect(now, out);
                if !filtered {
                    return None;
                }
                self.command_filter(out).or_else(|| self.shares.last_command())?
            }
            _ => return None,
        };
        Some(Awaited::Command(op))
    }

    fn own_step_ended(
        &mut self,
        _: Instant,
        step: ProcedureStep,
        outcome: Outcome,
        out: &mut Out<Effect>,
    ) -> bool {
        match (&step, outcome) {
            (ProcedureStep::FilterClear, Outcome::Done) => self.known = true,
            (ProcedureStep::FilterClear, Outcome::Failed(error)) => {
                self.remove_again(step, &error, out)
            }
            _ => {}
        }
        true
    }

    fn script_begins(&mut self, name: ScriptName) {
        self.application |= name == ScriptName::StartBoth;
    }

    fn no_address(&mut self, now: Instant, error: String, out: &mut Out<Effect>) {
        self.refused(now, WaitReason::Address(error), out);
    }

    fn reached(&mut self, now: Instant, goal: Goal, out: &mut Out<Effect>) {
        self.reached(now, goal, out);
    }
}

impl FarmModule {
    pub(super) fn completed(
        &mut self,
        now: Instant,
        op: OpId,
        outcome: Outcome,
        out: &mut Out<Effect>,
    ) {
        let ProcedureRunner { record_writer, ops, .. } = &mut self.runner;
        if let Some(purpose) = record_writer.completed(op, outcome == Outcome::Done, ops, out) {
            if purpose != FarmRecordPurpose::Step {
                return;
            }
            if let Outcome::Failed(error) = &outcome {
                // A farm has no replicated data, so it continues while the write is repeated.
                let text = format!(
                    "cannot write to the state directory: {error}; free some \
                    space or repair the disk"
                );
                self.notify(EventKind::Failure(text), out);
            }
            return self.awaited(now, Awaited::Record, outcome, out);
        }
        if self.shares.completed(op) {
            self.stale = true;
            self.known = true;
            if let Outcome::Failed(error) = outcome {
                return self.unfiltered(now, error, out);
            }
        }
        self.awaited(now, Awaited::Command(op), outcome, out);
    }

    /// Stops serving because the packet filter does not work.
    pub(super) fn unfiltered(&mut self, now: Instant, error: String, out: &mut Out<Effect>) {
        self.refused(now, WaitReason::Address(format!("packet filter: {error}")), out);
    }

    /// Handles a failure of the operating system to set up an address or the packet filter. This
    /// node needs both in order to serve.
    fn refused(&mut self, now: Instant, reason: WaitReason, out: &mut Out<Effect>) {
        self.notify(EventKind::Failure(reason.to_string()), out);
        match self.mode {
            FarmMode::Rising | FarmMode::Up | FarmMode::Restarting => {
                self.stop_to(now, &StopGoal::Wait(reason), out);
            }
            // The stop procedure removes the filter anyway.
            FarmMode::Stopping => {
                let step = self.runner.sequence.as_mut().and_then(RunningProcedure::abandon);
                if step.is_some() {
                    self.advance(now, out);
                }
            }
            FarmMode::Stopped | FarmMode::Starting | FarmMode::Waiting(_) => {}
        }
    }

    pub(super) fn stop_to(&mut self, now: Instant, after: &StopGoal, out: &mut Out<Effect>) {
        let from = if self.application { State::Up } else { self.shown().0 };
        self.drain = DrainState::No;
        self.drain_stops = false;
        self.transition(now, FarmMode::Stopping, after.reason(), out);
        self.begin(now, procedure::stop(self.procedure_options(), from, after), out);
    }

    /// Changes the mode after a procedure has reached its goal.
    fn reached(&mut self, now: Instant, goal: Goal, out: &mut Out<Effect>) {
        if matches!(goal, Goal::Waiting(_) | Goal::StartAgain | Goal::Stopped) {
            self.application = false;
            self.open = false;
            self.runner.removals = 0;
            self.connections = 0;
        }
        match goal {
            Goal::Started => self.transition(
                now,
                FarmMode::Waiting(WaitReason::Transition),
                StateReason::ReadyToStart,
                out,
            ),
            Goal::Promoted => self.transition(now, FarmMode::Up, StateReason::Started, out),
            Goal::Restarted => {
                self.runner.services = None;
                self.transition(now, FarmMode::Up, StateReason::Restarted, out);
            }
            Goal::Waiting(reason) => {
                self.transition(now, FarmMode::Waiting(reason.clone()), reason.into(), out);
            }
            Goal::StartAgain => {
                self.transition(now, FarmMode::Stopped, StateReason::StopStart, out);
                self.obey(now, ModuleCommand::Start, Actor::Automatic, out);
            }
            Goal::Stopped => {
                let why = std::mem::replace(&mut self.runner.ending, StateReason::Stopped);
                self.transition(now, FarmMode::Stopped, why, out);
                if self.runner.start_after_cleaning.take() == Some(true) {
                    self.obey(now, ModuleCommand::Start, Actor::Boot, out);
                }
            }
            // These goals concern only mirrors.
            Goal::Cleaned
            | Goal::Following
            | Goal::Rejoining
            | Goal::Notice
            | Goal::Vacated
            | Goal::Yielded => {}
        }
    }
}
