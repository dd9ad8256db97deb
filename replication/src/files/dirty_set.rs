//! The dirty set lists the parts of the local copy that may differ from the peer's copy. It is
//! stored durably in the write-intent log.
//!
//! The source's state machine identifies each dirty region by a number. This module maps the
//! numbers to [`DirtyItem`]s, such as a region of a file or a directory tree. Dirty regions are
//! cleared in memory first and in the log later. After a crash, a region that was not yet cleared
//! in the log causes an unnecessary comparison. A full log is replaced by a snapshot of the set.
//! If the snapshot does not fit either, a single record marks everything as dirty.
//!
//! The log also stores *hints*. A hint is a rename or link that the peer has not applied yet. Hints
//! save copying, but correctness does not depend on them. Finally, the log stores the *scope*,
//! which is a digest of the configured directories. Dirty items refer to a directory by its
//! position in the configuration, so they are valid only while the scope stays the same.

use std::{
    collections::{BTreeMap, HashMap},
    io,
    iter::successors,
};

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        intent::DirtyRegionId,
        item::{DirtyItem, ResyncStep},
        record::Location,
    },
};

use super::intent_log::{AppendError, IntentLog, LoadedIntentLog};
use crate::ReplicationError;

/// The maximum number of hints. Without a hint, a resync copies a renamed directory instead of
/// renaming it.
const HINTS_MAX: usize = 1_024;
/// The log is replaced by a snapshot when it holds more than one cleared region for so many dirty
/// ones. After a crash, a resync would read the cleared ones too, and copy any damage in them.
const DIRTY_PER_STALE: usize = 16;

const TAG_EVERYTHING: u8 = 0;
const TAG_ITEM: u8 = 1;
/// The tag of a hint record. A release that does not understand such a record skips it. An empty
/// hint record cancels all earlier hints.
const TAG_HINT: u8 = 2;
/// Follows [`TAG_HINT`] in a record that holds a [`ReplicationScope`]. No encoded resync step
/// begins with this byte.
const SCOPE: u8 = 0xff;
/// Follows [`TAG_HINT`] in a record that holds the value of [`DirtySet::known`].
const KNOWN: u8 = 0xfe;
/// Follows [`TAG_HINT`] in a record that has no content. The log contains this record while
/// [`DirtySet::is_rescoped`] is true.
const RESCOPED: u8 = 0xfd;

/// A digest of the configuration that says what is replicated.
pub type ReplicationScope = [u8; 16];

/// The reason why a secondary has marked an item as dirty on its own initiative. Normally it only
/// stores the primary's dirty regions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OwnDirtyRegion {
    /// The resync changes an item that the primary's dirty regions do not cover. The item stays
    /// dirty until the resync ends.
    Resync,
    /// A directory could not be removed because it holds excluded files. It stays dirty until the
    /// next resync.
    Leftover,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum MarkOrigin {
    /// This includes all marks from before the daemon's start.
    ThisNode,
    OnlyPrimary,
}

/// The dirty regions of one module on this node.
#[derive(Debug)]
pub struct DirtySet {
    log: IntentLog,
    ids: HashMap<DirtyItem, DirtyRegionId>,
    items: HashMap<DirtyRegionId, DirtyItem>,
    /// The dirty regions that are in the log and have not been cleared in memory. Regions that were
    /// cleared only in memory reappear after a crash.
    marked: BTreeMap<DirtyRegionId, MarkOrigin>,
    everything: bool,
    /// The dirty regions that a secondary has set for its own reasons. The primary cannot clear
    /// them.
    own: HashMap<DirtyRegionId, OwnDirtyRegion>,
    hints: Vec<ResyncStep>,
    hints_logged: usize,
    /// The scope to which the dirty regions refer, or `None` if the log does not record it.
    scope: Option<ReplicationScope>,
    is_rescoped: bool,
    /// The input for the scan that finds *offline changes*, which are changes made while no data
    /// path was running. These opaque bytes hold the directories' inode numbers and the time at
    /// which the previous data path stopped. They are stored until the scan has finished.
    known: Option<Vec<u8>>,
    stale: usize,
    /// Whether a write to the log has failed, so that the log may lack some dirty regions.
    unsure: bool,
    next: u64,
}

impl DirtySet {
    /// Builds the set from the records of a log. If the log is damaged, everything is marked as
    /// dirty.
    pub fn recovered(loaded: LoadedIntentLog) -> io::Result<Self> {
        let LoadedIntentLog { log, records, mut rotten } = loaded;
        let mut set = Self {
            log,
            ids: HashMap::new(),
            items: HashMap::new(),
            marked: BTreeMap::new(),
            everything: false,
            own: HashMap::new(),
            hints: Vec::new(),
            hints_logged: 0,
            scope: None,
            is_rescoped: false,
            known: None,
            stale: 0,
            unsure: false,
            next: 0,
        };
        for record in &records {
            match record.split_first() {
                Some((&TAG_EVERYTHING, [])) => set.everything = true,
                Some((&TAG_ITEM, bytes)) => match DirtyItem::decode(bytes) {
                    Ok(item) => {
                        let id = set.id(item);
                        set.marked.insert(id, MarkOrigin::ThisNode);
                    }
                    Err(_) => rotten = true,
                },
                Some((&TAG_HINT, [])) => set.hints.clear(),
                Some((&TAG_HINT, [SCOPE, scope @ ..])) => set.scope = scope.try_into().ok(),
                Some((&TAG_HINT, [RESCOPED])) => set.is_rescoped = true,
                Some((&TAG_HINT, [KNOWN, known @ ..])) => set.known = Some(known.to_vec()),
                Some((&TAG_HINT, bytes)) => {
                    if let Ok(hint) = ResyncStep::decode(bytes) {
                        set.hint(hint);
                    }
                }
                _ => rotten = true,
            }
        }
        set.hints_logged = set.hints.len();
        if rotten {
            tracing::error!("the write-intent log is damaged: the whole copy will be compared");
            set.everything = true;
            set.snapshot().map_err(io::Error::other)?;
        }
        Ok(set)
    }

    /// Sets the scope. If the dirty regions were recorded for a different scope, everything is
    /// marked as dirty.
    pub fn set_scope(&mut self, scope: ReplicationScope) -> Result<(), ReplicationError> {
        match self.scope.replace(scope) {
            Some(known) if known == scope => return Ok(()),
            Some(_) => {
                tracing::info!(
                    "the set of replicated directories has changed: the whole copy will be compared"
                );
                self.ids.clear();
                self.items.clear();
                self.marked.clear();
                self.hints.clear();
                self.known = None;
                self.everything = true;
                self.is_rescoped = true;
            }
            None => {}
        }
        self.rewrite()
    }

    /// Returns whether the scope has changed since this node last took a role.
    pub const fn is_rescoped(&self) -> bool {
        self.is_rescoped
    }

    /// Records durably that the change of scope has been handled.
    pub fn forget_rescoping(&mut self) -> Result<(), ReplicationError> {
        if std::mem::take(&mut self.is_rescoped) { self.rewrite() } else { Ok(()) }
    }

    /// Returns what the previous data path knew about the directories when it shut down. Returns
    /// `None` if no scan for offline changes is outstanding.
    pub fn known(&self) -> Option<&[u8]> {
        self.known.as_deref()
    }

    /// Stores the value for [`known`](Self::known) and rewrites the log with all dirty regions.
    /// Pass `None` if no scan for offline changes is needed.
    pub fn set_known(&mut self, known: Option<Vec<u8>>) -> Result<(), ReplicationError> {
        self.known = known;
        self.rewrite()
    }

    /// Returns all dirty regions. The list includes [`DirtyRegionId::EVERYTHING`] if the whole copy
    /// is dirty.
    pub fn dirty_regions(&self) -> Vec<DirtyRegionId> {
        let everything = self.everything.then_some(DirtyRegionId::EVERYTHING);
        self.marked.keys().copied().chain(everything).collect()
    }

    /// Returns the id of `item`, and assigns a new id if the item has none.
    pub fn id(&mut self, item: DirtyItem) -> DirtyRegionId {
        if let Some(id) = self.ids.get(&item) {
            return *id;
        }
        let id = DirtyRegionId(self.next);
        self.next += 1;
        self.items.insert(id, item.clone());
        self.ids.insert(item, id);
        id
    }

    pub fn item(&self, id: DirtyRegionId) -> Option<&DirtyItem> {
        self.items.get(&id)
    }

    /// Returns whether `item` is durably marked as dirty.
    pub fn is_dirty(&self, item: &DirtyItem) -> bool {
        self.ids.get(item).is_some_and(|id| self.marked.contains_key(id))
    }

    /// Returns whether `item` is dirty or is about to be marked as dirty.
    pub fn knows(&self, item: &DirtyItem) -> bool {
        self.ids.contains_key(item)
    }

    /// Returns every item that is dirty or is about to be marked as dirty.
    pub fn items(&self) -> impl Iterator<Item = &DirtyItem> {
        self.ids.keys()
    }

    /// Returns whether a durable dirty item covers `place` and everything below it.
    pub(super) fn covers(&self, place: &Location) -> bool {
        let mut places = successors(Some(place.clone()), |at| Some(at.split()?.0));
        self.everything || places.any(|directory| self.is_dirty(&DirtyItem::Tree { directory }))
    }

    /// Durably marks items as dirty for one of the secondary's own reasons.
    pub fn persist_own(
        &mut self,
        items: impl IntoIterator<Item = DirtyItem>,
        why: OwnDirtyRegion,
    ) -> Result<(), ReplicationError> {
        let needed =
            |item: &DirtyItem| why == OwnDirtyRegion::Leftover || !self.covers(item.place());
        let items: Vec<DirtyItem> = items.into_iter().filter(needed).collect();
        let dirty_regions: Vec<DirtyRegionId> =
            items.into_iter().map(|item| self.id(item)).collect();
        for dirty_region in &dirty_regions {
            let known = self.own.entry(*dirty_region).or_insert(why);
            *known = why.max(*known);
        }
        let is_new = |dirty_region| !self.marked.contains_key(dirty_region);
        if dirty_regions.iter().any(is_new) { self.persist(&dirty_regions) } else { Ok(()) }
    }

    /// Stores the primary's dirty regions durably on the secondary.
    pub fn persist_from_primary(
        &mut self,
        dirty_regions: &[DirtyRegionId],
    ) -> Result<(), ReplicationError> {
        for dirty_region in dirty_regions {
            if self.own.get(dirty_region) == Some(&OwnDirtyRegion::Resync) {
                self.own.remove(dirty_region);
            }
        }
        let mut theirs = dirty_regions.to_vec();
        theirs.retain(|id| self.marked.get(id) != Some(&MarkOrigin::ThisNode));
        self.persist(dirty_regions)?;
        for id in theirs {
            self.marked.entry(id).and_modify(|origin| *origin = MarkOrigin::OnlyPrimary);
        }
        Ok(())
    }

    /// Returns the dirty regions that only the primary has set.
    pub fn marked_by_primary(&self) -> impl Iterator<Item = DirtyRegionId> {
        let theirs = self.marked.iter().filter(|(_, origin)| **origin == MarkOrigin::OnlyPrimary);
        theirs.map(|(id, _)| *id).filter(|id| !self.own.contains_key(id))
    }

    /// Clears the dirty regions that the primary has cleared. A region stays dirty if the secondary
    /// has set it for its own reasons.
    pub fn clear_from_primary(&mut self, dirty_regions: &[DirtyRegionId]) {
        let foreign =
            dirty_regions.iter().filter(|dirty_region| !self.own.contains_key(dirty_region));
        self.clear_now(&foreign.copied().collect::<Vec<_>>());
    }

    /// Clears the dirty regions that the secondary set during a resync. Call this when the resync
    /// has ended and all copied data is durable.
    pub fn resync_ended(&mut self) {
        let ended = self.own.iter().filter(|(_, why)| **why == OwnDirtyRegion::Resync);
        self.clear_now(&ended.map(|(dirty_region, _)| *dirty_region).collect::<Vec<_>>());
    }

    /// Returns whether the whole copy is marked as dirty.
    pub const fn is_everything(&self) -> bool {
        self.everything
    }

    /// Records a rename or link as a hint for the next resync.
    pub fn hint(&mut self, hint: ResyncStep) {
        if self.hints.len() < HINTS_MAX {
            self.hints.push(hint);
        }
    }

    /// Returns the renames and links that a resync tries before it copies anything.
    pub fn hints(&self) -> Vec<ResyncStep> {
        self.hints.clone()
    }

    /// Writes dirty regions durably to the log.
    ///
    /// Fails if the log cannot be written. In that case, only data that is already dirty may be
    /// changed.
    pub fn persist(&mut self, dirty_regions: &[DirtyRegionId]) -> Result<(), ReplicationError> {
        let everything = dirty_regions.contains(&DirtyRegionId::EVERYTHING);
        let mut records = Vec::with_capacity(dirty_regions.len());
        for id in dirty_regions {
            if let Some(item) = self.items.get(id)
                && self.marked.insert(*id, MarkOrigin::ThisNode).is_none()
            {
                records.push(tagged(TAG_ITEM, &item.encode()));
            }
        }
        if everything && !self.everything {
            self.everything = true;
            records.push(vec![TAG_EVERYTHING]);
        }
        for hint in &self.hints[self.hints_logged..] {
            records.push(tagged(TAG_HINT, &hint.encode()));
        }
        if mutant::active(Mutant::FileDirtyRegionsNotLogged) {
            records.clear();
        }
        let appended = if self.unsure { Err(AppendError::Full) } else { self.log.append(&records) };
        let written = match appended {
            Err(AppendError::Full) => self.snapshot(),
            other => other,
        };
        self.unsure = written.is_err();
        written?;
        self.hints_logged = self.hints.len();
        Ok(())
    }

    /// Rewrites the whole log. This is needed after the log was read, because its records may have
    /// come from a cache and may not be durable.
    pub fn rewrite(&mut self) -> Result<(), ReplicationError> {
        Ok(self.snapshot()?)
    }

    /// Clears dirty regions in memory immediately. The log follows later if they are only a few.
    pub fn clear(&mut self, dirty_regions: &[DirtyRegionId]) {
        self.clear_beyond(dirty_regions, self.marked.len() / DIRTY_PER_STALE);
    }

    /// Clears dirty regions in memory and in the log, so that they do not reappear after a crash.
    pub fn clear_now(&mut self, dirty_regions: &[DirtyRegionId]) {
        self.clear_beyond(dirty_regions, 0);
    }

    fn clear_beyond(&mut self, dirty_regions: &[DirtyRegionId], stale_max: usize) {
        for id in dirty_regions {
            self.own.remove(id);
            if self.marked.remove(id).is_some() {
                self.stale += 1;
            }
            if *id == DirtyRegionId::EVERYTHING && self.everything {
                self.everything = false;
                self.stale += 1;
            }
            if let Some(item) = self.items.remove(id) {
                self.ids.remove(&item);
            }
        }
        let empty = self.marked.is_empty() && !self.everything;
        if !dirty_regions.is_empty() {
            self.void_hints();
        }
        if self.stale > 0 && (empty || self.stale > stale_max) {
            // A failure is harmless, because the old records remain valid.
            if let Err(error) = self.snapshot() {
                tracing::warn!(%error, "the write-intent log cannot be compacted");
            }
        }
    }

    /// Discards all hints. They may be outdated once the peer's copy has changed.
    pub fn void_hints(&mut self) {
        self.hints.clear();
        if std::mem::take(&mut self.hints_logged) > 0 && !self.unsure {
            self.unsure = self.log.append(&[vec![TAG_HINT]]).is_err();
        }
    }

    /// Durably clears every dirty region. Call this when the peer has taken over the dirty regions.
    pub fn clear_all(&mut self) {
        let dirty_regions = self.dirty_regions();
        self.clear(&dirty_regions);
    }

    fn snapshot(&mut self) -> Result<(), AppendError> {
        let mut records: Vec<Vec<u8>> = Vec::with_capacity(self.marked.len() + 2);
        records.extend(self.scope.map(|scope| [&[TAG_HINT, SCOPE], &scope[..]].concat()));
        records.extend(self.known.as_ref().map(|known| [&[TAG_HINT, KNOWN], &known[..]].concat()));
        records.extend(self.is_rescoped.then(|| vec![TAG_HINT, RESCOPED]));
        let scopes = records.len();
        if self.everything {
            records.push(vec![TAG_EVERYTHING]);
        }
        let items = self.marked.keys().filter_map(|id| self.items.get(id));
        records.extend(items.map(|item| tagged(TAG_ITEM, &item.encode())));
        records.extend(self.hints.iter().map(|hint| tagged(TAG_HINT, &hint.encode())));
        match self.log.replace(&records) {
            Err(AppendError::Full) => {
                // The snapshot does not fit, so mark everything as dirty, but only in the log. The
                // set in memory keeps the individual regions and clears them one by one.
                self.hints.clear();
                records.truncate(scopes);
                records.push(vec![TAG_EVERYTHING]);
                self.log.replace(&records)?;
            }
            other => other?,
        }
        self.hints_logged = self.hints.len();
        self.stale = 0;
        Ok(())
    }
}

fn tagged(tag: u8, bytes: &[u8]) -> Vec<u8> {
    let mut record = Vec::with_capacity(1 + bytes.len());
    record.push(tag);
    record.extend_from_slice(bytes);
    record
}
