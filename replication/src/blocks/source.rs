//! A block volume in the source role, which is its role on the primary. The source serves the
//! initiator's requests and sends the changes to the target (the secondary).

mod copying;
mod requests;

use havre_core::{
    ids::{OpId, Seq},
    machine::{Machine as _, earliest},
    mutant::{self, Mutant},
    replication::{
        StoreFailure,
        intent::{BatchId, DirtyRegionId},
        source::{
            ReplicationSource, RequestDisposition, RequestTicket, SourceCommand, SourceInput,
        },
        stream::{ItemKey, StreamElement},
    },
    status::ResyncProgress,
    time::Instant,
};

use self::{copying::RegionCopies, requests::TakenRequest};
use super::{
    BlockDisks, BlockFault, BlockOperation, BlockRequest, DiskExtent, DiskFailure, DiskJob,
    DiskWork, JobQueue, REQUESTS_MAX, dirty_region_of,
    frame::{key_of, number_in, numbers_in},
    place_of,
    work::JobPurpose,
};
use crate::{
    ReplicationError,
    driver::{SourceDriver, SourceDriverState, SourceLink},
};

const MALFORMED: ReplicationError =
    ReplicationError::Protocol("the other node refers to regions that do not exist on any disk");

/// The services that a server or the simulator (the host) provides to a [`BlockSource`].
pub trait BlockSourceHost: SourceLink {
    fn disks(&self) -> &impl BlockDisks;
    /// Sends an element and stores it for retransmission. The two parts of `payload` are sent one
    /// after the other.
    fn ship(&mut self, seq: Seq, element: StreamElement, payload: [&[u8]; 2]);
    /// Returns the result of a request to the initiator.
    fn complete(&mut self, request: BlockRequest, result: Result<(), BlockFault>);
    /// Handles the target's reply to a verification request.
    fn verified(&mut self, _: Instant, _body: &[u8]) -> Result<(), ReplicationError> {
        Ok(())
    }
    /// Returns the verification request for a block that was passed to [`BlockSource::hold`]. The
    /// block cannot change during this call.
    fn describe_held(&mut self, _number: u64) -> Option<Vec<u8>> {
        None
    }
}

#[derive(Debug, Clone)]
pub struct BlockSource<H> {
    pub host: H,
    pub jobs: JobQueue,
    /// The current time, which the host updates.
    pub now: Instant,
    state: SourceDriverState,
    /// The requests in progress, indexed by tag.
    taken: [Option<TakenRequest>; REQUESTS_MAX],
    copies: RegionCopies,
    next_warning_at: Instant,
    /// Whether this node is fenced. While it is fenced, even reads fail, because the other node may
    /// have newer data.
    is_fenced: bool,
}

impl<H: BlockSourceHost> BlockSource<H> {
    pub fn new(machine: ReplicationSource, host: H, jobs: JobQueue, now: Instant) -> Self {
        Self {
            copies: RegionCopies::new(host.disks().geometry()),
            host,
            jobs,
            now,
            state: SourceDriverState::new(machine),
            taken: Default::default(),
            next_warning_at: Instant::ZERO,
            is_fenced: false,
        }
    }

    pub const fn machine(&self) -> &ReplicationSource {
        &self.state.machine
    }

    pub fn deadline(&self) -> Option<Instant> {
        earliest(self.state.machine.deadline(), Some(self.jobs.deadline()))
    }

    /// Queues a job that holds back writes to a block. The host then describes the block for
    /// verification ([`BlockSourceHost::describe_held`]).
    pub fn hold(&mut self, number: u64, block: DiskExtent) {
        self.jobs.push_work(JobPurpose::Verify { number }, DiskWork::Hold(block));
    }

    pub fn job_ended(&mut self, job: DiskJob, result: Result<(), DiskFailure>) {
        self.jobs.ended(&job.work);
        let ok = result.is_ok();
        match job.purpose {
            JobPurpose::Apply(ticket) => self.applied(ticket, job.buffer, result),
            JobPurpose::Flush(ticket) => self.input(SourceInput::Flushed { ticket, ok }),
            JobPurpose::DirtyRegions(batch) => {
                let result = result.map_err(|failure| StoreFailure(failure.text));
                self.input(SourceInput::DirtyRegionsPersisted { batch, result });
            }
            JobPurpose::Sync => self.input(SourceInput::Synced { ok }),
            JobPurpose::Copy { round } => self.copy_was_read(round, job, result),
            // The job that held back writes has ended, but the block still cannot change. No write
            // begins until the host asks for the next job.
            JobPurpose::Verify { number } => {
                if let Some(body) = self.host.describe_held(number) {
                    self.input(SourceInput::Verify(body));
                }
            }
            // If the job failed, only warn and continue to serve. The image may have been deleted,
            // and the file that is still open may then be the only copy of the data.
            JobPurpose::Upkeep | JobPurpose::Element(_) => {
                if let Err(DiskFailure { text, .. }) = result {
                    self.warn(format!(
                        "{text}: run `havre swap` when the other node is SECOND Ready"
                    ));
                }
            }
        }
    }
}

impl<H: BlockSourceHost> SourceDriver for BlockSource<H> {
    fn state(&mut self) -> &mut SourceDriverState {
        &mut self.state
    }

    fn link(&mut self) -> &mut impl SourceLink {
        &mut self.host
    }

    fn now(&self) -> Instant {
        self.now
    }

    fn command(&mut self, op: OpId, command: SourceCommand) {
        self.is_fenced &= !matches!(command, SourceCommand::Serve { .. });
        self.is_fenced |= command == SourceCommand::Fence && !mutant::active(Mutant::FenceIgnored);
        self.obey(op, command);
    }

    /// A secondary marks no single region for reasons of its own.
    fn inherited_regions(&mut self) -> std::collections::BTreeSet<DirtyRegionId> {
        self.machine().intent().dirty_regions().collect()
    }

    fn key_of(&self, dirty_region: DirtyRegionId) -> Option<ItemKey> {
        Some(key_of(dirty_region))
    }

    /// Converts the target's keys to dirty regions. A region beyond the end of a disk is replaced
    /// by the disk's last region. Comparing that last region reveals that the two copies differ in
    /// size.
    fn dirty_regions_of_target(
        &mut self,
        items: &[ItemKey],
    ) -> Result<Vec<DirtyRegionId>, ReplicationError> {
        let nearest = |item: &ItemKey| {
            let (disk, region) = place_of(DirtyRegionId(number_in(&item.0)?));
            Some(dirty_region_of(disk, region.min(self.host.disks().regions(disk).checked_sub(1)?)))
        };
        items.iter().map(nearest).collect::<Option<_>>().ok_or(MALFORMED)
    }

    fn persist_dirty_regions(&mut self, batch: BatchId, dirty_regions: Vec<DirtyRegionId>) {
        self.jobs.push_work(JobPurpose::DirtyRegions(batch), DiskWork::Mark(dirty_regions));
    }

    fn clear_dirty_regions(&mut self, dirty_regions: Vec<DirtyRegionId>) {
        self.jobs.push_work(JobPurpose::Upkeep, DiskWork::Unmark(dirty_regions));
    }

    fn apply(&mut self, ticket: RequestTicket) {
        let request = self.request(ticket);
        let work = match request.operation {
            BlockOperation::Read => DiskWork::Read(request.extent),
            BlockOperation::Zero => DiskWork::Zero(request.extent),
            _ => DiskWork::Write(request.extent),
        };
        let buffer = std::mem::take(&mut request.buffer);
        self.jobs.push(JobPurpose::Apply(ticket), work, buffer);
    }

    fn flush(&mut self, ticket: RequestTicket) {
        let disk = self.request(ticket).extent.disk;
        self.jobs.push_work(JobPurpose::Flush(ticket), DiskWork::Flush { disk });
    }

    fn ship(&mut self, ticket: RequestTicket, seq: Seq, sync: bool) {
        self.ship_request(ticket, seq, sync);
    }

    fn complete(&mut self, ticket: RequestTicket, verdict: RequestDisposition) {
        self.complete_request(ticket, verdict);
    }

    fn sync_all(&mut self) {
        self.jobs.push_work(JobPurpose::Sync, DiskWork::FlushAll);
    }

    fn enumerate(&mut self, restart: bool) {
        self.list_regions(restart);
    }

    fn copy_item(&mut self, item: DirtyRegionId) {
        self.copies.begin(self.host.disks().extent_of(item));
    }

    fn ship_item(&mut self, seq: Seq) {
        self.ship_step(seq);
    }

    fn step_answered(&mut self, item: &ItemKey, body: &[u8]) -> Result<(), ReplicationError> {
        let understood = match number_in(&item.0).map(DirtyRegionId) {
            Some(DirtyRegionId::EVERYTHING) => {
                numbers_in(body).and_then(|it| self.survey_answered(it))
            }
            item => item.zip(number_in(body)).map(|(item, set)| self.copies.answered(item, set)),
        };
        understood.ok_or(MALFORMED)
    }

    fn progress(&self, counted: ResyncProgress) -> ResyncProgress {
        self.whole_progress(counted)
    }

    fn discard(&mut self) {
        self.copies.forget();
    }

    fn caught_up(&mut self) {
        self.copies.forget();
    }

    fn verified(&mut self, body: &[u8]) -> Result<(), ReplicationError> {
        self.host.verified(self.now, body)
    }
}
