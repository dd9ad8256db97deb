//! Tracks the dirty regions, which are the parts of the local copy that may differ from the peer's
//! copy.
//!
//! A dirty region is identified by an opaque number. The data path assigns such numbers to regions
//! of a file, to the entries of a directory and to ranges of blocks. The invariant is: **before any
//! byte of a region changes locally, the region is durably marked as dirty in the local
//! write-intent log.** A region is cleared only when all its data are known to be durable in both
//! copies. Regions are cleared lazily and in batches.
//!
//! This file keeps the table of dirty regions in memory, and decides what must be written. The data
//! path writes the write-intent log.
//!
//! Sources: DRBD user guide, "activity log" and "quick-sync bitmap".

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    ids::Seq,
    mutant::{Mutant, active},
};

/// The id of a dirty region. A region is a part of the copy that is marked as dirty, compared and
/// copied as one unit.
///
/// Only the data path knows which data an id stands for. The two ends of a stream convert their ids
/// to and from [`super::stream::ItemKey`].
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct DirtyRegionId(pub u64);

impl DirtyRegionId {
    /// The region that covers the whole copy. It is used when individual regions can no longer be
    /// tracked.
    pub const EVERYTHING: Self = Self(u64::MAX);
}

/// The id of a batch. The dirty regions of a batch are made durable together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct BatchId(pub u64);

/// The maximum number of regions that one change may make dirty.
pub const DIRTY_REGIONS_PER_CHANGE_MAX: usize = 7;

/// The maximum number of individual dirty regions. Beyond this number, the whole copy is marked as
/// dirty.
pub const DIRTY_REGIONS_MAX: usize = 1 << 20;

/// The dirty regions of one change, stored without a heap allocation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct DirtyRegionSet {
    ids: [DirtyRegionId; DIRTY_REGIONS_PER_CHANGE_MAX],
    count: u8,
}

impl DirtyRegionSet {
    /// Returns the set for a change that affects one region.
    pub fn one(dirty_region: DirtyRegionId) -> Self {
        Self::of(&[dirty_region])
    }

    /// Returns the set for a change that affects up to [`DIRTY_REGIONS_PER_CHANGE_MAX`] regions. If
    /// a change affects more regions, the data path must use a coarser region instead.
    pub fn of(dirty_regions: &[DirtyRegionId]) -> Self {
        assert!(
            dirty_regions.len() <= DIRTY_REGIONS_PER_CHANGE_MAX,
            "a change has too many dirty regions"
        );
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
struct RegionState {
    /// The batch that will make the region durable in the log, or `None` if it is already durable.
    pending: Option<BatchId>,
    /// The number of admitted changes in this region that have not finished locally.
    changes: u32,
    /// The two copies of this region are equal once the target has made the stream durable up to
    /// this position. `None` if the copies may differ regardless of what the target acknowledges.
    settled: Option<Seq>,
    precopy: RegionPrecopy,
}

/// How far the latest content of a region is on its way to the target of a pre-copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RegionPrecopy {
    Due,
    InPass,
    Durable,
}

#[derive(Debug, Clone, Default)]
pub struct Intent {
    dirty_regions: BTreeMap<DirtyRegionId, RegionState>,
    next: Vec<DirtyRegionId>,
    writing: Option<(BatchId, Vec<DirtyRegionId>)>,
    last_batch: BatchId,
    /// Whether a region must also reach the target of a pre-copy before it is cleared.
    awaits_precopy: bool,
    /// The regions that are dirty only because this node, as secondary, has stored its primary's.
    inherited: BTreeSet<DirtyRegionId>,
}

impl Intent {
    /// Creates the table from the content of the write-intent log. An unreadable log counts as
    /// [`DirtyRegionId::EVERYTHING`].
    ///
    /// The caller must first sync the log that it has read, because this table treats every
    /// recovered region as durable. After a crash of the process, a region may be recorded only in
    /// the page cache. If the peer cleared that region in its own log, a power cut could erase the
    /// last record of it.
    pub fn recovered(dirty_regions: impl IntoIterator<Item = DirtyRegionId>) -> Self {
        let known =
            RegionState { pending: None, changes: 0, settled: None, precopy: RegionPrecopy::Due };
        Self {
            dirty_regions: dirty_regions
                .into_iter()
                .map(|dirty_region| (dirty_region, known))
                .collect(),
            ..Self::default()
        }
    }

    pub fn set_inherited(&mut self, dirty_regions: BTreeSet<DirtyRegionId>) {
        self.inherited = dirty_regions;
    }

    /// Returns the dirty regions, except those that are only inherited from the former primary.
    pub fn own_regions(&self) -> impl Iterator<Item = DirtyRegionId> + '_ {
        self.dirty_regions().filter(|it| !self.inherited.contains(it))
    }

    pub fn count(&self) -> usize {
        self.dirty_regions.len()
    }

    /// Returns whether `dirty_region` is in the table, even if it is not durable yet.
    pub fn has(&self, dirty_region: DirtyRegionId) -> bool {
        self.dirty_regions.contains_key(&dirty_region)
    }

    /// Returns whether the whole copy is marked as dirty.
    pub fn everything(&self) -> bool {
        self.dirty_regions.contains_key(&DirtyRegionId::EVERYTHING)
    }

    /// Returns all dirty regions in the order of their ids.
    pub fn dirty_regions(&self) -> impl Iterator<Item = DirtyRegionId> + '_ {
        self.dirty_regions.keys().copied()
    }

    /// Registers the start of a change in `dirty_region`. Returns the batch that the change must
    /// wait for, or `None` if the region is already durable in the log. `settled` is the stream's
    /// current position, or `None` if changes are not being shipped. If the region is already
    /// dirty, `settled` is ignored.
    pub fn touch(&mut self, dirty_region: DirtyRegionId, settled: Option<Seq>) -> Option<BatchId> {
        self.inherited.remove(&dirty_region);
        if let Some(known) = self.dirty_regions.get_mut(&dirty_region) {
            known.changes += 1;
            if !active(Mutant::PrecopyMissesChanges) {
                known.precopy = RegionPrecopy::Due;
            }
            return known.pending;
        }
        let batch = self.insert(dirty_region, settled);
        self.dirty_regions.get_mut(&dirty_region).expect("it has just been inserted").changes = 1;
        batch
    }

    /// Marks a region as dirty without a local change, because the region is dirty on the peer.
    /// Returns the batch to wait for, or `None` if the region is already durable in the log.
    pub fn add(&mut self, dirty_region: DirtyRegionId) -> Option<BatchId> {
        self.inherited.remove(&dirty_region);
        if let Some(known) = self.dirty_regions.get_mut(&dirty_region) {
            (known.settled, known.precopy) = (None, RegionPrecopy::Due);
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
        self.dirty_regions.insert(
            dirty_region,
            RegionState { pending: Some(batch), changes: 0, settled, precopy: RegionPrecopy::Due },
        );
        self.next.push(dirty_region);
        Some(batch)
    }

    fn following(&self) -> BatchId {
        BatchId(self.last_batch.0 + 1)
    }

    /// Registers the end of a change in `dirty_region`. `settled` is the stream position at which
    /// the change was shipped. It is `None` if the change was not shipped or its effect is unknown.
    pub fn applied(&mut self, dirty_region: DirtyRegionId, settled: Option<Seq>) {
        let known =
            self.dirty_regions.get_mut(&dirty_region).expect("a dirty region outlives its changes");
        known.changes = known.changes.checked_sub(1).expect("each change ends once");
        known.settled = match (known.settled, settled) {
            (Some(_), Some(seq)) => Some(seq),
            // If the copies already differed in this region, shipping a later change does not make
            // them equal.
            _ => None,
        };
    }

    /// Registers the end of a change in `dirty_region` that modified nothing.
    pub fn unchanged(&mut self, dirty_region: DirtyRegionId) {
        let known =
            self.dirty_regions.get_mut(&dirty_region).expect("a dirty region outlives its changes");
        known.changes = known.changes.checked_sub(1).expect("each change ends once");
    }

    /// Records that all data of `dirty_region` were copied, at or before the stream position `seq`.
    pub fn copied(&mut self, dirty_region: DirtyRegionId, seq: Seq) {
        if let Some(known) = self.dirty_regions.get_mut(&dirty_region) {
            known.settled = Some(seq);
        }
    }

    /// Records that the two copies will be equal in every region when the stream position `seq` is
    /// durable on the target.
    pub fn settle(&mut self, seq: Seq) {
        for dirty_region in self.dirty_regions.values_mut() {
            dirty_region.settled = Some(dirty_region.settled.unwrap_or(seq));
        }
    }

    /// Discards the stream positions of all regions, so that the copies count as possibly different
    /// in every dirty region.
    pub fn unsettle(&mut self) {
        for dirty_region in self.dirty_regions.values_mut() {
            dirty_region.settled = None;
        }
    }

    /// Returns the next batch to write to the log. Returns `None` if there is nothing to write or a
    /// batch is still being written.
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
        assert_eq!(writing, batch, "batches must become durable in order");
        for dirty_region in dirty_regions {
            self.dirty_regions
                .get_mut(&dirty_region)
                .expect("a pending dirty region is not cleared")
                .pending = None;
        }
    }

    /// Returns the last batch that is durable.
    pub fn durable_batch(&self) -> BatchId {
        match &self.writing {
            Some((batch, _)) => BatchId(batch.0 - 1),
            None => self.last_batch,
        }
    }

    /// Removes and returns the regions that are durably equal in both copies. A region qualifies if
    /// no change is in progress in it and its stream position is at most `upto`.
    ///
    /// The regions in `kept` are not removed. They belong to changes that are still waiting for
    /// admission, which this table does not count yet. Clearing one of them would make the data
    /// path forget what its id stands for.
    pub fn clear(&mut self, upto: Seq, kept: &BTreeSet<DirtyRegionId>) -> Vec<DirtyRegionId> {
        let cleared: Vec<DirtyRegionId> = self
            .dirty_regions
            .iter()
            .filter(|(_, dirty_region)| dirty_region.pending.is_none() && dirty_region.changes == 0)
            .filter(|(_, dirty_region)| self.is_equal_at(dirty_region, upto))
            .map(|(id, _)| *id)
            .filter(|id| !kept.contains(id))
            .collect();
        for dirty_region in &cleared {
            self.dirty_regions.remove(dirty_region);
        }
        cleared
    }

    /// Returns whether any region has a stream position of at most `upto`. Regions with changes in
    /// progress count too, so [`Intent::clear`] may still find nothing to clear.
    pub fn clearable(&self, upto: Seq) -> bool {
        self.dirty_regions.values().any(|dirty_region| self.is_equal_at(dirty_region, upto))
    }

    fn is_equal_at(&self, region: &RegionState, upto: Seq) -> bool {
        region.settled.is_some_and(|seq| seq <= upto)
            && (!self.awaits_precopy || region.precopy == RegionPrecopy::Durable)
    }

    /// Begins (`true`) or ends (`false`) a pre-copy.
    pub fn await_precopy(&mut self, awaits: bool) {
        self.awaits_precopy = awaits && !active(Mutant::PrecopyHoldsNothing);
        self.dirty_regions.values_mut().for_each(|it| it.precopy = RegionPrecopy::Due);
    }

    /// Returns the regions for the next pass of a pre-copy. A region with a change in progress is
    /// left for a later pass.
    pub fn begin_precopy_pass(&mut self) -> Vec<DirtyRegionId> {
        let mut listed = Vec::new();
        for (id, region) in &mut self.dirty_regions {
            if region.precopy == RegionPrecopy::Due && region.changes == 0 {
                region.precopy = RegionPrecopy::InPass;
                listed.push(*id);
            }
        }
        listed
    }

    /// Records that the pass is durable on the target of the pre-copy.
    pub fn end_precopy_pass(&mut self) {
        let all = self.dirty_regions.values_mut();
        let copied = all.filter(|it| it.precopy == RegionPrecopy::InPass);
        copied.for_each(|it| it.precopy = RegionPrecopy::Durable);
    }

    /// Returns the number of changes in progress in `dirty_region`.
    pub fn changes(&self, dirty_region: DirtyRegionId) -> u32 {
        self.dirty_regions.get(&dirty_region).map_or(0, |known| known.changes)
    }

    /// Returns whether `dirty_region` is in the table and is durable in the log.
    pub fn is_durable(&self, dirty_region: DirtyRegionId) -> bool {
        self.dirty_regions.get(&dirty_region).is_some_and(|known| known.pending.is_none())
    }
}

#[cfg(test)]
mod tests;
