//! Makes the bytes of one file equal to those of another. Holes stay holes.

use std::{io, ops::Range};

use havre_core::replication::record::AllocateMode;

use super::CopyProgress;
use crate::fs::FileHandle;

#[derive(Debug)]
pub(super) struct ContentCopier {
    /// One buffer for each of the two files.
    buffers: [Vec<u8>; 2],
    /// Runs of at least this many bytes become reflinks. A reflink first writes its source to the
    /// disk, which is too slow for many small changes.
    pub(super) shared_bytes_min: u64,
    /// A file is synced whenever this many bytes were written. Otherwise the copy could pile up so
    /// much unwritten data that a barrier of the application had to wait for it.
    pub(super) unsynced_bytes_max: u64,
    unsynced_bytes: u64,
}

/// Two open files. `from` may change meanwhile. Its changed bytes are then copied again later.
pub(super) struct OpenFilePair<'a> {
    pub(super) from: &'a dyn FileHandle,
    pub(super) to: &'a dyn FileHandle,
    /// Whether equal bytes are left alone, so that backup programs see an unchanged file.
    pub(super) compares: bool,
}

impl ContentCopier {
    pub(super) fn new(chunk_bytes: usize) -> Self {
        let buffers = [(); 2].map(|()| vec![0; chunk_bytes]);
        Self { buffers, shared_bytes_min: u64::MAX, unsynced_bytes_max: 0, unsynced_bytes: 0 }
    }

    pub(super) const fn chunk_bytes(&self) -> u64 {
        self.buffers[0].len() as u64
    }

    /// Copies ranges that are in ascending order.
    pub(super) fn copy(
        &mut self,
        file: &OpenFilePair<'_>,
        ranges: &mut dyn Iterator<Item = Range<u64>>,
        progress: CopyProgress<'_>,
    ) -> io::Result<()> {
        // The end of the data that were found last. Finding a hole can take long in a large file.
        let mut data_end = 0;
        for Range { start: mut at, end } in ranges {
            let is_short = end.saturating_sub(at) <= self.chunk_bytes() / 4;
            while at < end {
                if !is_short && at >= data_end {
                    let data = file.from.next_data(at)?.map_or(end, |data| data.min(end));
                    if data > at {
                        punch(file.to, at..data)?;
                        at = data;
                        continue;
                    }
                    data_end = file.from.next_hole(at)?.max(at + 1);
                }
                let stop = if is_short { end } else { end.min(data_end) };
                let chunk = at..stop.min((at + 1).next_multiple_of(self.chunk_bytes()));
                at = chunk.end;
                progress(self.copy_chunk(file, chunk)?)?;
            }
        }
        Ok(())
    }

    /// Returns the number of bytes that were written.
    fn copy_chunk(&mut self, file: &OpenFilePair<'_>, chunk: Range<u64>) -> io::Result<u64> {
        let len = chunk.end - chunk.start;
        let [wanted, present] = self.buffers.each_mut().map(|buffer| &mut buffer[..len as usize]);
        read(file.from, wanted, chunk.start)?;
        if file.compares {
            read(file.to, present, chunk.start)?;
            if wanted == present {
                return Ok(0);
            }
        }
        if wanted.iter().all(|byte| *byte == 0) {
            return punch(file.to, chunk).map(|()| 0);
        }
        // A reflink fails if the source has been truncated meanwhile.
        if len < self.shared_bytes_min
            || file.to.copy_range(file.from, chunk.clone(), chunk.start).is_err()
        {
            file.to.write_at(wanted, chunk.start)?;
            self.unsynced_bytes += len;
        }
        if self.unsynced_bytes >= self.unsynced_bytes_max {
            self.unsynced_bytes = 0;
            file.to.sync()?;
        }
        Ok(len)
    }
}

fn read(file: &dyn FileHandle, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    let len = file.read_at(buffer, offset)?;
    buffer[len..].fill(0);
    Ok(())
}

fn punch(file: &dyn FileHandle, range: Range<u64>) -> io::Result<()> {
    match file.next_data(range.start)? {
        Some(data) if data < range.end => file.allocate(AllocateMode::PunchHole, data..range.end),
        _ => Ok(()),
    }
}
