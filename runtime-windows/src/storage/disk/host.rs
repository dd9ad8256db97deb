//! The operations that replicated directories need from Windows, apart from ordinary file access.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use havre_runtime::volume::block::DiskAccess;

/// A disk that the iSCSI initiator has found at one of Havre's targets.
#[derive(Debug, Clone)]
pub(crate) struct SessionDisk {
    pub(crate) lun: u8,
    /// The device path, which identifies this disk permanently. The disk number is unsuitable,
    /// because Windows reuses it for the next disk that appears.
    pub(crate) device: PathBuf,
}

/// The partition that holds the file system. Each disk has only one such partition.
#[derive(Debug, Clone)]
pub(crate) struct DiskPartition {
    /// `\\?\Volume{GUID}`.
    pub(crate) volume: String,
    /// The offset of the partition's end, in bytes from the beginning of the disk.
    pub(crate) end: u64,
}

/// Windows' iSCSI initiator and disk management. Each call may block for as long as the initiator
/// has requests pending.
pub(crate) trait DiskHost: Send + Sync {
    /// Returns how long devices may take to appear or disappear.
    fn grace_period(&self) -> Duration;
    /// Returns the interval at which mounted disks are checked.
    fn watch_period(&self) -> Duration {
        Duration::from_secs(1)
    }

    /// Returns whether a session with the target exists, even if it has lost its connection. Fails
    /// if the initiator cannot be used.
    fn is_logged_in(&self, target: &str) -> Result<bool>;
    fn log_in(&self, access: &DiskAccess) -> Result<()>;
    /// Logs out of the target. Fails while a disk is in use. Does nothing if there is no session.
    fn log_out(&self, target: &str) -> Result<()>;
    /// Returns the target's disks. They appear some time after the login.
    fn disks(&self, target: &str) -> Result<Vec<SessionDisk>>;

    fn set_online(&self, disk: &SessionDisk) -> Result<()>;
    fn set_offline(&self, disk: &SessionDisk) -> Result<()>;
    /// Makes Windows pass flushes on to the disk. Returns `true` if that had been turned off, which
    /// an administrator can do in Device Manager.
    fn restore_flushes(&self, disk: &SessionDisk) -> Result<bool>;
    /// Returns the disk's partition. It appears some time after the disk has gone online.
    fn partition(&self, disk: &SessionDisk) -> Result<Option<DiskPartition>>;
    /// Partitions and formats a disk. Fails if the disk has a different serial number or already
    /// has a partition table.
    fn format(&self, disk: &SessionDisk, serial: &str) -> Result<()>;
    /// Extends the partition and its file system to fill the disk.
    fn extend(&self, disk: &SessionDisk, serial: &str) -> Result<()>;

    /// Flushes the file system that is mounted at `at`, if there is one. This works without the
    /// initiator's service.
    fn flush(&self, at: &Path) -> Result<()>;
    /// Dismounts the file system. Open files on it become invalid.
    fn dismount(&self, partition: &DiskPartition) -> Result<()>;
    /// Creates the folder `at` and mounts the partition there. Does nothing if it is already
    /// mounted there.
    fn mount(&self, partition: &DiskPartition, at: &Path) -> Result<()>;
    /// Removes the mount point `at`, if it exists.
    fn unmount(&self, at: &Path) -> Result<()>;

    /// Creates a junction. Its target does not have to exist.
    fn link(&self, dir: &Path, to: &Path) -> Result<()>;
    fn link_of(&self, dir: &Path) -> Option<PathBuf>;
}
