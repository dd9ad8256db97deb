//! The *change set*: what may differ between the live data and the frozen copy. It exists only in
//! memory, and its size is limited. If it overflows, it becomes less exact.

use std::{cmp::Reverse, collections::BTreeMap, ops::Range};

use havre_core::replication::record::Location;

use super::FrozenScope;

/// The limit of a change set's memory. A second set exists while a pass copies the first.
const MEMORY_BYTES_MAX: usize = 16 << 20;
/// The estimated memory of an entry without its path, of a list of ranges, and of one range.
const ENTRY_BYTES: usize = 130;
const LIST_BYTES: usize = 200;
const RANGE_BYTES: usize = 36;
/// Copying an entry costs about as much as copying this many bytes.
pub const ENTRY_WORK_BYTES: u64 = 4096;
/// A longer range is not a write but a hole, which costs little.
const RANGE_WORK_BYTES_MAX: u64 = 8 << 20;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ChangedEntry {
    Named(Location),
    /// A file whose replicated names are not known. It may have none.
    Inode {
        root: u8,
        inode: u64,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum NewChange {
    Attributes,
    /// These bytes of a file, its size and its attributes.
    Bytes(Range<u64>),
    /// Anything about the entry, and everything below it.
    Whole,
}

/// All changes of one entry.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) enum EntryChanges {
    #[default]
    Attributes,
    /// Maps the start of each range to its end. The ranges do not touch.
    Bytes(BTreeMap<u64, u64>),
    Whole,
}

/// The changes in one replicated directory.
#[derive(Debug, Clone, Default)]
pub(super) struct RootChanges {
    pub(super) named: BTreeMap<Vec<u8>, EntryChanges>,
    pub(super) inodes: BTreeMap<u64, EntryChanges>,
}

/// A change set. The default has no scope, and ignores all changes.
#[derive(Debug, Clone, Default)]
pub struct FrozenChanges {
    pub(super) scope: FrozenScope,
    pub(super) is_everything: bool,
    pub(super) roots: BTreeMap<u8, RootChanges>,
    memory_bytes: usize,
    backlog_bytes: u64,
}

impl EntryChanges {
    fn memory_bytes(&self) -> usize {
        match self {
            Self::Bytes(ranges) => LIST_BYTES + RANGE_BYTES * ranges.len(),
            Self::Attributes | Self::Whole => 0,
        }
    }

    /// Returns how many of the changed bytes may be new to this set.
    fn add(&mut self, change: NewChange) -> u64 {
        match (&mut *self, change) {
            (Self::Whole, NewChange::Bytes(range)) => range.end.saturating_sub(range.start),
            (_, NewChange::Attributes) => 0,
            (_, NewChange::Whole) => {
                *self = Self::Whole;
                0
            }
            (Self::Attributes, NewChange::Bytes(range)) => {
                *self = Self::Bytes([(range.start, range.end)].into());
                range.end.saturating_sub(range.start)
            }
            (Self::Bytes(ranges), NewChange::Bytes(Range { mut start, mut end })) => {
                if let Some((&before, &reach)) = ranges.range(..=start).next_back() {
                    if reach >= end {
                        return 0;
                    }
                    start = if reach >= start { before } else { start };
                }
                let mut known = 0;
                while let Some((&inside, &reach)) = ranges.range(start..=end).next() {
                    (end, known) = (end.max(reach), known + (reach - inside));
                    ranges.remove(&inside);
                }
                ranges.insert(start, end);
                end - start - known
            }
        }
    }
}

impl FrozenChanges {
    pub(super) fn of(scope: FrozenScope) -> Self {
        Self { scope, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.is_everything && self.roots.is_empty()
    }

    /// Returns whether changes are noted, which begins with the first refresh.
    pub const fn is_tracking(&self) -> bool {
        !self.scope.roots.is_empty()
    }

    /// Returns whether a further change could add anything to this set.
    pub(crate) fn wants_changes(&self) -> bool {
        !self.is_everything && self.is_tracking()
    }

    /// Estimates the work of copying this set. Every noted change increases the result. It is at
    /// its maximum if the set may soon overflow.
    pub const fn backlog_bytes(&self) -> u64 {
        match self.is_everything || self.memory_bytes > MEMORY_BYTES_MAX / 2 {
            true => u64::MAX,
            false => self.backlog_bytes,
        }
    }

    pub fn note_everything(&mut self) {
        (self.is_everything, self.roots, self.memory_bytes) = (true, BTreeMap::new(), 0);
    }

    pub(crate) fn note(&mut self, entry: ChangedEntry, change: NewChange) {
        let (ChangedEntry::Named(Location { root, .. }) | ChangedEntry::Inode { root, .. }) = entry;
        if self.is_everything || !self.scope.roots.contains(&root) {
            return;
        }
        let (of_root, memory_bytes) = (self.roots.entry(root).or_default(), &mut self.memory_bytes);
        let mut new = |path_bytes: usize| {
            self.backlog_bytes += ENTRY_WORK_BYTES;
            *memory_bytes += ENTRY_BYTES + path_bytes;
            EntryChanges::default()
        };
        let changes = match entry {
            ChangedEntry::Named(place) => {
                of_root.named.entry(place.path).or_insert_with_key(|path| new(path.len()))
            }
            ChangedEntry::Inode { inode, .. } => {
                of_root.inodes.entry(inode).or_insert_with(|| new(0))
            }
        };
        self.memory_bytes -= changes.memory_bytes();
        self.backlog_bytes += changes.add(change).clamp(1, RANGE_WORK_BYTES_MAX);
        self.memory_bytes += changes.memory_bytes();
        if self.memory_bytes > MEMORY_BYTES_MAX {
            self.shrink();
        }
    }

    /// Returns the changed ranges of all files, or `None` if everything has changed.
    #[cfg(test)]
    pub(crate) fn ranges(&self) -> Option<Vec<Range<u64>>> {
        let ranges =
            self.roots.values().flat_map(|root| root.named.values()).flat_map(|it| match it {
                EntryChanges::Bytes(ranges) => ranges.iter().map(|(start, end)| *start..*end),
                _ => panic!("only bytes are expected"),
            });
        (!self.is_everything).then(|| ranges.collect())
    }

    /// Frees a quarter of the memory. The files with the most ranges will be compared whole.
    fn shrink(&mut self) {
        let all = self.roots.values_mut();
        let mut all =
            Vec::from_iter(all.flat_map(|it| it.named.values_mut().chain(it.inodes.values_mut())));
        all.sort_by_key(|changes| Reverse(changes.memory_bytes()));
        for changes in all.into_iter().take_while(|changes| changes.memory_bytes() > 0) {
            self.memory_bytes -= std::mem::replace(changes, EntryChanges::Whole).memory_bytes();
            if self.memory_bytes <= MEMORY_BYTES_MAX / 4 * 3 {
                return;
            }
        }
        self.note_everything();
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn file(name: &str) -> ChangedEntry {
        ChangedEntry::Named(Location::new(0, name))
    }

    fn empty() -> FrozenChanges {
        FrozenChanges::of(FrozenScope { roots: vec![0], top: b"" })
    }

    #[test]
    fn ranges_that_touch_are_merged() {
        let mut changes = empty();
        for range in [10..12, 0..2, 2..4, 11..20, 30..31, 6..8, 5..30, 1..3] {
            changes.note(file("a"), NewChange::Bytes(range));
        }
        let merged = EntryChanges::Bytes([(0, 4), (5, 31)].into());
        assert_eq!(changes.roots[&0].named[&b"a"[..]], merged);
        assert_eq!(changes.backlog_bytes(), ENTRY_WORK_BYTES + 4 + 26 + 1);
    }

    #[test]
    fn an_overflow_first_costs_the_busiest_file_its_ranges_and_then_everything() {
        let mut changes = empty();
        changes.note(file("quiet"), NewChange::Bytes(0..1));
        (0..500_000)
            .for_each(|at| changes.note(file("busy"), NewChange::Bytes(2 * at..2 * at + 1)));
        let named = &changes.roots[&0].named;
        assert_eq!(named[&b"busy"[..]], EntryChanges::Whole);
        assert_matches!(named[&b"quiet"[..]], EntryChanges::Bytes(_));
        (0..130_000).for_each(|number| changes.note(file(&number.to_string()), NewChange::Whole));
        assert!(changes.is_everything && changes.roots.is_empty());
    }
}
