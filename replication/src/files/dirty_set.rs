//! The dirty set: which parts of the local copy may differ from the peer's, kept durable in the
//! write-intent log.
//!
//! The source's machine knows dirty regions as numbers, called marks; here they stand for
//! [`DirtyItem`]s. Clearing is lazy: a mark that is cleared here and not yet in the log costs a
//! comparison after a crash, nothing else. When even a snapshot does not fit, the log holds one
//! record that stands for everything.
//!
//! Hints ride along: renames and links that the peer has not carried out. They save copying;
//! nothing depends on them. The log also knows for which directories its marks were made: they name
//! them by position.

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

/// Hints kept at most; without them renamed directories are copied.
const HINTS_MAX: usize = 1_024;
/// Cleared marks still in the log after which a snapshot is written.
const STALE_MAX: usize = 2_048;

const TAG_EVERYTHING: u8 = 0;
const TAG_ITEM: u8 = 1;
/// A release that does not know records of this kind skips them. An empty one voids the hints
/// before it.
const TAG_HINT: u8 = 2;
/// Follows [`TAG_HINT`] before a [`ReplicationScope`]; no encoded step begins with this byte.
const SCOPE: u8 = 0xff;
/// The same before the note of [`DirtySet::known`].
const KNOWN: u8 = 0xfe;
/// Follows [`TAG_HINT`] alone, while [`DirtySet::is_rescoped`] holds.
const RESCOPED: u8 = 0xfd;

/// Digest of what is replicated.
pub type ReplicationScope = [u8; 16];

/// Why a secondary has set a mark itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum OwnDirtyRegion {
    /// The resync copies more than the primary's marks promise. It lasts until the resync ends.
    Resync,
    /// A directory has stayed because it holds excluded files. It lasts until the next resync.
    Leftover,
}

/// The marks of one module on this node.
#[derive(Debug)]
pub struct DirtySet {
    log: IntentLog,
    ids: HashMap<DirtyItem, DirtyRegionId>,
    items: HashMap<DirtyRegionId, DirtyItem>,
    /// Marks in the log, except those that are cleared here and would come back after a crash.
    marked: BTreeMap<DirtyRegionId, ()>,
    everything: bool,
    /// Marks that a secondary has set for its own reasons, so that its primary cannot clear them.
    own: HashMap<DirtyRegionId, OwnDirtyRegion>,
    hints: Vec<ResyncStep>,
    hints_logged: usize,
    /// What the marks were made for; `None`: the log does not say.
    scope: Option<ReplicationScope>,
    is_rescoped: bool,
    /// What was known of the directories when the last data path ended, until later changes have
    /// been searched for.
    known: Option<Vec<u8>>,
    stale: usize,
    /// The log may hold less than is marked here.
    unsure: bool,
    next: u64,
}

impl DirtySet {
    /// Takes over what was read from a log. If that is `rotten`, everything is marked.
    pub fn recovered(loaded: LoadedIntentLog) -> io::Result<Self> {
        let LoadedIntentLog { log, records, mut rotten } = loaded;
        let mut table = Self {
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
                Some((&TAG_EVERYTHING, [])) => table.everything = true,
                Some((&TAG_ITEM, bytes)) => match DirtyItem::decode(bytes) {
                    Ok(item) => {
                        let id = table.id(item);
                        table.marked.insert(id, ());
                    }
                    Err(_) => rotten = true,
                },
                Some((&TAG_HINT, [])) => table.hints.clear(),
                Some((&TAG_HINT, [SCOPE, scope @ ..])) => table.scope = scope.try_into().ok(),
                Some((&TAG_HINT, [RESCOPED])) => table.is_rescoped = true,
                Some((&TAG_HINT, [KNOWN, known @ ..])) => table.known = Some(known.to_vec()),
                Some((&TAG_HINT, bytes)) => {
                    if let Ok(hint) = ResyncStep::decode(bytes) {
                        table.hint(hint);
                    }
                }
                _ => rotten = true,
            }
        }
        table.hints_logged = table.hints.len();
        if rotten {
            tracing::error!("the intent log is damaged: the whole copy will be compared");
            table.everything = true;
            table.snapshot().map_err(io::Error::other)?;
        }
        Ok(table)
    }

    /// Says what is replicated. If the marks were made for something else, everything is marked.
    pub fn set_scope(&mut self, scope: ReplicationScope) -> Result<(), ReplicationError> {
        match self.scope.replace(scope) {
            Some(known) if known == scope => return Ok(()),
            Some(_) => {
                tracing::info!("other directories are replicated: the whole copy will be compared");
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

    /// Whether the scope has changed since this node last took a role.
    pub const fn is_rescoped(&self) -> bool {
        self.is_rescoped
    }

    /// Notes durably that the change of scope has been dealt with.
    pub fn forget_rescoping(&mut self) -> Result<(), ReplicationError> {
        if std::mem::take(&mut self.is_rescoped) { self.rewrite() } else { Ok(()) }
    }

    /// What was known when a data path ended, if nobody has looked for later changes since.
    pub fn known(&self) -> Option<&[u8]> {
        self.known.as_deref()
    }

    /// Writes that down together with every mark; `None`: there is nothing to search for.
    pub fn set_known(&mut self, known: Option<Vec<u8>>) -> Result<(), ReplicationError> {
        self.known = known;
        self.rewrite()
    }

    /// Every mark in the log, [`DirtyRegionId::EVERYTHING`] among them if the whole copy is marked.
    pub fn dirty_regions(&self) -> Vec<DirtyRegionId> {
        let everything = self.everything.then_some(DirtyRegionId::EVERYTHING);
        self.marked.keys().copied().chain(everything).collect()
    }

    /// The number that stands for `item`, a new one if it has none.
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

    /// Whether `item` is marked durably.
    pub fn is_dirty(&self, item: &DirtyItem) -> bool {
        self.ids.get(item).is_some_and(|id| self.marked.contains_key(id))
    }

    /// Whether `item` is marked or about to be.
    pub fn knows(&self, item: &DirtyItem) -> bool {
        self.ids.contains_key(item)
    }

    /// Every item that is marked or about to be.
    pub fn items(&self) -> impl Iterator<Item = &DirtyItem> {
        self.ids.keys()
    }

    /// Whether a durable mark covers all that is at or below a place.
    pub(super) fn covers(&self, place: &Location) -> bool {
        let mut places = successors(Some(place.clone()), |at| Some(at.split()?.0));
        self.everything || places.any(|directory| self.is_dirty(&DirtyItem::Tree { directory }))
    }

    /// Makes marks of the secondary's own durable.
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

    /// Makes marks of the primary durable on the secondary.
    pub fn persist_told(
        &mut self,
        dirty_regions: &[DirtyRegionId],
    ) -> Result<(), ReplicationError> {
        for dirty_region in dirty_regions {
            if self.own.get(dirty_region) == Some(&OwnDirtyRegion::Resync) {
                self.own.remove(dirty_region);
            }
        }
        self.persist(dirty_regions)
    }

    /// The primary has cleared these marks.
    pub fn clear_told(&mut self, dirty_regions: &[DirtyRegionId]) {
        let told = dirty_regions.iter().filter(|dirty_region| !self.own.contains_key(dirty_region));
        self.clear_now(&told.copied().collect::<Vec<_>>());
    }

    /// The resync has ended, and all that it has copied is durable.
    pub fn resync_ended(&mut self) {
        let ended = self.own.iter().filter(|(_, why)| **why == OwnDirtyRegion::Resync);
        self.clear_now(&ended.map(|(dirty_region, _)| *dirty_region).collect::<Vec<_>>());
    }

    /// Whether the whole copy is marked.
    pub const fn is_everything(&self) -> bool {
        self.everything
    }

    /// Remembers a rename or link.
    pub fn hint(&mut self, hint: ResyncStep) {
        if self.hints.len() < HINTS_MAX {
            self.hints.push(hint);
        }
    }

    /// What to try before anything is copied.
    pub fn hints(&self) -> Vec<ResyncStep> {
        self.hints.clone()
    }

    /// Makes marks durable.
    ///
    /// Fails if the log cannot be written; then nothing may change that is not marked already.
    pub fn persist(&mut self, dirty_regions: &[DirtyRegionId]) -> Result<(), ReplicationError> {
        let everything = dirty_regions.contains(&DirtyRegionId::EVERYTHING);
        let mut records = Vec::with_capacity(dirty_regions.len());
        for id in dirty_regions {
            if let Some(item) = self.items.get(id)
                && self.marked.insert(*id, ()).is_none()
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

    /// Writes the whole log anew, because what was read from it may be in a cache only.
    pub fn rewrite(&mut self) -> Result<(), ReplicationError> {
        Ok(self.snapshot()?)
    }

    /// Clears marks: here at once, in the log later.
    pub fn clear(&mut self, dirty_regions: &[DirtyRegionId]) {
        self.clear_beyond(dirty_regions, STALE_MAX);
    }

    /// Clears marks in the log too, so that a crash does not bring them back.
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
            // Failing costs nothing: the old records stand.
            if let Err(error) = self.snapshot() {
                tracing::warn!(%error, "the intent log cannot be compacted");
            }
        }
    }

    /// Forgets renames and links: the peer has performed some of them and changed further since.
    pub fn void_hints(&mut self) {
        self.hints.clear();
        if std::mem::take(&mut self.hints_logged) > 0 && !self.unsure {
            self.unsure = self.log.append(&[vec![TAG_HINT]]).is_err();
        }
    }

    /// Takes every mark out, durably: the peer holds them.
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
                // In the log only: here the marks are still known and cleared one by one.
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
