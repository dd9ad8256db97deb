//! Performs the disk jobs of a block volume on the simulated disk.
//!
//! The data start at block 0 and are followed by the label, which identifies the copy. The
//! write-intent log starts at [`INTENT_LOG`]. It has one block for each region, and one block that
//! stands for the whole disk. Any non-zero content means dirty, even if the block is torn or
//! corrupt. After the log, the node records which label it expects to find.

use std::{collections::BTreeSet, ops::Range};

use havre_core::{
    effect::{Outcome, VolumeRequest},
    ids::OpId,
    machine::Out,
    replication::intent::DirtyRegionId,
    rng::Rng,
};
use havre_replication::blocks::{
    BlockDisks, BlockGeometry, DiskExtent, DiskFailure, DiskFailureKind, DiskJob, DiskShape,
    DiskWork,
};

use super::{
    VolumeAction, VolumeConfig,
    opening::{Opening, SimulatedLabels},
    scripts::{DiskScript, DiskScripts},
};
use crate::disk::{Block, DiskArea, DiskDone, DiskError, DiskOp};

/// The first block of the write-intent log.
pub const INTENT_LOG: u64 = 1 << 32;

/// The information about the disk that a source or target can read without I/O.
#[derive(Debug, Clone)]
pub(super) struct OpenDisk {
    geometry: BlockGeometry,
    size: u64,
    pub(super) dirty_regions: BTreeSet<DirtyRegionId>,
}

impl OpenDisk {
    /// Updates the set of dirty regions for a job that is starting.
    pub(super) fn note(&mut self, work: &DiskWork) {
        match work {
            DiskWork::Mark(dirty_regions) | DiskWork::LogIntentFirst(dirty_regions) => {
                self.dirty_regions.extend(dirty_regions)
            }
            DiskWork::Unmark(dirty_regions) => {
                self.dirty_regions.retain(|dirty_region| !dirty_regions.contains(dirty_region))
            }
            _ => {}
        }
    }
}

impl BlockDisks for OpenDisk {
    fn geometry(&self) -> BlockGeometry {
        self.geometry
    }

    fn shape(&self, disk: u8) -> Option<DiskShape> {
        (disk == 0).then_some(DiskShape { size: self.size, origin: 1 })
    }

    fn is_hole(&self, _: DiskExtent) -> bool {
        false
    }

    fn dirty_regions(&self) -> Vec<DirtyRegionId> {
        self.dirty_regions.iter().copied().collect()
    }
}

#[derive(Clone)]
pub(super) enum ImageTask {
    Job(DiskJob),
    Probe(OpId, DiskArea),
    /// The current stage of opening the disk for a role.
    Opening,
}

pub(super) enum ImageReport {
    Job(DiskJob, Result<(), DiskFailure>),
    Probed(OpId, Outcome),
    /// The data path has left its role and takes no new one. The value is the outcome of that
    /// change.
    Left(Outcome),
    Opened(VolumeRequest, OpenDisk),
}

#[derive(Clone)]
pub(super) struct SimulatedImage {
    /// The disk's size and geometry. Its set of dirty regions is always empty.
    pub(super) disk: OpenDisk,
    /// Whether a flush has failed since boot. Cached data may then be missing from the disk, and no
    /// later flush reports that.
    pub(super) distrusts_cache: bool,
    pub(super) scripts: DiskScripts<ImageTask>,
    pub(super) running_jobs: usize,
    /// The jobs of the previous role that must still be performed.
    pub(super) left: Vec<DiskJob>,
    pub(super) opening: Option<Opening>,
    pub(super) labels: SimulatedLabels,
}

impl SimulatedImage {
    pub(super) fn new(config: &VolumeConfig, rng: Rng) -> Self {
        let piece_bytes = config.region_blocks.div_ceil(64) as usize * Block::BYTES;
        let geometry = BlockGeometry {
            block_bytes: Block::BYTES,
            region_bytes: config.region_blocks * Block::BYTES as u64,
            piece_bytes,
            transfer_bytes: 2 * piece_bytes,
        };
        let size = config.blocks() * Block::BYTES as u64;
        Self {
            disk: OpenDisk { geometry, size, dirty_regions: BTreeSet::new() },
            distrusts_cache: false,
            scripts: DiskScripts::default(),
            running_jobs: 0,
            left: Vec::new(),
            opening: None,
            labels: SimulatedLabels::new(config, rng),
        }
    }

    pub(super) fn probe(&mut self, op: OpId, area: DiskArea) {
        self.scripts.begin(ImageTask::Probe(op, area), vec![vec![DiskOp::Probe(area)]]);
    }

    pub(super) fn begin(&mut self, job: DiskJob) {
        let reads = |blocks: Range<u64>| vec![blocks.map(DiskOp::Read).collect()];
        let script = match &job.work {
            DiskWork::Read(region) | DiskWork::Digest { region, .. } => reads(blocks_of(*region)),
            DiskWork::Survey { region, .. } => {
                reads(blocks_of(*region).start..self.disk.size / Block::BYTES as u64)
            }
            DiskWork::Write(extent) => {
                let contents = job.buffer.chunks(Block::BYTES).map(Block::from_bytes);
                vec![
                    blocks_of(*extent)
                        .zip(contents)
                        .map(|(at, it)| DiskOp::Write(at, it))
                        .collect(),
                ]
            }
            DiskWork::Zero(extent) => {
                vec![blocks_of(*extent).map(|at| DiskOp::Write(at, Block::default())).collect()]
            }
            DiskWork::Flush { .. } | DiskWork::FlushAll => vec![vec![DiskOp::Flush]],
            DiskWork::Mark(dirty_regions) | DiskWork::LogIntentFirst(dirty_regions) => {
                self.marking(dirty_regions)
            }
            DiskWork::Unmark(dirty_regions) => {
                vec![self.log_writes(dirty_regions, Block::default())]
            }
            DiskWork::RenewLabels | DiskWork::RenewLabelsFirst => self.labels.renewal(),
            DiskWork::Hold(_) | DiskWork::CheckLabels => Vec::new(),
        };
        self.running_jobs += 1;
        self.scripts.begin(ImageTask::Job(job), script);
    }

    pub(super) fn marking(&self, dirty_regions: &[DirtyRegionId]) -> DiskScript {
        vec![self.log_writes(dirty_regions, Block::whole(1)), vec![DiskOp::Flush]]
    }

    fn log_writes(&self, dirty_regions: &[DirtyRegionId], content: Block) -> Vec<DiskOp> {
        let place =
            |dirty_region: &DirtyRegionId| INTENT_LOG + dirty_region.0.min(self.disk.regions(0));
        dirty_regions
            .iter()
            .map(|dirty_region| DiskOp::Write(place(dirty_region), content))
            .collect()
    }

    pub(super) fn disk_done(&mut self, id: u64, done: DiskDone) {
        self.distrusts_cache |= self.scripts.disk_done(id, &done);
    }

    pub(super) fn take_operations(&mut self, out: &mut Out<VolumeAction>) {
        self.scripts.take_operations(out);
    }

    pub(super) fn next_report(&mut self) -> Option<ImageReport> {
        loop {
            if let Some(report) = self.continue_leaving() {
                return Some(report);
            }
            let report = match self.scripts.ended.pop_front()? {
                (ImageTask::Job(job), read) => Some(self.job_ended(job, read)),
                (ImageTask::Probe(op, area), probed) => {
                    let outcome = match probed {
                        Ok(_) => Outcome::Done,
                        Err(DiskError::Full) if area == DiskArea::Data => {
                            Outcome::Full("the data".to_owned())
                        }
                        Err(error) => Outcome::Failed(error.to_string()),
                    };
                    Some(ImageReport::Probed(op, outcome))
                }
                (ImageTask::Opening, read) => self.continue_opening(read),
            };
            if report.is_some() {
                return report;
            }
        }
    }

    fn job_ended(&mut self, mut job: DiskJob, read: Result<Vec<Block>, DiskError>) -> ImageReport {
        self.running_jobs -= 1;
        let blocks = match read {
            Ok(blocks) => blocks,
            Err(error) => {
                let is_full = error == DiskError::Full;
                let kind = if is_full { DiskFailureKind::Full } else { DiskFailureKind::Broken };
                return ImageReport::Job(job, Err(DiskFailure { kind, text: error.to_string() }));
            }
        };
        let bytes: Vec<u8> = blocks.iter().flat_map(|block| block.to_bytes()).collect();
        let geometry = self.disk.geometry;
        match job.work {
            DiskWork::Read(_) => job.buffer[..bytes.len()].copy_from_slice(&bytes),
            DiskWork::Digest { shape, .. } => {
                // After a failed flush, a read may return data that never reached the disk. A
                // target must not offer such data as its copy. It reports digests that never match,
                // so that the source sends everything again.
                let doubts = self.distrusts_cache && shape.is_some();
                let digests = &mut job.buffer[..geometry.digests_bytes()];
                digests.fill(u8::from(doubts));
                geometry.digest(if doubts { &[] } else { &bytes }, 0, digests);
            }
            DiskWork::Survey { region, .. } => {
                let regions = bytes.chunks(geometry.region_bytes as usize);
                let numbered = regions.zip(region.offset / geometry.region_bytes..);
                let has_data =
                    |bytes: &[u8]| self.distrusts_cache || bytes.iter().any(|it| *it != 0);
                job.found =
                    numbered.filter(|(bytes, _)| has_data(bytes)).map(|(_, at)| at).collect();
            }
            _ => {}
        }
        ImageReport::Job(job, Ok(()))
    }
}

fn blocks_of(extent: DiskExtent) -> Range<u64> {
    extent.offset / Block::BYTES as u64..extent.end() / Block::BYTES as u64
}
