//! The buffer for the decrypted bytes of a connection.
//!
//! A large frame arrives in several reads. Once its length is known, its first part is moved so
//! that the payload will begin at a page boundary. The payload can then be written to the disk with
//! `O_DIRECT` from where it is.

use bytes::BytesMut;
use havre_core::replication::stream::{FramePrefix, PREFIX_BYTES};
use havre_replication::fs::UNCACHED_ALIGNMENT;

/// The smallest payload that is written directly.
pub const DIRECT_BYTES_MIN: usize = 128 << 10;

/// Received bytes. Those before `start` have been consumed.
#[derive(Debug, Default)]
pub(super) struct IncomingBytes {
    pub(super) buffer: BytesMut,
    pub(super) start: usize,
}

impl IncomingBytes {
    /// Copies unconsumed bytes into another buffer, with room for `more` bytes behind their first
    /// frame.
    pub(super) fn copied(pending: &[u8], mut buffer: BytesMut, more: usize) -> Self {
        let start = reserve(&mut buffer, large_frame(pending), more);
        buffer.resize(start, 0);
        buffer.extend_from_slice(pending);
        Self { buffer, start }
    }

    pub(super) fn pending(&self) -> &[u8] {
        &self.buffer[self.start..]
    }

    /// Drops the consumed bytes, and makes room for the rest of the first frame and `more` bytes.
    pub(super) fn compact(&mut self, more: usize) {
        let (frame, pending) = (large_frame(self.pending()), self.start..self.buffer.len());
        let start = reserve(&mut self.buffer, frame, more);
        if start != self.start {
            self.buffer.resize(pending.end.max(start + pending.len()), 0);
            self.buffer.copy_within(pending.clone(), start);
            self.buffer.truncate(start + pending.len());
            self.start = start;
        }
    }
}

fn large_frame(pending: &[u8]) -> Option<FramePrefix> {
    let prefix = FramePrefix::decode(*pending.first_chunk()?).ok()?;
    (prefix.payload >= DIRECT_BYTES_MIN).then_some(prefix)
}

/// Enlarges a buffer so that it does not move while a large frame arrives. Returns the position at
/// which the frame must begin.
fn reserve(buffer: &mut BytesMut, frame: Option<FramePrefix>, more: usize) -> usize {
    let Some(FramePrefix { header, payload }) = frame else { return 0 };
    let head = PREFIX_BYTES + header;
    buffer.reserve((UNCACHED_ALIGNMENT + head + payload + more).saturating_sub(buffer.len()));
    (buffer.as_ptr().addr() + head).wrapping_neg() % UNCACHED_ALIGNMENT
}

#[cfg(test)]
mod tests {
    use havre_core::replication::stream::{StreamMessage as _, ToTarget, split_frame};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn frames_stay_intact_and_large_payloads_are_aligned(
            frames in prop::collection::vec(
                (prop_oneof![0..99usize, Just(256 << 10)], any::<bool>()),
                1..8,
            ),
            step in 20_000..100_000usize,
        ) {
            let mut wire = Vec::new();
            for (index, (len, _)) in frames.iter().enumerate() {
                ToTarget::Refused { reason: "x".repeat(index) }.encode(*len, &mut wire);
                wire.resize(wire.len() + len, index as u8 + 1);
            }
            let (mut input, mut seen) = (IncomingBytes::default(), 0);
            for arrived in wire.chunks(step) {
                input.compact(step);
                input.buffer.extend_from_slice(arrived);
                while let Some((_, payload, len)) = split_frame::<ToTarget>(input.pending())? {
                    let (expected, is_kept) = frames[seen];
                    seen += 1;
                    prop_assert!(payload == vec![seen as u8; expected]);
                    let is_aligned = payload.as_ptr().addr().is_multiple_of(UNCACHED_ALIGNMENT);
                    prop_assert!(is_aligned || expected < DIRECT_BYTES_MIN);
                    input.start += len;
                    if is_kept {
                        let spare = BytesMut::zeroed(5000);
                        input = IncomingBytes::copied(input.pending(), spare, step);
                    }
                }
            }
            prop_assert_eq!(seen, frames.len());
        }
    }
}
