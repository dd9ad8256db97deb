//! Replies to READ requests.
//!
//! The kernel caches what it reads from the mount, so the backing file's cache would hold the same
//! data again. A large read therefore drops the backing file's pages behind it. The backing file is
//! still read through its cache, because the kernel then reads ahead of the application.
//!
//! Sources: splice(2), posix_fadvise(2); Linux `fs/fuse/dev.c` (`fuse_dev_splice_write`).

use std::{num::NonZeroU64, os::fd::OwnedFd};

use rustix::{
    fs::Advice,
    io::Errno,
    pipe::{PipeFlags, SpliceFlags, splice},
};

use super::{
    ServedFiles,
    abi::{DIRECT_LOCKOWNER, RequestReader},
    device::{FuseDevice, reply_header},
    serve::WRITE_BYTES_MAX,
};

/// Shorter reads are copied, and leave the backing file's cache alone.
const LARGE_BYTES: usize = 64 << 10;
/// Pages are dropped from the last multiple of this size, because the kernel drops a large folio
/// only if the range covers all of it.
const DROPPED_BYTES: u64 = 4 << 20;

/// A pipe that passes cached pages of a backing file to the kernel's FUSE without copying them.
#[derive(Debug)]
pub(super) struct ReplyPipe {
    output: OwnedFd,
    input: OwnedFd,
}

impl ReplyPipe {
    fn new() -> Result<Self, Errno> {
        let (output, input) = rustix::pipe::pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK)?;
        rustix::pipe::fcntl_setpipe_size(&input, 2 * WRITE_BYTES_MAX as usize)?;
        Ok(Self { output, input })
    }

    /// Replies with `len` bytes of a file. Fails if the file is shorter. The pipe is returned only
    /// after a success, because it may otherwise still hold data.
    fn reply(
        self,
        (device, unique): (&FuseDevice, u64),
        file: &OwnedFd,
        mut offset: u64,
        len: usize,
    ) -> Result<Self, Errno> {
        let header = rustix::io::write(&self.input, &reply_header(0, unique, len)?)?;
        let mut left = len;
        while left > 0 {
            match splice(file, Some(&mut offset), &self.input, None, left, SpliceFlags::empty())? {
                0 => return Err(Errno::NODATA),
                count => left -= count,
            }
        }
        splice(&self.output, None, device.fd(), None, header + len, SpliceFlags::empty())?;
        Ok(self)
    }
}

impl ServedFiles {
    /// Handles a READ request. Returns `None` if the reply has been sent.
    pub(super) fn read(
        &mut self,
        node: u64,
        unique: u64,
        reader: &mut RequestReader<'_>,
    ) -> Result<Option<()>, Errno> {
        let (_, offset, size) = (reader.u64()?, reader.u64()?, reader.u32()? as usize);
        if reader.u32()? & DIRECT_LOCKOWNER == 0 {
            self.tree.cached(node)?;
        }
        let file = self.tree.handle(node)?;
        if size < LARGE_BYTES || self.tree.unwritten(node).is_some() {
            return self.read_into_reply(node, offset, size).map(Some);
        }
        let pipe = self.reply_pipe.take().map_or_else(ReplyPipe::new, Ok);
        self.reply_pipe =
            pipe.and_then(|pipe| pipe.reply((&self.device, unique), &file, offset, size)).ok();
        let reply = match self.reply_pipe {
            Some(_) => None,
            None => Some(self.read_into_reply(node, offset, size)?),
        };
        let behind = offset % DROPPED_BYTES;
        let len = NonZeroU64::new(behind + size as u64);
        // A failure costs only memory.
        let _ = rustix::fs::fadvise(&*file, offset - behind, len, Advice::DontNeed);
        Ok(reply)
    }

    fn read_into_reply(&mut self, node: u64, offset: u64, size: usize) -> Result<(), Errno> {
        let file = &*self.tree.handle(node)?;
        // The buffer never shrinks, so memory is zeroed only when a read is longer than all earlier
        // ones.
        let data = &mut self.data;
        if data.len() < size {
            data.resize(size, 0);
        }
        let mut filled = 0;
        while filled < size {
            match rustix::io::pread(file, &mut data[filled..size], offset + filled as u64) {
                Ok(0) => break,
                Ok(more) => filled += more,
                Err(Errno::INTR) => {}
                Err(error) => return Err(error),
            }
        }
        if let Some(unwritten) = self.tree.unwritten(node) {
            data[filled..size].fill(0);
            filled = filled.max(unwritten.end().saturating_sub(offset).min(size as u64) as usize);
            unwritten.overlay(offset, &mut data[..filled]);
        }
        self.data_len = Some(filled);
        Ok(())
    }
}
