//! A block volume in the target role, which is its role on the secondary. The target applies the
//! elements of the replication stream to its images.
//!
//! The target reads an element from the stream only when a buffer is free for the element's data.
//! Until then, the element is not acknowledged either.

use std::collections::VecDeque;

use havre_core::{
    effect::VolumeEvent,
    ids::Seq,
    machine::{Machine as _, earliest},
    replication::{
        StoreFailure,
        intent::DirtyRegionId,
        stream::{ItemKey, StreamElement, ToSource, ToTarget},
        target::{ReplicationTarget, TargetInput, TargetState},
    },
    time::Instant,
};

use super::{
    BlockBuffer, BlockDisks, DiskExtent, DiskFailure, DiskJob, DiskWork, JobQueue, REQUESTS_MAX,
    frame::{BlockStep, key_of, number_in},
    place_of,
    work::JobPurpose,
};
use crate::{
    ReplicationError,
    driver::{TargetDriver, TargetDriverState, TargetLink},
};

/// The maximum number of elements whose results have not yet been reported to the state machine.
/// Results are reported in order, so one slow element holds back all later results.
const UNREPORTED_MAX: usize = 1024;

/// The services that a server or the simulator (the host) provides to a [`BlockTarget`].
pub trait BlockTargetHost: TargetLink {
    fn disks(&self) -> &impl BlockDisks;
    /// Tells the host that the source has taken over this node's dirty regions. From now on, the
    /// dirty regions in the images describe the source's changes instead of this node's changes.
    fn dirty_regions_handed_over(&mut self) {}
    fn caught_up(&mut self);
    /// Handles a verification request. If the reply depends on a block that may be changing, this
    /// returns the block. Writes to the block are then held back, and
    /// [`answer_held`](Self::answer_held) is called to send the reply.
    fn verify(&mut self, _: Seq, _body: &[u8]) -> Result<Option<DiskExtent>, ReplicationError> {
        Ok(None)
    }
    fn answer_held(&mut self, _: Seq) {}
}

#[derive(Debug, Clone)]
pub struct BlockTarget<H> {
    pub host: H,
    pub jobs: JobQueue,
    /// The current time, which the host updates.
    pub now: Instant,
    state: TargetDriverState,
    buffers: Vec<BlockBuffer>,
    /// The elements that have not been reported to the state machine, in stream order. An element
    /// has a result once it has been applied.
    unreported: VecDeque<(Seq, Option<Result<(), StoreFailure>>)>,
}

impl<H: BlockTargetHost> BlockTarget<H> {
    pub fn new(machine: ReplicationTarget, host: H, jobs: JobQueue, now: Instant) -> Self {
        let bytes = host.disks().geometry().buffer_bytes();
        Self {
            host,
            jobs,
            now,
            state: TargetDriverState::new(machine),
            buffers: (0..REQUESTS_MAX).map(|_| BlockBuffer::new(bytes)).collect(),
            unreported: VecDeque::with_capacity(UNREPORTED_MAX),
        }
    }

    pub const fn machine(&self) -> &ReplicationTarget {
        &self.state.machine
    }

    /// Returns whether the images hold everything that the source has acknowledged, once the
    /// waiting jobs are done.
    pub fn is_following(&self) -> bool {
        self.state.machine.state() == TargetState::Following
    }

    pub fn deadline(&self) -> Option<Instant> {
        earliest(self.state.machine.deadline(), Some(self.jobs.deadline()))
    }

    /// Returns whether [`take`](Self::take) can accept another message.
    pub fn has_room(&self) -> bool {
        !self.buffers.is_empty() && self.unreported.len() < UNREPORTED_MAX
    }

    /// Handles a message from the source. If this returns an error, the host closes the connection.
    pub fn take(&mut self, message: ToTarget, payload: &[u8]) -> Result<(), ReplicationError> {
        let ToTarget::Element { seq, element } = message else {
            self.input(TargetInput::Message(message));
            return Ok(());
        };
        let work = match element {
            StreamElement::Change { .. } | StreamElement::Item { .. } => {
                let work = self.unpack(payload);
                Some(work.ok_or(ReplicationError::Protocol(
                    "the primary sent data that is not a valid block operation for these disks",
                ))?)
            }
            _ => None,
        };
        if !self.accepts(seq, &element) {
            return Ok(());
        }
        self.unreported.push_back((seq, work.is_none().then_some(Ok(()))));
        if let Some(work) = work {
            let buffer = self.buffers.pop().expect("a buffer is free");
            self.jobs.push(JobPurpose::Element(seq), work, buffer);
        } else if let StreamElement::Verify(body) = element
            && let Some(block) = self.host.verify(seq, &body)?
        {
            *self.result_of(seq) = None;
            self.jobs.push_work(JobPurpose::Element(seq), DiskWork::Hold(block));
        }
        Ok(())
    }

    /// Copies an element's data into the last free buffer and returns the disk work to do. For a
    /// comparison, the start of the buffer is reserved for this node's digests, and the source's
    /// digests follow.
    fn unpack(&mut self, payload: &[u8]) -> Option<DiskWork> {
        let geometry = self.host.disks().geometry();
        let (step, region, data) = BlockStep::decode(payload, geometry)?;
        self.host.disks().shape(region.disk)?;
        let (at, work) = match step {
            BlockStep::Write => (0, DiskWork::Write(region)),
            BlockStep::Zero => (0, DiskWork::Zero(region)),
            BlockStep::Compare(shape) => {
                (geometry.digests_bytes(), DiskWork::Digest { region, shape: Some(shape) })
            }
            BlockStep::Survey(shape) => (0, DiskWork::Survey { region, shape: Some(shape) }),
        };
        self.buffers.last_mut().expect("a buffer is free")[at..at + data.len()]
            .copy_from_slice(data);
        Some(work)
    }

    fn result_of(&mut self, seq: Seq) -> &mut Option<Result<(), StoreFailure>> {
        let index = self.unreported.partition_point(|(other, _)| *other < seq);
        &mut self.unreported[index].1
    }

    pub fn job_ended(&mut self, job: DiskJob, result: Result<(), DiskFailure>) {
        self.jobs.ended(&job.work);
        match (job.purpose, result.map_err(|failure| StoreFailure(failure.text))) {
            // The job that held back writes has ended, but the block still cannot change. No write
            // begins until the host asks for the next job.
            (JobPurpose::Element(seq), result) if matches!(job.work, DiskWork::Hold(_)) => {
                self.host.answer_held(seq);
                *self.result_of(seq) = Some(result);
            }
            (JobPurpose::Element(seq), result) => {
                if let Some(answer) = self.answer_to(&job).filter(|_| result.is_ok()) {
                    self.host.send(&answer);
                }
                self.buffers.push(job.buffer);
                *self.result_of(seq) = Some(result);
            }
            (JobPurpose::Sync, result) => self.input(TargetInput::Synced { ok: result.is_ok() }),
            (_, Err(error)) => self.input(TargetInput::Spoiled { error: error.to_string() }),
            (_, Ok(())) => {}
        }
    }

    fn answer_to(&self, job: &DiskJob) -> Option<ToSource> {
        let geometry = self.host.disks().geometry();
        let (dirty_region, body) = match job.work {
            DiskWork::Digest { region, .. } => {
                let differing = geometry.differing(&job.buffer);
                (geometry.dirty_region_at(region), differing.to_le_bytes().to_vec())
            }
            DiskWork::Survey { .. } => (
                DirtyRegionId::EVERYTHING,
                job.found.iter().flat_map(|it| it.to_le_bytes()).collect(),
            ),
            _ => return None,
        };
        Some(ToSource::Answer { item: key_of(dirty_region), body })
    }

    /// Reports the applied elements to the state machine, in stream order. Returns whether it
    /// reported any.
    pub fn report_applied(&mut self) -> bool {
        let mut is_active = false;
        while let Some((seq, Some(result))) = self.unreported.pop_front_if(|(_, end)| end.is_some())
        {
            is_active = true;
            self.input(TargetInput::Applied { seq, result });
        }
        is_active
    }

    /// Converts item keys to dirty regions. Regions beyond the end of this node's copy are omitted.
    /// This is safe because a disk that has grown always starts a new resync.
    fn dirty_regions_of(&self, items: &[ItemKey]) -> Vec<DirtyRegionId> {
        let dirty_regions = items.iter().filter_map(|item| number_in(&item.0)).map(DirtyRegionId);
        let is_here = |(disk, region)| region < self.host.disks().regions(disk);
        dirty_regions.filter(|dirty_region| is_here(place_of(*dirty_region))).collect()
    }
}

impl<H: BlockTargetHost> TargetDriver for BlockTarget<H> {
    fn state(&mut self) -> &mut TargetDriverState {
        &mut self.state
    }

    fn link(&mut self) -> &mut impl TargetLink {
        &mut self.host
    }

    fn now(&self) -> Instant {
        self.now
    }

    fn begin_stream(&mut self) {
        let dirty_regions = self.host.disks().dirty_regions();
        let everything = dirty_regions.contains(&DirtyRegionId::EVERYTHING);
        self.send_dirty_regions(
            dirty_regions.into_iter().filter(|_| !everything).map(key_of).collect(),
            everything,
        );
    }

    fn forget_dirty_regions(&mut self) {
        self.host.dirty_regions_handed_over();
        self.jobs
            .push_work(JobPurpose::Upkeep, DiskWork::Unmark(self.host.disks().dirty_regions()));
    }

    fn mark(&mut self, items: &[ItemKey]) {
        self.jobs
            .push_work(JobPurpose::Upkeep, DiskWork::LogIntentFirst(self.dirty_regions_of(items)));
    }

    fn unmark(&mut self, items: &[ItemKey]) {
        self.jobs.push_work(JobPurpose::Upkeep, DiskWork::Unmark(self.dirty_regions_of(items)));
    }

    fn sync_all(&mut self) {
        self.jobs.push_work(JobPurpose::Sync, DiskWork::FlushAll);
    }

    fn observe(&mut self, event: &VolumeEvent) {
        if let VolumeEvent::CaughtUp { .. } = event {
            self.host.caught_up();
        }
    }
}
