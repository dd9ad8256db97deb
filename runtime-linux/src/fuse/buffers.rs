//! Manages the buffers that receive FUSE requests, and limits how many are in use. The data path
//! can borrow a buffer to send its payload to the peer.

use std::ops::Range;

use super::{AppliedOperation, BUFFER_BYTES, ServedFiles, serve::BACKGROUND_MAX};

/// The maximum number of buffers in use. At this limit, no further request is read.
pub(super) const BUFFERS_MAX: usize = 36;
/// A higher limit, which applies while writes wait for a slow link. An urgent request, such as a
/// database's commit, may be queued behind those writes in the kernel. To reach that request, the
/// session must first read each earlier write into a buffer.
const BACKLOG_BUFFERS_MAX: usize = BACKGROUND_MAX as usize + BUFFERS_MAX;
/// Buffers are lent only while at most this many are in use. The remaining buffers are reserved for
/// receiving requests.
const LENT_MAX: usize = 28;

/// The buffers of one mount.
#[derive(Debug, Default)]
pub(super) struct ReceiveBuffers {
    pool: Vec<Vec<u8>>,
    out: usize,
    takes_backlog: bool,
}

impl ReceiveBuffers {
    pub(super) const fn are_used_up(&self) -> bool {
        self.out >= if self.takes_backlog { BACKLOG_BUFFERS_MAX } else { BUFFERS_MAX }
    }

    pub(super) fn take(&mut self) -> Vec<u8> {
        self.out += 1;
        self.pool.pop().unwrap_or_else(|| vec![0; BUFFER_BYTES])
    }

    /// Returns a buffer to the pool. A buffer of a different length is not from this pool, and is
    /// dropped.
    pub(super) fn recycle(&mut self, buffer: Vec<u8>) {
        if buffer.len() == BUFFER_BYTES {
            self.out = self.out.saturating_sub(1);
            self.pool.extend((self.pool.len() < BUFFERS_MAX).then_some(buffer));
        }
    }
}

impl ServedFiles {
    /// Takes the buffer that holds a write's payload out of the operation. Returns `None` if too
    /// few buffers would be left. Return the buffer with [`give_back`](Self::give_back).
    pub fn lend(&mut self, applied: &mut AppliedOperation) -> Option<(Vec<u8>, Range<usize>)> {
        let operation = &mut applied.operation;
        if self.buffers.out > LENT_MAX || operation.buffer.len() != BUFFER_BYTES {
            return None;
        }
        let payload = std::mem::replace(&mut operation.payload, 0..0);
        Some((std::mem::take(&mut operation.buffer), payload))
    }

    /// Takes back a lent buffer. `None` means that the buffer is lost, so a new one may be
    /// allocated.
    pub fn give_back(&mut self, buffer: Option<Vec<u8>>) {
        match buffer {
            Some(buffer) => self.recycle(buffer),
            None => self.buffers.out = self.buffers.out.saturating_sub(1),
        }
    }

    /// Sets whether writes are waiting for a slow link. If they are, more requests are read ahead.
    pub const fn take_backlog(&mut self, takes: bool) {
        self.buffers.takes_backlog = takes;
    }

    pub(super) fn take_buffer(&mut self) -> Vec<u8> {
        self.buffers.take()
    }

    pub(super) fn recycle(&mut self, buffer: Vec<u8>) {
        self.buffers.recycle(buffer);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_is_used_again_and_a_foreign_one_does_not_count() {
        let mut buffers = ReceiveBuffers::default();
        let taken: Vec<_> = (0..BUFFERS_MAX).map(|_| buffers.take()).collect();
        assert!(buffers.are_used_up());
        buffers.recycle(vec![0; 7]);
        assert!(buffers.are_used_up());
        taken.into_iter().for_each(|buffer| buffers.recycle(buffer));
        assert!(!buffers.are_used_up() && buffers.pool.len() == BUFFERS_MAX);
    }
}
