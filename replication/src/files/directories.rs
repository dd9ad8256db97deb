//! Reaches places below the replicated directories, and says which of them are excluded.
//!
//! Each directory is held by a handle that was opened before anything was mounted over it, and no
//! walk follows a symbolic link, so what the peer names can never lead out. The parents of the last
//! places are kept open; renaming or removing a directory empties that cache.

use std::{collections::VecDeque, io, sync::Arc};

use havre_core::replication::record::{Location, RenameMode};

use super::{exclusions::ExcludedEntries, geometry::FileGeometry};
use crate::fs::{FileHandle, Handle, ITSELF, InodeKind, InodeStatus, OpenFor, found};

/// Parent directories that are kept open.
const PARENTS_MAX: usize = 32;

/// An open directory and the name of an entry in it.
pub type EntryInDirectory<'a> = (Handle, &'a [u8]);

/// The replicated directories of one module.
#[derive(Debug)]
pub struct ReplicatedDirectories {
    roots: Vec<ReplicatedRoot>,
    geometry: FileGeometry,
    parents: VecDeque<(Location, Handle)>,
}

impl Clone for ReplicatedDirectories {
    /// Shares the directories, not the open parents.
    fn clone(&self) -> Self {
        Self { roots: self.roots.clone(), geometry: self.geometry, parents: VecDeque::new() }
    }
}

#[derive(Debug, Clone)]
struct ReplicatedRoot {
    dir: Handle,
    excluded: ExcludedEntries,
}

impl ReplicatedDirectories {
    /// Takes the underlying directories, in the order of the configuration.
    pub fn new(roots: impl IntoIterator<Item = (Handle, ExcludedEntries)>) -> Self {
        let roots = roots.into_iter().map(|(dir, excluded)| ReplicatedRoot { dir, excluded });
        Self { roots: roots.collect(), geometry: FileGeometry::SERVER, parents: VecDeque::new() }
    }

    #[must_use]
    pub fn with_geometry(self, geometry: FileGeometry) -> Self {
        Self { geometry, ..self }
    }

    pub const fn geometry(&self) -> FileGeometry {
        self.geometry
    }

    pub fn roots(&self) -> impl Iterator<Item = &dyn FileHandle> {
        self.roots.iter().map(|root| &*root.dir)
    }

    /// The replicated directories themselves, as places.
    pub fn tops(&self) -> impl DoubleEndedIterator<Item = Location> {
        (0..=u8::MAX).zip(&self.roots).map(|(root, _)| Location::new(root, *b""))
    }

    /// One replicated directory. It is not found if the peer names one that this node lacks.
    pub fn root(&self, root: u8) -> io::Result<&Handle> {
        Ok(&self.roots.get(usize::from(root)).ok_or(io::ErrorKind::NotFound)?.dir)
    }

    /// Whether the place is left alone on both nodes. What is not there counts as a directory.
    pub fn excludes(&self, location: &Location) -> bool {
        self.excludes_as(location, || self.is_directory(location) != Some(false))
    }

    /// As [`excludes`](Self::excludes), also for a place where nothing is yet or any more:
    /// `directory` says whether it is one.
    pub fn excludes_as(&self, location: &Location, directory: impl FnOnce() -> bool) -> bool {
        self.roots.get(usize::from(location.root)).is_none_or(|root| {
            !location.path.is_empty() && root.excluded.contains(&location.path, directory)
        })
    }

    /// Whether a rename or link, done or to be done, leads from what is replicated to what is not
    /// or back. That includes a directory above an excluded path, whose content changes sides.
    pub fn crosses(&self, from: &Location, to: &Location, mode: RenameMode) -> bool {
        let moved = || self.is_directory(from).or_else(|| self.is_directory(to)) == Some(true);
        let is_above_excluded = |place: &Location| {
            let root = self.roots.get(usize::from(place.root));
            root.is_some_and(|root| root.excluded.lie_below(&place.path)) && !self.excludes(place)
        };
        if [from, to].into_iter().any(is_above_excluded)
            && (mode == RenameMode::Exchange || moved())
        {
            return true;
        }
        if mode == RenameMode::Exchange {
            // Each may be of either kind.
            let excluded =
                |directory| [from, to].map(|place| self.excludes_as(place, || directory));
            let all = [excluded(true), excluded(false)].concat();
            return all.iter().any(|one| *one != all[0]);
        }
        self.excludes_as(from, moved) != self.excludes_as(to, moved)
    }

    /// `None`: there is nothing.
    pub fn is_directory(&self, location: &Location) -> Option<bool> {
        Some(self.status(location).ok()??.kind == InodeKind::Directory)
    }

    /// What is at a place now, whatever is kept open.
    pub fn status(&self, location: &Location) -> io::Result<Option<InodeStatus>> {
        found(self.open(location, OpenFor::Status).and_then(|entry| entry.status(ITSELF)))
    }

    /// Opens the directory at `location`.
    pub fn directory(&mut self, location: &Location) -> io::Result<Handle> {
        let root = self.root(location.root)?;
        if location.path.is_empty() {
            return Ok(Arc::clone(root));
        }
        if let Some((_, dir)) = self.parents.iter().find(|(known, _)| known == location) {
            return Ok(Arc::clone(dir));
        }
        let dir = root.open(&location.path, OpenFor::Entries)?;
        if self.parents.len() == PARENTS_MAX {
            self.parents.pop_back();
        }
        self.parents.push_front((location.clone(), Arc::clone(&dir)));
        Ok(dir)
    }

    /// Opens the directory that holds the entry `location`, and says the entry's name. A replicated
    /// directory is no entry, so that is invalid input.
    pub fn parent<'a>(&mut self, location: &'a Location) -> io::Result<EntryInDirectory<'a>> {
        let (parent, name) = location.split().ok_or(io::ErrorKind::InvalidInput)?;
        Ok((self.directory(&parent)?, name))
    }

    /// As [`parent`](Self::parent), but a replicated directory comes with [`ITSELF`].
    pub fn entry<'a>(&mut self, location: &'a Location) -> io::Result<EntryInDirectory<'a>> {
        if location.path.is_empty() {
            return Ok((self.directory(location)?, ITSELF));
        }
        self.parent(location)
    }

    /// Opens the entry at `location`, which may be a replicated directory.
    pub fn open(&self, location: &Location, purpose: OpenFor) -> io::Result<Handle> {
        self.root(location.root)?.open(&location.path, purpose)
    }

    /// Forgets open parents: a directory was renamed or removed.
    pub fn forget_parents(&mut self) {
        self.parents.clear();
    }
}
