//! The content of a simulated disk block. A block has eight sectors, and a single number stands for
//! the 512 bytes of each sector.

use havre_core::rng::mix;
use serde::{Deserialize, Serialize};

/// The number of sectors in a block. A disk writes each sector atomically.
pub const SECTORS: usize = 8;

/// A block that stands for 4 KiB of data. The sector value 0 stands for a zero-filled sector.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct Block(pub [u64; SECTORS]);

impl Block {
    /// The size of an encoded block. The data path stores and sends this many bytes instead of 4
    /// KiB.
    pub const BYTES: usize = SECTORS * size_of::<u64>();

    pub fn to_bytes(self) -> [u8; Self::BYTES] {
        self.0.map(u64::to_le_bytes).as_flattened().try_into().expect("the lengths are equal")
    }

    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(std::array::from_fn(|sector| u64::from_le_bytes(bytes.as_chunks().0[sector])))
    }

    /// Returns a block whose sectors all come from the write identified by `tag`.
    pub const fn whole(tag: u64) -> Self {
        Self([tag; SECTORS])
    }

    /// Returns the tag of the write that produced this block, or `None` if the sectors differ.
    pub fn tag(&self) -> Option<u64> {
        let first = self.0[0];
        self.0.iter().all(|sector| *sector == first).then_some(first)
    }

    /// Returns this block after a torn write of `new`, in which only some sectors reach the medium.
    #[must_use]
    pub fn torn_by(self, new: Self, bits: u64) -> Self {
        // The mask is in 1..=254, so at least one sector is new and at least one is old.
        let mask = 1 + bits % 254;
        let mut torn = self;
        for (index, sector) in torn.0.iter_mut().enumerate() {
            if mask >> index & 1 == 1 {
                *sector = new.0[index];
            }
        }
        torn
    }

    /// Returns this block with one sector corrupted.
    #[must_use]
    pub fn rotten(self, which: u64) -> Self {
        let mut spoiled = self;
        let index = (which % SECTORS as u64) as usize;
        spoiled.0[index] = mix(spoiled.0[index] ^ mix(which ^ 0xb17f_1175)) | 1 << 63;
        spoiled
    }
}
