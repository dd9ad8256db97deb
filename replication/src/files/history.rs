//! Extra details about each dirty region, which the write-intent log does not hold. The source (the
//! primary) tracks when the region last changed. It also tracks which pages of a file, or which
//! names in a directory, have changed.
//!
//! A resync uses these details to avoid comparing or copying data twice. They exist only in memory.
//! Without them, the resync compares the whole dirty region.
//!
//! The changed pages of a region are known only under two conditions: this data path made every
//! change to the region, and it sent none of those changes to the target (the secondary). A change
//! that was sent has most likely arrived. Comparing the region is then cheaper than sending the
//! pages again. See docs/adr/0015-known-pages-are-sent.md.

use std::{
    collections::{BTreeSet, HashMap},
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use havre_core::replication::{intent::DirtyRegionId, item::DirtyItem, record::Location};

use super::{
    dirty_set::DirtySet,
    geometry::{FileGeometry, PAGES_MAX as PAGES},
    operation::FileOperation,
    surplus::{DirtyDirectories, SurplusQueue},
};

#[cfg(test)]
mod tests;

/// The maximum number of regions whose pages are tracked. That covers 512 GiB of data with 24 MiB
/// of memory.
const REGIONS_MAX: usize = 1 << 17;
/// The maximum total number of changed names that are tracked. If a directory's changes exceed the
/// limit, the resync lists the whole directory.
const NAMES_MAX: usize = 1 << 18;

/// The sequence number of a change within one run of the data path.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub struct ChangeCount(u64);

/// Counts changes after they have been applied. A thread that reads the counter and then reads a
/// file therefore sees all the counted changes.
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

/// A set of pages within one region.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ChangedPages(Box<[u64; PAGES as usize / 64]>);

impl ChangedPages {
    /// Adds the pages that overlap `bytes`. The range is relative to the start of the region.
    pub(super) fn add(&mut self, geometry: FileGeometry, bytes: Range<u64>) {
        let (end, page_bytes) = (bytes.end.min(geometry.region_bytes), geometry.page_bytes());
        for page in bytes.start / page_bytes..end.div_ceil(page_bytes) {
            self.0[page as usize / 64] |= 1 << (page % 64);
        }
    }

    /// Returns the byte ranges of the pages, relative to the start of the region. Adjacent pages
    /// are merged into one range.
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

/// An item that the resync must copy, with the details that are known about its changes.
#[derive(Debug, Clone)]
pub struct CopyRequest {
    pub item: DirtyItem,
    /// The sequence number of the last change to the item.
    pub changed: ChangeCount,
    /// All pages that differ in a region. If this is `None`, the region must be compared.
    pub pages: Option<ChangedPages>,
    /// All entries that differ in a directory. If this is `None`, the directory must be listed.
    pub names: Option<BTreeSet<Vec<u8>>>,
    /// Where space must be freed on the target before the item is copied.
    pub surplus: SurplusQueue,
}

impl From<DirtyItem> for CopyRequest {
    /// Creates a request that compares the whole item, even if the item was copied before.
    fn from(item: DirtyItem) -> Self {
        Self {
            item,
            changed: ChangeCount(u64::MAX),
            pages: None,
            names: None,
            surplus: SurplusQueue::default(),
        }
    }
}

#[derive(Debug, Default)]
struct DirtyRegionHistory {
    changed: ChangeCount,
    pages: Option<ChangedPages>,
    names: Option<BTreeSet<Vec<u8>>>,
    /// Whether `pages` and `names` list only the changes since a copy of the item began. If the
    /// copied data does not reach the target, the whole item must be compared.
    relies_on_copy: bool,
}

/// The changes in each dirty region. A dirty region that is not listed here counts as last changed
/// before any copying began.
#[derive(Debug, Default)]
pub struct DirtyChanges {
    geometry: FileGeometry,
    counter: ChangeCounter,
    dirty_regions: HashMap<DirtyRegionId, DirtyRegionHistory>,
    /// The total number of names that are stored for all dirty regions.
    names: usize,
    /// The queue of the running resync.
    pub(super) surplus: Option<SurplusQueue>,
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

    /// Starts tracking a region that is still clean and is about to become dirty. Nothing in the
    /// region differs yet.
    pub fn begin(&mut self, dirty_region: DirtyRegionId, item: &DirtyItem) {
        let (pages, names) = (self.no_pages(item), no_names(item));
        self.dirty_regions.entry(dirty_region).or_insert(DirtyRegionHistory {
            pages,
            names,
            ..DirtyRegionHistory::default()
        });
    }

    /// Records an operation that was applied but not sent to the target.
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

    /// Records a change that was applied but not sent to the target. If the content of a file
    /// changed, `bytes` is the changed range of the file.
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

    /// Records that any part of a dirty region may now differ, even if the region was copied
    /// before.
    pub fn doubt(&mut self, dirty_region: DirtyRegionId) {
        let changed = self.counter.count();
        self.forget(dirty_region);
        self.dirty_regions
            .insert(dirty_region, DirtyRegionHistory { changed, ..DirtyRegionHistory::default() });
    }

    /// Drops the details of a dirty region. Call this in three cases: the region was cleared, a
    /// change to the region was sent, or the target has reported the region as dirty.
    pub fn forget(&mut self, dirty_region: DirtyRegionId) {
        if !self.dirty_regions.is_empty()
            && let Some(history) = self.dirty_regions.remove(&dirty_region)
        {
            self.names -= history.name_count();
        }
    }

    /// Lists everything that is dirty for a resync to prune, unless the resync has that list.
    pub(super) fn list_surplus(&mut self, dirty: &DirtySet, tops: impl Iterator<Item = Location>) {
        if self.surplus.is_some() {
            return;
        }
        let mut directories = DirtyDirectories::default();
        if dirty.is_everything() {
            tops.for_each(|top| directories.add_tree(top));
        } else {
            for id in dirty.dirty_regions() {
                let names = self.dirty_regions.get(&id).and_then(|it| it.names.as_ref());
                dirty.item(id).into_iter().for_each(|item| directories.add(item, names));
            }
        }
        self.surplus = Some(SurplusQueue::new(directories));
    }

    /// Returns the known changes of an item, and resets them so that only later changes are
    /// tracked. Call this when the resync begins to copy the item.
    pub fn take(&mut self, dirty_region: DirtyRegionId, item: DirtyItem) -> CopyRequest {
        let none = self.no_pages(&item);
        let history = self.dirty_regions.entry(dirty_region).or_default();
        history.relies_on_copy = true;
        let pages = std::mem::replace(&mut history.pages, none);
        self.names -= history.name_count();
        let names = std::mem::replace(&mut history.names, no_names(&item));
        let surplus = self.surplus.clone().unwrap_or_default();
        CopyRequest { item, changed: history.changed, pages, names, surplus }
    }

    /// Drops the details of every item that a resync has begun to copy. Those details are valid
    /// only if the copied data reached the target, which is now uncertain.
    pub fn discard(&mut self) {
        self.surplus = None;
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
