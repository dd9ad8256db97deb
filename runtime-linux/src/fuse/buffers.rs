//! Manages the buffers that receive FUSE requests, and limits how many are in use. The data path
//! can borrow a buffer to send its payload to the peer.

use std::ops::{Deref, DerefMut, Range};

use bytes::BytesMut;
use havre_replication::fs::UNCACHED_ALIGNMENT;

use super::{
    AppliedOperation, BUFFER_BYTES, ServedFiles,
    abi::{IN_HEADER_BYTES, WRITE_IN_BYTES},
    serve::BACKGROUND_MAX,
};
use crate::storage::huge_pages;

/// The maximum number of buffers in use. At this limit, no further request is read.
pub(super) const BUFFERS_MAX: usize = 36;
/// A higher limit, which applies while writes wait for a slow link. An urgent request, such as a
/// database's commit, may be queued behind those writes in the kernel. To reach that request, the
/// session must first read each earlier write into a buffer.
const BACKLOG_BUFFERS_MAX: usize = BACKGROUND_MAX as usize + BUFFERS_MAX;
/// The maximum number of buffers that are lent. The remaining buffers are reserved for receiving
/// requests.
const LENT_MAX: usize = 28;
/// The size of a buffer's memory, which includes room for aligning the buffer.
const MEMORY_BYTES: usize = BUFFER_BYTES + UNCACHED_ALIGNMENT;
/// The number of buffers that are not taken from huge pages, so that an idle mount stays small.
const ORDINARY_MAX: usize = 3;

/// The memory for one request. The data of a write begins at a page boundary, so that it can be
/// written with `O_DIRECT`.
#[derive(Debug, Default)]
pub(super) struct RequestBuffer {
    memory: BytesMut,
    start: usize,
}

impl From<BytesMut> for RequestBuffer {
    fn from(memory: BytesMut) -> Self {
        let data = memory.as_ptr().addr() + IN_HEADER_BYTES + WRITE_IN_BYTES;
        let is_pooled = memory.len() == MEMORY_BYTES;
        Self { start: if is_pooled { data.wrapping_neg() % UNCACHED_ALIGNMENT } else { 0 }, memory }
    }
}

impl Deref for RequestBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.start..]
    }
}

impl DerefMut for RequestBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..]
    }
}

/// The buffers of one mount.
#[derive(Debug, Default)]
pub(super) struct ReceiveBuffers {
    pool: Vec<RequestBuffer>,
    out: usize,
    lent: usize,
    takes_backlog: bool,
}

impl ReceiveBuffers {
    pub(super) const fn are_used_up(&self) -> bool {
        self.out >= if self.takes_backlog { BACKLOG_BUFFERS_MAX } else { BUFFERS_MAX }
    }

    pub(super) fn take(&mut self) -> RequestBuffer {
        self.out += 1;
        if self.pool.is_empty() && self.out > ORDINARY_MAX {
            self.pool.extend(huge_pages::buffers(MEMORY_BYTES).map(|mut memory| {
                memory.resize(MEMORY_BYTES, 0);
                RequestBuffer::from(memory)
            }));
        }
        self.pool.pop().unwrap_or_else(|| BytesMut::zeroed(MEMORY_BYTES).into())
    }

    /// Returns a buffer to the pool. A buffer of a different length is not from this pool, and is
    /// dropped.
    pub(super) fn recycle(&mut self, buffer: RequestBuffer) {
        if buffer.memory.len() == MEMORY_BYTES {
            self.out = self.out.saturating_sub(1);
            self.pool.extend((self.pool.len() < BUFFERS_MAX).then_some(buffer));
        }
    }
}

impl ServedFiles {
    /// Takes the buffer that holds a write's payload out of the operation. Returns `None` if too
    /// few buffers would be left. Return the buffer with [`give_back`](Self::give_back).
    pub fn lend(&mut self, applied: &mut AppliedOperation) -> Option<(BytesMut, Range<usize>)> {
        let operation = &mut applied.operation;
        if self.buffers.lent >= LENT_MAX || operation.buffer.memory.len() != MEMORY_BYTES {
            return None;
        }
        let payload = std::mem::replace(&mut operation.payload, 0..0);
        let RequestBuffer { memory, start } = std::mem::take(&mut operation.buffer);
        self.buffers.lent += 1;
        Some((memory, start + payload.start..start + payload.end))
    }

    /// Takes back a lent buffer. `None` means that the buffer is lost, so a new one may be
    /// allocated.
    pub fn give_back(&mut self, buffer: Option<BytesMut>) {
        self.buffers.lent -= 1;
        match buffer {
            Some(buffer) => self.recycle(buffer.into()),
            None => self.buffers.out = self.buffers.out.saturating_sub(1),
        }
    }

    /// Sets whether writes are waiting for a slow link. If they are, more requests are read ahead.
    pub const fn take_backlog(&mut self, takes: bool) {
        self.buffers.takes_backlog = takes;
    }

    pub(super) fn take_buffer(&mut self) -> RequestBuffer {
        self.buffers.take()
    }

    pub(super) fn recycle(&mut self, buffer: RequestBuffer) {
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
        buffers.recycle(BytesMut::zeroed(7).into());
        assert!(buffers.are_used_up());
        taken.into_iter().for_each(|buffer| buffers.recycle(buffer));
        assert!(!buffers.are_used_up() && buffers.pool.len() == BUFFERS_MAX);
    }
}
