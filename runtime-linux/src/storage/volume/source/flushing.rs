//! Flushes the local disk for barriers. A barrier is a request, such as `fsync`, that returns only
//! when the data is durable.
//!
//! If only one barrier is waiting and the disk is fast ([`SyncPace`]), this thread syncs directly.
//! Otherwise the flushes go to the `io_uring`.
//!
//! Some applications issue a barrier after every write to a file. Once Havre sees this pattern, it
//! sends each write to the disk immediately, without waiting for the barrier. The target also syncs
//! as soon as it receives the write.

use std::{
    collections::HashMap,
    io,
    os::fd::OwnedFd,
    sync::{Arc, Weak},
    time::Instant,
};

use havre_core::replication::{
    record::{FileId, ReplicatedChange},
    source::{RequestTicket, SourceInput},
};
use havre_replication::{driver::SourceDriver as _, files::bindings::global};
use havre_runtime::volume::pace::SyncPace;
use rustix::io::Errno;

use super::{PendingOperation, SourceDataPath, SourceReport};
use crate::{
    fuse::{
        DirectCall, Operation,
        pieces::{EarlyWriting, start_writing},
    },
    storage::volume::{fs::descriptor, uring::FlushRing},
};

/// The maximum number of files whose write pattern is tracked.
const HABITS_MAX: usize = 4096;
/// If the pattern "one write, one barrier" occurs this many times in a row, a barrier is expected
/// after the next write too.
const HABIT: u8 = 2;

/// The state of flushing to the local disk.
pub(super) struct Flushing {
    pub(super) ring: FlushRing,
    /// The flushes that were requested in this iteration of the loop.
    requested: Vec<(RequestTicket, Arc<OwnedFd>, bool)>,
    pace: SyncPace,
    habits: HashMap<FileId, Habit>,
    /// The last write, if a barrier is expected to follow it.
    pub(super) hurried: Option<RequestTicket>,
    early: EarlyWriting,
    /// The most recently synced file, if nothing has changed since that sync. After a write that
    /// was itself a barrier, the kernel sends another sync request. This field lets that second
    /// sync be skipped.
    clean: Weak<OwnedFd>,
}

/// The write pattern of a file.
#[derive(Debug, Clone, Copy, Default)]
struct Habit {
    /// The number of writes since the last barrier.
    writes: u8,
    /// The number of consecutive barriers that each followed exactly one write.
    single: u8,
}

impl Flushing {
    pub(super) fn new(ring: FlushRing) -> Self {
        Self {
            ring,
            requested: Vec::new(),
            pace: SyncPace::default(),
            habits: HashMap::new(),
            hurried: None,
            early: EarlyWriting::default(),
            clean: Weak::new(),
        }
    }

    /// Records a submitted operation. Returns whether a barrier is expected to follow it.
    pub(super) fn expects_barrier(&mut self, root: u8, operation: &Operation) -> bool {
        let Some(file) = operation.file() else { return false };
        let id = global(root, file.id);
        match operation.changes() {
            [ReplicatedChange::Write { .. }] => {
                if self.habits.len() >= HABITS_MAX {
                    self.habits.clear();
                }
                let habit = self.habits.entry(id).or_default();
                habit.writes = habit.writes.saturating_add(1);
                habit.writes == 1 && habit.single >= HABIT
            }
            [ReplicatedChange::Sync { .. }] => {
                if let Some(habit) = self.habits.get_mut(&id) {
                    let single = habit.single.saturating_add(1).min(HABIT);
                    let single = if habit.writes == 1 { single } else { 0 };
                    *habit = Habit { writes: 0, single };
                }
                false
            }
            _ => false,
        }
    }

    /// Records that a change was applied to the files.
    pub(super) fn changed(&mut self) {
        self.clean = Weak::new();
    }

    /// Forgets the write pattern of a closed file.
    pub(super) fn closed(&mut self, id: FileId) {
        self.habits.remove(&id);
    }
}

impl SourceDataPath {
    /// Starts write-back of a cached write, if a barrier is expected or the write is part of a long
    /// run of sequential writes.
    pub(super) fn hurry(&mut self, ticket: RequestTicket) {
        let Some(PendingOperation::Done(root, applied)) = self.pending.get(&ticket) else { return };
        let operation = applied.operation();
        let (Some(file), Some(range)) = (operation.file(), operation.range()) else { return };
        let files = self.sessions[usize::from(*root)].files();
        let Some(open) = files.descriptor(file.id) else { return };
        if self.flushing.hurried == Some(ticket) {
            start_writing(&open, range.clone());
        } else {
            self.flushing.early.written(&open, range.start, operation.payload().len());
        }
    }

    pub(super) fn flush_barrier(&mut self, ticket: RequestTicket) {
        let pending = self.pending.remove(&ticket).expect("a barrier is open");
        let (root, file) = match &pending {
            PendingOperation::Waiting(root, operation, _)
            | PendingOperation::Flushing(root, operation) => {
                let files = self.sessions[usize::from(*root)].files();
                let file = match files.raw(operation) {
                    Some(DirectCall::SyncData(file)) => Some((file, true)),
                    Some(DirectCall::SyncAll(file)) => Some((file, false)),
                    None => None,
                };
                (*root, file)
            }
            PendingOperation::Done(root, applied) => {
                let id = applied.operation().file().map(|file| file.id);
                let files = self.sessions[usize::from(*root)].files();
                let data_only = applied.operation().syncs_data_only();
                (*root, id.and_then(|id| files.descriptor(id)).map(|file| (file, data_only)))
            }
        };
        let pending = match pending {
            PendingOperation::Waiting(root, operation, _) => {
                PendingOperation::Flushing(root, operation)
            }
            other => other,
        };
        self.pending.insert(ticket, pending);

        let Some((file, data_only)) = file else {
            // Syncing a whole file system can be slow, so a helper thread does it.
            let (directory, trust) =
                (self.files.places.root(root).ok().cloned(), self.trust.clone());
            return self.syncer.run(move |results| {
                let synced = directory.map_or(Ok(()), |dir| trust.sync(descriptor(&*dir)));
                // The data path's loop may have exited.
                let _ = results.send(SourceReport::Flushed(ticket, synced));
            });
        };
        if data_only && self.flushing.clean.as_ptr() == Arc::as_ptr(&file) {
            return self.flushed(ticket, Ok(()));
        }
        self.flushing.requested.push((ticket, file, data_only));
    }

    /// Starts the flushes that were requested in this iteration of the loop. Returns `true` if a
    /// flush has already finished or the submission must be retried.
    ///
    /// This is called after everything has been sent to the target, so that both disks sync at the
    /// same time.
    pub(super) fn start_flushes(&mut self) -> bool {
        let requested = std::mem::take(&mut self.flushing.requested);
        if let [(ticket, file, data_only)] = &requested[..]
            && self.state.machine.open() == 1
            && self.flushing.pace.allows()
        {
            let begun = Instant::now();
            let result = self.trust.sync_file(file, *data_only);
            self.flushing.pace.took(begun.elapsed());
            if result.is_ok() {
                self.flushing.clean = Arc::downgrade(file);
            }
            self.flushed(*ticket, result);
            self.run();
            return true;
        }
        for (ticket, file, data_only) in requested {
            if let Err(error) = self.flushing.ring.flush(u64::from(ticket.0), file, data_only) {
                self.flushed(ticket, Err(error));
                self.run();
            }
        }
        match self.flushing.ring.submit() {
            Ok(()) => false,
            // The kernel is temporarily out of memory, so the loop retries immediately.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => true,
            Err(error) => {
                tracing::error!(%error, "cannot submit flushes to io_uring");
                false
            }
        }
    }

    pub(super) fn flushed(&mut self, ticket: RequestTicket, result: io::Result<()>) {
        let ok = result.is_ok();
        let error = result.err().map(|error| Errno::from_io_error(&error).unwrap_or(Errno::IO));
        match self.pending.remove(&ticket) {
            Some(PendingOperation::Flushing(root, operation)) => {
                let files = self.sessions[usize::from(root)].files();
                let applied = files.applied(operation, error.map_or(Ok(0), Err));
                self.pending.insert(ticket, PendingOperation::Done(root, applied));
            }
            Some(PendingOperation::Done(root, mut applied)) => {
                if let Some(error) = error {
                    applied.fail(error);
                }
                self.pending.insert(ticket, PendingOperation::Done(root, applied));
            }
            _ => return,
        }
        self.feed(SourceInput::Flushed { ticket, ok });
    }

    pub(super) fn take_flushes(&mut self) -> bool {
        let mut active = false;
        while let Some((token, result)) = self.flushing.ring.completed() {
            active = true;
            let ticket = RequestTicket(u32::try_from(token).unwrap_or(u32::MAX));
            let result = self.trust.heed(result);
            self.flushed(ticket, result);
            self.run();
        }
        active
    }

    pub(super) fn sync_file_systems(&mut self) {
        let places = self.files.places.clone();
        let trust = self.trust.clone();
        self.syncer.run(move |results| {
            let ok = trust.sync_everything(&places).is_ok();
            // The data path's loop may have exited.
            let _ = results.send(SourceReport::Synced(ok));
        });
    }
}
