//! Checkpoints: when marks may be cleared.
//!
//! A mark is cleared when everything under it is durable on both disks. The local half is one
//! sync of the whole copy, taken rarely; the target's half is its acknowledgement.
//!
//! A mark stays for at least one period after its last change. By then the labels and editions have
//! moved on, so a copy that is restored from before that change is recognised.

use super::{ReplicationSource, SourceAction, SourceState};
use crate::{
    ids::Seq,
    machine::Out,
    mutant::{Mutant, active},
    time::Instant,
};

#[derive(Debug, Clone)]
pub(super) struct Checkpoint {
    step: CheckpointStep,
    due: Instant,
    /// The last position of the stream one period ago. A mark that settled before it has not been
    /// used for a period, and may be cleared.
    cold: Seq,
}

#[derive(Debug, Clone, Copy)]
enum CheckpointStep {
    Idle,
    /// The local disk syncs; `upto` is `None` once nothing may be cleared after it.
    Local {
        upto: Option<Seq>,
    },
    /// The local disk has synced; the target has not.
    Target {
        upto: Seq,
    },
}

impl Checkpoint {
    pub(super) fn new() -> Self {
        Self { step: CheckpointStep::Idle, due: Instant::ZERO, cold: Seq(0) }
    }

    pub(super) const fn is_syncing(&self) -> bool {
        matches!(self.step, CheckpointStep::Local { .. })
    }

    /// Marks that have settled up to here are worth a sync at once.
    pub(super) const fn hurry(&mut self, now: Instant, upto: Seq) {
        (self.due, self.cold) = (now, upto);
    }

    /// What was shipped is forgotten: nothing may be cleared on its behalf.
    pub(super) fn abandon(&mut self) {
        self.step = match self.step {
            CheckpointStep::Local { .. } => CheckpointStep::Local { upto: None },
            CheckpointStep::Idle | CheckpointStep::Target { .. } => CheckpointStep::Idle,
        };
    }
}

impl ReplicationSource {
    const fn may_clear(&self) -> bool {
        self.config.syncs_prove
            && matches!(self.mode, SourceState::InSync | SourceState::Resyncing(_))
            && self.closing.is_none()
    }

    pub(super) fn checkpoint_deadline(&self) -> Option<Instant> {
        let idle = matches!(self.checkpoint.step, CheckpointStep::Idle);
        (idle && self.may_clear() && self.intent.count() > 0).then_some(self.checkpoint.due)
    }

    pub(super) fn checkpoint_due(&mut self, now: Instant, out: &mut Out<SourceAction>) {
        if self.checkpoint_deadline().is_none_or(|due| now < due) {
            return;
        }
        let cold = self.checkpoint.cold;
        self.checkpoint.cold = self.window.last();
        self.checkpoint.due = now + self.config.checkpoint_period;
        if self.intent.clearable(cold) {
            let is_hasty =
                active(Mutant::RecentDirtyRegionsCleared) || active(Mutant::ClearDirtyRegionsEarly);
            let upto = if is_hasty { self.window.last() } else { cold };
            self.checkpoint.step = CheckpointStep::Local { upto: Some(upto) };
            out.push(SourceAction::SyncAll);
        }
    }

    pub(super) fn checkpoint_synced(
        &mut self,
        now: Instant,
        ok: bool,
        out: &mut Out<SourceAction>,
    ) {
        let CheckpointStep::Local { upto } = self.checkpoint.step else { return };
        self.checkpoint.step = match upto {
            Some(upto) if ok => CheckpointStep::Target { upto },
            _ => CheckpointStep::Idle,
        };
        self.checkpoint.due = now + self.config.checkpoint_period;
        self.checkpoint_acknowledged(out);
    }

    /// Clears marks once the target's disk has what the local disk has.
    pub(super) fn checkpoint_acknowledged(&mut self, out: &mut Out<SourceAction>) {
        let CheckpointStep::Target { upto } = self.checkpoint.step else { return };
        if self.window.durable() < upto && !active(Mutant::ClearDirtyRegionsEarly) {
            return;
        }
        self.checkpoint.step = CheckpointStep::Idle;
        let dirty_regions = self.intent.clear(upto, &self.held_dirty_regions());
        if !dirty_regions.is_empty() {
            out.push(SourceAction::ClearDirtyRegions { dirty_regions });
        }
    }
}
