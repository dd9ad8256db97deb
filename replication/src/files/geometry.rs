//! The units in which files are marked as dirty, compared and sent. Both nodes must use the same
//! sizes.

use std::ops::Range;

use havre_core::replication::item::{BLOCK_BYTES, REGION_BYTES};

/// The maximum number of pages in a region.
pub(super) const PAGES_MAX: u64 = 1_024;

/// The sizes into which files are divided. Servers use the default. The simulator uses sizes of a
/// few bytes, so that files with many regions are cheap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileGeometry {
    /// The number of bytes that one dirty region covers.
    pub region_bytes: u64,
    /// The number of bytes that one digest covers. A region consists of a whole number of blocks.
    pub block_bytes: u64,
}

impl Default for FileGeometry {
    fn default() -> Self {
        Self::SERVER
    }
}

impl FileGeometry {
    pub const SERVER: Self = Self { region_bytes: REGION_BYTES, block_bytes: BLOCK_BYTES };

    /// Returns the size of one write step of a resync. It is small enough for the data to stay in
    /// the CPU's second-level cache while it is being sent.
    pub const fn payload_bytes(self) -> u64 {
        4 * self.block_bytes
    }

    /// Returns the size of a page, which is the unit in which changes within a region are tracked.
    pub(super) const fn page_bytes(self) -> u64 {
        self.region_bytes.div_ceil(PAGES_MAX)
    }

    /// Returns the byte range of region `index` in a file of the given size.
    pub(super) fn region(self, index: u32, size: u64) -> Range<u64> {
        let start = u64::from(index) * self.region_bytes;
        start..(start + self.region_bytes).min(size).max(start)
    }

    /// Returns the number of regions in a file of the given size.
    pub(super) fn regions(self, size: u64) -> u32 {
        u32::try_from(size.div_ceil(self.region_bytes)).unwrap_or(u32::MAX)
    }
}
