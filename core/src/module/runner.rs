//! Carries out procedures: one step of a sequence after the other, each when the one before has
//! ended; what is ordered meanwhile waits. Mirrors, farms and light modules run theirs here.
//!
//! Which steps a procedure takes is data ([`procedure`](super::procedure)). What only one kind of
//! module knows - its own steps, and what the end of a sequence means - is its [`ModuleKind`].

use std::collections::VecDeque;

use super::{
    record::{CommandNumbers, RecordChange, RecordWriter},
    script::{self, ScriptSettings},
    sequence::{Awaited, Goal, ProcedureStep, RunningProcedure},
};
use crate::{
    checks::ModuleCall,
    effect::{
        AddressRequest, Answer, ApplicationCondition, Effect, ModuleCommand, Outcome, ScriptEnd,
        ScriptName,
    },
    event::{Actor, Event, EventKind, ModuleAction},
    ids::{OpId, RequestId},
    image::StaticText,
    machine::Out,
    mutant::{self, Mutant},
    status::{CommandRefusal, Phase, Refusal, State, StateReason, VirtualIp, WaitReason},
    time::Instant,
};

/// Attempts to remove what the operating system refuses to remove.
const REMOVALS_MAX: u32 = 20;
/// Sequences of notices that may wait for another one to end.
const LATER_MAX: usize = 4;

/// What waits for the sequence under way to end.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub enum DeferredRequest {
    /// An order, and who gave it.
    Command(ModuleCommand, Actor),
    /// A repair that the checks ask for.
    Call(ModuleCall),
}

/// The procedure of a module that is under way, what waits for it, and the module's record. `P`
/// tells what a change of the record is for.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct ProcedureRunner<P> {
    pub(super) record_writer: RecordWriter<P>,
    pub(super) ops: CommandNumbers,
    pub(super) sequence: Option<RunningProcedure>,
    /// Notices that wait for the sequence under way.
    pub(super) later: VecDeque<RunningProcedure>,
    pub(super) pending: Option<DeferredRequest>,
    /// When a start script that keeps a stop waiting is killed.
    pub(super) grace_period: Option<Instant>,
    /// Only these services are restarted at present.
    pub(super) services: Option<String>,
    /// The start script that failed, until it is decided what follows.
    #[serde(deserialize_with = "crate::image::words")]
    pub(super) halted: Option<StaticText>,
    /// The start script that failed although the module goes on.
    #[serde(deserialize_with = "crate::image::words")]
    pub(super) start_failed: Option<StaticText>,
    /// Whether a started module stays in WAIT until the checks release it.
    pub(super) holds: bool,
    /// Why the checks keep this module in WAIT.
    pub(super) held: Option<WaitReason>,
    /// Whether to start once the leftovers of an earlier run of the daemon are removed; `None`:
    /// they are.
    pub(super) start_after_cleaning: Option<bool>,
    pub(super) address_held: bool,
    /// Attempts to remove the virtual addresses that failed.
    pub(super) removals: u32,
    /// Why the stop that is under way was ordered.
    pub(super) ending: StateReason,
    /// Why the module is in the state that it shows, and since when.
    pub(super) reason: StateReason,
    pub(super) since: Instant,
    /// What the record says of the application, or is about to.
    noted: ApplicationCondition,
}

impl<P: Clone> ProcedureRunner<P> {
    /// Whether an order to stop waits for the sequence under way.
    fn stop_waits(&self) -> bool {
        matches!(
            self.pending,
            Some(DeferredRequest::Command(ModuleCommand::Stop | ModuleCommand::Shutdown, _))
        )
    }

    pub fn new(record_writer: RecordWriter<P>, ops: CommandNumbers, now: Instant) -> Self {
        Self {
            noted: record_writer.durable().application,
            record_writer,
            ops,
            sequence: None,
            later: VecDeque::new(),
            pending: None,
            grace_period: None,
            services: None,
            halted: None,
            start_failed: None,
            holds: false,
            held: None,
            start_after_cleaning: None,
            address_held: false,
            removals: 0,
            ending: StateReason::Stopped,
            reason: StateReason::NotStarted,
            since: now,
        }
    }

    /// Whether the application that an earlier daemon has left may go on as it is. A failed
    /// start stays known, under the name of `start`.
    pub fn may_resume(&mut self, start: ScriptName) -> bool {
        if self.noted == ApplicationCondition::StartFailed {
            self.start_failed = Some(start.file_name());
        }
        self.noted != ApplicationCondition::Changing
            || mutant::active(Mutant::ResumesUnfinishedScripts)
    }

    /// The change that tells the next daemon whether the application's start has ended; `None` if
    /// the record says so already.
    pub fn application_change(&mut self, is_started: bool) -> Option<RecordChange> {
        let condition = match (is_started, self.start_failed) {
            (true, None) => ApplicationCondition::Started,
            (true, Some(_)) => ApplicationCondition::StartFailed,
            (false, _) => ApplicationCondition::Changing,
        };
        let is_new = std::mem::replace(&mut self.noted, condition) != condition;
        is_new.then_some(RecordChange::Application(condition))
    }

    /// Whether a sequence is under way that must end first.
    pub fn is_busy(&self) -> bool {
        self.sequence.is_some() && self.halted.is_none()
    }

    /// Where the sequence under way leads.
    pub fn goal(&self) -> Option<&Goal> {
        self.sequence.as_ref().map(|sequence| &sequence.goal)
    }
}

/// What the runner must know of one kind of module, mirror or farm.
pub trait ModuleKind {
    /// What a change of its record is for.
    type Purpose: Clone;
    /// Its orders.
    type Action: From<Effect>;
    /// The purpose of a change that is a step.
    const STEP: Self::Purpose;

    fn runner(&mut self) -> &mut ProcedureRunner<Self::Purpose>;
    fn name(&self) -> &str;
    fn scripts(&self) -> &ScriptSettings;
    fn addresses(&self) -> Vec<VirtualIp>;
    fn shown(&self) -> (State, Phase);
    /// Whether something is under way that must end before the next order.
    fn busy(&self) -> bool;
    /// Why an order makes no sense now.
    fn refusal(&self, command: ModuleCommand) -> Option<CommandRefusal>;
    /// Whether a pending order waits for more than the sequence that has ended.
    fn waits_on(&self, _: ModuleCommand) -> bool {
        false
    }

    /// The refusal as text for people.
    fn refusal_of(&self, command: ModuleCommand) -> Option<Refusal> {
        Some(self.refusal(command)?.refusal(self.name()))
    }

    /// Carries out an order, now or after what is under way.
    fn obey(
        &mut self,
        now: Instant,
        command: ModuleCommand,
        by: Actor,
        out: &mut Out<Self::Action>,
    );
    /// The checks ask it to wait.
    fn wait(&mut self, now: Instant, call: ModuleCall, out: &mut Out<Self::Action>);
    /// Gives the orders of a step that only this kind has; says what it waits for.
    fn perform_own(
        &mut self,
        now: Instant,
        step: &ProcedureStep,
        out: &mut Out<Self::Action>,
    ) -> Option<Awaited>;
    /// Such a step has ended; says whether the sequence goes on.
    fn own_step_ended(
        &mut self,
        now: Instant,
        step: ProcedureStep,
        outcome: Outcome,
        out: &mut Out<Self::Action>,
    ) -> bool;
    /// A script is about to begin.
    fn script_begins(&mut self, _: ScriptName) {}
    /// A script has ended.
    fn script_ended(&mut self, _: ScriptName, _ok: bool) {}
    /// The start under way is given up, because a start script failed or was killed.
    fn start_given_up(&mut self) {}
    /// The virtual addresses cannot be set.
    fn no_address(&mut self, now: Instant, error: String, out: &mut Out<Self::Action>);
    /// A sequence has ended.
    fn reached(&mut self, now: Instant, goal: Goal, out: &mut Out<Self::Action>);

    /// Emits an event of this module.
    fn notify(&self, kind: EventKind, out: &mut Out<Self::Action>) {
        out.push(Effect::Notify(Event { module: Some(self.scripts().module), kind }).into());
    }

    /// Emits an event if the shown state is another one than `before`, and remembers the reason.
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

    /// Starts a sequence; whatever sequence was under way is abandoned.
    fn begin(&mut self, now: Instant, sequence: RunningProcedure, out: &mut Out<Self::Action>) {
        let runner = self.runner();
        runner.sequence = Some(sequence);
        runner.halted = None;
        self.advance(now, out);
    }

    /// Runs scripts that only tell of a change, now or after what is under way.
    fn notice(&mut self, now: Instant, sequence: RunningProcedure, out: &mut Out<Self::Action>) {
        let runner = self.runner();
        if runner.sequence.is_none() {
            self.begin(now, sequence, out);
        } else if runner.later.len() < LATER_MAX {
            runner.later.push_back(sequence);
        }
    }

    /// Starts the next step, and the ones after it that need no waiting.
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

    /// Gives the orders of one step. `None`: nothing to wait for.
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
            | ProcedureStep::AddressLook => self.order_addresses(step, out)?,
            ProcedureStep::Record(changes) => {
                self.persist(changes.clone(), Self::STEP, out);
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

    /// Changes the record.
    fn persist(
        &mut self,
        changes: Vec<RecordChange>,
        purpose: Self::Purpose,
        out: &mut Out<Self::Action>,
    ) {
        let runner = self.runner();
        runner.record_writer.submit(changes, purpose, &mut runner.ops, out);
    }

    /// Orders a script with the arguments of the sequence under way.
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

    /// Sets, removes or looks for the virtual addresses, if there are any.
    fn order_addresses(
        &mut self,
        step: &ProcedureStep,
        out: &mut Out<Self::Action>,
    ) -> Option<OpId> {
        let (module, addresses) = (self.scripts().module, self.addresses());
        if addresses.is_empty() {
            return None;
        }
        let runner = self.runner();
        // The address counts as held from the order on: heartbeats must not deny it while it is
        // being set.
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

    /// Goes on if the step under way has waited for this.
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

    /// The virtual addresses are not here any more.
    fn address_gone(&mut self, out: &mut Out<Self::Action>) {
        if std::mem::take(&mut self.runner().address_held) {
            self.notify(EventKind::AddressChanged { held: false }, out);
        }
    }

    /// Reports the failure, and tries again: an address that stays here would soon be on two nodes.
    fn remove_again(&mut self, step: ProcedureStep, error: &str, out: &mut Out<Self::Action>) {
        self.notify(EventKind::Failure(format!("virtual address: {error}")), out);
        let runner = self.runner();
        runner.removals += 1;
        if runner.removals < REMOVALS_MAX
            && let Some(sequence) = runner.sequence.as_mut()
        {
            sequence.insert(step);
        }
    }

    /// A script of the sequence under way has ended.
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
        // What a stop script did not stop must not outlive it: another node may be about to start.
        if !ok
            && script::is_stop(name)
            && let Some(sequence) = runner.sequence.as_mut()
        {
            sequence.insert(if force { ProcedureStep::Kill } else { ProcedureStep::Force(name) });
        }
        if !ok && script::is_start(name) && counts {
            // The checks count it, and say what follows: nothing more is started meanwhile.
            runner.halted = Some(name.file_name());
        }
        self.script_ended(name, ok);
    }

    /// An administrator orders something: it is answered, and carried out if it makes sense.
    fn commanded(
        &mut self,
        now: Instant,
        request: RequestId,
        command: ModuleCommand,
        out: &mut Out<Self::Action>,
    ) {
        // A stop that has not begun yet is carried out first.
        let follows = command == ModuleCommand::Start && self.runner().stop_waits();
        let refusal = self.refusal_of(command).filter(|_| !follows);
        let accepted = refusal.is_none();
        let answer = refusal.map_or(Answer::Accepted, Answer::Refused);
        out.push(Effect::Answer { request, answer }.into());
        if accepted {
            self.obey(now, command, Actor::Administrator, out);
        }
    }

    /// Keeps an order until the sequence under way has ended.
    fn put_off(&mut self, now: Instant, command: ModuleCommand, by: Actor) {
        let limit = self.scripts().nice_stop_timeout;
        let runner = self.runner();
        let follows = command == ModuleCommand::Start && runner.stop_waits();
        let command = if follows { ModuleCommand::StopStart } else { command };
        runner.pending = Some(DeferredRequest::Command(command, by));
        runner.grace_period =
            runner.grace_period.or(script::is_stopped_by(command).then_some(now + limit));
    }

    /// Carries out the order that waited, if no sequence is under way any more.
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
        match self.refusal_of(command) {
            Some(text) => self.notify(EventKind::Failure(text.to_string()), out),
            None => self.obey(now, command, by, out),
        }
    }

    /// Gives up a start whose script failed, now that something else is to follow.
    fn abandon_start(&mut self) {
        let runner = self.runner();
        if runner.halted.take().is_some() {
            runner.sequence = None;
            self.start_given_up();
        }
    }

    /// A start script keeps a stop waiting for too long: it is killed, with all that scripts have
    /// started, before the stop scripts run.
    fn end_grace_period(&mut self, now: Instant, out: &mut Out<Self::Action>) {
        let scripts = *self.scripts();
        let runner = self.runner();
        runner.grace_period = None;
        match runner.pending {
            Some(DeferredRequest::Command(command, _)) if script::is_stopped_by(command) => {}
            _ => return,
        }
        let Some((script, killed)) = scripts.outstayed(runner.sequence.as_ref()) else {
            runner.grace_period = Some(now + scripts.nice_stop_timeout);
            return;
        };
        let notice = runner.goal() == Some(&Goal::Notice);
        runner.halted = Some(script);
        self.notify(killed, out);
        self.abandon_start();
        if notice {
            // The script only told of a change, and the application runs: the stop scripts come
            // first, and the end of the stop kills what is left.
            return self.obey_pending(now, out);
        }
        self.begin(now, RunningProcedure::kill(), out);
    }

    /// Carries out what the checks ask for, if it makes sense now.
    fn called(&mut self, now: Instant, mut call: ModuleCall, out: &mut Out<Self::Action>) {
        let busy = self.busy();
        let runner = self.runner();
        if runner.halted.is_some() && call.verb != ModuleAction::Stop {
            call.verb = ModuleAction::StopStart;
        }
        if busy {
            // An administrator's order takes precedence.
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
