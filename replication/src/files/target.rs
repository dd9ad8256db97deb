//! Replicated directories in the target role, which is their role on the secondary. This file
//! applies the elements of the replication stream, and tracks what must be flushed.

use std::io;

use havre_core::replication::{
    StoreFailure,
    intent::DirtyRegionId,
    item::{DirtyItem, ResyncStep},
    record::{FileId, Location, ReplicatedChange},
    stream::{ItemKey, StreamElement, ToSource},
};

use super::{
    apply::ChangeApplier, dirty_set::DirtySet, resync::ResyncTarget, unflushed::UnflushedChanges,
};
use crate::{ReplicationError, frozen::refresh::CopyRefresh, fs::Handle};

pub struct FileTarget {
    pub dirty: DirtySet,
    pub applier: ChangeApplier,
    pub resync: ResyncTarget,
    pub refresh: CopyRefresh,
    /// Dirty regions that the source has sent. They must be durable on this node before the next
    /// element is applied.
    unsaved: Vec<DirtyRegionId>,
    unflushed: UnflushedChanges,
}

/// The reason why an element could not be applied.
#[derive(Debug)]
pub struct ElementFailure {
    pub text: String,
    /// The error from the file system, if that was the cause.
    pub cause: Option<io::Error>,
    /// The entry that could not be changed.
    pub place: Option<Location>,
}

impl From<ReplicationError> for ElementFailure {
    fn from(error: ReplicationError) -> Self {
        error.to_string().into()
    }
}

impl From<String> for ElementFailure {
    fn from(text: String) -> Self {
        Self { text, cause: None, place: None }
    }
}

/// An open file that must be flushed.
pub struct UnflushedFile {
    pub file: Handle,
    /// Whether only the file's data has changed, and not its attributes.
    pub only_data: bool,
}

impl FileTarget {
    pub fn new(dirty: DirtySet, applier: ChangeApplier) -> Self {
        let (resync, refresh, unsaved, unflushed) = Default::default();
        Self { dirty, applier, resync, refresh, unsaved, unflushed }
    }

    fn dirty_regions_of(&mut self, items: &[ItemKey]) -> Vec<DirtyRegionId> {
        let items = items.iter().map(|item| DirtyItem::decode(&item.0));
        items
            .map(|item| item.map_or(DirtyRegionId::EVERYTHING, |item| self.dirty.id(item)))
            .collect()
    }

    /// Records dirty regions of the source. The caller must call
    /// [`save_dirty_regions`](Self::save_dirty_regions) before it applies the next element.
    pub fn mark(&mut self, items: &[ItemKey]) {
        let dirty_regions = self.dirty_regions_of(items);
        self.unsaved.extend(dirty_regions);
    }

    pub fn unmark(&mut self, items: &[ItemKey]) {
        let dirty_regions = self.dirty_regions_of(items);
        self.dirty.clear_from_primary(&dirty_regions);
    }

    pub fn save_dirty_regions(&mut self) -> Result<(), StoreFailure> {
        let dirty_regions = std::mem::take(&mut self.unsaved);
        let saved = if dirty_regions.is_empty() {
            Ok(())
        } else {
            self.dirty.persist_from_primary(&dirty_regions)
        };
        saved.map_err(|error| {
            StoreFailure(format!("the write-intent log cannot be written: {error}"))
        })
    }

    /// Marks the other names of dirty files as dirty too. If the search for those names failed,
    /// everything is marked as dirty.
    pub fn mark_other_names(&mut self, found: io::Result<Vec<DirtyItem>>) {
        let dirty_regions = match found {
            Ok(items) => items.into_iter().map(|item| self.dirty.id(item)).collect(),
            Err(_) => vec![DirtyRegionId::EVERYTHING],
        };
        if let Err(error) = self.dirty.persist(&dirty_regions) {
            // This failure is harmless, because the source stores these dirty regions durably
            // before it changes anything on this node.
            tracing::warn!(%error, "the write-intent log cannot be written");
        }
    }

    /// Returns the keys of the dirty regions to send to the source, and whether everything is
    /// dirty.
    pub fn dirty_keys(&self) -> (Vec<ItemKey>, bool) {
        let dirty_regions = self.dirty.dirty_regions();
        let items = dirty_regions.iter().filter_map(|dirty_region| self.dirty.item(*dirty_region));
        (items.map(|item| ItemKey(item.encode())).collect(), self.dirty.is_everything())
    }

    /// Applies a change or a step of a resync. If the step is a request, returns the reply.
    pub fn carry_out(
        &mut self,
        element: &StreamElement,
        payload: &[u8],
    ) -> Result<Option<ToSource>, ElementFailure> {
        match element {
            StreamElement::Change { change, .. } => self.apply(change, payload).map(|()| None),
            StreamElement::Item { item, body } => {
                self.unflushed.everything = true;
                self.refresh.changes.note_everything();
                let step = ResyncStep::decode(body).map_err(|error| error.to_string())?;
                let answer =
                    self.resync.step(self.applier.places(), &mut self.dirty, &step, payload);
                let answer = answer.map_err(|error| {
                    let text = format!("resynchronisation: {error}");
                    ElementFailure { text, cause: Some(error), place: step.places()[0].cloned() }
                })?;
                Ok(answer.map(|it| ToSource::Answer { item: item.clone(), body: it.encode() }))
            }
            _ => Ok(None),
        }
    }

    /// If an element only writes to a bound file, returns the file and the offset. The caller may
    /// then write the payload itself, instead of calling [`carry_out`](Self::carry_out).
    pub fn plain_write(&mut self, element: &StreamElement) -> Option<(FileId, Handle, u64)> {
        let StreamElement::Change { change: bytes, .. } = element else { return None };
        let (change, used) = ReplicatedChange::decode(bytes).ok()?;
        let ReplicatedChange::Write { id, offset, .. } = change else { return None };
        let is_plain = used == bytes.len() && !self.applier.is_running(id);
        let file = self.applier.file(id).ok().flatten().filter(|_| is_plain)?;
        self.unflushed.note(&change);
        self.applier.note(&mut self.refresh.changes, &change);
        Some((id, file, offset))
    }

    fn apply(&mut self, mut bytes: &[u8], payload: &[u8]) -> Result<(), ElementFailure> {
        while !bytes.is_empty() {
            let (change, used) = ReplicatedChange::decode(bytes).map_err(|it| it.to_string())?;
            bytes = &bytes[used..];
            self.unflushed.note(&change);
            self.applier.note(&mut self.refresh.changes, &change);
            let payload = if change.payload_len() > 0 { payload } else { &[] };
            self.applier.apply(&change, payload).map_err(|error| ElementFailure {
                text: error.to_string(),
                cause: Some(error.source),
                place: self.applier.place_of(&change),
            })?;
        }
        Ok(self.applier.mark_leftovers(&mut self.dirty)?)
    }

    /// Returns the few files that must be flushed to make all applied elements durable. Returns
    /// `None` if the whole file systems must be synced.
    pub fn take_unflushed(&mut self) -> Option<Vec<UnflushedFile>> {
        let unflushed = std::mem::take(&mut self.unflushed);
        let mut files = Vec::with_capacity(unflushed.files.len());
        for changed in unflushed.files {
            let file = self.applier.file(changed.id).ok()?;
            files.extend(file.map(|file| UnflushedFile { file, only_data: changed.only_data }));
        }
        (!unflushed.everything).then_some(files)
    }
}
