//! Keeps [`MarkedChanges`](havre_replication::files::history::MarkedChanges) true: every way in
//! which a mark comes to stand for a difference passes here.

use havre_core::replication::{
    intent::{MarkId, MarkSet},
    record::ReplicatedChange,
    source::SourceInput,
};
use havre_replication::files::operation::FileOperation;

use super::SourceDataPath;

impl SourceDataPath {
    /// Before the machine hears of a change with these marks.
    pub(super) fn note_submitted(&mut self, marks: MarkSet) {
        if self.machine.ships() {
            return;
        }
        for mark in marks.as_slice() {
            if let Some(item) = self.table.item(*mark)
                && !self.machine.intent().has(*mark)
            {
                self.copying.changes.begin(*mark, item);
            }
        }
    }

    /// After a change was made or has failed, perhaps halfway.
    pub(super) fn note_applied(&mut self, marks: MarkSet, operation: FileOperation<'_>) {
        use ReplicatedChange::{Link, LinkOpen, Rename};
        if operation
            .changes
            .iter()
            .any(|it| matches!(it, Rename { .. } | Link { .. } | LinkOpen { .. }))
        {
            self.verification.names_moved();
        }
        for mark in marks.as_slice() {
            if !self.machine.ships()
                && let Some(item) = self.table.item(*mark)
            {
                self.copying.changes.applied(*mark, item, operation);
            } else {
                self.copying.changes.forget(*mark);
            }
        }
    }

    /// The target's copy may differ under these marks.
    pub(super) fn note_target_marks(&mut self, marks: &[MarkId]) {
        marks.iter().for_each(|mark| self.copying.changes.forget(*mark));
    }

    /// Something else than the application has changed what lies under these marks.
    pub(super) fn marked(&mut self, marks: Vec<MarkId>, reason: String) {
        marks.iter().for_each(|mark| self.copying.changes.doubt(*mark));
        self.input(SourceInput::Marked { marks, reason });
    }
}
