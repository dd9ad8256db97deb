//! The resync of a block volume on the source: compares regions with the target's copy and sends
//! the pieces that differ.
//!
//! Each region is compared only once during a resync. After that the source tracks which pieces are
//! written, and later passes send only those pieces. A full resync skips the regions that are holes
//! in both copies. To find the holes, both nodes run a *survey*, which lists the next regions of
//! the image that hold data.

use std::collections::BTreeMap;

use havre_core::{
    ids::Seq,
    replication::{
        intent::DirtyRegionId,
        source::{ENUMERATE_MAX, ResyncInput, SourceInput},
        stream::{STREAM_PROTOCOL_HOLES, StreamElement},
    },
    status::ResyncProgress,
};

use super::{BlockSource, BlockSourceHost};
use crate::{
    blocks::{
        BlockBuffer, BlockDisks as _, BlockGeometry, DiskExtent, DiskFailure, DiskJob, DiskWork,
        buffer::is_zero, dirty_region_of, frame::BlockStep, work::JobPurpose,
    },
    driver::SourceDriver as _,
};

/// The maximum number of resync reads at the same time. It is less than the number of disk threads,
/// so that some threads stay free for the application.
const READS_MAX: usize = 4;
const ALL_LISTED: (u8, u64) = (u8::MAX, 0);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyStage {
    Due,
    Comparing,
    Sending { pieces: u64 },
}

#[derive(Debug, Clone)]
struct CopiedRegion {
    region: DiskExtent,
    stage: CopyStage,
    reads: u32,
    bytes_copied: u64,
}

#[derive(Debug, Clone)]
pub(super) struct RegionCopies {
    geometry: BlockGeometry,
    copies: Vec<CopiedRegion>,
    /// The pieces that have been written in each region since the copy of that region began.
    written: BTreeMap<DirtyRegionId, u64>,
    buffers: Vec<BlockBuffer>,
    /// The number of the current resync. Reads that belong to an earlier resync are ignored.
    round: u64,
    /// The disk and the region at which the listing of regions continues.
    listed: (u8, u64),
    /// The survey that starts at `listed`. It is stored here until a buffer is free.
    survey_due: Option<DiskWork>,
    /// The regions that the local survey found. They are stored until the target replies with the
    /// result of its survey.
    surveyed: Option<Vec<u64>>,
    /// The number of regions that the listing has skipped because they are holes.
    holes: u64,
    /// The step that is being reported to the state machine, with its data.
    step: Option<(BlockStep, DiskExtent, BlockBuffer)>,
}

impl RegionCopies {
    pub(super) fn new(geometry: BlockGeometry) -> Self {
        let buffers = (0..READS_MAX).map(|_| BlockBuffer::new(geometry.buffer_bytes())).collect();
        Self {
            geometry,
            copies: Vec::new(),
            written: BTreeMap::new(),
            buffers,
            round: 0,
            listed: ALL_LISTED,
            survey_due: None,
            surveyed: None,
            holes: 0,
            step: None,
        }
    }

    pub(super) fn forget(&mut self) {
        self.copies.clear();
        self.written.clear();
        self.listed = ALL_LISTED;
        (self.survey_due, self.surveyed, self.holes) = (None, None, 0);
        self.round += 1;
    }

    pub(super) fn begin(&mut self, region: DiskExtent) {
        let written = self.written.insert(self.geometry.dirty_region_at(region), 0);
        let stage = written.map_or(CopyStage::Due, |pieces| CopyStage::Sending { pieces });
        self.copies.push(CopiedRegion { region, stage, reads: 0, bytes_copied: 0 });
    }

    pub(super) fn note_change(&mut self, region: DiskExtent, extent: DiskExtent) {
        let written = self.written.entry(self.geometry.dirty_region_at(region));
        written.and_modify(|set| *set |= self.geometry.pieces(region, extent));
    }

    pub(super) fn answered(&mut self, item: DirtyRegionId, differing: u64) {
        let geometry = self.geometry;
        if let Some(copy) = self.find(item).filter(|copy| copy.stage == CopyStage::Comparing) {
            let pieces = differing & geometry.pieces(copy.region, copy.region);
            copy.stage = CopyStage::Sending { pieces };
        }
    }

    fn find(&mut self, item: DirtyRegionId) -> Option<&mut CopiedRegion> {
        self.copies.iter_mut().find(|copy| self.geometry.dirty_region_at(copy.region) == item)
    }
}

impl CopiedRegion {
    fn next_read(&mut self, geometry: BlockGeometry) -> Option<DiskWork> {
        let BlockGeometry { piece_bytes, transfer_bytes, .. } = geometry;
        let work = match &mut self.stage {
            CopyStage::Comparing | CopyStage::Sending { pieces: 0 } => return None,
            CopyStage::Due => {
                self.stage = CopyStage::Comparing;
                DiskWork::Digest { region: self.region, shape: None }
            }
            CopyStage::Sending { pieces } => {
                let first = pieces.trailing_zeros();
                let run = (*pieces >> first).trailing_ones() as usize * piece_bytes;
                let offset = self.region.offset + u64::from(first) * piece_bytes as u64;
                let len = run.min(transfer_bytes).min((self.region.end() - offset) as usize);
                let extent = DiskExtent { offset, len: len as u32, ..self.region };
                *pieces &= !geometry.pieces(self.region, extent);
                DiskWork::Read(extent)
            }
        };
        self.reads += 1;
        Some(work)
    }

    fn is_done(&self) -> bool {
        self.stage == CopyStage::Sending { pieces: 0 } && self.reads == 0
    }
}

impl<H: BlockSourceHost> BlockSource<H> {
    /// Reports the regions whose copy has finished, and queues further reads while the stream can
    /// accept more data.
    pub fn go_on_copying(&mut self) {
        while let Some(index) = self.copies.copies.iter().position(CopiedRegion::is_done) {
            let CopiedRegion { region, bytes_copied, .. } = self.copies.copies.remove(index);
            let (item, bytes_compared) =
                (self.copies.geometry.dirty_region_at(region), region.len.into());
            self.input(SourceInput::Resync(ResyncInput::Done {
                item,
                bytes_compared,
                bytes_copied,
            }));
        }
        let RegionCopies { geometry, copies, buffers, round, survey_due, .. } = &mut self.copies;
        while self.state.machine.has_room(self.now)
            && !buffers.is_empty()
            && let Some(work) = survey_due
                .take()
                .or_else(|| copies.iter_mut().find_map(|copy| copy.next_read(*geometry)))
        {
            let buffer = buffers.pop().expect("a buffer is free");
            self.jobs.push(JobPurpose::Copy { round: *round }, work, buffer);
        }
    }

    pub(super) fn copy_was_read(
        &mut self,
        round: u64,
        job: DiskJob,
        read: Result<(), DiskFailure>,
    ) {
        let DiskJob { work, buffer, found, .. } = job;
        if round != self.copies.round {
            return self.copies.buffers.push(buffer);
        }
        if let Err(DiskFailure { text: error, .. }) = read {
            self.copies.buffers.push(buffer);
            return self.input(SourceInput::Resync(ResyncInput::Failed { error }));
        }
        let shape = |extent: DiskExtent| self.host.disks().shape(extent.disk).unwrap_or_default();
        let (step, extent) = match work {
            DiskWork::Digest { region, .. } => (BlockStep::Compare(shape(region)), region),
            DiskWork::Survey { region, .. } => (BlockStep::Survey(shape(region)), region),
            DiskWork::Read(it) if is_zero(&buffer[..it.len as usize]) => (BlockStep::Zero, it),
            DiskWork::Read(extent) => (BlockStep::Write, extent),
            _ => unreachable!("a copy only reads"),
        };
        let geometry = self.copies.geometry;
        let item = if let BlockStep::Survey(_) = step {
            self.copies.surveyed = Some(found);
            DirtyRegionId::EVERYTHING
        } else {
            let item = geometry.dirty_region_at(extent);
            let copy = self.copies.find(item).expect("a copy outlives its reads");
            copy.reads -= 1;
            copy.bytes_copied += if step == BlockStep::Write { extent.len.into() } else { 0 };
            item
        };
        let bytes = step.data_bytes(extent, geometry) as u32;
        self.copies.step = Some((step, extent, buffer));
        self.input(SourceInput::Resync(ResyncInput::Step { item, bytes }));
        self.copies.buffers.extend(self.copies.step.take().map(|(.., buffer)| buffer));
    }

    pub(super) fn ship_step(&mut self, seq: Seq) {
        let (step, extent, buffer) = self.copies.step.as_ref().expect("a step is being reported");
        let data = &buffer[..step.data_bytes(*extent, self.copies.geometry)];
        let element = StreamElement::Item { item: Default::default(), body: Vec::new() };
        self.host.ship(seq, element, [&step.encode(*extent), data]);
    }

    /// Adds two amounts to the state machine's progress figures: the holes that a full resync has
    /// skipped, and the regions that have not been listed yet.
    pub(super) fn whole_progress(&self, counted: ResyncProgress) -> ResyncProgress {
        let ((disk, region), bytes) = (self.copies.listed, self.copies.geometry.region_bytes);
        let shapes = (disk..u8::MAX).map_while(|disk| self.host.disks().shape(disk));
        let unlisted = shapes.map(|shape| shape.size).sum::<u64>() - region * bytes;
        let holes = self.copies.holes * bytes;
        let bytes_total = counted.bytes_total + holes + unlisted;
        ResyncProgress { bytes_total, bytes_done: counted.bytes_done + holes, ..counted }
    }

    pub(super) fn list_regions(&mut self, restart: bool) {
        if restart {
            self.copies.listed = (0, 0);
        }
        let ((disk, first), disks) = (self.copies.listed, self.host.disks());
        if self.machine().protocol() < STREAM_PROTOCOL_HOLES {
            let regions = (first..disks.regions(disk)).take(ENUMERATE_MAX).collect();
            return self.list(regions);
        }
        let region = disks.extent_of(dirty_region_of(disk, first));
        self.copies.survey_due = Some(DiskWork::Survey { region, shape: None });
    }

    /// Handles the target's reply to a survey, which lists the regions where the target has data.
    /// Returns `None` if no survey is pending or a region lies outside the surveyed range.
    ///
    /// If the application has written into a hole after the survey, that region is dirty and the
    /// next pass copies it.
    pub(super) fn survey_answered(&mut self, mut regions: Vec<u64>) -> Option<()> {
        regions.extend(self.copies.surveyed.take()?);
        regions.sort_unstable();
        regions.dedup();
        // Each node lists at most `ENUMERATE_MAX` regions. Beyond that many entries, the merged
        // list may have gaps.
        regions.truncate(ENUMERATE_MAX);
        let (disk, first) = self.copies.listed;
        let asked = first..self.host.disks().regions(disk);
        regions.iter().all(|region| asked.contains(region)).then(|| self.list(regions))
    }

    /// Passes the next regions to compare to the state machine. A list shorter than `ENUMERATE_MAX`
    /// means that the end of the disk has been reached.
    fn list(&mut self, regions: Vec<u64>) {
        let ((disk, first), disks) = (self.copies.listed, self.host.disks());
        let end = regions.get(ENUMERATE_MAX - 1).map_or(disks.regions(disk), |last| last + 1);
        self.copies.holes += end - first - regions.len() as u64;
        self.copies.listed = if end == disks.regions(disk) { (disk + 1, 0) } else { (disk, end) };
        let items = regions.into_iter().map(|region| dirty_region_of(disk, region)).collect();
        let last = disks.shape(self.copies.listed.0).is_none();
        self.feed(SourceInput::Resync(ResyncInput::Items { items, last }));
    }
}
