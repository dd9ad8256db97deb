//! The requests that an iSCSI initiator makes to a module's virtual disks, and their limits.

use super::BlockBuffer;

/// The sector size of the virtual disks. Smaller sectors would be slow on a physical disk with 4
/// KiB sectors (4Kn), because an unbuffered write would have to read the sector first.
pub const BLOCK_BYTES: usize = 4096;
/// The size of the longest read or write. It equals the default `MaxTransferLength` of the Windows
/// initiator.
pub const TRANSFER_BYTES_MAX: usize = 256 << 10;
/// The size of the longest [`BlockOperation::Zero`]. It is limited because one change can make only
/// a few regions dirty.
pub const ZERO_BYTES_MAX: u32 = 8 << 20;
/// The maximum number of requests that are in progress at the same time.
pub const REQUESTS_MAX: usize = 32;
/// The maximum number of disks in one module.
pub const DISKS_MAX: usize = 16;

/// A range of whole blocks on one disk. The offset and the length are in bytes.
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
    /// A write that completes only when its data is safe (Force Unit Access, FUA).
    WriteThrough,
    /// Frees blocks, which then read as zeros.
    Zero,
    /// Makes all completed changes to the disk safe. The extent's offset and length are not used.
    Flush,
}

#[derive(Debug, Clone)]
pub struct BlockRequest {
    /// Identifies the request, and is less than [`REQUESTS_MAX`]. The tag can be reused when the
    /// request has completed.
    pub tag: u32,
    pub operation: BlockOperation,
    /// The blocks to access. The extent lies within the disk, and is empty only for a flush.
    pub extent: DiskExtent,
    /// Holds the bytes to write, or receives the bytes that are read. The data begins at the start
    /// of the buffer. The caller gets the buffer back when the request completes.
    pub buffer: BlockBuffer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BlockFault {
    /// The file system that holds the image is full.
    NoRoom,
    /// The physical disk that holds the image has failed.
    Failed,
    /// This node is fenced and must not serve requests any more, so a retry cannot succeed.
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
