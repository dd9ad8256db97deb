//! The cases of `havre bench copies`: the data that each case copies, and how the copy is timed.

use std::{
    fs,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use clap::ValueEnum;
use havre_core::{replication::source::CHECKPOINT_PERIOD, status::State};

use super::{
    data::{CopiedData, MIB, amount},
    rsync,
};
use crate::{
    bench::{
        aio::BLOCK,
        daemons::{DaemonPair, MeasuredSettings},
        interrupt,
        work::{FILE_BYTES, filled},
    },
    machines::directory::LaboratoryDirectory,
};

/// The name of the directory that holds the test data. This directory is moved into the replicated
/// directory for each measurement, and out again afterwards.
const TREE: &str = "tree";
/// How long the writer's rate is measured before the initial sync, and again after it.
const WRITER_ALONE: Duration = Duration::from_secs(2);

/// A measured value, or `None` if the copy exceeded the time limit.
pub(super) type Figure = Option<f64>;
/// The name and the measured value of each row.
type Figures = Vec<(String, Figure)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum CopyCase {
    /// Initial sync of 6 GiB in 100 files, then a resync after 1 GiB of them has changed.
    Large,
    /// Initial sync of 100 000 files of 12 KiB.
    Small,
    /// Initial sync of a sparse 1 TiB file that holds 16 MiB of data.
    Sparse,
    /// Resync of a million files after 60 s without writes.
    Quiet,
    /// The rate of a writer on the primary during an initial sync of 2 GiB.
    Writer,
}

impl CopyCase {
    pub(super) const ALL: [Self; 5] =
        [Self::Large, Self::Small, Self::Sparse, Self::Quiet, Self::Writer];

    pub(super) fn data(self, shrink: u64) -> CopiedData {
        let large = |mib: u64| {
            let files = (100 / shrink).max(1);
            CopiedData::dense(files, (mib * MIB / shrink).div_ceil(files))
        };
        match self {
            Self::Large => large(6_144),
            Self::Small => CopiedData::dense(100_000 / shrink, 12_885),
            Self::Sparse => CopiedData { files: 1, size: 1 << 40, filled: 16 * MIB },
            Self::Quiet => CopiedData::dense(1_000_000 / shrink, 0),
            Self::Writer => large(2_048),
        }
    }
}

/// The directories, the scale and the time limit of the benchmark.
pub(super) struct CopyTrial {
    pub(super) directories: [PathBuf; 2],
    pub(super) shrink: u64,
    pub(super) limit: Duration,
}

impl CopyTrial {
    /// Creates the data of a case. All rounds use the same data.
    pub(super) fn write(&self, case: CopyCase) -> Result<LaboratoryDirectory> {
        let store = LaboratoryDirectory::swept_in(&self.directories[0], "bench")?;
        case.data(self.shrink).write(&store.path().join(TREE))?;
        Ok(store)
    }

    fn initial_sync_row(&self, case: CopyCase) -> String {
        format!("initial sync of {}, s", case.data(self.shrink))
    }

    const fn changed_mib(&self) -> u64 {
        1_024 / self.shrink
    }

    fn resync_row(&self) -> String {
        format!(
            "return after {} has changed in pieces of 1 MiB, s",
            amount(self.changed_mib() * MIB)
        )
    }

    /// Flushes both file systems, so that the writeback of one step does not slow down the next
    /// step.
    fn settle(&self) -> Result<()> {
        self.directories.iter().try_for_each(|at| Ok(rustix::fs::syncfs(fs::File::open(at)?)?))
    }

    pub(super) fn by_havre(
        &self,
        case: CopyCase,
        store: &Path,
        program: &Path,
        resyncs: u32,
    ) -> Result<Figures> {
        let mut pair = DaemonPair::new(&self.directories, program, MeasuredSettings::DEFAULT)?;
        let inside = pair.machine(0).disk(0).join(TREE);
        fs::rename(store.join(TREE), &inside)?;
        pair.serve()?;
        self.settle()?;
        let figures = match case {
            CopyCase::Large => self.sync_and_resync(&pair),
            CopyCase::Small | CopyCase::Sparse => {
                Ok(vec![(self.initial_sync_row(case), self.follow(&pair)?)])
            }
            CopyCase::Quiet => self.resyncs_after_idle_time(&pair, resyncs),
            CopyCase::Writer => self.copy_beside_writer(&pair),
        }?;
        [1, 0].into_iter().try_for_each(|node| pair.cluster.power_off(node))?;
        fs::rename(inside, store.join(TREE))?;
        Ok(figures)
    }

    fn follow(&self, pair: &DaemonPair) -> Result<Figure> {
        Ok(pair.follow(self.limit)?.map(|took| took.as_secs_f64()))
    }

    fn sync_and_resync(&self, pair: &DaemonPair) -> Result<Figures> {
        let first = self.follow(pair)?;
        let mut figures = vec![(self.initial_sync_row(CopyCase::Large), first)];
        if first.is_some() {
            pair.wait_for(0, State::Prim)?;
            // Wait until the dirty regions of the initial sync are cleared, or the resync would
            // copy them again. Older releases need two checkpoints for that.
            pause(
                if self.shrink == 1 { 2 * CHECKPOINT_PERIOD } else { Duration::ZERO }
                    + Duration::from_secs(2),
            )?;
            pair.stop_secondary()?;
            let (data, top) = (CopyCase::Large.data(self.shrink), pair.directory.join(TREE));
            // Write different bytes in each round.
            let seed = havre_linux::daemon::clock::now().as_nanos();
            pair.on_primary(|| data.change(&top, self.changed_mib(), seed))?;
            self.settle()?;
            figures.push((self.resync_row(), self.follow(pair)?));
        }
        Ok(figures)
    }

    fn resyncs_after_idle_time(&self, pair: &DaemonPair, resyncs: u32) -> Result<Figures> {
        let data = CopyCase::Quiet.data(self.shrink);
        let first = self.follow(pair)?;
        let mut figures = vec![(self.initial_sync_row(CopyCase::Quiet), first)];
        let (quiet, begun) = (Duration::from_secs(60) / self.shrink as u32, Instant::now());
        for _ in (0..resyncs).filter(|_| first.is_some()) {
            pair.wait_for(0, State::Prim)?;
            pause(quiet.saturating_sub(begun.elapsed()))?;
            pair.stop_secondary()?;
            let row = format!("return after {quiet:?} of quiet, {data}, s");
            figures.push((row, self.follow(pair)?));
        }
        Ok(figures)
    }

    /// Times an initial sync while a writer runs on the primary. The writer flushes every block, as
    /// a database does with its log.
    fn copy_beside_writer(&self, pair: &DaemonPair) -> Result<Figures> {
        let file = pair.on_primary(|| Ok(filled(&pair.directory, 0)?))?;
        let rate = |should_continue: &(dyn Fn(Duration) -> bool + Sync)| {
            let (begun, mut count) = (Instant::now(), 0);
            while count == 0 || should_continue(begun.elapsed()) {
                file.write_all_at(&[count as u8 | 1; BLOCK], count * BLOCK as u64 % FILE_BYTES)?;
                file.sync_data()?;
                count += 1;
            }
            anyhow::Ok(count as f64 / begun.elapsed().as_secs_f64())
        };
        let span = WRITER_ALONE / self.shrink.min(10) as u32;
        let (alone, ended) = (rate(&|took| took < span)?, AtomicBool::new(false));
        let (took, beside) = std::thread::scope(|scope| {
            let writer = scope.spawn(|| rate(&|_| !ended.load(Ordering::Relaxed)));
            let took = self.follow(pair);
            ended.store(true, Ordering::Relaxed);
            anyhow::Ok((took?, writer.join().ok().context("the writer has panicked")??))
        })?;
        let row =
            format!("initial sync of {} beside a writer, s", CopyCase::Writer.data(self.shrink));
        let mut figures = vec![(row, took)];
        figures
            .push(("  the writer's rate meanwhile / its rate alone".into(), Some(beside / alone)));
        if took.is_some() {
            let in_sync = rate(&|took| took < span)?;
            figures.push((
                "  the writer's rate meanwhile / its rate in sync".into(),
                Some(beside / in_sync),
            ));
        }
        Ok(figures)
    }

    pub(super) fn by_rsync(&self, case: CopyCase, store: &Path) -> Result<Figures> {
        let time = |from: &Path| {
            self.settle()?;
            rsync::copy(from, &self.directories[1], self.limit)
        };
        let mut figures = Vec::new();
        // Measure rsync only in these two cases. In `Sparse` it would read every byte of the holes,
        // and in `Quiet` it would scan every file name.
        if matches!(case, CopyCase::Large | CopyCase::Small) {
            figures.push((self.initial_sync_row(case), time(&store.join(TREE))?));
        }
        if case == CopyCase::Large {
            let one = LaboratoryDirectory::swept_in(&self.directories[0], "bench")?;
            CopiedData::dense(1, self.changed_mib() * MIB).write(one.path())?;
            figures.push((self.resync_row(), time(one.path())?));
        }
        Ok(figures)
    }
}

fn pause(span: Duration) -> Result<()> {
    let begun = Instant::now();
    while begun.elapsed() < span {
        interrupt::check()?;
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}
