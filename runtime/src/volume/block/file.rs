//! The file operations that each operating system provides for a block volume.

use std::{io, path::Path};

use havre_core::replication::label::LabelFileId;

/// Opens an existing file for exclusive use by this process. Fails with
/// [`io::ErrorKind::ResourceBusy`] if another process has the file open.
pub type ImageOpener = fn(&Path) -> io::Result<Box<dyn ImageFile>>;

/// A sparse file whose reads and writes bypass the operating system's cache. Several threads use it
/// at the same time.
///
/// Offsets, lengths and buffer addresses are multiples of [`super::BLOCK_BYTES`].
pub trait ImageFile: Send + Sync {
    /// Fills the whole buffer.
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all bytes. After an error, any part of them may have been written.
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Punches a hole. If this fails with [`io::ErrorKind::Unsupported`], the caller writes zeros
    /// instead.
    fn punch(&self, offset: u64, len: u64) -> io::Result<()>;

    /// Returns whether the whole range is known to be a hole.
    fn is_hole(&self, offset: u64, len: u64) -> bool;

    /// Makes all completed changes durable, including holes and the file's length.
    fn flush(&self) -> io::Result<()>;

    fn bytes(&self) -> io::Result<u64>;

    /// Extends the file with a hole.
    fn extend_to(&self, bytes: u64) -> io::Result<()>;

    /// Returns whether `path` still refers to this file. The default suits Windows, where an open
    /// file cannot be removed.
    fn is_at(&self, _path: &Path) -> bool {
        true
    }

    /// Returns the numbers that tell the file from its copies and snapshots.
    fn identity(&self) -> io::Result<LabelFileId>;
}
