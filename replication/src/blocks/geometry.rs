//! Divides a virtual disk into regions, and a region into pieces.
//!
//! A region is the unit that is marked as dirty. A piece is the unit that a resync compares and
//! copies.

use havre_core::replication::intent::{DirtyRegionId, DirtyRegionSet};

use super::{BLOCK_BYTES, DiskExtent, TRANSFER_BYTES_MAX, buffer::is_zero};

/// The size of a region. A disk image has one dirty bit for each region.
pub const REGION_BYTES: u64 = 4 << 20;
/// The length of a piece's digest. The digest is the beginning of the piece's BLAKE3 hash, or all
/// zeros if the piece contains only zeros.
pub(super) const DIGEST_BYTES: usize = 16;
/// The number of low bits in a [`DirtyRegionId`] that hold the region number. The higher bits hold
/// the disk number.
const REGION_BITS: u32 = 32;

/// The sizes into which a disk is divided, in bytes. The simulator uses tiny sizes, so that a disk
/// of a few blocks has many regions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct BlockGeometry {
    pub block_bytes: usize,
    pub region_bytes: u64,
    /// The size of a piece. A region has at most 64 pieces, so that a set of pieces fits in a
    /// `u64`.
    pub piece_bytes: usize,
    /// The size of the longest read or write. It is a multiple of `piece_bytes`.
    pub transfer_bytes: usize,
}

/// The properties that both copies of a disk have in common.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DiskShape {
    pub size: u64,
    /// A random number that is chosen when the disk is created. An empty image on the secondary
    /// adopts the origin of the primary's image.
    pub origin: u64,
}

impl BlockGeometry {
    /// The sizes that servers use. They are part of the stream format and of the image format
    /// `havre-disk 1`.
    pub const SERVER: Self = Self {
        block_bytes: BLOCK_BYTES,
        region_bytes: REGION_BYTES,
        piece_bytes: (REGION_BYTES / u64::BITS as u64) as usize,
        transfer_bytes: TRANSFER_BYTES_MAX,
    };

    /// Returns the total size of the digests of one region.
    pub const fn digests_bytes(self) -> usize {
        (self.region_bytes as usize).div_ceil(self.piece_bytes) * DIGEST_BYTES
    }

    /// Returns the size of a buffer. A buffer must hold either one transfer or the digests of both
    /// copies of a region.
    pub(super) fn buffer_bytes(self) -> usize {
        self.transfer_bytes.max(2 * self.digests_bytes())
    }

    /// Writes the digests of `bytes` into `digests`. `offset` is the position of `bytes` within
    /// their region.
    pub fn digest(self, bytes: &[u8], offset: u64, digests: &mut [u8]) {
        let digests = digests.chunks_mut(DIGEST_BYTES).skip(offset as usize / self.piece_bytes);
        for (piece, digest) in bytes.chunks(self.piece_bytes).zip(digests) {
            if !is_zero(piece) {
                digest.copy_from_slice(&blake3::hash(piece).as_bytes()[..DIGEST_BYTES]);
            }
        }
    }

    /// Returns the pieces that differ, as a bit set. `digests` holds this node's digests of a
    /// region, followed by the source's.
    pub fn differing(self, digests: &[u8]) -> u64 {
        let (own, others) = digests.split_at(self.digests_bytes());
        let pairs = own.chunks(DIGEST_BYTES).zip(others.chunks(DIGEST_BYTES)).zip(0..);
        pairs.map(|((own, other), piece)| u64::from(own != other) << piece).sum()
    }

    /// Returns the region that contains the first byte of `extent`.
    pub const fn dirty_region_at(self, extent: DiskExtent) -> DirtyRegionId {
        dirty_region_of(extent.disk, extent.offset / self.region_bytes)
    }

    pub(super) fn dirty_regions(self, extent: DiskExtent) -> DirtyRegionSet {
        let count = extent.end().div_ceil(self.region_bytes) - extent.offset / self.region_bytes;
        let first = self.dirty_region_at(extent);
        DirtyRegionSet::of(&[0, 1, 2].map(|next| DirtyRegionId(first.0 + next))[..count as usize])
    }

    /// Returns the pieces of `region` that `extent` overlaps, as a bit set.
    pub(super) fn pieces(self, region: DiskExtent, extent: DiskExtent) -> u64 {
        let first = extent.offset.saturating_sub(region.offset) / self.piece_bytes as u64;
        let end = extent.end().min(region.end()) - region.offset;
        (first..end.div_ceil(self.piece_bytes as u64)).fold(0, |set, piece| set | 1 << piece)
    }
}

pub const fn dirty_region_of(disk: u8, region: u64) -> DirtyRegionId {
    DirtyRegionId((disk as u64) << REGION_BITS | region)
}

/// Returns the disk number and the region number of a dirty region.
pub const fn place_of(dirty_region: DirtyRegionId) -> (u8, u64) {
    ((dirty_region.0 >> REGION_BITS) as u8, dirty_region.0 & ((1 << REGION_BITS) - 1))
}

/// The information about a module's disks that is available without waiting for disk I/O.
pub trait BlockDisks {
    fn geometry(&self) -> BlockGeometry;
    /// Returns the size and origin of a disk, or `None` if there is no disk with this number.
    fn shape(&self, disk: u8) -> Option<DiskShape>;
    /// Returns whether the whole extent is known to be a hole (unallocated space that reads as
    /// zeros).
    fn is_hole(&self, extent: DiskExtent) -> bool;
    /// Returns the dirty regions. The result reflects only the jobs that have ended.
    fn dirty_regions(&self) -> Vec<DirtyRegionId>;

    fn size(&self, disk: u8) -> u64 {
        self.shape(disk).map_or(0, |shape| shape.size)
    }

    fn regions(&self, disk: u8) -> u64 {
        self.size(disk).div_ceil(self.geometry().region_bytes)
    }

    /// Returns the extent that a dirty region covers. The last region of a disk may be shorter than
    /// the others.
    fn extent_of(&self, dirty_region: DirtyRegionId) -> DiskExtent {
        let ((disk, region), bytes) = (place_of(dirty_region), self.geometry().region_bytes);
        let offset = region * bytes;
        DiskExtent { disk, offset, len: (self.size(disk) - offset).min(bytes) as u32 }
    }
}
