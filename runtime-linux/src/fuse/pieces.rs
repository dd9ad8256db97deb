//! Splits large writes into pieces when writing to a backing file, and starts their write-back
//! early.
//!
//! Since Linux 6.16, ext4 caches the data of one write call in one large folio (a group of pages).
//! A later small write into that folio is slow, because it iterates over all the folio's blocks.
//! Small pieces keep the folios small. docs/internals/replication.md has the measurements.

use std::{
    num::NonZeroU64,
    ops::Range,
    os::fd::{AsFd, AsRawFd as _},
    time::{Duration, Instant},
};

use rustix::{fs::Advice, io::Errno};

/// The maximum number of bytes that one system call writes.
const PIECE_BYTES: usize = 64 << 10;
/// A long write is sent to the disk in stretches of this size. Starting the write-back of one
/// stretch should take at most `START_MAX`.
const STRETCH_BYTES: u64 = 4 << 20;
const START_MAX: Duration = Duration::from_millis(10);
/// The cache is dropped this far behind a stretch, because pages stay until the disk has them.
const DROPPED_BYTES: u64 = 16 * STRETCH_BYTES;

/// Writes `bytes` at `offset`. Returns the number of bytes written. If the write is incomplete,
/// also returns the error.
pub(crate) fn write_at(file: impl AsFd, bytes: &[u8], offset: u64) -> (usize, Result<(), Errno>) {
    let mut done = 0;
    while done < bytes.len() {
        // Stop at the next piece boundary, because a write across it would create two folios.
        let at = offset + done as u64;
        let room = PIECE_BYTES - usize::try_from(at % PIECE_BYTES as u64).unwrap_or(0);
        let piece = &bytes[done..bytes.len().min(done + room)];
        match rustix::io::pwrite(&file, piece, at) {
            Ok(0) => return (done, Err(Errno::IO)),
            Ok(count) => done += count,
            Err(Errno::INTR) => {}
            Err(error) => return (done, Err(error)),
        }
    }
    (done, Ok(()))
}

/// Starts write-back of a long write while more data is still arriving, one stretch at a time.
/// Otherwise the next sync would have to write all the data.
#[derive(Debug, Default)]
pub(crate) struct EarlyWriting {
    /// Early write-back is paused until this time, because the disk was too slow and blocked the
    /// caller.
    paused_until: Option<Instant>,
}

impl EarlyWriting {
    /// Records a write, and starts write-back if the write completes a stretch.
    pub(crate) fn written(&mut self, file: impl AsFd, offset: u64, len: usize) {
        let Some(stretch) = completed_stretch(offset, len) else { return };
        let begun = Instant::now();
        if self.paused_until.is_none_or(|until| begun >= until) {
            start_writing(&file, stretch.clone());
            // Readers use the mount's cache. A failure costs only memory.
            let start = stretch.start.saturating_sub(DROPPED_BYTES);
            if let Some(len) = NonZeroU64::new(stretch.start - start) {
                let _ = rustix::fs::fadvise(&file, start, Some(len), Advice::DontNeed);
            }
            let took = begun.elapsed();
            self.paused_until = (took > START_MAX).then(|| begun + 20 * took);
        }
    }
}

/// Returns the stretch of the file that this write completes, if the write is long enough.
fn completed_stretch(offset: u64, len: usize) -> Option<Range<u64>> {
    let end = (offset + len as u64) / STRETCH_BYTES * STRETCH_BYTES;
    (len >= PIECE_BYTES / 2 && end > offset).then(|| end - STRETCH_BYTES..end)
}

/// Starts write-back of this range of a file without waiting for it. The next sync reports any
/// failure.
pub(crate) fn start_writing(file: impl AsFd, range: Range<u64>) {
    let (Ok(offset), Ok(end)) = (i64::try_from(range.start), i64::try_from(range.end)) else {
        return;
    };
    let file = file.as_fd().as_raw_fd();
    // SAFETY: no memory is involved, and the descriptor is open during the call.
    unsafe { libc::sync_file_range(file, offset, end - offset, libc::SYNC_FILE_RANGE_WRITE) };
}

#[cfg(test)]
mod tests {
    //! Tests of writing in pieces.

    use std::{fs, os::unix::fs::FileExt as _};

    use super::*;

    #[test]
    fn pieces_make_the_same_file_as_one_write() -> std::io::Result<()> {
        let directory = tempfile::tempdir()?;
        for (offset, len) in [(0, 0), (5, 10), (0, PIECE_BYTES), (77, 3 * PIECE_BYTES + 1)] {
            let bytes: Vec<u8> = (0..len).map(|index| (index / 3) as u8).collect();
            let (one, other) = (directory.path().join("one"), directory.path().join("other"));
            fs::File::create(&one)?.write_all_at(&bytes, offset)?;
            let (written, result) = write_at(&fs::File::create(&other)?, &bytes, offset);
            assert_eq!((written, result), (len, Ok(())));
            assert!(fs::read(one)? == fs::read(other)?, "{len} bytes at {offset}");
        }
        Ok(())
    }

    #[test]
    fn each_stretch_of_a_long_write_is_completed_once_and_none_by_short_ones() {
        let stretches = |len: usize| {
            let offsets = (0..2 * STRETCH_BYTES).step_by(len);
            Vec::from_iter(offsets.filter_map(|offset| completed_stretch(offset, len)))
        };
        assert_eq!(stretches(200_000), [0..STRETCH_BYTES, STRETCH_BYTES..2 * STRETCH_BYTES]);
        assert_eq!(stretches(32 << 10), stretches(200_000));
        assert_eq!(stretches(16 << 10), []);
    }

    #[test]
    fn the_bytes_written_before_an_error_are_reported() -> std::io::Result<()> {
        let file = fs::File::open("/dev/null")?;
        assert_eq!(write_at(&file, b"x", 0), (0, Err(Errno::BADF)), "opened for reading only");
        Ok(())
    }
}
