//! Turns a FUSE request that changes something into an [`Operation`]. The operation holds the
//! action to execute and the changes to replicate.

use havre_core::replication::record::{
    AccessRights, AllocateMode, AttributeTarget, FileId, FileTime, Location, NodeKind, RenameMode,
    ReplicatedChange,
};
use rustix::{
    fs::{FallocateFlags, RenameFlags},
    io::Errno,
};

use super::{
    ServedFiles,
    abi::{
        DIRECT_LOCKOWNER, FSYNC_FDATASYNC, IN_HEADER_BYTES, RequestHeader, RequestReader,
        SETXATTR_ACL_KILL_SGID, WRITE_CACHE, WRITE_IN_BYTES, WRITE_KILL_SUIDGID, fattr, op,
    },
    action::{AttributeChange, CreationAccess, DirectoryEntry, FileAction, FileRange, NotedTime},
    buffers::RequestBuffer,
    intercept::{FileReference, Operation, UnlinkedFile},
    perform::permissions,
    tree::{DIRECTORY, KIND_MASK, REGULAR},
};

const FALLOCATE_KEEP_SIZE: u32 = 1;

/// A decoded request, before it becomes an operation.
struct OperationDraft {
    action: FileAction,
    changes: Vec<ReplicatedChange>,
    /// The affected regular file, and the byte range that may change.
    file: Option<(u64, Option<std::ops::Range<u64>>)>,
    payload: std::ops::Range<usize>,
}

impl OperationDraft {
    const fn new(action: FileAction, changes: Vec<ReplicatedChange>) -> Self {
        Self { action, changes, file: None, payload: 0..0 }
    }

    fn on(mut self, node: u64, range: Option<std::ops::Range<u64>>) -> Self {
        self.file = Some((node, range));
        self
    }
}

/// Returns whether requests of this kind modify something or are barriers, such as FSYNC.
pub(super) const fn is_change(opcode: u32) -> bool {
    matches!(
        opcode,
        op::SETATTR
            | op::SYMLINK
            | op::MKNOD
            | op::MKDIR
            | op::UNLINK
            | op::RMDIR
            | op::RENAME
            | op::RENAME2
            | op::LINK
            | op::WRITE
            | op::FSYNC
            | op::FSYNCDIR
            | op::SETXATTR
            | op::REMOVEXATTR
            | op::FALLOCATE
            | op::COPY_FILE_RANGE
            | op::COPY_FILE_RANGE_64
            | op::TMPFILE
    )
}

/// Returns whether the request makes a file durable with all its attributes.
pub(super) fn is_complete_sync(header: &RequestHeader, request: &[u8]) -> bool {
    let mut reader = RequestReader::new(request.get(IN_HEADER_BYTES..).unwrap_or_default());
    header.opcode == op::FSYNC
        && reader.u64().and_then(|_| reader.u32()).is_ok_and(|flags| flags & FSYNC_FDATASYNC == 0)
}

impl ServedFiles {
    /// Creates the operation for the request in `buffer`. On failure, returns the buffer along with
    /// the error.
    pub(super) fn prepare(
        &mut self,
        header: RequestHeader,
        buffer: RequestBuffer,
    ) -> Result<Operation, (Errno, RequestBuffer)> {
        match self.draft(&header, &buffer) {
            Ok(draft) if self.tree.is_forbidden(&draft.action) => Err((Errno::PERM, buffer)),
            Ok(draft) => self.operation(draft, Some(&header), buffer),
            Err(error) => Err((error, buffer)),
        }
    }

    /// Creates the operation that applies a deferred modification time. No application waits for
    /// it.
    pub(super) fn prepare_times(&mut self, node: u64) -> Option<Operation> {
        let noted = self.tree.take_time(node)?;
        let operation = self.operation_for(node, noted);
        if operation.is_none() {
            // The file may have been kept open only so that this time could be set.
            self.release_held(node);
        }
        operation
    }

    /// Like [`prepare_times`](Self::prepare_times), but for a file that is about to be synced with
    /// all its attributes.
    pub(super) fn prepare_times_before_sync(&mut self, node: u64) -> Option<Operation> {
        let noted = self.tree.time_before_sync(node)?;
        self.operation_for(node, noted)
    }

    fn operation_for(&mut self, node: u64, noted: NotedTime) -> Option<Operation> {
        let target = self.target(node)?;
        let (action, modified) = match noted {
            NotedTime::Told(time) => {
                let attributes =
                    AttributeChange { modified: Some(time), ..AttributeChange::default() };
                (FileAction::SetAttributes { node, attributes }, Some(time))
            }
            NotedTime::Beneath => (FileAction::TellTime { node }, None),
        };
        let draft = OperationDraft::new(
            action,
            vec![ReplicatedChange::SetTimes { target, accessed: None, modified }],
        );
        let operation =
            self.operation(draft.on(node, None), None, RequestBuffer::default()).ok()?;
        self.tree.hold(node);
        Some(operation)
    }

    /// Creates the operation that writes the first of a file's unwritten data.
    pub(super) fn prepare_retry(&mut self, id: FileId, node: u64) -> Option<Operation> {
        let (offset, data) = self.tree.unwritten(node)?.first()?;
        let (kill, cached, direct) = (false, true, false);
        let draft = OperationDraft {
            action: FileAction::Write { node, offset, kill, cached, direct, data_only: true },
            changes: vec![ReplicatedChange::Write { id, offset, len: data.len() as u32 }],
            file: Some((node, Some(offset..offset + data.len() as u64))),
            payload: 0..data.len(),
        };
        let buffer = bytes::BytesMut::from(data).into();
        self.operation(draft, None, buffer).ok().inspect(|_| self.tree.hold(node))
    }

    fn operation(
        &mut self,
        draft: OperationDraft,
        header: Option<&RequestHeader>,
        buffer: RequestBuffer,
    ) -> Result<Operation, (Errno, RequestBuffer)> {
        let (file, range) = match draft.file {
            Some((node, range)) if self.tree.kind(node) == Ok(REGULAR) => {
                let Ok(id) = self.tree.file(node) else { return Err((Errno::STALE, buffer)) };
                let location = self.tree.location(node);
                (Some(FileReference { id, inode: self.inode(node), location }), range)
            }
            _ => (None, None),
        };
        let (last_name_of, unnamed) = self.loses_name(&draft.action).unzip();
        self.next_ticket += 1;
        let operation = Operation {
            changes: draft.changes,
            file,
            range,
            last_name_of: last_name_of.flatten(),
            unnamed,
            payload: draft.payload,
            buffer,
            action: draft.action,
            ticket: self.next_ticket,
            prepared_at: self.applied_count,
            unique: header.map(|header| header.unique),
            progress: Default::default(),
            resent: header.is_some_and(RequestHeader::resent),
        };
        self.unapplied.add(&operation);
        Ok(operation)
    }

    /// Returns the reference that an attribute change uses for a node. This is the node's path, or
    /// its file ID if it has no name.
    pub(super) fn target(&mut self, node: u64) -> Option<AttributeTarget> {
        if let Some(location) = self.tree.location(node) {
            return Some(AttributeTarget::Path(location));
        }
        let is_file = self.tree.kind(node) == Ok(REGULAR);
        is_file.then(|| self.tree.file(node).ok().map(AttributeTarget::Id)).flatten()
    }

    /// Like [`target`](Self::target), but for an application's request. A node has no target if it
    /// has no known name and is not a regular file. If that node is deleted, returns `None`: only
    /// its current users can see it, so its changes need not be replicated. If the node still has
    /// an unknown hard link, fails with `ESTALE`.
    fn changed_target(&mut self, node: u64) -> Result<Option<AttributeTarget>, Errno> {
        match self.target(node) {
            None if self.stat(node)?.stx_nlink > 0 => Err(Errno::STALE),
            target => Ok(target),
        }
    }

    /// If `action` removes a name of a regular file, returns that file. If the name is the file's
    /// last known one, also returns the file's ID, because the file may still be in use.
    fn loses_name(&mut self, action: &FileAction) -> Option<(Option<FileId>, UnlinkedFile)> {
        let entry = match action {
            FileAction::Unlink { entry, directory: false } => entry,
            FileAction::Rename { to, flags, .. } if flags & !RenameFlags::WHITEOUT.bits() == 0 => {
                to
            }
            _ => return None,
        };
        let about = self.tree.stat_child(entry.parent, &entry.name).ok()?;
        if u32::from(about.stx_mode) & KIND_MASK != REGULAR {
            return None;
        }
        let number = self.tree.number_of(&about);
        let is_last = self.tree.is_last_name(number, entry.parent, &entry.name);
        let last = if is_last { self.tree.file(number).ok() } else { None };
        let other = self.tree.other_place(number, entry.parent, &entry.name);
        Some((last, UnlinkedFile { size: about.stx_size, stays: about.stx_nlink > 1, other }))
    }

    fn draft(&mut self, header: &RequestHeader, buffer: &[u8]) -> Result<OperationDraft, Errno> {
        let node = header.node;
        let body = buffer.get(IN_HEADER_BYTES..header.len as usize).ok_or(Errno::INVAL)?;
        let mut reader = RequestReader::new(body);
        let reader = &mut reader;
        match header.opcode {
            op::WRITE => self.draft_write(node, reader, body.len()),
            op::SETATTR => self.draft_attributes(node, reader),
            op::MKNOD | op::MKDIR | op::SYMLINK | op::TMPFILE => self.draft_new(header, reader),
            op::UNLINK | op::RMDIR => self.draft_unlink(header, reader),
            op::RENAME | op::RENAME2 => self.draft_rename(header, reader),
            op::LINK => self.draft_link(node, reader),
            op::FALLOCATE => self.draft_allocate(header, reader),
            op::COPY_FILE_RANGE | op::COPY_FILE_RANGE_64 => self.draft_copy(header, reader),
            op::SETXATTR => {
                let (size, flags) = (reader.u32()?, reader.u32()?);
                let (more, _) = (reader.u32()?, reader.u32()?);
                let name: Box<[u8]> = reader.name()?.into();
                let value: Box<[u8]> = reader.take(size as usize)?.into();
                let kill = more & SETXATTR_ACL_KILL_SGID != 0;
                let changes = Vec::from_iter(self.changed_target(node)?.map(|target| {
                    ReplicatedChange::SetXattr {
                        target,
                        name: name.to_vec(),
                        value: value.to_vec(),
                    }
                }));
                let action = FileAction::SetXattr { node, name, value, flags, kill };
                Ok(OperationDraft::new(action, changes).on(node, None))
            }
            op::REMOVEXATTR => {
                let name: Box<[u8]> = reader.name()?.into();
                let changes =
                    Vec::from_iter(self.changed_target(node)?.map(|target| {
                        ReplicatedChange::RemoveXattr { target, name: name.to_vec() }
                    }));
                Ok(OperationDraft::new(FileAction::RemoveXattr { node, name }, changes)
                    .on(node, None))
            }
            op::FSYNC | op::FSYNCDIR => {
                let (_, flags) = (reader.u64()?, reader.u32()?);
                let target = self.target(node);
                let data_only = flags & FSYNC_FDATASYNC != 0;
                let incomplete = self.tree.unwritten(node).is_some();
                let action = FileAction::Sync { node: Some(node), data_only, incomplete };
                Ok(OperationDraft::new(action, vec![ReplicatedChange::Sync { target }])
                    .on(node, None))
            }
            op::SYNCFS => {
                let incomplete = self.tree.has_unwritten();
                let action = FileAction::Sync { node: None, data_only: false, incomplete };
                Ok(OperationDraft::new(action, vec![ReplicatedChange::Sync { target: None }]))
            }
            _ => Err(Errno::NOSYS),
        }
    }

    fn draft_write(
        &mut self,
        node: u64,
        reader: &mut RequestReader<'_>,
        len: usize,
    ) -> Result<OperationDraft, Errno> {
        let (_, offset) = (reader.u64()?, reader.u64()?);
        let (size, flags) = (reader.u32()?, reader.u32()?);
        if len < WRITE_IN_BYTES + size as usize {
            return Err(Errno::INVAL);
        }
        let (_, opened) = (reader.u64()?, reader.u32()?.cast_signed());
        let id = self.tree.file(node)?;
        let direct = flags & DIRECT_LOCKOWNER != 0;
        let mut changes = vec![ReplicatedChange::Write { id, offset, len: size }];
        // The kernel sends no FSYNC after an asynchronous or parallel direct write, so add a sync.
        if direct && opened & libc::O_DSYNC != 0 {
            changes.push(ReplicatedChange::Sync { target: Some(AttributeTarget::Id(id)) });
        }
        let action = FileAction::Write {
            node,
            offset,
            kill: flags & WRITE_KILL_SUIDGID != 0,
            cached: flags & WRITE_CACHE != 0,
            direct,
            data_only: opened & libc::O_SYNC != libc::O_SYNC,
        };
        let end = offset.saturating_add(u64::from(size));
        let mut draft = OperationDraft::new(action, changes).on(node, Some(offset..end));
        let start = IN_HEADER_BYTES + WRITE_IN_BYTES;
        draft.payload = start..start + size as usize;
        Ok(draft)
    }

    fn draft_attributes(
        &mut self,
        node: u64,
        reader: &mut RequestReader<'_>,
    ) -> Result<OperationDraft, Errno> {
        let new = read_attributes(reader)?;
        let mut changes = Vec::new();
        if let Some(size) = new.size {
            changes.push(ReplicatedChange::Truncate { id: self.tree.file(node)?, size });
        }
        if let Some(target) = self.changed_target(node)? {
            let times = new.accessed.is_some() || new.modified.is_some();
            if new.uid.is_some() || new.gid.is_some() {
                let target = target.clone();
                changes.push(ReplicatedChange::SetOwner { target, uid: new.uid, gid: new.gid });
            }
            if let Some(mode) = new.mode {
                let target = target.clone();
                changes.push(ReplicatedChange::SetMode { target, mode: permissions(mode) });
            }
            if times {
                let (accessed, modified) = (new.accessed, new.modified);
                changes.push(ReplicatedChange::SetTimes { target, accessed, modified });
            }
        }
        let range = new.size.map(|size| size..u64::MAX);
        Ok(OperationDraft::new(FileAction::SetAttributes { node, attributes: new }, changes)
            .on(node, range))
    }

    fn draft_new(
        &mut self,
        header: &RequestHeader,
        reader: &mut RequestReader<'_>,
    ) -> Result<OperationDraft, Errno> {
        let parent = header.node;
        let mut fresh = CreationAccess { uid: header.uid, gid: header.gid, mode: 0, umask: 0 };
        let access = |fresh: &CreationAccess| AccessRights {
            mode: permissions(fresh.mode & !fresh.umask),
            uid: fresh.uid,
            gid: fresh.gid,
        };
        if header.opcode == op::SYMLINK {
            fresh.mode = super::tree::SYMLINK | 0o777;
            let entry = DirectoryEntry { parent, name: reader.name()?.into() };
            let target: Box<[u8]> = reader.name()?.into();
            let location = self.tree.entry(parent, &entry.name)?;
            let (uid, gid) = (fresh.uid, fresh.gid);
            let change = ReplicatedChange::Symlink { location, target: target.to_vec(), uid, gid };
            return Ok(OperationDraft::new(
                FileAction::Symlink { entry, target, fresh },
                vec![change],
            ));
        }
        if header.opcode == op::MKDIR {
            fresh.mode = reader.u32()? & 0o7777 | DIRECTORY;
            fresh.umask = reader.u32()?;
            let entry = DirectoryEntry { parent, name: reader.name()?.into() };
            let location = self.tree.entry(parent, &entry.name)?;
            let change = ReplicatedChange::MakeDirectory { location, access: access(&fresh) };
            return Ok(OperationDraft::new(
                FileAction::MakeDirectory { entry, fresh },
                vec![change],
            ));
        }
        if header.opcode == op::TMPFILE {
            let (_, mode) = (reader.u32()?, reader.u32()?);
            fresh.mode = mode & 0o7777 | REGULAR;
            fresh.umask = reader.u32()?;
            let id = self.tree.new_file();
            let directory = self.tree.location(parent).ok_or(Errno::NOENT)?;
            let change = ReplicatedChange::Temporary { directory, id, access: access(&fresh) };
            return Ok(OperationDraft::new(
                FileAction::Temporary { parent, fresh, id },
                vec![change],
            ));
        }
        fresh.mode = reader.u32()?;
        let rdev = reader.u32()?;
        (fresh.umask, _) = (reader.u32()?, reader.u32()?);
        let entry = DirectoryEntry { parent, name: reader.name()?.into() };
        let location = self.tree.entry(parent, &entry.name)?;
        let access = access(&fresh);
        let (change, id) = match node_kind(fresh.mode, rdev)? {
            NodeKind::File => {
                let id = self.tree.new_file();
                (ReplicatedChange::Create { location, id, access }, Some(id))
            }
            kind => (ReplicatedChange::MakeNode { location, kind, access }, None),
        };
        Ok(OperationDraft::new(FileAction::MakeNode { entry, fresh, rdev, id }, vec![change]))
    }

    fn draft_unlink(
        &mut self,
        header: &RequestHeader,
        reader: &mut RequestReader<'_>,
    ) -> Result<OperationDraft, Errno> {
        let entry = DirectoryEntry { parent: header.node, name: reader.name()?.into() };
        let location = self.tree.entry(entry.parent, &entry.name)?;
        let directory = header.opcode == op::RMDIR;
        let change = if directory {
            ReplicatedChange::RemoveDirectory { location }
        } else {
            ReplicatedChange::Unlink { location }
        };
        Ok(OperationDraft::new(FileAction::Unlink { entry, directory }, vec![change]))
    }

    fn draft_rename(
        &mut self,
        header: &RequestHeader,
        reader: &mut RequestReader<'_>,
    ) -> Result<OperationDraft, Errno> {
        let parent = reader.u64()?;
        let mut flags = 0;
        if header.opcode == op::RENAME2 {
            flags = reader.u32()?;
            reader.u32()?;
        }
        let kind = RenameFlags::from_bits_retain(flags);
        let whiteout = kind.contains(RenameFlags::WHITEOUT);
        let mode = match kind.difference(RenameFlags::WHITEOUT) {
            RenameFlags::EXCHANGE if !whiteout => RenameMode::Exchange,
            RenameFlags::NOREPLACE => RenameMode::NoReplace,
            none if none.is_empty() => RenameMode::Replace,
            _ => return Err(Errno::INVAL),
        };
        let from = DirectoryEntry { parent: header.node, name: reader.name()?.into() };
        let to = DirectoryEntry { parent, name: reader.name()?.into() };
        let left = self.tree.entry(from.parent, &from.name)?;
        let place = self.tree.entry(to.parent, &to.name)?;
        let mut changes = vec![ReplicatedChange::Rename { from: left.clone(), to: place, mode }];
        if whiteout {
            let access = AccessRights { mode: 0, uid: header.uid, gid: header.gid };
            let kind = NodeKind::CharacterDevice(0);
            changes.push(ReplicatedChange::MakeNode { location: left, kind, access });
        }
        Ok(OperationDraft::new(FileAction::Rename { from, to, flags }, changes))
    }

    fn draft_link(
        &mut self,
        parent: u64,
        reader: &mut RequestReader<'_>,
    ) -> Result<OperationDraft, Errno> {
        let node = reader.u64()?;
        let entry = DirectoryEntry { parent, name: reader.name()?.into() };
        let to = self.tree.entry(parent, &entry.name)?;
        let old: Option<Location> = self.tree.location(node);
        let change = match old {
            Some(from) => ReplicatedChange::Link { from, to },
            None if self.tree.kind(node)? == REGULAR => {
                ReplicatedChange::LinkOpen { id: self.tree.file(node)?, location: to }
            }
            None => return Err(Errno::NOENT),
        };
        Ok(OperationDraft::new(FileAction::Link { node, entry }, vec![change]).on(node, None))
    }

    fn draft_allocate(
        &mut self,
        header: &RequestHeader,
        reader: &mut RequestReader<'_>,
    ) -> Result<OperationDraft, Errno> {
        let (_, offset, len) = (reader.u64()?, reader.u64()?, reader.u64()?);
        let bits = reader.u32()?;
        let keep = bits & FALLOCATE_KEEP_SIZE != 0;
        let mode = match FallocateFlags::from_bits_retain(bits & !FALLOCATE_KEEP_SIZE) {
            none if none.is_empty() && keep => AllocateMode::ReserveKeepSize,
            none if none.is_empty() => AllocateMode::Reserve,
            FallocateFlags::PUNCH_HOLE if keep => AllocateMode::PunchHole,
            FallocateFlags::ZERO_RANGE if keep => AllocateMode::ZeroRangeKeepSize,
            FallocateFlags::ZERO_RANGE => AllocateMode::ZeroRange,
            // Refuse to collapse or insert a range. That would move data in the backing file, while
            // the page cache keeps the data at its old offset.
            _ => return Err(Errno::OPNOTSUPP),
        };
        let node = header.node;
        let id = self.tree.file(node)?;
        let change = ReplicatedChange::Allocate { id, mode, offset, len };
        let stretch = FileRange { node, offset, len };
        let action = FileAction::Allocate { stretch, mode: bits, kill: header.uid != 0 };
        Ok(OperationDraft::new(action, vec![change])
            .on(node, Some(offset..offset.saturating_add(len))))
    }

    fn draft_copy(
        &mut self,
        header: &RequestHeader,
        reader: &mut RequestReader<'_>,
    ) -> Result<OperationDraft, Errno> {
        if !self.options.copy_range {
            return Err(Errno::NOSYS);
        }
        if self.tree.has_unwritten() {
            // The kernel then copies with reads and writes.
            return Err(Errno::OPNOTSUPP);
        }
        let (_, from_offset) = (reader.u64()?, reader.u64()?);
        let (to_node, _, to_offset) = (reader.u64()?, reader.u64()?, reader.u64()?);
        let len = reader.u64()?;
        let from = FileRange { node: header.node, offset: from_offset, len };
        let to = FileRange { node: to_node, offset: to_offset, len };
        let change = ReplicatedChange::CopyRange {
            from: self.tree.file(header.node)?,
            from_offset,
            to: self.tree.file(to_node)?,
            to_offset,
            len,
        };
        let wide = header.opcode == op::COPY_FILE_RANGE_64;
        let action = FileAction::CopyRange { from, to, wide, kill: header.uid != 0 };
        let range = to_offset..to_offset.saturating_add(len);
        Ok(OperationDraft::new(action, vec![change]).on(to_node, Some(range)))
    }
}

fn node_kind(mode: u32, rdev: u32) -> Result<NodeKind, Errno> {
    Ok(match mode & KIND_MASK {
        0 | REGULAR => NodeKind::File,
        0o010_000 => NodeKind::Fifo,
        0o140_000 => NodeKind::Socket,
        0o020_000 => NodeKind::CharacterDevice(rdev),
        0o060_000 => NodeKind::BlockDevice(rdev),
        _ => return Err(Errno::INVAL),
    })
}

/// Reads the body of a SETATTR request, replacing "now" with the current time.
pub(super) fn read_attributes(reader: &mut RequestReader<'_>) -> Result<AttributeChange, Errno> {
    let (valid, _) = (reader.u32()?, reader.u32()?);
    let (_, size, _) = (reader.u64()?, reader.u64()?, reader.u64()?);
    let (atime, mtime, ctime) = (reader.u64()?, reader.u64()?, reader.u64()?);
    let (atime_ns, mtime_ns, ctime_ns) = (reader.u32()?, reader.u32()?, reader.u32()?);
    let (mode, _) = (reader.u32()?, reader.u32()?);
    let (uid, gid) = (reader.u32()?, reader.u32()?);
    let has = |bit: u32| valid & bit != 0;
    let time = |set: u32, now: u32, seconds: u64, nanoseconds: u32| {
        if !has(set) {
            return None;
        }
        let given = FileTime { seconds: seconds as i64, nanoseconds };
        Some(if has(now) { time_now() } else { given })
    };
    Ok(AttributeChange {
        size: has(fattr::SIZE).then_some(size),
        uid: has(fattr::UID).then_some(uid),
        gid: has(fattr::GID).then_some(gid),
        mode: has(fattr::MODE).then_some(mode),
        accessed: time(fattr::ATIME, fattr::ATIME_NOW, atime, atime_ns),
        modified: time(fattr::MTIME, fattr::MTIME_NOW, mtime, mtime_ns),
        changed: time(fattr::CTIME, 0, ctime, ctime_ns),
        kill: has(fattr::KILL_SUIDGID),
    })
}

fn time_now() -> FileTime {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Realtime);
    let nanoseconds = u32::try_from(now.tv_nsec).unwrap_or(0);
    FileTime { seconds: now.tv_sec, nanoseconds }
}
