//! Tells a file from its copies and snapshots, so that a restored copy of the data is recognised
//! even if its label is up to date.

use std::{fs::File, io, os::unix::fs::MetadataExt as _, time::UNIX_EPOCH};

use super::volume::handles::KernelHandle;

/// Where and when a file was created. None of the fields changes at a reboot or a rename.
pub(super) struct FileOrigin {
    /// A copy may get the same inode number, if the original was deleted first.
    pub(super) inode: u64,
    /// The creation time, or 0 if the file system does not store it.
    pub(super) birth_ns: u64,
    /// The Btrfs subvolume, or 0 on other file systems. A snapshot differs only in this field.
    subvolume: u64,
}

impl FileOrigin {
    pub(super) fn of(file: &File) -> io::Result<Self> {
        let about = file.metadata()?;
        let born = about.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        let subvolume = KernelHandle::of(file).ok().and_then(|it| it.btrfs_subvolume());
        Ok(Self {
            inode: about.ino(),
            birth_ns: born.unwrap_or_default().as_nanos() as u64,
            subvolume: subvolume.unwrap_or(0),
        })
    }

    /// Combines the fields into one number.
    pub(super) const fn id(&self) -> u64 {
        self.inode ^ self.birth_ns ^ self.subvolume.rotate_left(32)
    }
}
