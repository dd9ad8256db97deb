//! Aligned memory for reads and writes that bypass the page cache.

use std::{
    fmt,
    ops::{Deref, DerefMut, Range},
};

use super::BLOCK_BYTES;

/// A byte buffer whose address is a multiple of [`BLOCK_BYTES`]. A buffer that is shorter than one
/// block is not aligned. The default buffer is empty and allocates nothing.
#[derive(Default)]
pub struct BlockBuffer {
    memory: Box<[u8]>,
    aligned: Range<usize>,
}

impl BlockBuffer {
    /// Allocates a buffer and fills it with ones. Filling forces the operating system to provide
    /// the pages now. A zeroed buffer would get its pages only at its first use, when memory may be
    /// short.
    pub fn new(len: usize) -> Self {
        let alignment = if len < BLOCK_BYTES { 1 } else { BLOCK_BYTES };
        let memory = vec![u8::MAX; len + alignment - 1].into_boxed_slice();
        let start = memory.as_ptr().addr().wrapping_neg() % alignment;
        Self { memory, aligned: start..start + len }
    }
}

impl Clone for BlockBuffer {
    fn clone(&self) -> Self {
        let mut clone = Self::new(self.len());
        clone.copy_from_slice(self);
        clone
    }
}

impl Deref for BlockBuffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.memory[self.aligned.clone()]
    }
}

impl DerefMut for BlockBuffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.aligned.clone()]
    }
}

impl fmt::Debug for BlockBuffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} bytes", self.len())
    }
}

pub(super) fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
    bytes.chunks(BLOCK_BYTES).all(|block| block == &ZEROS[..block.len()])
}
