//! The workloads of `havre bench` that read or write long files.

use std::{
    fs::{self, File, OpenOptions},
    io::{self, Write as _},
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
    time::{Duration, Instant},
};

use super::{
    aio::BLOCK,
    work::{direct, repeat},
};

/// The folder for the files of these workloads. The benchmark removes it after each workload.
pub(super) const FOLDER: &str = "streaming";
/// The size of the sequential workload's file. The workload repeatedly writes the whole file and
/// syncs it.
pub(super) const SEQUENTIAL_BYTES: u64 = 256 << 20;
const READ_BYTES: u64 = 512 << 20;
const MIB: usize = 1 << 20;
/// A recorder appends frames to a segment. When the segment is full, the recorder syncs it and
/// deletes the one before.
const FRAME_BYTES: usize = 64 << 10;
const SEGMENT_MIB: usize = 8;

/// Where a read finds its data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ReadSource {
    /// On the disk, through the page cache.
    Cold,
    /// In the page cache.
    Cached,
    /// On the disk, with `O_DIRECT`.
    Direct,
}

pub(super) fn sequential(folder: &Path, bytes: usize, time: Duration) -> io::Result<f64> {
    let file = File::create(folder.join("written"))?;
    let block = vec![3u8; bytes];
    // Data that is only in a cache does not count as written.
    let passes = repeat(time, || {
        (0..SEQUENTIAL_BYTES).step_by(bytes).try_for_each(|at| file.write_all_at(&block, at))?;
        file.sync_all()
    })?;
    Ok(passes * SEQUENTIAL_BYTES as f64 / bytes as f64)
}

/// Records `count` streams, each on its own thread. Returns MiB per second.
pub(super) fn record(folder: &Path, count: usize, time: Duration) -> io::Result<f64> {
    let begun = Instant::now();
    let stream = |number: usize| -> io::Result<usize> {
        let path = |segment: usize| folder.join(format!("camera{number}-{segment}"));
        let (frame, mut segments) = (vec![4u8; FRAME_BYTES], 0);
        while segments == 0 || begun.elapsed() < time {
            let mut file = File::create(path(segments))?;
            (0..SEGMENT_MIB * MIB / FRAME_BYTES).try_for_each(|_| file.write_all(&frame))?;
            file.sync_all()?;
            segments.checked_sub(1).map_or(Ok(()), |before| fs::remove_file(path(before)))?;
            segments += 1;
        }
        Ok(segments * SEGMENT_MIB)
    };
    let written = std::thread::scope(|scope| {
        let threads = Vec::from_iter((0..count).map(|number| scope.spawn(move || stream(number))));
        let ended = threads.into_iter().map(|it| it.join().map_err(|_| io::ErrorKind::Other)?);
        ended.sum::<io::Result<usize>>()
    })?;
    Ok(written as f64 / begun.elapsed().as_secs_f64())
}

/// Reads a file from start to end and returns MiB per second. The first call only creates the file.
pub(super) fn read(folder: &Path, source: ReadSource, time: Duration) -> io::Result<f64> {
    let (path, mut memory) = (folder.join("read"), vec![6u8; MIB + BLOCK]);
    let start = memory.as_ptr().addr().wrapping_neg() % BLOCK;
    let (block, offsets) = (&mut memory[start..start + MIB], (0..READ_BYTES).step_by(MIB));
    if let Ok(file) = File::create_new(&path) {
        offsets.into_iter().try_for_each(|offset| file.write_all_at(block, offset))?;
        return file.sync_all().map(|()| 0.0);
    }
    let flags = if source == ReadSource::Direct { direct() } else { 0 };
    let file = OpenOptions::new().read(true).custom_flags(flags).open(path)?;
    // A second pass would find the data in a cache.
    let time = if source == ReadSource::Cached { time } else { Duration::ZERO };
    let passes = repeat(time, || offsets.clone().try_for_each(|at| file.read_exact_at(block, at)))?;
    Ok(passes * (READ_BYTES >> 20) as f64)
}
