//! The FUSE file system that is mounted over a replicated directory. It passes every operation
//! through to the backing directory (the real directory under the mount), and gives every change to
//! an [`Interceptor`].
//!
//! ```text
//! application -> kernel -> /dev/fuse -> FuseSession::turn -> serve    (replies immediately)
//!                                            |
//!                                            +-> prepare -> Interceptor::submit(Operation)
//!                                               ... ServedFiles::apply ... ServedFiles::reply
//! ```
//!
//! The backing directory is opened before it is mounted over, and is accessed only through
//! descriptors afterwards. One thread owns a session. Nothing here blocks except the system calls
//! on the backing directory. The session never accesses the mounted path, because that call would
//! wait for a reply from the same thread.
//!
//! Havre is the only writer to the backing directory, so the kernel may cache names, attributes and
//! data indefinitely. The kernel opens files without sending requests, unless parallel direct
//! writes are enabled. It also handles POSIX and `flock` locks by itself. Each `write` is a
//! request, so that it gets the backing file system's own result ([`KernelCache`]).
//!
//! Another process can take over a session ([`FuseSession::resume`]) if it has the descriptors from
//! [`FuseSession::parts`]. See [`crate::storage::descriptor_store`].
//!
//! In these files, a *node* is a FUSE inode, not a server. docs/user/differences.md lists how the
//! mount behaves differently from the backing directory.
//!
//! Sources: Linux `fs/fuse`, `include/uapi/linux/fuse.h`; docs/internals/replication.md.

mod abi;
mod action;
mod arena;
mod attributes;
mod beneath;
mod buffers;
mod descriptors;
mod device;
mod extents;
mod failure;
mod holes;
pub mod intercept;
mod keeper;
mod kept_back;
mod loop_device;
mod mount_calls;
mod names;
mod notices;
mod options;
mod order;
mod outdated;
mod own_files;
mod own_process;
mod perform;
pub(crate) mod pieces;
mod prepare;
mod reading;
mod replies;
mod resume;
mod room;
mod selinux;
mod serve;
mod syncfs;
mod times;
mod tree;
mod unwritten;
mod xattrs;

use std::{
    collections::VecDeque,
    os::fd::{AsFd, BorrowedFd, OwnedFd},
    path::{Path, PathBuf},
    sync::Arc,
};

use havre_core::{
    config::module::{DirectWrites, WriteMode},
    replication::record::{FileId, FileTime, Location},
};
use havre_replication::files::exclusions::ExcludedEntries;
use rustix::{fs::Statx, io::Errno};

use self::{
    abi::{IN_HEADER_BYTES, ROOT, RequestHeader, WRITE_IN_BYTES},
    action::{FileAction, FileRange},
    arena::InodeTable,
    buffers::{ReceiveBuffers, RequestBuffer},
    device::{FuseDevice, Received},
    notices::NoticeSender,
    order::UnappliedOperations,
    perform::ActionOutcome,
    reading::ReplyPipe,
    room::SpaceWatch,
    serve::WRITE_BYTES_MAX,
    syncfs::PendingSyncs,
    tree::InodeTree,
    unwritten::WriteRetries,
};
pub use self::{
    device::{MountedFileSystem, is_replicated, mounted_at, mounts_at, source, unmount},
    intercept::{
        AppliedOperation, BackingWrite, DirectCall, FileReference, Interceptor, Operation,
        PassThrough, UnlinkedFile,
    },
    keeper::{DescriptorKeeper, NoKeeper},
    kept_back::CacheCollector,
    options::{KernelCache, MountOptions},
};
pub(crate) use self::{
    device::{pin_namespace, resolved},
    own_process::look_up,
};
use crate::storage::volume::unnamed;

/// The maximum number of requests that one [`FuseSession::turn`] handles.
const TURN_REQUESTS_MAX: u32 = 64;
/// Length of a receive buffer: the longest write and its headers, rounded up to pages.
const BUFFER_BYTES: usize = WRITE_BYTES_MAX as usize + 4096;
/// The maximum number of deferred modification times. At this limit, all of them are applied, with
/// one operation per file. A slow peer may hold up all those operations. The limit is low, so that
/// room remains for the application's own operations.
const NOTED_TIMES_MAX: usize = 1024;

/// What one [`FuseSession::turn`] did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TurnOutcome {
    /// No request was waiting.
    Idle,
    /// This number of requests was handled. More may be waiting.
    Handled(u32),
    /// The interceptor holds so many operations that no further request can be read.
    Full,
    /// The mount is gone.
    Ended,
}

/// The descriptors of a session. Another process can take over the session if it has duplicates of
/// them.
#[derive(Debug)]
pub struct SessionDescriptors<F> {
    /// `/dev/fuse`.
    pub device: F,
    /// The backing directory.
    pub directory: F,
    /// The memory file that holds the table of FUSE nodes.
    pub table: F,
}

/// The part of a session that an [`Interceptor`] uses: the backing directory, its nodes, and the
/// means to reply.
pub struct ServedFiles {
    device: Arc<FuseDevice>,
    tree: InodeTree,
    options: MountOptions,
    keeper: Box<dyn DescriptorKeeper>,
    unapplied: UnappliedOperations,
    next_ticket: u64,
    applied_count: u64,
    /// The reply that is being built.
    out: Vec<u8>,
    /// The bytes of the last read. The first `data_len` of them form the reply.
    data: Vec<u8>,
    data_len: Option<usize>,
    reply_pipe: Option<ReplyPipe>,
    buffers: ReceiveBuffers,
    warnings: Vec<String>,
    /// Whether the session handles OPEN requests. This is required for parallel direct writes.
    serves_opens: bool,
    /// Whether the session has already warned about an entry that is on another file system.
    foreign_warned: bool,
    notices: NoticeSender,
    room: SpaceWatch,
    retries: WriteRetries,
    /// Whether the last read of `/dev/fuse` found no request.
    lull: bool,
    /// Set when the session begins to shut down. From then on, the kernel's cache is still written
    /// back, but applications' new writes fail.
    ending: Option<Arc<kept_back::CollectionProgress>>,
}

/// A mounted directory.
pub struct FuseSession {
    directory: PathBuf,
    files: ServedFiles,
    syncs: PendingSyncs,
    /// Requests that must wait until an earlier operation has been applied.
    deferred: VecDeque<RequestBuffer>,
    ended: bool,
}

impl FuseSession {
    /// Mounts over `directory`.
    ///
    /// # Errors
    /// Returns `EBUSY` if Havre has already mounted there, or the kernel's error. After an error,
    /// nothing new is mounted.
    pub fn mount(directory: &Path, options: MountOptions) -> Result<Self, Errno> {
        let is_ours = |mounted: MountedFileSystem| is_replicated(&mounted.kind);
        if mounted_at(directory).ok().flatten().is_some_and(is_ours) {
            return Err(Errno::BUSY);
        }
        let (checked, beneath) = beneath::open(directory)?;
        unnamed::clear(beneath.as_fd());
        let table = InodeTable::create(options.cache)?;
        let tree = InodeTree::new(options.root, beneath, table, options.descriptors_max)?;
        let device = FuseDevice::open()?;
        let warnings = device.mount(directory, &checked, &source(options.owner))?;
        device::widen_read_ahead(directory);
        let mut session = Self::assemble(directory, device, tree, options);
        session.files.warnings.extend(warnings);
        Ok(session)
    }

    fn assemble(
        directory: &Path,
        device: FuseDevice,
        mut tree: InodeTree,
        options: MountOptions,
    ) -> Self {
        if options.caches_writes() {
            tree.trust_kernel_with_times();
        }
        let device = Arc::new(device);
        let files = ServedFiles {
            notices: NoticeSender::new(&device),
            room: SpaceWatch::new(),
            retries: WriteRetries::default(),
            lull: false,
            device,
            tree,
            options,
            keeper: Box::new(NoKeeper),
            unapplied: UnappliedOperations::default(),
            next_ticket: 0,
            applied_count: 0,
            out: Vec::new(),
            data: Vec::new(),
            data_len: None,
            reply_pipe: None,
            buffers: ReceiveBuffers::default(),
            warnings: Vec::new(),
            serves_opens: options.direct == DirectWrites::Parallel,
            foreign_warned: false,
            ending: None,
        };
        Self {
            directory: directory.to_owned(),
            files,
            syncs: PendingSyncs::default(),
            deferred: VecDeque::new(),
            ended: false,
        }
    }

    /// Sets the paths that are not replicated. If an excluded file also has a replicated name, its
    /// changes are reported under that name.
    pub fn exclude(&mut self, excluded: ExcludedEntries) {
        self.files.tree.exclude(excluded);
    }

    /// Sets the maximum length in bytes of a path in a change. By default there is no limit.
    pub const fn limit_paths(&mut self, bytes: usize) {
        self.files.tree.limit_paths(bytes);
    }

    /// Returns a descriptor that is readable when requests are waiting. Poll it, then call
    /// [`turn`](Self::turn).
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.files.device.fd()
    }

    /// Returns whether the mount is gone.
    pub const fn has_ended(&self) -> bool {
        self.ended
    }

    /// Returns whether [`turn`](Self::turn) would read a waiting request.
    pub const fn takes_requests(&self) -> bool {
        !self.ended && !self.files.buffers.are_used_up()
    }

    /// Returns duplicates of the session's descriptors, for the descriptor store.
    ///
    /// # Errors
    /// Fails only if a descriptor cannot be duplicated. Getting the backing directory cannot fail,
    /// because it is always open.
    pub fn parts(&mut self) -> Result<SessionDescriptors<OwnedFd>, Errno> {
        let directory = self.files.tree.handle(ROOT)?;
        let copy = |fd: BorrowedFd<'_>| rustix::io::fcntl_dupfd_cloexec(fd, 3);
        Ok(SessionDescriptors {
            device: copy(self.files.device.fd())?,
            directory: copy(directory.as_fd())?,
            table: copy(self.files.tree.arena().fd())?,
        })
    }

    /// Gives access to the files between two calls of [`turn`](Self::turn).
    pub const fn files(&mut self) -> &mut ServedFiles {
        &mut self.files
    }

    /// Handles a bounded number of waiting requests, without blocking for more.
    ///
    /// Call this again after [`ServedFiles::apply`], because deferred requests may now be able to
    /// proceed.
    pub fn turn(&mut self, interceptor: &mut impl Interceptor) -> TurnOutcome {
        if self.ended {
            return TurnOutcome::Ended;
        }
        let mut handled = self.retry_deferred(interceptor);
        while handled < TURN_REQUESTS_MAX {
            if self.files.buffers.are_used_up() {
                return if handled > 0 { TurnOutcome::Handled(handled) } else { TurnOutcome::Full };
            }
            let mut buffer = self.files.take_buffer();
            match self.files.device.receive(&mut buffer) {
                Ok(Received::Request(len)) => {
                    handled += 1;
                    self.handle(len, buffer, interceptor);
                }
                Ok(Received::Nothing) => {
                    self.files.lull = true;
                    self.files.recycle(buffer);
                    break;
                }
                Ok(Received::Gone) => {
                    self.files.recycle(buffer);
                    self.ended = true;
                    return TurnOutcome::Ended;
                }
                Err(error) => {
                    self.files.recycle(buffer);
                    tracing::error!(%error, "reading /dev/fuse failed");
                    self.ended = true;
                    return TurnOutcome::Ended;
                }
            }
        }
        handled += self.advance_syncs(interceptor) + u32::from(self.advance_retries(interceptor));
        if handled == 0 { TurnOutcome::Idle } else { TurnOutcome::Handled(handled) }
    }

    fn retry_deferred(&mut self, interceptor: &mut impl Interceptor) -> u32 {
        let mut handled = 0;
        for _ in 0..self.deferred.len() {
            let Some(buffer) = self.deferred.pop_front() else { break };
            let len = RequestHeader::parse(&buffer).map_or(0, |header| header.len as usize);
            handled += 1;
            self.handle(len, buffer, interceptor);
        }
        handled
    }

    fn handle(&mut self, len: usize, buffer: RequestBuffer, interceptor: &mut impl Interceptor) {
        let header = match RequestHeader::parse(&buffer) {
            Ok(header) if header.len as usize == len && len >= IN_HEADER_BYTES => header,
            _ => {
                tracing::error!(len, "a FUSE request has the wrong length");
                self.files.recycle(buffer);
                return;
            }
        };
        if self.take_sync(&header, &buffer) {
            self.files.recycle(buffer);
            return;
        }
        if self.files.is_too_late(&header, &buffer) {
            self.files.answer(header.unique, Err(Errno::IO));
            self.files.recycle(buffer);
            return;
        }
        if self.must_wait(&header, &buffer) {
            self.deferred.push_back(buffer);
            return;
        }
        if prepare::is_change(header.opcode) {
            self.files.tree.may_be_written(header.node);
        }
        if self.files.tree.noted().len() >= NOTED_TIMES_MAX {
            self.settle_times(interceptor);
        }
        if self.note_time(&header, &buffer) {
            self.files.recycle(buffer);
            return;
        }
        if prepare::is_change(header.opcode) {
            self.change(header, buffer, interceptor);
            return;
        }
        let answer = self.files.serve(header, &buffer[..len]);
        if let Some(result) = answer {
            self.files.answer(header.unique, result);
        }
        self.files.recycle(buffer);
        self.report_dropped(interceptor);
    }

    fn submit(
        &mut self,
        header: RequestHeader,
        buffer: RequestBuffer,
        interceptor: &mut impl Interceptor,
    ) {
        // `fsync` must make the modification time durable too, whereas `fdatasync` need not.
        if prepare::is_complete_sync(&header, &buffer)
            && let Some(operation) = self.files.prepare_times_before_sync(header.node)
        {
            interceptor.submit(&mut self.files, operation);
        }
        match self.files.prepare(header, buffer) {
            Ok(operation) => interceptor.submit(&mut self.files, operation),
            Err((error, buffer)) => {
                self.files.answer(header.unique, Err(error));
                self.files.recycle(buffer);
            }
        }
    }
}

impl ServedFiles {
    /// Applies an operation to the backing directory.
    pub fn apply(&mut self, mut operation: Operation) -> AppliedOperation {
        let outcome = self.perform(&mut operation);
        self.finish(operation, outcome)
    }

    /// Returns a system call that the interceptor may make itself instead of calling
    /// [`apply`](Self::apply). The interceptor must then call [`applied`](Self::applied). If this
    /// returns `None`, the interceptor must call `apply`.
    pub fn raw(&mut self, operation: &Operation) -> Option<DirectCall> {
        match operation.action {
            FileAction::Sync { node: Some(node), data_only, .. } => {
                let handle: Arc<OwnedFd> = self.tree.handle(node).ok()?;
                Some(if data_only {
                    DirectCall::SyncData(handle)
                } else {
                    DirectCall::SyncAll(handle)
                })
            }
            _ => None,
        }
    }

    /// Completes an operation with the result of a call that the interceptor has made itself. The
    /// result is the number of bytes written, or 0 for a sync.
    pub fn applied(
        &mut self,
        mut operation: Operation,
        result: Result<u32, Errno>,
    ) -> AppliedOperation {
        if operation.prepared_at != self.applied_count {
            self.refresh(&mut operation);
        }
        self.applied_count += 1;
        let outcome = match (result, &operation.action) {
            (Err(error), _) => Err(error),
            (Ok(written), FileAction::Write { .. }) => {
                let all = written as usize == operation.payload.len();
                let result = if all { Ok(()) } else { Err(Errno::IO) };
                self.written(&mut operation, written as usize, result)
            }
            (Ok(_), _) => Ok(ActionOutcome::Done),
        };
        self.finish(operation, outcome)
    }

    fn finish(
        &mut self,
        mut operation: Operation,
        mut outcome: Result<ActionOutcome, Errno>,
    ) -> AppliedOperation {
        self.unapplied.remove(operation.ticket);
        let effect = operation.conclude(outcome.as_ref().err().copied());
        self.track_unwritten(&operation, &outcome);
        match operation.action {
            // Record that the backing file's mtime has changed, because the kernel may not report
            // it. No report follows a write that fails for lack of space. Nor does one follow a
            // cached write that leaves the kernel's own mtime unchanged.
            FileAction::Write { node, .. }
            | FileAction::Allocate { stretch: FileRange { node, .. }, .. }
                if outcome.is_err() || self.options.write == WriteMode::Back =>
            {
                self.tree.note_moved(node);
            }
            // Pages that only the peer has are lost if this node becomes primary again, so no sync
            // may acknowledge them.
            FileAction::Sync { incomplete, .. } if incomplete || self.retries.is_left_to_peer => {
                outcome = outcome.and(Ok(ActionOutcome::Partly(Errno::NOSPC)));
            }
            FileAction::Sync { node: Some(node), .. } if outcome.is_ok() => self.tree.synced(node),
            FileAction::SetAttributes { node, .. } | FileAction::TellTime { node }
                if operation.unique.is_none() =>
            {
                self.release_held(node);
            }
            _ => {}
        }
        if let (FileAction::Write { node, .. }, None) = (&operation.action, operation.unique) {
            self.release_held(*node);
        }
        AppliedOperation { operation, outcome, effect }
    }

    /// Returns new warnings about this mount for the administrator. Each is returned only once.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Returns a file's current location. The peer needs the location to learn which file an ID
    /// refers to. Returns `None` if the file has no known name.
    pub fn location(&self, id: FileId) -> Option<Location> {
        self.tree.location(self.tree.by_file(id)?)
    }

    /// Returns an open descriptor of a file, for example to read it for a resync.
    pub fn descriptor(&mut self, id: FileId) -> Option<Arc<OwnedFd>> {
        let node = self.tree.by_file(id)?;
        self.tree.handle(node).ok()
    }

    /// Returns the file's deferred modification time, if it has one.
    pub fn noted_time(&self, id: FileId) -> Option<FileTime> {
        self.tree.modified(self.tree.by_file(id)?)
    }

    /// Returns whether any submitted operation has not been applied yet.
    pub fn has_unapplied(&self) -> bool {
        !self.unapplied.is_empty()
    }

    fn stat(&mut self, node: u64) -> Result<Statx, Errno> {
        self.tree.stat(node)
    }

    fn inode(&mut self, node: u64) -> u64 {
        self.tree.inode_of(node)
    }
}

const _: () = assert!(BUFFER_BYTES >= WRITE_BYTES_MAX as usize + IN_HEADER_BYTES + WRITE_IN_BYTES);
