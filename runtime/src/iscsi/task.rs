//! One SCSI command from its arrival to its status. It owns one buffer; what is longer than that is
//! done piece by piece.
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
    /// The initiator has to be asked for data.
    Asking,
    /// It was asked for those before `end`.
    Receiving {
        transfer_tag: u32,
        /// Of the next PDU. `None`: one was out of order, and the rest is dropped.
        data_sn: Option<u32>,
        end: usize,
    },
    Due(BlockOperation),
    Running(BlockOperation),
    Sending,
    /// The status has to be sent.
    Ended(Result<(), ScsiSense>),
}

/// What a task needs, and the next one takes over.
#[derive(Debug)]
pub(super) struct TaskSlot {
    pub(super) tag: u32,
    pub(super) buffer: BlockBuffer,
}

#[derive(Debug)]
pub(super) struct ScsiTask {
    /// `None`: it was aborted, and only waits for the disk.
    pub(super) owner: Option<IscsiConnectionId>,
    pub(super) command: PduHeader,
    pub(super) slot: TaskSlot,
    pub(super) stage: TaskStage,
    unit: LogicalUnit,
    /// Its span is what the disk has yet to do.
    plan: ScsiPlan,
    /// Bytes that go over the connection, and those that have gone.
    total: usize,
    moved: usize,
    /// Counts the PDUs that carry data or ask for them.
    data_sn: u32,
    /// Entries of an UNMAP that were begun.
    entries: usize,
    /// Of the piece to compare with: the disk's blocks take its place in the buffer.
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

    /// `data` came with the command.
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
            // The list of an UNMAP stays here.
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
            // Blocks beyond what the initiator expects are left alone, and told as a residual.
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

    /// Bytes of the present piece that have not gone over the connection.
    fn piece_left(&self) -> usize {
        (TRANSFER_BYTES_MAX - self.moved % TRANSFER_BYTES_MAX).min(self.total - self.moved)
    }

    /// Takes data that belong to the present piece.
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
                // A list with a wrong entry frees nothing.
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
