//! What a source knows of its marks beyond the mark log: when the last change under each was made,
//! and which pages of a region or names of a directory changed. It saves comparing and copying
//! twice; it is in memory only, and without it everything under a mark is compared.
//!
//! The pages of a region are known while every difference that its mark stands for was made by this
//! data path and kept from the target. What was shipped has most likely arrived, so comparing it is
//! cheaper than sending it again. See docs/adr/0015-known-pages-are-sent.md.

use std::{
    collections::{BTreeSet, HashMap},
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use havre_core::replication::{intent::DirtyRegionId, item::DirtyItem};

use super::{
    geometry::{FileGeometry, PAGES_MAX as PAGES},
    operation::FileOperation,
};

#[cfg(test)]
mod tests;

/// Marks from which on the pages of further regions are not noted: 512 GiB, in 24 MiB of memory.
const REGIONS_MAX: usize = 1 << 17;
/// Changed names that are noted in all; directories with further ones are listed completely.
const NAMES_MAX: usize = 1 << 18;

/// Number of a change among those of one data path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct ChangeCount(u64);

/// Counts changes when they have been made: who reads it and then a file has seen them.
#[derive(Debug, Clone, Default)]
pub struct ChangeCounter(Arc<AtomicU64>);

impl ChangeCounter {
    pub(super) fn now(&self) -> ChangeCount {
        ChangeCount(self.0.load(Ordering::Acquire))
    }

    fn count(&self) -> ChangeCount {
        ChangeCount(self.0.fetch_add(1, Ordering::AcqRel) + 1)
    }
}

/// Pages of one region.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangedPages(Box<[u64; PAGES as usize / 64]>);

impl ChangedPages {
    /// Adds the pages that these bytes touch, counted from the start of the region.
    pub(super) fn add(&mut self, geometry: FileGeometry, bytes: Range<u64>) {
        let (end, page_bytes) = (bytes.end.min(geometry.region_bytes), geometry.page_bytes());
        for page in bytes.start / page_bytes..end.div_ceil(page_bytes) {
            self.0[page as usize / 64] |= 1 << (page % 64);
        }
    }

    /// Their bytes, neighbours together, counted from the start of the region.
    pub(super) fn runs(&self, geometry: FileGeometry) -> impl Iterator<Item = Range<u64>> {
        let has = |page: &u64| self.0[*page as usize / 64] & 1 << (page % 64) != 0;
        let mut end = 0;
        std::iter::from_fn(move || {
            let start = (end..PAGES).find(has)?;
            end = (start..PAGES).find(|page| !has(page)).unwrap_or(PAGES);
            Some(start * geometry.page_bytes()..end * geometry.page_bytes())
        })
    }
}

/// An item to copy, with what is known of it.
#[derive(Debug, Clone)]
pub struct CopyOrder {
    pub item: DirtyItem,
    /// The last change under it.
    pub changed: ChangeCount,
    /// All that differs in a region; `None`: it must be compared.
    pub pages: Option<ChangedPages>,
    /// All entries of a directory that differ; `None`: it must be listed.
    pub names: Option<BTreeSet<Vec<u8>>>,
}

impl From<DirtyItem> for CopyOrder {
    /// An item that is compared, whatever was copied before.
    fn from(item: DirtyItem) -> Self {
        Self { item, changed: ChangeCount(u64::MAX), pages: None, names: None }
    }
}

#[derive(Debug, Default)]
struct DirtyRegionHistory {
    changed: ChangeCount,
    pages: Option<ChangedPages>,
    names: Option<BTreeSet<Vec<u8>>>,
    /// `pages` and `names` list only changes since a copy began. If that copy is lost, everything
    /// under the mark must be compared.
    relies_on_copy: bool,
}

/// The changes under each mark. A mark that is not here was last changed before any copy began.
#[derive(Debug, Default)]
pub struct DirtyChanges {
    geometry: FileGeometry,
    counter: ChangeCounter,
    dirty_regions: HashMap<DirtyRegionId, DirtyRegionHistory>,
    /// How many names all marks hold.
    names: usize,
}

impl DirtyChanges {
    pub fn new(geometry: FileGeometry) -> Self {
        Self { geometry, ..Self::default() }
    }

    pub fn counter(&self) -> ChangeCounter {
        self.counter.clone()
    }

    fn no_pages(&self, item: &DirtyItem) -> Option<ChangedPages> {
        let is_region = matches!(item, DirtyItem::Region { .. });
        (is_region && self.dirty_regions.len() < REGIONS_MAX).then(ChangedPages::default)
    }

    /// A change is about to bring a mark that is not set: nothing differs on its account yet.
    pub fn begin(&mut self, dirty_region: DirtyRegionId, item: &DirtyItem) {
        let (pages, names) = (self.no_pages(item), no_names(item));
        self.dirty_regions.entry(dirty_region).or_insert(DirtyRegionHistory {
            pages,
            names,
            ..DirtyRegionHistory::default()
        });
    }

    /// An operation was applied that is not shipped.
    pub fn applied(
        &mut self,
        dirty_region: DirtyRegionId,
        item: &DirtyItem,
        operation: FileOperation<'_>,
    ) {
        self.changed(dirty_region, item, operation.range);
        let Some(DirtyRegionHistory { names: known @ Some(_), .. }) =
            self.dirty_regions.get_mut(&dirty_region)
        else {
            return;
        };
        let places = operation.changes.iter().flat_map(|change| change.locations()).flatten();
        let places = places.chain(operation.file.and_then(|file| file.location.as_ref()));
        for (directory, name) in places.filter_map(|place| place.split()) {
            if let Some(names) = known.as_mut().filter(|_| directory == *item.place()) {
                self.names += usize::from(names.insert(name.to_vec()));
            }
        }
        if self.names > NAMES_MAX {
            self.names -= known.take().map_or(0, |names| names.len());
        }
    }

    /// A change was made that is not shipped. `bytes`: of the file, if its content changed.
    pub fn changed(
        &mut self,
        dirty_region: DirtyRegionId,
        item: &DirtyItem,
        bytes: Option<&Range<u64>>,
    ) {
        let history = self.dirty_regions.entry(dirty_region).or_default();
        history.changed = self.counter.count();
        if let (Some(pages), DirtyItem::Region { index, .. }, Some(bytes)) =
            (&mut history.pages, item, bytes)
        {
            let start = u64::from(*index) * self.geometry.region_bytes;
            pages.add(
                self.geometry,
                bytes.start.saturating_sub(start)..bytes.end.saturating_sub(start),
            );
        }
    }

    /// Anything may differ under a mark as of now, whatever was copied so far.
    pub fn doubt(&mut self, dirty_region: DirtyRegionId) {
        let changed = self.counter.count();
        self.forget(dirty_region);
        self.dirty_regions
            .insert(dirty_region, DirtyRegionHistory { changed, ..DirtyRegionHistory::default() });
    }

    /// A mark was cleared, or a change under it was shipped, or the target has named it.
    pub fn forget(&mut self, dirty_region: DirtyRegionId) {
        if !self.dirty_regions.is_empty()
            && let Some(history) = self.dirty_regions.remove(&dirty_region)
        {
            self.names -= history.name_count();
        }
    }

    /// The copy of an item begins; changes are noted anew.
    pub fn take(&mut self, dirty_region: DirtyRegionId, item: DirtyItem) -> CopyOrder {
        let none = self.no_pages(&item);
        let history = self.dirty_regions.entry(dirty_region).or_default();
        history.relies_on_copy = true;
        let pages = std::mem::replace(&mut history.pages, none);
        self.names -= history.name_count();
        let names = std::mem::replace(&mut history.names, no_names(&item));
        CopyOrder { item, changed: history.changed, pages, names }
    }

    /// What was sent may not have arrived.
    pub fn discard(&mut self) {
        self.dirty_regions.retain(|_, history| !history.relies_on_copy);
        self.names = self.dirty_regions.values().map(DirtyRegionHistory::name_count).sum();
    }
}

impl DirtyRegionHistory {
    fn name_count(&self) -> usize {
        self.names.as_ref().map_or(0, BTreeSet::len)
    }
}

fn no_names(item: &DirtyItem) -> Option<BTreeSet<Vec<u8>>> {
    matches!(item, DirtyItem::Entries { .. }).then(BTreeSet::new)
}
