//! Decides whether an application that outlived its daemon may go on.
//!
//! If nobody took over meanwhile, the application sees no more than a pause of its files. The
//! lease is asked for anew; without it, everything is removed as in fencing. The same
//! holds if the daemon ended while scripts started or stopped the application.

use super::{Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose, health::AwaitedProof};
use crate::{
    effect::{Outcome, ScriptName},
    event::{Actor, EventKind, ModuleAction},
    generation::{CopyState, Generation, Origin},
    ids::Epoch,
    machine::Out,
    module::{decide::RequestedRole, procedure, runner::ModuleKind, sequence::Awaited},
    quorum,
    status::{State, StateReason, StorageTarget},
    storage::StorageHealth,
    time::Instant,
};

/// Silence, in pulses, after which a peer that was not heard since the restart counts as dead.
const DISCOVERY_PULSES: u32 = 4;

impl Mirror {
    /// The daemon started.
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
        if start && !record.started {
            // `boot="on"` tries the application again.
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
        // Asking takes time, and the guard must not act in the middle of a resumption.
        let until = until.before(self.settings.timeout / 16);
        self.transition(now, MirrorMode::Resuming { generation: None, until }, reason, out);
        self.evaluate_at = Some((now + self.settings.pulse * DISCOVERY_PULSES).min(until));
    }

    /// Nothing is left of the earlier daemon's run.
    pub(super) fn cleaned(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let start = self.runner.start_after_cleaning.take();
        self.transition(now, MirrorMode::Stopped, StateReason::DaemonStarted, out);
        if start == Some(true) {
            self.start(now, RequestedRole::None, Actor::Boot, out);
        }
    }

    /// Follows every change of the mode.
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

    /// Whether stop scripts must wait for that note. A daemon cannot start on a sick state disk, so
    /// nothing waits for one.
    pub(super) fn awaits_note(&self) -> bool {
        self.runner
            .record_writer
            .pending()
            .any(|purpose| *purpose == MirrorRecordPurpose::Application)
            && self.storage.health_of(StorageTarget::StateDisk) == StorageHealth::Healthy
    }

    pub(super) fn go_on_after_note(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if !self.awaits_note() {
            self.awaited(now, Awaited::Note, Outcome::Done, out);
        }
    }

    /// The peer stayed silent, or the time to resume is over.
    pub(super) fn resume_or_end(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        match self.mode {
            MirrorMode::Resuming { until, .. } if now >= until => self.fence(now, out),
            MirrorMode::Resuming { generation: None, .. } => self.resume(now, out),
            _ => {}
        }
    }

    /// The peer was heard, or has been silent long enough.
    pub(super) fn resume(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let MirrorMode::Resuming { generation: None, until } = self.mode else { return };
        self.evaluate_at = Some(until);
        if self.summary().is_some_and(|b| b.serving) {
            return self.fence(now, out);
        }
        let generation = self.new_generation(Origin::Standalone);
        let mode = MirrorMode::Resuming { generation: Some(generation), until };
        self.transition(now, mode, StateReason::AsksForQuorum, out);
        out.push(MirrorAction::Quorum(quorum::QuorumInput::Unbound));
        let forced = !self.settings.procedure_options.replicated;
        self.after_proof(AwaitedProof::Promotion { generation, forced });
    }

    /// The right to run is held again.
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
            MirrorMode::Promoting { from: State::Alone },
            StateReason::GoesOnAfterRestart,
            out,
        );
        let sequence = procedure::resume(self.settings.procedure_options, before, generation);
        self.begin(now, sequence, out);
    }
}
