//! Carries out the procedure steps that are specific to mirrors, and changes the mode when a
//! procedure ends.

use super::{
    DirectoryCheck, FollowingProgress, Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose,
    PromotionStage, SecondaryProgress,
};
use crate::{
    checks::ModuleCall,
    effect::{Effect, ModuleCommand, Outcome, ScriptEnd, ScriptName, VolumeRequest},
    event::{Actor, EventKind, ModuleAction},
    generation::{CopyState, Generation},
    ids::OpId,
    machine::Out,
    module::{
        procedure::{self, StopGoal},
        record::RecordChange,
        runner::{ModuleKind, ProcedureRunner},
        script::{self, ScriptSettings},
        sequence::{Awaited, Goal, ProcedureStep, RunningProcedure},
    },
    quorum::{self, policy::PolicyKind},
    status::{CommandRefusal, Phase, State, StateReason, VirtualIp, WaitReason},
    time::Instant,
};

impl ModuleKind for Mirror {
    type Purpose = MirrorRecordPurpose;
    type Action = MirrorAction;
    const STEP: MirrorRecordPurpose = MirrorRecordPurpose::Step;
    const APPLICATION: MirrorRecordPurpose = MirrorRecordPurpose::Application;

    fn runner(&mut self) -> &mut ProcedureRunner<MirrorRecordPurpose> {
        &mut self.runner
    }

    fn name(&self) -> &str {
        &self.settings.name
    }

    fn scripts(&self) -> &ScriptSettings {
        &self.settings.scripts
    }

    fn addresses(&self) -> Vec<VirtualIp> {
        self.settings.addresses.clone()
    }

    fn shown(&self) -> (State, Phase) {
        self.shown()
    }

    fn busy(&self) -> bool {
        self.runner.is_busy()
            || matches!(self.mode, MirrorMode::Fencing { .. } | MirrorMode::Resuming { .. })
    }

    fn refusal(&self, command: ModuleCommand) -> Option<CommandRefusal> {
        self.refusal(command)
    }

    fn obey(
        &mut self,
        now: Instant,
        command: ModuleCommand,
        by: Actor,
        out: &mut Out<MirrorAction>,
    ) {
        if !self.busy() {
            self.placement.repair_since =
                matches!(by, Actor::Detected(_) | Actor::MaxLoop(_)).then_some(now);
        }
        self.obey(now, command, by, out);
    }

    fn wait(&mut self, now: Instant, call: ModuleCall, out: &mut Out<MirrorAction>) {
        let reason = call.wait.unwrap_or(WaitReason::Transition);
        let serves = match self.mode {
            // The checks repeat their request if the rule still fires after the record's write.
            MirrorMode::Secondary { data: FollowingProgress::Adopting } => return,
            MirrorMode::Primary { .. } | MirrorMode::Secondary { .. } => true,
            _ => false,
        };
        self.runner.held = Some(reason.clone());
        if serves {
            self.notify(EventKind::ActionCalled { action: ModuleAction::Wait, by: call.by }, out);
            if self.must_leave_by_force() {
                self.fence_to(now, StopGoal::Wait(reason), out);
            } else {
                self.stop_to(now, &StopGoal::Wait(reason), true, out);
            }
        }
    }

    fn perform_own(
        &mut self,
        now: Instant,
        step: &ProcedureStep,
        out: &mut Out<MirrorAction>,
    ) -> Option<Awaited> {
        match step {
            ProcedureStep::Volume(request) => {
                Some(Awaited::Command(self.volume(request.clone(), out)))
            }
            ProcedureStep::Commit(generation) => {
                out.push(MirrorAction::Quorum(quorum::QuorumInput::CommitStandalone(*generation)));
                Some(Awaited::Commit)
            }
            ProcedureStep::AwaitNote => self.awaits_note().then_some(Awaited::Note),
            ProcedureStep::AwaitSecondary => self.await_secondary(now, out),
            ProcedureStep::Release => {
                out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
                // In every procedure, the steps before this one have removed the virtual IP address
                // and the application's access to the data.
                (self.epoch, self.application) = (None, false);
                None
            }
            _ => None,
        }
    }

    fn own_step_ended(
        &mut self,
        now: Instant,
        step: ProcedureStep,
        outcome: Outcome,
        out: &mut Out<MirrorAction>,
    ) -> bool {
        let failed = match (step, outcome) {
            (ProcedureStep::Record(_), Outcome::Done) => {
                if matches!(self.directory, DirectoryCheck::Unreached(_)) && self.starts() {
                    self.directory = DirectoryCheck::Usable;
                }
                if let Some(generation) = self.begun() {
                    self.notify(EventKind::GenerationBegun(generation), out);
                }
                return true;
            }
            // The module stops even if the record cannot be written.
            (ProcedureStep::Record(_), _) if matches!(self.mode, MirrorMode::Stopping { .. }) => {
                return true;
            }
            (ProcedureStep::Record(_), outcome) => {
                // The peer then no longer leaves the next attempt to this node.
                if self.starts() || matches!(self.mode, MirrorMode::Promoting { .. }) {
                    self.directory = DirectoryCheck::Unreached(record_error(&outcome));
                }
                WaitReason::Volume(record_error(&outcome))
            }
            (ProcedureStep::AddressLook, Outcome::Failed(error)) => WaitReason::Address(error),
            (ProcedureStep::AddressLook, _) => {
                self.no_address = None;
                return true;
            }
            (ProcedureStep::Volume(request), outcome) => {
                match self.volume_step_ended(&request, outcome, out) {
                    Ok(()) => return true,
                    Err(Some(error)) => WaitReason::Volume(error),
                    Err(None) => {
                        self.runner.sequence = None;
                        self.obey_pending(now, out);
                        return false;
                    }
                }
            }
            _ => return true,
        };
        self.step_failed(now, failed, out);
        false
    }

    fn script_begins(&mut self, name: ScriptName) {
        self.is_stop_owed |= name == ScriptName::StartPrim;
    }

    fn script_ended(&mut self, name: ScriptName, end: &ScriptEnd) {
        let (ok, _) = script::outcome(end);
        if name == ScriptName::StartPrim && (ok || *end == script::DAMAGED_DATA) {
            self.takeover_failure.has_damaged_data = !ok && self.runner.halted.is_some();
        }
        // A restart may stop only some of the services, so its `stop_prim` does not prove that the
        // whole application has stopped.
        let is_restart = matches!(self.mode, MirrorMode::Restarting { .. });
        self.is_stop_owed &= !(ok && name == ScriptName::StopPrim && !is_restart);
        if name == ScriptName::StopPrim && matches!(self.mode, MirrorMode::Stopping { .. }) {
            self.application = self.application && !ok;
        }
    }

    fn start_given_up(&mut self) {
        if let MirrorMode::Promoting { from, .. } = &mut self.mode {
            *from = State::Alone;
        }
    }

    fn no_address(&mut self, now: Instant, error: String, out: &mut Out<MirrorAction>) {
        self.no_address = Some(error.clone());
        let reason = WaitReason::Address(error);
        let goal = StopGoal::Wait(reason.clone());
        self.notify(EventKind::Failure(reason.to_string()), out);
        if !self.fails_back(now, &goal, &Actor::Automatic, out) {
            self.give_up_steps(now, reason, out);
        }
    }

    fn reached(&mut self, now: Instant, goal: Goal, out: &mut Out<MirrorAction>) {
        self.reached(now, goal, out);
    }
}

impl MirrorRecordPurpose {
    /// Returns whether this write of the record is irrelevant to decisions about roles.
    pub(super) const fn is_irrelevant_to_roles(&self) -> bool {
        matches!(self, Self::Edition | Self::Application)
    }
}

/// Returns the error message for a record that could not be written.
fn record_error(outcome: &Outcome) -> String {
    let error = match outcome {
        Outcome::Failed(error) => error.clone(),
        other => format!("{other:?}"),
    };
    format!("cannot write to the state directory: {error}; free some space or repair the disk")
}

impl Mirror {
    pub(super) fn volume(&mut self, request: VolumeRequest, out: &mut Out<MirrorAction>) -> OpId {
        let (op, module) = (self.runner.ops.take(), self.settings.module);
        out.push(MirrorAction::Effect(Effect::Volume { op, module, request }));
        op
    }

    pub(super) fn completed(
        &mut self,
        now: Instant,
        op: OpId,
        outcome: Outcome,
        out: &mut Out<MirrorAction>,
    ) {
        let ProcedureRunner { record_writer, ops, .. } = &mut self.runner;
        if let Some(purpose) = record_writer.completed(op, outcome == Outcome::Done, ops, out) {
            return self.recorded(now, purpose, outcome, out);
        }
        let was_full = self.storage.lack_of_room().is_some();
        if self.storage.completed(op, &outcome) {
            if let Some(found) = self.storage.lack_of_room().filter(|_| !was_full) {
                self.notify(EventKind::Warning(found.to_string()), out);
            }
            if let Outcome::Source(activity) = outcome {
                self.source_reported(now, activity, out);
            }
            return;
        }
        self.blockable.remove(&op);
        if self.fencing.remove(&op) {
            if let Outcome::Failed(error) = &outcome {
                self.notify(
                    EventKind::Failure(format!("an error occurred while fencing: {error}")),
                    out,
                );
            }
            if self.fencing.is_empty() && matches!(self.mode, MirrorMode::Fencing { .. }) {
                self.fenced(now, out);
            }
            return;
        }
        if self.following.address_check.take_if(|check| *check == op).is_some() {
            self.no_address.take_if(|_| outcome == Outcome::Done);
            return;
        }
        if self.address_probed(now, op, &outcome, out) {
            return;
        }
        if self.admission.standalone_op == Some(op) {
            self.admission.standalone_op = None;
            return;
        }
        if self.admission.op == Some(op) {
            self.admission.op = None;
            if let Outcome::Failed(error) = &outcome {
                self.admission_failed(now, error, out);
                self.stop_awaiting_secondary(now, out);
            }
            return;
        }
        self.awaited(now, Awaited::Command(op), outcome, out);
    }

    /// Handles the completion or the failure of a write of the record.
    fn recorded(
        &mut self,
        now: Instant,
        purpose: MirrorRecordPurpose,
        outcome: Outcome,
        out: &mut Out<MirrorAction>,
    ) {
        let ok = outcome == Outcome::Done;
        if !ok && !purpose.is_irrelevant_to_roles() {
            self.notify(EventKind::Failure(record_error(&outcome)), out);
        }
        match purpose {
            MirrorRecordPurpose::Step => self.awaited(now, Awaited::Record, outcome, out),
            // A primary that cannot record its new generation must not continue.
            MirrorRecordPurpose::Standalone(_) if !ok => self.fence(now, out),
            MirrorRecordPurpose::Standalone(generation) => {
                self.went_standalone(now, generation, out)
            }
            MirrorRecordPurpose::Adopt if !ok => self.adoption_failed(now, out),
            MirrorRecordPurpose::Adopt => self.adopted(now, out),
            MirrorRecordPurpose::InSync if ok => self.in_sync(now, out),
            MirrorRecordPurpose::Consent { nonce }
                if ok || self.settings.policy != PolicyKind::Lease =>
            {
                self.consented(nonce, out);
            }
            MirrorRecordPurpose::Application => self.continue_after_note(now, out),
            MirrorRecordPurpose::Edition if !ok => self.editions_write_failed(now),
            MirrorRecordPurpose::Receiving if ok => self.allow_receipts(out),
            // The new primary waits for this node, whose decision has waited for this write.
            MirrorRecordPurpose::Note if self.yields() => self.evaluate(now, out),
            MirrorRecordPurpose::InSync
            | MirrorRecordPurpose::Flushed
            | MirrorRecordPurpose::Receiving
            | MirrorRecordPurpose::Consent { .. }
            | MirrorRecordPurpose::Unfit
            | MirrorRecordPurpose::Edition
            | MirrorRecordPurpose::Note => {}
        }
    }

    fn adoption_failed(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if matches!(self.mode, MirrorMode::Secondary { .. }) {
            let to = MirrorMode::Secondary { data: super::FollowingProgress::Following };
            self.transition(now, to, StateReason::RecordNotWritten, out);
            self.following.again_at = Some(now + super::FOLLOW_PERIOD);
        }
    }

    /// Continues a promotion after the quorum has recorded the promotion's generation.
    pub(super) fn step_committed(
        &mut self,
        now: Instant,
        generation: Generation,
        out: &mut Out<MirrorAction>,
    ) {
        let step = self.runner.sequence.as_ref().and_then(RunningProcedure::current);
        if matches!(step, Some(ProcedureStep::Commit(waits)) if *waits == generation) {
            self.awaited(now, Awaited::Commit, Outcome::Done, out);
        }
    }

    /// Processes the result of a step that the data path carried out. Returns `Err(None)` if the
    /// step rechecked the directories and found nothing new.
    fn volume_step_ended(
        &mut self,
        request: &VolumeRequest,
        outcome: Outcome,
        out: &mut Out<MirrorAction>,
    ) -> Result<(), Option<String>> {
        match (request, outcome) {
            (VolumeRequest::Close { .. }, outcome) => self.closed(outcome, out),
            (VolumeRequest::Fence, _) => {}
            (VolumeRequest::Prepare, outcome) => {
                let changed = self.directory_checked(&outcome);
                if let Outcome::Failed(error) = outcome {
                    return Err(Some(error));
                }
                if !changed && matches!(self.mode, MirrorMode::Waiting(_)) {
                    return Err(None);
                }
            }
            (VolumeRequest::Settle, Outcome::Done) => self.settled = true,
            // The data path has just written a label into the directories, which identifies them as
            // this copy.
            (VolumeRequest::Serve { .. } | VolumeRequest::Follow { .. }, Outcome::Done) => {
                self.directory = DirectoryCheck::Usable;
                self.activity = Default::default();
                if matches!(self.mode, MirrorMode::Promoting { .. }) {
                    self.promotion = PromotionStage::Starting;
                }
            }
            (_, Outcome::Failed(error)) => {
                self.directory = DirectoryCheck::Refused(error.clone());
                return Err(Some(error));
            }
            _ => {}
        }
        Ok(())
    }

    /// Processes the result of closing the data path.
    fn closed(&mut self, outcome: Outcome, out: &mut Out<MirrorAction>) {
        if let MirrorMode::Stopping { parting, .. } = &mut self.mode {
            *parting = None;
        }
        if let Outcome::Failed(error) = outcome {
            let text = format!("replicated directory: {error}");
            return self.notify(EventKind::Failure(text), out);
        }
        self.settled |= self.mode.role() == State::Second;
        let record = self.runner.record_writer.durable();
        if self.settled && (record.lineage.copy == CopyState::NotFlushed || record.unflushed) {
            self.persist(vec![RecordChange::Settled], MirrorRecordPurpose::Note, out);
        }
    }

    fn starts(&self) -> bool {
        self.runner.goal() == Some(&Goal::Started)
    }

    fn begun(&self) -> Option<Generation> {
        if matches!(self.mode, MirrorMode::Promoting { .. }) && self.deferred.is_none() {
            self.runner.record_writer.durable().lineage.current
        } else {
            None
        }
    }

    /// Abandons the procedure after an essential step has failed.
    fn step_failed(&mut self, now: Instant, reason: WaitReason, out: &mut Out<MirrorAction>) {
        if matches!(&self.mode, MirrorMode::Waiting(known) if *known == reason) {
            // A repeated check found nothing new.
            self.runner.sequence = None;
            return self.obey_pending(now, out);
        }
        self.notify(EventKind::Failure(reason.to_string()), out);
        self.give_up_steps(now, reason, out);
    }

    fn give_up_steps(&mut self, now: Instant, reason: WaitReason, out: &mut Out<MirrorAction>) {
        self.runner.sequence = None;
        self.runner.later.clear();
        match self.mode {
            MirrorMode::Waiting(_) => {
                self.search.refused = Some(reason.clone());
                self.transition(now, MirrorMode::Waiting(reason.clone()), reason.into(), out);
                self.obey_pending(now, out);
            }
            // The application could not be resumed. Its stop script might hang, because the
            // application is still waiting for its files.
            _ if self.is_reopening() && matches!(reason, WaitReason::Volume(_)) => {
                self.retract(now, out);
                self.fence_to(now, StopGoal::Wait(reason), out);
            }
            MirrorMode::Promoting { .. } => {
                if self.promotion.can_retract() {
                    self.takeover_failure.data_path = Some(reason.to_string());
                }
                self.retract(now, out);
                self.undo(now, State::Alone, reason, StateReason::CouldNotBecomePrimary, out);
            }
            MirrorMode::Joining | MirrorMode::Starting => {
                self.undo(now, self.mode.role(), reason, StateReason::CouldNotStart, out);
            }
            _ => {}
        }
    }

    /// Stops whatever was started during a failed attempt to take a role.
    fn undo(
        &mut self,
        now: Instant,
        from: State,
        reason: WaitReason,
        why: StateReason,
        out: &mut Out<MirrorAction>,
    ) {
        let goal = StopGoal::Wait(reason);
        let sequence = procedure::stop(self.settings.procedure_options, from, &goal, false);
        self.transition(now, MirrorMode::Stopping { parting: None, from }, why, out);
        self.begin(now, sequence, out);
    }

    /// Changes the mode after a procedure has reached its goal.
    fn reached(&mut self, now: Instant, goal: Goal, out: &mut Out<MirrorAction>) {
        let stopped =
            matches!(goal, Goal::Waiting(_) | Goal::Yielded | Goal::StartAgain | Goal::Stopped);
        if stopped {
            self.forget_trouble();
            self.application = false;
            self.runner.removals = 0;
            self.progress = None;
        }
        match goal {
            Goal::Cleaned => self.cleaned(now, out),
            Goal::Started => {
                self.stopped_to_wait(now, WaitReason::Transition, out);
                self.evaluate(now, out);
            }
            Goal::Promoted => self.promoted(now, out),
            Goal::Vacated => {
                self.application = false;
                self.storage.demand_proof();
                self.failback_begins(now);
                if matches!(self.mode, MirrorMode::Promoting { .. }) {
                    self.promotion = PromotionStage::None;
                    self.begin_failback(now, SecondaryProgress::Absent, out);
                }
                self.secondary_heard(now, out);
            }
            Goal::Following => self.joined(now, out),
            Goal::Rejoining => self.rejoining(now, out),
            Goal::Restarted => {
                self.runner.services = None;
                if let MirrorMode::Restarting { link } = self.mode {
                    self.transition(now, MirrorMode::Primary { link }, StateReason::Restarted, out);
                    if link == SecondaryProgress::Absent && self.peer.alive {
                        self.secondary_heard(now, out);
                    }
                }
            }
            Goal::Notice => {}
            Goal::Waiting(reason) => self.stopped_to_wait(now, reason, out),
            Goal::Yielded => {
                self.search.yield_until = now + self.settings.timeout.max(super::SWAP_LIMIT / 4);
                self.persist(vec![RecordChange::WasPrimary(false)], MirrorRecordPurpose::Note, out);
                self.stopped_to_wait(now, WaitReason::PeerNotReady, out);
            }
            Goal::StartAgain => {
                self.transition(now, MirrorMode::Stopped, StateReason::StopStart, out);
                let by = crate::event::Actor::Automatic;
                self.start(now, crate::module::decide::RequestedRole::None, by, out);
            }
            Goal::Stopped => {
                let why = std::mem::replace(&mut self.runner.ending, StateReason::Stopped);
                // An administrator who has stopped the last man standing may force its peer next.
                if matches!(
                    why,
                    StateReason::StoppedBy(Actor::Administrator) | StateReason::StoppedByForce
                ) {
                    out.push(MirrorAction::Quorum(quorum::QuorumInput::PeerOutdated(false)));
                }
                self.transition(now, MirrorMode::Stopped, why, out);
            }
        }
    }
}
