//! The interface between the FUSE file system and the interceptor. The interceptor is the code that
//! replicates the file system's changes.
//!
//! Each application request that changes something becomes one [`Operation`]. The operation is
//! passed to [`Interceptor::submit`], and the interceptor may hold it for any length of time:
//!
//! ```text
//! submit(operation) -> make the intent durable -> ServedFiles::apply -> ship -> ServedFiles::reply
//!                                        (or ServedFiles::raw, io_uring, ServedFiles::applied)
//! ```
//!
//! The types enforce this sequence: `apply` turns an [`Operation`] into an [`AppliedOperation`],
//! and `reply` accepts only an `AppliedOperation`. Several operations may be pending. Operations on
//! the same file or directory must be applied in the order of submission. Everything happens on the
//! thread that calls [`FuseSession::turn`](super::FuseSession::turn).
//!
//! Changes identify files by [`FileId`]. An `Open` change binds an ID to a file on the peer, and a
//! `Close` change ends the binding. A binding is valid for only one connection to the peer, so the
//! interceptor must generate these changes itself. Before an ID is first used on a connection, call
//! [`ServedFiles::location`] and send `Open`. Send `Close` when [`Interceptor::closed`] is called.
//! `Create` and `Temporary` bind their own IDs.

use std::{ops::Range, os::fd::OwnedFd, sync::Arc};

use havre_core::replication::{
    record::{FileId, Location, ReplicatedChange},
    source::ApplyOutcome,
};
use havre_replication::files::operation::{ApplicationFiles, FileOperation};
pub use havre_replication::files::operation::{FileReference, UnlinkedFile};
use havre_replication::files::outcome::CallProgress;
use rustix::io::Errno;

use super::{ServedFiles, action::FileAction, buffers::RequestBuffer, perform::ActionOutcome};

/// Decides when changes are applied and when applications get their replies.
pub trait Interceptor {
    /// Takes one operation, which the interceptor must eventually apply and reply to.
    fn submit(&mut self, files: &mut ServedFiles, operation: Operation);

    /// Reports that the kernel has forgotten the file. No later change will use `id`.
    fn closed(&mut self, id: FileId);
}

/// A request that changes something and has not been applied yet.
#[derive(Debug)]
#[must_use = "an application waits for it"]
pub struct Operation {
    pub(super) changes: Vec<ReplicatedChange>,
    pub(super) file: Option<FileReference>,
    pub(super) range: Option<Range<u64>>,
    pub(super) last_name_of: Option<FileId>,
    pub(super) unnamed: Option<UnlinkedFile>,
    pub(super) payload: Range<usize>,
    pub(super) buffer: RequestBuffer,
    pub(super) action: FileAction,
    pub(super) ticket: u64,
    /// How many operations had been applied when this one was prepared.
    pub(super) prepared_at: u64,
    /// The ID of the FUSE request, or `None` if no application is waiting for this operation.
    pub(super) unique: Option<u64>,
    pub(super) resent: bool,
    pub(super) progress: CallProgress,
}

/// A system call that the interceptor may make itself, for instance in an io_uring.
#[derive(Debug, Clone)]
pub enum DirectCall {
    /// `fdatasync`.
    SyncData(Arc<OwnedFd>),
    /// `fsync`.
    SyncAll(Arc<OwnedFd>),
}

/// The place in the backing directory to which an operation writes its payload.
#[derive(Debug)]
pub struct BackingWrite {
    pub file: Arc<OwnedFd>,
    pub offset: u64,
    /// Whether the interceptor may write the payload itself, with `O_DIRECT`.
    pub may_bypass_cache: bool,
}

impl ApplicationFiles for ServedFiles {
    fn location(&self, id: FileId) -> Option<Location> {
        self.location(id)
    }

    fn links(&mut self, id: FileId) -> u32 {
        self.names_of(id)
    }
}

impl Operation {
    /// Returns the data path's view of this operation. `root` is the index of the replicated
    /// directory.
    pub fn in_directory(&self, root: u8) -> FileOperation<'_> {
        FileOperation {
            root,
            changes: &self.changes,
            file: self.file.as_ref(),
            range: self.range.as_ref(),
            last_name_of: self.last_name_of,
            unlinked: self.unnamed.as_ref(),
        }
    }

    /// Returns the operation's changes, in order. Some details become known only when the operation
    /// is applied, but this list is enough to mark the affected regions as dirty.
    pub fn changes(&self) -> &[ReplicatedChange] {
        &self.changes
    }

    /// Returns the data of a write.
    pub fn payload(&self) -> &[u8] {
        &self.buffer[self.payload.clone()]
    }

    /// Returns the regular file whose content or attributes change.
    pub const fn file(&self) -> Option<&FileReference> {
        self.file.as_ref()
    }

    /// Returns the range of the file that may change.
    pub const fn range(&self) -> Option<&Range<u64>> {
        self.range.as_ref()
    }

    /// If this operation removes a file's last known name, returns that file. An application may
    /// still use the file, so bind its ID on the connection before sending the change.
    pub const fn last_name_of(&self) -> Option<FileId> {
        self.last_name_of
    }

    /// Returns whether this is a barrier: the application waits until all earlier changes are
    /// durable.
    pub fn is_barrier(&self) -> bool {
        self.changes.iter().any(ReplicatedChange::is_barrier)
    }

    /// Returns whether this barrier works like `fdatasync`, which syncs only the data and the
    /// attributes needed to read it.
    pub const fn syncs_data_only(&self) -> bool {
        matches!(
            self.action,
            FileAction::Write { data_only: true, .. } | FileAction::Sync { data_only: true, .. }
        )
    }

    /// Returns the sequence number of this operation within its mount.
    pub const fn ticket(&self) -> u64 {
        self.ticket
    }

    /// Copies a small payload out of the large receive buffer, and returns that buffer to the pool.
    /// Call this before holding an operation for later.
    pub fn settle(&mut self, files: &mut ServedFiles) {
        const SMALL: usize = 64 << 10;
        if self.payload.len() > SMALL || self.buffer.len() <= SMALL {
            return;
        }
        let small = bytes::BytesMut::from(self.payload());
        self.payload = 0..small.len();
        files.recycle(std::mem::replace(&mut self.buffer, small.into()));
    }
}

/// An operation that has been carried out or has failed.
#[derive(Debug)]
#[must_use = "an application waits for the reply"]
pub struct AppliedOperation {
    pub(super) operation: Operation,
    pub(super) outcome: Result<ActionOutcome, Errno>,
    /// What the operation counts as for replication.
    pub effect: ApplyOutcome,
}

impl AppliedOperation {
    /// Returns the changes that were made, in order. Empty if the operation failed.
    pub fn changes(&self) -> &[ReplicatedChange] {
        &self.operation.changes
    }

    /// Returns the data of a write, truncated to the bytes that were written.
    pub fn payload(&self) -> &[u8] {
        self.operation.payload()
    }

    pub const fn operation(&self) -> &Operation {
        &self.operation
    }

    /// Returns the error if the operation failed. A partial write counts as successful, because it
    /// has changed the file.
    pub fn error(&self) -> Option<Errno> {
        self.outcome.as_ref().err().copied()
    }

    /// Makes the application see an error instead of success.
    pub fn fail(&mut self, error: Errno) {
        self.outcome = Err(error);
    }
}

/// An interceptor without replication, which applies each operation and replies immediately.
#[derive(Debug, Clone, Copy, Default)]
pub struct PassThrough;

impl Interceptor for PassThrough {
    fn submit(&mut self, files: &mut ServedFiles, operation: Operation) {
        let mut applied = files.apply(operation);
        let operation = applied.operation();
        // `apply` has only written the data. If the write is also a barrier, sync the file too.
        if operation.is_barrier()
            && operation.range.is_some()
            && let Some(file) = operation.file().and_then(|file| files.descriptor(file.id))
            && let Err(error) = rustix::fs::fsync(file)
        {
            applied.fail(error);
        }
        files.reply(applied);
    }

    fn closed(&mut self, _: FileId) {}
}
