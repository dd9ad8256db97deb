//! The sizes in which files are marked, compared and sent. Both nodes must use the same ones.

use std::ops::Range;

use havre_core::replication::item::{BLOCK_BYTES, REGION_BYTES};

/// Pages that a region has at most.
pub(super) const PAGES_MAX: u64 = 1_024;

/// Servers use the default. The simulator uses a few bytes, so that large files are cheap.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileGeometry {
    /// What one dirty region covers.
    pub region_bytes: u64,
    /// What one digest covers; a region is a whole number of blocks.
    pub block_bytes: u64,
}

impl Default for FileGeometry {
    fn default() -> Self {
        Self::SERVER
    }
}

impl FileGeometry {
    pub const SERVER: Self = Self { region_bytes: REGION_BYTES, block_bytes: BLOCK_BYTES };

    /// Bytes of one write step: on its way it should stay in the CPU's second-level cache.
    pub const fn payload_bytes(self) -> u64 {
        4 * self.block_bytes
    }

    /// The unit in which changes of a region are remembered.
    pub(super) const fn page_bytes(self) -> u64 {
        self.region_bytes.div_ceil(PAGES_MAX)
    }

    /// The bytes of a region that a file of this size has.
    pub(super) fn region(self, index: u32, size: u64) -> Range<u64> {
        let start = u64::from(index) * self.region_bytes;
        start..(start + self.region_bytes).min(size).max(start)
    }

    /// How many regions a file of this size has.
    pub(super) fn regions(self, size: u64) -> u32 {
        u32::try_from(size.div_ceil(self.region_bytes)).unwrap_or(u32::MAX)
    }
}
