//! The frames that the target has not received yet, in memory that is taken at the start.

use std::{collections::VecDeque, io};

use havre_core::{
    ids::Seq,
    replication::{
        stream::{StreamElement, StreamMessage as _, ToTarget},
        window::{WINDOW_BYTES_MAX, WINDOW_RECORDS_MAX},
    },
};

use crate::volume::{block::TRANSFER_BYTES_MAX, stream::StreamConnection};

/// The window, the headers of its frames, and the reads of a copy that began while it had room.
const KEPT_BYTES_MAX: usize = WINDOW_BYTES_MAX as usize + (3 << 20);

pub(super) struct KeptFrames {
    bytes: VecDeque<u8>,
    /// Number and length of each.
    frames: VecDeque<(Seq, usize)>,
    /// How many frames, and how many bytes, the present connection has been given.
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

    /// A new connection gets all frames after this one.
    pub(super) fn rewind(&mut self, after: Seq) {
        self.release(after);
        self.given = (0, 0);
    }

    /// Sends what the socket takes now. Other messages may follow: only whole frames are given.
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
