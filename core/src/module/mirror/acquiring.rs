//! Promotes a node to primary (ALONE). The node asks the quorum for the lease, which is the
//! permission to run the application. When the lease is granted, the node starts the application.

use super::{
    Mirror, MirrorAction, MirrorMode, RoleSearch, SecondaryProgress,
    edition::RESTORED,
    failback::{FailureSequel, PromotionStage},
    health::AwaitedProof,
    retirement::WitnessRetirement,
};
use crate::{
    event::{Actor, EventKind, ModuleAction},
    generation::{CopyState, Generation, Origin},
    ids::Epoch,
    machine::Out,
    module::{
        decide::RequestedRole,
        procedure::{self, StopGoal},
        record::RecordChange,
        runner::ModuleKind,
        sequence::{ProcedureStep, RunningProcedure},
    },
    quorum::{self, QuorumRefusal, RecordedGeneration, policy::PolicyKind},
    status::{State, StateReason, WaitReason},
    time::Instant,
    wire::message::MirrorSummary,
};

impl Mirror {
    pub(super) fn new_generation(&mut self, origin: Origin) -> Generation {
        let nonce = self.rng.next_u64();
        self.runner.record_writer.durable().lineage.successor(self.settings.node, nonce, origin)
    }

    /// Returns the history with which this node may correct the witness's record. A mirror that
    /// parts relies on that record as it is, unless the witness succeeds a retired one. It may then
    /// be an old copy of that witness.
    pub(super) fn proven_history(&self) -> Vec<Generation> {
        let lineage = self.lineage();
        let has_heir = matches!(
            self.retirement,
            WitnessRetirement::Inherited(_) | WitnessRetirement::Succeeded(_)
        );
        let counts = lineage.copy == CopyState::Consistent
            && (has_heir || !(self.restraint.is_parted || self.restraint.may_witness_differ));
        lineage.current.into_iter().chain(lineage.ancestors).filter(|_| counts).collect()
    }

    pub(super) fn acquire(
        &mut self,
        now: Instant,
        from: State,
        origin: Origin,
        by: Actor,
        out: &mut Out<MirrorAction>,
    ) {
        // An incomplete initial sync has no history that could show that it was forced last. Like
        // restored data, it therefore succeeds the peer's data without continuing them.
        let own = &self.runner.record_writer.durable().lineage;
        let is_incomplete = own.current.is_none() && own.copy == CopyState::Inconsistent;
        let generation = match (self.new_generation(origin), self.search.requested) {
            (generation, RequestedRole::Restored { .. }) => generation.as_restore(),
            (generation, _) if is_incomplete => generation.as_restore(),
            (generation, _) => generation,
        };
        let forced = origin == Origin::Forced || !self.settings.procedure_options.replicated;
        let verb = if origin == Origin::Forced { ModuleAction::Prim } else { ModuleAction::Alone };
        if self.search.refused.is_none() {
            self.notify(EventKind::ActionCalled { action: verb, by: by.clone() }, out);
        }
        self.transition(
            now,
            MirrorMode::Acquiring { from, generation, by },
            StateReason::AsksForQuorum,
            out,
        );
        self.plan_address_probes(now);
        self.after_proof(AwaitedProof::Promotion { generation, forced });
    }

    pub(super) fn lease_held(
        &mut self,
        now: Instant,
        epoch: Option<Epoch>,
        recorded: Option<RecordedGeneration>,
        out: &mut Out<MirrorAction>,
    ) {
        if let MirrorMode::Resuming { generation: Some(generation), .. } = self.mode {
            return self.resumed(now, epoch, generation, recorded, out);
        }
        let MirrorMode::Acquiring { from, mut generation, by } = self.mode.clone() else {
            // This node no longer wants to become primary, so release the lease.
            out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
            return;
        };
        if self.misses_shared_generation(recorded, generation) {
            out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
            return self.give_up(now, from, self.wait_with_wrong_data(RESTORED), out);
        }
        let offers_data =
            self.failback.is_some() && from == State::Wait && self.peer_is_available();
        let obstacle = match from {
            // A wait rule lets a secondary's request run, so that its address probes finish.
            State::Second => self.runner.held.clone(),
            // The lease may have been wanted only to resynchronise a peer that has left since.
            _ => self.holding_rule().or_else(|| self.dependency.clone()),
        };
        if let Some(reason) = obstacle.filter(|_| !offers_data) {
            out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
            return self.give_up(now, from, reason, out);
        }
        let before = self.prepared(epoch, recorded, &mut generation, out);
        let reason = match by {
            Actor::NoHeartbeat => StateReason::NoHeartbeatOfPrimary,
            Actor::RemoteStop => StateReason::PrimaryStopped,
            Actor::Administrator => StateReason::Commanded,
            _ => StateReason::UpToDate,
        };
        self.transition(now, MirrorMode::Promoting { from, link: None }, reason, out);
        if offers_data {
            return self.begin(now, procedure::offer_data(before, generation), out);
        }
        if self.starts_for_failback() && from == State::Wait {
            return self.end_failback(now, true, out);
        }
        (self.application, self.failback, self.after_failure) = (true, None, FailureSequel::Retry);
        let is_handed_over =
            from == State::Second && self.summary().is_some_and(|summary| !summary.serving);
        let begins = self.plan_generation(generation, &before);
        let generation = self.continued(procedure::NextGeneration { generation, begins });
        let sequence = procedure::promote(
            self.settings.procedure_options,
            from,
            before,
            generation,
            is_handed_over,
        );
        self.begin(now, sequence, out);
    }

    /// Returns whether this node was restored from a snapshot, judging by the witness. The sign is
    /// a generation that the witness recorded for both nodes, but that this node does not know.
    fn misses_shared_generation(
        &self,
        recorded: Option<RecordedGeneration>,
        wanted: Generation,
    ) -> bool {
        let missed =
            |known: RecordedGeneration| known.shared && known.generation.number >= wanted.number;
        self.settings.procedure_options.replicated
            && wanted.origin != Origin::Forced
            && recorded.is_some_and(missed)
    }

    /// Prepares a promotion after the lease was granted. Returns the changes that must be written
    /// to the record together with the new generation.
    pub(super) fn prepared(
        &mut self,
        epoch: Option<Epoch>,
        recorded: Option<RecordedGeneration>,
        generation: &mut Generation,
        out: &mut Out<MirrorAction>,
    ) -> Vec<RecordChange> {
        self.epoch = epoch;
        let record = self.runner.record_writer.durable();
        let unforced = (!generation.is_forced()).then(|| record.lineage.clone());
        self.promotion = PromotionStage::Opening { before: unforced };
        let is_restore = generation.is_restore();
        // The witness may have recorded a generation just before this node crashed. That generation
        // is then missing from the local history. Add it, and give the new generation a higher
        // number. Restored data also succeed the peer's data, so that no split brain is reported.
        let witnessed = recorded.filter(|_| is_restore || !generation.is_forced());
        let witnessed = witnessed.map(|it| it.generation);
        let heard = self.peer.summary.as_ref().and_then(|summary| summary.lineage.current);
        let heard = heard.filter(|it| is_restore && Some(*it) != witnessed);
        let mut before = Vec::new();
        for missing in heard.into_iter().chain(witnessed).filter(|it| !record.lineage.knows(*it)) {
            before.push(RecordChange::Recorded(missing));
            generation.number = generation.number.max(missing.number + 1);
        }
        // A restore keeps the history, because an outdated peer must still be recognised if the
        // promotion is interrupted.
        if self.holds_foreign_data() && !is_restore {
            // The directories do not hold the recorded copy, so drop the recorded history. The
            // secondary will then quarantine its differing files, as it does after a split brain.
            before.push(RecordChange::Renounced);
        }
        before.extend(epoch.map(RecordChange::Epoch));
        self.notify(EventKind::LeaseObtained { epoch }, out);
        before
    }

    pub(super) fn lease_refused(
        &mut self,
        now: Instant,
        refusal: QuorumRefusal,
        out: &mut Out<MirrorAction>,
    ) {
        if let MirrorMode::Resuming { .. } = self.mode {
            return match refusal {
                QuorumRefusal::PeerServing => self.resume_later(now, out),
                _ => self.fence(now, out),
            };
        }
        let MirrorMode::Acquiring { from, .. } = self.mode else { return };
        // Cancel a pending `prim` if the other node may be serving. Otherwise the command would
        // take effect later, when that node fails. The exception is a new module whose witness did
        // not reply. That witness may not be set up yet, and a new module has no data to lose.
        let is_new = self.runner.record_writer.durable().lineage.current.is_none();
        if self.search.requested.is_prim()
            && (matches!(refusal, QuorumRefusal::Held(_))
                || refusal == QuorumRefusal::NoAnswer && !is_new)
        {
            self.search.requested = RequestedRole::None;
            let text = "`prim` is cancelled because the witness did not grant the lease; run the \
                command again once the other node has stopped and the witness is reachable";
            self.notify(EventKind::Warning(text.to_owned()), out);
        }
        let reason = match refusal {
            QuorumRefusal::NoAnswer => WaitReason::NoQuorum,
            QuorumRefusal::PeerServing | QuorumRefusal::PeerLineage => WaitReason::PeerNotReady,
            QuorumRefusal::PeerConfiguration => WaitReason::ConfigurationDiffers {
                local: self.settings.signature,
                remote: self.peer.summary.as_ref().map_or(0, |b| b.signature),
            },
            QuorumRefusal::Held(node) => WaitReason::LeaseHeld(node),
            QuorumRefusal::NotInSync => WaitReason::NotInSync,
            QuorumRefusal::NoRecord => WaitReason::NotUpToDate,
            QuorumRefusal::BootHold => WaitReason::BootHold,
        };
        self.give_up(now, from, reason, out);
    }

    /// Abandons an attempt to become primary.
    pub(super) fn give_up(
        &mut self,
        now: Instant,
        from: State,
        reason: WaitReason,
        out: &mut Out<MirrorAction>,
    ) {
        if from == State::Second {
            self.stop_to(now, &StopGoal::Wait(reason), true, out);
        } else {
            self.transition(now, MirrorMode::Waiting(reason.clone()), reason.clone().into(), out);
            self.search.refused = Some(reason);
        }
    }

    /// Handles a heartbeat that arrives while this node is asking for the lease. The heartbeat may
    /// show that the peer is primary after all.
    pub(super) fn reconsider_acquiring(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let MirrorMode::Acquiring { from, by, .. } = &self.mode else { return };
        let (from, by) = (*from, by.clone());
        let Some(summary) = self.summary() else { return };
        if summary.serving {
            out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
            let usable = self.lineage().copy == CopyState::Consistent;
            if from == State::Second
                && usable
                && by == Actor::NoHeartbeat
                && self.runner.held.is_none()
            {
                self.transition(
                    now,
                    MirrorMode::Secondary { data: super::FollowingProgress::Detached },
                    StateReason::PrimaryHeardAgain,
                    out,
                );
                self.primary_heard(now, out);
            } else {
                self.give_up(now, from, WaitReason::PeerNotReady, out);
            }
        }
    }

    /// Handles a heartbeat that arrives while a promotion is waiting for the peer's consent. If the
    /// peer turns out to be primary, the promotion is abandoned, because a primary never consents.
    /// If both nodes are waiting for consent, the node with the lower id continues. Under the
    /// policy `lease` this function does nothing, because the witness has already decided.
    pub(super) fn reconsider_promoting(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let step = self.runner.sequence.as_ref().and_then(RunningProcedure::current);
        if self.settings.policy == PolicyKind::Lease
            || !matches!(step, Some(ProcedureStep::Commit(_)))
        {
            return;
        }
        let goes_first = self.settings.peer < self.settings.node;
        let begins = |summary: &MirrorSummary| summary.serving && summary.state == State::Alone;
        if self.summary().is_some_and(|summary| summary.open || goes_first && begins(summary)) {
            out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
            self.fence(now, out);
        }
    }

    /// Completes a promotion after the application has started.
    pub(super) fn promoted(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        self.search = RoleSearch::default();
        // Replication errors from this node's time as secondary no longer apply.
        self.forget_trouble();
        (self.takeover_failure.data_path, self.no_address) = (None, None);
        self.outdated = false;
        self.unfit = false;
        if self.promotion != PromotionStage::StopRequested {
            self.promotion = PromotionStage::None;
        }
        let reason = self.runner.reason.clone();
        // Probe the disks again before a resync overwrites the secondary's copy, because a local
        // disk may have failed while the application was starting.
        self.storage.demand_proof();
        let link = self.mode.source_link().unwrap_or_else(|| self.need_generation(now));
        self.transition(now, MirrorMode::Primary { link }, reason, out);
        if link == SecondaryProgress::InSync {
            self.notice(now, procedure::peer_changed(true), out);
        }
        self.secondary_heard(now, out);
    }
}
