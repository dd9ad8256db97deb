//! Applies [`ReplicatedChange`]s to the secondary's backing directories, strictly in the order in
//! which they arrive.
//!
//! A change may be applied twice. This file follows the rules for repeated changes in
//! `havre_core::replication::record`. If the directory of a change does not exist, the copies have
//! diverged, so the change fails.

use std::{
    collections::{HashMap, HashSet},
    fmt,
    io::{self, ErrorKind},
    sync::Arc,
};

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        item::DirtyItem,
        record::{
            AccessRights, AttributeTarget, FileId, Location, NodeKind, RenameMode, ReplicatedChange,
        },
    },
};

use super::{
    bindings::root_of,
    directories::ReplicatedDirectories,
    dirty_set::{DirtySet, OwnDirtyRegion},
    removal,
};
use crate::{
    ReplicationError,
    frozen::{
        changes::{ChangedEntry, FrozenChanges},
        tracking::OpenNames,
    },
    fs::{EntryOf, FileHandle, Handle, ITSELF, InodeKind, NewEntry, OpenFor, found},
};

mod attributes;

/// A change that the operating system refused. The earlier changes remain applied.
#[derive(Debug)]
pub struct ApplyError {
    what: String,
    /// The error from the operating system.
    pub source: io::Error,
}

impl fmt::Display for ApplyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.what, self.source)
    }
}

impl std::error::Error for ApplyError {}

/// Applies changes, and holds the files that the source has bound. A *bound* file is an open file
/// that later changes refer to by its [`FileId`].
#[derive(Debug)]
pub struct ChangeApplier {
    places: ReplicatedDirectories,
    files: HashMap<FileId, Handle>,
    /// The *stashed* files. These are bound files without a name, which were moved to a holding
    /// folder (the stash) and closed to save file descriptors. The value is the number of the
    /// file's replicated directory.
    stashed: HashMap<FileId, u8>,
    names: OpenNames,
    /// The bound files that are open only for reading, because a program was running from them.
    running: HashSet<FileId>,
    open_max: usize,
    leftovers: Vec<Location>,
}

impl ChangeApplier {
    /// Creates an applier with no bound files. If more than `open_max` bound files are open, the
    /// applier stashes those that have no name. The source can therefore bind any number of
    /// nameless files without exhausting this node's file descriptors.
    pub fn new(places: ReplicatedDirectories, open_max: usize) -> Self {
        places.roots().for_each(|root| root.drop_stashed(None));
        Self {
            places,
            files: HashMap::new(),
            stashed: HashMap::new(),
            names: OpenNames::default(),
            running: HashSet::new(),
            open_max,
            leftovers: Vec::new(),
        }
    }

    /// Drops every binding. It is called when a new connection begins.
    pub fn unbind_all(&mut self) {
        self.files.clear();
        self.running.clear();
        self.names = OpenNames::default();
        if !std::mem::take(&mut self.stashed).is_empty() {
            self.places.roots().for_each(|root| root.drop_stashed(None));
        }
    }

    pub fn places(&mut self) -> &mut ReplicatedDirectories {
        &mut self.places
    }

    /// Returns the file that is bound to `id`, or `None` if no file is bound. A file that could not
    /// be bound has no replicated name, so changes to it are ignored.
    pub fn file(&self, id: FileId) -> io::Result<Option<Handle>> {
        if let Some(file) = self.files.get(&id) {
            return Ok(Some(Arc::clone(file)));
        }
        let stashed = |root: &u8| self.places.root(*root)?.open_stashed(id.0);
        self.stashed.get(&id).map(stashed).transpose()
    }

    /// Marks leftover directories as dirty. These are the directories that could not be removed
    /// because they hold excluded files. If this node becomes primary, it must send them to its
    /// secondary.
    pub fn mark_leftovers(&mut self, dirty: &mut DirtySet) -> Result<(), ReplicationError> {
        if self.leftovers.is_empty() {
            return Ok(());
        }
        let trees = self.leftovers.drain(..).map(|directory| DirtyItem::Tree { directory });
        dirty.persist_own(trees, OwnDirtyRegion::Leftover)
    }

    /// Notes for the frozen copy what a change is about to do.
    pub(super) fn note(&self, changes: &mut FrozenChanges, change: &ReplicatedChange) {
        changes.note_operation(&self.places, change, &mut |id| {
            let Some(file) = self.file(id)? else { return Ok(None) };
            let is_replicated = |name: &&Location| !self.places.excludes_as(name, || false);
            if let Some(name) = self.names.of(id).filter(is_replicated) {
                return Ok(Some(ChangedEntry::Named(name.clone())));
            }
            let status = file.status(ITSELF)?;
            let entry = ChangedEntry::Inode { root: root_of(id), inode: status.identity.inode };
            Ok((status.links > 0).then_some(entry))
        });
    }

    /// Applies one change. If the change is a write, `payload` holds its data.
    pub fn apply(&mut self, change: &ReplicatedChange, payload: &[u8]) -> Result<(), ApplyError> {
        let done = self.reopen_running(change).and_then(|()| self.perform(change, payload));
        self.names.follow(change);
        done.map_err(|source| ApplyError { what: describe(change), source })
    }

    /// Returns the path that a change affects, if it is known.
    pub(super) fn place_of(&self, change: &ReplicatedChange) -> Option<Location> {
        let bound = || self.name_of(change.ids().into_iter().flatten().last()?);
        change.locations()[0].cloned().or_else(bound)
    }

    pub fn name_of(&self, id: FileId) -> Option<Location> {
        self.names.of(id).cloned()
    }

    pub(super) fn is_running(&self, id: FileId) -> bool {
        self.running.contains(&id)
    }

    /// Opens a program for writing before its content changes. If it is still running, this fails,
    /// and the resync that follows replaces the file.
    fn reopen_running(&mut self, change: &ReplicatedChange) -> io::Result<()> {
        use ReplicatedChange::{Allocate, CopyRange, Truncate, Write};
        let (Write { id, .. }
        | Truncate { id, .. }
        | Allocate { id, .. }
        | CopyRange { to: id, .. }) = *change
        else {
            return Ok(());
        };
        if !self.is_running(id) {
            return Ok(());
        }
        let name = self.name_of(id).ok_or(ErrorKind::ExecutableFileBusy)?;
        self.bind(id, self.places.open(&name, OpenFor::Writing)?, name.root)
    }

    fn perform(&mut self, change: &ReplicatedChange, payload: &[u8]) -> io::Result<()> {
        if self.leaves_alone(change) {
            return Ok(());
        }
        match change {
            ReplicatedChange::Open { id, location } => self.open(*id, location),
            ReplicatedChange::Close { id } => {
                self.unbind(*id);
                Ok(())
            }
            ReplicatedChange::Write { id, offset, .. } => {
                self.with_file(*id, |file| file.write_at(payload, *offset))
            }
            ReplicatedChange::Truncate { id, size } => {
                self.with_file(*id, |file| file.set_len(*size))
            }
            ReplicatedChange::Allocate { id, mode, offset, len } => {
                self.with_file(*id, |file| file.allocate(*mode, *offset..offset + len))
            }
            ReplicatedChange::CopyRange { from, from_offset, to, to_offset, len } => {
                let Some(from) = self.file(*from)? else { return Ok(()) };
                let range = *from_offset..from_offset + len;
                self.with_file(*to, |to| to.copy_range(&*from, range, *to_offset))
            }
            ReplicatedChange::Create { location, id, access } => {
                self.create(location, *id, *access)
            }
            ReplicatedChange::Temporary { directory, id, access } => {
                let file = self.places.directory(directory)?.create_unnamed()?;
                set_access(&*file, *access)?;
                self.bind(*id, file, directory.root)
            }
            ReplicatedChange::LinkOpen { id, location } => self.link_open(*id, location),
            ReplicatedChange::MakeDirectory { location, access } => {
                self.make(location, NewEntry::Directory, *access)
            }
            ReplicatedChange::MakeNode { location, kind, access } => {
                self.make(location, node(*kind), *access)
            }
            ReplicatedChange::Symlink { location, target, uid, gid } => {
                let access = AccessRights { mode: 0o777, uid: *uid, gid: *gid };
                self.make(location, NewEntry::Symlink(target), access)
            }
            ReplicatedChange::Unlink { location } => {
                let (dir, name) = self.places.parent(location)?;
                unless_missing(dir.unlink(name))
            }
            ReplicatedChange::RemoveDirectory { location } => {
                let stays = !self.remove(location)?;
                self.leftovers.extend(stays.then(|| location.clone()));
                Ok(())
            }
            ReplicatedChange::Rename { from, to, mode } => self.rename(from, to, *mode),
            ReplicatedChange::Link { from, to } => self.link(from, to),
            ReplicatedChange::SetMode { target, .. }
            | ReplicatedChange::SetOwner { target, .. }
            | ReplicatedChange::SetTimes { target, .. }
            | ReplicatedChange::SetXattr { target, .. }
            | ReplicatedChange::RemoveXattr { target, .. } => match target {
                AttributeTarget::Id(id) => {
                    self.with_file(*id, |file| attributes::set((file, ITSELF), change))
                }
                AttributeTarget::Path(place) => {
                    let (dir, name) = self.places.entry(place)?;
                    attributes::set((&*dir, name), change)
                }
            },
            ReplicatedChange::Sync { .. } => Ok(()),
        }
    }

    /// Returns whether a change affects an excluded path and must be ignored. The source does not
    /// filter out such changes.
    fn leaves_alone(&self, change: &ReplicatedChange) -> bool {
        let places = &self.places;
        let is_directory = |place: &Location| match change {
            ReplicatedChange::MakeDirectory { .. }
            | ReplicatedChange::RemoveDirectory { .. }
            | ReplicatedChange::Temporary { .. } => true,
            ReplicatedChange::Rename { from, .. } => places.is_directory(from) == Some(true),
            ReplicatedChange::Open { .. }
            | ReplicatedChange::Create { .. }
            | ReplicatedChange::LinkOpen { .. }
            | ReplicatedChange::MakeNode { .. }
            | ReplicatedChange::Symlink { .. }
            | ReplicatedChange::Unlink { .. }
            | ReplicatedChange::Link { .. } => false,
            _ => places.is_directory(place) == Some(true),
        };
        let mut named = change.locations().into_iter().flatten();
        named.any(|place| places.excludes_as(place, || is_directory(place)))
    }

    /// Binds `id` to a file in the replicated directory with the number `root`.
    fn bind(&mut self, id: FileId, file: Handle, root: u8) -> io::Result<()> {
        self.unbind(id);
        self.files.insert(id, file);
        if self.files.len() > self.open_max {
            self.stash_unnamed(root)?;
        }
        Ok(())
    }

    fn unbind(&mut self, id: FileId) {
        self.files.remove(&id);
        self.running.remove(&id);
        if let Some(root) = self.stashed.remove(&id)
            && let Ok(root) = self.places.root(root)
        {
            root.drop_stashed(Some(id.0));
        }
    }

    /// Closes the nameless bound files of one replicated directory. A file that can still be given
    /// a name is moved to the stash. The other files are dropped, because they can never become
    /// visible again.
    fn stash_unnamed(&mut self, root: u8) -> io::Result<()> {
        let top = self.places.root(root)?;
        let device = top.status(ITSELF)?.identity.device;
        for (id, file) in std::mem::take(&mut self.files) {
            let status = file.status(ITSELF)?;
            if status.links > 0 || status.identity.device != device {
                self.files.insert(id, file);
                continue;
            }
            match top.stash(&*file, id.0) {
                Ok(()) => drop(self.stashed.insert(id, root)),
                Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                    self.files.insert(id, file);
                }
                failed => unless_missing(failed)?,
            }
        }
        Ok(())
    }

    fn with_file(
        &self,
        id: FileId,
        act: impl FnOnce(&dyn FileHandle) -> io::Result<()>,
    ) -> io::Result<()> {
        self.file(id)?.map_or(Ok(()), |file| act(&*file))
    }

    fn open(&mut self, id: FileId, location: &Location) -> io::Result<()> {
        self.unbind(id);
        match regular(self.places.open(location, OpenFor::Writing)) {
            // A file is also bound before it is deleted or replaced, which needs no writing.
            Err(error) if error.kind() == ErrorKind::ExecutableFileBusy => {
                self.bind(id, self.places.open(location, OpenFor::Reading)?, location.root)?;
                self.running.insert(id);
                Ok(())
            }
            file => file?.map_or(Ok(()), |file| self.bind(id, file, location.root)),
        }
    }

    fn create(&mut self, location: &Location, id: FileId, access: AccessRights) -> io::Result<()> {
        let (dir, name) = self.places.parent(location)?;
        let file = match dir.create(name, access.mode & 0o777) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                match regular(dir.open(name, OpenFor::Writing)) {
                    Ok(Some(file)) => file,
                    _ => {
                        self.clear_name(location)?;
                        dir.create(name, access.mode & 0o777)?
                    }
                }
            }
            made => made?,
        };
        set_access(&*file, access)?;
        self.bind(id, file, location.root)
    }

    /// Creates an entry that has no content (a directory, a symbolic link or a node). If an equal
    /// entry already exists, it is reused.
    fn make(
        &mut self,
        location: &Location,
        entry: NewEntry<'_>,
        access: AccessRights,
    ) -> io::Result<()> {
        let (dir, name) = self.places.parent(location)?;
        if let Err(error) = dir.make(name, entry) {
            if error.kind() != ErrorKind::AlreadyExists {
                return Err(error);
            }
            match (entry, dir.status(name)?.kind) {
                // The directory may have survived an earlier removal because it holds excluded
                // files.
                (NewEntry::Directory, InodeKind::Directory) => attributes::renew((&*dir, name))?,
                (NewEntry::Symlink(target), InodeKind::Symlink)
                    if dir.read_link(name)? == target => {}
                (NewEntry::Node(kind, _), there) if kind == there => {}
                _ => {
                    self.clear_name(location)?;
                    dir.make(name, entry)?;
                }
            }
        }
        dir.set_owner(name, Some(access.uid), Some(access.gid))?;
        match entry {
            NewEntry::Symlink(_) => Ok(()),
            NewEntry::Directory | NewEntry::Node(..) => dir.set_mode(name, access.mode),
        }
    }

    /// Removes an entry, except for the excluded files in it. Returns whether the entry is gone.
    fn remove(&mut self, location: &Location) -> io::Result<bool> {
        let (dir, name) = self.places.parent(location)?;
        self.places.forget_parents();
        removal::remove(&self.places, &*dir, name, location)
    }

    /// Removes the entry at `location`, so that another entry can take its name.
    fn clear_name(&mut self, location: &Location) -> io::Result<()> {
        if self.remove(location)? { Ok(()) } else { Err(ErrorKind::DirectoryNotEmpty.into()) }
    }

    fn rename(&mut self, from: &Location, to: &Location, mode: RenameMode) -> io::Result<()> {
        use ErrorKind::{DirectoryNotEmpty, IsADirectory, NotADirectory};
        let (from_dir, from_name) = self.places.parent(from)?;
        let (to_dir, to_name) = self.places.parent(to)?;
        // `NoReplace` means that the new name was free on the source. Any entry with that name here
        // is stale, so replace it.
        let mode = if mode == RenameMode::NoReplace { RenameMode::Replace } else { mode };
        let rename = || from_dir.rename(from_name, (&*to_dir, to_name), mode);
        let done = match rename() {
            Err(error)
                if [DirectoryNotEmpty, IsADirectory, NotADirectory].contains(&error.kind()) =>
            {
                self.clear_name(to)?;
                rename()
            }
            other => unless_missing(other),
        };
        if !mutant::active(Mutant::FileRenameKeepsParents) {
            self.places.forget_parents();
        }
        done
    }

    fn link(&mut self, from: &Location, to: &Location) -> io::Result<()> {
        let (dir, name) = self.places.parent(from)?;
        if found(dir.status(name))?.is_none() {
            return Ok(());
        }
        self.give_name((&*dir, name), to)
    }

    fn link_open(&mut self, id: FileId, location: &Location) -> io::Result<()> {
        let Some(file) = self.file(id)? else { return Ok(()) };
        let own = file.status(ITSELF)?.identity;
        if self.places.status(location)?.is_some_and(|there| there.identity == own) {
            // The link already exists. Do not link again, because that first removes the name,
            // which may be the file's last. A file that has lost all its names cannot be linked
            // again.
            return Ok(());
        }
        self.give_name((&*file, ITSELF), location)?;
        if self.stashed.contains_key(&id) && self.files.len() < self.open_max {
            self.unbind(id);
            self.files.insert(id, file);
        }
        Ok(())
    }

    /// Creates a hard link at `location`, and replaces any entry that has that name.
    fn give_name(&mut self, (from, entry): EntryOf<'_>, location: &Location) -> io::Result<()> {
        let (dir, name) = self.places.parent(location)?;
        match from.link(entry, (&*dir, name)) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                self.clear_name(location)?;
                from.link(entry, (&*dir, name))
            }
            other => other,
        }
    }
}

const fn node(kind: NodeKind) -> NewEntry<'static> {
    match kind {
        NodeKind::File => NewEntry::Node(InodeKind::File, 0),
        NodeKind::Fifo => NewEntry::Node(InodeKind::Fifo, 0),
        NodeKind::Socket => NewEntry::Node(InodeKind::Socket, 0),
        NodeKind::CharacterDevice(number) => NewEntry::Node(InodeKind::CharacterDevice, number),
        NodeKind::BlockDevice(number) => NewEntry::Node(InodeKind::BlockDevice, number),
    }
}

/// Returns the opened file, or `None` if the entry is missing or is not a regular file.
fn regular(opened: io::Result<Handle>) -> io::Result<Option<Handle>> {
    let Some(file) = found(opened)? else { return Ok(None) };
    Ok((file.status(ITSELF)?.kind == InodeKind::File).then_some(file))
}

fn unless_missing(done: io::Result<()>) -> io::Result<()> {
    done.or_else(|error| if error.kind() == ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

fn set_access(file: &dyn FileHandle, access: AccessRights) -> io::Result<()> {
    let have = file.status(ITSELF)?.attributes;
    if (have.uid, have.gid) != (access.uid, access.gid) {
        file.set_owner(ITSELF, Some(access.uid), Some(access.gid))?;
    } else if have.mode == access.mode {
        return Ok(());
    }
    file.set_mode(ITSELF, access.mode)
}

/// Describes a change in a few words for an error message.
fn describe(change: &ReplicatedChange) -> String {
    let [first, second] = change.locations();
    let text = format!("{change:?}");
    let verb = text.split([' ', '{', '(']).next().unwrap_or("change").to_owned();
    match (first, second) {
        (Some(one), Some(two)) => format!("{verb} {one} -> {two}"),
        (Some(one), None) => format!("{verb} {one}"),
        _ => text.chars().take(120).collect(),
    }
}
