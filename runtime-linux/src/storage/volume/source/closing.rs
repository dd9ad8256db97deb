//! The end of a source: what the kernel holds back is written before the machine closes.

use havre_core::replication::source::SourceInput;
use havre_replication::driver::SourceDriver as _;

use super::{SourceDataPath, SourceReport};
use crate::fuse::FuseSession;

impl SourceDataPath {
    /// Before the end: has the kernel write its cached changes back, while requests are still
    /// answered.
    pub(super) fn write_back(&mut self) {
        let kept = self.sessions.iter_mut().map(FuseSession::end_writing);
        let kept: Vec<_> = self.directories.iter().cloned().zip(kept).collect();
        self.syncer.run(move |results| {
            for (directory, kept) in kept {
                if let Err(error) = kept.collect() {
                    tracing::warn!(directory = %directory.display(), %error, "not written back");
                }
            }
            // The loop may have ended.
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
