//! Writes through the kernel's asynchronous I/O, as databases do: one thread keeps several writes
//! in flight.
//!
//! io_uring is not used. On Havre's FUSE mount, io_uring would pass the writes to worker threads,
//! and those threads write to each file one request at a time.
//!
//! Source: io_submit(2); Linux `include/uapi/linux/aio_abi.h`.

use std::{
    fs::File,
    io,
    os::fd::AsRawFd as _,
    time::{Duration, Instant},
};

/// `IOCB_CMD_PWRITE`.
const WRITE: u16 = 1;
/// The size of one write in bytes, and also its alignment.
pub const BLOCK: usize = 4096;

/// `struct iocb`, little-endian.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default)]
struct ControlBlock {
    data: u64,
    key: u32,
    flags: u32,
    opcode: u16,
    priority: i16,
    file: u32,
    buffer: u64,
    bytes: u64,
    offset: i64,
    reserved: u64,
    more_flags: u32,
    event_file: u32,
}

/// `struct io_event`.
#[repr(C)]
#[derive(Debug, Clone, Copy, Default)]
struct CompletionEvent {
    data: u64,
    object: u64,
    result: i64,
    result2: i64,
}

/// An asynchronous I/O context of the kernel (io_setup(2)).
struct SubmissionContext(libc::c_ulong);

impl SubmissionContext {
    fn new(depth: usize) -> io::Result<Self> {
        let mut context: libc::c_ulong = 0;
        // SAFETY: the kernel writes one word to `context`, which lives during the call.
        let result = unsafe { libc::syscall(libc::SYS_io_setup, depth, &raw mut context) };
        if result < 0 { Err(io::Error::last_os_error()) } else { Ok(Self(context)) }
    }

    /// Submits writes and returns how many the kernel accepted.
    ///
    /// # Safety
    /// The control blocks and their buffers must stay valid until their completion events have been
    /// read.
    unsafe fn submit(&self, blocks: &[*mut ControlBlock]) -> io::Result<usize> {
        let (count, list) = (blocks.len(), blocks.as_ptr());
        // SAFETY: `list` points to `count` control blocks. The caller guarantees that they stay
        // valid.
        let taken = unsafe { libc::syscall(libc::SYS_io_submit, self.0, count, list) };
        usize::try_from(taken).map_err(|_| io::Error::last_os_error())
    }

    /// Waits for at least one event.
    fn events(&self, events: &mut [CompletionEvent]) -> io::Result<usize> {
        let (count, list) = (events.len(), events.as_mut_ptr());
        let timeout = std::ptr::null::<libc::timespec>();
        // SAFETY: `list` has space for `count` events, and the timeout may be null.
        let taken =
            unsafe { libc::syscall(libc::SYS_io_getevents, self.0, 1, count, list, timeout) };
        usize::try_from(taken).map_err(|_| io::Error::last_os_error())
    }
}

impl Drop for SubmissionContext {
    fn drop(&mut self) {
        // SAFETY: this value owns the context. The call waits for the writes in flight.
        unsafe { libc::syscall(libc::SYS_io_destroy, self.0) };
    }
}

/// Memory that starts at a multiple of [`BLOCK`].
pub struct AlignedBlock {
    memory: Vec<u8>,
    start: usize,
}

impl AlignedBlock {
    /// Returns one block filled with `byte`.
    pub fn new(byte: u8) -> Self {
        let memory = vec![byte; 2 * BLOCK];
        let start = memory.as_ptr().align_offset(BLOCK);
        Self { memory, start }
    }

    pub fn block(&self) -> &[u8] {
        &self.memory[self.start..self.start + BLOCK]
    }

    pub(crate) fn block_mut(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.start + BLOCK]
    }
}

/// When the next writes start.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WriteRhythm {
    /// A new write starts as soon as any write has completed.
    Steady,
    /// All writes start together, after the previous burst has completed and been flushed.
    FlushedBursts,
}

/// Writes blocks at the given offsets, with `depth` writes in flight. Returns operations per
/// second.
pub fn write(
    file: &File,
    depth: usize,
    rhythm: WriteRhythm,
    time: Duration,
    mut offset: impl FnMut() -> u64,
) -> io::Result<f64> {
    let memory = AlignedBlock::new(4);
    let descriptor = u32::try_from(file.as_raw_fd()).map_err(io::Error::other)?;
    let mut blocks = vec![ControlBlock::default(); depth];
    for (index, block) in blocks.iter_mut().enumerate() {
        block.data = index as u64;
        block.opcode = WRITE;
        block.file = descriptor;
        block.buffer = memory.block().as_ptr() as u64;
        block.bytes = BLOCK as u64;
    }
    let mut events = vec![CompletionEvent::default(); depth];
    // The context is declared last so that it is dropped first. Dropping it waits for the writes in
    // flight, which use `memory` and `blocks`.
    let context = SubmissionContext::new(depth)?;
    let mut idle: Vec<usize> = (0..depth).collect();
    let (begun, mut count) = (Instant::now(), 0u64);
    loop {
        if rhythm == WriteRhythm::FlushedBursts && idle.len() == depth {
            file.sync_data()?;
        }
        let end = begun.elapsed() >= time;
        if end && idle.len() == depth {
            return Ok(count as f64 / begun.elapsed().as_secs_f64());
        }
        if !end && (rhythm == WriteRhythm::Steady || idle.len() == depth) {
            let mut ready = Vec::with_capacity(depth);
            for index in &idle {
                blocks[*index].offset = i64::try_from(offset()).map_err(io::Error::other)?;
                ready.push(&raw mut blocks[*index]);
            }
            // SAFETY: `memory` and `blocks` live longer than `context` and are not moved.
            let taken = unsafe { context.submit(&ready)? };
            idle.drain(..taken);
        }
        let done = context.events(&mut events)?;
        for event in &events[..done] {
            if event.result != BLOCK as i64 {
                let code = i32::try_from(-event.result).unwrap_or(libc::EIO);
                return Err(io::Error::from_raw_os_error(code));
            }
            idle.push(usize::try_from(event.data).map_err(io::Error::other)?);
            count += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt as _, OpenOptionsExt as _};

    use super::*;

    #[test]
    fn every_block_is_written_and_counted() -> io::Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("file");
        std::fs::write(&path, vec![0; 16 * BLOCK])?;
        let flags = rustix::fs::OFlags::DIRECT.bits().cast_signed();
        let mut options = std::fs::OpenOptions::new();
        // Skip the test if the file system does not support O_DIRECT.
        let Ok(file) = options.write(true).custom_flags(flags).open(&path) else { return Ok(()) };
        let mut next = 0;
        // On a busy machine the time may run out before every block has been written.
        while next < 16 {
            let rate = write(&file, 4, WriteRhythm::Steady, Duration::from_millis(20), || {
                next += 1;
                (next - 1) % 16 * BLOCK as u64
            })?;
            assert!(rate > 0.0, "{next} writes");
        }
        let mut bytes = vec![0; 16 * BLOCK];
        File::open(&path)?.read_exact_at(&mut bytes, 0)?;
        assert!(bytes.iter().all(|byte| *byte == 4));
        Ok(())
    }
}
