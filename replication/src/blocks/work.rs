//! What is done to the images of a module, by somebody who may wait for the disk.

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
    /// The result of a survey.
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
    /// Nothing waits for its end.
    Upkeep,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DiskFailure {
    pub kind: DiskFailureKind,
    /// What has failed, and what to do.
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
    /// If it fails for lack of room, the buffer gets what the disk holds there now.
    Write(DiskExtent),
    Zero(DiskExtent),
    /// Does nothing, but is ordered like a write.
    Hold(DiskExtent),
    Flush {
        disk: u8,
    },
    FlushAll,
    /// Puts the digests of a region at the beginning of the buffer. A target first gives its disk
    /// the source's size.
    Digest {
        region: DiskExtent,
        shape: Option<DiskShape>,
    },
    /// Finds the first regions with data, from this one on: as many as the source's machine takes
    /// in one list. A target first gives its disk the source's size.
    Survey {
        region: DiskExtent,
        shape: Option<DiskShape>,
    },
    Mark(Vec<DirtyRegionId>),
    /// The same, and later writes wait for it.
    LogIntentFirst(Vec<DirtyRegionId>),
    Unmark(Vec<DirtyRegionId>),
    RenewLabels,
    /// The same, and later writes wait for it.
    RenewLabelsFirst,
    CheckLabels,
}

/// What two jobs must not change at once, because their order matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ChangedPart {
    Nothing,
    Blocks(DiskExtent),
    DirtyRegions,
    /// Marks that later changes of blocks wait for.
    DirtyRegionsBeforeBlocks,
    Labels,
    /// Labels that later changes of blocks wait for.
    LabelsBeforeBlocks,
}

impl ChangedPart {
    /// Whether a job that changes `other` must wait for an earlier one that changes this.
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

    /// Whether it is still done when the role has ended: regions that a clean end has cleared need
    /// not be compared at the next start.
    pub fn outlives_role(&self) -> bool {
        self.changes() == ChangedPart::DirtyRegions
    }

    /// Whether it takes a moment on a fast disk, and needs no scratch buffer.
    pub const fn is_short(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Write(_) | Self::Flush { .. } | Self::FlushAll)
    }
}
