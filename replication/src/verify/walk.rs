//! Walks through both copies, depth first, during a verification run. The walk chooses the next
//! request and compares the replies of the two nodes.
//!
//! The requests that have not been sent yet form a stack, which holds at most one listing for each
//! level of the tree. An interrupted run resumes from that stack.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    ops::Range,
};

use havre_core::{
    mutant::{self, Mutant},
    replication::{item::Digest, record::Location},
};
use serde::{Deserialize, Serialize};

use super::{
    CopyDifference, CopySide, DescribedEntry, DifferenceKind, EntryShape, ItemDescription,
    VerifiedItem, VerifyQuestion,
};
use crate::files::geometry::FileGeometry;

/// A run ends early when it has found this many differences, or when their paths together reach
/// `DIFFERENCE_BYTES_MAX`. The limits exist because all differences must fit in one element of the
/// stream.
pub const DIFFERENCES_MAX: usize = 1_000;
const DIFFERENCE_BYTES_MAX: usize = 128 << 10;
/// The maximum number of hard-linked files that are remembered. A file counts once for each node.
const LINKED_MAX: usize = 100_000;

/// The stored state of the current run or the last run.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyProgress {
    due: Vec<VerifyQuestion>,
    found: Vec<CopyDifference>,
    /// The differences that earlier runs found. A differing file may have been renamed in the
    /// meantime, so these differences are dropped only at the end of a complete run. See
    /// [`CopyVerifier::names_moved`].
    earlier: Vec<CopyDifference>,
    pub bytes: u64,
    pub entries: u64,
    /// The number of names whose hard links were not compared, because too many files have several
    /// links.
    pub unchecked_links: u64,
    /// Whether the run ended because it reached the limit on differences.
    pub is_cut_short: bool,
}

impl VerifyProgress {
    /// Returns all known differences.
    pub fn differences(&self) -> Vec<CopyDifference> {
        let earlier = self.earlier.iter().filter(|known| !self.found.contains(known));
        let mut all = Vec::new();
        let mut bytes = 0;
        for difference in self.found.iter().chain(earlier).take(DIFFERENCES_MAX) {
            if bytes >= DIFFERENCE_BYTES_MAX {
                break;
            }
            bytes += difference.place.path.len();
            all.push(difference.clone());
        }
        all
    }

    fn earlier_files(&self) -> BTreeSet<Location> {
        let places = self.earlier.iter().map(|known| known.place.clone());
        places.filter(|place| !place.path.is_empty()).collect()
    }

    /// Returns the results without the run's current position in the tree.
    #[must_use]
    pub fn without_walk(&self) -> Self {
        Self { due: Vec::new(), found: self.differences(), earlier: Vec::new(), ..*self }
    }
}

#[derive(Debug)]
struct OpenQuestion {
    question: VerifyQuestion,
    primary: Option<ItemDescription>,
    secondary: Option<ItemDescription>,
}

#[derive(Debug)]
pub struct CopyVerifier {
    geometry: FileGeometry,
    progress: VerifyProgress,
    open: BTreeMap<u64, OpenQuestion>,
    last_number: u64,
    /// The hard-linked files that have been seen. The key identifies a file on one node. The value
    /// holds one of the file's names, and the inode that this name has on the other node.
    linked: HashMap<(CopySide, u8, u64), (Location, u64)>,
    /// The paths of earlier differences that this run has not compared yet.
    unobserved: BTreeSet<Location>,
    has_moved_names: bool,
}

impl CopyVerifier {
    pub fn new(progress: VerifyProgress, geometry: FileGeometry) -> Self {
        let (open, linked, unobserved) =
            (BTreeMap::new(), HashMap::new(), progress.earlier_files());
        // Assume that names have moved, because nothing is known about the time before this call.
        Self { geometry, progress, open, last_number: 0, linked, unobserved, has_moved_names: true }
    }

    /// Starts a run, which replaces any run in progress.
    pub fn start(&mut self, due: Vec<VerifyQuestion>) {
        self.stop();
        let earlier = self.progress.differences();
        self.progress = VerifyProgress { due, earlier, ..VerifyProgress::default() };
        (self.unobserved, self.has_moved_names) = (self.progress.earlier_files(), false);
    }

    /// Records that the application has renamed or linked an entry. This run may miss a file that
    /// has moved. At its end, the run therefore keeps the earlier differences whose paths it has
    /// not compared.
    pub const fn names_moved(&mut self) {
        self.has_moved_names = true;
    }

    /// Records that a repair preceded this run, so files that used to differ may no longer exist.
    pub fn after_repair(&mut self) {
        self.unobserved.clear();
    }

    /// Ends the run early, and keeps the differences that were found.
    pub fn stop(&mut self) {
        self.open.clear();
        self.linked = HashMap::new();
        self.progress = self.progress.without_walk();
    }

    /// Requeues the pending requests, because their replies will not arrive.
    pub fn interrupt(&mut self) {
        let open = std::mem::take(&mut self.open).into_values().rev();
        self.progress.due.extend(open.map(|open| open.question));
    }

    pub fn is_running(&self) -> bool {
        !self.progress.due.is_empty() || !self.open.is_empty()
    }

    pub fn open_questions(&self) -> usize {
        self.open.len()
    }

    pub fn question(&self, number: u64) -> Option<&VerifyQuestion> {
        self.open.get(&number).map(|open| &open.question)
    }

    /// Returns the results so far. To resume a run later, use [`saved`](Self::saved) instead.
    pub const fn progress(&self) -> &VerifyProgress {
        &self.progress
    }

    pub fn saved(&self) -> VerifyProgress {
        let mut saved = self.progress.clone();
        saved.due.extend(self.open.values().rev().map(|open| open.question.clone()));
        saved
    }

    /// Returns the next request for both nodes, with its number.
    pub fn next_request(&mut self) -> Option<(u64, VerifyQuestion)> {
        let mut question = self.progress.due.pop()?;
        if let VerifiedItem::Content { file, range } = &mut question.item {
            let end = range.start + 2 * self.geometry.region_bytes;
            if end < range.end {
                let rest = VerifiedItem::Content { file: file.clone(), range: end..range.end };
                self.progress.due.push(rest.at_any_time());
                range.end = end;
            }
        }
        self.last_number += 1;
        let open = OpenQuestion { question: question.clone(), primary: None, secondary: None };
        self.open.insert(self.last_number, open);
        Some((self.last_number, question))
    }

    /// Handles one node's reply. A reply to a request that is no longer pending is ignored.
    pub fn described(&mut self, number: u64, side: CopySide, description: ItemDescription) {
        let Some(mut open) = self.open.remove(&number) else { return };
        match side {
            CopySide::Primary => open.primary = Some(description),
            CopySide::Secondary => open.secondary = Some(description),
        }
        let OpenQuestion { question, primary: Some(own), secondary: Some(other) } = open else {
            self.open.insert(number, open);
            return;
        };
        self.judge(question, own, other);
        if !self.is_running() {
            let stays = |known: &CopyDifference| {
                self.has_moved_names && self.unobserved.contains(&known.place)
            };
            self.progress.earlier.retain(stays);
            self.stop();
        }
    }

    fn judge(&mut self, question: VerifyQuestion, own: ItemDescription, other: ItemDescription) {
        use ItemDescription::{SameFile, Unreadable};
        let is_exact = question.is_exact || mutant::active(Mutant::FileVerifyTrustsRacyRead);
        match question.item {
            VerifiedItem::Content { file, range } => {
                self.judge_content(file, range, is_exact, [own, other]);
            }
            item if own == Unreadable || other == Unreadable => match is_exact {
                true => self.differs(item.place(), unreadable(own == Unreadable), None),
                false => self.progress.due.push(item.exactly()),
            },
            VerifiedItem::Entry { place } => self.judge_entry(place, own, other),
            VerifiedItem::Listing { directory, .. } => self.judge_listing(&directory, [own, other]),
            VerifiedItem::SameFile { place, .. } => {
                if (own == SameFile(true)) != (other == SameFile(true)) {
                    self.differs(&place, DifferenceKind::HardLinks, None);
                }
            }
        }
    }

    fn judge_entry(&mut self, place: Location, own: ItemDescription, other: ItemDescription) {
        use ItemDescription::Entry;
        let kind = match (own, other) {
            (Entry { entry: own, .. }, Entry { entry: other, .. }) => {
                if own.content.is_none() || other.content.is_none() {
                    unreadable(own.content.is_none())
                } else if (own.shape, own.content) != (other.shape, other.content) {
                    DifferenceKind::Content
                } else {
                    self.enter(&place, &own, &other);
                    if own.attributes == other.attributes {
                        return;
                    }
                    DifferenceKind::Attributes
                }
            }
            (Entry { .. }, _) => DifferenceKind::OnlyOnPrimary,
            // A directory that holds only excluded files does not count as a difference, because
            // the secondary cannot remove it.
            (_, Entry { holds_only_excluded: false, .. }) => DifferenceKind::OnlyOnSecondary,
            _ => return,
        };
        self.differs(&place, kind, None);
    }

    fn judge_listing(&mut self, directory: &Location, sides: [ItemDescription; 2]) {
        let sides = sides.map(|side| match side {
            ItemDescription::Listing { entries, ends } => (entries, ends),
            _ => (Vec::new(), true),
        });
        // Names after the end of the shorter listing are compared by the next request.
        let cut = sides.iter().filter(|(_, ends)| !ends).filter_map(|(entries, _)| entries.last());
        let last = cut.map(|entry| entry.name.clone()).min();
        let mut names: BTreeMap<&[u8], [Option<&DescribedEntry>; 2]> = BTreeMap::new();
        for (side, (entries, _)) in sides.iter().enumerate() {
            let is_listed = |it: &&DescribedEntry| last.as_ref().is_none_or(|end| it.name <= *end);
            for entry in entries.iter().filter(is_listed) {
                names.entry(&entry.name).or_default()[side] = Some(entry);
            }
        }
        let rest = last.map(|after| VerifiedItem::Listing { directory: directory.clone(), after });
        self.progress.due.extend(rest.map(VerifiedItem::at_any_time));
        let compared = |it: &DescribedEntry| Some((it.shape, it.content?, it.attributes));
        for (name, pair) in names.into_iter().rev() {
            let place = directory.join(name);
            match pair {
                [Some(own), Some(other)]
                    if compared(own).is_some() && compared(own) == compared(other) =>
                {
                    self.enter(&place, own, other);
                }
                _ if place.check().is_err() => {}
                _ => self.progress.due.push(VerifiedItem::Entry { place }.exactly()),
            }
        }
    }

    /// Queues the requests for the content of an entry that has the same shape on both nodes.
    fn enter(&mut self, place: &Location, own: &DescribedEntry, other: &DescribedEntry) {
        self.progress.entries += 1;
        self.unobserved.remove(place);
        let item = match own.shape {
            EntryShape::Directory => {
                Some(VerifiedItem::Listing { directory: place.clone(), after: Vec::new() })
            }
            EntryShape::File { size } if size > self.geometry.block_bytes => {
                Some(VerifiedItem::Content { file: place.clone(), range: 0..size })
            }
            EntryShape::File { size } => {
                self.progress.bytes += size;
                None
            }
            EntryShape::Other => None,
        };
        self.progress.due.extend(item.map(VerifiedItem::at_any_time));
        if own.is_linked {
            self.note_link((CopySide::Primary, place.root, own.inode), place, other.inode);
        }
        if other.is_linked {
            self.note_link((CopySide::Secondary, place.root, other.inode), place, own.inode);
        }
    }

    /// Checks that names which share a file on one node also share a file on the other node.
    fn note_link(&mut self, file: (CopySide, u8, u64), place: &Location, counterpart: u64) {
        if self.linked.len() >= LINKED_MAX && !self.linked.contains_key(&file) {
            self.progress.unchecked_links += u64::from(file.0 == CopySide::Primary);
        } else if let Some((other, known)) = self.linked.insert(file, (place.clone(), counterpart))
            && known != counterpart
            && !mutant::active(Mutant::FileVerifyIgnoresLinks)
        {
            self.progress
                .due
                .push(VerifiedItem::SameFile { place: place.clone(), other }.exactly());
        }
    }

    fn judge_content(
        &mut self,
        file: Location,
        range: Range<u64>,
        is_exact: bool,
        sides: [ItemDescription; 2],
    ) {
        if sides.contains(&ItemDescription::Absent) && self.progress.earlier_files().contains(&file)
        {
            self.unobserved.insert(file.clone());
        }
        let block_bytes = self.geometry.block_bytes;
        let blocks = (range.end - range.start).div_ceil(block_bytes) as usize;
        let [(own, own_data), (other, other_data)] = sides.map(|side| match side {
            ItemDescription::Content { digests, next_data } => (digests, next_data),
            ItemDescription::Absent => (vec![Some(Digest::default()); blocks], u64::MAX),
            _ => (Vec::new(), 0),
        });
        if !is_exact {
            self.progress.bytes += range.end - range.start;
            self.skip(&file, range.end..own_data.min(other_data));
        }
        for block in (0..blocks).rev() {
            let [own, other] = [&own, &other].map(|side| side.get(block).copied().flatten());
            let offset = range.start + block as u64 * block_bytes;
            let is_readable = own.is_some() && other.is_some();
            if is_readable && own == other || self.is_known(&file, offset) {
                continue;
            }
            if is_exact {
                let kind =
                    if is_readable { DifferenceKind::Content } else { unreadable(own.is_none()) };
                self.differs(&file, kind, Some(offset));
            } else {
                let range = offset..offset + block_bytes;
                let item = VerifiedItem::Content { file: file.clone(), range };
                self.progress.due.push(item.exactly());
            }
        }
    }

    /// Removes queued requests for a file. Ordinary requests (those that are not exact) are
    /// shortened to skip the blocks within `span`. An exact request is dropped if a known
    /// difference already covers its first block.
    fn skip(&mut self, skipped: &Location, span: Range<u64>) {
        let end = span.end - span.end % self.geometry.block_bytes;
        let mut due = std::mem::take(&mut self.progress.due);
        due.retain_mut(|VerifyQuestion { item, is_exact }| match item {
            VerifiedItem::Content { file, range } if file == skipped && *is_exact => {
                !self.is_known(file, range.start)
            }
            VerifiedItem::Content { file, range }
                if file == skipped && (span.start..end).contains(&range.start) =>
            {
                self.progress.bytes += end.min(range.end) - range.start;
                range.start = end;
                !range.is_empty()
            }
            _ => true,
        });
        self.progress.due = due;
    }

    /// Returns whether a known difference covers this block. A file is repaired as a whole and a
    /// disk is repaired by region, so one differing block per file or region is enough.
    fn is_known(&self, file: &Location, offset: u64) -> bool {
        let region =
            |offset: u64| file.path.is_empty().then(|| offset / self.geometry.region_bytes);
        let covers = |found: &CopyDifference| found.offset.map(region) == Some(region(offset));
        self.progress.found.iter().any(|found| found.place == *file && covers(found))
    }

    fn differs(&mut self, place: &Location, kind: DifferenceKind, offset: Option<u64>) {
        let difference = CopyDifference { place: place.clone(), kind, offset };
        if self.progress.is_cut_short || self.progress.found.contains(&difference) {
            return;
        }
        self.progress.found.push(difference);
        if offset.is_some() {
            self.skip(place, 0..if place.path.is_empty() { 0 } else { u64::MAX });
        }
        let found = &self.progress.found;
        let bytes: usize = found.iter().map(|found| found.place.path.len()).sum();
        if found.len() >= DIFFERENCES_MAX || bytes >= DIFFERENCE_BYTES_MAX {
            self.progress.is_cut_short = true;
            self.stop();
        }
    }
}

const fn unreadable(on_primary: bool) -> DifferenceKind {
    match on_primary {
        true => DifferenceKind::UnreadableOnPrimary,
        false => DifferenceKind::UnreadableOnSecondary,
    }
}
