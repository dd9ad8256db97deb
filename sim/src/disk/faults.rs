//! What can go wrong with a disk, how long it takes, and what really went wrong.

use serde::{Deserialize, Serialize};

use super::DiskOp;
use crate::{chance::Chance, volume::INTENT_LOG};

/// Every operation, in parts per million.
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

/// Shortest and longest duration of operations, in microseconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskTiming {
    pub read_us: (u64, u64),
    /// Writes (into the cache), renames, removals.
    pub write_us: (u64, u64),
    /// Flushes, file and directory syncs.
    pub flush_us: (u64, u64),
}

impl Default for DiskTiming {
    fn default() -> Self {
        // A solid-state disk under a file system; measured spans of docs/performance.md.
        Self { read_us: (20, 120), write_us: (5, 60), flush_us: (200, 3_000) }
    }
}

/// The part of a node's storage that a fault strikes.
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
    /// Whether an operation touches this area.
    fn has(self, op: &DiskOp) -> bool {
        let its = match op {
            DiskOp::Read(block) | DiskOp::Write(block, _) if *block < INTENT_LOG => Self::Data,
            DiskOp::Flush => Self::Data,
            DiskOp::Probe(area) => *area,
            _ => Self::State,
        };
        self == Self::Whole || self == its
    }
}

/// What goes wrong from now on. The default is a healthy disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskFaults {
    /// Where the faults strike.
    pub area: DiskArea,
    /// No operation ends until the fault does.
    pub hangs: bool,
    /// The data cannot be opened for the application, as when a mount fails or a port is taken.
    pub cannot_serve: bool,
    /// Every duration is multiplied by this.
    pub slowdown: u32,
    /// Writes of blocks and files fail with ENOSPC.
    pub full: bool,
    /// Reads that fail with EIO, per million.
    pub read_error_ppm: u32,
    /// Writes that fail with EIO, per million.
    pub write_error_ppm: u32,
    /// Flushes and syncs that fail with EIO, per million. What such a flush covered is forgotten.
    pub flush_error_ppm: u32,
    /// Flushes report success and do nothing (broken hardware; outside what Havre promises).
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

/// What went wrong so far: a fault that hit nothing proves nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DiskHits {
    /// Operations that were slowed down.
    pub slowed: u64,
    /// Operations refused with ENOSPC.
    pub full: u64,
    /// Operations failed with EIO.
    pub errors: u64,
    /// Flushes that lied.
    pub lied: u64,
    /// Writes that went astray.
    pub misdirected: u64,
    /// Blocks and files spoiled.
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
    /// The same area, where every operation fails.
    #[must_use]
    pub const fn failing(self) -> Self {
        Self { read_error_ppm: ALL, write_error_ppm: ALL, flush_error_ppm: ALL, ..self }
    }

    /// Whether no write can become durable in the area.
    pub const fn is_broken(&self) -> bool {
        self.hangs || self.write_error_ppm == ALL || self.flush_error_ppm == ALL
    }

    pub(super) const fn state_hangs(&self) -> bool {
        self.hangs && !matches!(self.area, DiskArea::Data)
    }

    /// The faults that strike this operation.
    pub(super) fn of(&self, op: &DiskOp) -> Self {
        if self.area.has(op) { *self } else { Self::default() }
    }

    /// Whether, and how, operation `number` fails.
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
                // `state full` stands for a state directory that takes no record, whatever the
                // cause. A server gets through an ordinary full disk with the room that it keeps.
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
