//! Compares regions with the target's, and sends the pieces that differ.
//!
//! A region is compared once in a resynchronisation. From then on the pieces that are written are
//! known, and later passes send only those. A full resync leaves out the regions that are holes in
//! both copies: both nodes survey their images for the next regions with data.

use std::{collections::BTreeMap, io};

use havre_core::{
    replication::{
        intent::MarkId,
        source::{ENUMERATE_MAX, ResyncInput, SourceAction, SourceInput},
        stream::{STREAM_PROTOCOL_HOLES, StreamElement},
    },
    status::ResyncProgress,
};

use super::{BlockSource, SourceJob};
use crate::block::{
    BlockBuffer, DiskExtent, DiskImage, TRANSFER_BYTES_MAX,
    buffer::is_zero,
    frame::{BlockStep, PIECE_BYTES, numbers_in, pieces_of},
    request::{REGION_BYTES, mark_of},
    work::{DiskWork, failure_in_words, surveyed},
};

/// Fewer than there are threads for the disk, so that the application has some too.
const READS_MAX: usize = 4;
const ALL_LISTED: (u8, u64) = (u8::MAX, 0);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum CopyStage {
    Due,
    Comparing,
    Sending { pieces: u64 },
}

#[derive(Debug)]
struct CopiedRegion {
    region: DiskExtent,
    stage: CopyStage,
    reads: u32,
    bytes_copied: u64,
}

#[derive(Debug)]
pub(super) struct RegionCopies {
    copies: Vec<CopiedRegion>,
    /// For each region whose copy has begun: the pieces that were written since.
    written: BTreeMap<MarkId, u64>,
    buffers: Vec<BlockBuffer>,
    /// Counts resynchronisations, so that the reads of an earlier one are ignored.
    round: u64,
    /// Disk and region that are listed next.
    listed: (u8, u64),
    /// The survey that begins there, until it has a buffer.
    survey_due: Option<DiskWork>,
    /// What it has found here, until the target has answered.
    surveyed: Option<Vec<u64>>,
    /// Regions that the listing has left out.
    holes: u64,
}

impl RegionCopies {
    pub(super) fn new() -> Self {
        let buffers = (0..READS_MAX).map(|_| BlockBuffer::new(TRANSFER_BYTES_MAX)).collect();
        Self {
            copies: Vec::new(),
            written: BTreeMap::new(),
            buffers,
            round: 0,
            listed: ALL_LISTED,
            survey_due: None,
            surveyed: None,
            holes: 0,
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
        let written = self.written.insert(region.mark(), 0);
        let stage = written.map_or(CopyStage::Due, |pieces| CopyStage::Sending { pieces });
        self.copies.push(CopiedRegion { region, stage, reads: 0, bytes_copied: 0 });
    }

    pub(super) fn note_change(&mut self, region: DiskExtent, extent: DiskExtent) {
        self.written.entry(region.mark()).and_modify(|set| *set |= pieces_of(region, extent));
    }

    pub(super) fn answered(&mut self, item: MarkId, differing: u64) {
        if let Some(copy) = self.find(item).filter(|copy| copy.stage == CopyStage::Comparing) {
            let pieces = differing & pieces_of(copy.region, copy.region);
            copy.stage = CopyStage::Sending { pieces };
        }
    }

    fn find(&mut self, item: MarkId) -> Option<&mut CopiedRegion> {
        self.copies.iter_mut().find(|copy| copy.region.mark() == item)
    }
}

impl CopiedRegion {
    fn next_read(&mut self) -> Option<DiskWork> {
        let work = match &mut self.stage {
            CopyStage::Comparing | CopyStage::Sending { pieces: 0 } => return None,
            CopyStage::Due => {
                self.stage = CopyStage::Comparing;
                DiskWork::Digest(self.region)
            }
            CopyStage::Sending { pieces } => {
                let first = pieces.trailing_zeros();
                let run = (*pieces >> first).trailing_ones() as usize * PIECE_BYTES;
                let offset = self.region.offset + u64::from(first) * PIECE_BYTES as u64;
                let len = run.min(TRANSFER_BYTES_MAX).min((self.region.end() - offset) as usize);
                let extent = DiskExtent { offset, len: len as u32, ..self.region };
                *pieces &= !pieces_of(self.region, extent);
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

impl BlockSource {
    /// Reports the copies that have ended, and reads on as far as the stream has room.
    pub(super) fn go_on_copying(&mut self) {
        while let Some(index) = self.copies.copies.iter().position(CopiedRegion::is_done) {
            let CopiedRegion { region, bytes_copied, .. } = self.copies.copies.remove(index);
            let (item, bytes_compared) = (region.mark(), region.len.into());
            self.input(SourceInput::Resync(ResyncInput::Done {
                item,
                bytes_compared,
                bytes_copied,
            }));
        }
        let RegionCopies { copies, buffers, round, survey_due, .. } = &mut self.copies;
        while self.machine.has_room()
            && !buffers.is_empty()
            && let Some(work) =
                survey_due.take().or_else(|| copies.iter_mut().find_map(CopiedRegion::next_read))
        {
            let buffer = buffers.pop().expect("there is one");
            self.queue.push(Some(SourceJob::Copy { round: *round }), work, buffer);
        }
    }

    pub(super) fn copy_was_read(
        &mut self,
        round: u64,
        work: &DiskWork,
        buffer: BlockBuffer,
        result: io::Result<()>,
    ) {
        let (DiskWork::Read(extent)
        | DiskWork::Digest(extent)
        | DiskWork::Survey { region: extent, .. }) = *work
        else {
            unreachable!("a copy only reads");
        };
        let image = self.queue.disks().image(extent.disk);
        let step = match work {
            DiskWork::Digest(_) => BlockStep::Compare(image.shape()),
            DiskWork::Survey { .. } => BlockStep::Survey(image.shape()),
            _ if is_zero(&buffer[..extent.len as usize]) => BlockStep::Zero,
            _ => BlockStep::Write,
        };
        match result.map_err(|error| failure_in_words(image, &error)) {
            _ if round != self.copies.round => {}
            Ok(()) if matches!(step, BlockStep::Survey(_)) => {
                self.copies.surveyed = numbers_in(surveyed(&buffer));
                self.ship_step(MarkId::EVERYTHING, step, extent, &[]);
            }
            Ok(()) => {
                let copy = self.copies.find(extent.mark()).expect("a copy outlives its reads");
                copy.reads -= 1;
                copy.bytes_copied += if step == BlockStep::Write { extent.len.into() } else { 0 };
                self.ship_step(extent.mark(), step, extent, &buffer[..step.data_bytes(extent)]);
            }
            Err(error) => self.input(SourceInput::Resync(ResyncInput::Failed { error })),
        }
        self.copies.buffers.push(buffer);
    }

    fn ship_step(&mut self, item: MarkId, step: BlockStep, extent: DiskExtent, data: &[u8]) {
        self.tell(SourceInput::Resync(ResyncInput::Step { item, bytes: data.len() as u32 }));
        if let Some(SourceAction::ShipItem { seq, .. }) = self.out.as_slice().first() {
            let element = StreamElement::Item { item: Default::default(), body: Vec::new() };
            self.kept.push(*seq, element, [&step.encode(extent), data]);
        }
        self.run();
    }

    /// Adds what the machine does not know of: the holes that a full resync has skipped, and what
    /// it has not listed yet.
    pub(super) fn whole_progress(&self, counted: ResyncProgress) -> ResyncProgress {
        let ((disk, region), holes) = (self.copies.listed, self.copies.holes * REGION_BYTES);
        let sizes = self.queue.disks().images().iter().skip(disk.into()).map(DiskImage::size);
        let bytes_total = counted.bytes_total + holes + sizes.sum::<u64>() - region * REGION_BYTES;
        ResyncProgress { bytes_total, bytes_done: counted.bytes_done + holes, ..counted }
    }

    pub(super) fn list_regions(&mut self, restart: bool) {
        if restart {
            self.copies.listed = (0, 0);
        }
        let ((disk, first), disks) = (self.copies.listed, self.queue.disks());
        if self.machine.protocol() < STREAM_PROTOCOL_HOLES {
            return self.list((first..disks.regions(disk)).take(ENUMERATE_MAX).collect());
        }
        let region = disks.extent_of(mark_of(disk, first));
        self.copies.survey_due = Some(DiskWork::Survey { region, shape: None });
    }

    /// Takes the regions in which the target has data. `None`: it was not asked for these.
    ///
    /// A hole that the application has filled since the survey is dirty for the next pass.
    pub(super) fn survey_answered(&mut self, mut regions: Vec<u64>) -> Option<()> {
        regions.extend(self.copies.surveyed.take()?);
        regions.sort_unstable();
        regions.dedup();
        // Beyond this number, one of the two lists may be incomplete.
        regions.truncate(ENUMERATE_MAX);
        let (disk, first) = self.copies.listed;
        let asked = first..self.queue.disks().regions(disk);
        regions.iter().all(|region| asked.contains(region)).then(|| {
            self.list(regions);
            self.run();
        })
    }

    /// Gives the machine the next regions to compare. Fewer than it takes are the last of the disk.
    fn list(&mut self, regions: Vec<u64>) {
        let ((disk, first), disks) = (self.copies.listed, self.queue.disks());
        let end = regions.get(ENUMERATE_MAX - 1).map_or(disks.regions(disk), |last| last + 1);
        self.copies.holes += end - first - regions.len() as u64;
        self.copies.listed = if end == disks.regions(disk) { (disk + 1, 0) } else { (disk, end) };
        let items = regions.into_iter().map(|region| mark_of(disk, region)).collect();
        let last = usize::from(self.copies.listed.0) >= disks.images().len();
        self.tell(SourceInput::Resync(ResyncInput::Items { items, last }));
    }
}
