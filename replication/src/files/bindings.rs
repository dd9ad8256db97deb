//! Tracks the ids by which the replication stream refers to open files. An id is *bound* when the
//! target (the secondary) has opened the file, so that later changes can refer to the file by its
//! id.
//!
//! Each replicated directory is a separate mount, which numbers its files from 1. To make the ids
//! unique in the stream, the top byte of an id holds the number of the replicated directory.

use std::collections::HashMap;

use havre_core::replication::record::{AttributeTarget, FileId, Location, ReplicatedChange};

/// The maximum number of bound files. When it is exceeded, the least recently used files are
/// closed.
const BOUND_MAX: usize = 4_096;
/// The number of bits that hold a file's id within its mount.
const ROOT_SHIFT: u32 = 56;

/// Converts the id of a file within its mount to the file's id in the stream.
pub const fn global(root: u8, id: FileId) -> FileId {
    FileId(id.0 | (root as u64) << ROOT_SHIFT)
}

/// Returns the replicated directory of a file's id in the stream.
pub const fn root_of(id: FileId) -> u8 {
    (id.0 >> ROOT_SHIFT) as u8
}

/// Converts every file id in a change to its id in the stream. If the change sets attributes by
/// path and `place` is given, the path is replaced with `place`.
pub(super) fn for_stream(change: &mut ReplicatedChange, root: u8, place: Option<&Location>) {
    let map = |id| global(root, id);
    match change {
        ReplicatedChange::Open { id, .. }
        | ReplicatedChange::Close { id }
        | ReplicatedChange::Write { id, .. }
        | ReplicatedChange::Truncate { id, .. }
        | ReplicatedChange::Allocate { id, .. }
        | ReplicatedChange::Create { id, .. }
        | ReplicatedChange::Temporary { id, .. }
        | ReplicatedChange::LinkOpen { id, .. } => *id = map(*id),
        ReplicatedChange::CopyRange { from, to, .. } => {
            *from = map(*from);
            *to = map(*to);
        }
        ReplicatedChange::SetMode { target, .. }
        | ReplicatedChange::SetOwner { target, .. }
        | ReplicatedChange::SetTimes { target, .. }
        | ReplicatedChange::SetXattr { target, .. }
        | ReplicatedChange::RemoveXattr { target, .. }
        | ReplicatedChange::Sync { target: Some(target) } => match target {
            AttributeTarget::Id(id) => *id = map(*id),
            AttributeTarget::Path(known) => place.into_iter().for_each(|it| known.clone_from(it)),
        },
        _ => {}
    }
}

/// Counts *crossings*: moves of an entry from a replicated path to an excluded path, or the
/// reverse. If a file was bound before the latest crossing, the target may not have the file.
pub(super) type CrossingCount = u64;

#[derive(Debug, Clone, Copy)]
struct FileBinding {
    /// When the file was last used, or `None` if the file has lost its name. A nameless file is
    /// never evicted, because it could not be bound again.
    last: Option<u64>,
    /// The crossing count at the time when the file was bound.
    names: CrossingCount,
}

/// The file ids that are bound on the target.
#[derive(Debug, Default)]
pub(super) struct BoundFiles {
    files: HashMap<FileId, FileBinding>,
    clock: u64,
    /// Incremented when an entry moves between a replicated path and an excluded path.
    names: CrossingCount,
    /// The crossing count at the last call of [`Self::close_crossed`].
    swept: CrossingCount,
    /// The files that the target must close.
    closing: Vec<FileId>,
}

impl BoundFiles {
    pub(super) fn clear(&mut self) {
        self.files.clear();
        self.closing.clear();
    }

    /// Returns whether `id` is bound, so that it can be used without binding it again.
    pub(super) fn contains(&self, id: FileId) -> bool {
        self.files.get(&id).is_some_and(|binding| binding.names == self.names)
    }

    pub(super) const fn names(&self) -> CrossingCount {
        self.names
    }

    /// Records that an entry has moved between a replicated path and an excluded path. Every file
    /// that has a name must be bound again before its next use.
    pub(super) const fn names_crossed(&mut self) {
        self.names += 1;
    }

    /// Records that a nameless file has got a name, under which it can be bound again.
    pub(super) fn named(&mut self, id: FileId) {
        self.files.entry(id).and_modify(|binding| binding.last = Some(self.clock));
    }

    /// Records that `id` is used by a change that is being sent.
    pub(super) fn used(&mut self, id: FileId) {
        self.clock += 1;
        if let Some(FileBinding { last: Some(last), .. }) = self.files.get_mut(&id) {
            *last = self.clock;
        }
    }

    /// Records that `id` is bound by a change that is being sent. `names` is the crossing count at
    /// the time when the file's name was looked up.
    pub(super) fn bind(&mut self, id: FileId, names: CrossingCount) {
        self.clock += 1;
        let binding = self.files.entry(id).or_insert(FileBinding { last: Some(self.clock), names });
        binding.names = names;
        if binding.last.is_some() {
            binding.last = Some(self.clock);
        }
        self.closing.retain(|closing| *closing != id);
        if self.files.len() > BOUND_MAX {
            self.evict();
        }
    }

    /// Protects a file from eviction. The file has lost its last known name, so it could not be
    /// bound again.
    pub(super) fn keep(&mut self, id: FileId) {
        if let Some(binding) = self.files.get_mut(&id) {
            binding.last = None;
        }
    }

    /// Records that the file is no longer used, so that the target closes it.
    pub(super) fn close(&mut self, id: FileId) {
        if self.files.remove(&id).is_some() {
            self.closing.push(id);
        }
    }

    /// Closes the named files that were bound before the latest crossing. The target may have
    /// deleted such a file, and cannot free its space while the file is open.
    pub(super) fn close_crossed(&mut self) {
        if std::mem::replace(&mut self.swept, self.names) != self.names {
            let names = self.names;
            self.close_where(|binding| binding.names != names && binding.last.is_some());
        }
    }

    /// Removes and returns the files that must be closed before the next change, at most
    /// [`BOUND_MAX`] of them.
    pub(super) fn take_closing(&mut self) -> Vec<FileId> {
        let count = self.closing.len().min(BOUND_MAX);
        self.closing.drain(..count).collect()
    }

    fn evict(&mut self) {
        let mut times: Vec<u64> = self.files.values().filter_map(|binding| binding.last).collect();
        times.sort_unstable();
        let Some(limit) = times.get(BOUND_MAX / 4).copied() else { return };
        self.close_where(|binding| binding.last.is_some_and(|last| last < limit));
    }

    fn close_where(&mut self, is_unwanted: impl Fn(&FileBinding) -> bool) {
        let first = self.closing.len();
        let unwanted = self.files.extract_if(|_, binding| is_unwanted(binding));
        self.closing.extend(unwanted.map(|(id, _)| id));
        // The order of a hash map differs between runs, and the simulator must be deterministic.
        self.closing[first..].sort_unstable_by_key(|id| id.0);
    }
}
