//! Switches the simulated disk from one replication role to the next. Finishes the old role's jobs,
//! and then reads the write-intent log and the label. The label identifies the copy, and is checked
//! with the same rules as on real disks.

use havre_core::{
    effect::{Outcome, VolumeRequest},
    replication::{
        intent::DirtyRegionId,
        label::{CopyIdentity, CopyLabel, FoundLabel, NotedLabel, standing},
    },
    rng::Rng,
};
use havre_replication::blocks::{BlockDisks as _, DiskJob};

use super::{
    INTENT_LOG, VolumeConfig,
    image::{ImageReport, ImageTask, OpenDisk, SimulatedImage},
    scripts::DiskScript,
};
use crate::disk::{Block, DiskError, DiskOp};

pub const EDITION_BITS: u32 = 32;

/// The label of the copy, and this node's note of the label that it expects. Each holds the copy's
/// ID and an edition (version) number. Each fits into one sector, so it is never torn. The value 0
/// means that the label or note does not exist.
#[derive(Clone)]
pub(super) struct SimulatedLabels {
    /// The block numbers of the label and the note, or `None` if this run uses no labels.
    places: Option<[u64; 2]>,
    label: u64,
    note: u64,
    rng: Rng,
}

impl SimulatedLabels {
    pub(super) fn new(config: &VolumeConfig, rng: Rng) -> Self {
        let places = config.labels.then_some([config.blocks(), INTENT_LOG + config.regions + 1]);
        Self { places, label: 0, note: 0, rng }
    }

    /// Returns the operations that write the label's next edition and then the note.
    pub(super) fn renewal(&mut self) -> DiskScript {
        self.label = self.label.max(self.note) + 1;
        self.note = self.label;
        let writes = self.places.into_iter().flatten().map(|at| (at, Block::whole(self.label)));
        writes.flat_map(|(at, it)| [vec![DiskOp::Write(at, it)], vec![DiskOp::Flush]]).collect()
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum OpeningStage {
    /// The jobs of the previous role are finishing.
    Leaving,
    Reading,
    /// The write-intent log is being made durable, because the entries that were just read may
    /// exist only in the cache.
    Marking,
    Labelling,
}

#[derive(Clone)]
pub(super) struct Opening {
    request: VolumeRequest,
    stage: OpeningStage,
    disk: OpenDisk,
}

impl SimulatedImage {
    pub(super) fn identity(&self) -> CopyIdentity {
        let of = |sector: u64| {
            let (copy, edition) = (sector >> EDITION_BITS, sector & ((1 << EDITION_BITS) - 1));
            (sector != 0).then_some(CopyLabel { copy, edition })
        };
        let noted = of(self.labels.note).map(|label| NotedLabel { label, at_rest: false });
        standing(noted, of(self.labels.label).map(|label| FoundLabel { label, in_place: true }))
    }

    pub(super) fn end_role(&mut self, left: Vec<DiskJob>) {
        self.left = left;
    }

    pub(super) fn open(&mut self, request: VolumeRequest) {
        let disk = self.disk.clone();
        self.opening = Some(Opening { request, stage: OpeningStage::Leaving, disk });
    }

    pub(super) fn continue_leaving(&mut self) -> Option<ImageReport> {
        let is_quiet = self.running_jobs == 0;
        let opening =
            self.opening.as_mut().filter(|it| it.stage == OpeningStage::Leaving && is_quiet)?;
        if !self.left.is_empty() {
            let job = self.left.remove(0);
            self.begin(job);
        } else if let VolumeRequest::Close { .. } = opening.request {
            self.opening = None;
            return Some(ImageReport::Left(Outcome::Done));
        } else {
            opening.stage = OpeningStage::Reading;
            let log = INTENT_LOG..=INTENT_LOG + self.disk.regions(0);
            let reads = log.chain(self.labels.places.into_iter().flatten()).map(DiskOp::Read);
            self.scripts.begin(ImageTask::Opening, vec![reads.collect()]);
        }
        None
    }

    pub(super) fn continue_opening(
        &mut self,
        read: Result<Vec<Block>, DiskError>,
    ) -> Option<ImageReport> {
        let mut opening = self.opening.take().expect("its script was running");
        let script = match (opening.stage, read) {
            // Ignore errors in this stage, because an older label or note is harmless.
            (OpeningStage::Labelling, _) => {
                return Some(ImageReport::Opened(opening.request, opening.disk));
            }
            (_, Err(error)) => {
                return Some(ImageReport::Left(Outcome::Failed(format!(
                    "the write-intent log: {error}"
                ))));
            }
            (OpeningStage::Reading, Ok(blocks)) => match self.take_log(&mut opening, &blocks) {
                Ok(script) => script,
                Err(outcome) => return Some(ImageReport::Left(outcome)),
            },
            _ if opening.request == VolumeRequest::Prepare => {
                return Some(ImageReport::Left(Outcome::Done));
            }
            _ => {
                if self.identity().is_foreign() || self.labels.label == 0 {
                    let copy = self.labels.rng.next_u64() >> EDITION_BITS | 1;
                    (self.labels.label, self.labels.note) = (copy << EDITION_BITS, 0);
                }
                opening.stage = OpeningStage::Labelling;
                self.labels.renewal()
            }
        };
        self.scripts.begin(ImageTask::Opening, script);
        self.opening = Some(opening);
        None
    }

    /// Processes the log and the labels that were read. Returns the operations that make the dirty
    /// regions durable. If the request must fail, returns its outcome as the error.
    fn take_log(&mut self, opening: &mut Opening, blocks: &[Block]) -> Result<DiskScript, Outcome> {
        let (log, labels) = blocks.split_at(self.disk.regions(0) as usize + 1);
        let dirty_regions =
            (0..self.disk.regions(0)).map(DirtyRegionId).chain([DirtyRegionId::EVERYTHING]);
        let dirty = dirty_regions.zip(log).filter(|(_, block)| **block != Block::default());
        opening.disk.dirty_regions = dirty.map(|(dirty_region, _)| dirty_region).collect();
        if let [label, note] = labels {
            (self.labels.label, self.labels.note) = (label.0[0], note.0[0]);
        }
        let is_foreign = self.identity().is_foreign();
        let is_unknown = match opening.request {
            VolumeRequest::Prepare if is_foreign => {
                return Err(Outcome::Foreign(format!("{:?}", self.identity())));
            }
            VolumeRequest::Serve { generation, .. } if is_foreign && !generation.is_forced() => {
                return Err(Outcome::Failed("it holds another copy".into()));
            }
            VolumeRequest::Follow { full, .. } => full || is_foreign,
            _ => is_foreign,
        };
        // Write the log's entries for the dirty regions again. After a failed flush, the kernel may
        // consider their pages clean although they never reached the disk.
        let mut written =
            if self.distrusts_cache { opening.disk.dirty_regions() } else { Vec::new() };
        written.extend(is_unknown.then_some(DirtyRegionId::EVERYTHING));
        opening.disk.dirty_regions.extend(&written);
        opening.stage = OpeningStage::Marking;
        Ok(self.marking(&written))
    }
}
