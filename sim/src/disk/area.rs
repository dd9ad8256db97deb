//! Stores one value per disk block. Block numbers form two dense ranges: the data start at 0, and
//! the write-intent log starts at 2^32.

use super::BlockNumber;

/// The first block number of the second range.
const SECOND: BlockNumber = 1 << 32;
/// The maximum number of blocks in one range.
const BLOCKS_MAX: u64 = 1 << 20;

/// A value for each block. A block that was never set has the default value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Area<T> {
    areas: [Vec<T>; 2],
}

impl<T> Default for Area<T> {
    fn default() -> Self {
        Self { areas: [Vec::new(), Vec::new()] }
    }
}

const fn place(block: BlockNumber) -> (usize, u64) {
    if block >= SECOND { (1, block - SECOND) } else { (0, block) }
}

impl<T: Copy + Default> Area<T> {
    pub(super) fn get(&self, block: BlockNumber) -> T {
        let (area, index) = place(block);
        self.areas[area].get(index as usize).copied().unwrap_or_default()
    }

    /// Returns a mutable reference to the value of a block, and grows the range if necessary.
    pub(super) fn at(&mut self, block: BlockNumber) -> &mut T {
        let (area, index) = place(block);
        assert!(index < BLOCKS_MAX, "a simulated disk has few blocks");
        let area = &mut self.areas[area];
        if area.len() <= index as usize {
            area.resize(index as usize + 1, T::default());
        }
        &mut area[index as usize]
    }

    /// Returns the values of the first range, up to the highest block that was set.
    pub(super) fn first(&self) -> &[T] {
        &self.areas[0]
    }

    pub(super) fn second(&self) -> &[T] {
        &self.areas[1]
    }

    pub(super) fn replace_first(&mut self, values: Vec<T>) {
        self.areas[0] = values;
    }

    /// Resets every block to the default value.
    pub(super) fn clear(&mut self) {
        self.areas.iter_mut().for_each(Vec::clear);
    }
}
