//! What a block volume asks of the operating system.

use std::{io, path::Path};

/// Opens a file that exists, for this process alone: [`io::ErrorKind::ResourceBusy`] if another
/// has it.
pub type ImageOpener = fn(&Path) -> io::Result<Box<dyn ImageFile>>;

/// A file with holes that is read and written past the system's cache, by several threads at once.
///
/// Offsets, lengths and the addresses of buffers are multiples of [`super::BLOCK_BYTES`].
pub trait ImageFile: Send + Sync {
    /// Fills the whole buffer.
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;

    /// Writes all bytes; after an error, any part of them.
    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()>;

    /// Makes a hole. [`io::ErrorKind::Unsupported`]: the caller writes zeros.
    fn punch(&self, offset: u64, len: u64) -> io::Result<()>;

    /// Whether the stretch is surely one hole.
    fn is_hole(&self, offset: u64, len: u64) -> bool;

    /// Makes all completed changes durable, holes and length included.
    fn flush(&self) -> io::Result<()>;

    fn bytes(&self) -> io::Result<u64>;

    /// Adds a hole at the end.
    fn extend_to(&self, bytes: u64) -> io::Result<()>;

    /// Whether the path still leads to it. Windows lets nobody remove a file that is open.
    fn is_at(&self, _path: &Path) -> bool {
        true
    }

    /// A number that outlives reboots and renames, and that a copy of the file does not have.
    fn identity(&self) -> io::Result<u64>;
}
