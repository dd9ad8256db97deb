//! Shuts down a source. The kernel's cached writes are written back before the state machine
//! closes.

use havre_core::replication::source::SourceInput;
use havre_replication::driver::SourceDriver as _;

use super::{SourceDataPath, SourceReport};
use crate::fuse::FuseSession;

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

    pub(super) fn close(&mut self) {
        if let Some((op, command)) = self.closing.take() {
            self.settle_times();
            self.input(SourceInput::Command { op, command });
        }
    }
}
