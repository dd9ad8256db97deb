//! Converts the operations on replicated directories into entries of the change set. Each operation
//! is noted immediately before it is applied.

use std::{
    collections::{BTreeSet, HashMap},
    io,
};

use havre_core::{
    mutant::{self, Mutant},
    replication::record::{AttributeTarget, FileId, Location, RenameMode, ReplicatedChange},
};

use super::changes::{ChangedEntry, FrozenChanges, NewChange};
use crate::{
    files::directories::ReplicatedDirectories,
    fs::{InodeStatus, OpenFor, found},
};

/// Says which entry a file id refers to. It returns `None` if the file has no replicated name.
pub(crate) type FileFinder<'a> = &'a mut dyn FnMut(FileId) -> io::Result<Option<ChangedEntry>>;

impl FrozenChanges {
    pub(crate) fn note_operation(
        &mut self,
        places: &ReplicatedDirectories,
        change: &ReplicatedChange,
        find: FileFinder<'_>,
    ) {
        if self.wants_changes() && self.try_note(places, change, find).is_err() {
            self.note_everything();
        }
    }

    fn try_note(
        &mut self,
        places: &ReplicatedDirectories,
        change: &ReplicatedChange,
        find: FileFinder<'_>,
    ) -> io::Result<()> {
        use ReplicatedChange as Change;
        let bytes = |offset: u64, len| NewChange::Bytes(offset..offset.saturating_add(len));
        let (entry, new) = match change {
            Change::Open { .. }
            | Change::Close { .. }
            | Change::Temporary { .. }
            | Change::Sync { .. } => return Ok(()),
            Change::Write { id, offset, len } => (find(*id)?, bytes(*offset, (*len).into())),
            Change::Truncate { id, size } => (find(*id)?, bytes(*size, u64::MAX)),
            Change::Allocate { id, offset, len, .. }
            | Change::CopyRange { to: id, to_offset: offset, len, .. } => {
                (find(*id)?, bytes(*offset, *len))
            }
            Change::Create { location, .. }
            | Change::MakeDirectory { location, .. }
            | Change::MakeNode { location, .. }
            | Change::Symlink { location, .. }
            | Change::Unlink { location } => return self.note_name(places, location),
            Change::RemoveDirectory { location } => {
                // On a secondary, this removes a whole tree if the primary has moved the tree to an
                // excluded path. Files in that tree may have further names.
                let directory = found(places.open(location, OpenFor::Entries))?;
                if directory.map(|it| it.entries()).transpose()?.is_some_and(|it| !it.is_empty()) {
                    self.note_everything();
                }
                return self.note_name(places, location);
            }
            Change::Rename { .. } if mutant::active(Mutant::FrozenRenameNotNoted) => return Ok(()),
            Change::Rename { from, to, mode } => {
                let is_directory = |place| places.is_directory(place) == Some(true);
                if places.crosses(from, to, *mode) && (is_directory(from) || is_directory(to)) {
                    self.note_everything();
                }
                return self.note_name(places, from).and_then(|()| self.note_name(places, to));
            }
            // The old name is visited too, so that both names get the same frozen file.
            Change::Link { from, to } => {
                self.note_name(places, to)?;
                (entry_at(places, from)?, NewChange::Attributes)
            }
            Change::LinkOpen { id, location } => {
                self.note_name(places, location)?;
                let old = find(*id)?;
                // A search for the old name could find the new name instead.
                if matches!(old, Some(ChangedEntry::Inode { .. })) {
                    self.note_everything();
                }
                (old, NewChange::Attributes)
            }
            Change::SetMode { target, .. }
            | Change::SetOwner { target, .. }
            | Change::SetTimes { target, .. }
            | Change::SetXattr { target, .. }
            | Change::RemoveXattr { target, .. } => match target {
                AttributeTarget::Id(id) => (find(*id)?, NewChange::Attributes),
                AttributeTarget::Path(place) => (entry_at(places, place)?, NewChange::Attributes),
            },
        };
        entry.into_iter().for_each(|entry| self.note(entry, new.clone()));
        Ok(())
    }

    /// Notes that a name is about to be created, removed or given to another entry.
    fn note_name(&mut self, places: &ReplicatedDirectories, place: &Location) -> io::Result<()> {
        if places.excludes_as(place, || true) || !self.scope.roots.contains(&place.root) {
            return Ok(());
        }
        // Changes that were noted under this name must still reach the file's other names.
        if let Some(status) = places.status(place)?.filter(InodeStatus::is_linked)
            && !mutant::active(Mutant::FrozenOtherNamesForgotten)
        {
            let inode = status.identity.inode;
            self.note(ChangedEntry::Inode { root: place.root, inode }, NewChange::Whole);
        }
        self.note(ChangedEntry::Named(place.clone()), NewChange::Whole);
        if let Some((parent, _)) = place.split() {
            self.note(ChangedEntry::Named(parent), NewChange::Attributes);
        }
        Ok(())
    }
}

/// Returns the entry that changes if the file at `place` changes.
fn entry_at(places: &ReplicatedDirectories, place: &Location) -> io::Result<Option<ChangedEntry>> {
    if !places.excludes(place) {
        return Ok(Some(ChangedEntry::Named(place.clone())));
    }
    let linked = places.status(place)?.filter(InodeStatus::is_linked);
    Ok(linked.map(|status| ChangedEntry::Inode { root: place.root, inode: status.identity.inode }))
}

/// The current names of the files that a secondary has open. The stream refers to those files only
/// by their ids.
#[derive(Debug, Default)]
pub(crate) struct OpenNames {
    by_id: HashMap<FileId, Location>,
    by_name: BTreeSet<(Location, FileId)>,
}

impl OpenNames {
    pub(crate) fn of(&self, id: FileId) -> Option<&Location> {
        self.by_id.get(&id)
    }

    pub(crate) fn follow(&mut self, change: &ReplicatedChange) {
        use ReplicatedChange as Change;
        match change {
            Change::Open { id, location }
            | Change::Create { id, location, .. }
            | Change::LinkOpen { id, location } => self.set(*id, Some(location.clone())),
            Change::Close { id } | Change::Temporary { id, .. } => self.set(*id, None),
            Change::Unlink { location } | Change::RemoveDirectory { location } => {
                self.take_below(location);
            }
            Change::Rename { from, to, mode } => {
                let (moved, mut replaced) = (self.take_below(from), self.take_below(to));
                replaced.retain(|_| *mode == RenameMode::Exchange);
                for (files, top) in [(moved, to), (replaced, from)] {
                    for (id, rest) in files {
                        let path = [&top.path[..], &rest].concat();
                        self.set(id, Some(Location::new(top.root, path)));
                    }
                }
            }
            _ => {}
        }
    }

    fn set(&mut self, id: FileId, name: Option<Location>) {
        if let Some(old) = self.by_id.remove(&id) {
            self.by_name.remove(&(old, id));
        }
        if let Some(name) = name {
            self.by_name.insert((name.clone(), id));
            self.by_id.insert(id, name);
        }
    }

    /// Forgets the names at and below `top`. Returns each file with the rest of its path.
    fn take_below(&mut self, top: &Location) -> Vec<(FileId, Vec<u8>)> {
        let bound = |suffix: &[u8]| {
            (Location::new(top.root, [&top.path[..], suffix].concat()), FileId::default())
        };
        // The character that follows the slash is the digit zero.
        let (at, below) = (bound(b"")..bound(b"\0"), bound(b"/")..bound(b"0"));
        let names = self.by_name.range(at).chain(self.by_name.range(below));
        let taken = Vec::from_iter(names.map(|(it, id)| (*id, it.path[top.path.len()..].to_vec())));
        taken.iter().for_each(|(id, _)| self.set(*id, None));
        taken
    }
}
