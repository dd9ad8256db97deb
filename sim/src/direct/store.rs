//! Saves records one after the other through the node's disk.

use std::collections::VecDeque;

use havre_core::replication::StoreFailure;

use crate::{
    disk::{DiskDone, DiskTicket, SimDisk, Submitted, records::SaveJob},
    time::SimTime,
};

/// An order that has ended, and what the disk said.
pub(super) type EndedSave<T> = (T, Result<(), StoreFailure>);

/// Records waiting to be saved; `T` names the order.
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
    pub(super) fn push(&mut self, command: T, name: String, bytes: Vec<u8>) {
        self.queue.push_back((command, SaveJob::new(name, bytes)));
    }

    /// Whether an operation was submitted by this store.
    pub(super) fn owns(&self, ticket: DiskTicket) -> bool {
        self.ticket == Some(ticket)
    }

    /// Begins the next operation, unless one is under way or nothing waits.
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

    /// Takes the result of an operation. Either the next operation of the record begins, or the
    /// order has ended.
    pub(super) fn done(
        &mut self,
        now: SimTime,
        done: &DiskDone,
        disk: &mut SimDisk,
    ) -> (Option<Submitted>, Option<EndedSave<T>>) {
        self.ticket = None;
        if let DiskDone::Failed(error) = done {
            let (command, _) = self.queue.pop_front().expect("its job was under way");
            return (self.begin(now, disk), Some((command, Err(StoreFailure(error.to_string())))));
        }
        if let Some(submitted) = self.begin(now, disk) {
            return (Some(submitted), None);
        }
        let (command, _) = self.queue.pop_front().expect("its job was under way");
        (self.begin(now, disk), Some((command, Ok(()))))
    }
}
