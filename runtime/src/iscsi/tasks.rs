//! The SCSI commands in progress in all sessions, and the buffers that they share.
//!
//! A change that the disk has started cannot be cancelled. While an aborted change is still
//! running, no other request starts. Otherwise the aborted change could overwrite newer data, even
//! data from a later session. It could also make two successive reads return different data.

use super::{
    connection::NumberedOutput,
    inquiry::LogicalUnit,
    keys::SessionTerms,
    pdu::{PduHeader, field},
    report::TroubleLog,
    target::IscsiConnectionId,
    task::{ScsiTask, TaskSlot, TaskStage},
};
use crate::volume::block::{
    BlockBuffer, BlockFault, BlockOperation, BlockRequest, DISKS_MAX, DiskAccess, REQUESTS_MAX,
    TRANSFER_BYTES_MAX,
};

/// The flag in a LUN that selects flat addressing, which is another notation for the same number.
const FLAT_ADDRESSING: u32 = 0x4000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TaskSetFull;

#[derive(Debug)]
pub(super) struct TaskSet {
    units: Vec<LogicalUnit>,
    /// The tasks in progress, in order of arrival.
    open: Vec<ScsiTask>,
    free: Vec<TaskSlot>,
}

impl TaskSet {
    pub(super) fn new(access: &DiskAccess) -> Self {
        let unit = |(disk, size): (u8, &u64)| LogicalUnit::new(&access.target, disk, *size);
        let slot = |tag| TaskSlot { tag, buffer: BlockBuffer::new(TRANSFER_BYTES_MAX) };
        Self {
            units: (0..DISKS_MAX as u8).zip(&access.sizes).map(unit).collect(),
            open: Vec::with_capacity(REQUESTS_MAX),
            free: (0..REQUESTS_MAX as u32).map(slot).collect(),
        }
    }

    pub(super) fn unit(&self, header: &PduHeader) -> Option<&LogicalUnit> {
        self.units.get((header.get(field::LUN) & !FLAT_ADDRESSING) as usize)
    }

    /// Returns whether the connection's next command should wait for a free buffer. It should,
    /// unless waiting could deadlock. That danger exists when every task is waiting for data. If
    /// one of those tasks belongs to this connection, its data is queued behind the command.
    pub(super) fn must_wait(&self, id: IscsiConnectionId) -> bool {
        let is_receiving = |task: &ScsiTask| matches!(task.stage, TaskStage::Receiving { .. });
        self.free.is_empty() && !(self.awaits_data(id) && self.open.iter().all(is_receiving))
    }

    pub(super) fn awaits_data(&self, id: IscsiConnectionId) -> bool {
        let mut own = self.open.iter().filter(|task| task.owner == Some(id));
        own.any(|task| matches!(task.stage, TaskStage::Receiving { .. }))
    }

    pub(super) fn begin(
        &mut self,
        id: IscsiConnectionId,
        command: PduHeader,
        data: &[u8],
    ) -> Result<(), TaskSetFull> {
        let mut task = ScsiTask::new(id, command, self.free.pop().ok_or(TaskSetFull)?);
        task.begin(self.unit(&command), self.units.len(), data);
        self.open.push(task);
        Ok(())
    }

    pub(super) fn take_data(&mut self, id: IscsiConnectionId, header: &PduHeader, data: &[u8]) {
        let own = self.open.iter_mut().filter(|task| task.owner == Some(id));
        own.for_each(|task| task.take_data(header, data));
    }

    pub(super) fn next_request(&mut self) -> Option<BlockRequest> {
        let is_aborted_change = |task: &ScsiTask| {
            let harmless = [BlockOperation::Read, BlockOperation::Flush].map(TaskStage::Running);
            !harmless.contains(&task.stage)
        };
        if self.open.iter().filter(|task| task.owner.is_none()).any(is_aborted_change) {
            return None;
        }
        self.open.iter_mut().find_map(ScsiTask::take_request)
    }

    pub(super) fn complete(&mut self, request: BlockRequest, result: Result<(), BlockFault>) {
        let index = self.open.iter().position(|task| task.slot.tag == request.tag);
        let index = index.expect("a task outlives its request");
        self.open[index].complete(request, result);
        if self.open[index].owner.is_none() {
            self.free.push(self.open.remove(index).slot);
        }
    }

    /// Queues the pending output of the connection's tasks, and removes the tasks that have sent
    /// their status.
    pub(super) fn speak(
        &mut self,
        id: IscsiConnectionId,
        terms: SessionTerms,
        output: &mut NumberedOutput,
        log: &mut TroubleLog,
    ) {
        let ended = self.open.extract_if(.., |task| {
            let result = if task.owner == Some(id) { task.speak(terms, output) } else { None };
            if let Some(Err(sense)) = result {
                log.log_refusal(task.command.0[field::CDB.start], sense);
            }
            result.is_some()
        });
        self.free.extend(ended.map(|task| task.slot));
    }

    /// Aborts the chosen commands of a connection, so that they get no reply. Returns the number of
    /// aborted commands.
    pub(super) fn abort(
        &mut self,
        id: IscsiConnectionId,
        is_chosen: impl Fn(&PduHeader) -> bool,
    ) -> usize {
        let mut count = 0;
        let ended = self.open.extract_if(.., |task| {
            if task.owner == Some(id) && is_chosen(&task.command) {
                task.owner = None;
                count += 1;
            }
            task.owner.is_none() && !matches!(task.stage, TaskStage::Running(_))
        });
        self.free.extend(ended.map(|task| task.slot));
        count
    }
}
