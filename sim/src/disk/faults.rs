//! The faults and timing of a simulated disk, and counters of the operations that faults affected.

use serde::{Deserialize, Serialize};

use super::DiskOp;
use crate::{chance::Chance, volume::INTENT_LOG};

/// A rate of 100 %, in parts per million.
const ALL: u32 = 1_000_000;

/// Why an operation failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum DiskError {
    /// EIO.
    Io,
    /// ENOSPC.
    Full,
}

impl std::fmt::Display for DiskError {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Io => "input/output error",
            Self::Full => "no space left on device",
        })
    }
}

impl std::error::Error for DiskError {}

/// The minimum and maximum durations of disk operations, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskTiming {
    pub read_us: (u64, u64),
    /// The duration of a write into the cache, a rename or a removal.
    pub write_us: (u64, u64),
    /// The duration of a flush, or of a sync of a file or directory.
    pub flush_us: (u64, u64),
}

impl Default for DiskTiming {
    fn default() -> Self {
        // These ranges model a file system on an SSD, as measured in docs/performance.md.
        Self { read_us: (20, 120), write_us: (5, 60), flush_us: (200, 3_000) }
    }
}

/// The part of a node's storage that a fault affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum DiskArea {
    #[default]
    Whole,
    /// The replicated data.
    Data,
    /// The state directory: records and the write-intent log.
    State,
}

impl DiskArea {
    /// Returns whether an operation accesses this area.
    fn has(self, op: &DiskOp) -> bool {
        let accessed = match op {
            DiskOp::Read(block) | DiskOp::Write(block, _) if *block < INTENT_LOG => Self::Data,
            DiskOp::Flush => Self::Data,
            DiskOp::Probe(area) => *area,
            _ => Self::State,
        };
        self == Self::Whole || self == accessed
    }
}

/// The active faults of a disk. The default is a healthy disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskFaults {
    /// The area that the faults affect.
    pub area: DiskArea,
    /// If set, no operation completes until the fault ends.
    pub hangs: bool,
    /// If set, the data cannot be made available to the application. On a real server this happens
    /// when a mount fails or a port is in use.
    pub cannot_serve: bool,
    /// If set, the data path's thread blocks when it is asked to serve, although the disks work.
    #[serde(default)]
    pub serving_hangs: bool,
    /// The factor by which the duration of every operation is multiplied.
    pub slowdown: u32,
    /// Writes of blocks and files fail with ENOSPC.
    pub full: bool,
    /// Reads that fail with EIO, per million.
    pub read_error_ppm: u32,
    /// Writes that fail with EIO, per million.
    pub write_error_ppm: u32,
    /// Flushes and syncs that fail with EIO, per million. If a flush fails, its writes never become
    /// durable, even through a later flush.
    pub flush_error_ppm: u32,
    /// If set, flushes report success but do nothing. This models broken hardware, which Havre's
    /// guarantees do not cover.
    pub lying_flush: bool,
    /// Writes that reach the neighbouring block instead, per million (broken hardware).
    pub misdirect_ppm: u32,
}

impl Default for DiskFaults {
    fn default() -> Self {
        Self {
            area: DiskArea::Whole,
            hangs: false,
            cannot_serve: false,
            serving_hangs: false,
            slowdown: 1,
            full: false,
            read_error_ppm: 0,
            write_error_ppm: 0,
            flush_error_ppm: 0,
            lying_flush: false,
            misdirect_ppm: 0,
        }
    }
}

/// Counts the operations that faults have affected. A fault that affected nothing has tested
/// nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DiskHits {
    /// Operations that were slowed down.
    pub slowed: u64,
    /// Operations refused with ENOSPC.
    pub full: u64,
    /// Operations that failed with EIO.
    pub errors: u64,
    /// Flushes that falsely reported success.
    pub lied: u64,
    /// Writes that reached the wrong block.
    pub misdirected: u64,
    /// Blocks and files that were corrupted.
    pub rotten: u64,
    /// Writes lost or torn at power cuts.
    pub lost_at_cut: u64,
}

impl DiskHits {
    pub const fn total(&self) -> u64 {
        self.slowed
            + self.full
            + self.errors
            + self.lied
            + self.misdirected
            + self.rotten
            + self.lost_at_cut
    }
}

impl DiskFaults {
    /// Returns these faults, changed so that every read, write and flush in the area fails.
    #[must_use]
    pub const fn failing(self) -> Self {
        Self { read_error_ppm: ALL, write_error_ppm: ALL, flush_error_ppm: ALL, ..self }
    }

    /// Returns whether the faults are so bad that no write in the area can become durable.
    pub const fn is_broken(&self) -> bool {
        self.hangs || self.write_error_ppm == ALL || self.flush_error_ppm == ALL
    }

    pub(super) const fn state_hangs(&self) -> bool {
        self.hangs && !matches!(self.area, DiskArea::Data)
    }

    /// Returns the faults that apply to this operation.
    pub(super) fn of(&self, op: &DiskOp) -> Self {
        if self.area.has(op) { *self } else { Self::default() }
    }

    /// Decides whether the operation with the sequence number `number` fails, and returns the
    /// error.
    pub(super) fn draw(
        &self,
        chance: Chance,
        number: u64,
        op: &DiskOp,
        hits: &mut DiskHits,
    ) -> Option<DiskError> {
        hits.slowed += u64::from(self.slowdown > 1 || self.hangs);
        let (rate, takes_space) = match op {
            DiskOp::Read(_) | DiskOp::ReadFile(_) => (self.read_error_ppm, false),
            DiskOp::Write(..) | DiskOp::WriteFile(..) => (self.write_error_ppm, true),
            DiskOp::Flush | DiskOp::SyncFile(_) | DiskOp::SyncNames => {
                (self.flush_error_ppm, false)
            }
            DiskOp::Probe(area) => {
                let rate = self.write_error_ppm.max(self.flush_error_ppm);
                // A full disk does not fail a probe of the state directory, because a real server
                // has reserved space there. The exception is the fault `state full`, which means
                // that no record can be written at all.
                (rate, (*area == DiskArea::Data || self.area == DiskArea::State) && rate == 0)
            }
            DiskOp::Rename(..) | DiskOp::RemoveFile(_) => (0, false),
        };
        if self.full && takes_space {
            hits.full += 1;
            return Some(DiskError::Full);
        }
        if chance.hits(number, rate) {
            hits.errors += 1;
            return Some(DiskError::Io);
        }
        None
    }
}
