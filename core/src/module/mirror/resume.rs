//! Decides whether a restarted daemon may adopt an application that is still running.
//!
//! If the peer has not taken over in the meantime, the application notices only a pause in its file
//! access. The new daemon must acquire the lease again. If the lease is refused, the node is
//! fenced: the application and the virtual IP address are removed. The node is also fenced if the
//! old daemon exited while scripts were starting or stopping the application.
//!
//! The new generation is [deferred](super::deferral) until the data path is open. If that takes
//! longer than `disktimeout`, the node is fenced, and the peer still has every acknowledged write.

use super::{
    Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose, health::AwaitedProof,
    leftovers::LeftoverMounts,
};
use crate::{
    effect::{Outcome, ScriptName},
    event::{Actor, EventKind, ModuleAction},
    generation::{CopyState, Generation, Origin},
    ids::Epoch,
    machine::Out,
    module::{decide::RequestedRole, procedure, runner::ModuleKind, sequence::Awaited},
    quorum::{self, policy::PolicyKind},
    status::{State, StateReason, StorageTarget},
    storage::StorageHealth,
    time::Instant,
};

/// Without a witness, a restarted daemon waits this many heartbeat intervals for the peer's first
/// heartbeat. After that time, the peer counts as dead.
const DISCOVERY_PULSES: u32 = 4;

impl Mirror {
    /// Handles the start of the daemon, by either resuming the application or cleaning up.
    pub(super) fn booted(
        &mut self,
        now: Instant,
        start: bool,
        running: Option<Instant>,
        out: &mut Out<MirrorAction>,
    ) {
        self.runner.start_after_cleaning = Some(start);
        let record = self.runner.record_writer.durable();
        self.is_stop_owed |= record.started && record.was_primary;
        if self.settings.procedure_options.replicated
            && (record.started || record.is_stop_requested)
        {
            self.mounts = LeftoverMounts::Possible;
        }
        if start && !record.started {
            // With `boot="on"`, drop any pending failback and try to start the application again.
            self.failback = None;
        }
        let whole = record.lineage.copy == CopyState::Consistent
            || !self.settings.procedure_options.replicated;
        let entitled = record.started && record.was_primary && whole;
        let Some(until) = running.filter(|until| {
            entitled && *until > now && self.runner.may_resume(ScriptName::StartPrim)
        }) else {
            return self.clean(now, out);
        };
        self.application = true;
        self.runner.address_held = true;
        let by = Actor::Automatic;
        self.notify(EventKind::ActionCalled { action: ModuleAction::Alone, by }, out);
        let reason = StateReason::RestartedBesideApplication;
        // Give up shortly before the watchdog's deadline. Acquiring the lease takes time, and the
        // watchdog must not act while the module is resuming.
        let until = until.before(self.settings.timeout / 16);
        self.transition(now, MirrorMode::Resuming { generation: None, until }, reason, out);
        // A witness can decide without the peer, and must have time to do so before the deadline.
        let discovery = match self.settings.policy {
            PolicyKind::Lease => self.settings.pulse.min(until.since(now) / 2),
            _ => self.settings.pulse * DISCOVERY_PULSES,
        };
        self.evaluate_at = Some((now + discovery).min(until));
    }

    /// Enters STOP after everything from the daemon's previous run has been removed. Then starts
    /// the module if required.
    pub(super) fn cleaned(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if self.removes_mounts(now, out) {
            return;
        }
        let start = self.runner.start_after_cleaning.take();
        self.transition(now, MirrorMode::Stopped, StateReason::DaemonStarted, out);
        if start == Some(true) {
            self.start(now, RequestedRole::None, Actor::Boot, out);
        }
    }

    /// Writes to the record whether the application is fully started, so that the next daemon knows
    /// whether it may resume. This function is called after every change of mode.
    pub(super) fn note_application(&mut self, out: &mut Out<MirrorAction>) {
        let is_started = match self.mode {
            MirrorMode::Primary { .. } => true,
            MirrorMode::Restarting { .. }
            | MirrorMode::FailingBack { .. }
            | MirrorMode::Fencing { .. }
            | MirrorMode::Stopping { from: State::Alone | State::Prim, .. } => false,
            _ => return,
        };
        if let Some(change) = self.runner.application_change(is_started) {
            self.persist(vec![change], MirrorRecordPurpose::Application, out);
        }
    }

    /// Returns whether the stop scripts must wait until the state of the application has been
    /// written to the record. If the state disk is unhealthy, the scripts do not wait, because a
    /// new daemon could not start on that disk anyway.
    pub(super) fn awaits_note(&self) -> bool {
        self.runner
            .record_writer
            .pending()
            .any(|purpose| *purpose == MirrorRecordPurpose::Application)
            && self.storage.health_of(StorageTarget::StateDisk) == StorageHealth::Healthy
    }

    pub(super) fn continue_after_note(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if !self.awaits_note() {
            self.awaited(now, Awaited::Note, Outcome::Done, out);
        }
    }

    /// Handles the timer of a resuming module. Either the peer has sent no heartbeat, or the
    /// deadline for resuming has passed.
    pub(super) fn resume_or_end(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        match self.mode {
            MirrorMode::Resuming { until, .. } if now >= until => self.fence(now, out),
            MirrorMode::Resuming { generation: None, .. } => self.resume(now, out),
            _ => {}
        }
    }

    /// Asks for the lease, or fences this node if the peer has taken over. This function is called
    /// when the peer's first heartbeat arrives or the wait for that heartbeat ends.
    pub(super) fn resume(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let MirrorMode::Resuming { generation: None, until } = self.mode else { return };
        if self.summary().is_some_and(|b| b.serving) {
            return self.resume_later(now, out);
        }
        self.evaluate_at = Some(until);
        let generation = self.new_generation(Origin::Standalone);
        let mode = MirrorMode::Resuming { generation: Some(generation), until };
        self.transition(now, mode, StateReason::AsksForQuorum, out);
        out.push(MirrorAction::Quorum(quorum::QuorumInput::Unbound));
        if self.has_notice_period() {
            let at = now + self.settings.timeout;
            out.push(MirrorAction::Quorum(quorum::QuorumInput::PeerTimesOut(at)));
        }
        let forced = !self.settings.procedure_options.replicated;
        self.after_proof(AwaitedProof::Promotion { generation, forced });
    }

    /// Handles a peer that counts as serving. A peer whose daemon has just started does so for a
    /// moment, while it cleans up. This node is fenced only if the peer has become primary.
    pub(super) fn resume_later(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let MirrorMode::Resuming { generation, until } = self.mode else { return };
        if self.summary().is_some_and(|b| matches!(b.state, State::Alone | State::Prim)) {
            return self.fence(now, out);
        }
        if generation.is_some() {
            let mode = MirrorMode::Resuming { generation: None, until };
            self.transition(now, mode, StateReason::RestartedBesideApplication, out);
        }
        self.evaluate_at = Some((now + self.settings.pulse).min(until));
    }

    /// Returns whether an adopted application is waiting for the data path to open.
    pub(super) fn is_reopening(&self) -> bool {
        matches!(self.mode, MirrorMode::Promoting { from: State::Alone, .. })
            && self.promotion.can_retract()
    }

    /// Resumes as primary after the lease has been acquired again.
    pub(super) fn resumed(
        &mut self,
        now: Instant,
        epoch: Option<Epoch>,
        mut generation: Generation,
        recorded: Option<quorum::RecordedGeneration>,
        out: &mut Out<MirrorAction>,
    ) {
        let before = self.prepared(epoch, recorded, &mut generation, out);
        self.runner.start_after_cleaning = None;
        self.transition(
            now,
            MirrorMode::Promoting { from: State::Alone, link: None },
            StateReason::ResumesAfterRestart,
            out,
        );
        let begins = self.plan_generation(generation, &before);
        let generation = procedure::NextGeneration { generation, begins };
        let sequence = procedure::resume(self.settings.procedure_options, before, generation);
        self.begin(now, sequence, out);
    }
}
