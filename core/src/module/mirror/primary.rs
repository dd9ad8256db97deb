//! ALONE and PRIM: letting the secondary in, going on without it, handing over, fencing.

use std::time::Duration;

use super::{
    FOLLOW_PERIOD, Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose, SecondaryProgress,
    health::AwaitedProof, mode::StoppingSecondary, trouble::PATIENT_PERIOD,
};
use crate::{
    effect::{AddressRequest, Effect, ModuleCommand, VolumeRequest},
    event::{Actor, Cause, EventKind, ModuleAction},
    generation::{CopyState, Generation, Origin, Relation, compare},
    machine::Out,
    module::{
        decide::stays,
        procedure::{self, StopGoal},
        record::RecordChange,
        runner::{DeferredRequest, ModuleKind},
        sequence::{Goal, ProcedureStep, RunningProcedure},
    },
    mutant::{self, Mutant},
    quorum,
    status::{Phase, State, StateReason, WaitReason},
    time::Instant,
};

/// How long barriers of an application that is being stopped wait for a secondary that was stopped
/// before it.
const PARTED: Duration = Duration::from_secs(2);

/// How long a fence or `forcestop` waits for the end of killed processes while a disk hangs. They
/// cannot end before the disk answers, but they run no more code either.
pub(super) const KILL_LIMIT: Duration = Duration::from_secs(1);

impl Mirror {
    pub(super) fn link(&self) -> Option<SecondaryProgress> {
        match self.mode {
            MirrorMode::Stopping { parting, .. } => parting.map(|parting| parting.link),
            _ => self.mode.source_link(),
        }
    }

    /// The secondary for which barriers wait while the application is being stopped.
    fn parting(&mut self) -> Option<&mut StoppingSecondary> {
        match &mut self.mode {
            MirrorMode::Stopping { parting, .. } => {
                parting.as_mut().filter(|parting| parting.binds())
            }
            _ => None,
        }
    }

    /// When barriers of an application that is being stopped give up a lost secondary.
    pub(super) fn parts_at(&self) -> Option<Instant> {
        match &self.mode {
            MirrorMode::Stopping { parting, .. } => parting.and_then(|parting| parting.ends),
            _ => None,
        }
    }

    fn set_link(
        &mut self,
        now: Instant,
        link: SecondaryProgress,
        reason: StateReason,
        out: &mut Out<MirrorAction>,
    ) {
        if let MirrorMode::Stopping { parting, .. } = &mut self.mode {
            let ends = parting.and_then(|parting| parting.ends);
            *parting = Some(StoppingSecondary { link, ends });
            return;
        }
        let before = self.shown().0;
        let to = match self.mode {
            MirrorMode::Restarting { .. } => MirrorMode::Restarting { link },
            MirrorMode::FailingBack { .. } => MirrorMode::FailingBack { link },
            _ => MirrorMode::Primary { link },
        };
        self.transition(now, to, reason, out);
        let after = self.shown().0;
        if before != after {
            self.notice(now, procedure::peer_changed(after == State::Prim), out);
        }
    }

    /// A heartbeat of the peer arrived while this node is primary.
    pub(super) fn secondary_heard(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let (Some(link), Some(summary)) = (self.link(), self.summary()) else { return };
        if summary.serving {
            return self.met_primary(now, out);
        }
        let follows = summary.state == State::Second;
        let ready = follows && summary.phase == Phase::Ready;
        let same = compare(&self.runner.record_writer.durable().lineage, &summary.lineage)
            == Relation::Same
            && summary.lineage.copy == CopyState::Consistent
            && summary.lineage.peer_in_sync;
        // Marks cover every difference only between copies with a common history.
        let related = matches!(
            compare(&self.runner.record_writer.durable().lineage, &summary.lineage),
            Relation::Same | Relation::LocalNewer
        ) && summary.lineage.current.is_some();
        let full = summary.full_resync || self.full_resync || !related || self.must_compare_all();
        let swap = summary.swap_wanted && !matches!(self.mode, MirrorMode::FailingBack { .. });
        // The peer says that it left or is sick, so barriers need not wait for a whole time-out.
        if (matches!(summary.state, State::Stop | State::Wait) || !summary.started)
            && let Some(parting) = self.parting()
        {
            parting.ends_by(now + PARTED);
        }
        match link {
            SecondaryProgress::Absent if follows && !ready && now >= self.admission.again_at => {
                self.admit(now, full, out)
            }
            SecondaryProgress::Absent if ready && !self.settings.procedure_options.replicated => {
                self.persist(vec![RecordChange::PeerInSync], MirrorRecordPurpose::InSync, out);
            }
            SecondaryProgress::CaughtUp if same && ready => {
                let pending =
                    self.runner.record_writer.pending().any(|p| *p == MirrorRecordPurpose::InSync);
                if !pending {
                    let changes = vec![RecordChange::PeerInSync, self.editions_in_sync()];
                    self.persist(changes, MirrorRecordPurpose::InSync, out);
                }
            }
            SecondaryProgress::InSync if !ready => {
                self.lose_secondary(now, StateReason::SecondaryLeft, out);
            }
            SecondaryProgress::InSync if swap => self.hand_over(now, Actor::Automatic, out),
            _ => {}
        }
    }

    fn admit(&mut self, now: Instant, full: bool, out: &mut Out<MirrorAction>) {
        if !self.settings.procedure_options.replicated
            || self.admission.standalone_op.is_some()
            || !self.is_healthy()
        {
            return;
        }
        self.admission.again_at = now + FOLLOW_PERIOD;
        if self.trouble.is_none() {
            self.notify(EventKind::ResyncStarted { target: false, full }, out);
        }
        self.set_link(now, SecondaryProgress::Admitted, StateReason::SecondaryComes, out);
        let peer = self.settings.peer;
        self.admission.op = Some(self.volume(VolumeRequest::Admit { peer, full }, out));
    }

    /// The data path cannot let the secondary in: tried again until it can.
    pub(super) fn admitted_not(&mut self, now: Instant, error: &str, out: &mut Out<MirrorAction>) {
        if self.link() == Some(SecondaryProgress::Admitted) {
            self.trouble(error, out);
            self.set_link(now, SecondaryProgress::Absent, StateReason::Told(error.to_owned()), out);
            self.admission.again_at = now + PATIENT_PERIOD;
        }
    }

    /// The data path says that the peer holds everything, and that barriers wait for it now.
    pub(super) fn source_caught_up(
        &mut self,
        now: Instant,
        generation: Generation,
        bytes_copied: u64,
        out: &mut Out<MirrorAction>,
    ) {
        // After `Standalone` the target may come back before it is admitted anew.
        if !matches!(self.link(), Some(SecondaryProgress::Admitted | SecondaryProgress::Absent))
            || self.runner.record_writer.durable().lineage.current != Some(generation)
        {
            return;
        }
        self.notify(EventKind::ResyncEnded { target: false, bytes_copied }, out);
        self.full_resync = false;
        self.set_link(now, SecondaryProgress::CaughtUp, StateReason::SecondaryHoldsEverything, out);
        if self.peer.alive {
            self.secondary_heard(now, out);
        } else {
            self.lose_secondary(now, StateReason::NoHeartbeat, out);
        }
    }

    /// It is durable here that the peer may be in sync: tell the witness.
    pub(super) fn in_sync(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let lineage = &self.runner.record_writer.durable().lineage;
        let (Some(generation), true) = (lineage.current, lineage.peer_in_sync) else { return };
        match self.link() {
            Some(SecondaryProgress::CaughtUp) => {}
            Some(SecondaryProgress::Absent) if !self.settings.procedure_options.replicated => {}
            _ => return,
        }
        out.push(MirrorAction::Quorum(quorum::QuorumInput::RecordBoth(generation)));
        self.set_link(now, SecondaryProgress::InSync, StateReason::SecondarySynchronised, out);
        self.secondary_heard(now, out);
    }

    /// The secondary is gone, or too slow, or left: go on without it.
    pub(super) fn lose_secondary(
        &mut self,
        now: Instant,
        reason: StateReason,
        out: &mut Out<MirrorAction>,
    ) {
        let timeout = self.settings.timeout;
        match self.link() {
            Some(SecondaryProgress::Admitted) => {
                self.admission.again_at = now + FOLLOW_PERIOD;
                self.set_link(now, SecondaryProgress::Absent, reason, out);
            }
            // Wait for a while: if the application ends before, the two copies are equal.
            Some(SecondaryProgress::CaughtUp | SecondaryProgress::InSync) => match self.parting() {
                Some(parting) => drop(parting.ends.get_or_insert(now + timeout)),
                None => self.peer_lost(now, reason, out),
            },
            _ => {}
        }
    }

    /// Goes on without a secondary that was lost while the application is being stopped: the stop
    /// may depend on a barrier that waits for it.
    pub(super) fn part(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if let MirrorMode::Stopping { parting: Some(parting), .. } = &mut self.mode {
            parting.ends = None;
        }
        let closes = self.runner.sequence.as_ref().and_then(RunningProcedure::current);
        let closes = matches!(closes, Some(ProcedureStep::Volume(VolumeRequest::Close { .. })));
        if !closes && self.parting().is_some() {
            self.peer_lost(now, StateReason::SecondaryLeft, out);
        }
    }

    fn peer_lost(&mut self, now: Instant, reason: StateReason, out: &mut Out<MirrorAction>) {
        self.notify(EventKind::ReplicationLost { reason: reason.to_string() }, out);
        let by = match reason {
            StateReason::NoHeartbeat => Actor::NoHeartbeat,
            _ => Actor::Automatic,
        };
        self.notify(EventKind::ActionCalled { action: ModuleAction::Alone, by }, out);
        self.set_link(now, SecondaryProgress::PeerLost, reason, out);
        self.peer_lost_at = now;
        let generation = self.new_generation(Origin::Standalone);
        if mutant::active(Mutant::StandaloneBeforeCommit) {
            return self.committed(now, generation, out);
        }
        // Barriers may complete without the peer only once the quorum has the new generation on
        // record. The stream may have ended because this node's own disk has failed.
        self.after_proof(AwaitedProof::Standalone(generation));
    }

    /// It is on record that this node alone holds the generation.
    pub(super) fn committed(
        &mut self,
        now: Instant,
        generation: Generation,
        out: &mut Out<MirrorAction>,
    ) {
        if self.awaits_generation() {
            self.persist(
                vec![RecordChange::Advance(generation)],
                MirrorRecordPurpose::Standalone(generation),
                out,
            );
        } else {
            self.step_committed(now, generation, out);
        }
    }

    /// The new generation is durable: barriers of the application need the peer no more.
    pub(super) fn went_standalone(
        &mut self,
        now: Instant,
        generation: Generation,
        out: &mut Out<MirrorAction>,
    ) {
        self.notify(EventKind::GenerationBegun(generation), out);
        if !self.awaits_generation() {
            return;
        }
        let deferred = self.deferred.is_some();
        if !deferred {
            self.admission.again_at = now + FOLLOW_PERIOD;
        }
        if self.settings.procedure_options.replicated {
            let op = self.volume(VolumeRequest::Standalone { generation }, out);
            self.admission.standalone_op = Some(op);
        }
        if self.link().is_some() {
            let reason =
                if deferred { self.runner.reason.clone() } else { StateReason::GoesOnAlone };
            self.set_link(now, SecondaryProgress::Absent, reason, out);
        }
        self.deferred = None;
    }

    /// Hands the role to the secondary, which is in sync.
    pub(super) fn hand_over(&mut self, now: Instant, by: Actor, out: &mut Out<MirrorAction>) {
        if self.runner.sequence.is_some() && self.is_healthy() {
            return;
        }
        self.notify(EventKind::ActionCalled { action: ModuleAction::Swap, by }, out);
        if !self.is_healthy() {
            // The stop scripts would only wait for the disk.
            return self.fence_to(now, StopGoal::Yield, out);
        }
        self.stop_to(now, &StopGoal::Yield, true, out);
    }

    /// Another primary is heard. Under a lease, whoever has lost its right is stopping already.
    fn met_primary(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        use crate::quorum::policy::PolicyKind;
        let Some(summary) = self.summary().filter(|b| b.open) else { return };
        let local = &self.runner.record_writer.durable().lineage;
        match compare(local, &summary.lineage) {
            // The peer has taken over unnoticed: this node may be a virtual machine that was
            // paused, and its clock with it.
            Relation::RemoteNewer => {
                self.notify(EventKind::SplitBrain { stays: false }, out);
                return self.fence(now, out);
            }
            // The peer sees that its generation is the older one, and stops.
            Relation::LocalNewer => return,
            _ => {}
        }
        if self.settings.policy == PolicyKind::Lease || self.runner.sequence.is_some() {
            return;
        }
        if stays(self.settings.node, local, self.settings.peer, &summary.lineage) {
            return;
        }
        self.notify(EventKind::SplitBrain { stays: false }, out);
        self.notify(
            EventKind::ActionCalled { action: ModuleAction::StopStart, by: Actor::SplitBrain },
            out,
        );
        self.stop_to(now, &StopGoal::Wait(WaitReason::PeerNotReady), false, out);
    }

    /// The right to run is gone: nothing of the application may remain.
    pub(super) fn fence(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        self.fence_to(now, StopGoal::Wait(WaitReason::Fenced), out);
    }

    /// Removes application and address at once, without stop scripts, and goes on to `goal`.
    pub(super) fn fence_to(&mut self, now: Instant, goal: StopGoal, out: &mut Out<MirrorAction>) {
        if !matches!(
            self.mode,
            MirrorMode::Promoting { .. }
                | MirrorMode::Primary { .. }
                | MirrorMode::Restarting { .. }
                | MirrorMode::FailingBack { .. }
                | MirrorMode::Resuming { .. }
                | MirrorMode::Stopping { .. }
        ) {
            return;
        }
        if !self.serving() {
            return;
        }
        let by = match self.storage.impediment() {
            Some(found) if !matches!(goal, StopGoal::Wait(WaitReason::Fenced)) => {
                let (detector, resources) = ("the disk check".to_owned(), vec![found.to_string()]);
                Actor::Detected(Box::new(Cause {
                    detector,
                    rule: None,
                    resources,
                    count: 0,
                    max: 0,
                }))
            }
            _ => Actor::Fencing,
        };
        self.notify(EventKind::ActionCalled { action: ModuleAction::Wait, by }, out);
        let from = match self.mode.role() {
            State::Wait | State::Second => State::Alone,
            role => role,
        };
        self.runner.sequence = None;
        self.runner.later.clear();
        self.fencing.clear();
        self.blockable.clear();
        if matches!(self.mode, MirrorMode::Promoting { .. }) && self.has_lost_storage() {
            self.retract(now, out);
        }
        self.transition(now, MirrorMode::Fencing { from }, fence_reason(&goal), out);
        (self.stop_goal, self.leaving_is_forced) = (Some(goal), true);
        self.clean(now, out);
    }

    /// Removes at once whatever serves: data path, address, application.
    pub(super) fn clean(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let module = self.settings.module;
        if self.settings.procedure_options.replicated {
            let op = self.volume(VolumeRequest::Fence, out);
            self.blockable.insert(op, now);
            self.fencing.insert(op);
        }
        if !mutant::active(Mutant::FenceKeepsAddress) {
            let op = self.runner.ops.take();
            let request = AddressRequest::Remove(self.settings.addresses.clone());
            out.push(MirrorAction::Effect(Effect::Address { op, module, request }));
            self.fencing.insert(op);
        }
        let op = self.runner.ops.take();
        out.push(MirrorAction::Effect(Effect::KillScripts { op, module }));
        self.blockable.insert(op, now + KILL_LIMIT);
        self.fencing.insert(op);
    }

    /// Announces the addresses again after a network came back, to hosts that missed what was
    /// announced meanwhile.
    pub fn announce(&mut self, out: &mut Out<Effect>) {
        if self.runner.address_held && !mutant::active(Mutant::HealNotAnnounced) {
            let op = self.runner.ops.take();
            let request = AddressRequest::Announce(self.settings.addresses.clone());
            out.push(Effect::Address { op, module: self.settings.module, request });
        }
    }

    /// Address and application are gone.
    pub(super) fn fenced(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        self.application = false;
        if self.runner.address_held {
            self.runner.address_held = false;
            self.notify(EventKind::AddressChanged { held: false }, out);
        }
        if self.runner.start_after_cleaning.is_some() {
            return self.end_leftovers(now, out);
        }
        let from = self.mode.role();
        let goal = self.stop_goal.clone().unwrap_or(StopGoal::Wait(WaitReason::Fenced));
        let mode = MirrorMode::Stopping { parting: None, from };
        self.transition(now, mode, fence_reason(&goal), out);
        let by = match &self.runner.ending {
            StateReason::StoppedBy(by) => by.clone(),
            _ => Actor::Administrator,
        };
        let then = |command| {
            self.runner.pending.get_or_insert(DeferredRequest::Command(command, by));
            Goal::Waiting(WaitReason::Transition)
        };
        let goal = match goal {
            StopGoal::Wait(reason) => Goal::Waiting(reason),
            StopGoal::Yield => Goal::Yielded,
            StopGoal::Stop => then(ModuleCommand::Stop),
            StopGoal::Shutdown => then(ModuleCommand::Shutdown),
            StopGoal::StartAgain => then(ModuleCommand::StopStart),
        };
        self.begin(now, procedure::after_fence(self.settings.procedure_options, from, goal), out);
    }
}

/// What is shown while a fence is under way.
fn fence_reason(goal: &StopGoal) -> StateReason {
    match goal {
        StopGoal::Wait(WaitReason::Fenced) => StateReason::LeaseLost,
        goal => goal.reason(),
    }
}
