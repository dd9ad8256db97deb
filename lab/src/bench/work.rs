//! The workloads that `havre bench` measures, and how each one runs in a directory.
//!
//! A file workload runs in a separate process, like a real application, so that its memory is not
//! counted as the daemon's memory.

use std::{
    fs::{self, File, OpenOptions},
    io,
    os::unix::fs::{FileExt as _, OpenOptionsExt as _},
    path::Path,
    time::{Duration, Instant},
};

use super::{
    aio::{self, AlignedBlock, BLOCK, WriteRhythm},
    streaming::{self, ReadSource},
};

/// Size of the file that is written at random.
pub(super) const FILE_BYTES: u64 = 64 << 20;
/// The size of a virtual machine's disk image. `IMAGE_DEPTH` is the number of writes in flight
/// before each flush.
const IMAGE_BYTES: u64 = 1 << 30;
const IMAGE_DEPTH: usize = 16;
/// The number of files that the small-files workload creates.
const SMALL_FILES: usize = 10_000;

/// One workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum BenchmarkWork {
    /// Overwrite a block and sync it.
    WriteSync,
    /// Append a block and sync it.
    AppendSync,
    /// Overwrite blocks at random.
    Random,
    /// Overwrite random blocks with `O_DIRECT`, from one thread that keeps `depth` writes in
    /// flight.
    Direct { depth: usize },
    /// Overwrite random blocks with `O_DIRECT`, from `count` threads.
    Threads { count: usize },
    /// Write like QEMU does to a sparse raw image with `cache=none,aio=native`: [`IMAGE_DEPTH`]
    /// random blocks at a time with `O_DIRECT`, then a flush.
    GuestImage,
    /// Write a file from start to end and sync it.
    Sequential { bytes: usize },
    /// Write `count` streams at once, like a video recorder.
    Streams { count: usize },
    /// Read a file from start to end.
    Read(ReadSource),
    /// Create [`SMALL_FILES`] files of one block each.
    SmallFiles,
    /// SQLite, one row per transaction.
    Sqlite(SqliteJournal),
    /// PostgreSQL's own benchmark.
    PgBench { clients: u32 },
}

/// How SQLite makes transactions durable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SqliteJournal {
    /// Write-ahead log, synced at each commit.
    WalFull,
    /// Write-ahead log, synced at checkpoints.
    WalNormal,
    /// Rollback journal, deleted at each commit.
    Delete,
}

impl BenchmarkWork {
    /// All workloads, in the order of the table.
    pub(super) const ALL: [Self; 19] = [
        Self::WriteSync,
        Self::AppendSync,
        Self::Random,
        Self::Direct { depth: 1 },
        Self::Direct { depth: 16 },
        Self::Threads { count: 16 },
        Self::GuestImage,
        Self::Sequential { bytes: 128 << 10 },
        Self::Sequential { bytes: 1 << 20 },
        Self::Streams { count: 32 },
        Self::Read(ReadSource::Cold),
        Self::Read(ReadSource::Cached),
        Self::Read(ReadSource::Direct),
        Self::SmallFiles,
        Self::Sqlite(SqliteJournal::WalFull),
        Self::Sqlite(SqliteJournal::WalNormal),
        Self::Sqlite(SqliteJournal::Delete),
        Self::PgBench { clients: 1 },
        Self::PgBench { clients: 8 },
    ];

    /// Returns the unique name that the table shows and that `--work` accepts.
    pub(super) fn name(self) -> String {
        match self {
            Self::WriteSync => "4 KiB write + fdatasync".into(),
            Self::AppendSync => "4 KiB append + fdatasync".into(),
            Self::Random => "4 KiB random, buffered".into(),
            Self::Direct { depth } => format!("4 KiB random, O_DIRECT, depth {depth}"),
            Self::Threads { count } => format!("4 KiB random, O_DIRECT, {count} threads"),
            Self::GuestImage => "raw image, O_DIRECT, flush every 16".into(),
            Self::Sequential { bytes } => format!("sequential {} KiB", bytes >> 10),
            Self::Streams { count } => format!("{count} recorded streams, 1024 KiB"),
            Self::Read(ReadSource::Cold) => "read 1024 KiB, cold".into(),
            Self::Read(ReadSource::Cached) => "read 1024 KiB, cached".into(),
            Self::Read(ReadSource::Direct) => "read 1024 KiB, O_DIRECT".into(),
            Self::SmallFiles => "create 10 000 files of 4 KiB".into(),
            Self::Sqlite(SqliteJournal::WalFull) => "SQLite, WAL, synchronous=full".into(),
            Self::Sqlite(SqliteJournal::WalNormal) => "SQLite, WAL, synchronous=normal".into(),
            Self::Sqlite(SqliteJournal::Delete) => "SQLite, delete journal".into(),
            Self::PgBench { clients } => format!("PostgreSQL pgbench, {clients} clients"),
        }
    }

    /// Returns whether the workload uses an existing file. Such a workload first creates and
    /// fills the file if necessary.
    pub(super) const fn needs_file(self) -> bool {
        matches!(
            self,
            Self::WriteSync
                | Self::Random
                | Self::Direct { .. }
                | Self::Threads { .. }
                | Self::Read(_)
        )
    }

    /// Runs the workload in `directory` for about `time`. Returns operations per second.
    ///
    /// # Errors
    /// Fails if a system call fails. Also fails for the database workloads, which `database.rs`
    /// measures instead.
    pub(super) fn measure(self, directory: &Path, time: Duration) -> io::Result<f64> {
        let folder = || {
            let folder = directory.join(streaming::FOLDER);
            fs::create_dir_all(&folder).map(|()| folder)
        };
        match self {
            Self::WriteSync => {
                let (file, mut offset) = (filled(directory, 0)?, 0);
                let block = [1u8; BLOCK];
                repeat(time, || {
                    file.write_all_at(&block, offset % FILE_BYTES)?;
                    offset += BLOCK as u64;
                    file.sync_data()
                })
            }
            Self::AppendSync => {
                let (file, mut offset) = (File::create(directory.join("appended"))?, 0);
                let block = [1u8; BLOCK];
                repeat(time, || {
                    file.write_all_at(&block, offset)?;
                    offset += BLOCK as u64;
                    file.sync_data()
                })
            }
            Self::Random => {
                let (file, mut offsets) = (filled(directory, 0)?, Offsets::within(FILE_BYTES, 1));
                let block = [2u8; BLOCK];
                repeat(time, || file.write_all_at(&block, offsets.next()))
            }
            Self::Direct { depth } => {
                let (file, mut offsets) =
                    (filled(directory, direct())?, Offsets::within(FILE_BYTES, 3));
                aio::write(&file, depth, WriteRhythm::Steady, time, || offsets.next())
            }
            Self::Threads { count } => threads(directory, count, time),
            Self::GuestImage => guest_image(directory, time),
            Self::Sequential { bytes } => streaming::sequential(&folder()?, bytes, time),
            Self::Streams { count } => streaming::record(&folder()?, count, time),
            Self::Read(source) => streaming::read(&folder()?, source, time),
            Self::SmallFiles => small_files(directory),
            Self::Sqlite(_) | Self::PgBench { .. } => Err(io::ErrorKind::Unsupported.into()),
        }
    }
}

/// Pseudo-random offsets of blocks: a linear congruential generator with Knuth's MMIX multiplier.
pub(super) struct Offsets {
    state: u64,
    blocks: u64,
}

impl Offsets {
    /// Returns a generator of block offsets within a file of this size.
    pub(super) const fn within(bytes: u64, seed: u64) -> Self {
        Self { state: seed, blocks: bytes / BLOCK as u64 }
    }

    pub(super) fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.state >> 33) % self.blocks * BLOCK as u64
    }
}

/// Repeats an operation for `time`, and at least once; returns operations per second.
pub(super) fn repeat(
    time: Duration,
    mut operation: impl FnMut() -> io::Result<()>,
) -> io::Result<f64> {
    let (begun, mut count) = (Instant::now(), 0u64);
    while count == 0 || begun.elapsed() < time {
        operation()?;
        count += 1;
    }
    Ok(count as f64 / begun.elapsed().as_secs_f64())
}

pub(super) const fn direct() -> i32 {
    rustix::fs::OFlags::DIRECT.bits().cast_signed()
}

/// Opens a file whose blocks are all allocated and durable, so that writes to it allocate nothing.
pub(super) fn filled(directory: &Path, flags: i32) -> io::Result<File> {
    let path = directory.join("random");
    if fs::metadata(&path).map_or(0, |about| about.len()) < FILE_BYTES {
        let file = File::create(&path)?;
        let block = vec![0u8; 1 << 20];
        for offset in 0..FILE_BYTES >> 20 {
            file.write_all_at(&block, offset << 20)?;
        }
        file.sync_all()?;
    }
    OpenOptions::new().write(true).custom_flags(flags).open(path)
}

fn threads(directory: &Path, count: usize, time: Duration) -> io::Result<f64> {
    let file = filled(directory, direct())?;
    let rates: Vec<io::Result<f64>> = std::thread::scope(|scope| {
        let workers: Vec<_> = (0..count)
            .map(|worker| {
                let file = &file;
                scope.spawn(move || {
                    let (memory, mut offsets) =
                        (AlignedBlock::new(5), Offsets::within(FILE_BYTES, worker as u64 + 7));
                    repeat(time, || file.write_all_at(memory.block(), offsets.next()))
                })
            })
            .collect();
        workers
            .into_iter()
            .map(|worker| worker.join().unwrap_or_else(|_| Err(io::ErrorKind::Other.into())))
            .collect()
    });
    rates.into_iter().sum()
}

fn guest_image(directory: &Path, time: Duration) -> io::Result<f64> {
    let path = directory.join("image");
    File::create(&path)?.set_len(IMAGE_BYTES)?;
    let file = OpenOptions::new().write(true).custom_flags(direct()).open(path)?;
    let mut offsets = Offsets::within(IMAGE_BYTES, 5);
    aio::write(&file, IMAGE_DEPTH, WriteRhythm::FlushedBursts, time, || offsets.next())
}

fn small_files(directory: &Path) -> io::Result<f64> {
    let directory = directory.join("small");
    fs::create_dir(&directory)?;
    let block = [5u8; BLOCK];
    let begun = Instant::now();
    for number in 0..SMALL_FILES {
        fs::write(directory.join(format!("file{number:05}")), block)?;
    }
    Ok(SMALL_FILES as f64 / begun.elapsed().as_secs_f64())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workload_names_are_unique() {
        let names: std::collections::BTreeSet<String> =
            BenchmarkWork::ALL.iter().map(|work| work.name()).collect();
        assert_eq!(names.len(), BenchmarkWork::ALL.len());
    }
}
