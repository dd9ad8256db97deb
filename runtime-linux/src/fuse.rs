//! The intercepting file system: a FUSE mount over a replicated directory that passes every
//! operation through to the directory beneath, and gives every change to an [`Interceptor`].
//!
//! ```text
//! application -> kernel -> /dev/fuse -> FuseSession::turn -> serve    (answers at once)
//!                                            |
//!                                            +-> prepare -> Interceptor::submit(Operation)
//!                                               ... ServedFiles::apply ... ServedFiles::reply
//! ```
//!
//! The directory beneath is opened before the mount covers it and is reached through descriptors
//! ever after. One thread owns a session; nothing here blocks except the system calls on the
//! directory beneath. The session never touches the mounted path itself: that call would wait for
//! an answer of the same thread.
//!
//! Havre is the only writer beneath the mount, so the kernel may keep names, attributes and data
//! for ever. The kernel opens and closes files without asking, unless direct writes are to be
//! parallel; POSIX and `flock` locks are its own business.
//!
//! A session can be taken over by another process ([`FuseSession::resume`]) that has the
//! descriptors of [`FuseSession::parts`]: see [`crate::storage::descriptor_store`].
//!
//! Known differences from the directory beneath: docs/user/differences.md.
//!
//! Sources: Linux `fs/fuse`, `include/uapi/linux/fuse.h`; docs/internals/datapath.md.

mod abi;
mod action;
mod arena;
mod attributes;
mod beneath;
mod buffers;
mod change_times;
mod descriptors;
mod device;
pub mod intercept;
mod keeper;
mod kept_back;
mod loop_device;
mod names;
mod notices;
mod options;
mod order;
mod outdated;
mod own_process;
mod perform;
pub(crate) mod pieces;
mod prepare;
mod resume;
mod room;
mod selinux;
mod serve;
mod syncfs;
mod times;
mod tree;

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

pub(crate) use self::device::{pin_namespace, resolved};
use self::{
    abi::{IN_HEADER_BYTES, ROOT, ReplyEncoder, RequestHeader, WRITE_IN_BYTES},
    action::{FileAction, FileRange},
    arena::InodeTable,
    buffers::ReceiveBuffers,
    device::{FuseDevice, Received},
    notices::{Notice, NoticeSender},
    order::UnappliedOperations,
    perform::ActionOutcome,
    room::SpaceWatch,
    serve::WRITE_BYTES_MAX,
    syncfs::PendingSyncs,
    tree::InodeTree,
};
pub use self::{
    device::{
        MountedFileSystem, is_replicated, mounted_at, mounts_at, mounts_below, source, unmount,
    },
    intercept::{
        AppliedOperation, DirectCall, FileReference, Interceptor, Operation, PassThrough,
        UnlinkedFile,
    },
    keeper::{DescriptorKeeper, NoKeeper},
    kept_back::CacheCollector,
    options::MountOptions,
};
use crate::storage::volume::unnamed;

/// Requests that one [`FuseSession::turn`] handles at most.
const TURN_REQUESTS_MAX: u32 = 64;
/// Length of a receive buffer: the longest write and its headers, rounded up to pages.
const BUFFER_BYTES: usize = WRITE_BYTES_MAX as usize + 4096;
/// Modification times that are noted at most; then all are set. All of them may have to wait for a
/// slow peer at once, and must leave room for the application's changes among the open operations.
const NOTED_TIMES_MAX: usize = 1024;

/// What one [`FuseSession::turn`] did.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TurnOutcome {
    /// No request was waiting.
    Idle,
    /// So many requests were handled; there may be more.
    Handled(u32),
    /// The interceptor holds so many operations that no further request is read.
    Full,
    /// The mount is gone.
    Ended,
}

/// The descriptors that make a session; duplicates let another process take it over.
#[derive(Debug)]
pub struct SessionDescriptors<F> {
    /// `/dev/fuse`.
    pub device: F,
    /// The directory beneath the mount.
    pub directory: F,
    /// The node table.
    pub table: F,
}

/// The directory beneath, its nodes, and the replies: what an [`Interceptor`] works with.
pub struct ServedFiles {
    device: Arc<FuseDevice>,
    tree: InodeTree,
    options: MountOptions,
    keeper: Box<dyn DescriptorKeeper>,
    unapplied: UnappliedOperations,
    next_ticket: u64,
    applied_count: u64,
    /// Reply under construction.
    out: Vec<u8>,
    /// Bytes of the last read; `data_len` says how many of them are the reply.
    data: Vec<u8>,
    data_len: Option<usize>,
    buffers: ReceiveBuffers,
    warnings: Vec<String>,
    /// Whether opens are served, so that direct writes can be parallel.
    serves_opens: bool,
    /// Whether the warning about an entry on another file system was given.
    foreign_told: bool,
    notices: NoticeSender,
    room: SpaceWatch,
    /// Whether the kernel had no further request when it was last asked.
    lull: bool,
    /// Set when writing has ended: only the collector of the kernel's cache may still write.
    ending: Option<Arc<kept_back::CollectionProgress>>,
}

/// A mounted directory.
pub struct FuseSession {
    directory: PathBuf,
    files: ServedFiles,
    syncs: PendingSyncs,
    /// Requests that wait until an operation has been applied.
    deferred: VecDeque<Vec<u8>>,
    ended: bool,
}

impl FuseSession {
    /// Mounts over `directory`.
    ///
    /// # Errors
    /// `EBUSY` if a Havre mount is there already, otherwise the kernel's error. Nothing is mounted
    /// then.
    pub fn mount(directory: &Path, options: MountOptions) -> Result<Self, Errno> {
        let is_ours = |mounted: MountedFileSystem| is_replicated(&mounted.kind);
        if mounted_at(directory).ok().flatten().is_some_and(is_ours) {
            return Err(Errno::BUSY);
        }
        let beneath = beneath::open(directory)?;
        unnamed::clear(beneath.as_fd());
        let tree =
            InodeTree::new(options.root, beneath, InodeTable::create()?, options.descriptors_max)?;
        let device = FuseDevice::open()?;
        let warnings = device.mount(directory, WRITE_BYTES_MAX, &source(options.owner))?;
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
            buffers: ReceiveBuffers::default(),
            warnings: Vec::new(),
            serves_opens: options.direct == DirectWrites::Parallel,
            foreign_told: false,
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

    /// Tells `keeper` from now on which descriptors must outlive this process.
    pub fn set_keeper(&mut self, keeper: Box<dyn DescriptorKeeper>) {
        self.files.keeper = keeper;
    }

    /// Sets the places that the peer does not have: changes then use another name of a file there,
    /// if it has one.
    pub fn exclude(&mut self, excluded: ExcludedEntries) {
        self.files.tree.exclude(excluded);
    }

    /// Sets the length of the longest path that changes may name, in bytes. Default: any.
    pub const fn limit_paths(&mut self, bytes: usize) {
        self.files.tree.limit_paths(bytes);
    }

    /// Readable when requests wait: poll it, then call [`turn`](Self::turn).
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.files.device.fd()
    }

    /// Whether the mount is gone.
    pub const fn has_ended(&self) -> bool {
        self.ended
    }

    /// The descriptors to hand to a holder.
    ///
    /// # Errors
    /// Never in practice: the directory is always open.
    pub fn parts(&mut self) -> Result<SessionDescriptors<OwnedFd>, Errno> {
        let directory = self.files.tree.handle(ROOT)?;
        let copy = |fd: BorrowedFd<'_>| rustix::io::fcntl_dupfd_cloexec(fd, 3);
        Ok(SessionDescriptors {
            device: copy(self.files.device.fd())?,
            directory: copy(directory.as_fd())?,
            table: copy(self.files.tree.arena().fd())?,
        })
    }

    /// What the interceptor works with, between turns.
    pub const fn files(&mut self) -> &mut ServedFiles {
        &mut self.files
    }

    /// Handles the requests that wait now, up to a bound, without blocking for more.
    ///
    /// Call it again after [`ServedFiles::apply`]: requests may have waited for that.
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
        handled += self.go_on_syncing(interceptor);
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

    fn handle(&mut self, len: usize, buffer: Vec<u8>, interceptor: &mut impl Interceptor) {
        let header = match RequestHeader::parse(&buffer) {
            Ok(header) if header.len as usize == len && len >= IN_HEADER_BYTES => header,
            _ => {
                tracing::error!(len, "a request of the kernel has a wrong length");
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
        self.tell_gone(interceptor);
    }

    fn change(
        &mut self,
        header: RequestHeader,
        buffer: Vec<u8>,
        interceptor: &mut impl Interceptor,
    ) {
        // A complete sync covers the modification time too, one of the data alone does not.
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
    /// Carries an operation out on the directory beneath.
    pub fn apply(&mut self, mut operation: Operation) -> AppliedOperation {
        let outcome = self.perform(&mut operation);
        self.finish(operation, outcome)
    }

    /// The system call that the interceptor may make itself instead of calling
    /// [`apply`](Self::apply); then it calls [`applied`](Self::applied). `None`: call `apply`.
    pub fn raw(&mut self, operation: &Operation) -> Option<DirectCall> {
        match operation.action {
            FileAction::Write { node, offset, .. } => {
                Some(DirectCall::Write(self.tree.handle(node).ok()?, offset))
            }
            FileAction::Sync { node: Some(node), data_only } => {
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

    /// Takes the result of the system call that [`raw`](Self::raw) named: bytes written, or 0.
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
        outcome: Result<ActionOutcome, Errno>,
    ) -> AppliedOperation {
        self.unapplied.remove(operation.ticket);
        let partly = matches!(operation.action, FileAction::SetAttributes { .. });
        if outcome.is_err() && !partly {
            operation.changes.clear();
        }
        match operation.action {
            // The kernel reports the time of a cached write only if it differs from the time that
            // it knows, and a write that fails for lack of space still moves the time of the file
            // beneath.
            FileAction::Write { node, .. }
            | FileAction::Allocate { stretch: FileRange { node, .. }, .. }
                if outcome.is_err() || self.options.write == WriteMode::Back =>
            {
                self.tree.note_moved(node);
            }
            FileAction::Sync { node: Some(node), .. } if outcome.is_ok() => self.tree.synced(node),
            FileAction::SetAttributes { node, .. } | FileAction::TellTime { node }
                if operation.unique.is_none() =>
            {
                self.release_held(node);
            }
            _ => {}
        }
        AppliedOperation { operation, outcome }
    }

    /// Answers the application, which then goes on.
    pub fn reply(&mut self, applied: AppliedOperation) {
        let AppliedOperation { operation, outcome } = applied;
        let outcome = match outcome {
            Ok(ActionOutcome::Partly(error)) => Err(error),
            other => other,
        };
        self.out.clear();
        let mut told = None;
        if let (Some(unique), Ok(ActionOutcome::Count(written, _))) = (operation.unique, &outcome)
            && let Some(stale) = self.stale_content(&operation.action, *written)
        {
            self.notices.send(Notice::AnswerWrite { unique, written: *written as u32, stale });
            return self.recycle(operation.buffer);
        }
        if let (Err(_), FileAction::Write { node, cached: true, .. }, Some(bytes)) =
            (&outcome, &operation.action, operation.range())
        {
            self.notices.send(Notice::Refused { stale: (*node, bytes.clone()) });
        }
        let result = outcome.map(|outcome| match outcome {
            ActionOutcome::Done | ActionOutcome::Partly(_) => {}
            ActionOutcome::Entry(node, about) | ActionOutcome::Opened(node, about) => {
                told = Some(node);
                self.put_entry(node, about);
                if matches!(operation.action, FileAction::Temporary { .. }) {
                    self.out.put64(0);
                    self.out.put32(abi::FOPEN_KEEP_CACHE);
                    self.out.put32(0);
                }
            }
            ActionOutcome::Attributes(node, about) => {
                attributes::put_answer(&mut self.out, &self.tree.as_told(node, about));
            }
            ActionOutcome::Count(count, wide) => {
                if wide {
                    self.out.put64(count);
                } else {
                    self.out.put32(count as u32);
                    self.out.put32(0);
                }
            }
        });
        if let Some(unique) = operation.unique {
            let delivered = self.answer(unique, result);
            if let (false, Some(node)) = (delivered, told) {
                self.forget(node, 1);
            }
            if operation.action.moves_names()
                && let Err(error) = self.tree.end_exchange(unique)
            {
                tracing::error!(%error, "the node table's memory cannot be written");
            }
        }
        self.recycle(operation.buffer);
    }

    /// Warnings about this mount for the administrator; each is returned once.
    pub fn take_warnings(&mut self) -> Vec<String> {
        std::mem::take(&mut self.warnings)
    }

    /// Where a file is now, to bind its id on a connection; `None`: it has no known name.
    pub fn location(&self, id: FileId) -> Option<Location> {
        self.tree.location(self.tree.by_file(id)?)
    }

    /// An open descriptor of a file, for instance to read what a resynchronisation sends.
    pub fn descriptor(&mut self, id: FileId) -> Option<Arc<OwnedFd>> {
        let node = self.tree.by_file(id)?;
        self.tree.handle(node).ok()
    }

    /// The modification time that a file will get, if one is noted.
    pub fn noted_time(&self, id: FileId) -> Option<FileTime> {
        self.tree.modified(self.tree.by_file(id)?)
    }

    /// Whether operations have been submitted and not applied.
    pub fn has_unapplied(&self) -> bool {
        !self.unapplied.is_empty()
    }

    /// Sends an error, the bytes that were read, or `self.out`. Returns false if nobody waits for
    /// it.
    fn answer(&mut self, unique: u64, result: Result<(), Errno>) -> bool {
        let read = self.data_len.take();
        let sent = match (result, read) {
            (Err(error), _) => self.device.reply(unique, Some(error), &[]),
            (Ok(()), Some(len)) => self.device.reply(unique, None, &self.data[..len]),
            (Ok(()), None) => self.device.reply(unique, None, &self.out),
        };
        match sent {
            Ok(()) => true,
            // Nobody waits any more: the mount is going away.
            Err(Errno::NOENT | Errno::NODEV | Errno::CONNABORTED) => false,
            Err(error) => {
                tracing::error!(%error, "writing /dev/fuse failed");
                false
            }
        }
    }

    fn stat(&mut self, node: u64) -> Result<Statx, Errno> {
        self.tree.stat(node)
    }

    fn inode(&mut self, node: u64) -> u64 {
        // The mapping of numbers is its own inverse.
        self.tree.number_of(node)
    }
}

const _: () = assert!(BUFFER_BYTES >= WRITE_BYTES_MAX as usize + IN_HEADER_BYTES + WRITE_IN_BYTES);
