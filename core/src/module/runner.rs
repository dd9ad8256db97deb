//! Carries out the procedures of mirrors, farms and light modules.
//!
//! A procedure (also called a sequence) is the list of steps for one state transition. Each step
//! begins when the previous step has finished. Commands that arrive in the meantime wait for the
//! procedure to end.
//!
//! The lists of steps are built in [`procedure`](super::procedure). Each kind of module implements
//! [`ModuleKind`] to carry out its own special steps and to react to the end of a procedure.

mod state;

use std::time::Duration;

pub use self::state::{DeferredRequest, ProcedureRunner};
use super::{
    record::RecordChange,
    script::{self, ScriptSettings},
    sequence::{Awaited, Goal, ProcedureStep, RunningProcedure},
};
use crate::{
    checks::ModuleCall,
    effect::{AddressRequest, Answer, Effect, ModuleCommand, Outcome, ScriptEnd, ScriptName},
    event::{Actor, Event, EventKind, ModuleAction},
    ids::{OpId, RequestId},
    machine::Out,
    status::{CommandRefusal, Phase, Refusal, State, StateReason, VirtualIp},
    time::Instant,
};

/// The maximum number of attempts to remove a virtual IP address or a packet filter.
const REMOVALS_MAX: u32 = 20;
/// The maximum number of notification procedures that may be queued behind the running procedure. A
/// notification procedure only calls scripts to inform them of a change.
const LATER_MAX: usize = 4;
/// The delay before a failed write of the record is repeated.
const REWRITE_PERIOD: Duration = Duration::from_secs(1);

/// The behaviour that differs between mirrors and farms. The provided methods implement the runner.
pub trait ModuleKind {
    /// The type that identifies the purpose of a change to the record.
    type Purpose: Clone;
    /// The type of the module's outputs.
    type Action: From<Effect>;
    /// The purpose to use when a step of a procedure changes the record.
    const STEP: Self::Purpose;
    /// The purpose of a change that tells the next daemon what to do with the application.
    const APPLICATION: Self::Purpose;

    fn runner(&mut self) -> &mut ProcedureRunner<Self::Purpose>;
    fn name(&self) -> &str;
    fn scripts(&self) -> &ScriptSettings;
    fn addresses(&self) -> Vec<VirtualIp>;
    fn shown(&self) -> (State, Phase);
    /// Returns whether the next command must wait for an operation that is in progress.
    fn busy(&self) -> bool;
    /// Returns the reason why `command` is not possible now, or `None` if it is possible.
    fn refusal(&self, command: ModuleCommand) -> Option<CommandRefusal>;
    /// Returns whether a pending command must keep waiting although the procedure has ended.
    fn waits_on(&self, _: ModuleCommand) -> bool {
        false
    }

    /// Returns the refusal of `command`, with its text for users.
    fn refusal_of(&self, command: ModuleCommand) -> Option<Refusal> {
        Some(self.refusal(command)?.refusal(self.name()))
    }

    /// Carries out a command, either immediately or after the running procedure.
    fn obey(
        &mut self,
        now: Instant,
        command: ModuleCommand,
        by: Actor,
        out: &mut Out<Self::Action>,
    );
    /// Handles a request from the checks to go to WAIT.
    fn wait(&mut self, now: Instant, call: ModuleCall, out: &mut Out<Self::Action>);
    /// Begins a step that is specific to this kind of module. Returns what the step waits for, or
    /// `None` if the step is already finished.
    fn perform_own(
        &mut self,
        now: Instant,
        step: &ProcedureStep,
        out: &mut Out<Self::Action>,
    ) -> Option<Awaited>;
    /// Handles the end of a step that the runner does not handle itself. Returns whether the
    /// procedure continues.
    fn own_step_ended(
        &mut self,
        now: Instant,
        step: ProcedureStep,
        outcome: Outcome,
        out: &mut Out<Self::Action>,
    ) -> bool;
    /// Called before a script starts.
    fn script_begins(&mut self, _: ScriptName) {}
    /// Called after a script has ended.
    fn script_ended(&mut self, _: ScriptName, _: &ScriptEnd) {}
    /// Called when a start is abandoned because a start script failed or was killed.
    fn start_given_up(&mut self) {}
    /// Called when the virtual IPs cannot be added.
    fn no_address(&mut self, now: Instant, error: String, out: &mut Out<Self::Action>);
    /// Called when a procedure has reached its goal.
    fn reached(&mut self, now: Instant, goal: Goal, out: &mut Out<Self::Action>);

    /// Emits an event of this module.
    fn notify(&self, kind: EventKind, out: &mut Out<Self::Action>) {
        out.push(Effect::Notify(Event { module: Some(self.scripts().module), kind }).into());
    }

    /// If the state that users see differs from `before`, emits an event and stores the reason.
    fn state_changed(
        &mut self,
        now: Instant,
        before: (State, Phase),
        reason: StateReason,
        out: &mut Out<Self::Action>,
    ) {
        let after = self.shown();
        if before != after {
            let runner = self.runner();
            runner.since = now;
            runner.reason = reason.clone();
            self.notify(EventKind::StateChanged { from: before, to: after, reason }, out);
        }
    }

    /// Starts a procedure, and abandons any procedure that was running.
    fn begin(&mut self, now: Instant, sequence: RunningProcedure, out: &mut Out<Self::Action>) {
        let runner = self.runner();
        runner.sequence = Some(sequence);
        runner.halted = None;
        self.advance(now, out);
    }

    /// Runs a notification procedure, either immediately or after the running procedure. Such a
    /// procedure only calls scripts to inform them of a change.
    fn notice(&mut self, now: Instant, sequence: RunningProcedure, out: &mut Out<Self::Action>) {
        let runner = self.runner();
        if runner.sequence.is_none() {
            self.begin(now, sequence, out);
        } else if runner.later.len() < LATER_MAX {
            runner.later.push_back(sequence);
        }
    }

    /// Runs steps until a step has to wait or the procedure ends.
    fn advance(&mut self, now: Instant, out: &mut Out<Self::Action>) {
        while let Some(sequence) = self.runner().sequence.as_mut() {
            let Some(step) = sequence.take_next() else { break };
            if let Some(awaited) = self.perform(now, &step, out)
                && let Some(sequence) = self.runner().sequence.as_mut()
            {
                sequence.wait_for(awaited, step);
            }
        }
        let Some(ended) = self.runner().sequence.take_if(|sequence| sequence.done()) else {
            return;
        };
        self.reached(now, ended.goal, out);
        self.obey_pending(now, out);
        let runner = self.runner();
        if runner.sequence.is_none()
            && let Some(later) = runner.later.pop_front()
        {
            self.begin(now, later, out);
        }
    }

    /// Begins one step. Returns what the step waits for, or `None` if the step is already finished.
    fn perform(
        &mut self,
        now: Instant,
        step: &ProcedureStep,
        out: &mut Out<Self::Action>,
    ) -> Option<Awaited> {
        let module = self.scripts().module;
        let op = match step {
            ProcedureStep::Script(name) => self.script(*name, false, out)?,
            ProcedureStep::Force(name) => self.script(*name, true, out)?,
            ProcedureStep::AddressAdd
            | ProcedureStep::AddressTake
            | ProcedureStep::AddressRemove
            | ProcedureStep::AddressLook => self.request_addresses(step, out)?,
            ProcedureStep::Record(changes) => {
                let changes = self.runner().to_record(changes);
                self.persist(changes, Self::STEP, out);
                return Some(Awaited::Record);
            }
            ProcedureStep::Kill => {
                let op = self.runner().ops.take();
                out.push(Effect::KillScripts { op, module }.into());
                op
            }
            _ => return self.perform_own(now, step, out),
        };
        Some(Awaited::Command(op))
    }

    /// Queues a write of the record.
    fn persist(
        &mut self,
        changes: Vec<RecordChange>,
        purpose: Self::Purpose,
        out: &mut Out<Self::Action>,
    ) {
        let runner = self.runner();
        runner.record_writer.submit(changes, purpose, &mut runner.ops, out);
    }

    /// Repeats a failed write, or the next daemon would follow a command that has been replaced.
    /// This function is called after every input and every timeout.
    fn rewrite_if_due(&mut self, now: Instant, out: &mut Out<Self::Action>) {
        let runner = self.runner();
        let at = runner.rewrite_at.unwrap_or(now + REWRITE_PERIOD);
        runner.rewrite_at = runner.record_writer.is_behind().then_some(at);
        if runner.rewrite_at.take_if(|at| now >= *at).is_some() {
            self.persist(Vec::new(), Self::APPLICATION, out);
        }
    }

    /// Starts a script with the arguments of the running procedure.
    fn script(
        &mut self,
        name: ScriptName,
        force: bool,
        out: &mut Out<Self::Action>,
    ) -> Option<OpId> {
        self.script_begins(name);
        let scripts = *self.scripts();
        let ProcedureRunner { sequence, services, ops, .. } = self.runner();
        let (op, started, command) =
            scripts.command(sequence.as_ref()?, name, force, services, || ops.take())?;
        self.notify(started, out);
        out.push(command.into());
        Some(op)
    }

    /// Adds, removes or checks the virtual IPs. Returns `None` if the module has no virtual IPs.
    fn request_addresses(
        &mut self,
        step: &ProcedureStep,
        out: &mut Out<Self::Action>,
    ) -> Option<OpId> {
        let (module, addresses) = (self.scripts().module, self.addresses());
        if addresses.is_empty() {
            return None;
        }
        let runner = self.runner();
        // The address counts as held as soon as it is requested. Otherwise heartbeats would report
        // the address as free while it is being added.
        runner.address_held |=
            matches!(step, ProcedureStep::AddressAdd | ProcedureStep::AddressTake);
        let request = match step {
            ProcedureStep::AddressAdd => AddressRequest::Add(addresses),
            ProcedureStep::AddressTake => AddressRequest::Take(addresses),
            ProcedureStep::AddressLook => AddressRequest::Look(addresses),
            _ => AddressRequest::Remove(addresses),
        };
        let op = runner.ops.take();
        out.push(Effect::Address { op, module, request }.into());
        Some(op)
    }

    /// Continues the procedure if the current step was waiting for `awaited`.
    fn awaited(
        &mut self,
        now: Instant,
        awaited: Awaited,
        outcome: Outcome,
        out: &mut Out<Self::Action>,
    ) {
        let sequence = self.runner().sequence.as_mut();
        let Some(step) = sequence.and_then(|sequence| sequence.completed(awaited)) else { return };
        let goes_on = match (&step, outcome) {
            (ProcedureStep::Script(name) | ProcedureStep::Force(name), Outcome::Script(end)) => {
                self.script_done(*name, matches!(step, ProcedureStep::Force(_)), &end, out);
                true
            }
            (ProcedureStep::AddressAdd | ProcedureStep::AddressTake, Outcome::Done) => {
                self.notify(EventKind::AddressChanged { held: true }, out);
                true
            }
            (ProcedureStep::AddressAdd | ProcedureStep::AddressTake, Outcome::Failed(error)) => {
                self.no_address(now, error, out);
                false
            }
            (ProcedureStep::AddressRemove, Outcome::Done) => {
                self.address_gone(out);
                true
            }
            (ProcedureStep::AddressRemove, Outcome::Failed(error)) => {
                self.remove_again(step, &error, out);
                true
            }
            (_, outcome) => self.own_step_ended(now, step, outcome, out),
        };
        if goes_on && self.runner().halted.is_none() {
            self.advance(now, out);
        }
    }

    /// Records that the virtual IPs have been removed from this node.
    fn address_gone(&mut self, out: &mut Out<Self::Action>) {
        if std::mem::take(&mut self.runner().address_held) {
            self.notify(EventKind::AddressChanged { held: false }, out);
        }
    }

    /// Logs a failed removal and retries it. If the address stayed on this node, two nodes would
    /// soon have the same address.
    fn remove_again(&mut self, step: ProcedureStep, error: &str, out: &mut Out<Self::Action>) {
        self.notify(EventKind::Failure(format!("virtual IP address: {error}")), out);
        let runner = self.runner();
        runner.removals += 1;
        if runner.removals < REMOVALS_MAX
            && let Some(sequence) = runner.sequence.as_mut()
        {
            sequence.insert(step);
        }
    }

    /// Handles the end of a script of the running procedure.
    fn script_done(
        &mut self,
        name: ScriptName,
        force: bool,
        end: &ScriptEnd,
        out: &mut Out<Self::Action>,
    ) {
        let (ok, outcome) = script::outcome(end);
        let script = name.file_name().to_owned();
        self.notify(EventKind::ScriptEnded { script, outcome, ok }, out);
        let counts = self.scripts().start_failures_count;
        let runner = self.runner();
        runner.start_failed = script::failed(runner.start_failed, name, ok);
        // If a stop script fails, escalate. The application must not keep running, because another
        // node may be about to start it.
        if !ok
            && script::is_stop(name)
            && let Some(sequence) = runner.sequence.as_mut()
        {
            sequence.insert(if force { ProcedureStep::Kill } else { ProcedureStep::Force(name) });
        }
        if !ok && script::is_start(name) && counts {
            // Halt the procedure. The checks count the failure and decide how to react.
            runner.halted = Some(name.file_name());
        }
        self.script_ended(name, end);
    }

    /// Replies to an administrator's command, and carries the command out unless it is refused.
    fn commanded(
        &mut self,
        now: Instant,
        request: RequestId,
        command: ModuleCommand,
        out: &mut Out<Self::Action>,
    ) {
        // Accept a start while a stop is pending. The stop runs first.
        let follows = command == ModuleCommand::Start && self.runner().stop_waits();
        let refusal = self.refusal_of(command).filter(|_| !follows);
        let accepted = refusal.is_none();
        let answer = refusal.map_or(Answer::Accepted, Answer::Refused);
        out.push(Effect::Answer { request, answer }.into());
        if accepted {
            let is_stopped = self.shown().0 == State::Stop;
            if let Some(change) = self.runner().record_writer.change_for(command, is_stopped) {
                self.persist(vec![change], Self::APPLICATION, out);
            }
            self.obey(now, command, Actor::Administrator, out);
        }
    }

    /// Keeps the next daemon from continuing a module that last ran before the boot.
    fn stay_stopped(&mut self, out: &mut Out<Self::Action>) {
        if self.runner().record_writer.durable().shall_continue() {
            self.persist(vec![RecordChange::StopRequested(true)], Self::APPLICATION, out);
        }
    }

    /// Stores a command until the running procedure has ended.
    fn defer_command(&mut self, now: Instant, command: ModuleCommand, by: Actor) {
        let limit = self.scripts().nice_stop_timeout;
        let runner = self.runner();
        if command == ModuleCommand::Shutdown && runner.is_stop_pending() {
            return;
        }
        let follows = command == ModuleCommand::Start && runner.stop_waits();
        let command = if follows { ModuleCommand::StopStart } else { command };
        runner.pending = Some(DeferredRequest::Command(command, by));
        runner.grace_period =
            runner.grace_period.or(script::is_stopped_by(command).then_some(now + limit));
    }

    /// Carries out the pending request if no procedure is running.
    fn obey_pending(&mut self, now: Instant, out: &mut Out<Self::Action>) {
        let runner = self.runner();
        if runner.sequence.is_some() {
            return;
        }
        let (command, by) = match runner.pending.take() {
            Some(DeferredRequest::Command(command, by)) => (command, by),
            Some(DeferredRequest::Call(call)) => return self.called(now, call, out),
            None => return,
        };
        if self.waits_on(command) {
            self.runner().pending = Some(DeferredRequest::Command(command, by));
            return;
        }
        // The procedure that has just ended may have done the first half of a `stopstart`.
        let only_starts = (command, &by) == (ModuleCommand::StopStart, &Actor::Administrator)
            && self.refusal(command) == Some(CommandRefusal::Stopped);
        let command = if only_starts { ModuleCommand::Start } else { command };
        match self.refusal_of(command) {
            Some(text) => self.notify(EventKind::Failure(text.to_string()), out),
            None => self.obey(now, command, by, out),
        }
    }

    /// Abandons a start procedure that was halted by a failed script, so that another procedure can
    /// run.
    fn abandon_start(&mut self) {
        let runner = self.runner();
        if runner.halted.take().is_some() {
            runner.sequence = None;
            self.start_given_up();
        }
    }

    /// Kills a start script that has delayed a stop for too long. Before the stop scripts run, all
    /// other processes started by scripts are killed too.
    fn end_grace_period(&mut self, now: Instant, out: &mut Out<Self::Action>) {
        let scripts = *self.scripts();
        let runner = self.runner();
        runner.grace_period = None;
        match runner.pending {
            Some(DeferredRequest::Command(command, _)) if script::is_stopped_by(command) => {}
            _ => return,
        }
        let Some((script, killed)) = scripts.overdue_start_script(runner.sequence.as_ref()) else {
            runner.grace_period = Some(now + scripts.nice_stop_timeout);
            return;
        };
        let notice = runner.goal() == Some(&Goal::Notice);
        runner.halted = Some(script);
        self.notify(killed, out);
        self.abandon_start();
        if notice {
            // The script was only a notification, and the application is running. Run the stop
            // scripts first. The last step of the stop kills any remaining processes.
            return self.obey_pending(now, out);
        }
        self.begin(now, RunningProcedure::kill(), out);
    }

    /// Carries out a request from the checks, if it is possible now.
    fn called(&mut self, now: Instant, mut call: ModuleCall, out: &mut Out<Self::Action>) {
        let busy = self.busy();
        let runner = self.runner();
        if runner.halted.is_some() && call.verb != ModuleAction::Stop {
            call.verb = ModuleAction::StopStart;
        }
        if busy {
            // An administrator's command takes precedence.
            if !matches!(runner.pending, Some(DeferredRequest::Command(..))) {
                runner.pending = Some(DeferredRequest::Call(call));
            }
            return;
        }
        let command = match call.verb {
            ModuleAction::Start if self.shown().0 == State::Stop => ModuleCommand::Start,
            ModuleAction::Wait => return self.wait(now, call, out),
            ModuleAction::Stop => ModuleCommand::Stop,
            ModuleAction::StopStart => ModuleCommand::StopStart,
            ModuleAction::Restart => ModuleCommand::Restart,
            ModuleAction::Swap => ModuleCommand::Swap,
            _ => return,
        };
        match self.refusal_of(command) {
            Some(text) => self.notify(EventKind::Message(text.to_string()), out),
            None => {
                self.runner().services = call.services;
                self.obey(now, command, call.by, out);
            }
        }
    }
}
