//! Lists the places where the target (the secondary) may hold *surplus*: data that the source no
//! longer has. A resync frees the surplus before it copies, so that the copy fits.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        item::DirtyItem,
        record::{AllocateMode, Location, ReplicatedChange},
    },
};

use super::operation::FileOperation;

/// The maximum number of freed places that wait for the resync. The next pass frees the others.
const FREED_MAX: usize = 1 << 16;

/// The dirty parts of one entry.
#[derive(Debug, Clone, Default)]
pub(super) struct DirtyExtent {
    pub(super) is_tree: bool,
    pub(super) is_whole_file: bool,
    pub(super) has_attributes: bool,
    pub(super) regions: BTreeSet<u32>,
}

/// The dirty entries of one directory.
#[derive(Debug, Default)]
pub(super) struct DirtyDirectory {
    pub(super) is_tree: bool,
    /// Whether any name may differ, and not only those in `names`.
    pub(super) is_listed: bool,
    pub(super) names: BTreeMap<Vec<u8>, DirtyExtent>,
}

/// Dirty items, grouped by directory. A directory sorts before everything below it.
#[derive(Debug, Default)]
pub(super) struct DirtyDirectories {
    directories: BTreeMap<Location, DirtyDirectory>,
    /// The tops of the dirty trees, each with whether its walk has begun. A tree may lie inside
    /// another, and is still walked only once.
    trees: BTreeMap<Location, bool>,
}

impl DirtyDirectories {
    /// Adds an item. `names` has the changed entries of a directory, if they are known.
    pub(super) fn add(&mut self, item: &DirtyItem, names: Option<&BTreeSet<Vec<u8>>>) {
        match (item, item.place().split()) {
            (DirtyItem::Entries { directory }, _) => {
                let dirty = self.directories.entry(directory.clone()).or_default();
                dirty.is_listed = names.is_none();
                for name in names.into_iter().flatten() {
                    dirty.names.entry(name.clone()).or_default().regions.insert(0);
                }
            }
            (DirtyItem::Tree { directory }, None) => self.add_tree(directory.clone()),
            (DirtyItem::Tree { directory }, Some(entry)) => {
                self.trees.insert(directory.clone(), false);
                self.extent(entry).is_tree = true;
            }
            (DirtyItem::File { .. }, Some(entry)) => self.extent(entry).is_whole_file = true,
            (DirtyItem::Attributes { .. }, Some(entry)) => self.extent(entry).has_attributes = true,
            (DirtyItem::Region { index, .. }, Some(entry)) => {
                self.extent(entry).regions.insert(*index);
            }
            _ => {}
        }
    }

    pub(super) fn add_tree(&mut self, directory: Location) {
        if !self.trees.get_mut(&directory).is_some_and(|begun| std::mem::replace(begun, true)) {
            self.directories.entry(directory).or_default().is_tree = true;
        }
    }

    pub(super) fn pop(&mut self) -> Option<(Location, DirtyDirectory)> {
        self.directories.pop_first()
    }

    fn extent(&mut self, (directory, name): (Location, &[u8])) -> &mut DirtyExtent {
        self.directories.entry(directory).or_default().names.entry(name.to_vec()).or_default()
    }
}

#[derive(Debug, Default)]
pub(super) struct SurplusPlaces {
    /// What was dirty when the resync began.
    pub(super) dirty: DirtyDirectories,
    /// The entries and bytes that the application has freed since then.
    pub(super) freed: Vec<(Location, Range<u64>)>,
}

/// Passes places from the thread that serves the application to the thread that runs one resync.
#[derive(Debug, Clone, Default)]
pub struct SurplusQueue(Arc<Mutex<SurplusPlaces>>);

impl SurplusQueue {
    pub(super) fn new(dirty: DirtyDirectories) -> Self {
        Self(Arc::new(Mutex::new(SurplusPlaces { dirty, freed: Vec::new() })))
    }

    fn lock(&self) -> MutexGuard<'_, SurplusPlaces> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn take(&self) -> SurplusPlaces {
        std::mem::take(&mut self.lock())
    }

    /// Notes what an applied operation has freed.
    pub(super) fn note(&self, operation: FileOperation<'_>) {
        use ReplicatedChange::{Allocate, Rename, Truncate, Unlink};
        let file = operation.file.and_then(|file| file.location.as_ref());
        for change in operation.changes {
            let places = match change {
                _ if mutant::active(Mutant::FileFreedSpaceIgnored) => continue,
                Unlink { .. } | Rename { .. } => change.locations(),
                Truncate { .. } | Allocate { mode: AllocateMode::PunchHole, .. } => [file, None],
                _ => continue,
            };
            let freed = &mut self.lock().freed;
            for place in places.into_iter().flatten().take(FREED_MAX - freed.len()) {
                freed.push((place.clone(), operation.range.cloned().unwrap_or(0..u64::MAX)));
            }
        }
    }
}
