//! The retransmit buffer of a block volume. It holds the frames that the target (the secondary) has
//! not received yet. Its memory is allocated in advance.

use std::{collections::VecDeque, io};

use havre_core::{
    ids::Seq,
    replication::{
        stream::{StreamElement, StreamMessage as _, ToTarget},
        window::{WINDOW_BYTES_MAX, WINDOW_RECORDS_MAX},
    },
};

use crate::volume::{block::TRANSFER_BYTES_MAX, stream::StreamConnection};

/// The size of the buffer. It must hold the window, which is the data that may be in transit to the
/// target. The extra 3 MiB are for frame headers, and for resync reads that finish when the window
/// is already full.
const KEPT_BYTES_MAX: usize = WINDOW_BYTES_MAX as usize + (3 << 20);

pub(super) struct KeptFrames {
    bytes: VecDeque<u8>,
    /// The sequence number and length of each frame.
    frames: VecDeque<(Seq, usize)>,
    /// The number of frames and the number of bytes that have been passed to the current
    /// connection.
    given: (usize, usize),
    header: Vec<u8>,
}

impl KeptFrames {
    pub(super) fn new() -> Self {
        let mut bytes = VecDeque::from(vec![u8::MAX; KEPT_BYTES_MAX]);
        bytes.clear();
        let frames = VecDeque::with_capacity(2 * WINDOW_RECORDS_MAX);
        Self { bytes, frames, given: (0, 0), header: Vec::new() }
    }

    pub(super) fn push(&mut self, seq: Seq, element: StreamElement, payload: [&[u8]; 2]) {
        let len = payload[0].len() + payload[1].len();
        self.header.clear();
        ToTarget::Element { seq, element }.encode(len, &mut self.header);
        for part in [&self.header[..], payload[0], payload[1]] {
            self.bytes.extend(part);
        }
        self.frames.push_back((seq, self.header.len() + len));
    }

    pub(super) fn release(&mut self, received: Seq) {
        while let Some((_, len)) = self.frames.pop_front_if(|(seq, _)| *seq <= received) {
            self.bytes.drain(..len);
            self.given = (self.given.0.saturating_sub(1), self.given.1.saturating_sub(len));
        }
    }

    /// Prepares to send all frames after `after` on a new connection.
    pub(super) fn rewind(&mut self, after: Seq) {
        self.release(after);
        self.given = (0, 0);
    }

    /// Sends as much as the socket accepts now. Only whole frames are passed to the connection, so
    /// that other messages can be sent between them.
    pub(super) fn send(&mut self, connection: &mut StreamConnection) -> io::Result<()> {
        connection.flush()?;
        while self.given.0 < self.frames.len() && !connection.wants_write() {
            let start = self.given.1;
            while let Some((_, len)) = self.frames.get(self.given.0)
                && self.given.1 - start < TRANSFER_BYTES_MAX
            {
                self.given = (self.given.0 + 1, self.given.1 + len);
            }
            let ((front, back), end) = (self.bytes.as_slices(), self.given.1);
            let (output, turn) = (connection.output(), front.len());
            output.extend_from_slice(&front[start.min(turn)..end.min(turn)]);
            output.extend_from_slice(&back[start.saturating_sub(turn)..end.saturating_sub(turn)]);
            connection.flush()?;
        }
        Ok(())
    }
}
