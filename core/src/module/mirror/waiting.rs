//! The behaviour of a mirror in the state WAIT: it examines the state of both nodes and chooses a
//! role.

use std::time::Duration;

use super::{
    EVALUATE_PERIOD, Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose,
    trouble::SLOW_RETRY_PERIOD,
};
use crate::{
    event::Actor,
    generation::{CopyState, Relation, compare},
    machine::Out,
    module::{
        decide::{Decision, RoleFacts, decide, rank},
        procedure::StopGoal,
        record::RecordChange,
        runner::ModuleKind,
    },
    mutant::{self, Mutant},
    quorum::policy::PolicyKind,
    status::{Phase, State, WaitReason},
    time::Instant,
    wire::message::MirrorSummary,
};

/// If the peer has priority, a node waits this many heartbeat timeouts for the peer to become
/// primary.
const WAIT_LIMIT: u32 = 4;
/// The last primary may start without its stopped peer for this long after it last heard that peer.
/// The time covers a change of settings. Later, the peer may have been given `prim` behind a cut.
const OUTLIVING_LIMIT: Duration = Duration::from_mins(10);

impl Mirror {
    fn decision(&self, now: Instant) -> Decision {
        let Some(reason) = &self.runner.held else { return self.free_decision(now) };
        let offers_data =
            self.holding_rule().is_some() && self.failback.is_some() && self.peer_is_available();
        match offers_data.then(|| self.free_decision(now)) {
            Some(promotion @ Decision::Promote(_)) => promotion,
            _ => Decision::Wait(reason.clone()),
        }
    }

    /// Returns the failover rule that keeps this node waiting, if the node may resynchronise its
    /// peer meanwhile. Without `maxloop_retry`, a rule also keeps the data path closed.
    pub(super) fn holding_rule(&self) -> Option<WaitReason> {
        let may_offer = self.settings.retries && !mutant::active(Mutant::HeldNodeKeepsData);
        self.runner.held.clone().filter(|it| may_offer && matches!(it, WaitReason::Rule { .. }))
    }

    /// The settings of a peer that is out of service do not matter, because this node would also
    /// run without that peer. A broken disk may be what keeps it from storing a new layout.
    fn compared_signature(&self) -> u64 {
        let may_ignore = self.settings.failover && !mutant::active(Mutant::LayoutAwaitsBrokenNode);
        let ignored = self.summary().filter(|it| may_ignore && it.is_out_of_service());
        ignored.map_or(self.settings.signature, |it| it.signature)
    }

    /// Returns the decision of a node that no failover rule holds back.
    fn free_decision(&self, now: Instant) -> Decision {
        let record = self.runner.record_writer.durable();
        let lineage = self.lineage();
        let decision = decide(&RoleFacts {
            node: self.settings.node,
            peer: self.settings.peer,
            replicated: self.settings.procedure_options.replicated,
            policy: self.settings.policy,
            retries: self.settings.retries,
            promise_ms: self.promise_ms(),
            signature: self.compared_signature(),
            lineage: &lineage,
            recorded: &record.lineage,
            was_primary: record.was_primary,
            requested: self.search.requested,
            discovering: !self.peer.alive && now < self.search.discovering_until,
            heard: self.summary(),
            failover_off: self.search.failover_off,
            yielding: now < self.search.yield_until,
            promised: now < self.promised_until,
            waited_too_long: self.settings.policy == PolicyKind::Lease
                && self.shown() == (State::Wait, Phase::NotReady)
                && now >= self.runner.since + self.settings.timeout * WAIT_LIMIT,
            lost_primary_in_sync: self.search.lost_primary_in_sync
                || self.has_yielded_in_vain()
                || self.may_outlive_stopped_peer()
                    && self.search.discovering_until < self.peer.heard_at + OUTLIVING_LIMIT,
        });
        match self.restrained(self.limit_to_possible(decision)) {
            // Insert the module's name, so that users can copy the commands in the message.
            Decision::Wait(WaitReason::Volume(text)) => {
                let option = format!("-m {}", self.settings.name);
                Decision::Wait(WaitReason::Volume(text.replace("-m NAME", &option)))
            }
            decision => decision,
        }
    }

    /// Returns whether the peer was last heard before it accepted the role of a switchover. It
    /// needs this node's consent unless the network is cut, so this node is in the same position as
    /// an in-sync secondary that has lost its primary.
    fn has_yielded_in_vain(&self) -> bool {
        let own = &self.runner.record_writer.durable().lineage;
        let is_unchanged =
            |it: &MirrorSummary| !it.serving && compare(own, &it.lineage) == Relation::Same;
        self.search.yield_until != Instant::ZERO
            && self.settings.failover
            && !self.outdated
            && self.peer.summary.as_ref().is_some_and(is_unchanged)
    }

    /// Returns whether this last primary needs no witness to start without its silent peer. The
    /// peer was last heard in STOP with an equal copy, and does not start while it hears nothing.
    /// Only one node can have this right, because a death looks like a cut network.
    pub(super) fn may_outlive_stopped_peer(&self) -> bool {
        let record = self.runner.record_writer.durable();
        let is_stopped = |it: &MirrorSummary| {
            it.state == State::Stop
                && !it.was_primary
                && it.lineage.peer_in_sync
                && compare(&record.lineage, &it.lineage) == Relation::Same
        };
        self.settings.retries
            && self.settings.policy != PolicyKind::Lease
            && record.was_primary
            && !self.outdated
            && self.peer.summary.as_ref().is_some_and(is_stopped)
    }

    /// Returns whether a promotion from WAIT must end because the peer has fallen silent without
    /// consenting. If both nodes were started just after a cut, each takes the other for stopped.
    /// Only the node that would win between two started nodes may continue.
    pub(super) fn must_await_silent_peer(&self, now: Instant) -> bool {
        let (record, settings) = (self.runner.record_writer.durable(), &self.settings);
        let goes_first = |it: &MirrorSummary| {
            it.lineage.copy == CopyState::Consistent
                && compare(&record.lineage, &it.lineage) == Relation::Same
                && rank(it.was_primary, settings.peer) > rank(record.was_primary, settings.node)
        };
        settings.procedure_options.replicated
            && settings.policy != PolicyKind::Lease
            && !self.search.requested.is_prim()
            && self.peer.summary.as_ref().is_some_and(goes_first)
            && !matches!(self.free_decision(now), Decision::Promote(_))
    }

    /// Re-evaluates which role a waiting module should take.
    pub(super) fn evaluate(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let MirrorMode::Waiting(present) = &self.mode else { return };
        let present = present.clone();
        self.evaluate_at = Some(now + EVALUATE_PERIOD);
        // Wait for pending writes of the record, because they may change the decision.
        if self.record_changes() || self.runner.sequence.is_some() {
            return;
        }
        if self.recheck_if_due(now, out) {
            return;
        }
        if let Some(reason) = self.application_obstacle().or_else(|| self.holding_rule()) {
            self.offers_data(now, StopGoal::Wait(reason));
        }
        let decision = self.decision(now);
        if decision == Decision::Wait(WaitReason::PeerNotReady)
            && let Some(generation) = self.generation_to_rejoin()
        {
            return self.rejoin(now, generation, out);
        }
        match decision {
            Decision::Promote(_) | Decision::Follow { .. } if self.blocked(now, &present) => {}
            Decision::Wait(reason) => {
                if reason == WaitReason::Diverged {
                    self.note_rival_writes(out);
                }
                // Make a transition only if the reason has changed.
                if reason != present {
                    // The resync may turn out never to have begun.
                    if present == WaitReason::InconsistentCopy {
                        self.runner.reason = reason.clone().into();
                    }
                    self.transition(now, MirrorMode::Waiting(reason.clone()), reason.into(), out);
                }
            }
            Decision::Promote(origin) => {
                self.acquire(now, State::Wait, origin, Actor::Automatic, out);
            }
            // This node was started only to resynchronise the peer for a failback. The peer no
            // longer needs that resync.
            Decision::Follow { .. }
                if self.starts_for_failback() && self.runner.pending.is_none() =>
            {
                self.end_failback(now, false, out);
            }
            Decision::Follow { .. } if !self.is_primary_present(now) => {}
            Decision::Follow { generation, quarantine_as } => {
                self.join(now, generation, quarantine_as, out);
            }
        }
    }

    /// Records the copy as outdated if the peer serves diverged data. This node would otherwise
    /// take over when the peer reboots, and the peer's writes would be quarantined.
    fn note_rival_writes(&mut self, out: &mut Out<MirrorAction>) {
        let own = &self.runner.record_writer.durable().lineage;
        let is_rival = |peer: &MirrorSummary| {
            peer.open
                && matches!(compare(own, &peer.lineage), Relation::Diverged | Relation::Unrelated)
        };
        if own.copy == CopyState::Consistent
            && !self.outdated
            && self.summary().is_some_and(is_rival)
            && !mutant::active(Mutant::RivalWritesForgotten)
        {
            self.outdated = true;
            self.persist(vec![RecordChange::Outdated], MirrorRecordPurpose::Note, out);
        }
    }

    /// Returns whether a pending write of the record may change the choice of role.
    pub(super) fn record_changes(&self) -> bool {
        self.runner.record_writer.pending().any(|purpose| !purpose.is_irrelevant_to_roles())
    }

    /// Returns whether it is too early to retry, because a new attempt would fail like the last
    /// attempt.
    fn blocked(&mut self, now: Instant, present: &WaitReason) -> bool {
        let blocked = matches!(present, WaitReason::Volume(_) | WaitReason::Address(_))
            && now < self.runner.since + SLOW_RETRY_PERIOD;
        if blocked {
            self.runner.reason = present.clone().into();
        }
        blocked
    }
}
