//! The jobs that read or change a module's disk images. They run on a thread that may block on disk
//! I/O.

use havre_core::{
    ids::Seq,
    replication::{
        intent::{BatchId, DirtyRegionId},
        source::RequestTicket,
    },
};

use super::{BlockBuffer, DiskExtent, DiskShape};

#[derive(Debug, Clone)]
pub struct DiskJob {
    pub(super) purpose: JobPurpose,
    pub work: DiskWork,
    pub buffer: BlockBuffer,
    /// The result of a [`DiskWork::Survey`]: the regions that hold data.
    pub found: Vec<u64>,
}

#[derive(Debug, Clone, Copy)]
pub(super) enum JobPurpose {
    Apply(RequestTicket),
    Flush(RequestTicket),
    DirtyRegions(BatchId),
    Sync,
    Copy {
        round: u64,
    },
    Verify {
        number: u64,
    },
    Element(Seq),
    /// Maintenance of labels or dirty regions. No request waits for the result.
    Upkeep,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskFailure {
    pub kind: DiskFailureKind,
    /// A message that says what has failed and what to do.
    pub text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskFailureKind {
    Full,
    /// The disk itself has failed.
    Broken,
    Other,
}

#[derive(Debug, Clone)]
pub enum DiskWork {
    Read(DiskExtent),
    /// Writes the buffer. If the write fails because the file system is full, the buffer is filled
    /// with the current content of the extent.
    Write(DiskExtent),
    Zero(DiskExtent),
    /// Does no I/O, but is ordered like a write, so that no write to the extent runs at the same
    /// time.
    Hold(DiskExtent),
    Flush {
        disk: u8,
    },
    FlushAll,
    /// Writes the digests of a region to the start of the buffer. A target first resizes its disk
    /// to the size of the source's disk.
    Digest {
        region: DiskExtent,
        shape: Option<DiskShape>,
    },
    /// Finds the next regions that hold data, starting at `region`. It finds at most as many
    /// regions as the source's state machine accepts in one list. A target first resizes its disk
    /// to the size of the source's disk.
    Survey {
        region: DiskExtent,
        shape: Option<DiskShape>,
    },
    Mark(Vec<DirtyRegionId>),
    /// Marks regions as dirty like `Mark`, and makes later writes wait until that is done.
    LogIntentFirst(Vec<DirtyRegionId>),
    Unmark(Vec<DirtyRegionId>),
    RenewLabels,
    /// Renews the labels like `RenewLabels`, and makes later writes wait until that is done.
    RenewLabelsFirst,
    CheckLabels,
}

/// The part of the images that a job changes. Two jobs must not change the same part at the same
/// time, because their order matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangedPart {
    Nothing,
    Blocks(DiskExtent),
    DirtyRegions,
    /// The dirty regions. Later changes to blocks must wait for this job.
    DirtyRegionsBeforeBlocks,
    Labels,
    /// The labels. Later changes to blocks must wait for this job.
    LabelsBeforeBlocks,
}

impl ChangedPart {
    /// Returns whether a job that changes `other` must wait for an earlier job that changes `self`.
    pub(super) fn meets(self, other: Self) -> bool {
        match (self, other) {
            (Self::DirtyRegionsBeforeBlocks, Self::Blocks(_) | Self::DirtyRegions)
            | (Self::DirtyRegions, Self::DirtyRegionsBeforeBlocks)
            | (Self::LabelsBeforeBlocks, Self::Blocks(_) | Self::Labels)
            | (Self::Labels, Self::LabelsBeforeBlocks) => true,
            (Self::Blocks(one), Self::Blocks(other)) => one.overlaps(other),
            _ => self == other && self != Self::Nothing,
        }
    }
}

impl DiskWork {
    pub(super) const fn changes(&self) -> ChangedPart {
        match self {
            Self::Write(extent) | Self::Zero(extent) | Self::Hold(extent) => {
                ChangedPart::Blocks(*extent)
            }
            Self::Mark(_) | Self::Unmark(_) => ChangedPart::DirtyRegions,
            Self::LogIntentFirst(_) => ChangedPart::DirtyRegionsBeforeBlocks,
            Self::RenewLabels | Self::CheckLabels => ChangedPart::Labels,
            Self::RenewLabelsFirst => ChangedPart::LabelsBeforeBlocks,
            _ => ChangedPart::Nothing,
        }
    }

    /// Returns whether this work must still be done after the role has ended. That is true only for
    /// updates of the dirty regions. A clean shutdown clears dirty regions, so that the next start
    /// need not compare them.
    pub fn outlives_role(&self) -> bool {
        self.changes() == ChangedPart::DirtyRegions
    }

    /// Returns whether this work is quick on a fast disk and needs no scratch buffer.
    pub const fn is_short(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Write(_) | Self::Flush { .. } | Self::FlushAll)
    }
}
