//! Making barriers durable on the local disk.
//!
//! A single waiting barrier is synced in line on a fast disk ([`SyncPace`]), several go to the disk
//! ring. A file of which each write was followed by a barrier gets ready for the next one: the
//! write goes to the disk at once, while the application is still on its way to the barrier, and
//! the target syncs when it has received it.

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

/// Files whose habits are known at most.
const HABITS_MAX: usize = 4096;
/// Barriers after single writes that make a habit.
const HABIT: u8 = 2;

/// What is under way to the disk.
pub(super) struct Flushing {
    pub(super) ring: FlushRing,
    /// Ordered in this turn.
    commanded: Vec<(RequestTicket, Arc<OwnedFd>, bool)>,
    pace: SyncPace,
    habits: HashMap<FileId, Habit>,
    /// The last write, if a barrier is expected to follow it.
    pub(super) hurried: Option<RequestTicket>,
    early: EarlyWriting,
    /// The file whose data were synced last, if nothing has changed since. The kernel follows
    /// some writes that were barriers with a sync of its own.
    clean: Weak<OwnedFd>,
}

/// How a file is used.
#[derive(Debug, Clone, Copy, Default)]
struct Habit {
    /// Writes since the last barrier.
    writes: u8,
    /// Barriers in sequence with one write before each.
    single: u8,
}

impl Flushing {
    pub(super) fn new(ring: FlushRing) -> Self {
        Self {
            ring,
            commanded: Vec::new(),
            pace: SyncPace::default(),
            habits: HashMap::new(),
            hurried: None,
            early: EarlyWriting::default(),
            clean: Weak::new(),
        }
    }

    /// Notes an operation that was submitted; says whether a barrier is expected to follow it.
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

    /// Something was applied to the copy.
    pub(super) fn changed(&mut self) {
        self.clean = Weak::new();
    }

    /// Forgets how a file was used.
    pub(super) fn closed(&mut self, id: FileId) {
        self.habits.remove(&id);
    }
}

impl SourceDataPath {
    /// Starts writing a change to the disk that has only reached the cache, if a barrier is
    /// expected or it is part of a long write.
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
                    Some(DirectCall::Write(..)) | None => None,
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
            // A whole file system may take long, and other requests must be served meanwhile.
            let (directory, trust) =
                (self.files.places.root(root).ok().cloned(), self.trust.clone());
            return self.syncer.run(move |results| {
                let synced = directory.map_or(Ok(()), |dir| trust.sync(descriptor(&*dir)));
                // The loop may have ended.
                let _ = results.send(SourceReport::Flushed(ticket, synced));
            });
        };
        if data_only && self.flushing.clean.as_ptr() == Arc::as_ptr(&file) {
            return self.flushed(ticket, Ok(()));
        }
        self.flushing.commanded.push((ticket, file, data_only));
    }

    /// Starts the flushes that were ordered in this turn; says whether one has ended.
    ///
    /// Called when the target has been told everything, so that both disks sync at the same time.
    pub(super) fn start_flushes(&mut self) -> bool {
        let commanded = std::mem::take(&mut self.flushing.commanded);
        if let [(ticket, file, data_only)] = &commanded[..]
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
        for (ticket, file, data_only) in commanded {
            if let Err(error) = self.flushing.ring.flush(u64::from(ticket.0), file, data_only) {
                self.flushed(ticket, Err(error));
                self.run();
            }
        }
        match self.flushing.ring.submit() {
            Ok(()) => false,
            // Out of memory for now: the loop tries again at once.
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => true,
            Err(error) => {
                tracing::error!(%error, "the disk ring takes nothing");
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
        self.tell(SourceInput::Flushed { ticket, ok });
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
            // The loop may have ended.
            let _ = results.send(SourceReport::Synced(ok));
        });
    }
}
