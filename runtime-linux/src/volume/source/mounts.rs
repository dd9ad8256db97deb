//! Notices when somebody else ends the mounts of a source.

use std::{
    fs::File,
    os::fd::{AsFd as _, BorrowedFd},
};

use havre_core::{effect::VolumeNews, replication::intent::MarkId};

use super::SourceDataPath;
use crate::fuse;

impl SourceDataPath {
    /// To be polled for priority data: then [`look_at_mounts`](Self::look_at_mounts) is due.
    pub(in crate::volume) fn mounts(&self) -> Option<BorrowedFd<'_>> {
        self.mounts.as_ref().map(File::as_fd)
    }

    /// Looks whether each directory is still covered: with `umount --lazy` open files are served
    /// on, and new ones are made beneath.
    pub(in crate::volume) fn look_at_mounts(&mut self) {
        for index in 0..self.sessions.len() {
            // The list may miss a line while others are taken out of it.
            if !self.gone.contains(&index) && self.lies_bare(index) && self.lies_bare(index) {
                self.mount_ended(index);
            }
        }
    }

    fn lies_bare(&self, index: usize) -> bool {
        let mounts = fuse::mounts_at(&self.directories[index]);
        mounts.is_ok_and(|mounts| mounts.iter().all(|mounted| !fuse::is_replicated(&mounted.kind)))
    }

    /// Somebody has taken a mount away, or has aborted it: nothing can be served there any more.
    pub(super) fn mount_ended(&mut self, index: usize) {
        self.gone.push(index);
        let place = self.directories[index].display();
        let error = if self.lies_bare(index) {
            // Nobody can mark what is written there from now on.
            if let Err(error) = self.files.dirty.persist(&[MarkId::EVERYTHING]) {
                tracing::error!(%error, "what may differ cannot be noted");
            }
            format!(
                "{place} was unmounted while it was replicated: leave its mount alone while the \
                 module runs"
            )
        } else {
            format!("the mount over {place} was ended by another process")
        };
        self.state.reports.events.push(VolumeNews::Failed { error });
    }
}
