//! Notices when somebody else ends the mounts of a source.

use std::path::Path;

use havre_core::effect::VolumeEvent;

use super::SourceDataPath;
use crate::{
    fuse,
    storage::volume::{target::duty, ways},
};

impl SourceDataPath {
    /// Looks whether each directory is still covered: with `umount --lazy` open files are served
    /// on, and new ones are made beneath.
    pub(in crate::storage::volume) fn look_at_mounts(&mut self) {
        for index in 0..self.sessions.len() {
            // The list may miss a line while others are taken out of it.
            if !self.gone.contains(&index) && self.lies_bare(index) && self.lies_bare(index) {
                self.mount_ended(index);
            } else if !self.gone.contains(&index) && self.is_read_only(index) {
                self.gone.push(index);
                let place = self.directories[index].display();
                let error = format!("the mount over {place} was made read-only by another process");
                self.state.reports.events.push(VolumeEvent::Failed { error });
            }
        }
    }

    fn is_read_only(&self, index: usize) -> bool {
        let at = fuse::resolved(&self.directories[index]);
        let mounts = ways::mounts(Path::new("/proc/self")).unwrap_or_default();
        let ours = mounts.iter().find(|it| it.point == at && fuse::is_replicated(&it.kind));
        ours.is_some_and(|ours| ours.read_only || !ours.is_writable_inside)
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
            duty::lay_bare(&self.settings, &self.directories[index], &mut self.files.dirty);
            format!(
                "{place} was unmounted while it was replicated: leave its mount alone while the \
                 module runs"
            )
        } else {
            format!("the mount over {place} was ended by another process")
        };
        self.state.reports.events.push(VolumeEvent::Failed { error });
    }
}
