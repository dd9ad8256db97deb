//! Shuts down a source. The kernel's cached writes are written back before the state machine
//! closes.

use havre_core::{effect::VolumeEvent, replication::source::SourceInput};
use havre_replication::driver::SourceDriver as _;

use super::{SourceDataPath, SourceReport};
use crate::fuse::FuseSession;

const NAMED_FILES_MAX: usize = 20;

impl SourceDataPath {
    /// Starts writing back the kernel's cached changes on a helper thread, while this thread
    /// continues to serve the resulting requests.
    pub(super) fn write_back(&mut self) {
        let kept = self.sessions.iter_mut().map(FuseSession::end_writing);
        let kept: Vec<_> = self.directories.iter().cloned().zip(kept).collect();
        self.syncer.run(move |results| {
            for (directory, kept) in kept {
                if let Err(error) = kept.collect() {
                    tracing::warn!(
                        directory = %directory.display(),
                        %error,
                        "cache write-back failed"
                    );
                }
            }
            // The data path's loop may have exited.
            let _ = results.send(SourceReport::WrittenBack);
        });
    }

    pub(super) fn written_back(&mut self) {
        self.is_written_back = true;
        if self.state.machine.ships_refused_writes() {
            self.sessions.iter_mut().for_each(FuseSession::leave_unwritten_to_peer);
            self.warn_of_unwritten(
                "has unsynced changes that the full disk refused; they are sent to the secondary, \
                 and are kept if it takes over",
            );
        }
        self.sessions.iter_mut().for_each(FuseSession::retry_unwritten);
    }

    /// Closes the state machine if nothing is left to write. Returns whether it has done so.
    pub(super) fn close(&mut self) -> bool {
        if !self.is_written_back || self.sessions.iter().any(FuseSession::is_retrying) {
            return false;
        }
        self.is_written_back = false;
        let Some((op, command)) = self.closing.take() else { return false };
        self.warn_of_unwritten(
            "has lost changes that were never synced, because the disk is still full",
        );
        self.settle_times();
        self.input(SourceInput::Command { op, command });
        true
    }

    fn warn_of_unwritten(&mut self, fate: &str) {
        let files = Vec::from_iter(self.sessions.iter_mut().flat_map(FuseSession::unwritten_files));
        for (path, number) in files.iter().zip(1..=NAMED_FILES_MAX) {
            let text = format!("{} {fate} (file {number} of {})", path.display(), files.len());
            self.state.reports.events.push(VolumeEvent::Warning(text));
        }
    }
}
