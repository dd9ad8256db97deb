//! Executes the requests that change something in the backing directory.
//!
//! When the kernel resends a request to a restarted daemon, the request may already have been
//! executed. The kernel sends MKNOD, MKDIR, SYMLINK and LINK only for names that do not exist, and
//! UNLINK, RMDIR and RENAME only for names that exist. Nothing else can have changed those names,
//! because the kernel holds the directory locks until the reply, and Havre is the only writer. So
//! if a resent request finds its result already in place, the request has succeeded.

use std::os::fd::{AsFd as _, OwnedFd};

use havre_core::replication::record::{
    AccessRights, AttributeTarget, FileId, FileTime, ReplicatedChange,
};
use havre_replication::files::outcome::CallProgress;
use havre_runtime::volume::stream::DIRECT_BYTES_MIN;
use rustix::{
    fs::{AtFlags, FallocateFlags, FileType, Gid, Mode, OFlags, RenameFlags, Statx, Uid},
    io::Errno,
};

use super::{
    ServedFiles,
    action::{AttributeChange, CreationAccess, DirectoryEntry, FileAction, FileRange},
    descriptors::open_entry,
    intercept::{BackingWrite, Operation},
    room::as_owner,
    tree::{DIRECTORY, KIND_MASK, REGULAR, SYMLINK, SharedDescriptor},
};
use crate::{
    fuse::pieces::write_at,
    storage::volume::fs::{device, sync_file_system, timestamps},
};

const SET_ID_BITS: u32 = 0o6000;
const PERMISSION_BITS: u32 = 0o7777;

/// The reply to a request that succeeded.
#[derive(Debug)]
pub(super) enum ActionOutcome {
    /// Success without any data.
    Done,
    /// A node and its attributes, which the kernel will cache.
    Entry(u64, Statx),
    /// Like `Entry`, but the request also opened the file.
    Opened(u64, Statx),
    /// New attributes of a node.
    Attributes(u64, Statx),
    /// A byte count, and whether the reply encodes it in 64 bits rather than 32.
    Count(u64, bool),
    /// The request was only partly executed, and the application gets this error.
    Partly(Errno),
}

impl ServedFiles {
    /// Executes `operation`, and corrects its changes to match what actually happened.
    pub(super) fn perform(&mut self, operation: &mut Operation) -> Result<ActionOutcome, Errno> {
        if operation.prepared_at != self.applied_count {
            self.refresh(operation);
        }
        self.applied_count += 1;
        let resent = operation.resent;
        let action = operation.action.clone();
        match action {
            FileAction::Write { node, offset, .. } => self.write(operation, node, offset),
            FileAction::SetAttributes { node, attributes } => {
                self.set_attributes(operation, node, attributes)
            }
            FileAction::TellTime { node } => self.read_time(operation, node),
            FileAction::MakeNode { entry, fresh, rdev, id } => {
                let directory = self.tree.handle(entry.parent)?;
                let made = make_node(&directory, &entry.name, &fresh, rdev);
                operation.progress.note(accept(made, Errno::EXIST, resent))?;
                let outcome = self.made(operation, &directory, &entry, &fresh)?;
                self.name_file(operation, id, outcome)
            }
            FileAction::MakeDirectory { entry, fresh } => {
                let directory = self.tree.handle(entry.parent)?;
                if fresh.uid != 0 && self.room.is_used_up(&*directory) {
                    return Err(Errno::NOSPC);
                }
                let made = rustix::fs::mkdirat(&*directory, &*entry.name, mode(fresh.mode));
                operation.progress.note(accept(made, Errno::EXIST, resent))?;
                self.made(operation, &directory, &entry, &fresh)
            }
            FileAction::Symlink { entry, target, fresh } => {
                let directory = self.tree.handle(entry.parent)?;
                let made = rustix::fs::symlinkat(&*target, &*directory, &*entry.name);
                operation.progress.note(accept(made, Errno::EXIST, resent))?;
                self.made(operation, &directory, &entry, &fresh)
            }
            FileAction::Temporary { parent, fresh, id } => {
                let outcome = self.temporary(operation, parent, &fresh)?;
                self.name_file(operation, Some(id), outcome)
            }
            FileAction::Unlink { entry, directory } => self.unlink(operation, &entry, directory),
            FileAction::Rename { from, to, flags } if flags & RenameFlags::EXCHANGE.bits() != 0 => {
                self.exchange(operation, &from, &to)
            }
            FileAction::Rename { from, to, flags } => {
                let outcome = self.rename(operation, &from, &to, flags)?;
                if flags & RenameFlags::WHITEOUT.bits() != 0 {
                    self.correct_whiteout(operation, &from);
                }
                Ok(outcome)
            }
            FileAction::Link { node, entry } => self.link(operation, node, &entry),
            FileAction::Allocate { stretch, mode, kill } => {
                self.allocate(operation, stretch, mode, kill)
            }
            FileAction::CopyRange { from, to, wide, kill } => self
                .copy_range(operation, from, to, kill)
                .map(|len| ActionOutcome::Count(len, wide)),
            FileAction::SetXattr { node, name, value, flags, kill } => {
                self.set_xattr(operation, node, &name, &value, flags)?;
                if kill {
                    // An ACL from outside the file's group clears this bit, and no other.
                    self.clear_mode_bits(operation, node, |_| 0o2000)?;
                }
                Ok(ActionOutcome::Done)
            }
            FileAction::RemoveXattr { node, name } => self.remove_xattr(operation, node, &name),
            FileAction::Sync { node, data_only, .. } => self.sync(node, data_only),
        }
    }

    fn read_time(&mut self, operation: &mut Operation, node: u64) -> Result<ActionOutcome, Errno> {
        let time = modified(&self.stat(node)?);
        if let Some(ReplicatedChange::SetTimes { modified, .. }) = operation.changes.first_mut() {
            *modified = Some(time);
        }
        Ok(ActionOutcome::Done)
    }

    /// Records the ID that later changes use for a new file. Also sends the file's modification
    /// time to the peer. If the file stays empty, no later change would send that time.
    fn name_file(
        &mut self,
        operation: &mut Operation,
        id: Option<FileId>,
        outcome: ActionOutcome,
    ) -> Result<ActionOutcome, Errno> {
        if let Some(id) = id
            && let ActionOutcome::Entry(number, about) | ActionOutcome::Opened(number, about) =
                &outcome
        {
            self.tree.set_file(*number, id)?;
            let (target, modified) = (AttributeTarget::Id(id), Some(modified(about)));
            operation.changes.push(ReplicatedChange::SetTimes { target, accessed: None, modified });
        }
        Ok(outcome)
    }

    /// Syncs one node, or the whole file system if `node` is `None`.
    fn sync(&mut self, node: Option<u64>, data_only: bool) -> Result<ActionOutcome, Errno> {
        let handle = self.tree.handle(node.unwrap_or(super::abi::ROOT))?;
        match node {
            None => sync_file_system(handle.as_fd())?,
            Some(_) if data_only => rustix::fs::fdatasync(&*handle)?,
            Some(_) => rustix::fs::fsync(&*handle)?,
        }
        Ok(ActionOutcome::Done)
    }

    /// Updates the file's path in an operation's changes. Other operations were applied while this
    /// one was held, so the path that was chosen earlier may no longer exist.
    pub(super) fn refresh(&mut self, operation: &mut Operation) {
        let node = match &operation.action {
            FileAction::SetAttributes { node, .. }
            | FileAction::TellTime { node }
            | FileAction::SetXattr { node, .. }
            | FileAction::RemoveXattr { node, .. }
            | FileAction::Link { node, .. } => *node,
            FileAction::Sync { node: Some(node), .. } => *node,
            _ => return,
        };
        let Some(now) = self.target(node) else { return };
        for change in &mut operation.changes {
            match change {
                ReplicatedChange::SetMode { target, .. }
                | ReplicatedChange::SetOwner { target, .. }
                | ReplicatedChange::SetTimes { target, .. }
                | ReplicatedChange::SetXattr { target, .. }
                | ReplicatedChange::RemoveXattr { target, .. }
                | ReplicatedChange::Sync { target: Some(target) } => *target = now.clone(),
                ReplicatedChange::Link { from, to } => match &now {
                    AttributeTarget::Path(location) => *from = location.clone(),
                    AttributeTarget::Id(id) => {
                        *change = ReplicatedChange::LinkOpen { id: *id, location: to.clone() };
                    }
                },
                _ => {}
            }
        }
    }

    fn write(
        &mut self,
        operation: &mut Operation,
        node: u64,
        offset: u64,
    ) -> Result<ActionOutcome, Errno> {
        if self.is_superseded(operation, node, offset) {
            return Err(super::unwritten::SUPERSEDED);
        }
        let handle = self.tree.handle(node)?;
        self.tree.look_for_capability(node)?;
        let payload = operation.payload();
        let write = || write_at(&*handle, payload, offset);
        // Data that would be lost with the mount may use the space that is reserved for root.
        let is_last_try = operation.unique.is_none() && self.ending.is_some();
        let is_limited = !is_last_try && self.room.is_scarce(&*handle, payload.len() as u64);
        let (written, result) = if is_limited { as_owner(&*handle, write)? } else { write() };
        if is_last_try
            && self.retries.is_left_to_peer
            && matches!(result, Err(Errno::NOSPC | Errno::DQUOT))
        {
            return self.written(operation, operation.payload.len(), Ok(()));
        }
        if written == 0
            && let Err(error) = result
        {
            return self.undo_failed_call(operation, node, None).and(Err(error));
        }
        self.written(operation, written, result)
    }

    /// If an operation is a write, returns where it writes. If the interceptor writes the payload
    /// itself, it must then call [`applied`](Self::applied) instead of [`apply`](Self::apply).
    pub fn write_of(&mut self, operation: &Operation) -> Option<BackingWrite> {
        let FileAction::Write { node, offset, cached, direct, .. } = operation.action else {
            return None;
        };
        let (file, len) = (self.tree.handle(node).ok()?, operation.payload.len());
        // An application waits for any other write, and does not expect to wait for the disk.
        let may_bypass_cache = (cached || direct)
            && operation.unique.is_some()
            && len >= DIRECT_BYTES_MIN
            && self.tree.look_for_capability(node).is_ok()
            && self.tree.lacks_xattr(node, b"security.capability")
            && !self.room.is_scarce(&*file, len as u64);
        Some(BackingWrite { file, offset, may_bypass_cache })
    }

    /// Completes a write. `written` is the number of bytes that were written. If that is less than
    /// the whole payload, `result` holds the error.
    pub(super) fn written(
        &mut self,
        operation: &mut Operation,
        written: usize,
        result: Result<(), Errno>,
    ) -> Result<ActionOutcome, Errno> {
        let FileAction::Write { node, kill, cached, direct, .. } = operation.action else {
            return Err(Errno::INVAL);
        };
        operation.progress = CallProgress::Changed;
        operation.payload.end = operation.payload.start + written;
        if let Some(ReplicatedChange::Write { len, .. }) = operation.changes.first_mut() {
            *len = u32::try_from(written).map_err(|_| Errno::FBIG)?;
        }
        self.tree.written(node, written);
        if written > 0 && !cached {
            // The application's own write has permanently removed the file's capabilities.
            self.tree.has_no_capability(node);
        } else if written > 0
            && let Some((name, value)) = self.tree.restore_capability(node)?
            && let Some(target) = self.target(node)
        {
            operation.changes.push(ReplicatedChange::SetXattr { target, name, value });
        }
        if kill {
            self.kill_set_id(operation, node)?;
        }
        // Turn a short write into an error. For a cached write, the kernel would otherwise mark all
        // pages clean, and a later sync would succeed despite the lost bytes. For a direct write,
        // the kernel would return EIO. QEMU reacts to EIO by failing the guest's disk instead of
        // pausing the guest.
        match result {
            Err(error) if cached || direct => Ok(ActionOutcome::Partly(error)),
            _ => Ok(ActionOutcome::Count(written as u64, false)),
        }
    }

    /// Clears set-id bits as the kernel does when a file's content changes.
    fn kill_set_id(&mut self, operation: &mut Operation, node: u64) -> Result<(), Errno> {
        self.clear_mode_bits(operation, node, |old| if old & 0o10 == 0 { 0o4000 } else { 0o6000 })
    }

    fn clear_mode_bits(
        &mut self,
        operation: &mut Operation,
        node: u64,
        bits: fn(u32) -> u32,
    ) -> Result<(), Errno> {
        let old = rustix::fs::fstat(&*self.tree.handle(node)?)?.st_mode;
        let new = old & !bits(old);
        if new != old {
            self.set_mode(node, new)?;
            if let Some(target) = self.target(node) {
                operation
                    .changes
                    .push(ReplicatedChange::SetMode { target, mode: permissions(new) });
            }
        }
        Ok(())
    }

    fn set_mode(&mut self, node: u64, bits: u32) -> Result<(), Errno> {
        let handle = self.tree.handle(node)?;
        if matches!(self.tree.kind(node)?, DIRECTORY | REGULAR) {
            rustix::fs::fchmod(&*handle, mode(bits))
        } else {
            let path = path_of(&handle);
            rustix::fs::chmod(path.as_str(), mode(bits))
        }
    }

    fn set_attributes(
        &mut self,
        operation: &mut Operation,
        node: u64,
        new: AttributeChange,
    ) -> Result<ActionOutcome, Errno> {
        let (handle, progress) = (self.tree.handle(node)?, &mut operation.progress);
        if let Some(size) = new.size {
            progress.note(rustix::fs::ftruncate(&*handle, size))?;
        }
        if new.uid.is_some() || new.gid.is_some() {
            let (uid, gid) = (new.uid.map(Uid::from_raw), new.gid.map(Gid::from_raw));
            progress.note(rustix::fs::chownat(&*handle, "", uid, gid, AtFlags::EMPTY_PATH))?;
        }
        if let Some(bits) = new.mode {
            progress.note(self.set_mode(node, bits))?;
        }
        if new.accessed.is_some() || new.modified.is_some() {
            let times = timestamps(new.accessed, new.modified);
            progress.note(rustix::fs::utimensat(&handle, "", &times, AtFlags::EMPTY_PATH))?;
        }
        if new.kill && new.size.is_some() {
            self.kill_set_id(operation, node)?;
        }
        let takes_capability = new.size.is_some() || new.uid.is_some() || new.gid.is_some();
        if takes_capability && self.tree.kind(node) != Ok(super::tree::DIRECTORY) {
            self.tree.has_no_capability(node);
        }
        let about = self.stat(node)?;
        self.tree.times_are_set(node, new.modified, new.changed, &about);
        Ok(ActionOutcome::Attributes(node, about))
    }

    /// Sets the owner and mode of a new entry. Then updates the replicated change with the values
    /// that the entry actually has.
    fn made(
        &mut self,
        operation: &mut Operation,
        directory: &SharedDescriptor,
        entry: &DirectoryEntry,
        fresh: &CreationAccess,
    ) -> Result<ActionOutcome, Errno> {
        let mut about = self.tree.stat_child(entry.parent, &entry.name)?;
        let kind = u32::from(about.stx_mode) & KIND_MASK;
        if kind != fresh.mode & KIND_MASK {
            return Err(Errno::EXIST);
        }
        if self.differs(entry.parent, &about, fresh)? {
            let handle = open_entry(directory, &entry.name, kind)?;
            if let Err(error) = self.adopt(entry.parent, &handle, &about, fresh) {
                // The owner may be over quota, for example. The entry has not been reported yet, so
                // it can be removed.
                let flags = if kind == DIRECTORY { AtFlags::REMOVEDIR } else { AtFlags::empty() };
                rustix::fs::unlinkat(&**directory, &*entry.name, flags)?;
                operation.progress = CallProgress::Untouched;
                return Err(error);
            }
            about = self.tree.stat_child(entry.parent, &entry.name)?;
        }
        correct_access(&mut operation.changes, &about);
        let number = self.tree.learn(entry.parent, &entry.name, &about)?;
        self.tree.has_no_capability(number);
        Ok(ActionOutcome::Entry(number, about))
    }

    fn differs(
        &mut self,
        parent: u64,
        about: &Statx,
        fresh: &CreationAccess,
    ) -> Result<bool, Errno> {
        Ok(about.stx_uid != fresh.uid
            || about.stx_gid != self.group_for(parent, fresh)?
            || self.mode_for(parent, about, fresh)?.is_some_and(|m| m != u32::from(about.stx_mode)))
    }

    /// Returns the group for a new entry. If the directory has the set-group-id bit, the entry gets
    /// the directory's group.
    fn group_for(&mut self, parent: u64, fresh: &CreationAccess) -> Result<u32, Errno> {
        let directory = self.tree.handle(parent)?;
        let about = rustix::fs::fstat(&*directory)?;
        Ok(if about.st_mode & 0o2000 != 0 { about.st_gid } else { fresh.gid })
    }

    /// Returns the mode for a new entry, or `None` to keep the mode that the file system gave it.
    fn mode_for(
        &mut self,
        parent: u64,
        about: &Statx,
        fresh: &CreationAccess,
    ) -> Result<Option<u32>, Errno> {
        if fresh.mode & KIND_MASK == SYMLINK || self.tree.has_default_acl(parent)? {
            return Ok(None);
        }
        let inherited = match fresh.mode & KIND_MASK {
            // In a set-group-id directory, a new directory has that bit too.
            DIRECTORY => u32::from(about.stx_mode) & 0o2000,
            _ => 0,
        };
        Ok(Some(fresh.mode & !(fresh.umask & 0o777) | inherited))
    }

    fn adopt(
        &mut self,
        parent: u64,
        handle: &OwnedFd,
        about: &Statx,
        fresh: &CreationAccess,
    ) -> Result<(), Errno> {
        let gid = self.group_for(parent, fresh)?;
        if about.stx_uid != fresh.uid || about.stx_gid != gid {
            let (uid, gid) = (Uid::from_raw(fresh.uid), Gid::from_raw(gid));
            rustix::fs::chownat(handle, "", Some(uid), Some(gid), AtFlags::EMPTY_PATH)?;
        }
        // Changing the owner clears set-id bits, so set the mode last.
        let wanted = self.mode_for(parent, about, fresh)?.unwrap_or(u32::from(about.stx_mode));
        let is_link = fresh.mode & KIND_MASK == SYMLINK;
        if !is_link && (wanted != u32::from(about.stx_mode) || wanted & SET_ID_BITS != 0) {
            rustix::fs::chmod(path_of(handle).as_str(), mode(wanted))?;
        }
        Ok(())
    }

    fn temporary(
        &mut self,
        operation: &mut Operation,
        parent: u64,
        fresh: &CreationAccess,
    ) -> Result<ActionOutcome, Errno> {
        let directory = self.tree.handle(parent)?;
        let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
        let handle = rustix::fs::openat(&*directory, ".", flags, mode(fresh.mode))?;
        let stat = |handle: &OwnedFd| {
            let mask = rustix::fs::StatxFlags::BASIC_STATS | rustix::fs::StatxFlags::BTIME;
            rustix::fs::statx(handle, "", AtFlags::EMPTY_PATH, mask)
        };
        let mut about = stat(&handle)?;
        if self.differs(parent, &about, fresh)? {
            self.adopt(parent, &handle, &about, fresh)?;
            about = stat(&handle)?;
        }
        correct_access(&mut operation.changes, &about);
        let number = self.tree.meet(&about)?;
        self.tree.has_no_capability(number);
        self.tree.cache(number, handle);
        self.keep(number, None)?;
        Ok(ActionOutcome::Opened(number, about))
    }

    fn allocate(
        &mut self,
        operation: &mut Operation,
        stretch: FileRange,
        mode: u32,
        kill: bool,
    ) -> Result<ActionOutcome, Errno> {
        let handle = self.tree.handle(stretch.node)?;
        let flags = FallocateFlags::from_bits_retain(mode);
        let size = self.tree.stat_untimed(stretch.node)?.stx_size;
        self.tree.look_for_capability(stretch.node)?;
        let allocate = || rustix::fs::fallocate(&*handle, flags, stretch.offset, stretch.len);
        let done = if self.room.is_scarce(&*handle, stretch.len) {
            as_owner(&*handle, allocate)?
        } else {
            allocate()
        };
        if let Err(error) = operation.progress.note(done) {
            return self.undo_failed_call(operation, stretch.node, Some(size)).and(Err(error));
        }
        // The call has removed the capabilities, so a later write-back must not restore them.
        self.tree.xattrs_changed(stretch.node);
        if kill {
            self.kill_set_id(operation, stretch.node)?;
        }
        Ok(ActionOutcome::Done)
    }

    fn copy_range(
        &mut self,
        operation: &mut Operation,
        from: FileRange,
        to: FileRange,
        kill: bool,
    ) -> Result<u64, Errno> {
        let (source, target) = (self.tree.handle(from.node)?, self.tree.handle(to.node)?);
        let len = usize::try_from(to.len).unwrap_or(usize::MAX).min(1 << 30);
        let (mut from_at, mut to_at) = (from.offset, to.offset);
        let copied = rustix::fs::copy_file_range(
            &*source,
            Some(&mut from_at),
            &*target,
            Some(&mut to_at),
            len,
        );
        self.tree.xattrs_changed(to.node);
        let copied = operation.progress.note(copied)? as u64;
        match operation.changes.first_mut() {
            Some(ReplicatedChange::CopyRange { len, .. }) if copied > 0 => *len = copied,
            _ => operation.changes.clear(),
        }
        if kill && copied > 0 {
            self.kill_set_id(operation, to.node)?;
        }
        Ok(copied)
    }

    /// Calls `act` with a path that leads to the node, whatever its file type.
    pub(super) fn on_path<T>(
        &mut self,
        node: u64,
        act: impl FnOnce(&str) -> Result<T, Errno>,
    ) -> Result<T, Errno> {
        let handle = self.tree.handle(node)?;
        act(&path_of(&handle))
    }
}

const fn modified(about: &Statx) -> FileTime {
    FileTime { seconds: about.stx_mtime.tv_sec, nanoseconds: about.stx_mtime.tv_nsec }
}

/// Treats the error `done` as success if the request was resent, because the error then shows that
/// the request was already executed.
pub(super) fn accept(result: Result<(), Errno>, done: Errno, resent: bool) -> Result<(), Errno> {
    match result {
        Err(error) if resent && error == done => Ok(()),
        result => result,
    }
}

fn make_node(
    directory: &OwnedFd,
    name: &[u8],
    fresh: &CreationAccess,
    rdev: u32,
) -> Result<(), Errno> {
    let kind = FileType::from_raw_mode(fresh.mode);
    rustix::fs::mknodat(directory, name, kind, mode(fresh.mode), device(rdev))
}

/// Replaces the owner and mode in the first change with the entry's actual values.
pub(super) fn correct_access(changes: &mut [ReplicatedChange], about: &Statx) {
    let real = AccessRights {
        mode: permissions(u32::from(about.stx_mode)),
        uid: about.stx_uid,
        gid: about.stx_gid,
    };
    match changes.first_mut() {
        Some(
            ReplicatedChange::Create { access, .. }
            | ReplicatedChange::Temporary { access, .. }
            | ReplicatedChange::MakeDirectory { access, .. }
            | ReplicatedChange::MakeNode { access, .. },
        ) => *access = real,
        Some(ReplicatedChange::Symlink { uid, gid, .. }) => (*uid, *gid) = (real.uid, real.gid),
        _ => {}
    }
}

pub(super) const fn permissions(mode: u32) -> u16 {
    (mode & PERMISSION_BITS) as u16
}

fn mode(bits: u32) -> Mode {
    Mode::from_raw_mode(bits & PERMISSION_BITS)
}

fn path_of(handle: &OwnedFd) -> String {
    use std::os::fd::AsRawFd;
    format!("/proc/self/fd/{}", handle.as_raw_fd())
}
