//! Handles out-of-band writers on a target: processes that write to a backing directory despite the
//! read-only mount over it.

use std::path::{Path, PathBuf};

use havre_core::replication::target::{TargetInput, TargetState};
use havre_replication::driver::TargetDriver as _;

use super::{TargetDataPath, duty};
use crate::storage::volume::{
    out_of_band_writers::{self, ForeignWriterReport},
    readonly,
};

impl TargetDataPath {
    /// Returns `true` if the target must not connect yet. It waits for the scan for offline
    /// changes, and for out-of-band writes to stop. It also waits while the quarantine measures
    /// this copy or needs the administrator's consent.
    pub(super) fn waits(&self) -> bool {
        let connects = self.state.machine.state() == TargetState::Connecting;
        self.offline_scan.is_some()
            || connects && (self.out_of_band_writers.busy() || self.quarantine.holds())
    }

    /// Reports the copy as spoiled if a read-only mount has been removed, because any process can
    /// then write there. The next start makes the directory read-only again.
    pub(in crate::storage::volume) fn check_mounts(&mut self) {
        // A read of the mount table may skip a line during an unmount, so check twice.
        let is_bare = |dir: &&PathBuf| readonly::lacks_cover(dir) && readonly::lacks_cover(dir);
        let mut directories = self.settings.rfs.directories.iter().map(|config| &config.dir);
        if let Some(bare) = directories.find(is_bare).cloned() {
            self.directory_lost(&bare);
        }
    }

    fn directory_lost(&mut self, directory: &Path) {
        let error = format!(
            "{} was unmounted, moved, hidden by another mount or made writable while it was \
             replicated: do not change the directory's path or mount while the module runs",
            directory.display()
        );
        duty::record_unmount(&self.settings, directory, &mut self.files.dirty);
        self.input(TargetInput::Spoiled { error });
    }

    /// Marks out-of-band writes as dirty, and triggers a resync of them.
    pub(super) fn take_out_of_band_writers(&mut self) -> bool {
        let mut active = false;
        for report in self.out_of_band_writers.take_reports() {
            active = true;
            match report {
                ForeignWriterReport::Written { items, reason } => {
                    let dirty_regions: Vec<_> =
                        items.into_iter().map(|item| self.files.dirty.id(item)).collect();
                    if let Err(error) = self.files.dirty.persist(&dirty_regions) {
                        tracing::error!(
                            %error,
                            "cannot record out-of-band writes in the write-intent log"
                        );
                    }
                    self.input(TargetInput::Spoiled { error: reason });
                }
                ForeignWriterReport::Outdated { .. } | ForeignWriterReport::CaughtUp => {}
                ForeignWriterReport::Displaced { number } => {
                    let directory = self.settings.rfs.directories[number].dir.clone();
                    self.directory_lost(&directory);
                }
                ForeignWriterReport::Present { text, busy } => {
                    self.state.reports.events.extend(out_of_band_writers::event(text, busy))
                }
            }
        }
        if self.out_of_band_writers.catch_up_rest().is_none()
            && std::mem::take(&mut self.is_sync_due)
        {
            self.sync_all();
            self.run();
            active = true;
        }
        active
    }
}
