//! Applies the application's operations to the local copy.
//!
//! Most operations are applied at once. A large write goes to the [`DirectWriter`] instead, and
//! counts as applied when the disk has taken it. Only writes may overtake it.
//!
//! [`DirectWriter`]: crate::storage::volume::direct::DirectWriter

use std::os::fd::AsFd as _;

use havre_core::{
    config::module::WriteMode,
    replication::{
        intent::DirtyRegionSet,
        record::{FileId, FileTime, ReplicatedChange},
        source::{ApplyOutcome, RequestTicket},
    },
};
use havre_replication::{driver::SourceDriver as _, files::source::AppliedChange};

use super::{PendingOperation, SourceDataPath};
use crate::{
    fuse::{AppliedOperation, Operation},
    storage::volume::direct::{DirectOutcome, OwnedWrite},
    storage::volume::offline_changes::KnownCopyState,
};

/// An operation that the state machine has allowed to be applied.
pub(super) struct AdmittedOperation {
    ticket: RequestTicket,
    pub(super) root: u8,
    pub(super) operation: Operation,
    dirty_regions: DirtyRegionSet,
}

// SAFETY: the payload is on the heap, and nothing changes an operation that the writer owns.
unsafe impl OwnedWrite for AdmittedOperation {
    fn bytes(&self) -> &[u8] {
        self.operation.payload()
    }
}

impl SourceDataPath {
    pub(super) fn apply_operation(&mut self, ticket: RequestTicket) {
        let Some(PendingOperation::Waiting(root, operation, dirty_regions)) =
            self.pending.remove(&ticket)
        else {
            unreachable!("a change is applied once");
        };
        let files = self.sessions[usize::from(root)].files();
        let admission = match files.write_of(&operation) {
            Some(write) if write.may_bypass_cache => {
                self.direct.admit(write.file.as_fd(), write.offset, operation.payload())
            }
            Some(write) => {
                self.direct.wait_for_file(write.file.as_fd());
                None
            }
            None => {
                self.direct.wait_for_all();
                None
            }
        };
        self.take_direct_writes();
        let admitted = AdmittedOperation { ticket, root, operation, dirty_regions };
        match admission {
            Some(admission) => self.direct.queue(admission, admitted),
            None => self.complete_operation(admitted, None),
        }
    }

    /// Reports the direct writes that have ended, and returns whether there were any. The caller
    /// must call `run` afterwards, unless `run` is already executing.
    pub(super) fn take_direct_writes(&mut self) -> bool {
        let mut is_active = false;
        while let Some((admitted, outcome)) = self.direct.finished() {
            self.complete_operation(admitted, Some(outcome));
            is_active = true;
        }
        is_active
    }

    /// Applies an operation, unless a direct write has done that, and reports the result.
    fn complete_operation(&mut self, admitted: AdmittedOperation, direct: Option<DirectOutcome>) {
        use ReplicatedChange::{Link, LinkOpen, Rename};
        let AdmittedOperation { ticket, root, operation, dirty_regions } = admitted;
        let files = self.sessions[usize::from(root)].files();
        self.files.before_change(&self.state.machine, ticket, operation.in_directory(root), files);
        let len = operation.payload().len();
        let applied = match direct {
            Some(DirectOutcome::Written) => files.applied(operation, Ok(len as u32)),
            _ => files.apply(operation),
        };
        self.flushing.changed();
        if len > 0 && !applied.changes().is_empty() {
            self.last_writes[usize::from(root)] = Some(KnownCopyState::present());
        }
        let outcome = match direct {
            Some(DirectOutcome::Failed) => applied.effect_after_failed_write(len),
            _ => applied.effect,
        };
        let is_shipped = outcome == ApplyOutcome::Changed && self.state.machine.ships();
        let modified = is_shipped.then(|| self.time_to_ship(root, &applied)).flatten();
        let operation = applied.operation().in_directory(root);
        if operation
            .changes
            .iter()
            .any(|it| matches!(it, Rename { .. } | Link { .. } | LinkOpen { .. }))
        {
            self.verification.names_moved();
        }
        let change = AppliedChange { ticket, dirty_regions, operation, outcome, modified };
        self.files.applied(&self.state.machine, change);
        self.pending.insert(ticket, PendingOperation::Done(root, applied));
        if outcome == ApplyOutcome::Changed && direct != Some(DirectOutcome::Written) {
            self.hurry(ticket);
        }
        self.report_applied(ticket, outcome);
    }

    fn time_to_ship(&mut self, root: u8, applied: &AppliedOperation) -> Option<(FileId, FileTime)> {
        let sets = |change: &ReplicatedChange| matches!(change, ReplicatedChange::SetTimes { .. });
        // With `write="back"`, the session sends the times of written files once a second.
        let reported_later = |change: &ReplicatedChange| {
            self.write == WriteMode::Back && matches!(change, ReplicatedChange::Write { .. })
        };
        let changes = applied.changes();
        let file = applied.operation().file()?;
        if changes.iter().any(sets) || changes.iter().all(reported_later) {
            return None;
        }
        let files = self.sessions[usize::from(root)].files();
        let stat = rustix::fs::fstat(files.descriptor(file.id)?).ok()?;
        let nanoseconds = u32::try_from(stat.st_mtime_nsec).unwrap_or(0);
        Some((file.id, FileTime { seconds: stat.st_mtime, nanoseconds }))
    }
}
