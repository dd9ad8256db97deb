//! An in-memory file system with inodes, hard links, attributes and holes.
//!
//! It reuses inode numbers immediately, as ext4 does. After a power cut, the unsynced changes to
//! names and attributes survive in order, up to a random point. The unsynced data of each file are
//! lost, kept or torn. The module `strict` models a file system that promises less.
//!
//! Calls have the side effects that they have for root on Linux. A change of content removes a
//! file's capabilities, and a change of owner also clears its set-id bits.

use std::{
    any::Any,
    collections::BTreeMap,
    io::{self, ErrorKind},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use havre_core::{
    replication::{
        item::ComparedAttributes,
        record::{AllocateMode, FileTime, RenameMode},
    },
    rng::Rng,
};
use havre_replication::fs::{
    ACCESS_ACL, DEFAULT_ACL, EntryOf, FileHandle, FileIdentity, Handle, ITSELF, InodeKind,
    InodeStatus, NewEntry, OpenFor, Xattrs,
};

mod inodes;
mod space;
mod strict;

use inodes::{Inode, Inodes, ROOT};
pub use space::DiskSpace;
use strict::SyncedInodes;

/// The permission bits. As on Linux, they are part of both the file mode and the access control
/// list. This simulation stores them at the end of the list.
const PERMISSIONS: u16 = 0o777;
pub(super) const CAPABILITY: &[u8] = b"security.capability";

/// Clears set-user-id, and set-group-id if the group may execute the file.
pub(super) const fn without_set_id(mode: u16) -> u16 {
    mode & if mode & 0o10 == 0 { !0o4000 } else { !0o6000 }
}

/// A simulated file system. Clones refer to the same file system. Use [`fork`](Self::fork) for an
/// independent copy.
#[derive(Debug, Clone)]
pub struct SimulatedFileSystem(Arc<Mutex<State>>);

#[derive(Debug, Clone)]
struct State {
    now: Inodes,
    /// The last durable state, followed by each state between it and `now`.
    unsynced: Vec<Inodes>,
    synced: SyncedInodes,
    /// The number of open handles of each inode.
    open: BTreeMap<usize, u32>,
    /// The number of changes so far. It serves as the clock for modification and birth times.
    clock: i64,
    /// A pending failure. The given number of changes still succeed, and the next change fails with
    /// this error.
    failure: Option<(u32, ErrorKind)>,
    syncs_fail: bool,
    fails_halfway: bool,
    capacity: Option<DiskSpace>,
    needed: DiskSpace,
}

#[derive(Debug)]
struct SimulatedHandle {
    fs: SimulatedFileSystem,
    inode: usize,
}

impl SimulatedFileSystem {
    /// Creates an empty file system whose clock starts at `seconds`.
    pub fn new(seconds: i64) -> Self {
        Self::of(Inodes::new(), seconds)
    }

    fn of(now: Inodes, clock: i64) -> Self {
        let (open, unsynced, synced) = (BTreeMap::new(), Vec::new(), SyncedInodes::all(&now));
        let state = State {
            now,
            unsynced,
            synced,
            open,
            clock,
            failure: None,
            syncs_fail: false,
            fails_halfway: false,
            capacity: None,
            needed: DiskSpace::default(),
        };
        Self(Arc::new(Mutex::new(state)))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn root(&self) -> Handle {
        self.handle(ROOT)
    }

    fn handle(&self, inode: usize) -> Handle {
        *self.state().open.entry(inode).or_default() += 1;
        Arc::new(SimulatedHandle { fs: self.clone(), inode })
    }

    /// Returns an independent copy of the current state, which is fully durable and has no open
    /// handles.
    #[must_use]
    pub fn fork(&self) -> Self {
        let state = self.state();
        Self::of(state.now.clone(), state.clock)
    }

    /// Makes everything durable.
    pub fn sync_all(&self) {
        let state = &mut *self.state();
        (state.unsynced, state.synced) = (Vec::new(), SyncedInodes::all(&state.now));
    }

    /// Returns the file system that a power cut at this moment would leave on the disk.
    #[must_use]
    pub fn after_power_cut(&self, rng: &mut Rng) -> Self {
        let survivor = self.fork();
        let state = self.state();
        let versions: Vec<&Inodes> = state.unsynced.iter().chain([&state.now]).collect();
        survivor.state().now = Inodes::torn(&versions, rng);
        survivor
    }

    /// Returns what a power cut may leave if a sync makes only its own file or directory durable.
    #[must_use]
    pub fn after_strict_power_cut(&self, rng: &mut Rng) -> Self {
        let state = self.state();
        Self::of(state.synced.survivor(&state.now, rng), state.clock)
    }

    /// Schedules a failure like that of a full or failing disk. The next `changes` changes succeed,
    /// and the one after them fails. A change of content fails half-way.
    pub fn fail_after(&self, changes: u32, error: ErrorKind) {
        self.state().failure = Some((changes, error));
    }

    /// Makes every later sync of a single file or directory fail.
    pub fn fail_syncs(&self) {
        self.state().syncs_fail = true;
    }

    /// Cancels a failure that [`fail_after`](Self::fail_after) has scheduled.
    pub fn repair(&self) {
        self.state().failure = None;
    }

    /// Returns the path of a directory, or `None` if the directory was removed.
    pub(super) fn path_of(&self, directory: &dyn FileHandle) -> Option<Vec<u8>> {
        self.state().now.path_of(own(directory).inode)
    }
}

impl State {
    fn time(&self) -> FileTime {
        FileTime { seconds: self.clock, nanoseconds: 0 }
    }

    /// Allocates an unnamed inode that inherits the default ACL of `parent`.
    fn allocate(&mut self, parent: usize, kind: InodeKind, mode: u16) -> usize {
        let attributes = ComparedAttributes { mode, uid: 0, gid: 0, modified: self.time() };
        let mut inode = Inode::new(kind, attributes, self.clock.cast_unsigned());
        if let Some(list) = self.now[parent].xattrs.get(DEFAULT_ACL)
            && kind != InodeKind::Symlink
        {
            inode.xattrs.insert(ACCESS_ACL.to_vec(), list.clone());
            if kind == InodeKind::Directory {
                inode.xattrs.insert(DEFAULT_ACL.to_vec(), list.clone());
            }
        }
        self.now.insert(inode, |number| self.open.contains_key(&number))
    }
}

fn own(handle: &dyn FileHandle) -> &SimulatedHandle {
    (handle as &dyn Any).downcast_ref().expect("the simulator has no other kind of handle")
}

impl Drop for SimulatedHandle {
    fn drop(&mut self) {
        let open = &mut self.fs.state().open;
        match open.remove(&self.inode) {
            Some(1) | None => {}
            Some(count) => drop(open.insert(self.inode, count - 1)),
        }
    }
}

impl SimulatedHandle {
    fn read<T>(&self, name: &[u8], look: impl FnOnce(usize, &Inode) -> T) -> io::Result<T> {
        let state = self.fs.state();
        let number = state.now.walk(self.inode, name)?;
        Ok(look(number, &state.now[number]))
    }

    /// Applies one change atomically. If the change fails, the files stay as they were.
    fn change<T>(&self, act: impl FnOnce(&mut State) -> io::Result<T>) -> io::Result<T> {
        let state = &mut *self.fs.state();
        match state.failure.take() {
            Some((0, error)) => return Err(error.into()),
            other => state.failure = other.map(|(left, error)| (left - 1, error)),
        }
        let before = state.now.clone();
        state.clock += 1;
        let done = act(state).and_then(|done| state.charge(&before).map(|()| done));
        match done {
            Ok(_) => state.unsynced.push(before),
            Err(_) => state.now = before,
        }
        done
    }

    fn change_entry(&self, name: &[u8], act: impl FnOnce(&mut Inode)) -> io::Result<()> {
        self.change(|state| {
            let number = state.now.walk(self.inode, name)?;
            act(&mut state.now[number]);
            Ok(())
        })
    }

    fn change_data(&self, act: impl FnOnce(&mut Vec<Option<u8>>)) -> io::Result<()> {
        let failure = {
            let state = &mut *self.fs.state();
            let due = state.failure.take_if(|(left, _)| *left == 0).map(|(_, error)| error);
            due.or(std::mem::take(&mut state.fails_halfway).then_some(ErrorKind::StorageFull))
        };
        self.change(|state| {
            let modified = state.time();
            let inode = &mut state.now[self.inode];
            if inode.kind != InodeKind::File {
                return Err(ErrorKind::InvalidInput.into());
            }
            let mut data = inode.data.clone();
            act(&mut data);
            if let Some(error) = failure {
                data = space::halfway(&inode.data, &data);
                if data == inode.data {
                    return Err(error.into());
                }
            }
            (inode.data, inode.attributes.modified) = (data, modified);
            inode.xattrs.remove(CAPABILITY);
            Ok(())
        })?;
        failure.map_or(Ok(()), |error| Err(error.into()))
    }

    fn add(&self, name: &[u8], kind: InodeKind, mode: u16, data: &[u8]) -> io::Result<usize> {
        self.change(|state| {
            let number = state.allocate(self.inode, kind, mode);
            state.now[number].data = data.iter().copied().map(Some).collect();
            state.now.attach(self.inode, name, number).map(|()| number)
        })
    }
}

fn grow(data: &mut Vec<Option<u8>>, end: u64) {
    data.resize(data.len().max(end as usize), None);
}

impl FileHandle for SimulatedHandle {
    /// Claims the behaviour of Btrfs, so that a resync which runs out of space gives files up.
    fn keeps_replaced_data(&self) -> bool {
        true
    }

    fn open(&self, path: &[u8], purpose: OpenFor) -> io::Result<Handle> {
        let (number, kind) = self.read(path, |number, inode| (number, inode.kind))?;
        match (purpose, kind) {
            (OpenFor::Status, _) | (OpenFor::Entries, InodeKind::Directory) => {}
            (OpenFor::Entries, _) => return Err(ErrorKind::NotADirectory.into()),
            (_, InodeKind::Symlink | InodeKind::Socket) => return Err(ErrorKind::NotFound.into()),
            (OpenFor::Writing, InodeKind::Directory) => return Err(ErrorKind::IsADirectory.into()),
            _ => {}
        }
        Ok(self.fs.handle(number))
    }

    fn open_parent(&self) -> io::Result<Handle> {
        Ok(self.fs.handle(self.read(ITSELF, |_, inode| inode.parent)?))
    }

    fn entries(&self) -> io::Result<Vec<(Vec<u8>, InodeKind)>> {
        let inodes = &self.fs.state().now;
        let entries = inodes[self.inode].entries.iter();
        Ok(entries.map(|(name, number)| (name.clone(), inodes[*number].kind)).collect())
    }

    fn create(&self, name: &[u8], mode: u16) -> io::Result<Handle> {
        Ok(self.fs.handle(self.add(name, InodeKind::File, mode, &[])?))
    }

    fn create_unnamed(&self) -> io::Result<Handle> {
        let made = self.change(|state| Ok(state.allocate(self.inode, InodeKind::File, 0o600)))?;
        Ok(self.fs.handle(made))
    }

    fn make(&self, name: &[u8], entry: NewEntry<'_>) -> io::Result<()> {
        match entry {
            NewEntry::Directory => self.add(name, InodeKind::Directory, 0o700, &[]),
            NewEntry::Symlink(target) => self.add(name, InodeKind::Symlink, 0o777, target),
            NewEntry::Node(kind, _) => self.add(name, kind, 0o600, &[]),
        }
        .map(drop)
    }

    fn unlink(&self, name: &[u8]) -> io::Result<()> {
        self.change(|state| state.now.remove(self.inode, name, false))
    }

    fn remove_directory(&self, name: &[u8]) -> io::Result<()> {
        self.change(|state| state.now.remove(self.inode, name, true))
    }

    fn rename(&self, name: &[u8], to: EntryOf<'_>, mode: RenameMode) -> io::Result<()> {
        self.change(|state| state.now.rename((self.inode, name), (own(to.0).inode, to.1), mode))
    }

    fn link(&self, name: &[u8], to: EntryOf<'_>) -> io::Result<()> {
        self.change(|state| {
            let number = state.now.walk(self.inode, name)?;
            let (kind, is_dead) = (state.now[number].kind, state.now[number].is_dead());
            state.now.attach(own(to.0).inode, to.1, number)?;
            match kind {
                InodeKind::Directory => Err(ErrorKind::PermissionDenied.into()),
                _ if is_dead => Err(ErrorKind::NotFound.into()),
                _ => Ok(()),
            }
        })
    }

    fn status(&self, name: &[u8]) -> io::Result<InodeStatus> {
        self.read(name, |number, inode| InodeStatus {
            kind: inode.kind,
            identity: FileIdentity { device: 1, inode: number as u64, birth_ns: inode.birth },
            links: inode.links,
            size: inode.data.len() as u64,
            allocated: inode.data.iter().flatten().count() as u64,
            device_number: 0,
            attributes: inode.attributes,
            accessed: inode.attributes.modified,
        })
    }

    fn read_link(&self, name: &[u8]) -> io::Result<Vec<u8>> {
        let target = |_, inode: &Inode| {
            (inode.kind == InodeKind::Symlink)
                .then(|| inode.data.iter().flatten().copied().collect())
        };
        Ok(self.read(name, target)?.ok_or(ErrorKind::InvalidInput)?)
    }

    fn set_owner(&self, name: &[u8], uid: Option<u32>, gid: Option<u32>) -> io::Result<()> {
        self.change_entry(name, |Inode { attributes, xattrs, kind, .. }| {
            if *kind != InodeKind::Directory {
                attributes.mode = without_set_id(attributes.mode);
                xattrs.remove(CAPABILITY);
            }
            attributes.uid = uid.unwrap_or(attributes.uid);
            attributes.gid = gid.unwrap_or(attributes.gid);
        })
    }

    fn set_mode(&self, name: &[u8], mode: u16) -> io::Result<()> {
        self.change_entry(name, |inode| {
            if inode.kind != InodeKind::Symlink {
                inode.attributes.mode = mode;
            }
        })
    }

    fn set_times(&self, name: &[u8], _: Option<FileTime>, to: Option<FileTime>) -> io::Result<()> {
        self.change_entry(name, |Inode { attributes, .. }| {
            attributes.modified = to.unwrap_or(attributes.modified);
        })
    }

    fn xattrs(&self, name: &[u8]) -> io::Result<Xattrs> {
        self.read(name, |_, inode| {
            let mut xattrs = inode.xattrs.clone();
            if let Some(list) = xattrs.get_mut(ACCESS_ACL) {
                list.extend((inode.attributes.mode & PERMISSIONS).to_le_bytes());
            }
            xattrs.into_iter().collect()
        })
    }

    fn set_xattr(&self, name: &[u8], key: &[u8], value: &[u8]) -> io::Result<()> {
        self.change_entry(name, |inode| {
            let mut value = value;
            if let (ACCESS_ACL, Some((list, mode))) = (key, value.split_last_chunk()) {
                let others = inode.attributes.mode & !PERMISSIONS;
                (value, inode.attributes.mode) = (list, others | u16::from_le_bytes(*mode));
            }
            inode.xattrs.insert(key.to_vec(), value.to_vec());
        })
    }

    fn remove_xattr(&self, name: &[u8], key: &[u8]) -> io::Result<()> {
        self.change_entry(name, |inode| drop(inode.xattrs.remove(key)))
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read(ITSELF, |_, inode| {
            let bytes = inode.data.iter().skip(offset as usize);
            buffer.iter_mut().zip(bytes).map(|(to, byte)| *to = byte.unwrap_or(0)).count()
        })
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.change_data(|data| {
            for (byte, at) in bytes.iter().zip(offset..) {
                grow(data, at + 1);
                data[at as usize] = Some(*byte);
            }
        })
    }

    fn set_len(&self, size: u64) -> io::Result<()> {
        self.change_data(|data| data.resize(size as usize, None))
    }

    fn allocate(&self, mode: AllocateMode, range: Range<u64>) -> io::Result<()> {
        self.change_data(|data| {
            if matches!(mode, AllocateMode::Reserve | AllocateMode::ZeroRange) {
                grow(data, range.end);
            }
            if !matches!(mode, AllocateMode::Reserve | AllocateMode::ReserveKeepSize) {
                let bytes = data.iter_mut().take(range.end as usize).skip(range.start as usize);
                bytes.for_each(|byte| *byte = None);
            }
        })
    }

    fn copy_range(&self, from: &dyn FileHandle, range: Range<u64>, offset: u64) -> io::Result<()> {
        let mut bytes = vec![0; (range.end - range.start) as usize];
        if from.read_at(&mut bytes, range.start)? < bytes.len() {
            return Err(ErrorKind::UnexpectedEof.into());
        }
        self.write_at(&bytes, offset)
    }

    fn next_data(&self, offset: u64) -> io::Result<Option<u64>> {
        self.read(ITSELF, |_, inode| {
            (offset..inode.data.len() as u64).find(|at| inode.data[*at as usize].is_some())
        })
    }

    fn next_hole(&self, offset: u64) -> io::Result<u64> {
        self.read(ITSELF, |_, inode| {
            let is_hole = |at: &u64| inode.data.get(*at as usize).is_none_or(Option::is_none);
            (offset..).find(is_hole).unwrap_or(offset)
        })
    }

    fn sync_file_system(&self) -> io::Result<()> {
        self.fs.sync_all();
        Ok(())
    }

    /// As on ext4, a sync commits all names and attributes, but only the data of this file.
    fn sync(&self) -> io::Result<()> {
        let state = &mut *self.fs.state();
        if state.syncs_fail {
            return Err(ErrorKind::StorageFull.into());
        }
        state.synced.note(&state.now, self.inode);
        if let Some(durable) = state.unsynced.first() {
            state.unsynced = vec![state.now.with_data_of(durable, self.inode)];
        }
        Ok(())
    }
}
