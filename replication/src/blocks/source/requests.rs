//! Passes the initiator's requests through the source's state machine, which decides when each
//! request is applied, sent to the target and completed.

use havre_core::{
    effect::VolumeEvent,
    ids::Seq,
    replication::{
        intent::DirtyRegionSet,
        source::{
            ApplyOutcome, RequestDisposition, RequestTicket, SourceInput, SourceRequest,
            SourceRequestKind,
        },
        stream::StreamElement,
    },
};

use super::{BlockSource, BlockSourceHost};
use crate::{
    blocks::{
        BlockBuffer, BlockDisks as _, BlockFault, BlockOperation, BlockRequest, DiskFailure,
        DiskFailureKind, buffer::is_zero, frame::BlockStep,
    },
    driver::SourceDriver as _,
};

/// The minimum time between two warnings about a failing disk. The application's retries would
/// otherwise repeat the warning.
const WARNING_PERIOD: std::time::Duration = std::time::Duration::from_secs(60);

#[derive(Debug, Clone)]
pub(super) struct TakenRequest {
    request: BlockRequest,
    result: Result<(), BlockFault>,
}

const fn step_of(operation: BlockOperation) -> BlockStep {
    match operation {
        BlockOperation::Zero => BlockStep::Zero,
        _ => BlockStep::Write,
    }
}

impl<H: BlockSourceHost> BlockSource<H> {
    pub fn submit(&mut self, request: BlockRequest) {
        let (ticket, operation, extent) =
            (RequestTicket(request.tag), request.operation, request.extent);
        let commutes = !self.taken.iter().flatten().any(|it| it.request.extent.overlaps(extent));
        self.taken[ticket.0 as usize] = Some(TakenRequest { request, result: Ok(()) });
        let geometry = self.host.disks().geometry();
        let change = |kind| {
            let bytes = step_of(operation).data_bytes(extent, geometry) as u32;
            SourceRequest { kind, bytes, dirty_regions: geometry.dirty_regions(extent), commutes }
        };
        let change = match operation {
            _ if self.is_fenced => return self.complete(ticket, RequestDisposition::Fenced),
            BlockOperation::Read => return self.apply(ticket),
            // Skip a request that frees blocks which are already a hole. Formatting frees the whole
            // disk, and would otherwise mark every region as dirty, with one sync each. Skipping is
            // safe even if the target lacks these zeros. In that case they are already being sent,
            // or their region is dirty.
            BlockOperation::Zero
                if !self.jobs.changes(extent) && self.host.disks().is_hole(extent) =>
            {
                return self.complete(ticket, RequestDisposition::AsApplied);
            }
            BlockOperation::Write | BlockOperation::Zero => change(SourceRequestKind::Change),
            BlockOperation::WriteThrough => change(SourceRequestKind::ChangeAndBarrier),
            BlockOperation::Flush => SourceRequest {
                kind: SourceRequestKind::Barrier,
                bytes: 0,
                dirty_regions: DirtyRegionSet::default(),
                commutes,
            },
        };
        self.input(SourceInput::Submit { ticket, change });
    }

    fn taken(&mut self, ticket: RequestTicket) -> &mut TakenRequest {
        self.taken[ticket.0 as usize].as_mut().expect("the ticket is open")
    }

    pub(super) fn request(&mut self, ticket: RequestTicket) -> &mut BlockRequest {
        &mut self.taken(ticket).request
    }

    pub(super) fn applied(
        &mut self,
        ticket: RequestTicket,
        buffer: BlockBuffer,
        result: Result<(), DiskFailure>,
    ) {
        use DiskFailureKind::{Broken, Full};
        let failure = result.as_ref().err().map(|failure| failure.kind);
        let taken = self.taken(ticket);
        taken.request.buffer = buffer;
        let fault = |kind| if kind == Full { BlockFault::NoRoom } else { BlockFault::Failed };
        taken.result = failure.map(fault).map_or(Ok(()), Err);
        let (operation, extent) = (taken.request.operation, taken.request.extent);
        result.unwrap_or_else(|failure| self.warn(failure.text));
        if operation == BlockOperation::Read {
            return self.complete(ticket, RequestDisposition::AsApplied);
        }
        let geometry = self.host.disks().geometry();
        let applied = match failure {
            None => ApplyOutcome::Changed,
            Some(Full) if extent.len as usize == geometry.block_bytes => ApplyOutcome::Refused,
            // After the failed write, the job has read the blocks back into the buffer. Sending the
            // buffer therefore keeps the secondary in sync.
            Some(Full) if operation != BlockOperation::Zero => ApplyOutcome::Incomplete,
            Some(Broken) => ApplyOutcome::DiskFailed,
            Some(_) => ApplyOutcome::Unsure,
        };
        let dirty_regions = geometry.dirty_regions(extent);
        for dirty_region in dirty_regions.as_slice() {
            self.copies.note_change(self.host.disks().extent_of(*dirty_region), extent);
        }
        self.input(SourceInput::Applied { ticket, applied });
        if applied == ApplyOutcome::Unsure && self.machine().ships() {
            // The content of these blocks is now unknown, so a resync must compare them.
            let dirty_regions = dirty_regions.as_slice().to_vec();
            self.input(SourceInput::Marked {
                dirty_regions,
                reason: "a write failed halfway".into(),
            });
        }
    }

    pub(super) fn warn(&mut self, text: String) {
        if self.now >= self.next_warning_at {
            self.next_warning_at = self.now + WARNING_PERIOD;
            self.event(VolumeEvent::Warning(text));
        }
    }

    pub(super) fn ship_request(&mut self, ticket: RequestTicket, seq: Seq, sync: bool) {
        let TakenRequest { request, result } =
            self.taken[ticket.0 as usize].as_ref().expect("the ticket is open");
        // A failed write into a hole leaves zeros on this node. Send those zeros as a hole, so that
        // the target needs no space for them.
        let is_hole = result.is_err() && is_zero(&request.buffer[..request.extent.len as usize]);
        let step = if is_hole { BlockStep::Zero } else { step_of(request.operation) };
        let data = &request.buffer[..step.data_bytes(request.extent, self.host.disks().geometry())];
        let element = StreamElement::Change { change: Vec::new(), sync };
        self.host.ship(seq, element, [&step.encode(request.extent), data]);
    }

    pub(super) fn complete_request(&mut self, ticket: RequestTicket, verdict: RequestDisposition) {
        let taken = self.taken[ticket.0 as usize].take().expect("a request is completed once");
        let result = match verdict {
            RequestDisposition::AsApplied => taken.result,
            RequestDisposition::Fenced => Err(BlockFault::Fenced),
            RequestDisposition::LocalFailure => Err(BlockFault::Failed),
        };
        self.host.complete(taken.request, result);
    }
}
