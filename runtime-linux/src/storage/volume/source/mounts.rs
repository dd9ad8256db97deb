//! Detects when another process unmounts, aborts or remounts the mounts of a source, and when
//! their descriptor store exits.

use std::{ops::RangeInclusive, path::Path, time::Duration};

use havre_core::{effect::VolumeEvent, time::Instant};

use super::SourceDataPath;
use crate::{
    fuse,
    storage::volume::{mounting, target::duty, ways},
};

/// The interval between two checks that the descriptor store keeps the mounts. It doubles after
/// each failed attempt to hand them over, because such an attempt can pause the application.
const STORE_CHECK_PERIOD: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_mins(10);

/// The time of the next check of the descriptor store, and the pause before it.
#[derive(Debug, Default)]
pub(super) struct StoreCheck {
    next: Instant,
    pause: Duration,
}

impl SourceDataPath {
    /// Replaces a descriptor store that has exited, so that the next restart of the daemon is only
    /// a pause. The probes of the data path bring this call about on an idle source too.
    pub(super) fn check_descriptor_store(&mut self, now: Instant) {
        let is_needed = self.closing.is_none() && self.settings.descriptor_store.is_some();
        if now < self.store_check.next || !is_needed {
            return;
        }
        let mut has_failed = false;
        for (session, directory) in self.sessions.iter_mut().zip(&self.directories) {
            // The store also lets go of a mount that the watchdog has aborted.
            if !has_failed && session.has_lost_keeper() && !session.has_ended() {
                tracing::warn!("no descriptor store keeps a mount, so it is handed over again");
                mounting::hold(&self.settings, directory, session);
                has_failed = session.has_lost_keeper();
            }
        }
        let pause = if has_failed { self.store_check.pause * 2 } else { Duration::ZERO };
        let pause = pause.clamp(*STORE_CHECK_PERIOD.start(), *STORE_CHECK_PERIOD.end());
        self.store_check = StoreCheck { next: now + pause, pause };
    }

    /// Checks that each directory is still mounted and writable. After `umount --lazy`, open files
    /// are still served, but new files are created in the backing directory.
    pub(in crate::storage::volume) fn check_mounts(&mut self) {
        for index in 0..self.sessions.len() {
            // A read of the mount table may skip a line during an unmount, so check twice.
            if !self.gone.contains(&index) && self.is_unmounted(index) && self.is_unmounted(index) {
                self.mount_ended(index);
            } else if !self.gone.contains(&index) && self.is_read_only(index) {
                self.gone.push(index);
                let place = self.directories[index].display();
                let error = format!("the mount over {place} was made read-only by another process");
                self.state.reports.events.push(VolumeEvent::Failed { error });
            }
        }
        self.follow_memory_mounts();
    }

    fn is_read_only(&self, index: usize) -> bool {
        let at = fuse::resolved(&self.directories[index]);
        let mounts = ways::mounts(Path::new("/proc/self")).unwrap_or_default();
        let ours = mounts.iter().find(|it| it.point == at && fuse::is_replicated(&it.kind));
        ours.is_some_and(|ours| ours.read_only || !ours.is_writable_inside)
    }

    pub(super) fn is_unmounted(&self, index: usize) -> bool {
        let mounts = fuse::mounts_at(&self.directories[index]);
        mounts.is_ok_and(|mounts| mounts.iter().all(|mounted| !fuse::is_replicated(&mounted.kind)))
    }

    /// Reports a failure, because another process has unmounted or aborted a mount.
    pub(super) fn mount_ended(&mut self, index: usize) {
        if self.is_unmounted(index) {
            return self.directory_lost(index);
        }
        self.gone.push(index);
        let place = self.directories[index].display();
        let error =
            format!("the mount over {place} was aborted by fencing, another process or the kernel");
        self.state.reports.events.push(VolumeEvent::Failed { error });
    }

    /// Reports a failure, because writes to the directory's path no longer pass through the mount.
    pub(super) fn directory_lost(&mut self, index: usize) {
        if self.gone.contains(&index) {
            return;
        }
        self.gone.push(index);
        duty::record_unmount(&self.settings, &self.directories[index], &mut self.files.dirty);
        let error = format!(
            "{} was unmounted, moved or hidden by another mount while it was replicated: do not \
             change the directory's path or mount while the module runs",
            self.directories[index].display()
        );
        self.state.reports.events.push(VolumeEvent::Failed { error });
    }
}
