//! Chooses the dirty regions of an operation: the items that it may make differ from the peer.
//!
//! As few as possible, because a new one costs a durable append: a file made while its directory's
//! entries are dirty needs none of its own for its first region, nor do attributes under an item
//! that covers them. An operation on a file without a name changes nothing that could differ.

use std::{collections::HashMap, iter::successors};

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        intent::{DIRTY_REGIONS_PER_CHANGE_MAX, DirtyRegionSet},
        item::{DirtyItem, ResyncStep},
        record::{AttributeTarget, FileId, Location, RenameMode, ReplicatedChange},
    },
};

use super::{
    bindings::global,
    directories::ReplicatedDirectories,
    dirty_set::DirtySet,
    links::LinkIndex,
    operation::{ApplicationFiles, FileOperation, FileReference, UnlinkedFile},
};
use crate::fs::InodeKind;

/// Files remembered as made under a marked directory; more are marked by themselves.
const MADE_MAX: usize = 65_536;
/// Regions of one operation that are marked one by one.
const REGIONS_FEW: u64 = 3;

/// Makes the item for a place of which more must be compared than the `Entries` of its directory.
type ItemConstructor = fn(Location) -> DirtyItem;

/// Finds the items that operations change.
#[derive(Debug, Default)]
pub struct DirtySelection {
    /// Files made while the entries of this directory were marked.
    made: HashMap<FileId, Location>,
}

/// What the marks of an operation depend on.
pub struct SelectionContext<'a> {
    pub table: &'a mut DirtySet,
    pub places: &'a ReplicatedDirectories,
    /// Of the mount from which the operation comes.
    pub files: &'a mut dyn ApplicationFiles,
    pub links: &'a mut LinkIndex,
    pub root: u8,
    /// Whether no peer is connected.
    pub alone: bool,
}

impl DirtySelection {
    /// The marks of an operation that has not been applied.
    pub fn dirty_regions(
        &mut self,
        scene: &mut SelectionContext<'_>,
        operation: FileOperation<'_>,
    ) -> DirtyRegionSet {
        let mut items: Vec<DirtyItem> = Vec::new();
        let reference = scene.add_hidden(operation, &mut items);
        let operation = FileOperation { file: reference.as_ref().or(operation.file), ..operation };
        for change in operation.changes {
            scene.links.names_change(scene.places, change);
            self.add(scene, operation, change, &mut items);
        }
        let places = &scene.places;
        let is_directory = |item: &DirtyItem| match item {
            DirtyItem::Entries { .. } | DirtyItem::Tree { .. } => true,
            DirtyItem::Region { .. } | DirtyItem::File { .. } => false,
            DirtyItem::Attributes { at } => places.is_directory(at) != Some(false),
        };
        items.retain(|item| !places.excludes_as(item.place(), || is_directory(item)));
        items.sort();
        items.dedup();
        if items.len() > DIRTY_REGIONS_PER_CHANGE_MAX {
            items = vec![scene.everything()];
        }
        let ids: Vec<_> = items.into_iter().map(|item| scene.table.id(item)).collect();
        DirtyRegionSet::of(&ids)
    }

    /// Forgets what is remembered of a file.
    pub fn closed(&mut self, id: FileId) {
        self.made.remove(&id);
    }

    fn add(
        &mut self,
        scene: &mut SelectionContext<'_>,
        operation: FileOperation<'_>,
        change: &ReplicatedChange,
        items: &mut Vec<DirtyItem>,
    ) {
        match change {
            ReplicatedChange::Write { .. }
            | ReplicatedChange::Truncate { .. }
            | ReplicatedChange::Allocate { .. }
            | ReplicatedChange::CopyRange { .. } => self.add_range(scene, operation, items),
            ReplicatedChange::Create { location, id, .. } => {
                items.extend(entries_of(location));
                if let Some((directory, _)) = location.split()
                    && self.made.len() < MADE_MAX
                {
                    self.made.insert(global(scene.root, *id), directory);
                }
            }
            ReplicatedChange::LinkOpen { id, location } => {
                items.extend(scene.somewhere(*id));
                items.extend(entries_of(location));
                items.push(DirtyItem::File { file: location.clone() });
            }
            ReplicatedChange::MakeDirectory { location, .. }
            | ReplicatedChange::MakeNode { location, .. }
            | ReplicatedChange::Symlink { location, .. }
            | ReplicatedChange::RemoveDirectory { location } => items.extend(entries_of(location)),
            ReplicatedChange::Unlink { location } => {
                items.extend(entries_of(location));
                scene.add_unnamed(operation.unlinked, location, items);
            }
            ReplicatedChange::Rename { from, to, mode } => {
                scene.add_renamed(operation, from, to, *mode, items);
            }
            ReplicatedChange::Link { from, to } => {
                scene.add_linked(from, to, items);
                if let Some(file) = operation.file {
                    self.made.remove(&global(scene.root, file.id));
                }
            }
            ReplicatedChange::SetMode { target, .. }
            | ReplicatedChange::SetOwner { target, .. }
            | ReplicatedChange::SetTimes { target, .. } => {
                items.extend(scene.attributes(operation, target, true));
            }
            ReplicatedChange::SetXattr { target, .. }
            | ReplicatedChange::RemoveXattr { target, .. } => {
                items.extend(scene.attributes(operation, target, false));
            }
            ReplicatedChange::Open { .. }
            | ReplicatedChange::Close { .. }
            | ReplicatedChange::Temporary { .. }
            | ReplicatedChange::Sync { .. } => {}
        }
    }

    fn add_range(
        &self,
        scene: &mut SelectionContext<'_>,
        operation: FileOperation<'_>,
        items: &mut Vec<DirtyItem>,
    ) {
        let Some(file) = operation.file else { return };
        let Some(place) = file.location.clone() else {
            return items.extend(scene.somewhere(file.id));
        };
        let range = operation.range.cloned().unwrap_or(0..u64::MAX);
        let region_bytes = scene.places.geometry().region_bytes;
        let first = range.start / region_bytes;
        let last = range.end.saturating_sub(1).max(range.start) / region_bytes;
        if last - first >= REGIONS_FEW || u32::try_from(last).is_err() {
            items.push(DirtyItem::File { file: place });
            return;
        }
        for index in first..=last {
            let index = u32::try_from(index).unwrap_or(u32::MAX);
            let made_in = self.made.get(&global(scene.root, file.id)).filter(|_| index == 0);
            let covered = made_in
                .filter(|made_in| {
                    place.split().is_some_and(|(directory, _)| directory == **made_in)
                })
                .map(|directory| DirtyItem::Entries { directory: directory.clone() })
                .filter(|entries| scene.table.is_dirty(entries));
            items.push(covered.unwrap_or(DirtyItem::Region { file: place.clone(), index }));
        }
    }
}

impl SelectionContext<'_> {
    const fn everything(&self) -> DirtyItem {
        DirtyItem::Tree { directory: Location { root: self.root, path: Vec::new() } }
    }

    /// How many names a file has.
    fn names(&mut self, file: FileId) -> u32 {
        self.files.links(file)
    }

    /// Marks a file whose names are unknown, if it has any.
    fn somewhere(&mut self, file: FileId) -> Option<DirtyItem> {
        (self.names(file) > 0).then(|| self.everything())
    }

    /// Marks the attributes of a file that the application has reached by an excluded name under a
    /// replicated one. Returns the file with that name, for its regions.
    fn add_hidden(
        &mut self,
        operation: FileOperation<'_>,
        items: &mut Vec<DirtyItem>,
    ) -> Option<FileReference> {
        let sets_attribute = operation.changes.iter().any(|it| it.attribute_target().is_some());
        // The kernel sets the times of each file that loses a name, which is not worth a walk.
        let is_nameless = operation.file.is_some_and(|file| file.location.is_none());
        if operation.range.is_none() && (is_nameless || !sets_attribute) {
            return None;
        }
        let name = self.links.hidden_name(self.places, self.files, operation);
        let name = name.inspect_err(|_| items.push(self.everything())).ok()??;
        items.extend(sets_attribute.then(|| DirtyItem::Attributes { at: name.clone() }));
        operation.file.map(|file| FileReference { location: Some(name), ..file.clone() })
    }

    /// Marks what may differ once an entry, or a part of the tree below it, is not replicated any
    /// more. Its files may have other names that are.
    fn add_departed(&self, place: &Location, items: &mut Vec<DirtyItem>) {
        let status =
            self.places.status(place).ok().flatten().filter(|_| !self.places.excludes(place));
        match status {
            Some(status) if status.kind == InodeKind::Directory => {
                let prefix = place.join(b"").path;
                let is_below = |item: &DirtyItem| {
                    let at = item.place();
                    at.root == place.root && at.path.starts_with(&prefix)
                };
                if self.is_in_dirty_tree(&place.join(b"-")) || self.table.items().any(is_below) {
                    items.push(self.everything());
                }
            }
            Some(status) if status.is_linked() => {
                let file = UnlinkedFile { size: status.size, stays: true, other: None };
                self.add_unnamed(Some(&file), place, items);
            }
            _ => {}
        }
    }

    /// After a rename of a directory, its `Tree` covers files whose own marks bear the old names.
    fn is_in_dirty_tree(&self, name: &Location) -> bool {
        let above = |place: &Location| place.split().map(|(directory, _)| directory);
        let mut directories = successors(above(name), above);
        directories.any(|directory| self.table.knows(&DirtyItem::Tree { directory }))
    }

    fn add_renamed(
        &mut self,
        operation: FileOperation<'_>,
        from: &Location,
        to: &Location,
        mode: RenameMode,
        items: &mut Vec<DirtyItem>,
    ) {
        items.extend(entries_of(from));
        items.extend(entries_of(to));
        if mode != RenameMode::Exchange {
            self.add_unnamed(operation.unlinked, to, items);
        }
        if self.places.crosses(from, to, mode) {
            self.add_departed(from, items);
            self.add_departed(to, items);
        }
        // The old name too: whatever takes it next must be compared with what the peer still has
        // there.
        let mut add = |whole: ItemConstructor| items.extend([from, to].map(|at| whole(at.clone())));
        let moved = whole(self.places, from, 1);
        moved.into_iter().for_each(&mut add);
        if mode == RenameMode::Exchange {
            whole(self.places, to, 1).into_iter().for_each(add);
        } else if self.alone && moved.is_some() {
            // No hint for a connected peer: it performs the rename itself, and the hint would later
            // move something newer. None for small files: copying them is cheap.
            self.table.hint(ResyncStep::Renamed { from: from.clone(), to: to.clone() });
        }
    }

    fn add_linked(&mut self, from: &Location, to: &Location, items: &mut Vec<DirtyItem>) {
        // Both names are compared, so that they stay names of one file. The old one is numbered
        // first, or the content would be copied.
        if let Some(entries) = entries_of(from).filter(|_| !self.places.excludes(from)) {
            self.table.id(entries.clone());
            items.push(entries);
        }
        items.extend(entries_of(to));
        items.extend(whole(self.places, from, u32::MAX).map(|whole| whole(to.clone())));
        self.table.hint(ResyncStep::Linked { from: from.clone(), to: to.clone() });
    }

    /// Marks what may differ once a file has lost `name`. Whatever takes the name next must be
    /// compared with what the peer still has there; and what is marked by this name gets a mark by
    /// another one, if the file has any.
    fn add_unnamed(
        &self,
        file: Option<&UnlinkedFile>,
        name: &Location,
        items: &mut Vec<DirtyItem>,
    ) {
        let special = || {
            let status = self.places.status(name).ok()??;
            status.is_linked().then_some(UnlinkedFile { size: 0, stays: true, other: None })
        };
        let Some(file) = file.cloned().or_else(special) else { return };
        if file.stays && self.table.knows(&self.everything()) {
            return items.push(self.everything());
        }
        // The peer's file of this name may grow through its other names.
        if file.size > self.places.geometry().region_bytes || file.stays {
            items.push(DirtyItem::File { file: name.clone() });
        }
        if !file.stays || mutant::active(Mutant::FileDirtyRegionsGoWithName) {
            return;
        }
        let knows = |item| self.table.knows(&item);
        let regions = self.places.geometry().regions(file.size).max(1);
        let content = knows(DirtyItem::File { file: name.clone() })
            || (0..regions).any(|index| knows(DirtyItem::Region { file: name.clone(), index }));
        let attributes = knows(DirtyItem::Attributes { at: name.clone() });
        let tree = self.is_in_dirty_tree(name);
        match file.other.as_ref().filter(|other| !self.places.excludes_as(other, || false)) {
            None => items.extend((content || attributes || tree).then(|| self.everything())),
            Some(other) => {
                items.extend((content || tree).then(|| DirtyItem::File { file: other.clone() }));
                items.extend(attributes.then(|| DirtyItem::Attributes { at: other.clone() }));
            }
        }
    }

    /// What covers the attributes of an entry: a mark that is there already, or one of its own.
    fn attributes(
        &mut self,
        operation: FileOperation<'_>,
        target: &AttributeTarget,
        by_region: bool,
    ) -> Option<DirtyItem> {
        let file = operation.file;
        let place = match (target, file) {
            (AttributeTarget::Path(place), _) => place.clone(),
            (AttributeTarget::Id(_), Some(FileReference { location: Some(place), .. })) => {
                place.clone()
            }
            (AttributeTarget::Id(id), _) => return self.somewhere(*id),
        };
        // Not for a file with several names: this one may be removed, and its marks with it.
        if let Some(entries) = entries_of(&place)
            && self.table.is_dirty(&entries)
            && !match file {
                Some(file) => self.names(file.id) > 1,
                None => {
                    self.places.status(&place).is_ok_and(|it| it.is_some_and(|it| it.is_linked()))
                }
            }
        {
            return Some(entries);
        }
        let region = DirtyItem::Region { file: place.clone(), index: 0 };
        if by_region && self.table.is_dirty(&region) {
            return Some(region);
        }
        Some(DirtyItem::Attributes { at: place })
    }
}

fn entries_of(place: &Location) -> Option<DirtyItem> {
    place.split().map(|(directory, _)| DirtyItem::Entries { directory })
}

/// How to mark `at` if the entries of its directory do not cover it all: a directory has a tree
/// below it, a large file more regions than the first. A file with more than `names` names has
/// marks of its own: see [`SelectionContext::attributes`].
fn whole(places: &ReplicatedDirectories, at: &Location, names: u32) -> Option<ItemConstructor> {
    let status = places.status(at).ok()??;
    match status.kind {
        InodeKind::Directory => Some(|directory| DirtyItem::Tree { directory }),
        InodeKind::File if status.size > places.geometry().region_bytes => {
            Some(|file| DirtyItem::File { file })
        }
        _ if status.links > names => Some(|file| DirtyItem::File { file }),
        _ => None,
    }
}
