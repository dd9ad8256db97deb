//! Saves records (a daemon's small durable state files) to the simulated disk, one at a time.

use std::collections::VecDeque;

use havre_core::replication::StoreFailure;

use crate::{
    disk::{DiskDone, DiskTicket, SimDisk, Submitted, records::SaveJob},
    time::SimTime,
};

/// A finished save request and its result.
pub(super) type EndedSave<T> = (T, Result<(), StoreFailure>);

/// The records that are waiting to be saved. `T` identifies the request for each save.
#[derive(Debug, Clone)]
pub(super) struct RecordQueue<T> {
    queue: VecDeque<(T, SaveJob)>,
    ticket: Option<DiskTicket>,
}

impl<T> Default for RecordQueue<T> {
    fn default() -> Self {
        Self { queue: VecDeque::new(), ticket: None }
    }
}

impl<T> RecordQueue<T> {
    pub(super) fn push(&mut self, request: T, name: String, bytes: Vec<u8>) {
        self.queue.push_back((request, SaveJob::new(name, bytes)));
    }

    /// Returns whether this queue submitted the disk operation `ticket`.
    pub(super) fn owns(&self, ticket: DiskTicket) -> bool {
        self.ticket == Some(ticket)
    }

    /// Submits the next disk operation. Returns `None` if an operation is already in progress or if
    /// there is no further operation.
    pub(super) fn begin(&mut self, now: SimTime, disk: &mut SimDisk) -> Option<Submitted> {
        if self.ticket.is_some() {
            return None;
        }
        let (_, job) = self.queue.front_mut()?;
        let op = job.next_op()?;
        let submitted = disk.submit(now, op);
        self.ticket = Some(submitted.ticket);
        Some(submitted)
    }

    /// Handles the result of a disk operation. Returns a pair. The first value is the next disk
    /// operation, if one was submitted. The second value is the save request, if it has now
    /// finished.
    pub(super) fn done(
        &mut self,
        now: SimTime,
        done: &DiskDone,
        disk: &mut SimDisk,
    ) -> (Option<Submitted>, Option<EndedSave<T>>) {
        self.ticket = None;
        if let DiskDone::Failed(error) = done {
            let (request, _) = self.queue.pop_front().expect("its job was under way");
            return (self.begin(now, disk), Some((request, Err(StoreFailure(error.to_string())))));
        }
        if let Some(submitted) = self.begin(now, disk) {
            return (Some(submitted), None);
        }
        let (request, _) = self.queue.pop_front().expect("its job was under way");
        (self.begin(now, disk), Some((request, Ok(()))))
    }
}
