//! Opens paths below the replicated directories, and decides which paths are excluded from
//! replication.
//!
//! Each replicated directory is reached through a handle that was opened before anything was
//! mounted over the directory. Path lookups never follow symbolic links, so a path from the peer
//! cannot lead outside the directory. The most recently used parent directories are cached as open
//! handles. Renaming or removing a directory empties that cache.

use std::{collections::VecDeque, io, sync::Arc};

use havre_core::replication::{
    item::DirtyItem,
    record::{Location, RenameMode},
};

use super::{exclusions::ExcludedEntries, geometry::FileGeometry};
use crate::fs::{FileHandle, Handle, ITSELF, InodeKind, InodeStatus, OpenFor, found};

/// The maximum number of parent directories in the cache.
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
    /// The clone shares the replicated directories, but starts with an empty cache of parents.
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
    /// Takes the backing directories, in the order in which they are configured.
    pub fn new(roots: impl IntoIterator<Item = (Handle, ExcludedEntries)>) -> Self {
        let roots = roots.into_iter().map(|(dir, excluded)| ReplicatedRoot { dir, excluded });
        Self { roots: roots.collect(), geometry: FileGeometry::SERVER, parents: VecDeque::new() }
    }

    #[must_use]
    pub fn with_geometry(self, geometry: FileGeometry) -> Self {
        Self { geometry, ..self }
    }

    /// Returns one of the directories alone. It has the number 0 in the result.
    pub(crate) fn only(&self, root: u8) -> io::Result<Self> {
        let root = self.roots.get(usize::from(root)).ok_or(io::ErrorKind::NotFound)?;
        Ok(Self { roots: vec![root.clone()], geometry: self.geometry, parents: VecDeque::new() })
    }

    /// Returns the same exclusions for another directory, which takes the place of the first.
    pub(crate) fn moved_to(mut self, dir: Handle) -> Self {
        self.roots[0].dir = dir;
        self
    }

    pub const fn geometry(&self) -> FileGeometry {
        self.geometry
    }

    pub fn roots(&self) -> impl Iterator<Item = &dyn FileHandle> {
        self.roots.iter().map(|root| &*root.dir)
    }

    /// Returns the location of each replicated directory.
    pub fn tops(&self) -> impl DoubleEndedIterator<Item = Location> {
        (0..=u8::MAX).zip(&self.roots).map(|(root, _)| Location::new(root, *b""))
    }

    /// Returns the items that cover each directory with everything in it.
    pub fn whole_copy(&self) -> impl Iterator<Item = DirtyItem> {
        self.tops().flat_map(|directory| {
            [DirtyItem::Attributes { at: directory.clone() }, DirtyItem::Tree { directory }]
        })
    }

    /// Returns the replicated directory with the number `root`. Fails with `NotFound` if this node
    /// has no such directory. That can happen when the number comes from the peer.
    pub fn root(&self, root: u8) -> io::Result<&Handle> {
        Ok(&self.roots.get(usize::from(root)).ok_or(io::ErrorKind::NotFound)?.dir)
    }

    /// Returns whether the location is excluded from replication. A location that does not exist is
    /// treated as a directory.
    pub fn excludes(&self, location: &Location) -> bool {
        self.excludes_as(location, || self.is_directory(location) != Some(false))
    }

    /// Works like [`excludes`](Self::excludes), but `directory` says whether the entry is a
    /// directory. This is for entries that do not exist yet or no longer exist.
    pub fn excludes_as(&self, location: &Location, directory: impl FnOnce() -> bool) -> bool {
        self.roots.get(usize::from(location.root)).is_none_or(|root| {
            !location.path.is_empty() && root.excluded.contains(&location.path, directory)
        })
    }

    /// Returns whether a rename or link leads from a replicated path to an excluded path, or the
    /// reverse. It can be called before or after the operation. Renaming a directory that contains
    /// an excluded path also counts, because part of its content then becomes replicated or
    /// excluded.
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
            // Each of the two entries may be a file or a directory.
            let excluded =
                |directory| [from, to].map(|place| self.excludes_as(place, || directory));
            let all = [excluded(true), excluded(false)].concat();
            return all.iter().any(|one| *one != all[0]);
        }
        self.excludes_as(from, moved) != self.excludes_as(to, moved)
    }

    /// Returns whether the entry is a directory, or `None` if it does not exist or cannot be read.
    pub fn is_directory(&self, location: &Location) -> Option<bool> {
        Some(self.status(location).ok()??.kind == InodeKind::Directory)
    }

    /// Returns the current status of an entry, or `None` if it does not exist. The cache of parents
    /// is not used.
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

    /// Opens the directory that contains the entry at `location`, and returns it with the entry's
    /// name. Fails with `InvalidInput` if `location` is a replicated directory itself.
    pub fn parent<'a>(&mut self, location: &'a Location) -> io::Result<EntryInDirectory<'a>> {
        let (parent, name) = location.split().ok_or(io::ErrorKind::InvalidInput)?;
        Ok((self.directory(&parent)?, name))
    }

    /// Works like [`parent`](Self::parent), but also accepts a replicated directory itself. In that
    /// case, it returns that directory and the name [`ITSELF`].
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

    /// Empties the cache of parents. Call this after a directory was renamed or removed.
    pub fn forget_parents(&mut self) {
        self.parents.clear();
    }
}
