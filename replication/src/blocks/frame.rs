//! Encodes and decodes block operations. The source (the primary) sends them to the target (the
//! secondary) as elements of the replication stream.
//!
//! The operation is in the element's payload. The element's own fields stay empty, because decoding
//! them would allocate memory. The payload begins with these little-endian fields: kind (u8), disk
//! (u8), length (u32), offset (u64), size of the disk (u64) and origin of the disk (u64). The
//! origin is a random id that both copies of a disk share. After these fields come the data of a
//! write or the digests of a comparison.

use havre_core::replication::{intent::DirtyRegionId, stream::ItemKey};

use super::{BlockGeometry, DiskExtent, DiskShape, ZERO_BYTES_MAX};

pub(super) const HEAD_BYTES: usize = 30;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BlockStep {
    Write,
    Zero,
    /// Asks the target which pieces of a region differ from the digests in the payload.
    Compare(DiskShape),
    /// Asks the target for the next regions that hold data, starting at the given region.
    Survey(DiskShape),
}

impl BlockStep {
    pub(super) fn encode(self, extent: DiskExtent) -> [u8; HEAD_BYTES] {
        let (kind, DiskShape { size, origin }) = match self {
            Self::Write => (b'w', DiskShape::default()),
            Self::Zero => (b'z', DiskShape::default()),
            Self::Compare(shape) => (b'?', shape),
            Self::Survey(shape) => (b's', shape),
        };
        let mut head = [0; HEAD_BYTES];
        head[..2].copy_from_slice(&[kind, extent.disk]);
        head[2..6].copy_from_slice(&extent.len.to_le_bytes());
        head[6..]
            .copy_from_slice([extent.offset, size, origin].map(u64::to_le_bytes).as_flattened());
        head
    }

    /// Returns the number of bytes that follow the head in the payload.
    pub(super) const fn data_bytes(self, extent: DiskExtent, geometry: BlockGeometry) -> usize {
        match self {
            Self::Write => extent.len as usize,
            Self::Zero | Self::Survey(_) => 0,
            Self::Compare(_) => geometry.digests_bytes(),
        }
    }

    pub(super) fn decode(
        payload: &[u8],
        geometry: BlockGeometry,
    ) -> Option<(Self, DiskExtent, &[u8])> {
        let (&[kind, disk], rest) = payload.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (offset, rest) = rest.split_first_chunk()?;
        let (size, rest) = rest.split_first_chunk()?;
        let (origin, data) = rest.split_first_chunk()?;
        let [size, origin] = [*size, *origin].map(u64::from_le_bytes);
        let (offset, len) = (u64::from_le_bytes(*offset), u32::from_le_bytes(*len));
        let (step, len_max) = match kind {
            b'w' => (Self::Write, geometry.transfer_bytes as u32),
            b'z' => (Self::Zero, ZERO_BYTES_MAX),
            b'?' => (Self::Compare(DiskShape { size, origin }), geometry.region_bytes as u32),
            b's' => (Self::Survey(DiskShape { size, origin }), geometry.region_bytes as u32),
            _ => return None,
        };
        let extent = DiskExtent { disk, offset, len };
        let is_aligned = (offset | u64::from(len)).is_multiple_of(geometry.block_bytes as u64);
        let fits = (1..=len_max).contains(&len) && data.len() == step.data_bytes(extent, geometry);
        (is_aligned && fits).then_some((step, extent, data))
    }
}

pub(super) fn key_of(dirty_region: DirtyRegionId) -> ItemKey {
    ItemKey(dirty_region.0.to_le_bytes().to_vec())
}

/// Decodes the key of a dirty item or the reply to a comparison. Each is a single number. A reply
/// has one bit for each piece of the region, and the bit is set if that piece differs.
pub(super) fn number_in(bytes: &[u8]) -> Option<u64> {
    bytes.try_into().ok().map(u64::from_le_bytes)
}

/// Decodes the region numbers in the reply to a [`BlockStep::Survey`].
pub(super) fn numbers_in(bytes: &[u8]) -> Option<Vec<u64>> {
    bytes.chunks(size_of::<u64>()).map(number_in).collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::blocks::{BLOCK_BYTES, TRANSFER_BYTES_MAX};

    const SERVER: BlockGeometry = BlockGeometry::SERVER;

    #[test]
    fn the_encoding_of_a_step_is_stable() {
        let extent = DiskExtent { disk: 2, offset: 1 << 32, len: 8192 };
        let head = b"?\x02\0\x20\0\0\0\0\0\0\x01\0\0\0\0\0\0\0\0\x01\0\0\x07\0\0\0\0\0\0\0";
        let compare = BlockStep::Compare(DiskShape { size: 1 << 40, origin: 7 });
        assert_eq!(&compare.encode(extent), head);
        let survey = BlockStep::Survey(DiskShape { size: 1 << 40, origin: 7 });
        assert_eq!(survey.encode(extent)[..], [b"s", &head[1..]].concat());
        for step in [BlockStep::Write, BlockStep::Zero, compare, survey] {
            let data = vec![7; step.data_bytes(extent, SERVER)];
            let payload = [&step.encode(extent)[..], &data].concat();
            assert_eq!(BlockStep::decode(&payload, SERVER), Some((step, extent, &data[..])));
            assert_eq!(BlockStep::decode(&payload[..payload.len() - 1], SERVER), None);
        }
    }

    proptest! {
        #[test]
        fn no_step_exceeds_a_buffer(blocks in 0u32..130, at in 0..HEAD_BYTES, byte: u8) {
            let extent = DiskExtent { disk: 0, offset: 0, len: blocks * BLOCK_BYTES as u32 };
            let mut payload = vec![0; HEAD_BYTES + extent.len as usize];
            payload[..HEAD_BYTES].copy_from_slice(&BlockStep::Write.encode(extent));
            payload[at] = byte;
            if let Some((_, extent, data)) = BlockStep::decode(&payload, SERVER) {
                prop_assert!(extent.len > 0 && data.len() <= TRANSFER_BYTES_MAX);
            }
        }
    }
}
