//! What an initiator asks of the disks of a module, and the limits of it.

use super::BlockBuffer;

/// Sectors of the virtual disks. With smaller ones, an unbuffered image on a 4Kn disk would have to
/// be read before it is written.
pub const BLOCK_BYTES: usize = 4096;
/// Longest read or write: the default `MaxTransferLength` of Windows' initiator.
pub const TRANSFER_BYTES_MAX: usize = 256 << 10;
/// Longest [`BlockOperation::Zero`]: a change carries few marks.
pub const ZERO_BYTES_MAX: u32 = 8 << 20;
/// Requests that are open at once.
pub const REQUESTS_MAX: usize = 32;
/// Disks of one module.
pub const DISKS_MAX: usize = 16;

/// Whole blocks of one disk, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskExtent {
    pub disk: u8,
    pub offset: u64,
    pub len: u32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockOperation {
    Read,
    Write,
    /// A write that is safe when it completes (FUA).
    WriteThrough,
    /// Frees blocks, which then read as zeros.
    Zero,
    /// Makes all completed changes of the disk safe. Offset and length are not used.
    Flush,
}

#[derive(Debug, Clone)]
pub struct BlockRequest {
    /// Below [`REQUESTS_MAX`], and free again when the request is completed.
    pub tag: u32,
    pub operation: BlockOperation,
    /// Within the disk, and empty only in a flush.
    pub extent: DiskExtent,
    /// Begins with the bytes to write, or takes those read. Comes back with the completion.
    pub buffer: BlockBuffer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockFault {
    /// The file system of the image is full.
    NoRoom,
    /// The disk beneath failed.
    Failed,
    /// This node must not serve any more; trying again is useless.
    Fenced,
}

impl DiskExtent {
    pub const fn end(self) -> u64 {
        self.offset.saturating_add(self.len as u64)
    }

    pub(super) const fn overlaps(self, other: Self) -> bool {
        self.disk == other.disk && self.offset < other.end() && other.offset < self.end()
    }
}
