//! The behaviour of a primary (the states ALONE and PRIM). The primary admits its secondary,
//! continues standalone when the secondary is lost, and hands over its role in a switchover. It
//! also fences itself when it may no longer run the application.

use std::time::Duration;

use super::{
    FOLLOW_PERIOD, Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose, SWAP_LIMIT,
    SecondaryProgress, health::AwaitedProof, mode::StoppingSecondary, trouble::SLOW_RETRY_PERIOD,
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
    wire::message::MirrorSummary,
};

/// How long barriers (such as `fsync`) on a stopping primary wait for a secondary that has already
/// stopped.
const STOPPED_SECONDARY_WAIT: Duration = Duration::from_secs(2);

/// If a disk hangs, fencing and `forcestop` wait this long for killed processes to exit. Such
/// processes cannot exit until the disk responds, but they also run no more code.
pub(super) const KILL_LIMIT: Duration = Duration::from_secs(1);

impl Mirror {
    pub(super) fn link(&self) -> Option<SecondaryProgress> {
        match self.mode {
            MirrorMode::Stopping { parting, .. } => parting.map(|parting| parting.link),
            _ => self.mode.source_link(),
        }
    }

    /// Returns the state of the secondary if this primary is stopping and barriers still wait for
    /// the secondary.
    fn parting(&mut self) -> Option<&mut StoppingSecondary> {
        match &mut self.mode {
            MirrorMode::Stopping { parting, .. } => {
                parting.as_mut().filter(|parting| parting.binds())
            }
            _ => None,
        }
    }

    /// Returns the end of the wait for a secondary that was lost while the application is stopping.
    pub(super) fn parts_at(&self) -> Option<Instant> {
        match &self.mode {
            MirrorMode::Stopping { parting, .. } => parting.and_then(|parting| parting.ends),
            _ => None,
        }
    }

    pub(super) fn set_link(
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
        if let MirrorMode::Promoting { link: present, .. } = &mut self.mode {
            *present = Some(link);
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

    /// Handles a heartbeat from the peer while this node is primary.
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
        // The dirty regions cover every difference only if the copies have a common history.
        let related = self.runner.record_writer.durable().lineage.continues(&summary.lineage);
        let full = summary.full_resync || self.full_resync || !related || self.must_compare_all();
        let swap = summary.swap_wanted && !matches!(self.mode, MirrorMode::FailingBack { .. });
        // If the peer reports that it has left or is unhealthy, shorten the time for which barriers
        // wait for the peer.
        if (matches!(summary.state, State::Stop | State::Wait) || !summary.started)
            && let Some(parting) = self.parting()
        {
            parting.ends_by(now + STOPPED_SECONDARY_WAIT);
        }
        match link {
            SecondaryProgress::Absent if self.is_parted() || self.may_find_damage() => {}
            SecondaryProgress::Absent if follows && !ready && now >= self.admission.again_at => {
                self.admit(now, full, out)
            }
            // A full state disk may keep this node from recording that the peer is in sync.
            SecondaryProgress::Absent
                if ready && swap && !self.settings.procedure_options.replicated =>
            {
                self.hand_over(now, Actor::Automatic, out);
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
            // A rejoining secondary that has suspected this node's death may have missed the end of
            // its catch-up. The record still counts it as in sync, so it would never reconnect.
            SecondaryProgress::CaughtUp
                if !ready
                    && self.lineage().peer_in_sync
                    && now >= self.admission.caught_up_at + SWAP_LIMIT =>
            {
                self.lose_secondary(now, StateReason::SecondaryLeft, out);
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
        self.set_link(now, SecondaryProgress::Admitted, StateReason::SecondaryResyncs, out);
        let peer = self.settings.peer;
        self.admission.op = Some(self.volume(VolumeRequest::Admit { peer, full }, out));
    }

    /// Schedules a retry after the data path failed to admit the secondary.
    pub(super) fn admission_failed(
        &mut self,
        now: Instant,
        error: &str,
        out: &mut Out<MirrorAction>,
    ) {
        if self.link() == Some(SecondaryProgress::Admitted) {
            self.trouble(error, out);
            self.set_link(now, SecondaryProgress::Absent, StateReason::Told(error.to_owned()), out);
            self.admission.again_at = now + SLOW_RETRY_PERIOD;
        }
    }

    /// Handles the data path's report that the peer has all data, and that barriers now wait for
    /// the peer.
    pub(super) fn source_caught_up(
        &mut self,
        now: Instant,
        generation: Generation,
        bytes_copied: u64,
        out: &mut Out<MirrorAction>,
    ) {
        if !mutant::active(Mutant::LastManOutlastsResync) {
            out.push(MirrorAction::Quorum(quorum::QuorumInput::PeerOutdated(false)));
        }
        // Accept the report in `Absent` too. After this node has gone standalone, the secondary may
        // reconnect to the data path before this node has admitted it again.
        if !matches!(self.link(), Some(SecondaryProgress::Admitted | SecondaryProgress::Absent))
            || self.runner.record_writer.durable().lineage.current != Some(generation)
        {
            return;
        }
        self.notify(EventKind::ResyncEnded { target: false, bytes_copied }, out);
        (self.full_resync, self.admission.caught_up_at) = (false, now);
        self.admission.delaying_restarts = 0;
        self.set_link(now, SecondaryProgress::CaughtUp, StateReason::SecondaryCaughtUp, out);
        if self.peer.alive {
            self.secondary_heard(now, out);
        } else {
            self.lose_secondary(now, StateReason::NoHeartbeat, out);
        }
    }

    /// Informs the witness that both nodes are in sync. That fact is already durable in the local
    /// record.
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

    /// Continues without the secondary, because it is not responding, is too slow or has left.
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
            // If the primary is stopping, it waits before it continues alone. If the application
            // exits during the wait, the two copies remain equal.
            Some(SecondaryProgress::CaughtUp | SecondaryProgress::InSync) => match self.parting() {
                Some(parting) => drop(parting.ends.get_or_insert(now + timeout)),
                None => self.peer_lost(now, reason, out),
            },
            _ => {}
        }
    }

    /// Stops waiting for a secondary that was lost during a stop of the application. The
    /// application may be unable to exit while one of its barriers waits for the secondary.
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
        let may_stay_idle = self.may_stay_idle();
        self.set_link(now, SecondaryProgress::PeerLost, reason, out);
        self.peer_lost_at = now;
        if self.settings.procedure_options.replicated {
            self.volume(VolumeRequest::Dismiss, out);
        }
        if may_stay_idle && !mutant::active(Mutant::StandaloneBeforeCommit) {
            return self.stay_idle(now);
        }
        let generation = self.new_generation(Origin::Standalone);
        if mutant::active(Mutant::StandaloneBeforeCommit) {
            return self.committed(now, generation, out);
        }
        // Barriers may complete without the peer only after the quorum has recorded the new
        // generation. Probe the disks first, because the fault may lie with the local disk and not
        // with the peer.
        self.after_proof(AwaitedProof::Standalone(generation));
    }

    /// Handles the quorum's confirmation that this node alone holds `generation`.
    pub(super) fn committed(
        &mut self,
        now: Instant,
        generation: Generation,
        out: &mut Out<MirrorAction>,
    ) {
        // Without replication, no copy is outdated and the peer may always take over.
        if self.settings.procedure_options.replicated {
            out.push(MirrorAction::Quorum(quorum::QuorumInput::PeerOutdated(true)));
        }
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

    /// Lets the application's barriers complete without the peer, now that the new generation is
    /// durable.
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
        // A waiting peer follows at once, and must be admitted before its data path connects.
        let peer_waits = self.summary().is_some_and(|summary| summary.state == State::Wait);
        if !deferred && !peer_waits {
            self.admission.again_at = now + FOLLOW_PERIOD;
        }
        if self.settings.procedure_options.replicated {
            let op = self.volume(VolumeRequest::Standalone { generation }, out);
            self.admission.standalone_op = Some(op);
        }
        if self.link().is_some() || matches!(self.mode, MirrorMode::Promoting { .. }) {
            let reason =
                if deferred { self.runner.reason.clone() } else { StateReason::ContinuesAlone };
            self.set_link(now, SecondaryProgress::Absent, reason, out);
        }
        self.deferred = None;
    }

    /// Starts a switchover to the secondary, which must be in sync.
    pub(super) fn hand_over(&mut self, now: Instant, by: Actor, out: &mut Out<MirrorAction>) {
        if self.runner.sequence.is_some() && self.is_healthy() {
            return;
        }
        self.notify(EventKind::ActionCalled { action: ModuleAction::Swap, by }, out);
        if !self.is_healthy() {
            // Fence instead of stopping, because the stop scripts would block on the disk.
            return self.fence_to(now, StopGoal::Yield, out);
        }
        self.stop_to(now, &StopGoal::Yield, true, out);
    }

    /// Returns whether a peer that counts as serving may really run the application.
    pub fn may_have_been_forced(&self, peer: &MirrorSummary) -> bool {
        let own = &self.runner.record_writer.durable().lineage;
        peer.state != State::Wait || compare(own, &peer.lineage) != Relation::LocalNewer
    }

    /// Resolves a split brain after a heartbeat has shown that the peer is also primary. Under the
    /// policy `lease`, the node that lost the lease stops, unless each uses a copy of the witness.
    fn met_primary(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        use crate::quorum::policy::PolicyKind;
        let Some(summary) = self.summary() else { return };
        // A peer that has taken over and hears no heartbeats never consents, and cannot open while
        // this node holds the virtual IP. Having acknowledged nothing alone, this node gives way.
        let is_deadlock = self.awaits_generation()
            && summary.state == State::Alone
            && self.settings.procedure_options.replicated
            && self.settings.policy != PolicyKind::Lease;
        let local = &self.runner.record_writer.durable().lineage;
        match compare(local, &summary.lineage) {
            // The peer has taken over, and this node did not notice. For example, this node may be
            // a virtual machine that was paused together with its clock.
            Relation::RemoteNewer if summary.open || is_deadlock => {
                self.notify(EventKind::SplitBrain { stays: false }, out);
                return self.fence(now, out);
            }
            // The peer will see that its generation is older, and will stop.
            Relation::LocalNewer => return,
            _ => {}
        }
        // A lease of the same witness would have ended by then.
        let may_lose_lease = self.settings.policy == PolicyKind::Lease
            && now < self.peer.alive_since.max(self.peer.unrivalled_at) + self.settings.timeout * 2;
        if !summary.open || may_lose_lease || self.runner.sequence.is_some() {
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

    /// Fences this node because it may no longer run the application. No part of the application
    /// may keep running.
    pub(super) fn fence(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        self.fence_to(now, StopGoal::Wait(WaitReason::Fenced), out);
    }

    /// Immediately removes the application and the virtual IP address, without waiting for the stop
    /// scripts, and then continues to `goal`.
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
        self.unstable_at = now;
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
        // A stop that is under way must still end in STOP, or the module would start again.
        let stop =
            self.stop_goal.take().filter(|it| matches!(it, StopGoal::Stop | StopGoal::Shutdown));
        self.transition(now, MirrorMode::Fencing { from }, fence_reason(&goal), out);
        (self.stop_goal, self.leaving_is_forced) = (stop.or(Some(goal)), true);
        self.clean(now, out);
    }

    /// Immediately fences the data path, removes the virtual IP and kills the application.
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

    /// Announces the virtual IPs again after a network has recovered, because some hosts may have
    /// missed the announcements during the outage.
    pub fn announce(&mut self, out: &mut Out<Effect>) {
        if self.runner.address_held && !mutant::active(Mutant::HealNotAnnounced) {
            let op = self.runner.ops.take();
            let request = AddressRequest::Announce(self.settings.addresses.clone());
            out.push(Effect::Address { op, module: self.settings.module, request });
        }
    }

    /// Continues after fencing has removed the virtual IP and the application.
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

/// Returns the reason that is shown while fencing is in progress.
fn fence_reason(goal: &StopGoal) -> StateReason {
    match goal {
        StopGoal::Wait(WaitReason::Fenced) => StateReason::LeaseLost,
        goal => goal.reason(),
    }
}
