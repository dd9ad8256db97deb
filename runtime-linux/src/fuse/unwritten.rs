//! Keeps the kernel's write-backs that a full disk has refused, and repeats them.
//!
//! FUSE reserves no space when a mapping is changed, and the kernel never repeats a write-back. The
//! application's memory would thus return to its old content, which makes SQLite forget commits.
//! While such data wait here, reads return them and syncs fail. They are repeated as ordinary
//! writes, so both copies stay equal.

use havre_core::replication::record::{AllocateMode, FileId, ReplicatedChange};
use rustix::io::Errno;

use super::{
    FuseSession, Interceptor, Operation, ServedFiles, action::FileAction, notices::Notice,
    perform::ActionOutcome,
};

/// A pass over the files that have unwritten data. It leaves each file at its first failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RetryPass {
    Idle,
    ContinuesAt(FileId),
    Writing,
}

impl RetryPass {
    pub(super) fn begin(&mut self) {
        if *self == Self::Idle {
            *self = Self::ContinuesAt(FileId(0));
        }
    }
}

impl FuseSession {
    /// Returns whether a write was submitted.
    pub(super) fn retry_unwritten(&mut self, interceptor: &mut impl Interceptor) -> bool {
        let files = &mut self.files;
        let RetryPass::ContinuesAt(start) = files.retry else { return false };
        if files.unapplied.moves_names() {
            return false;
        }
        let next = files.tree.next_unwritten(start);
        let operation = next.and_then(|(id, node)| files.prepare_retry(id, node));
        files.retry = if operation.is_some() { RetryPass::Writing } else { RetryPass::Idle };
        operation.map(|operation| interceptor.submit(files, operation)).is_some()
    }
}

impl ServedFiles {
    /// Returns whether this is a repeated write whose data have been replaced in the meantime.
    pub(super) fn is_superseded(&self, operation: &Operation, node: u64, offset: u64) -> bool {
        let first = || self.tree.unwritten(node)?.first();
        operation.unique.is_none() && first() != Some((offset, operation.payload()))
    }

    /// Drops the unwritten data that an operation has replaced, and keeps those that it has left.
    pub(super) fn track_unwritten(
        &mut self,
        operation: &Operation,
        outcome: &Result<ActionOutcome, Errno>,
    ) {
        let (Some(file), Some(range)) = (&operation.file, &operation.range) else { return };
        let replaced = match operation.changes.first() {
            Some(ReplicatedChange::Write { len, .. }) => range.start + u64::from(*len),
            Some(ReplicatedChange::Allocate {
                mode: AllocateMode::Reserve | AllocateMode::ReserveKeepSize,
                ..
            })
            | None => range.start,
            Some(_) => range.end,
        };
        self.tree.drop_unwritten(file.id, range.start..replaced);
        let FileAction::Write { node, cached: true, .. } = operation.action else { return };
        if operation.unique.is_none() {
            let has_failed = replaced < range.end;
            self.retry = RetryPass::ContinuesAt(FileId(file.id.0 + u64::from(has_failed)));
        } else if let Err(error) | Ok(ActionOutcome::Partly(error)) = outcome
            && matches!(*error, Errno::NOSPC | Errno::DQUOT)
        {
            let index = |offset: u64| operation.payload.start + (offset - range.start) as usize;
            let rest = &operation.buffer[index(replaced)..index(range.end)];
            if !self.tree.keep_unwritten(file.id, replaced, rest) {
                self.notices.send(Notice::Refused { stale: (node, replaced..range.end) });
            }
        }
    }
}
