//! Reads, allocates and copies the bytes of files.

use std::{io, ops::Range, os::fd::BorrowedFd};

use havre_core::replication::record::AllocateMode;
use rustix::{
    fs::{FallocateFlags, OFlags},
    io::Errno,
};

use crate::fuse::pieces::write_at;

pub(super) fn read_at(file: BorrowedFd<'_>, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
    let mut done = 0;
    while done < buffer.len() {
        match rustix::io::pread(file, &mut buffer[done..], offset + done as u64) {
            Ok(0) => break,
            Ok(count) => done += count,
            Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(done)
}

/// Reads with `O_DIRECT`, which first writes back any dirty cached pages in the range. Falls back
/// to a cached read if the file system refuses direct reads.
pub(super) fn read_uncached(
    file: BorrowedFd<'_>,
    buffer: &mut [u8],
    offset: u64,
) -> io::Result<usize> {
    let flags = rustix::fs::fcntl_getfl(file)?;
    let direct = rustix::fs::fcntl_setfl(file, flags | OFlags::DIRECT)
        .and_then(|()| rustix::io::pread(file, &mut *buffer, offset));
    rustix::fs::fcntl_setfl(file, flags)?;
    match direct {
        Err(Errno::INVAL | Errno::INTR | Errno::AGAIN) => read_at(file, buffer, offset),
        // Read the remainder through the cache, because its offset may be unaligned.
        Ok(done) => Ok(done + read_at(file, &mut buffer[done..], offset + done as u64)?),
        Err(error) => Err(error.into()),
    }
}

pub(super) fn allocate(
    file: BorrowedFd<'_>,
    mode: AllocateMode,
    offset: u64,
    len: u64,
) -> io::Result<()> {
    let flags = match mode {
        AllocateMode::Reserve => FallocateFlags::empty(),
        AllocateMode::ReserveKeepSize => FallocateFlags::KEEP_SIZE,
        AllocateMode::PunchHole => FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE,
        AllocateMode::ZeroRange => FallocateFlags::ZERO_RANGE,
        AllocateMode::ZeroRangeKeepSize => FallocateFlags::ZERO_RANGE | FallocateFlags::KEEP_SIZE,
    };
    match rustix::fs::fallocate(file, flags, offset, len) {
        Err(Errno::OPNOTSUPP | Errno::NOSYS) => emulate_allocate(file, mode, offset, len),
        other => Ok(other?),
    }
}

/// Emulates `fallocate` on a file system that lacks it. The file ends up with the same content as
/// after a real `fallocate`, but no space is freed or reserved.
fn emulate_allocate(
    file: BorrowedFd<'_>,
    mode: AllocateMode,
    offset: u64,
    len: u64,
) -> io::Result<()> {
    let size = u64::try_from(rustix::fs::fstat(file)?.st_size).unwrap_or(0);
    let end = offset + len;
    let zeroes = !matches!(mode, AllocateMode::Reserve | AllocateMode::ReserveKeepSize);
    if zeroes {
        let zeros = vec![0u8; 64 << 10];
        let mut at = offset;
        while at < end.min(size) {
            let step = (end.min(size) - at).min(zeros.len() as u64);
            write_at(file, &zeros[..usize::try_from(step).unwrap_or(0)], at).1?;
            at += step;
        }
    }
    if matches!(mode, AllocateMode::Reserve | AllocateMode::ZeroRange) && end > size {
        rustix::fs::ftruncate(file, end)?;
    }
    Ok(())
}

pub(super) fn copy_range(
    from: BorrowedFd<'_>,
    mut range: Range<u64>,
    to: BorrowedFd<'_>,
    mut offset: u64,
) -> io::Result<()> {
    while !range.is_empty() {
        let step = usize::try_from(range.end - range.start).unwrap_or(usize::MAX);
        let (from_at, to_at) = (Some(&mut range.start), Some(&mut offset));
        if rustix::fs::copy_file_range(from, from_at, to, to_at, step)? == 0 {
            let text = "the file to copy from is shorter than on the primary";
            return Err(io::Error::new(io::ErrorKind::UnexpectedEof, text));
        }
    }
    Ok(())
}
