//! What strangers write to a copy that follows.

use std::path::PathBuf;

use havre_core::replication::target::{TargetInput, TargetState};
use havre_replication::driver::TargetDriver as _;

use super::{TargetDataPath, duty};
use crate::storage::volume::{
    out_of_band_writers::{self, ForeignWriterReport},
    readonly,
};

impl TargetDataPath {
    /// Whether connecting to the source must wait, because no comparison would last.
    pub(super) fn waits(&self) -> bool {
        let connects = self.state.machine.state() == TargetState::Connecting;
        self.looking.is_some()
            || connects && (self.out_of_band_writers.busy() || self.quarantine.holds())
    }

    /// Gives the copy up if somebody has taken a read-only cover away, because anybody may write
    /// there from then on. The next start covers the directory again.
    pub(in crate::storage::volume) fn look_at_mounts(&mut self) {
        // The list may miss a line while others are taken out of it.
        let is_bare = |dir: &&PathBuf| readonly::lacks_cover(dir) && readonly::lacks_cover(dir);
        let mut directories = self.settings.rfs.directories.iter().map(|config| &config.dir);
        let Some(bare) = directories.find(is_bare) else { return };
        let error = format!(
            "{} was unmounted or made writable while it was replicated: leave its mount alone \
             while the module runs",
            bare.display()
        );
        duty::lay_bare(&self.settings, bare, &mut self.files.dirty);
        self.input(TargetInput::Spoiled { error });
    }

    /// Marks what was written past the cover, and has it compared.
    pub(super) fn take_out_of_band_writers(&mut self) -> bool {
        let mut active = false;
        while let Some(report) = self.out_of_band_writers.report() {
            active = true;
            match report {
                ForeignWriterReport::Written { items, reason, .. } => {
                    let dirty_regions: Vec<_> =
                        items.into_iter().map(|item| self.files.dirty.id(item)).collect();
                    if let Err(error) = self.files.dirty.persist(&dirty_regions) {
                        tracing::error!(%error, "what strangers have written cannot be noted");
                    }
                    self.input(TargetInput::Spoiled { error: reason });
                }
                ForeignWriterReport::Present { text, busy } => {
                    self.state.reports.events.extend(out_of_band_writers::event(text, busy))
                }
            }
        }
        active
    }
}
