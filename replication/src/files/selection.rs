//! Chooses the items that an operation makes dirty. An item is *dirty* if it may differ from the
//! peer's copy.
//!
//! The selection uses as few items as possible, because each new dirty item costs a durable append
//! to the write-intent log:
//!
//! - If a file is created in a directory whose list of entries is already dirty, the file's first
//!   region needs no item of its own.
//! - A stream of long writes marks several regions at once.
//! - Attributes need no item of their own if another dirty item covers them.
//! - If a file has no name, an operation on it needs no item, because it changes nothing that could
//!   differ.

use std::{collections::HashMap, iter::successors, ops::Range};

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

/// The maximum number of files that are remembered as created in a dirty directory. Any further
/// files get dirty items of their own.
const MADE_MAX: usize = 65_536;
/// The maximum number of regions that one operation marks individually. A larger operation marks
/// the whole file.
const REGIONS_FEW: u64 = 3;
/// The number of regions that a stream marks in advance. The write itself may span two more.
const REGIONS_AHEAD: u64 = DIRTY_REGIONS_PER_CHANGE_MAX as u64 - 2;

/// Builds a dirty item for an entry. It is used when the `Entries` item of the entry's directory
/// does not cover the whole entry.
type ItemConstructor = fn(Location) -> DirtyItem;

/// Finds the items that operations change.
#[derive(Debug, Default)]
pub struct DirtySelection {
    /// The files that were created in a directory whose entries were already dirty. The value is
    /// that directory.
    made: HashMap<FileId, Location>,
}

/// The state that determines the dirty regions of an operation.
pub struct SelectionContext<'a> {
    pub table: &'a mut DirtySet,
    pub places: &'a ReplicatedDirectories,
    /// The files of the mount from which the operation comes.
    pub files: &'a mut dyn ApplicationFiles,
    pub links: &'a mut LinkIndex,
    pub root: u8,
    /// Whether no peer is connected.
    pub alone: bool,
}

impl DirtySelection {
    /// Returns the dirty regions of an operation that has not been applied yet.
    pub fn dirty_regions(
        &mut self,
        context: &mut SelectionContext<'_>,
        operation: FileOperation<'_>,
    ) -> DirtyRegionSet {
        let mut items: Vec<DirtyItem> = Vec::new();
        let reference = context.add_hidden(operation, &mut items);
        let operation = FileOperation { file: reference.as_ref().or(operation.file), ..operation };
        for change in operation.changes {
            context.links.names_change(context.places, change);
            self.add(context, operation, change, &mut items);
        }
        let places = &context.places;
        let is_directory = |item: &DirtyItem| match item {
            DirtyItem::Entries { .. } | DirtyItem::Tree { .. } => true,
            DirtyItem::Region { .. } | DirtyItem::File { .. } => false,
            DirtyItem::Attributes { at } => places.is_directory(at) != Some(false),
        };
        items.retain(|item| !places.excludes_as(item.place(), || is_directory(item)));
        items.sort();
        items.dedup();
        if items.len() > DIRTY_REGIONS_PER_CHANGE_MAX {
            items = vec![context.everything()];
        }
        let ids: Vec<_> = items.into_iter().map(|item| context.table.id(item)).collect();
        DirtyRegionSet::of(&ids)
    }

    /// Forgets a file that was closed.
    pub fn closed(&mut self, id: FileId) {
        self.made.remove(&id);
    }

    fn add(
        &mut self,
        context: &mut SelectionContext<'_>,
        operation: FileOperation<'_>,
        change: &ReplicatedChange,
        items: &mut Vec<DirtyItem>,
    ) {
        match change {
            ReplicatedChange::Write { .. }
            | ReplicatedChange::Truncate { .. }
            | ReplicatedChange::Allocate { .. }
            | ReplicatedChange::CopyRange { .. } => self.add_range(context, operation, items),
            ReplicatedChange::Create { location, id, .. } => {
                items.extend(entries_of(location));
                if let Some((directory, _)) = location.split()
                    && self.made.len() < MADE_MAX
                {
                    self.made.insert(global(context.root, *id), directory);
                }
            }
            ReplicatedChange::LinkOpen { id, location } => {
                items.extend(context.somewhere(*id));
                items.extend(entries_of(location));
                items.push(DirtyItem::File { file: location.clone() });
            }
            ReplicatedChange::MakeDirectory { location, .. }
            | ReplicatedChange::MakeNode { location, .. }
            | ReplicatedChange::Symlink { location, .. }
            | ReplicatedChange::RemoveDirectory { location } => items.extend(entries_of(location)),
            ReplicatedChange::Unlink { location } => {
                items.extend(entries_of(location));
                context.add_unnamed(operation.unlinked, location, items);
            }
            ReplicatedChange::Rename { from, to, mode } => {
                context.add_renamed(operation, from, to, *mode, items);
            }
            ReplicatedChange::Link { from, to } => {
                context.add_linked(from, to, items);
                if let Some(file) = operation.file {
                    self.made.remove(&global(context.root, file.id));
                }
            }
            ReplicatedChange::SetMode { target, .. }
            | ReplicatedChange::SetOwner { target, .. }
            | ReplicatedChange::SetTimes { target, .. } => {
                items.extend(context.attributes(operation, target, true));
            }
            ReplicatedChange::SetXattr { target, .. }
            | ReplicatedChange::RemoveXattr { target, .. } => {
                items.extend(context.attributes(operation, target, false));
            }
            ReplicatedChange::Open { .. }
            | ReplicatedChange::Close { .. }
            | ReplicatedChange::Temporary { .. }
            | ReplicatedChange::Sync { .. } => {}
        }
    }

    fn add_range(
        &self,
        context: &mut SelectionContext<'_>,
        operation: FileOperation<'_>,
        items: &mut Vec<DirtyItem>,
    ) {
        let Some(file) = operation.file else { return };
        let Some(place) = file.location.clone() else {
            return items.extend(context.somewhere(file.id));
        };
        let range = operation.range.cloned().unwrap_or(0..u64::MAX);
        let region_bytes = context.places.geometry().region_bytes;
        let first = range.start / region_bytes;
        let last = range.end.saturating_sub(1).max(range.start) / region_bytes;
        if last - first >= REGIONS_FEW || u32::try_from(last).is_err() {
            items.push(DirtyItem::File { file: place });
            return;
        }
        let last = last + context.regions_ahead(&place, &range);
        for index in first..=last {
            let index = u32::try_from(index).unwrap_or(u32::MAX);
            let made_in = self.made.get(&global(context.root, file.id)).filter(|_| index == 0);
            let covered = made_in
                .filter(|made_in| {
                    place.split().is_some_and(|(directory, _)| directory == **made_in)
                })
                .map(|directory| DirtyItem::Entries { directory: directory.clone() })
                .filter(|entries| context.table.is_dirty(entries));
            items.push(covered.unwrap_or(DirtyItem::Region { file: place.clone(), index }));
        }
    }
}

impl SelectionContext<'_> {
    const fn everything(&self) -> DirtyItem {
        DirtyItem::Tree { directory: Location { root: self.root, path: Vec::new() } }
    }

    /// Returns how many regions behind `range` are marked in advance. That is done when a long
    /// write continues from a dirty region into a clean one, because it is probably part of a
    /// stream. Each append to the log makes the disk flush its cache, which stalls the stream.
    fn regions_ahead(&self, file: &Location, range: &Range<u64>) -> u64 {
        let geometry = self.places.geometry();
        let last = range.end.saturating_sub(1) / geometry.region_bytes;
        let is_known = |index: u64| {
            u32::try_from(index).is_ok_and(|index| {
                self.table.knows(&DirtyItem::Region { file: file.clone(), index })
            })
        };
        let is_stream = range.end.saturating_sub(range.start) >= 2 * geometry.block_bytes
            && (1..u64::from(u32::MAX) - REGIONS_AHEAD).contains(&last)
            && (last.saturating_mul(geometry.region_bytes).checked_sub(range.start))
                .is_some_and(|before| before < geometry.region_bytes)
            && is_known(last - 1)
            && !is_known(last);
        if is_stream { REGIONS_AHEAD } else { 0 }
    }

    /// Returns the number of hard links of a file.
    fn names(&mut self, file: FileId) -> u32 {
        self.files.links(file)
    }

    /// Returns the dirty item for a file whose names are unknown. That item is the whole replicated
    /// directory. Returns `None` if the file has no name.
    fn somewhere(&mut self, file: FileId) -> Option<DirtyItem> {
        (self.names(file) > 0).then(|| self.everything())
    }

    /// Handles a change through the excluded name of a file that also has a replicated name.
    /// Changed attributes are marked as dirty under the replicated name. Returns a reference with
    /// the replicated name, so that the caller can mark the file's regions.
    fn add_hidden(
        &mut self,
        operation: FileOperation<'_>,
        items: &mut Vec<DirtyItem>,
    ) -> Option<FileReference> {
        let sets_attribute = operation.changes.iter().any(|it| it.attribute_target().is_some());
        // Ignore changes to the attributes of a file without a known name. They are frequent,
        // because the kernel sets the times of every file that loses a name. Finding another name
        // each time could need a directory walk.
        let is_nameless = operation.file.is_some_and(|file| file.location.is_none());
        if operation.range.is_none() && (is_nameless || !sets_attribute) {
            return None;
        }
        let name = self.links.hidden_name(self.places, self.files, operation);
        let name = name.inspect_err(|_| items.push(self.everything())).ok()??;
        items.extend(sets_attribute.then(|| DirtyItem::Attributes { at: name.clone() }));
        operation.file.map(|file| FileReference { location: Some(name), ..file.clone() })
    }

    /// Adds the dirty items for a rename that moves files to excluded paths. Those files may have
    /// other names that are still replicated.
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

    /// Returns whether a directory above `name` has a dirty `Tree` item. After a directory is
    /// renamed, the dirty items of its files still use the old paths. The directory's `Tree` item
    /// covers those files instead.
    fn is_in_dirty_tree(&self, name: &Location) -> bool {
        let above = |place: &Location| place.split().map(|(directory, _)| directory);
        let mut directories = successors(above(name), above);
        directories.any(|directory| self.table.knows(&DirtyItem::Tree { directory }))
    }

    /// Adds the items that a rename makes dirty. They include both parent directories.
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
        // Mark the old name too. The peer still has the old entry there, and any new entry with
        // that name must be compared with it.
        let mut add = |whole: ItemConstructor| items.extend([from, to].map(|at| whole(at.clone())));
        let moved = whole(self.places, from, 1);
        moved.into_iter().for_each(&mut add);
        if mode == RenameMode::Exchange {
            whole(self.places, to, 1).into_iter().for_each(add);
        } else if self.alone && moved.is_some() {
            // Hints are recorded only while no peer is connected. A connected peer applies the
            // rename itself, and replaying the hint later could move a newer entry. Small files get
            // no hint, because they are cheap to copy.
            self.table.hint(ResyncStep::Renamed { from: from.clone(), to: to.clone() });
        }
    }

    fn add_linked(&mut self, from: &Location, to: &Location, items: &mut Vec<DirtyItem>) {
        // Both names are compared, so that they remain links to one file. The resync must reach the
        // old name first, or it would copy the content instead of linking it. Items are copied in
        // the order of their ids, so assign the old name's id first.
        if let Some(entries) = entries_of(from).filter(|_| !self.places.excludes(from)) {
            self.table.id(entries.clone());
            items.push(entries);
        }
        items.extend(entries_of(to));
        items.extend(whole(self.places, from, u32::MAX).map(|whole| whole(to.clone())));
        self.table.hint(ResyncStep::Linked { from: from.clone(), to: to.clone() });
    }

    /// Adds the items that may differ after a file has lost `name`. The peer still has the old file
    /// there, and any new entry with that name must be compared with it. If the file has other
    /// names, the items that were dirty under `name` are also marked under one of those names.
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
        // The directory's item covers only a file's first region. A larger file needs its own item.
        // So does a small file that has other names, because writes through those names can make it
        // grow on the peer.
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

    /// Returns the item that covers an entry's attributes. This is an item that is already dirty if
    /// possible, and otherwise a new `Attributes` item.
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
        // The directory's item cannot cover a file with several names. If this name is removed, the
        // resync would no longer reach the file through that item.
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

/// Returns the constructor of the dirty item that covers the whole entry `at`. Returns `None` if
/// the `Entries` item of the parent directory is enough. That item is not enough for a directory,
/// or for a file with more than one region. Nor is it enough for a file with more than `names` hard
/// links, because the file can outlive its name in this directory.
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
