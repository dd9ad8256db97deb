//! Checkpoints, which decide when dirty regions may be cleared.
//!
//! A dirty region is cleared when all its data are durable on both disks. The local data become
//! durable through an infrequent sync of the whole copy. The target reports in an acknowledgement
//! that its data are durable.
//!
//! A region stays dirty for at least one checkpoint period after its last change. The delay
//! protects against a restore from a backup. The copy has an *edition*, a counter that is stored
//! with the data and advances during the delay. A backup from before the change therefore has an
//! older edition, which reveals the restore.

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
    /// The position that the stream had reached one period ago. If a region's last change precedes
    /// this position, the region has been idle for a whole period and may be cleared.
    cold: Seq,
}

#[derive(Debug, Clone, Copy)]
enum CheckpointStep {
    Idle,
    /// The local disk is syncing. `upto` is `None` if the checkpoint was abandoned. In that case
    /// nothing may be cleared after the sync.
    Local {
        upto: Option<Seq>,
    },
    /// The local disk has synced, but the target has not yet.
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

    /// Makes a checkpoint due immediately. It covers the regions that were last changed at or
    /// before `upto`.
    pub(super) const fn hurry(&mut self, now: Instant, upto: Seq) {
        (self.due, self.cold) = (now, upto);
    }

    /// Abandons the checkpoint in progress. The shipped data were discarded, so the target may not
    /// have them and no region may be cleared.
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

    /// Clears the checkpoint's regions if their data are now also durable on the target.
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
