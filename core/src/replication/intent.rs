//! Write intent: which parts of the local copy may differ from the peer's.
//!
//! The unit is a mark, an opaque number that the data path gives to a region of a file, to the
//! entries of a directory or to a region of blocks. Invariant: **before any byte under a mark
//! changes locally, the mark is durable in the local mark log.** A mark is cleared, lazily and in
//! batches, only when both copies are known to hold durably everything under it.
//!
//! This file keeps the table in memory and says what must be written; the mark log itself
//! belongs to the data path. Sources: DRBD user guide, "activity log" and "quick-sync bitmap".

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::ids::Seq;

/// A part of the copy that is marked, compared and copied as a whole.
///
/// What it stands for is known to the data path only; both ends of a stream translate it to
/// and from the bytes of [`super::stream::ItemKey`].
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct DirtyRegionId(pub u64);

impl DirtyRegionId {
    /// Stands for the whole copy: set when single marks can no longer be counted.
    pub const EVERYTHING: Self = Self(u64::MAX);
}

/// Number of a batch of marks that is made durable together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct BatchId(pub u64);

/// Marks that one change may carry.
pub const DIRTY_REGIONS_PER_CHANGE_MAX: usize = 7;

/// Marks remembered one by one; beyond it the whole copy is marked.
pub const DIRTY_REGIONS_MAX: usize = 1 << 20;

/// The marks of one change, without allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DirtyRegionSet {
    ids: [DirtyRegionId; DIRTY_REGIONS_PER_CHANGE_MAX],
    count: u8,
}

impl DirtyRegionSet {
    /// A change under one mark.
    pub fn one(dirty_region: DirtyRegionId) -> Self {
        Self::of(&[dirty_region])
    }

    /// A change under several marks, at most [`DIRTY_REGIONS_PER_CHANGE_MAX`]. A change that covers more
    /// must be given a coarser mark by the data path.
    pub fn of(dirty_regions: &[DirtyRegionId]) -> Self {
        assert!(dirty_regions.len() <= DIRTY_REGIONS_PER_CHANGE_MAX, "a change carries few marks");
        let mut set = Self::default();
        for dirty_region in dirty_regions {
            set.ids[usize::from(set.count)] = *dirty_region;
            set.count += 1;
        }
        set
    }

    pub fn as_slice(&self) -> &[DirtyRegionId] {
        &self.ids[..usize::from(self.count)]
    }
}

#[derive(Debug, Clone, Copy)]
struct Mark {
    /// Batch that makes it durable; `None` once it is.
    pending: Option<BatchId>,
    /// Admitted changes under it whose local application has not ended.
    changes: u32,
    /// Position of the stream from which on, once durable at the target, both copies are equal
    /// under this mark; `None` if they may differ whatever the target says.
    settled: Option<Seq>,
}

#[derive(Debug, Clone, Default)]
pub struct Intent {
    dirty_regions: BTreeMap<DirtyRegionId, Mark>,
    next: Vec<DirtyRegionId>,
    writing: Option<(BatchId, Vec<DirtyRegionId>)>,
    last_batch: BatchId,
}

impl Intent {
    /// Makes the table from what the mark log held. A log that cannot be read counts as
    /// [`DirtyRegionId::EVERYTHING`]. The caller first syncs the log that it has read: after a crash of
    /// the process a mark may be in the page cache only, and the peer forgets its own mark when
    /// this table says that it is durable here.
    pub fn recovered(dirty_regions: impl IntoIterator<Item = DirtyRegionId>) -> Self {
        let known = Mark { pending: None, changes: 0, settled: None };
        Self {
            dirty_regions: dirty_regions
                .into_iter()
                .map(|dirty_region| (dirty_region, known))
                .collect(),
            ..Self::default()
        }
    }

    pub fn count(&self) -> usize {
        self.dirty_regions.len()
    }

    /// Whether `mark` is in the table, durable or not.
    pub fn has(&self, dirty_region: DirtyRegionId) -> bool {
        self.dirty_regions.contains_key(&dirty_region)
    }

    /// Whether the whole copy is marked.
    pub fn everything(&self) -> bool {
        self.dirty_regions.contains_key(&DirtyRegionId::EVERYTHING)
    }

    /// Every mark, in order.
    pub fn dirty_regions(&self) -> impl Iterator<Item = DirtyRegionId> + '_ {
        self.dirty_regions.keys().copied()
    }

    /// Announces a change under `mark`. Returns the batch that the change must wait for, or
    /// `None` if the mark is durable. `settled`: see [`Intent::applied`].
    pub fn touch(&mut self, dirty_region: DirtyRegionId, settled: Option<Seq>) -> Option<BatchId> {
        if let Some(known) = self.dirty_regions.get_mut(&dirty_region) {
            known.changes += 1;
            return known.pending;
        }
        let batch = self.insert(dirty_region, settled);
        self.dirty_regions.get_mut(&dirty_region).expect("it has just been inserted").changes = 1;
        batch
    }

    /// Marks without announcing a change, because the peer's copy is marked there.
    /// Returns the batch to wait for, or `None` if the mark is durable already.
    pub fn add(&mut self, dirty_region: DirtyRegionId) -> Option<BatchId> {
        if let Some(known) = self.dirty_regions.get_mut(&dirty_region) {
            known.settled = None;
            return known.pending;
        }
        self.insert(dirty_region, None)
    }

    fn insert(&mut self, dirty_region: DirtyRegionId, settled: Option<Seq>) -> Option<BatchId> {
        if self.dirty_regions.len() >= DIRTY_REGIONS_MAX
            && dirty_region != DirtyRegionId::EVERYTHING
        {
            self.add(DirtyRegionId::EVERYTHING);
        }
        let batch = self.following();
        self.dirty_regions.insert(dirty_region, Mark { pending: Some(batch), changes: 0, settled });
        self.next.push(dirty_region);
        Some(batch)
    }

    fn following(&self) -> BatchId {
        BatchId(self.last_batch.0 + 1)
    }

    /// Ends a change under `mark`. `settled`: the position of the stream at which the change
    /// was shipped, or `None` if it was not shipped or may have changed something unknown.
    pub fn applied(&mut self, dirty_region: DirtyRegionId, settled: Option<Seq>) {
        let known = self.dirty_regions.get_mut(&dirty_region).expect("a mark outlives its changes");
        known.changes = known.changes.checked_sub(1).expect("each change ends once");
        known.settled = match (known.settled, settled) {
            (Some(_), Some(seq)) => Some(seq),
            // An earlier difference is not healed by a later change.
            _ => None,
        };
    }

    /// Ends a change under `mark` that changed nothing.
    pub fn unchanged(&mut self, dirty_region: DirtyRegionId) {
        let known = self.dirty_regions.get_mut(&dirty_region).expect("a mark outlives its changes");
        known.changes = known.changes.checked_sub(1).expect("each change ends once");
    }

    /// Records that everything under `mark` was copied up to this position of the stream.
    pub fn copied(&mut self, dirty_region: DirtyRegionId, seq: Seq) {
        if let Some(known) = self.dirty_regions.get_mut(&dirty_region) {
            known.settled = Some(seq);
        }
    }

    /// Records that both copies are equal everywhere as of this position of the stream, once the
    /// target holds it durably.
    pub fn settle(&mut self, seq: Seq) {
        for dirty_region in self.dirty_regions.values_mut() {
            dirty_region.settled = Some(dirty_region.settled.unwrap_or(seq));
        }
    }

    /// Forgets what was shipped: under every mark the copies may differ from now on.
    pub fn unsettle(&mut self) {
        for dirty_region in self.dirty_regions.values_mut() {
            dirty_region.settled = None;
        }
    }

    /// Takes the next batch to be made durable, unless one is being written.
    pub fn take_batch(&mut self) -> Option<(BatchId, Vec<DirtyRegionId>)> {
        if self.writing.is_some() || self.next.is_empty() {
            return None;
        }
        self.last_batch = self.following();
        let dirty_regions = std::mem::take(&mut self.next);
        self.writing = Some((self.last_batch, dirty_regions.clone()));
        Some((self.last_batch, dirty_regions))
    }

    /// Records that a batch is durable.
    pub fn durable(&mut self, batch: BatchId) {
        let (writing, dirty_regions) = self.writing.take().expect("a batch becomes durable once");
        assert_eq!(writing, batch, "batches become durable one by one");
        for dirty_region in dirty_regions {
            self.dirty_regions
                .get_mut(&dirty_region)
                .expect("a pending mark is not cleared")
                .pending = None;
        }
    }

    /// The last batch that is durable.
    pub fn durable_batch(&self) -> BatchId {
        match &self.writing {
            Some((batch, _)) => BatchId(batch.0 - 1),
            None => self.last_batch,
        }
    }

    /// Removes and returns the marks that no change is using and that are settled at or before
    /// `upto`: both copies hold everything under them durably. The marks in `kept` stay: changes
    /// that are held back name them without having announced themselves, and the data path forgets
    /// what the number of a cleared mark stands for.
    pub fn clear(&mut self, upto: Seq, kept: &BTreeSet<DirtyRegionId>) -> Vec<DirtyRegionId> {
        let cleared: Vec<DirtyRegionId> = self
            .dirty_regions
            .iter()
            .filter(|(_, dirty_region)| dirty_region.pending.is_none() && dirty_region.changes == 0)
            .filter(|(_, dirty_region)| dirty_region.settled.is_some_and(|seq| seq <= upto))
            .map(|(id, _)| *id)
            .filter(|id| !kept.contains(id))
            .collect();
        for dirty_region in &cleared {
            self.dirty_regions.remove(dirty_region);
        }
        cleared
    }

    /// Whether any mark is settled at or before `upto`. Marks in use count too, so that
    /// [`Intent::clear`] may still find nothing to clear.
    pub fn clearable(&self, upto: Seq) -> bool {
        self.dirty_regions
            .values()
            .any(|dirty_region| dirty_region.settled.is_some_and(|seq| seq <= upto))
    }

    /// Changes announced under `mark` and not ended.
    pub fn changes(&self, dirty_region: DirtyRegionId) -> u32 {
        self.dirty_regions.get(&dirty_region).map_or(0, |known| known.changes)
    }

    /// Whether `mark` is in the table and durable.
    pub fn is_durable(&self, dirty_region: DirtyRegionId) -> bool {
        self.dirty_regions.get(&dirty_region).is_some_and(|known| known.pending.is_none())
    }
}

#[cfg(test)]
mod tests;
