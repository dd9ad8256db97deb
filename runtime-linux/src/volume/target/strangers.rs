//! What strangers write to a copy that follows.

use havre_core::replication::target::{TargetInput, TargetState};
use havre_replication::driver::TargetDriver as _;

use super::TargetDataPath;
use crate::volume::strangers::{self, ForeignWriterReport};

impl TargetDataPath {
    /// Whether connecting to the source must wait, because no comparison would last.
    pub(super) fn waits(&self) -> bool {
        let connects = self.state.machine.state() == TargetState::Connecting;
        self.looking.is_some() || connects && (self.strangers.busy() || self.quarantine.holds())
    }

    /// Marks what was written past the cover, and has it compared.
    pub(super) fn take_strangers(&mut self) -> bool {
        let mut active = false;
        while let Some(report) = self.strangers.report() {
            active = true;
            match report {
                ForeignWriterReport::Written { items, reason } => {
                    let marks: Vec<_> =
                        items.into_iter().map(|item| self.files.dirty.id(item)).collect();
                    if let Err(error) = self.files.dirty.persist(&marks) {
                        tracing::error!(%error, "what strangers have written cannot be noted");
                    }
                    self.input(TargetInput::Spoiled { error: reason });
                }
                ForeignWriterReport::Present { text, busy } => {
                    self.state.reports.events.extend(strangers::news(text, busy))
                }
            }
        }
        active
    }
}
