//! What replicated directories ask of Windows beyond plain files.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::Result;
use havre_runtime::volume::block::DiskAccess;

/// A disk that the initiator has found at one of our targets.
#[derive(Debug, Clone)]
pub(crate) struct SessionDisk {
    pub(crate) lun: u8,
    /// Names this disk for good, whereas Windows gives its number to the next one that comes.
    pub(crate) device: PathBuf,
}

/// The one partition with a file system on a disk.
#[derive(Debug, Clone)]
pub(crate) struct DiskPartition {
    /// `\\?\Volume{GUID}`.
    pub(crate) volume: String,
    /// Bytes from the beginning of the disk.
    pub(crate) end: u64,
}

/// Each call may block for as long as the initiator holds requests.
pub(crate) trait DiskHost: Send + Sync {
    /// How long devices get to come and go.
    fn grace_period(&self) -> Duration;

    /// Also while the session has lost its connection. An error: the initiator cannot be used.
    fn is_logged_in(&self, target: &str) -> Result<bool>;
    fn log_in(&self, access: &DiskAccess) -> Result<()>;
    /// Is refused while a disk is in use. Without a session it does nothing.
    fn log_out(&self, target: &str) -> Result<()>;
    /// They appear some time after the login.
    fn disks(&self, target: &str) -> Result<Vec<SessionDisk>>;

    fn set_online(&self, disk: &SessionDisk) -> Result<()>;
    fn set_offline(&self, disk: &SessionDisk) -> Result<()>;
    /// It appears some time after the disk is online.
    fn partition(&self, disk: &SessionDisk) -> Result<Option<DiskPartition>>;
    /// Refuses a disk that has another serial number, or a partition table.
    fn format(&self, disk: &SessionDisk, serial: &str) -> Result<()>;
    /// Lets partition and file system fill the disk.
    fn extend(&self, disk: &SessionDisk, serial: &str) -> Result<()>;

    /// Flushes what is mounted there, if anything is. Works without the initiator's service.
    fn flush(&self, at: &Path) -> Result<()>;
    /// Open files become invalid.
    fn dismount(&self, partition: &DiskPartition) -> Result<()>;
    /// Makes the folder `at`. Does nothing if the partition is mounted there.
    fn mount(&self, partition: &DiskPartition, at: &Path) -> Result<()>;
    /// Removes the folder `at`, if it is there.
    fn unmount(&self, at: &Path) -> Result<()>;

    /// Makes a junction, whose target need not exist.
    fn link(&self, dir: &Path, to: &Path) -> Result<()>;
    fn link_of(&self, dir: &Path) -> Option<PathBuf>;
}
