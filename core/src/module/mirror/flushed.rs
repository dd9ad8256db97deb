//! Records that an idle secondary has flushed everything.
//!
//! With `async="second"`, a secondary acknowledges changes that are only in its memory, so it must
//! not take over after a power cut. While the application is idle, that restriction is needless.
//!
//! ```text
//!   NotFlushed --(idle: the target acknowledges only durable changes)--> Consistent
//!       ^------(a change: first this record, then acknowledgements on receipt)---+
//! ```

use super::{FollowingProgress, Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose};
use crate::{
    effect::VolumeRequest,
    generation::CopyState,
    machine::Out,
    module::{record::RecordChange, runner::ModuleKind},
    mutant::{self, Mutant},
};

impl Mirror {
    pub(super) fn target_flushed(&mut self, out: &mut Out<MirrorAction>) {
        use FollowingProgress::{Adopting, Ready};
        if matches!(self.mode, MirrorMode::Secondary { data: Adopting | Ready })
            && !mutant::active(Mutant::IdleStaysNotFlushed)
        {
            self.persist(vec![RecordChange::Settled], MirrorRecordPurpose::Flushed, out);
        }
    }

    pub(super) fn target_receives(&mut self, out: &mut Out<MirrorAction>) {
        if matches!(self.mode, MirrorMode::Secondary { .. } | MirrorMode::Joining) {
            self.persist(vec![RecordChange::NotFlushed], MirrorRecordPurpose::Receiving, out);
        }
    }

    /// Lets the target acknowledge on receipt, unless the record still promises a flushed copy. The
    /// target is safe without this request, only slower.
    pub(super) fn allow_receipts(&mut self, out: &mut Out<MirrorAction>) {
        let copy = self.runner.record_writer.durable().lineage.copy;
        if matches!(self.mode, MirrorMode::Secondary { .. })
            && matches!(copy, CopyState::NotFlushed | CopyState::Inconsistent)
        {
            self.volume(VolumeRequest::AcknowledgeReceipt, out);
        }
    }
}
