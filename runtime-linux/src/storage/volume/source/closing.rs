//! Shuts down a source. The kernel's cached writes are written back before the state machine
//! closes.

use std::time::Duration;

use havre_core::{
    effect::VolumeEvent,
    replication::{source::SourceInput, stream::ToTarget},
    time::Instant,
};
use havre_replication::driver::{SourceDriver as _, SourceLink as _};

use super::{SourceDataPath, SourceReport};
use crate::{daemon::clock, fuse::FuseSession};

const NAMED_FILES_MAX: usize = 20;
/// How long to wait for the target to report its free space.
const ROOM_LIMIT: Duration = Duration::from_secs(5);

/// How far a closing source has come with its cached data.
#[derive(Debug, Clone, Copy)]
pub(super) enum WriteBackStage {
    Unfinished,
    /// The pages that the full disk had refused are tried once more.
    Retrying,
    AskingForRoom {
        until: Instant,
    },
    /// The target gets the remaining pages, if it has room.
    Last,
}

impl WriteBackStage {
    pub(super) const fn deadline(self) -> Option<Instant> {
        if let Self::AskingForRoom { until } = self { Some(until) } else { None }
    }
}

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
        self.write_back = WriteBackStage::Retrying;
        self.sessions.iter_mut().for_each(FuseSession::retry_unwritten);
    }

    fn unwritten_bytes(&self) -> u64 {
        self.sessions.iter().map(FuseSession::unwritten_bytes).sum()
    }

    pub(super) fn use_peer_room(&mut self, free_bytes: u64) {
        let WriteBackStage::AskingForRoom { .. } = self.write_back else { return };
        self.write_back = WriteBackStage::Last;
        let bytes = self.unwritten_bytes();
        if self.state.machine.use_peer_room(bytes, free_bytes) {
            self.warn_of_unwritten(
                "has unsynced changes that the full disk refused; they are sent to the secondary, \
                 and are kept if it takes over",
            );
            self.sessions.iter_mut().for_each(FuseSession::leave_unwritten_to_peer);
        }
    }

    /// Closes the state machine if nothing is left to write. Returns whether it has advanced.
    pub(super) fn close(&mut self) -> bool {
        let can_ask = self.state.machine.can_ask_for_room();
        match self.write_back {
            WriteBackStage::Unfinished => return false,
            _ if self.sessions.iter().any(FuseSession::is_retrying) => return false,
            WriteBackStage::Retrying if can_ask && self.unwritten_bytes() > 0 => {
                self.write_back =
                    WriteBackStage::AskingForRoom { until: clock::now() + ROOM_LIMIT };
                self.send(&ToTarget::RoomWanted);
                return true;
            }
            WriteBackStage::AskingForRoom { until } if can_ask && clock::now() < until => {
                return false;
            }
            _ => self.write_back = WriteBackStage::Unfinished,
        }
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
