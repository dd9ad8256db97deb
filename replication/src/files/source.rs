//! The store of directories in the role of source: what each change makes dirty, what is shipped
//! of it, and what a resync must copy. The front end applies the changes.

use havre_core::replication::{
    intent::{DirtyRegionId, DirtyRegionSet},
    item::DirtyItem,
    record::{FileId, FileTime, ReplicatedChange},
    source::{ReplicationSource, RequestTicket, SourceMode, SourceRequest, SourceRequestKind},
    stream::ItemKey,
};

use super::{
    directories::ReplicatedDirectories,
    dirty_set::DirtySet,
    encoder::ChangeEncoder,
    history::{CopyOrder, DirtyChanges},
    links::LinkIndex,
    new_names::NewNames,
    operation::{ApplicationFiles, FileOperation},
    selection::{DirtySelection, SelectionContext},
};
use crate::ReplicationError;

pub struct FileSource {
    pub places: ReplicatedDirectories,
    pub dirty: DirtySet,
    pub encoder: ChangeEncoder,
    pub history: DirtyChanges,
    selection: DirtySelection,
    links: LinkIndex,
    new_names: NewNames,
}

/// An operation that the front end has applied, or has failed to.
#[derive(Debug, Clone, Copy)]
pub struct AppliedChange<'a> {
    pub ticket: RequestTicket,
    pub dirty_regions: DirtyRegionSet,
    pub operation: FileOperation<'a>,
    /// What it has changed; `None` if it has failed, perhaps halfway.
    pub changes: Option<&'a [ReplicatedChange]>,
    /// The time that it gave its file, if the target would not learn that otherwise.
    pub modified: Option<(FileId, FileTime)>,
}

impl FileSource {
    pub fn new(places: ReplicatedDirectories, dirty: DirtySet) -> Self {
        Self {
            history: DirtyChanges::new(places.geometry()),
            places,
            dirty,
            encoder: ChangeEncoder::default(),
            selection: DirtySelection::default(),
            links: LinkIndex::default(),
            new_names: NewNames::default(),
        }
    }

    /// Describes an operation that is about to be submitted to the machine.
    pub fn request(
        &mut self,
        machine: &ReplicationSource,
        files: &mut dyn ApplicationFiles,
        operation: FileOperation<'_>,
        kind: SourceRequestKind,
    ) -> SourceRequest {
        use ReplicatedChange::{SetTimes, Sync, Write};
        self.new_names.before(&self.places, files, operation);
        let mut context = SelectionContext {
            table: &mut self.dirty,
            places: &self.places,
            files,
            links: &mut self.links,
            root: operation.root,
            alone: matches!(machine.mode(), SourceMode::Standalone | SourceMode::PeerLost),
        };
        let mut dirty_regions = self.selection.dirty_regions(&mut context, operation);
        if !dirty_regions.as_slice().is_empty()
            && let Some(tree) = self.new_names.unsynced_tree(&mut self.dirty, operation.root)
        {
            dirty_regions = DirtyRegionSet::one(tree);
        }
        for dirty_region in dirty_regions.as_slice().iter().filter(|_| !machine.ships()) {
            if let Some(item) =
                self.dirty.item(*dirty_region).filter(|_| !machine.intent().has(*dirty_region))
            {
                self.history.begin(*dirty_region, item);
            }
        }
        let mut changes = operation.changes.iter();
        let bytes = changes.clone().map(ReplicatedChange::payload_len).sum();
        let commutes = operation.file.is_some()
            && changes.all(|it| matches!(it, Write { .. } | SetTimes { .. } | Sync { .. }));
        SourceRequest { kind, bytes, dirty_regions, commutes }
    }

    /// Call it right before an operation is applied, if the machine ships changes.
    pub fn before_shipped_change(
        &mut self,
        ticket: RequestTicket,
        operation: FileOperation<'_>,
        files: &mut dyn ApplicationFiles,
    ) {
        self.encoder.before(ticket, operation, files, &mut self.links, &self.places);
    }

    /// Call it before the machine is told.
    pub fn applied(&mut self, machine: &ReplicationSource, applied: AppliedChange<'_>) {
        let AppliedChange { ticket, dirty_regions, operation, changes, modified } = applied;
        for dirty_region in dirty_regions.as_slice() {
            match self.dirty.item(*dirty_region).filter(|_| !machine.ships()) {
                Some(item) => self.history.applied(*dirty_region, item, operation),
                None => self.history.forget(*dirty_region),
            }
        }
        for change in changes.into_iter().flatten() {
            self.new_names.after(&self.places, operation.root, change);
        }
        let Some(changes) = changes.filter(|_| machine.ships()) else {
            return self.encoder.forget(ticket);
        };
        if let Some((id, time)) = modified {
            self.encoder.after(ticket, operation.root, id, time);
        }
        self.encoder.cross(ticket, changes, &self.places);
    }

    /// Another process has changed the copy, so what is known of its names may be wrong.
    pub fn changed_by_others(&mut self) {
        self.links = LinkIndex::default();
        self.places.forget_parents();
    }

    /// The application has closed a file for the last time.
    pub fn closed(&mut self, id: FileId) {
        self.selection.closed(id);
        self.new_names.closed(id);
        self.encoder.closed(id);
    }

    pub fn key_of(&self, dirty_region: DirtyRegionId) -> Option<ItemKey> {
        self.dirty.item(dirty_region).map(|item| ItemKey(item.encode()))
    }

    /// The target's copy may differ there in any way.
    pub fn dirty_regions_of_target(
        &mut self,
        items: &[ItemKey],
    ) -> Result<Vec<DirtyRegionId>, ReplicationError> {
        let dirty_region_of = |item: &ItemKey| {
            let dirty_region = self.dirty.id(DirtyItem::decode(&item.0)?);
            self.history.forget(dirty_region);
            Ok(dirty_region)
        };
        items.iter().map(dirty_region_of).collect()
    }

    /// The items of a full resync: each replicated directory with everything in it.
    pub fn whole_copy(&mut self) -> Vec<DirtyRegionId> {
        let whole = self.places.tops().flat_map(|directory| {
            [DirtyItem::Attributes { at: directory.clone() }, DirtyItem::Tree { directory }]
        });
        let items: Vec<DirtyRegionId> = whole.map(|item| self.dirty.id(item)).collect();
        items.iter().for_each(|item| self.history.doubt(*item));
        items
    }

    /// What a resync must do for a dirty region; `None`: it stands for nothing any more.
    pub fn copy_order(&mut self, dirty_region: DirtyRegionId) -> Option<CopyOrder> {
        Some(self.history.take(dirty_region, self.dirty.item(dirty_region)?.clone()))
    }
}
