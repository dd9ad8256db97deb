//! Makes the changed entries of one tree (`to`) equal to those of another tree (`from`).
//!
//! `from` may change meanwhile. Such a change is in the next change set, so an entry that vanishes
//! or is replaced is not an error.
//!
//! Hard links are kept through *anchors*. If a file in `from` has several names, its copy gets one
//! more name in a separate folder. That name is the number of the inode in `from`.

use std::{
    collections::{BTreeMap, HashMap, hash_map::Entry},
    io::{self, ErrorKind},
};

use havre_core::{
    mutant::{self, Mutant},
    replication::record::Location,
};

use super::{
    CopyProgress,
    changes::{EntryChanges, RootChanges},
    content::{ContentCopier, OpenFilePair},
};
use crate::{
    files::{directories::ReplicatedDirectories, links, removal},
    fs::{EntryOf, Handle, ITSELF, InodeKind, InodeStatus, NewEntry, OpenFor, found, set_xattrs},
};

const NAMES_MAX: usize = 16_384;
/// Beyond this number of changed entries, it is quicker to sync the whole file system.
const UNSYNCED_MAX: usize = 500;
/// How many bytes a pass writes between two syncs. Changes are scattered, so they keep the disk
/// busy for longer than whole files do.
const WHOLE_SYNC_BYTES: u64 = 8 << 20;
const CHANGES_SYNC_BYTES: u64 = 1 << 20;

/// Copies one replicated directory. In both trees, that directory has the number 0.
#[derive(Debug)]
pub(super) struct TreeCopier {
    from: ReplicatedDirectories,
    to: ReplicatedDirectories,
    anchors: Handle,
    /// Whether an anchor may have lost all its other names.
    has_loose_anchors: bool,
    has_reflinks: bool,
    /// The changed files of the current pass that are known only by their inode numbers.
    nameless: BTreeMap<u64, EntryChanges>,
    /// The names that searches have found for such files, or `None` if a file has no name.
    names: HashMap<u64, Option<Location>>,
    content: ContentCopier,
    /// The entries of `to` that have changed since the last sync, by inode number, or `None` if
    /// that may be any entry. They stay open, because the kernel may forget the write error of a
    /// closed file.
    unsynced: Option<HashMap<u64, Handle>>,
}

/// An open entry of `from`.
struct Original {
    handle: Handle,
    status: InodeStatus,
}

impl TreeCopier {
    pub(super) fn new(
        (from, to): (ReplicatedDirectories, ReplicatedDirectories),
        anchors: Handle,
        has_reflinks: bool,
    ) -> Self {
        let content = ContentCopier::new(from.geometry().payload_bytes() as usize);
        let (nameless, names, unsynced) = Default::default();
        Self {
            from,
            to,
            anchors,
            has_loose_anchors: true,
            has_reflinks,
            nameless,
            names,
            content,
            unsynced,
        }
    }

    /// Compares everything at and below `top`.
    pub(super) fn copy_all(&mut self, top: &[u8], progress: CopyProgress<'_>) -> io::Result<()> {
        self.begin_pass(1, WHOLE_SYNC_BYTES);
        self.names.clear();
        self.prune(Location::new(0, top), true, progress)?;
        self.copy_tree(Location::new(0, top), progress)
    }

    pub(super) fn copy_changes(
        &mut self,
        changes: RootChanges,
        progress: CopyProgress<'_>,
    ) -> io::Result<()> {
        self.begin_pass(self.content.chunk_bytes() / 2, CHANGES_SYNC_BYTES);
        self.nameless = changes.inodes;
        // Attributes come last, because new entries change the time of their directory.
        let (last, first): (Vec<_>, Vec<_>) =
            changes.named.into_iter().partition(|(_, it)| *it == EntryChanges::Attributes);
        for (path, changes) in &first {
            self.prune(Location::new(0, &path[..]), *changes == EntryChanges::Whole, progress)?;
        }
        for (path, changes) in first.into_iter().chain(last) {
            match changes {
                EntryChanges::Whole => self.copy_tree(Location::new(0, path), progress)?,
                _ => drop(self.copy_entry(&Location::new(0, path), &changes, progress)?),
            }
        }
        self.find_names(progress)?;
        while let Some((inode, changes)) = self.nameless.pop_first() {
            if let Some(place) = self.names.get(&inode).cloned().flatten() {
                self.copy_entry(&place, &changes, progress)?;
            }
        }
        Ok(())
    }

    /// Makes the copy durable. A sync of the whole file system would also write the application's
    /// unsynced data, and its commits would have to wait for that.
    pub(super) fn sync(&mut self) -> io::Result<()> {
        let Some(handles) = self.unsynced.replace(HashMap::new()) else {
            return self.anchors.sync_file_system();
        };
        handles.values().chain([&self.anchors]).try_for_each(|handle| handle.sync())
    }

    fn note_unsynced(&mut self, (directory, name): EntryOf<'_>, kind: InodeKind) -> io::Result<()> {
        // Entries of other kinds cannot be opened for a sync.
        self.unsynced.take_if(|it| {
            it.len() >= UNSYNCED_MAX || !matches!(kind, InodeKind::File | InodeKind::Directory)
        });
        let Some(handles) = &mut self.unsynced else { return Ok(()) };
        let purpose = match kind {
            InodeKind::Directory if mutant::active(Mutant::FrozenNamesNotSynced) => return Ok(()),
            InodeKind::Directory => OpenFor::Entries,
            _ if mutant::active(Mutant::FrozenFileNotSynced) => return Ok(()),
            _ => OpenFor::Reading,
        };
        if let Entry::Vacant(free) = handles.entry(directory.status(name)?.identity.inode) {
            free.insert(directory.open(name, purpose)?);
        }
        Ok(())
    }

    pub(super) fn remove_loose_anchors(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.has_loose_anchors) {
            for (name, _) in self.anchors.entries()? {
                if self.anchors.status(&name)?.links == 1 {
                    self.anchors.unlink(&name)?;
                }
            }
        }
        Ok(())
    }

    fn begin_pass(&mut self, shared_bytes_min: u64, unsynced_bytes_max: u64) {
        self.from.forget_parents();
        self.content.unsynced_bytes_max = unsynced_bytes_max;
        self.content.shared_bytes_min = if self.has_reflinks { shared_bytes_min } else { u64::MAX };
    }

    /// Finds a name for each file in `nameless`. The tree is searched at most once.
    fn find_names(&mut self, progress: CopyProgress<'_>) -> io::Result<()> {
        if self.names.len() > NAMES_MAX {
            self.names.clear();
        }
        let mut is_known = true;
        for inode in self.nameless.keys() {
            is_known &= match self.names.get(inode) {
                Some(Some(place)) => {
                    self.from.status(place)?.is_some_and(|it| it.identity.inode == *inode)
                }
                known => known.is_some(),
            };
        }
        if is_known {
            return Ok(());
        }
        self.names.extend(self.nameless.keys().map(|inode| (*inode, None)));
        let mut result = Ok(());
        links::walk(&self.from, &Location::new(0, ITSELF), &mut |place, status| {
            if let Some(name) = self.names.get_mut(&status.identity.inode) {
                *name = Some(place);
            }
            result = progress(0);
            result.is_ok()
        })?;
        result
    }

    /// Removes and truncates what `from` no longer has, so that the copying finds that space free.
    fn prune(
        &mut self,
        top: Location,
        is_deep: bool,
        progress: CopyProgress<'_>,
    ) -> io::Result<()> {
        let mut due = vec![top];
        while let Some(place) = due.pop() {
            let Some((directory, name)) = found(self.to.entry(&place))? else { continue };
            let Some(present) = found(directory.status(name))? else { continue };
            if self.to.excludes_as(&place, || present.kind == InodeKind::Directory) {
                continue;
            }
            let original = found(self.from.entry(&place).and_then(|(it, name)| it.status(name)))?;
            match (original.filter(|it| it.kind == present.kind), present.kind) {
                (None, _) => drop(self.remove((&*directory, name), &place)?),
                (Some(_), InodeKind::Directory) if is_deep => {
                    progress(0)?;
                    let entries = self.to.directory(&place)?.entries()?;
                    due.extend(entries.iter().map(|(name, _)| place.join(name)));
                }
                (Some(it), InodeKind::File) if it.size < present.size && !present.is_linked() => {
                    directory.open(name, OpenFor::Writing)?.set_len(it.size)?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    fn copy_tree(&mut self, top: Location, progress: CopyProgress<'_>) -> io::Result<()> {
        // The directories that are being copied, each with the names that are still to come.
        let mut levels: Vec<(Location, Vec<Vec<u8>>)> = Vec::new();
        let mut next = Some(top);
        loop {
            if let Some(place) = next.take()
                && self.copy_entry(&place, &EntryChanges::Whole, progress)?
                    == Some(InodeKind::Directory)
            {
                let mut names = Vec::new();
                for tree in [&mut self.from, &mut self.to] {
                    let entries = found(tree.directory(&place).and_then(|it| it.entries()))?;
                    names.extend(entries.into_iter().flatten().map(|(name, _)| name));
                }
                names.sort_unstable_by(|one, other| other.cmp(one));
                names.dedup();
                levels.push((place, names));
            }
            let Some((directory, names)) = levels.last_mut() else { return Ok(()) };
            next = names.pop().map(|name| directory.join(&name));
            if let Some((directory, _)) = levels.pop_if(|_| next.is_none()) {
                self.copy_entry(&directory, &EntryChanges::Attributes, progress)?;
            }
        }
    }

    /// Copies one entry, but nothing below it. Returns its kind, or `None` if it does not exist.
    fn copy_entry(
        &mut self,
        place: &Location,
        changes: &EntryChanges,
        progress: CopyProgress<'_>,
    ) -> io::Result<Option<InodeKind>> {
        progress(0)?;
        self.try_copy_entry(place, changes, progress).map_err(|error| {
            io::Error::new(error.kind(), format!("{}: {error}", place.path.escape_ascii()))
        })
    }

    fn try_copy_entry(
        &mut self,
        place: &Location,
        changes: &EntryChanges,
        progress: CopyProgress<'_>,
    ) -> io::Result<Option<InodeKind>> {
        let Some((directory, name)) = found(self.to.entry(place))? else { return Ok(None) };
        let copy: EntryOf<'_> = (&*directory, name);
        let Some(original) = found(self.open_original(place))? else {
            return self.remove(copy, place).map(|_| None);
        };
        let InodeStatus { kind, size, identity, .. } = original.status;
        let was_there = self.give_name(&original, copy, place)?;
        if !was_there {
            self.note_unsynced((&*directory, ITSELF), InodeKind::Directory)?;
        }
        self.note_unsynced(copy, kind)?;
        let changes = if was_there { changes } else { &EntryChanges::Whole };
        if kind == InodeKind::File && *changes != EntryChanges::Attributes {
            let to = directory.open(name, OpenFor::Writing)?;
            if to.status(ITSELF)?.size != size {
                to.set_len(size)?;
            }
            let mut file = OpenFilePair { from: &*original.handle, to: &*to, compares: true };
            if let EntryChanges::Bytes(ranges) = changes {
                file.compares = false;
                let mut ranges = ranges.iter().map(|(start, end)| *start..size.min(*end));
                self.content.copy(&file, &mut ranges, progress)?;
            } else {
                self.content.copy(&file, &mut std::iter::once(0..size), progress)?;
            }
        }
        copy_attributes(&original, copy)?;
        if *changes == EntryChanges::Whole && kind != InodeKind::Directory {
            self.nameless.remove(&identity.inode);
            self.names.entry(identity.inode).and_modify(|name| *name = Some(place.clone()));
        }
        Ok(Some(kind))
    }

    /// Fails with `NotFound` if the entry is missing, excluded or being replaced.
    fn open_original(&mut self, place: &Location) -> io::Result<Original> {
        let (directory, name) = self.from.entry(place)?;
        let kind = directory.status(name)?.kind;
        if self.from.excludes_as(place, || kind == InodeKind::Directory) {
            return Err(ErrorKind::NotFound.into());
        }
        let purpose = if kind == InodeKind::File { OpenFor::Reading } else { OpenFor::Status };
        let handle = directory.open(name, purpose)?;
        let status = handle.status(ITSELF)?;
        if status.kind == kind {
            Ok(Original { handle, status })
        } else {
            Err(ErrorKind::NotFound)?
        }
    }

    /// Makes `copy` the name of the right inode. Returns whether it was that already.
    fn give_name(
        &mut self,
        original: &Original,
        copy: EntryOf<'_>,
        place: &Location,
    ) -> io::Result<bool> {
        let ((directory, name), status, anchors) = (copy, original.status, self.anchors.clone());
        let key = format!("{:x}-{:x}", status.identity.device, status.identity.inode).into_bytes();
        let mut anchor = found(anchors.status(&key))?;
        // The file system may have given the inode number to an entry of another kind.
        if let Some(old) = anchor
            && !is_like(original, (&*anchors, &key), &old)?
        {
            anchors.unlink(&key)?;
            anchor = None;
        }
        let is_right = match (found(directory.status(name))?, anchor) {
            (Some(present), Some(anchor)) => present.identity == anchor.identity,
            (Some(present), None) => !present.is_linked() && is_like(original, copy, &present)?,
            (None, _) => false,
        };
        if !is_right {
            if !self.remove(copy, place)? {
                let text = "files that are not replicated are in the way: move them away";
                return Err(io::Error::new(ErrorKind::DirectoryNotEmpty, text));
            }
            match status.kind {
                _ if anchor.is_some() => anchors.link(&key, copy)?,
                InodeKind::File => drop(directory.create(name, 0o600)?),
                InodeKind::Directory => directory.make(name, NewEntry::Directory)?,
                InodeKind::Symlink => {
                    directory.make(name, NewEntry::Symlink(&original.handle.read_link(ITSELF)?))?;
                }
                kind => directory.make(name, NewEntry::Node(kind, status.device_number))?,
            }
        }
        if anchor.is_none() && status.is_linked() {
            directory.link(name, (&*anchors, &key))?;
        }
        Ok(is_right)
    }

    /// Returns whether the entry is gone. Excluded entries, and the directories above them, stay.
    fn remove(&mut self, (directory, name): EntryOf<'_>, place: &Location) -> io::Result<bool> {
        let Some(present) = found(directory.status(name))? else { return Ok(true) };
        if present.kind == InodeKind::Directory {
            self.to.forget_parents();
        }
        self.has_loose_anchors |= present.kind == InodeKind::Directory || present.is_linked();
        self.note_unsynced((directory, ITSELF), InodeKind::Directory)?;
        removal::remove(&self.to, directory, name, place)
    }
}

/// Returns whether an entry can become equal to the original without being replaced.
fn is_like(original: &Original, entry: EntryOf<'_>, status: &InodeStatus) -> io::Result<bool> {
    let wanted = &original.status;
    Ok((wanted.kind, wanted.device_number) == (status.kind, status.device_number)
        && (wanted.kind != InodeKind::Symlink
            || original.handle.read_link(ITSELF)? == entry.0.read_link(entry.1)?))
}

/// Sets only what differs, so that the change time of an equal file stays.
fn copy_attributes(original: &Original, (directory, name): EntryOf<'_>) -> io::Result<()> {
    let (wanted, present) = (original.status.attributes, directory.status(name)?.attributes);
    // The owner comes first, because a new owner clears the set-id bits and the capabilities.
    if (present.uid, present.gid) != (wanted.uid, wanted.gid) {
        directory.set_owner(name, Some(wanted.uid), Some(wanted.gid))?;
    }
    set_xattrs(directory, name, &original.handle.xattrs(ITSELF)?)?;
    if directory.status(name)?.attributes.mode != wanted.mode {
        directory.set_mode(name, wanted.mode)?;
    }
    if present.modified != wanted.modified {
        directory.set_times(name, Some(original.status.accessed), Some(wanted.modified))?;
    }
    Ok(())
}
