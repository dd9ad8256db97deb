//! The simulated application and its front end. The front end converts the application's calls into
//! replicated operations, as the FUSE layer does on a server.
//!
//! A file can have several names. Like the kernel, the front end knows a name only after the
//! application has used it.

use std::{collections::BTreeMap, io, ops::Range};

use havre_core::replication::record::{
    AccessRights, AllocateMode, AttributeTarget, FileId, FileTime, Location, NodeKind, RenameMode,
    ReplicatedChange,
};
use havre_replication::{
    files::{
        directories::ReplicatedDirectories,
        operation::{ApplicationFiles, FileOperation, FileReference, UnlinkedFile},
    },
    fs::{ACCESS_ACL, DEFAULT_ACL, Handle, ITSELF, InodeKind, InodeStatus, NewEntry, OpenFor},
};

use super::{
    fs::{CAPABILITY, SimulatedFileSystem, without_set_id},
    script::{FileStep, OPEN, PairAction, PathAction},
};

/// An open directory and a name in it.
type Name = (Handle, Vec<u8>);

#[derive(Debug)]
struct KnownFile {
    handle: Handle,
    /// The known names of the file, with the most recently used name last.
    names: Vec<Name>,
}

#[derive(Debug)]
pub(super) struct SimulatedApplication {
    fs: SimulatedFileSystem,
    places: ReplicatedDirectories,
    /// The files that the application has accessed. `ids` finds a file's ID from its birth time.
    files: BTreeMap<FileId, KnownFile>,
    ids: BTreeMap<u64, FileId>,
    last_id: u64,
    open: Option<FileId>,
    /// A counter that makes each written value differ from the previous values.
    count: u8,
}

/// An application call that has been converted into an operation but not yet applied.
#[derive(Debug)]
pub(super) struct PreparedCall {
    pub(super) changes: Vec<ReplicatedChange>,
    pub(super) payload: Vec<u8>,
    pub(super) range: Option<Range<u64>>,
    /// The file or other directory entry that the call changes or links.
    subject: Option<FileId>,
    file: Option<FileReference>,
    last_name_of: Option<FileId>,
    unlinked: Option<UnlinkedFile>,
}

impl PreparedCall {
    pub(super) fn operation(&self) -> FileOperation<'_> {
        FileOperation {
            root: 0,
            changes: &self.changes,
            file: self.file.as_ref(),
            range: self.range.as_ref(),
            last_name_of: self.last_name_of,
            unlinked: self.unlinked.as_ref(),
        }
    }
}

impl ApplicationFiles for SimulatedApplication {
    fn location(&self, id: FileId) -> Option<Location> {
        self.place_besides(id, None)
    }

    fn links(&mut self, id: FileId) -> u32 {
        self.status(id).map_or(0, |status| status.links)
    }
}

impl SimulatedApplication {
    pub(super) fn new(fs: SimulatedFileSystem, places: ReplicatedDirectories, count: u8) -> Self {
        let (files, ids) = (BTreeMap::new(), BTreeMap::new());
        Self { fs, places, files, ids, last_id: 0, open: None, count }
    }

    fn status(&self, id: FileId) -> Option<InodeStatus> {
        self.files.get(&id)?.handle.status(ITSELF).ok()
    }

    fn place_of(&self, (dir, name): &Name) -> Option<Location> {
        Some(Location::new(0, self.fs.path_of(&**dir)?).join(name))
    }

    fn place_besides(&self, id: FileId, besides: Option<&Location>) -> Option<Location> {
        let places = self.files.get(&id)?.names.iter().filter_map(|name| self.place_of(name));
        let others = places.filter(|place| Some(place) != besides);
        others.max_by_key(|place| !self.places.excludes_as(place, || false))
    }

    fn name(&self, place: &Location) -> io::Result<Name> {
        let (parent, name) = place.split().ok_or(io::ErrorKind::InvalidInput)?;
        Ok((self.places.open(&parent, OpenFor::Entries)?, name.to_vec()))
    }

    fn new_id(&mut self) -> FileId {
        self.last_id += 1;
        FileId(self.last_id)
    }

    /// Looks up a path, and remembers it as a name of the file.
    fn look_up(&mut self, place: &Location) -> Option<FileId> {
        if place.path == OPEN.as_bytes() {
            return self.open;
        }
        let handle = self.places.open(place, OpenFor::Status).ok()?;
        let (birth, fresh) = (handle.status(ITSELF).ok()?.identity.birth_ns, self.new_id());
        let id = *self.ids.entry(birth).or_insert(fresh);
        self.forget(place);
        let name = self.name(place).ok()?;
        self.files.entry(id).or_insert(KnownFile { handle, names: Vec::new() }).names.push(name);
        Some(id)
    }

    fn forget(&mut self, place: &Location) {
        let mut files = std::mem::take(&mut self.files);
        for file in files.values_mut() {
            file.names.retain(|name| self.place_of(name).as_ref() != Some(place));
        }
        self.files = files;
    }

    /// Closes the files that have no name and are not open, so that their inodes can be reused.
    /// Returns their IDs.
    pub(super) fn close_unused(&mut self) -> Vec<FileId> {
        let is_unused =
            |id: &FileId, file: &mut KnownFile| file.names.is_empty() && Some(*id) != self.open;
        let closed: Vec<FileId> = self.files.extract_if(.., is_unused).map(|(id, _)| id).collect();
        self.ids.retain(|_, id| !closed.contains(id));
        closed
    }

    /// Returns the number of files that are in use although they have no replicated name.
    pub(super) fn nameless_files(&self) -> usize {
        let is_nameless =
            |id: &&FileId| self.location(**id).is_none_or(|it| self.places.excludes(&it));
        self.files.keys().filter(is_nameless).count()
    }

    fn target(&self, id: FileId) -> AttributeTarget {
        self.location(id).map_or(AttributeTarget::Id(id), AttributeTarget::Path)
    }

    /// Converts a step into an operation. Returns `None` if the kernel would refuse the call, or if
    /// the call would change nothing.
    pub(super) fn prepare(&mut self, step: &FileStep) -> Option<PreparedCall> {
        self.count = self.count % u8::MAX + 1;
        let at = |path: &String| Location::new(0, path.as_bytes());
        let (change, subject) = match step {
            FileStep::On(action, path) => self.change_of(*action, at(path))?,
            FileStep::Between(action, from, to) => self.move_of(*action, at(from), at(to))?,
            _ => return None,
        };
        let regular = |id: &FileId| self.status(*id).is_some_and(|it| it.kind == InodeKind::File);
        let file = subject.filter(regular).and_then(|id| {
            let inode = self.status(id)?.identity.inode;
            Some(FileReference { id, inode, location: self.location(id) })
        });
        let (range, payload) = match change {
            ReplicatedChange::Write { offset, .. } => (Some(offset..offset + 1), vec![self.count]),
            ReplicatedChange::Truncate { size, .. } => (Some(size..u64::MAX), Vec::new()),
            ReplicatedChange::Allocate { offset, len, .. } => {
                (Some(offset..offset + len), Vec::new())
            }
            _ => (None, Vec::new()),
        };
        let (last_name_of, unlinked) = match &change {
            ReplicatedChange::Unlink { location }
            | ReplicatedChange::Rename { to: location, mode: RenameMode::Replace, .. } => {
                self.loses_name(location).unzip()
            }
            _ => (None, None),
        };
        let (changes, last_name_of) = (vec![change], last_name_of.flatten());
        Some(PreparedCall { changes, payload, range, subject, file, last_name_of, unlinked })
    }

    fn loses_name(&mut self, place: &Location) -> Option<(Option<FileId>, UnlinkedFile)> {
        let id = self.look_up(place)?;
        let status = self.status(id).filter(|status| status.kind == InodeKind::File)?;
        let other = self.place_besides(id, Some(place));
        let last = other.is_none().then_some(id);
        Some((last, UnlinkedFile { size: status.size, stays: status.links > 1, other }))
    }

    fn change_of(
        &mut self,
        action: PathAction,
        location: Location,
    ) -> Option<(ReplicatedChange, Option<FileId>)> {
        use ReplicatedChange as Change;
        let is_open = location.path == OPEN.as_bytes();
        let Some(id) = self.look_up(&location) else {
            self.name(&location).ok().filter(|_| !is_open)?;
            return Some((self.creation(action, location)?, None));
        };
        let (kind, target) = (self.status(id)?.kind, self.target(id));
        let change = match (action, kind) {
            (PathAction::Remove, _) if is_open => return None,
            (PathAction::Remove, InodeKind::Directory) => {
                return Some((Change::RemoveDirectory { location }, None));
            }
            (PathAction::Remove, _) => return Some((Change::Unlink { location }, None)),
            (PathAction::Write(offset), InodeKind::File) => Change::Write { id, offset, len: 1 },
            (PathAction::Truncate(size), InodeKind::File) => Change::Truncate { id, size },
            (PathAction::Chown, _) => {
                Change::SetOwner { target, uid: Some(self.count.into()), gid: None }
            }
            (PathAction::Acl, _) => {
                let (name, value) = match kind {
                    InodeKind::File => (ACCESS_ACL, vec![self.count, 0o260, 1]),
                    InodeKind::Directory => (DEFAULT_ACL, vec![self.count]),
                    _ => (&b"trusted.x"[..], vec![self.count]),
                };
                Change::SetXattr { target, name: name.to_vec(), value }
            }
            (PathAction::RemoveAcl, InodeKind::File | InodeKind::Directory) => {
                let name = if kind == InodeKind::File { ACCESS_ACL } else { DEFAULT_ACL };
                Change::RemoveXattr { target, name: name.to_vec() }
            }
            (PathAction::Chmod, _) if kind != InodeKind::Symlink => {
                Change::SetMode { target, mode: 0o700 | u16::from(self.count % 0o100) }
            }
            (PathAction::Capability, InodeKind::File) => {
                Change::SetXattr { target, name: CAPABILITY.to_vec(), value: vec![self.count] }
            }
            (PathAction::SetId, InodeKind::File) => Change::SetMode { target, mode: 0o6750 },
            (PathAction::Punch, InodeKind::File) => {
                Change::Allocate { id, mode: AllocateMode::PunchHole, offset: 3, len: 6 }
            }
            (PathAction::Zero, InodeKind::File) => {
                Change::Allocate { id, mode: AllocateMode::ZeroRange, offset: 7, len: 10 }
            }
            (PathAction::Open, InodeKind::File) if !is_open => {
                self.open = Some(id);
                Change::Sync { target: Some(target) }
            }
            _ => return None,
        };
        Some((change, Some(id)))
    }

    /// Returns the change that `action` makes at a path that does not exist yet.
    fn creation(&mut self, action: PathAction, location: Location) -> Option<ReplicatedChange> {
        use ReplicatedChange as Change;
        let access = |mode| AccessRights { mode, uid: 0, gid: 0 };
        let change = match action {
            PathAction::Create => {
                Change::Create { location, id: self.new_id(), access: access(0o644) }
            }
            PathAction::Mkdir => Change::MakeDirectory { location, access: access(0o700) },
            PathAction::Mkfifo => {
                Change::MakeNode { location, kind: NodeKind::Fifo, access: access(0o600) }
            }
            PathAction::Tmpfile => Change::Temporary {
                directory: location.split()?.0,
                id: self.new_id(),
                access: access(0o600),
            },
            PathAction::Symlink => {
                Change::Symlink { location, target: vec![b'a' + self.count % 26], uid: 0, gid: 0 }
            }
            _ => return None,
        };
        Some(change)
    }

    fn move_of(
        &mut self,
        action: PairAction,
        from: Location,
        to: Location,
    ) -> Option<(ReplicatedChange, Option<FileId>)> {
        let is_open = |place: &Location| place.path == OPEN.as_bytes();
        self.name(&to).ok().filter(|_| !is_open(&to))?;
        let (moved, there) = (self.look_up(&from)?, self.look_up(&to));
        let rename = |mode| {
            Some((ReplicatedChange::Rename { from: from.clone(), to: to.clone(), mode }, None))
        };
        match action {
            PairAction::Link if there.is_none() => {
                // The file system itself refuses to link a file that has lost its last name.
                self.status(moved).filter(|it| it.kind != InodeKind::Directory)?;
                let change = match self.location(moved) {
                    Some(from) => ReplicatedChange::Link { from, to },
                    None => ReplicatedChange::LinkOpen { id: moved, location: to },
                };
                Some((change, Some(moved)))
            }
            _ if is_open(&from) || there == Some(moved) => None,
            PairAction::Rename => rename(RenameMode::Replace),
            PairAction::Exchange if there.is_some() => rename(RenameMode::Exchange),
            PairAction::Exchange | PairAction::Link => None,
        }
    }

    /// Applies a call to the file system. If the call changed a file's modification time, returns
    /// the file and the new time.
    pub(super) fn apply(&mut self, call: &PreparedCall) -> io::Result<Option<(FileId, FileTime)>> {
        use ReplicatedChange as Change;
        let subject = call.subject.and_then(|id| self.files.get(&id)).map(|it| it.handle.clone());
        let subject = subject.ok_or(io::ErrorKind::NotFound);
        let mut touched = None;
        match &call.changes[0] {
            Change::Write { id, offset, .. } => {
                subject?.write_at(&call.payload, *offset)?;
                touched = Some(*id);
            }
            Change::Truncate { id, size } => {
                subject?.set_len(*size)?;
                touched = Some(*id);
            }
            Change::Allocate { id, mode, offset, len } => {
                subject?.allocate(*mode, *offset..offset + len)?;
                touched = Some(*id);
            }
            Change::SetMode { mode, .. } => subject?.set_mode(ITSELF, *mode)?,
            Change::RemoveXattr { name, .. } => subject?.remove_xattr(ITSELF, name)?,
            Change::Temporary { directory, id, .. } => {
                let handle = self.places.open(directory, OpenFor::Entries)?.create_unnamed()?;
                self.ids.insert(handle.status(ITSELF)?.identity.birth_ns, *id);
                self.files.insert(*id, KnownFile { handle, names: Vec::new() });
                (self.open, touched) = (Some(*id), Some(*id));
            }
            Change::SetOwner { uid, gid, .. } => subject?.set_owner(ITSELF, *uid, *gid)?,
            Change::SetXattr { name, value, .. } => subject?.set_xattr(ITSELF, name, value)?,
            Change::Create { location, id, access } => {
                let (dir, name) = self.name(location)?;
                let birth = dir.create(&name, access.mode)?.status(ITSELF)?.identity.birth_ns;
                self.ids.insert(birth, *id);
                touched = self.look_up(location);
            }
            Change::Link { to, .. } | Change::LinkOpen { location: to, .. } => {
                let (dir, name) = self.name(to)?;
                subject?.link(ITSELF, (&*dir, &name))?;
                self.look_up(to);
            }
            change => self.apply_to_names(change)?,
        }
        Ok(touched.and_then(|id| Some((id, self.status(id)?.attributes.modified))))
    }

    /// Clears the set-id bits after a change of content, as FUSE does for an unprivileged user.
    pub(super) fn clear_set_id(&self, call: &mut PreparedCall) {
        let Some(id) = call.subject.filter(|_| call.range.is_some()) else { return };
        let old = self.status(id).map_or(0, |it| it.attributes.mode);
        let mode = without_set_id(old);
        if mode != old && self.files[&id].handle.set_mode(ITSELF, mode).is_ok() {
            call.changes.push(ReplicatedChange::SetMode { target: self.target(id), mode });
        }
    }

    fn apply_to_names(&mut self, change: &ReplicatedChange) -> io::Result<()> {
        use ReplicatedChange as Change;
        let [Some(place), other] = change.locations() else { return Ok(()) };
        let (dir, name) = self.name(place)?;
        match change {
            Change::MakeDirectory { .. } => dir.make(&name, NewEntry::Directory)?,
            Change::Symlink { target, .. } => dir.make(&name, NewEntry::Symlink(target))?,
            Change::MakeNode { .. } => dir.make(&name, NewEntry::Node(InodeKind::Fifo, 0))?,
            Change::Unlink { .. } => dir.unlink(&name)?,
            Change::RemoveDirectory { .. } => dir.remove_directory(&name)?,
            Change::Rename { to, mode, .. } => {
                let (to_dir, to_name) = self.name(to)?;
                dir.rename(&name, (&*to_dir, &to_name), *mode)?;
            }
            _ => return Ok(()),
        }
        for place in [place].into_iter().chain(other) {
            self.forget(place);
            self.look_up(place);
        }
        Ok(())
    }
}
