//! Tracks whether a successful sync proves that the written data is on disk.
//!
//! After a failed sync, Linux marks the affected pages as clean. Later syncs then succeed, and
//! reads return the written data, although the disk may never have received it. From then on,
//! reading local data proves nothing. A primary therefore keeps all its dirty regions. On a
//! secondary, a resync rewrites every dirty block instead of comparing it first.
//!
//! The failure is recorded in a file called the note, which outlives the daemon. A note from an
//! earlier boot is ignored, because a reboot empties the page cache.
//!
//! Sources: fsync(2), section "BUGS" on older systems; Linux, Documentation/filesystems/vfs.rst,
//! "Handling errors during writeback".

use std::{
    fs, io,
    os::fd::AsFd,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use havre_replication::files::directories::ReplicatedDirectories;
use rustix::io::Errno;

/// The directory for notes. It is in memory, so that notes are not lost when a disk is full or
/// failing.
const NOTES: &str = "/run/havre";
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Whether one module's data path can trust its syncs. Clones share the same state.
#[derive(Debug, Clone)]
pub struct SyncTrust(Arc<SyncTrustState>);

#[derive(Debug)]
struct SyncTrustState {
    lost: AtomicBool,
    note: PathBuf,
    /// For tests: this many upcoming syncs will report a failure.
    #[cfg(test)]
    failures: std::sync::atomic::AtomicU32,
}

impl SyncTrust {
    /// Loads the trust state of a module's data path for the current boot. `state_dir` and `module`
    /// together identify the data path.
    pub fn of(state_dir: &Path, module: &str) -> Self {
        let digest = blake3::hash(state_dir.as_os_str().as_encoded_bytes()).to_hex();
        let notes = Path::new(NOTES);
        let dir = match fs::create_dir_all(notes) {
            Ok(()) => notes,
            Err(_) => state_dir,
        };
        Self::noted_in(dir.join(format!("{module}-{}.unsynced", &digest[..16])))
    }

    /// Loads the trust state from the file `note`.
    pub fn noted_in(note: PathBuf) -> Self {
        let lost = fs::read(&note).is_ok_and(|noted| boot_id().is_none_or(|boot| boot == noted));
        Self(Arc::new(SyncTrustState {
            lost: AtomicBool::new(lost),
            note,
            #[cfg(test)]
            failures: std::sync::atomic::AtomicU32::new(0),
        }))
    }

    /// Returns `true` if no sync has failed since boot, or if all affected data has been rewritten
    /// since the failure.
    pub fn holds(&self) -> bool {
        !self.0.lost.load(Ordering::Acquire)
    }

    /// Returns the result of a sync unchanged. If the sync failed, records the failure.
    pub fn heed(&self, result: io::Result<()>) -> io::Result<()> {
        let result = self.injected().unwrap_or(result);
        if let Err(error) = &result
            && !was_not_tried(error)
            && !self.0.lost.swap(true, Ordering::AcqRel)
        {
            tracing::error!(
                %error,
                "the disk failed to store written data: the data will be copied again from the \
                 peer",
            );
            if let Err(error) = fs::write(&self.0.note, boot_id().unwrap_or_default()) {
                let note = self.0.note.display();
                tracing::error!(%error, %note, "cannot record the failed sync");
            }
        }
        result
    }

    /// Syncs the whole file system of a replicated directory.
    pub fn sync(&self, root: impl AsFd) -> io::Result<()> {
        self.heed(super::fs::sync_file_system(root.as_fd()).map_err(io::Error::from))
    }

    /// Syncs a file, with `fdatasync` if `data_only` is set and with `fsync` otherwise.
    pub fn sync_file(&self, file: impl AsFd, data_only: bool) -> io::Result<()> {
        let sync = if data_only { rustix::fs::fdatasync } else { rustix::fs::fsync };
        self.heed(sync(file).map_err(io::Error::from))
    }

    /// Syncs the file system of every replicated directory, stopping at the first failure.
    pub fn sync_everything(&self, places: &ReplicatedDirectories) -> io::Result<()> {
        places.roots().try_for_each(|dir| self.sync(super::fs::descriptor(dir)))
    }

    /// Trusts the disk again. After a failed sync, some data may exist only in the cache. Call this
    /// when all such data has been rewritten and synced.
    pub fn restore(&self) {
        if self.0.lost.swap(false, Ordering::AcqRel)
            && let Err(error) = fs::remove_file(&self.0.note)
        {
            let note = self.0.note.display();
            tracing::warn!(
                %error,
                %note,
                "cannot remove the record of a failed sync: the next resync may copy more than \
                 needed"
            );
        }
    }

    #[cfg(not(test))]
    const fn injected(&self) -> Option<io::Result<()>> {
        None
    }

    #[cfg(test)]
    fn injected(&self) -> Option<io::Result<()>> {
        let one_less = |left: u32| left.checked_sub(1);
        let (set, get) = (Ordering::AcqRel, Ordering::Acquire);
        let failed = self.0.failures.try_update(set, get, one_less).is_ok();
        failed.then(|| Err(Errno::IO.into()))
    }

    /// Makes the next `syncs` syncs fail as they would on a broken disk.
    #[cfg(test)]
    pub(super) fn fail_next(&self, syncs: u32) {
        self.0.failures.store(syncs, Ordering::Release);
    }
}

fn boot_id() -> Option<Vec<u8>> {
    fs::read(BOOT_ID).ok()
}

/// Returns whether the error means that there was nothing to write, or that no write was attempted.
fn was_not_tried(error: &io::Error) -> bool {
    let known = Errno::from_io_error(error);
    matches!(known, Some(Errno::INVAL | Errno::BADF | Errno::ROFS | Errno::NOSYS | Errno::INTR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_sync_is_remembered_by_the_next_daemon_and_forgotten_when_all_is_rewritten() {
        let dir = tempfile::tempdir().expect("tempdir");
        let note = dir.path().join("note");
        let trust = SyncTrust::noted_in(note.clone());
        assert!(trust.holds() && trust.heed(Ok(())).is_ok() && trust.holds());
        trust.fail_next(1);
        assert!(trust.heed(Ok(())).is_err());
        assert!(trust.heed(Ok(())).is_ok() && !trust.holds(), "a later success proves nothing");
        let next = SyncTrust::noted_in(note.clone());
        assert!(!next.holds(), "the next daemon knows it");
        next.restore();
        assert!(next.holds() && SyncTrust::noted_in(note).holds());
    }

    #[test]
    fn a_note_from_another_boot_is_ignored() {
        let dir = tempfile::tempdir().expect("tempdir");
        let note = dir.path().join("note");
        fs::write(&note, b"another boot").expect("write");
        assert!(SyncTrust::noted_in(note).holds());
    }

    #[test]
    fn an_unsupported_sync_does_not_lose_trust() {
        let dir = tempfile::tempdir().expect("tempdir");
        let trust = SyncTrust::noted_in(dir.path().join("note"));
        assert!(trust.heed(Err(Errno::INVAL.into())).is_err() && trust.holds());
        assert!(trust.heed(Err(Errno::NOSPC.into())).is_err() && !trust.holds());
    }
}
