//! The behaviour of a secondary (the state SECOND). The secondary *follows* the primary, which
//! means that it replicates the primary's data. When the primary is lost, the secondary performs a
//! failover.

use std::time::Duration;

use super::{
    DependentNeed, FOLLOW_PERIOD, FollowingProgress, Mirror, MirrorAction, MirrorMode,
    MirrorRecordPurpose, PreferredPrimary, SWAP_LIMIT, failback::FailureSequel,
};
use crate::{
    event::{Actor, EventKind, ModuleAction},
    generation::{CopyState, Generation, Origin, Relation, compare},
    machine::Out,
    module::{
        decide::RequestedRole,
        procedure::{self, StopGoal},
        record::RecordChange,
        runner::ModuleKind,
        sequence::RunningProcedure,
    },
    mutant::{self, Mutant},
    quorum::policy::PolicyKind,
    status::{Phase, State, StateReason, WaitReason},
    time::Instant,
};

/// An automatic failback waits until the nodes have been in contact for this many heartbeat
/// timeouts, so that a node that keeps rebooting does not get the application.
const STABLE_TIMEOUTS: u32 = 3;
/// See [`Command::PostponeFailback`](crate::effect::Command::PostponeFailback).
const POSTPONEMENT: Duration = Duration::from_secs(15);

impl Mirror {
    /// Becomes secondary and starts a resync from the primary.
    pub(super) fn join(
        &mut self,
        now: Instant,
        generation: Generation,
        quarantine_as: Option<Generation>,
        out: &mut Out<MirrorAction>,
    ) {
        let own = self.runner.record_writer.durable().lineage.current;
        if quarantine_as.is_some_and(|given_up| given_up != generation && Some(given_up) == own) {
            self.notify(EventKind::SplitBrain { stays: false }, out);
        }
        let (source, full) = (self.settings.peer, self.needs_full_resync());
        (self.outdated, self.edition.compares_all) = (false, full);
        self.resync_attempts = self.is_merely_old().then_some(1);
        let options = self.settings.procedure_options;
        self.become_secondary(
            now,
            procedure::follow(options, source, generation, quarantine_as, full),
            out,
        );
    }

    pub(super) fn is_merely_old(&self) -> bool {
        let own = &self.runner.record_writer.durable().lineage;
        matches!(own.copy, CopyState::Consistent | CopyState::Outdated)
            && self.lineage().copy != CopyState::Inconsistent
            && !self.must_compare_all()
            && self.summary().is_some_and(|it| compare(own, &it.lineage) == Relation::RemoteNewer)
    }

    /// Withdraws the record that the copy is inconsistent, if no attempt has overwritten anything.
    pub(super) fn resync_never_began(&mut self, out: &mut Out<MirrorAction>) {
        self.resync_attempts = self.resync_attempts.and_then(|it| it.checked_sub(1));
        if self.resync_attempts.take_if(|it| *it == 0).is_some()
            && !self.unfit
            && !self.mode.follows()
        {
            self.persist(vec![RecordChange::Untouched], MirrorRecordPurpose::Note, out);
        }
    }

    pub(super) fn become_secondary(
        &mut self,
        now: Instant,
        mut sequence: RunningProcedure,
        out: &mut Out<MirrorAction>,
    ) {
        self.notify(
            EventKind::ActionCalled { action: ModuleAction::Second, by: Actor::Automatic },
            out,
        );
        self.following.is_preferred = false;
        self.search.refused = None;
        self.transition(now, MirrorMode::Joining, StateReason::OtherIsPrimary, out);
        self.notify(
            EventKind::ResyncStarted { target: true, full: self.edition.compares_all },
            out,
        );
        if self.has_leftovers() {
            sequence = procedure::after_repeated_stop(sequence);
        }
        self.begin(now, sequence, out);
    }

    /// Returns whether the resync must compare all data. If so, this node marks everything as dirty
    /// before it connects to the primary. A request in the heartbeat would not be enough, because
    /// the connection may arrive first. The primary would then resynchronise only the dirty
    /// regions.
    fn needs_full_resync(&self) -> bool {
        let has_no_history = self.runner.record_writer.durable().lineage.current.is_none();
        self.full_resync || has_no_history || self.must_compare_all()
    }

    pub(super) fn joined(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        self.search.requested = RequestedRole::None;
        self.search.yield_until = Instant::ZERO;
        self.transition(
            now,
            MirrorMode::Secondary { data: FollowingProgress::Following },
            StateReason::Resynchronising,
            out,
        );
        if !self.settings.procedure_options.replicated || mutant::active(Mutant::ConsistentTooEarly)
        {
            self.adopt(now, out);
        }
        self.recheck_primary(now, out);
    }

    /// Reconnects to the primary after the replication stream was lost and the primary continued
    /// alone.
    pub(super) fn follow_again(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        use FollowingProgress::{Detached, Following, Rejoining};
        let MirrorMode::Secondary { data: Following | Rejoining | Detached } = self.mode else {
            return;
        };
        let Some(summary) = self.summary() else { return };
        let Some(generation) = summary
            .lineage
            .current
            .filter(|_| summary.open && self.is_healthy() && !self.is_parted())
            .filter(|_| self.is_primary_present(now))
        else {
            self.following.again_at = Some(now + FOLLOW_PERIOD);
            return;
        };
        let quarantine_as = summary.has_damaged_data().then_some(generation);
        self.outdated = false;
        let earlier = if self.is_merely_old() { Some(0) } else { self.resync_attempts };
        self.resync_attempts = earlier.and_then(|it| it.checked_add(1));
        self.transition(now, MirrorMode::Joining, StateReason::ResynchronisingAgain, out);
        let full = self.needs_full_resync();
        self.edition.compares_all = full;
        if self.trouble.is_none() {
            self.notify(EventKind::ResyncStarted { target: true, full }, out);
        }
        let sequence = procedure::follow_again(self.settings.peer, generation, quarantine_as, full);
        self.begin(now, sequence, out);
    }

    /// Handles the data path's report that the local copy is durable and equals the primary's copy.
    pub(super) fn target_caught_up(
        &mut self,
        now: Instant,
        generation: Generation,
        bytes_copied: u64,
        out: &mut Out<MirrorAction>,
    ) {
        use FollowingProgress::{Following, Rejoining};
        let MirrorMode::Secondary { data: Following | Rejoining } = self.mode else {
            return;
        };
        let current = self.peer.summary.as_ref().and_then(|b| b.lineage.current);
        // Resynchronise again if the primary has begun another generation in the meantime, or if a
        // full comparison has become necessary.
        let needs_full_comparison = self.must_compare_all() && !self.edition.compares_all;
        if self.outdated || current != Some(generation) || needs_full_comparison || self.is_parted()
        {
            self.following.again_at = Some(now + FOLLOW_PERIOD);
            return;
        }
        self.notify(EventKind::ResyncEnded { target: true, bytes_copied }, out);
        self.adopt(now, out);
    }

    fn adopt(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let Some(summary) = self.peer.summary.as_ref() else { return };
        let mut changes =
            vec![RecordChange::Adopt(summary.lineage.clone()), RecordChange::WasPrimary(false)];
        changes.push(self.editions_in_sync());
        let on_receipt = self.settings.procedure_options.replicated
            && self.settings.procedure_options.on_receipt;
        if on_receipt && !mutant::active(Mutant::MemoryCountsAsDisk) {
            changes.push(RecordChange::NotFlushed);
        }
        (self.settled, self.following.again_at) = (false, None);
        (self.unfit, self.unfit_at, self.following.stream_end) = (false, None, None);
        self.transition(
            now,
            MirrorMode::Secondary { data: FollowingProgress::Adopting },
            StateReason::FlushingCopy,
            out,
        );
        self.persist(changes, MirrorRecordPurpose::Adopt, out);
    }

    pub(super) fn adopted(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let MirrorMode::Secondary { data: FollowingProgress::Adopting } = self.mode else { return };
        self.full_resync = false;
        if self.outdated {
            self.transition(
                now,
                MirrorMode::Secondary { data: FollowingProgress::Detached },
                StateReason::LeftBehind,
                out,
            );
            self.following.again_at = Some(now + FOLLOW_PERIOD);
            return;
        }
        if let Some(reason) = self.following.stream_end.take() {
            let detached = MirrorMode::Secondary { data: FollowingProgress::Detached };
            self.transition(now, detached, StateReason::Told(reason), out);
            return self.recheck_primary(now, out);
        }
        self.transition(
            now,
            MirrorMode::Secondary { data: FollowingProgress::Ready },
            StateReason::Synchronised,
            out,
        );
        self.following.is_preferred |= match self.settings.preferred {
            PreferredPrimary::Nobody => false,
            PreferredPrimary::ThisNode => true,
            PreferredPrimary::Last => self.was_primary_at_start,
        };
        self.was_primary_at_start = false;
        self.return_to_preferred(now, out);
        self.recheck_primary(now, out);
    }

    /// Asks the primary for its role, as soon as new probes have shown that the local disks work.
    pub(super) fn request_swap(&mut self, now: Instant) {
        self.following.swap_until = Some(now + SWAP_LIMIT);
        self.storage.demand_proof();
    }

    /// Call this for each heartbeat, before its time is noted.
    pub(super) fn note_instability(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        // A frozen daemon reads the queued heartbeats before it can count its peer as lost.
        let had_gap = now.since(self.peer.heard_at) > self.settings.timeout * 2 / 3;
        if had_gap && self.following.is_preferred {
            let text = "the failback of `defaultprim` is postponed, because heartbeats were missed";
            self.notify(EventKind::Message(text.to_owned()), out);
        }
        // The request would otherwise take effect at the moment when the disk recovers.
        if !self.is_healthy() && self.following.swap_until.take().is_some() {
            self.following.is_preferred |= self.settings.preferred == PreferredPrimary::ThisNode;
            let text = "swap: cancelled, because a disk of this node does not work";
            self.notify(EventKind::Failure(text.to_owned()), out);
        }
        if had_gap || !self.is_healthy() {
            self.unstable_at = now;
        }
    }

    pub fn postpone_failback(&mut self, now: Instant) {
        self.postponed_until = now + POSTPONEMENT;
    }

    /// Requests the switchover of `defaultprim` if this node has been stable. The primary's
    /// heartbeats cause regular calls.
    pub(super) fn return_to_preferred(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let stable_since = self.peer.alive_since.max(self.unstable_at);
        let is_due = self.mode == (MirrorMode::Secondary { data: FollowingProgress::Ready })
            && now >= stable_since + self.settings.timeout * STABLE_TIMEOUTS
            && now >= self.postponed_until
            && self.need_of_dependents == DependentNeed::Anywhere;
        if !is_due || !std::mem::take(&mut self.following.is_preferred) {
            return;
        }
        let may_start = !self.has_failed_takeover() || self.after_failure == FailureSequel::Repair;
        if may_start && self.may_fetch_application() && self.dependency.is_none() {
            self.notify(
                EventKind::ActionCalled { action: ModuleAction::Swap, by: Actor::DefaultPrimary },
                out,
            );
            self.request_swap(now);
        }
    }

    /// Returns whether the primary's last heartbeat is recent. A resync first records the copy as
    /// inconsistent, which must not happen for a primary that has died and not yet timed out.
    /// A primary that does not hear this node would drop it again after every resync.
    pub(super) fn is_primary_present(&self, now: Instant) -> bool {
        now <= self.peer.heard_at + self.settings.pulse * 2
            && now <= self.peer.echoed_at + self.settings.timeout
    }

    pub const fn note_echo(&mut self, sent: Instant) {
        self.peer.echoed_at = sent;
    }

    /// Handles the loss or failure of the replication stream on a secondary.
    pub(super) fn detach(&mut self, now: Instant, reason: &str, out: &mut Out<MirrorAction>) {
        match self.mode {
            // The old record would lead to another resync, which spoils a whole copy.
            MirrorMode::Secondary { data: FollowingProgress::Adopting } if !self.unfit => {
                self.following.stream_end = Some(reason.to_owned());
            }
            MirrorMode::Secondary {
                data: FollowingProgress::Ready | FollowingProgress::Adopting,
            } => {
                // Until the primary reports otherwise, this copy holds every acknowledged write.
                // This node can therefore still take over. It reconnects after the primary has
                // become standalone.
                self.transition(
                    now,
                    MirrorMode::Secondary { data: FollowingProgress::Detached },
                    StateReason::Told(reason.to_owned()),
                    out,
                );
                self.recheck_primary(now, out);
            }
            MirrorMode::Secondary { data: FollowingProgress::Following } | MirrorMode::Joining => {
                self.following.again_at = Some(now + self.pause(reason, out));
            }
            _ => {}
        }
    }

    /// Handles a failure of the local disk. Received data may not have reached the disk, so this
    /// node must not take over until it has been resynchronised.
    pub(super) fn copy_failed(&mut self, now: Instant, reason: &str, out: &mut Out<MirrorAction>) {
        self.unfit = true;
        self.record_unfit(now, out);
        self.detach(now, reason, out);
    }

    /// Durably records that the local copy is unfit for a failover. The write is retried until it
    /// succeeds.
    pub(super) fn record_unfit(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        self.unfit_at = None;
        if self.unfit && self.runner.record_writer.durable().lineage.copy.is_whole() {
            self.unfit_at = Some(now + FOLLOW_PERIOD);
            if !self.runner.record_writer.pending().any(|p| *p == MirrorRecordPurpose::Unfit) {
                self.persist(vec![RecordChange::Inconsistent], MirrorRecordPurpose::Unfit, out);
            }
        }
    }

    pub(super) fn recheck_primary(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if self.peer.alive {
            self.primary_heard(now, out);
            if mutant::active(Mutant::ReconnectsOnOldHeartbeat) {
                self.reconnect_if_uncounted(now);
            }
        } else {
            self.primary_gone(now, Actor::NoHeartbeat, out);
        }
    }

    /// Reconnects after a short delay if the stream broke before the primary recorded this copy as
    /// in sync, because no new generation may come that would cause a reconnection.
    ///
    /// Call this function only for a heartbeat that has just arrived. An earlier one may predate
    /// the primary's record, and reconnecting would make this copy unfit for a failover.
    pub(super) fn reconnect_if_uncounted(&mut self, now: Instant) {
        let own = &self.runner.record_writer.durable().lineage;
        let is_uncounted = self.summary().is_some_and(|it| {
            it.open && !it.lineage.peer_in_sync && compare(own, &it.lineage) == Relation::Same
        });
        if is_uncounted
            && self.mode == (MirrorMode::Secondary { data: FollowingProgress::Detached })
        {
            self.following.again_at.get_or_insert(now + FOLLOW_PERIOD);
        }
    }

    /// Acts on the latest heartbeat from the primary.
    pub(super) fn primary_heard(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let MirrorMode::Secondary { data } = self.mode else { return };
        if self.stop_if_due(now, out) {
            return;
        }
        let Some(summary) = self.summary() else { return };
        if !summary.serving {
            return self.primary_gone(now, Actor::RemoteStop, out);
        }
        if data == FollowingProgress::Adopting {
            return;
        }
        let relation = compare(&self.runner.record_writer.durable().lineage, &summary.lineage);
        let open = summary.open;
        let is_starting =
            !open && (summary.state, summary.phase) == (State::Alone, Phase::Transient);
        // A primary hands over only after its application has started. The timeouts of its scripts
        // limit this wait.
        if open && summary.phase == Phase::Transient {
            self.following.swap_until.iter_mut().for_each(|until| *until = now + SWAP_LIMIT);
        }
        match data {
            // The primary has continued without this copy.
            _ if data.is_current() && open && relation == Relation::RemoteNewer => {
                if data == FollowingProgress::Ready {
                    self.transition(
                        now,
                        MirrorMode::Secondary { data: FollowingProgress::Detached },
                        StateReason::PrimaryContinuedAlone,
                        out,
                    );
                }
                if self.following.again_at.is_none() || data == FollowingProgress::Rejoining {
                    self.following.again_at = Some(now);
                }
            }
            _ if data.is_current()
                && matches!(relation, Relation::Diverged | Relation::Unrelated) =>
            {
                self.stop_to(now, &StopGoal::Wait(WaitReason::PeerNotReady), false, out);
            }
            // The data path would keep connecting without a quarantine, and could be admitted just
            // after the start has found damage.
            FollowingProgress::Following if is_starting && relation == Relation::RemoteNewer => {
                self.stop_to(now, &StopGoal::Wait(WaitReason::PeerNotReady), false, out);
            }
            // The primary counts on this node, so limit the wait for the data path's report.
            FollowingProgress::Rejoining if open => {
                self.following.again_at.get_or_insert(now + SWAP_LIMIT);
            }
            _ => {}
        }
    }

    /// Returns whether a silent primary may not have recorded this copy as in sync. It would then
    /// start by itself after a reboot, and without a witness nothing could tell it of a failover.
    fn primary_may_restart_alone(&self) -> bool {
        self.settings.procedure_options.replicated
            && self.settings.policy != PolicyKind::Lease
            && !self.peer.alive
            && self.peer.summary.as_ref().is_some_and(|it| !it.lineage.peer_in_sync)
            && !mutant::active(Mutant::TakesOverUnrecorded)
    }

    /// Handles a primary that has stopped responding or has reported that it stopped. Starts a
    /// failover if possible. Otherwise the module goes to WAIT. If this node is still recording its
    /// copy as in sync (`Adopting`), the decision waits for that write.
    pub(super) fn primary_gone(&mut self, now: Instant, by: Actor, out: &mut Out<MirrorAction>) {
        let MirrorMode::Secondary { data } = self.mode else { return };
        if data == FollowingProgress::Adopting || self.stop_if_due(now, out) {
            return;
        }
        self.following.swap_until = None;
        let record = self.runner.record_writer.durable();
        let usable = self.lineage().copy == CopyState::Consistent
            || mutant::active(Mutant::OutdatedMayPromote);
        let may_lack_writes = self.outdated || self.has_notice_expired(now);
        let usable = usable && !may_lack_writes && !self.primary_may_restart_alone();
        if !(usable && data.is_current()) {
            let reason = match record.lineage.copy {
                CopyState::Inconsistent => WaitReason::InconsistentCopy,
                _ => WaitReason::NotUpToDate,
            };
            return self.stop_to(now, &StopGoal::Wait(reason), false, out);
        }
        let swapping =
            data == FollowingProgress::Rejoining || self.summary().is_some_and(|b| b.yielding);
        if !self.settings.failover && !swapping {
            self.search.failover_off = true;
            self.notify(
                EventKind::ActionCalled { action: ModuleAction::StopStart, by: Actor::FailoverOff },
                out,
            );
            return self.stop_to(now, &StopGoal::Wait(WaitReason::FailoverOff), true, out);
        }
        self.search.lost_primary_in_sync = true;
        if let Some(reason) = self.dependency.clone() {
            return self.stop_to(now, &StopGoal::Wait(reason), true, out);
        }
        self.acquire(now, State::Second, Origin::Failover, by, out);
    }
}
