//! The image of a virtual disk on Linux: a sparse file, opened with `O_DIRECT` and locked.

use std::{
    fs::{File, TryLockError},
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _},
    path::Path,
};

use havre_core::replication::label::LabelFileId;
use havre_runtime::volume::block::{BlockSystem, ImageFile};
use rustix::{
    fs::{FallocateFlags, SeekFrom},
    io::Errno,
};

use super::{origin::FileOrigin, volume::fs::root_handle};

pub const SYSTEM: BlockSystem = BlockSystem {
    open,
    clock: crate::daemon::clock::now,
    free_bytes,
    open_folder: Some(root_handle),
};

fn free_bytes(folder: &Path) -> Option<u64> {
    havre_runtime::volume::room::usable_bytes(&rustix::fs::statvfs(folder).ok()?)
}

struct DirectFile(File);

fn open(path: &Path) -> io::Result<Box<dyn ImageFile>> {
    let opened = File::options().read(true).write(true).custom_flags(libc::O_DIRECT).open(path);
    let file = opened.map_err(|error| match error.kind() {
        io::ErrorKind::InvalidInput => io::Error::other(
            "its file system does not support O_DIRECT: put it on ext4, XFS or btrfs",
        ),
        _ => error,
    })?;
    match file.try_lock() {
        Ok(()) => Ok(Box::new(DirectFile(file))),
        Err(TryLockError::WouldBlock) => Err(io::ErrorKind::ResourceBusy.into()),
        Err(TryLockError::Error(error)) => Err(error),
    }
}

impl Drop for DirectFile {
    fn drop(&mut self) {
        // Unlock explicitly, because a script that is being forked shares the descriptor and would
        // keep the lock.
        let _ = self.0.unlock();
    }
}

impl ImageFile for DirectFile {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.0.write_all_at(bytes, offset)
    }

    fn punch(&self, offset: u64, len: u64) -> io::Result<()> {
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        Ok(rustix::fs::fallocate(&self.0, flags, offset, len)?)
    }

    fn is_hole(&self, offset: u64, len: u64) -> bool {
        match rustix::fs::seek(&self.0, SeekFrom::Data(offset)) {
            Ok(data) => data >= offset + len,
            Err(error) => error == Errno::NXIO,
        }
    }

    fn flush(&self) -> io::Result<()> {
        self.0.sync_data()
    }

    fn bytes(&self) -> io::Result<u64> {
        Ok(self.0.metadata()?.len())
    }

    fn extend_to(&self, bytes: u64) -> io::Result<()> {
        self.0.set_len(bytes)
    }

    fn is_at(&self, path: &Path) -> bool {
        let inode = |about: std::fs::Metadata| (about.dev(), about.ino());
        path.metadata().map(inode).ok() == self.0.metadata().map(inode).ok()
    }

    fn identity(&self) -> io::Result<LabelFileId> {
        let origin = FileOrigin::of(&self.0)?;
        Ok(LabelFileId { current: origin.id(), released: origin.inode ^ origin.birth_ns })
    }
}
