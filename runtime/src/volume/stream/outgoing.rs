//! The queue of data that waits to be sent on a connection. Small messages are copied into the
//! queue. Frames are only referenced, because their owner keeps them too.
//!
//! A frame has two parts, so that an application's data need not be copied next to the frame's
//! header. The data goes straight from the buffer that the kernel filled to the socket or the
//! cipher.

use std::{collections::VecDeque, io::IoSlice, ops::Range, sync::Arc};

use bytes::BytesMut;

/// The maximum number of slices in one vectored write.
const SLICES_MAX: usize = 32;
/// A buffer is reused only if its capacity is at most this.
const SPARE_BYTES: usize = 1 << 20;

/// A frame that is retained until the other end has received it.
#[derive(Debug, Default)]
pub struct OutgoingFrame {
    /// The start of the frame: the prefix, the header and any payload that was copied.
    pub head: Vec<u8>,
    /// A buffer that holds the rest of the frame, and the range of that data within the buffer.
    pub rest: Option<(BytesMut, Range<usize>)>,
}

impl OutgoingFrame {
    pub fn bytes(&self) -> usize {
        self.parts().iter().map(|part| part.len()).sum()
    }

    fn parts(&self) -> [&[u8]; 2] {
        let rest = self.rest.as_ref().map_or(&[][..], |(buffer, range)| &buffer[range.clone()]);
        [&self.head, rest]
    }
}

#[derive(Debug)]
enum OutgoingSegment {
    Bytes(Vec<u8>),
    Frame(Arc<OutgoingFrame>),
}

impl OutgoingSegment {
    fn parts(&self) -> [&[u8]; 2] {
        match self {
            Self::Bytes(bytes) => [bytes, &[]],
            Self::Frame(frame) => frame.parts(),
        }
    }

    fn len(&self) -> usize {
        self.parts().iter().map(|part| part.len()).sum()
    }
}

/// Bytes and frames in the order in which they are sent.
#[derive(Debug, Default)]
pub(super) struct OutgoingQueue {
    queue: VecDeque<OutgoingSegment>,
    /// The number of bytes of the first segment that have already been consumed.
    taken: usize,
    spare: Vec<u8>,
}

impl OutgoingQueue {
    /// Returns the buffer to which bytes are appended.
    pub(super) fn bytes(&mut self) -> &mut Vec<u8> {
        if !matches!(self.queue.back(), Some(OutgoingSegment::Bytes(_))) {
            self.queue.push_back(OutgoingSegment::Bytes(std::mem::take(&mut self.spare)));
        }
        match self.queue.back_mut() {
            Some(OutgoingSegment::Bytes(bytes)) => bytes,
            _ => unreachable!("a byte segment has just been appended"),
        }
    }

    pub(super) fn frame(&mut self, frame: Arc<OutgoingFrame>) {
        self.queue.push_back(OutgoingSegment::Frame(frame));
    }

    /// Returns whether all queued data has been consumed.
    pub(super) fn is_empty(&self) -> bool {
        let mut taken = self.taken;
        self.queue.iter().all(|segment| {
            let left = segment.len().saturating_sub(taken);
            taken = taken.saturating_sub(segment.len());
            left == 0
        })
    }

    /// Calls `act` with the first queued bytes, at most `bytes_max` of them.
    pub(super) fn peek<T>(&self, bytes_max: usize, act: impl FnOnce(&[IoSlice<'_>]) -> T) -> T {
        let mut slices = [IoSlice::new(&[]); SLICES_MAX];
        let (mut count, mut room, mut skip) = (0, bytes_max, self.taken);
        'queue: for segment in &self.queue {
            for part in segment.parts() {
                let skipped = skip.min(part.len());
                skip -= skipped;
                let part = &part[skipped..];
                if part.is_empty() {
                    continue;
                }
                if count == SLICES_MAX || room == 0 {
                    break 'queue;
                }
                let part = &part[..part.len().min(room)];
                room -= part.len();
                slices[count] = IoSlice::new(part);
                count += 1;
            }
        }
        act(&slices[..count])
    }

    /// Removes the first `count` bytes from the queue.
    pub(super) fn consume(&mut self, count: usize) {
        self.taken += count;
        while let Some(first) = self.queue.front() {
            let len = first.len();
            if self.taken < len {
                return;
            }
            self.taken -= len;
            if let Some(OutgoingSegment::Bytes(mut bytes)) = self.queue.pop_front()
                && bytes.capacity() <= SPARE_BYTES
            {
                bytes.clear();
                self.spare = bytes;
            }
        }
        assert_eq!(self.taken, 0, "no more is consumed than was queued");
    }
}

#[cfg(test)]
mod tests {
    //! Tests of the queue.

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn bytes_leave_in_the_order_in_which_they_came(
            parts in prop::collection::vec((any::<bool>(), 0usize..50, 0usize..50), 0..40),
            steps in prop::collection::vec((1usize..80, 0usize..80), 1..200),
        ) {
            let mut queue = OutgoingQueue::default();
            let mut expected = Vec::new();
            for (index, (is_frame, head, rest)) in parts.into_iter().enumerate() {
                let head = vec![index as u8; head];
                expected.extend_from_slice(&head);
                if is_frame {
                    let buffer = BytesMut::from(&vec![200; rest + 7][..]);
                    expected.extend_from_slice(&buffer[7..]);
                    let frame = OutgoingFrame { head, rest: Some((buffer, 7..rest + 7)) };
                    queue.frame(Arc::new(frame));
                } else {
                    queue.bytes().extend_from_slice(&head);
                }
            }
            let mut left = Vec::new();
            for (limit, used) in steps.into_iter().chain(std::iter::repeat_n((9, 9), 1000)) {
                let bytes: Vec<u8> = queue.peek(limit, |slices| {
                    slices.iter().flat_map(|slice| slice.iter().copied()).collect()
                });
                prop_assert!(bytes.len() <= limit);
                let used = used.min(bytes.len());
                left.extend_from_slice(&bytes[..used]);
                queue.consume(used);
                prop_assert_eq!(queue.is_empty(), left.len() == expected.len());
            }
            prop_assert_eq!(left, expected);
        }
    }
}
