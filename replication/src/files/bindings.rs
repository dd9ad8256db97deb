//! Numbers of open files on the stream, and which of them the target has bound.
//!
//! Each mount numbers its files from 1; on the stream the number of the replicated directory
//! stands in the top byte.

use std::collections::HashMap;

use havre_core::replication::record::{AttributeTarget, FileId, Location, ReplicatedChange};

/// Files bound at once; the one unused for longest is closed for another.
const BOUND_MAX: usize = 4_096;
/// Bits of a file's number within its mount.
const ROOT_SHIFT: u32 = 56;

/// Gives a mount's file id its name on the stream.
pub const fn global(root: u8, id: FileId) -> FileId {
    FileId(id.0 | (root as u64) << ROOT_SHIFT)
}

/// Gives every file id of a change its name on the stream. `place` replaces the path whose
/// attributes it changes.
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

/// Counts how often an entry crossed between what is replicated and what is not. A file that was
/// bound under an older count may be unknown to the target.
pub(super) type CrossingCount = u64;

#[derive(Debug, Clone, Copy)]
struct FileBinding {
    /// When it was last used; `None`: it has lost its name, could not be bound again, and stays
    /// bound.
    last: Option<u64>,
    /// The count when it was bound.
    names: CrossingCount,
}

/// Ids bound at the target.
#[derive(Debug, Default)]
pub(super) struct BoundFiles {
    files: HashMap<FileId, FileBinding>,
    clock: u64,
    /// Grows when an entry crosses between what is replicated and what is not.
    names: CrossingCount,
    /// To be closed with the next change.
    closing: Vec<FileId>,
}

impl BoundFiles {
    pub(super) fn clear(&mut self) {
        self.files.clear();
        self.closing.clear();
    }

    /// Whether `id` need not be bound before its next use.
    pub(super) fn contains(&self, id: FileId) -> bool {
        self.files.get(&id).is_some_and(|bond| bond.names == self.names)
    }

    pub(super) const fn names(&self) -> CrossingCount {
        self.names
    }

    /// Everything that has a name is to be bound again before its next use.
    pub(super) const fn names_crossed(&mut self) {
        self.names += 1;
    }

    /// Notes that a change that uses `id` is shipped.
    pub(super) fn used(&mut self, id: FileId) {
        self.clock += 1;
        if let Some(FileBinding { last: Some(last), .. }) = self.files.get_mut(&id) {
            *last = self.clock;
        }
    }

    /// Notes that a change is shipped that binds `id` by a name of this count.
    pub(super) fn bind(&mut self, id: FileId, names: CrossingCount) {
        self.clock += 1;
        let bond = self.files.entry(id).or_insert(FileBinding { last: Some(self.clock), names });
        bond.names = names;
        if bond.last.is_some() {
            bond.last = Some(self.clock);
        }
        self.closing.retain(|closing| *closing != id);
        if self.files.len() > BOUND_MAX {
            self.evict();
        }
    }

    /// The file has lost its last known name, so it could not be bound again.
    pub(super) fn keep(&mut self, id: FileId) {
        if let Some(bond) = self.files.get_mut(&id) {
            bond.last = None;
        }
    }

    /// The file is not used any more.
    pub(super) fn close(&mut self, id: FileId) {
        if self.files.remove(&id).is_some() {
            self.closing.push(id);
        }
    }

    /// Takes what is to be closed before the next change, a bounded number.
    pub(super) fn take_closing(&mut self) -> Vec<FileId> {
        let count = self.closing.len().min(BOUND_MAX);
        self.closing.drain(..count).collect()
    }

    fn evict(&mut self) {
        let mut times: Vec<u64> = self.files.values().filter_map(|bond| bond.last).collect();
        times.sort_unstable();
        let Some(limit) = times.get(BOUND_MAX / 4).copied() else { return };
        let old: Vec<FileId> = self
            .files
            .iter()
            .filter(|(_, bond)| bond.last.is_some_and(|last| last < limit))
            .map(|(id, _)| *id)
            .collect();
        for id in old {
            self.close(id);
        }
    }
}
