//! The state of one SCSI command (a *task*), from its arrival until its status is sent. A task owns
//! one buffer, and transfers longer data in pieces of that size.
//!
//! ```text
//! Asking <-> Receiving -> Due -> Running -> Sending -> Ended
//!    ^---------------------^--------'----------'  the next piece
//! ```

mod transfer;

use super::{
    inquiry::LogicalUnit,
    pdu::{PduHeader, field, flag},
    scsi::{self, BLOCK, ScsiPlan, ScsiWork},
    sense::ScsiSense,
    target::IscsiConnectionId,
};
use crate::volume::block::{
    BLOCK_BYTES, BlockBuffer, BlockFault, BlockOperation, BlockRequest, DiskExtent,
    TRANSFER_BYTES_MAX, ZERO_BYTES_MAX,
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum TaskStage {
    /// The target must request data from the initiator.
    Asking,
    /// The target has requested the data up to the offset `end`.
    Receiving {
        transfer_tag: u32,
        /// The DataSN of the next PDU. It is `None` if a PDU arrived out of order, in which case
        /// the remaining data is dropped.
        data_sn: Option<u32>,
        end: usize,
    },
    Due(BlockOperation),
    Running(BlockOperation),
    Sending,
    /// The status has to be sent.
    Ended(Result<(), ScsiSense>),
}

/// The tag and buffer of a task. They are reused by a later task.
#[derive(Debug)]
pub(super) struct TaskSlot {
    pub(super) tag: u32,
    pub(super) buffer: BlockBuffer,
}

#[derive(Debug)]
pub(super) struct ScsiTask {
    /// The connection that sent the command. It is `None` if the task was aborted and is only
    /// waiting for the disk.
    pub(super) owner: Option<IscsiConnectionId>,
    pub(super) command: PduHeader,
    pub(super) slot: TaskSlot,
    pub(super) stage: TaskStage,
    unit: LogicalUnit,
    /// The work to do. Its span is the range that the disk has not processed yet.
    plan: ScsiPlan,
    /// The total number of bytes to transfer over the connection. `moved` is the number transferred
    /// so far.
    total: usize,
    moved: usize,
    /// The number of data PDUs and data requests that have been sent so far.
    data_sn: u32,
    /// The number of UNMAP descriptors that have been started.
    entries: usize,
    /// The digest of the piece that the initiator sent for comparison. A digest is needed because
    /// the blocks from the disk overwrite that piece in the buffer.
    digest: Option<blake3::Hash>,
}

impl ScsiTask {
    pub(super) fn new(owner: IscsiConnectionId, command: PduHeader, slot: TaskSlot) -> Self {
        Self {
            owner: Some(owner),
            command,
            slot,
            stage: TaskStage::Asking,
            unit: LogicalUnit::default(),
            plan: ScsiPlan::default(),
            total: 0,
            moved: 0,
            data_sn: 0,
            entries: 0,
            digest: None,
        }
    }

    /// Starts the task. `data` is the immediate data that came with the command.
    pub(super) fn begin(&mut self, unit: Option<&LogicalUnit>, units: usize, data: &[u8]) {
        self.unit = unit.copied().unwrap_or_default();
        let plan = scsi::plan(&self.command.0[field::CDB], unit, units, &mut self.slot.buffer);
        let stage = plan.and_then(|plan| self.first_stage(plan, data));
        self.enter(stage);
    }

    pub(super) fn take_request(&mut self) -> Option<BlockRequest> {
        let TaskStage::Due(operation) = self.stage else { return None };
        self.enter(Ok(TaskStage::Running(operation)));
        let (len_max, buffer) = match operation {
            // These operations carry no data, so the task keeps its buffer. During an UNMAP, the
            // buffer holds the parameter list, which the task still needs.
            BlockOperation::Zero | BlockOperation::Flush => {
                (ZERO_BYTES_MAX, BlockBuffer::default())
            }
            _ => (TRANSFER_BYTES_MAX as u32, std::mem::take(&mut self.slot.buffer)),
        };
        let span = &mut self.plan.span;
        let len = (span.end - span.start).min(len_max.into());
        let extent = DiskExtent { disk: self.unit.disk, offset: span.start, len: len as u32 };
        span.start += len;
        Some(BlockRequest { tag: self.slot.tag, operation, extent, buffer })
    }

    pub(super) fn complete(&mut self, request: BlockRequest, result: Result<(), BlockFault>) {
        let BlockRequest { operation, extent, buffer, .. } = request;
        if self.slot.buffer.is_empty() {
            self.slot.buffer = buffer;
        }
        let stage = result.map_err(Into::into).and_then(|()| self.after_disk(operation, extent));
        self.enter(stage);
    }

    fn enter(&mut self, stage: Result<TaskStage, ScsiSense>) {
        self.stage = stage.unwrap_or_else(|sense| TaskStage::Ended(Err(sense)));
    }

    fn first_stage(&mut self, plan: ScsiPlan, data: &[u8]) -> Result<TaskStage, ScsiSense> {
        let ScsiPlan { work, data_bytes, .. } = plan;
        self.plan = plan;
        let expected = u64::from(self.command.get(field::EXPECTED_LENGTH));
        let total = expected.min(data_bytes);
        let direction = if work.takes_data() { flag::WRITE } else { flag::READ };
        let is_usable = match work {
            ScsiWork::Write(_) | ScsiWork::Compare => total.is_multiple_of(BLOCK),
            ScsiWork::WriteSame => expected == data_bytes,
            ScsiWork::Unmap => total == data_bytes,
            _ => true,
        };
        if !is_usable || (total > 0 && !self.command.has(direction)) {
            return Err(ScsiSense::DataLength);
        }
        self.total = total as usize;
        if let ScsiWork::Read | ScsiWork::Write(_) | ScsiWork::Compare = work {
            // The initiator may expect less data than the command names. The excess blocks are not
            // processed, and are reported in the residual count.
            self.plan.span.end = self.plan.span.start + total.next_multiple_of(BLOCK);
        }
        match work {
            ScsiWork::Flush => Ok(TaskStage::Due(BlockOperation::Flush)),
            ScsiWork::Read | ScsiWork::Verify => Ok(self.rest(BlockOperation::Read)),
            _ if total == 0 => Ok(TaskStage::Ended(Ok(()))),
            ScsiWork::Answer => Ok(TaskStage::Sending),
            _ => self.store(&data[..data.len().min(self.total)]),
        }
    }

    /// Returns the number of bytes of the current piece that have not been transferred yet.
    fn piece_left(&self) -> usize {
        (TRANSFER_BYTES_MAX - self.moved % TRANSFER_BYTES_MAX).min(self.total - self.moved)
    }

    /// Stores received data that belongs to the current piece.
    fn store(&mut self, data: &[u8]) -> Result<TaskStage, ScsiSense> {
        let (start, is_whole) = (self.moved % TRANSFER_BYTES_MAX, data.len() == self.piece_left());
        let piece = &mut self.slot.buffer[..start + data.len()];
        piece[start..].copy_from_slice(data);
        self.moved += data.len();
        match self.plan.work {
            _ if !is_whole => Ok(TaskStage::Asking),
            ScsiWork::Write(operation) => Ok(TaskStage::Due(operation)),
            ScsiWork::WriteSame if *piece == [0; BLOCK_BYTES] => {
                Ok(TaskStage::Due(BlockOperation::Zero))
            }
            ScsiWork::WriteSame => {
                for start in (BLOCK_BYTES..TRANSFER_BYTES_MAX).step_by(BLOCK_BYTES) {
                    self.slot.buffer.copy_within(..BLOCK_BYTES, start);
                }
                Ok(TaskStage::Due(BlockOperation::Write))
            }
            ScsiWork::Unmap => {
                // Check all descriptors first, so that a list with an invalid descriptor frees
                // nothing.
                for entry in scsi::unmap_entries(piece)? {
                    scsi::unmap_span(entry, &self.unit)?;
                }
                self.unmap_next()
            }
            _ => {
                self.digest = Some(blake3::hash(piece));
                Ok(TaskStage::Due(BlockOperation::Read))
            }
        }
    }

    fn after_disk(
        &mut self,
        operation: BlockOperation,
        extent: DiskExtent,
    ) -> Result<TaskStage, ScsiSense> {
        if let Some(digest) = self.digest.take()
            && digest != blake3::hash(&self.slot.buffer[..extent.len as usize])
        {
            return Err(ScsiSense::Miscompare);
        }
        match self.plan.work {
            ScsiWork::Read => Ok(TaskStage::Sending),
            ScsiWork::Unmap => self.unmap_next(),
            _ if self.moved < self.total => Ok(TaskStage::Asking),
            _ => Ok(self.rest(operation)),
        }
    }

    fn unmap_next(&mut self) -> Result<TaskStage, ScsiSense> {
        let entries = scsi::unmap_entries(&self.slot.buffer[..self.total])?;
        while self.plan.span.is_empty()
            && let Some(entry) = entries.get(self.entries)
        {
            self.plan.span = scsi::unmap_span(entry, &self.unit)?;
            self.entries += 1;
        }
        Ok(self.rest(BlockOperation::Zero))
    }

    fn rest(&self, operation: BlockOperation) -> TaskStage {
        if self.plan.span.is_empty() { TaskStage::Ended(Ok(())) } else { TaskStage::Due(operation) }
    }
}
