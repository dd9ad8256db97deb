//! Reacts to the health of the local storage. A node with a failed or hanging disk gives up its
//! role, or does not take a role.
//!
//! | role | storage is stalled | storage is hung or has failed |
//! |---|---|---|
//! | primary whose secondary can take over | only the verdict changes | the node is fenced |
//! | any other primary | the verdict changes, and no resync begins | same as stalled |
//! | secondary | it detaches, so that writes continue | it detaches, and closes a failed copy |
//! | waiting | it takes no role | it takes no role, and the peer may take priority |
//!
//! The *verdict* tells users whether the application is protected. A secondary *detaches* by
//! leaving replication.
//!
//! A new generation makes the peer's copy outdated. A node therefore begins a generation only after
//! new probes of its disks have succeeded. The code calls such probes a *proof*.

use std::time::Duration;

use super::{
    FollowingProgress, Mirror, MirrorAction, MirrorMode, SecondaryProgress,
    placement::HANDICAP_DELAY,
};
use crate::{
    effect::{Effect, Outcome, SourceActivity, VolumeRequest},
    event::EventKind,
    generation::{CopyState, Generation, Relation, compare},
    machine::{Out, earliest},
    module::{
        procedure::StopGoal,
        runner::ModuleKind,
        sequence::{ProcedureStep, RunningProcedure},
    },
    mutant::{self, Mutant},
    quorum::{QuorumInput, policy::PolicyKind},
    status::{Impediment, Phase, ResyncProgress, State, StateReason, StorageTarget, WaitReason},
    storage::StorageHealth,
    time::Instant,
    wire::message::MirrorSummary,
};

/// If a resync makes no progress for this long, it counts as stalled.
pub(super) const RESYNC_STALL: Duration = Duration::from_secs(30);
/// A restarted resync first repeats earlier work. For this long after a restart, only progress
/// beyond all earlier attempts counts.
const RESYNC_RESTART: Duration = Duration::from_secs(5);
/// Less progress than this may be new writes of the application that only fill the send buffer.
const RESYNC_STEP_BYTES_MIN: u64 = 1 << 20;

/// A request that will be sent to the quorum when new probes of the disks have succeeded.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum AwaitedProof {
    /// Request the lease, in order to become primary.
    Promotion { generation: Generation, forced: bool },
    /// Ask for permission to begin a generation without the secondary.
    Standalone(Generation),
}

/// Tracks when a resync last made progress.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) struct ResyncWatch {
    advanced_at: Instant,
    bytes_done_max: u64,
}

impl ResyncWatch {
    fn note(&mut self, now: Instant, before: Option<ResyncProgress>, progress: ResyncProgress) {
        let continues = before.is_some_and(|before| before.bytes_done != progress.bytes_done)
            && progress.elapsed > RESYNC_RESTART;
        if continues || progress.bytes_done >= self.bytes_done_max + RESYNC_STEP_BYTES_MIN {
            let bytes_done_max = self.bytes_done_max.max(progress.bytes_done);
            *self = Self { advanced_at: now, bytes_done_max };
        }
    }
}

impl Mirror {
    /// Acts on the health of the storage and sends the probes that are due. This function is called
    /// after every input and every timeout.
    pub(super) fn watch_storage(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let limits = self.settings.storage;
        for (target, health) in self.storage.judge(now, &limits) {
            self.report_health(target, health, out);
        }
        let is_broken = self.storage.health_of(StorageTarget::StateDisk) >= StorageHealth::Hung;
        self.witness_believed_at =
            is_broken.then(|| self.witness_believed_at.unwrap_or(now + HANDICAP_DELAY));
        self.act_on_health(now, out);
        self.continue_after_note(now, out);
        self.close_without_unhealthy_secondary(now, out);
        self.use_proof(out);
        self.watch_resync(now);
        if self.probes() {
            let is_resuming =
                self.is_reopening() || matches!(self.mode, MirrorMode::Resuming { .. });
            let is_urgent = is_resuming && !mutant::active(Mutant::ResumeWaitsForDataPath);
            let limits = if is_urgent { limits.while_resuming() } else { limits };
            let (module, ops) = (self.settings.module, &mut self.runner.ops);
            self.storage.send_due(now, &limits, |probe| {
                let (op, request) = (ops.take(), VolumeRequest::Probe(probe));
                out.push(Effect::Volume { op, module, request }.into());
                op
            });
        }
    }

    /// Returns whether the disks should be probed. A stopped module does not touch its disks, so
    /// that they can be unmounted. The module also counts as stopped while a restarted daemon is
    /// cleaning up after its previous run.
    fn probes(&self) -> bool {
        !matches!(self.mode, MirrorMode::Stopped | MirrorMode::Fencing { from: State::Stop })
    }

    pub(super) fn storage_deadline(&self) -> Option<Instant> {
        let probes = self.storage.deadline(&self.settings.storage).filter(|_| self.probes());
        earliest(probes, self.blockable.values().min().copied().filter(|_| !self.is_healthy()))
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.storage.health() == StorageHealth::Healthy
    }

    /// Returns whether this node's storage has failed or has not responded within `disktimeout`.
    pub(super) fn has_lost_storage(&self) -> bool {
        self.storage.health() >= StorageHealth::Hung
    }

    /// Returns whether the application is probably blocked on a disk. The application's checkers
    /// pause while this is true. The disk of the state directory counts only during a brief stall,
    /// until it is declared hung. The application can outlive a hung state disk, and must not stay
    /// unchecked indefinitely.
    pub(super) fn disk_stalls(&self) -> bool {
        let data = self.storage.health_of(StorageTarget::DataDisk);
        matches!(data, StorageHealth::Stalled | StorageHealth::Hung)
            || self.storage.health_of(StorageTarget::StateDisk) == StorageHealth::Stalled
    }

    /// Returns the reason to wait if the storage prevents this node from taking a role.
    pub(super) fn storage_wait(&self) -> Option<WaitReason> {
        self.storage.impediment().map(|found| WaitReason::Volume(found.to_string()))
    }

    fn report_health(
        &mut self,
        target: StorageTarget,
        health: StorageHealth,
        out: &mut Out<MirrorAction>,
    ) {
        let kind = match (health, self.storage.impediment_of(target)) {
            (_, None) => EventKind::Message(format!("{target} works again")),
            (StorageHealth::Stalled, Some(found)) => EventKind::Warning(found.to_string()),
            (_, Some(found)) => EventKind::Failure(found.to_string()),
        };
        self.notify(kind, out);
    }

    /// Starts new probes of the disks, and delays a request to the quorum until the probes succeed.
    /// Such probes are required for every request that makes the peer's copy outdated.
    pub(super) fn after_proof(&mut self, proof: AwaitedProof) {
        self.proof = Some(proof);
        self.storage.demand_proof();
    }

    fn use_proof(&mut self, out: &mut Out<MirrorAction>) {
        let (is_still_needed, input) = match self.proof {
            None => return,
            Some(AwaitedProof::Standalone(_)) if self.is_about_to_yield() => return,
            Some(AwaitedProof::Promotion { .. }) if self.awaits_address_probes() => return,
            Some(AwaitedProof::Promotion { generation, forced }) => (
                matches!(self.mode, MirrorMode::Acquiring { .. } | MirrorMode::Resuming { .. }),
                QuorumInput::Acquire { generation, forced, history: self.proven_history() },
            ),
            Some(AwaitedProof::Standalone(generation)) => {
                (self.awaits_generation(), QuorumInput::CommitStandalone(generation))
            }
        };
        let proven = self.storage.is_proven() || mutant::active(Mutant::OutdatesWithoutProof);
        if is_still_needed && proven {
            out.push(MirrorAction::Quorum(input));
        }
        if !is_still_needed || proven {
            self.proof = None;
        }
    }

    fn act_on_health(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let Some(reason) = self.storage_wait() else { return };
        let lost = self.has_lost_storage();
        let data_failed = self.storage.health_of(StorageTarget::DataDisk) == StorageHealth::Failed;
        match self.mode {
            MirrorMode::Stopping { .. } if lost && self.serving() && !self.leaving_is_forced => {
                let goal = self.stop_goal.clone().unwrap_or(StopGoal::Wait(reason));
                self.fence_to(now, goal, out);
            }
            MirrorMode::Resuming { .. } if lost => self.fence(now, out),
            _ if lost && (self.peer_can_take_back() || self.is_reopening()) => {
                self.fence_to(now, StopGoal::Wait(reason), out);
            }
            MirrorMode::Primary { .. } if self.successor_lacks_vote(now) => {}
            MirrorMode::Promoting { .. }
            | MirrorMode::Primary { .. }
            | MirrorMode::Restarting { .. }
                if lost && (self.has_successor() || self.may_have_silent_successor()) =>
            {
                self.fence_to(now, StopGoal::Wait(reason), out);
            }
            MirrorMode::Promoting { .. }
                if lost && self.promotion.can_retract() && self.peer_is_available() =>
            {
                self.fence_to(now, StopGoal::Wait(reason), out);
            }
            // The start or the failback cannot succeed. Fence now, so that the disk is reported as
            // the cause.
            MirrorMode::Promoting { .. } | MirrorMode::FailingBack { .. } if data_failed => {
                self.fence_to(now, StopGoal::Wait(reason), out);
            }
            MirrorMode::Acquiring { from: State::Second, .. } | MirrorMode::Secondary { .. }
                if data_failed =>
            {
                self.copy_failed(now, &reason.to_string(), out);
                self.stop_to(now, &StopGoal::Wait(reason), false, out);
            }
            MirrorMode::Acquiring { from: State::Wait, .. } => {
                out.push(MirrorAction::Quorum(QuorumInput::Release));
                self.give_up(now, State::Wait, reason, out);
            }
            MirrorMode::Secondary { data: FollowingProgress::Ready }
                if self.disk_is_unhealthy() =>
            {
                self.detach(now, &reason.to_string(), out);
            }
            _ => {}
        }
        self.skip_disk_steps(now, out);
    }

    /// Fences a stopping primary whose secondary has detached because it is unhealthy. A clean
    /// close of the replication stream would wait for the secondary's disk, and prolong the
    /// application's downtime.
    fn close_without_unhealthy_secondary(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let step = self.runner.sequence.as_ref().and_then(RunningProcedure::current);
        let has_left = |summary: &MirrorSummary| {
            (summary.state, summary.phase) == (State::Second, Phase::Transient) && !summary.started
        };
        if matches!(step, Some(ProcedureStep::Volume(VolumeRequest::Close { clean: true })))
            && self.summary().is_some_and(has_left)
            && let Some(goal) = self.stop_goal.clone()
        {
            self.fence_to(now, goal, out);
        }
    }

    /// Returns whether the storage is so unhealthy that a secondary must detach. A slow data path
    /// alone is no reason to detach. The primary notices that case itself, because the
    /// application's writes block.
    fn disk_is_unhealthy(&self) -> bool {
        let disks = [StorageTarget::DataDisk, StorageTarget::StateDisk];
        self.has_lost_storage()
            || disks.iter().any(|disk| self.storage.health_of(*disk) != StorageHealth::Healthy)
    }

    /// Skips the steps that are waiting for an unresponsive disk, so that fencing or a stop can
    /// continue.
    ///
    /// Skipping these steps is safe. The application and the virtual IP address are already gone.
    /// An in-sync secondary has every acknowledged write, because barriers (such as `fsync`) wait
    /// for it. The skipped commands stay queued, and the commands for a new role wait behind them.
    fn skip_disk_steps(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let due: Vec<_> = self.blockable.extract_if(.., |_, from| *from <= now).collect();
        due.into_iter().for_each(|(op, _)| self.completed(now, op, Outcome::Done, out));
        let waits = |step: &ProcedureStep, mirror: &Self| {
            let target = match step {
                ProcedureStep::Volume(_) => mirror.storage.health(),
                ProcedureStep::Record(_) => mirror.storage.health_of(StorageTarget::StateDisk),
                _ => StorageHealth::Healthy,
            };
            target >= StorageHealth::Hung
                || target == StorageHealth::Stalled && mirror.leaving_is_forced
        };
        while matches!(self.mode, MirrorMode::Stopping { .. })
            && let Some(step) = self.runner.sequence.as_ref().and_then(RunningProcedure::current)
            && waits(step, self)
            // Skip only if a probe is unanswered. A disk that returns errors does not block the
            // steps.
            && self.storage.has_stalled_probe(now, &self.settings.storage)
        {
            self.runner.sequence.as_mut().and_then(RunningProcedure::abandon);
            if let MirrorMode::Stopping { parting, .. } = &mut self.mode {
                *parting = None;
            }
            self.application = false;
            self.advance(now, out);
        }
    }

    fn is_peer_current(&self) -> bool {
        match self.link() {
            Some(SecondaryProgress::InSync) => true,
            Some(SecondaryProgress::CaughtUp) => self.lineage().peer_in_sync,
            Some(SecondaryProgress::PeerLost) => self.proof.is_some() || self.idle_until.is_some(),
            _ => false,
        }
    }

    /// Returns whether only the state disk is broken, and the peer may not reach the witness. This
    /// node cannot record a consent, so fencing would stop the application on both nodes. The data
    /// path fails as soon as a write needs the write-intent log, which is on the same disk.
    fn successor_lacks_vote(&self, now: Instant) -> bool {
        let (Some(believed_at), Some(peer)) = (self.witness_believed_at, self.summary()) else {
            return false;
        };
        let has_vote = now >= believed_at && peer.fitness.is_none_or(|it| it.reaches_witness);
        let works = |target| self.storage.health_of(target) < StorageHealth::Hung;
        !has_vote
            && !self.has_no_witness()
            && !self.switches_in_sync()
            && works(StorageTarget::DataDisk)
            && works(StorageTarget::DataPath)
    }

    pub fn note_witness_reply(&mut self, now: Instant) {
        self.witness_believed_at = self.witness_believed_at.map(|_| now);
    }

    /// Returns whether a silent peer may be alive, and waiting for the lease that this node holds.
    fn may_have_silent_successor(&self) -> bool {
        !self.peer.alive && self.is_peer_current() && self.reach.witness && self.settings.failover
    }

    /// Returns whether the peer holds every acknowledged write and would take over now.
    pub(super) fn has_successor(&self) -> bool {
        let own = &self.runner.record_writer.durable().lineage;
        self.is_peer_current()
            && self.peer_is_available()
            && self.summary().is_some_and(|summary| {
                summary.failover
                    && summary.lineage.copy == CopyState::Consistent
                    && compare(own, &summary.lineage) == Relation::Same
            })
    }

    /// Processes the data path's reply to a probe. If the secondary has stopped receiving the
    /// replication stream, the primary continues without it. The primary first waits about one
    /// heartbeat timeout, and at least 3 s.
    pub(super) fn source_reported(
        &mut self,
        now: Instant,
        activity: SourceActivity,
        out: &mut Out<MirrorAction>,
    ) {
        self.activity = activity;
        let cut_off = activity.unreceived || self.peer.flow_is_down;
        if cut_off
            && activity.waited >= self.settings.storage.hold
            && matches!(self.link(), Some(SecondaryProgress::CaughtUp | SecondaryProgress::InSync))
            && !mutant::active(Mutant::WaitsForSickSecondary)
        {
            self.lose_secondary(now, StateReason::SecondaryDoesNotAnswer, out);
        }
    }

    fn watch_resync(&mut self, now: Instant) {
        let copies = self.link().is_some_and(|link| link != SecondaryProgress::InSync)
            && self.summary().is_some_and(|summary| summary.state == State::Second);
        let begun = ResyncWatch { advanced_at: now, bytes_done_max: 0 };
        self.resync_watch = copies.then(|| self.resync_watch.unwrap_or(begun));
    }

    /// Records the progress of a resync.
    pub(super) fn resync_advanced(&mut self, now: Instant, progress: ResyncProgress) {
        if let Some(watch) = &mut self.resync_watch {
            watch.note(now, self.progress, progress);
        }
        self.progress = Some(progress);
    }

    /// Returns when this primary last made progress in resynchronising its secondary. Failed
    /// attempts count as part of the same resync.
    pub(super) fn resync_advanced_at(&self) -> Option<Instant> {
        self.resync_watch.map(|watch| watch.advanced_at)
    }

    /// Returns the problem that this node reports, if there is one. The verdict on the module's
    /// protection takes this problem into account.
    pub(super) fn impediment(&self, now: Instant) -> Option<Impediment> {
        if self.mode == MirrorMode::Stopped {
            return None;
        }
        let is_held = self.holds_commits_for_generation(now);
        if is_held
            && self.settings.policy == PolicyKind::Lease
            && self.is_healthy()
            && self.proof.is_none()
        {
            return Some(Impediment::AwaitsWitness);
        }
        if is_held
            && self.storage.impediment_of(StorageTarget::StateDisk).is_some()
            && self.storage.impediment_of(StorageTarget::DataDisk).is_none()
        {
            return Some(Impediment::CannotGoOnAlone);
        }
        if let Some(found) = self.storage.impediment().or_else(|| self.storage.lack_of_room()) {
            return Some(found);
        }
        if let Some(error) = self.takeover_failure.data_path.clone().filter(|_| self.mode.follows())
        {
            return Some(Impediment::TakeoverFailed { error });
        }
        if self.has_leftovers() && matches!(self.mode, MirrorMode::Secondary { .. }) {
            return Some(Impediment::StopFailed);
        }
        let is_paired = matches!(self.shown(), (State::Prim | State::Second, Phase::Ready));
        let count = self.differences;
        let differing = (is_paired && count > 0).then_some(Impediment::CopiesDiffer { count });
        self.replication_impediment(now).or(differing)
    }

    fn holds_commits_for_generation(&self, now: Instant) -> bool {
        let stall = self.settings.storage.stall;
        // A secondary that has detached because of its state disk may still confirm every write.
        let are_confirmed =
            self.peer.alive && self.activity.is_streaming && self.activity.waited < stall;
        self.awaits_generation()
            && self.settings.procedure_options.replicated
            && now.since(self.peer_lost_at) >= stall
            && !are_confirmed
    }

    fn replication_impediment(&self, now: Instant) -> Option<Impediment> {
        let link = self.link().filter(|_| self.settings.procedure_options.replicated)?;
        let stall = self.settings.storage.stall;
        let held = match link {
            SecondaryProgress::PeerLost => self.holds_commits_for_generation(now),
            _ => self.activity.waited >= stall,
        };
        let is_late = held || self.activity.waited >= self.settings.storage.period;
        if self.peer.alive
            && self.peer.flow_is_down
            && (is_late || link != SecondaryProgress::InSync)
        {
            let network = self.settings.flow_name.clone();
            return Some(Impediment::ReplicationNetworkDown { network });
        }
        let stalled = self.resync_advanced_at().is_some_and(|at| now.since(at) >= RESYNC_STALL);
        (held.then_some(Impediment::CommitsHeld)).or(stalled.then_some(Impediment::ResyncStalled))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_that_only_fill_the_send_buffer_are_no_progress_but_a_slow_resync_is() {
        let progress = |bytes_done, seconds| ResyncProgress {
            bytes_total: 1 << 30,
            bytes_done,
            bytes_copied: bytes_done,
            elapsed: Duration::from_secs(seconds),
        };
        let mut watch = ResyncWatch { advanced_at: Instant::ZERO, bytes_done_max: 0 };
        let later = Instant::ZERO + RESYNC_STALL;
        watch.note(later, None, progress(4096, 10));
        watch.note(later, Some(progress(0, 0)), progress(8192, 1));
        assert_eq!(watch.advanced_at, Instant::ZERO);
        watch.note(later, Some(progress(8192, 9)), progress(8193, 10));
        assert_eq!(watch.advanced_at, later);
    }
}
