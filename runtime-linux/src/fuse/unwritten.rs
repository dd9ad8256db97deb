//! Keeps the kernel's write-backs that a full disk has refused, and repeats them.
//!
//! FUSE reserves no space when a mapping is changed, and the kernel never repeats a write-back. The
//! application's memory would thus return to its old content, which makes SQLite forget commits.
//! While such data wait here, reads return them and syncs fail. They are repeated as ordinary
//! writes, so both copies stay equal.

use std::{ffi::OsStr, os::unix::ffi::OsStrExt as _, path::PathBuf};

use bytes::BytesMut;
use havre_core::replication::record::{AllocateMode, FileId, ReplicatedChange};
use rustix::io::Errno;

use super::{
    FuseSession, Interceptor, Operation, ServedFiles,
    abi::{RequestHeader, op},
    action::FileAction,
    buffers::RequestBuffer,
    notices::Notice,
    perform::ActionOutcome,
};

/// The result of a repeated write whose data have been replaced in the meantime.
pub(super) const SUPERSEDED: Errno = Errno::CANCELED;

/// A pass over the files that have unwritten data. It leaves each file at its first failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
enum RetryPass {
    #[default]
    Idle,
    ContinuesAt(FileId),
    Writing,
}

type SyncRequests = Vec<(RequestHeader, RequestBuffer)>;

#[derive(Debug, Default)]
pub(super) struct WriteRetries {
    pass: RetryPass,
    /// The syncs that wait for the end of this pass.
    syncs: SyncRequests,
    /// If another pass is wanted, the syncs that wait for that one.
    next: Option<SyncRequests>,
    /// Whether a repeated write counts as written although the disk refuses it.
    pub(super) is_left_to_peer: bool,
}

impl FuseSession {
    /// Returns the paths of the files whose data wait for disk space.
    pub fn unwritten_files(&mut self) -> Vec<PathBuf> {
        let (tree, mut start, mut paths) = (&mut self.files.tree, FileId(0), Vec::new());
        while let Some((id, node)) = tree.next_unwritten(start) {
            start = FileId(id.0 + 1);
            let place = tree.location(node);
            paths.extend(place.map(|it| self.directory.join(OsStr::from_bytes(&it.path))));
        }
        paths
    }

    /// Makes the following turns try all those data once more.
    pub fn retry_unwritten(&mut self) {
        if self.files.tree.has_unwritten() {
            self.files.retries.next.get_or_insert_default();
        }
    }

    /// Makes a last try on a closing mount. It succeeds in any case, so the peer gets the data.
    pub fn leave_unwritten_to_peer(&mut self) {
        self.files.retries.is_left_to_peer = true;
        self.retry_unwritten();
    }

    pub const fn unwritten_bytes(&self) -> u64 {
        self.files.tree.unwritten_bytes() as u64
    }

    pub fn is_retrying(&self) -> bool {
        let retries = &self.files.retries;
        !self.ended && (retries.pass != RetryPass::Idle || retries.next.is_some())
    }

    /// Submits a change. A sync first waits until its unwritten data have been tried again.
    pub(super) fn change(
        &mut self,
        header: RequestHeader,
        buffer: RequestBuffer,
        interceptor: &mut impl Interceptor,
    ) {
        match header.opcode {
            op::FSYNC if self.files.tree.unwritten(header.node).is_some() => {}
            op::SYNCFS if self.files.tree.has_unwritten() => {}
            _ => return self.submit(header, buffer, interceptor),
        }
        let request = BytesMut::from(&buffer[..header.len as usize]).into();
        self.files.retries.next.get_or_insert_default().push((header, request));
        self.files.recycle(buffer);
    }

    /// Returns whether a pass has advanced.
    pub(super) fn advance_retries(&mut self, interceptor: &mut impl Interceptor) -> bool {
        let (retries, is_held) = (&mut self.files.retries, self.files.unapplied.moves_names());
        if let Some(syncs) = retries.next.take_if(|_| retries.pass == RetryPass::Idle) {
            (retries.pass, retries.syncs) = (RetryPass::ContinuesAt(FileId(0)), syncs);
        }
        let (RetryPass::ContinuesAt(start), false) = (retries.pass, is_held) else { return false };
        let next = self.files.tree.next_unwritten(start);
        if let Some(operation) = next.and_then(|(id, node)| self.files.prepare_retry(id, node)) {
            self.files.retries.pass = RetryPass::Writing;
            interceptor.submit(&mut self.files, operation);
        } else {
            self.files.retries.pass = RetryPass::Idle;
            for (header, request) in std::mem::take(&mut self.files.retries.syncs) {
                self.submit(header, request, interceptor);
            }
        }
        true
    }
}

impl ServedFiles {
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
            let has_failed = replaced < range.end && !matches!(outcome, Err(SUPERSEDED));
            self.retries.pass = RetryPass::ContinuesAt(FileId(file.id.0 + u64::from(has_failed)));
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
