//! How disks are divided into regions, which are dirty or not, and regions into compared pieces.

use havre_core::replication::intent::{DirtyRegionId, DirtyRegionSet};

use super::{BLOCK_BYTES, DiskExtent, TRANSFER_BYTES_MAX, buffer::is_zero};

/// What one dirty bit of an image covers.
pub const REGION_BYTES: u64 = 4 << 20;
/// The beginning of a piece's BLAKE3; zeros for a piece of zeros.
pub(super) const DIGEST_BYTES: usize = 16;
/// Bits of a mark that number the region; the disk is above them.
const REGION_BITS: u32 = 32;

/// Sizes in bytes. Those of the simulator are tiny, so that few blocks make many regions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockGeometry {
    pub block_bytes: usize,
    pub region_bytes: u64,
    /// A region has at most 64 pieces, so that a set of them is one number.
    pub piece_bytes: usize,
    /// Of the longest read or write: a multiple of a piece.
    pub transfer_bytes: usize,
}

/// What both copies of a disk have in common.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskShape {
    pub size: u64,
    /// Drawn when the disk is made; a secondary's empty image takes its primary's.
    pub origin: u64,
}

impl BlockGeometry {
    /// Part of the stream's format and of `havre-disk 1`.
    pub const SERVER: Self = Self {
        block_bytes: BLOCK_BYTES,
        region_bytes: REGION_BYTES,
        piece_bytes: (REGION_BYTES / u64::BITS as u64) as usize,
        transfer_bytes: TRANSFER_BYTES_MAX,
    };

    /// Of the digests of one region.
    pub const fn digests_bytes(self) -> usize {
        (self.region_bytes as usize).div_ceil(self.piece_bytes) * DIGEST_BYTES
    }

    /// A buffer holds one transfer, or the digests of both copies of a region.
    pub(super) fn buffer_bytes(self) -> usize {
        self.transfer_bytes.max(2 * self.digests_bytes())
    }

    /// Writes the digests of `bytes`, which begin `offset` bytes into their region.
    pub fn digest(self, bytes: &[u8], offset: u64, digests: &mut [u8]) {
        let digests = digests.chunks_mut(DIGEST_BYTES).skip(offset as usize / self.piece_bytes);
        for (piece, digest) in bytes.chunks(self.piece_bytes).zip(digests) {
            if !is_zero(piece) {
                digest.copy_from_slice(&blake3::hash(piece).as_bytes()[..DIGEST_BYTES]);
            }
        }
    }

    /// The region of the extent's first byte.
    pub const fn mark_at(self, extent: DiskExtent) -> DirtyRegionId {
        dirty_region_of(extent.disk, extent.offset / self.region_bytes)
    }

    pub(super) fn dirty_regions(self, extent: DiskExtent) -> DirtyRegionSet {
        let count = extent.end().div_ceil(self.region_bytes) - extent.offset / self.region_bytes;
        let first = self.mark_at(extent);
        DirtyRegionSet::of(&[0, 1, 2].map(|next| DirtyRegionId(first.0 + next))[..count as usize])
    }

    /// The pieces of `region` that `extent` touches.
    pub(super) fn pieces(self, region: DiskExtent, extent: DiskExtent) -> u64 {
        let first = extent.offset.saturating_sub(region.offset) / self.piece_bytes as u64;
        let end = extent.end().min(region.end()) - region.offset;
        (first..end.div_ceil(self.piece_bytes as u64)).fold(0, |set, piece| set | 1 << piece)
    }
}

pub const fn dirty_region_of(disk: u8, region: u64) -> DirtyRegionId {
    DirtyRegionId((disk as u64) << REGION_BITS | region)
}

/// The disk and the region of a mark.
pub const fn place_of(dirty_region: DirtyRegionId) -> (u8, u64) {
    ((dirty_region.0 >> REGION_BITS) as u8, dirty_region.0 & ((1 << REGION_BITS) - 1))
}

/// What is known of a module's disks without waiting for them.
pub trait BlockDisks {
    fn geometry(&self) -> BlockGeometry;
    /// `None` beyond the last disk.
    fn shape(&self, disk: u8) -> Option<DiskShape>;
    /// Whether the blocks are surely one hole.
    fn is_hole(&self, extent: DiskExtent) -> bool;
    /// The dirty regions, after the jobs that have ended.
    fn dirty_regions(&self) -> Vec<DirtyRegionId>;

    fn size(&self, disk: u8) -> u64 {
        self.shape(disk).map_or(0, |shape| shape.size)
    }

    fn regions(&self, disk: u8) -> u64 {
        self.size(disk).div_ceil(self.geometry().region_bytes)
    }

    /// What a mark covers: less than a region at the end of a disk.
    fn extent_of(&self, dirty_region: DirtyRegionId) -> DiskExtent {
        let ((disk, region), bytes) = (place_of(dirty_region), self.geometry().region_bytes);
        let offset = region * bytes;
        DiskExtent { disk, offset, len: (self.size(disk) - offset).min(bytes) as u32 }
    }
}
