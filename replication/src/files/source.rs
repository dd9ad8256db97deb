//! Replicated directories in the source role, which is their role on the primary. This file
//! determines what each change makes dirty, what is sent to the target (the secondary), and what a
//! resync must copy. The front end, such as FUSE, applies the changes.

use std::io::ErrorKind;

use havre_core::mutant::{self, Mutant};
use havre_core::replication::{
    intent::{DirtyRegionId, DirtyRegionSet},
    item::DirtyItem,
    record::{FileId, FileTime, ReplicatedChange},
    source::{
        ApplyOutcome, ReplicationSource, RequestTicket, SourceInput, SourceMode, SourceRequest,
        SourceRequestKind,
    },
    stream::ItemKey,
};

use super::{
    directories::ReplicatedDirectories,
    dirty_set::DirtySet,
    encoder::ChangeEncoder,
    history::{CopyRequest, DirtyChanges},
    links::LinkIndex,
    new_names::NewNames,
    operation::{ApplicationFiles, FileOperation},
    selection::{DirtySelection, SelectionContext},
};
use crate::{
    ReplicationError,
    frozen::{changes::ChangedEntry, refresh::CopyRefresh},
};

pub struct FileSource {
    pub places: ReplicatedDirectories,
    pub dirty: DirtySet,
    pub encoder: ChangeEncoder,
    pub history: DirtyChanges,
    pub refresh: CopyRefresh,
    selection: DirtySelection,
    links: LinkIndex,
    new_names: NewNames,
}

/// An operation that the front end has applied or has failed to apply.
#[derive(Debug, Clone, Copy)]
pub struct AppliedChange<'a> {
    pub ticket: RequestTicket,
    pub dirty_regions: DirtyRegionSet,
    pub operation: FileOperation<'a>,
    pub outcome: ApplyOutcome,
    /// The modification time that the operation gave to its file. It is set only if the target
    /// would not learn that time otherwise.
    pub modified: Option<(FileId, FileTime)>,
}

impl FileSource {
    pub fn new(places: ReplicatedDirectories, dirty: DirtySet) -> Self {
        Self {
            history: DirtyChanges::new(places.geometry()),
            places,
            dirty,
            encoder: ChangeEncoder::default(),
            refresh: CopyRefresh::default(),
            selection: DirtySelection::default(),
            links: LinkIndex::default(),
            new_names: NewNames::default(),
        }
    }

    /// Builds the request with which an operation is submitted to the state machine.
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

    /// Notes an operation for the frozen copy, and prepares its encoding. Call this immediately
    /// before the operation is applied.
    pub fn before_change(
        &mut self,
        machine: &ReplicationSource,
        ticket: RequestTicket,
        operation: FileOperation<'_>,
        files: &mut dyn ApplicationFiles,
    ) {
        let mut find = |id| {
            let known = files.location(id);
            let known_links = u32::from(known.is_some());
            match known.filter(|name| !self.places.excludes_as(name, || false)) {
                Some(name) => Ok(Some(ChangedEntry::Named(name))),
                None if files.links(id) <= known_links => Ok(None),
                None => {
                    let file =
                        operation.file.filter(|it| it.id == id).ok_or(ErrorKind::NotFound)?;
                    Ok(Some(ChangedEntry::Inode { root: operation.root, inode: file.inode }))
                }
            }
        };
        for change in operation.changes {
            self.refresh.changes.note_operation(&self.places, change, &mut find);
        }
        if machine.ships() {
            self.encoder.before(ticket, operation, files, &mut self.links, &self.places);
        }
    }

    /// Records an applied operation. Call this before the result is reported to the state machine.
    pub fn applied(&mut self, machine: &ReplicationSource, applied: AppliedChange<'_>) {
        let AppliedChange { ticket, dirty_regions, operation, outcome, modified } = applied;
        let changes = (outcome == ApplyOutcome::Changed).then_some(operation.changes);
        if let (Some(surplus), Some(_)) = (&self.history.surplus, changes) {
            surplus.note(operation);
        }
        for dirty_region in dirty_regions.as_slice() {
            match self.dirty.item(*dirty_region).filter(|_| !machine.ships()) {
                _ if outcome == ApplyOutcome::Unsure => self.history.doubt(*dirty_region),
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

    /// Drops the cached names and directories, because an out-of-band writer has changed the copy.
    pub fn changed_by_others(&mut self) {
        self.links = LinkIndex::default();
        self.places.forget_parents();
        self.refresh.changes.note_everything();
    }

    /// Drops the details and hints of the dirty regions, which describe the previous target's copy.
    pub fn forget_target(&mut self, machine: &ReplicationSource) {
        machine.intent().dirty_regions().for_each(|it| self.history.doubt(it));
        self.dirty.void_hints();
    }

    /// Forgets a file that the application has closed for the last time.
    pub fn closed(&mut self, id: FileId) {
        self.selection.closed(id);
        self.new_names.closed(id);
        self.encoder.closed(id);
    }

    /// Returns an input that makes the target close unused files, which frees the space of deleted
    /// files. Call this regularly, because no further change may come to carry the list.
    pub fn take_closed(&mut self, machine: &ReplicationSource) -> Option<SourceInput> {
        machine.synchronised().filter(|_| !mutant::active(Mutant::FileClosedWithNextChange))?;
        if machine.open() == 0 {
            self.encoder.close_crossed();
        }
        let mut changes = Vec::new();
        self.encoder.encode_closed(&mut changes);
        (!changes.is_empty()).then_some(SourceInput::FilesClosed(changes))
    }

    pub fn key_of(&self, dirty_region: DirtyRegionId) -> Option<ItemKey> {
        self.dirty.item(dirty_region).map(|item| ItemKey(item.encode()))
    }

    /// Converts the target's dirty items to local ids. The known details of their changes are
    /// dropped, because the target's copy may differ there in any way.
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

    /// Returns the items of a full resync, which cover each replicated directory with everything in
    /// it.
    pub fn whole_copy(&mut self) -> Vec<DirtyRegionId> {
        let whole = self.places.whole_copy();
        let items: Vec<DirtyRegionId> = whole.map(|item| self.dirty.id(item)).collect();
        items.iter().for_each(|item| self.history.doubt(*item));
        items
    }

    /// Returns what a resync must copy for a dirty region. Returns `None` if the id no longer
    /// refers to an item.
    pub fn copy_request(&mut self, dirty_region: DirtyRegionId) -> Option<CopyRequest> {
        self.history.list_surplus(&self.dirty, self.places.tops());
        Some(self.history.take(dirty_region, self.dirty.item(dirty_region)?.clone()))
    }
}
