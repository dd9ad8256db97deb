//! Renames between replicated and excluded places: for the secondary an entry disappears, or a new
//! one arrives.
//!
//! Programs that save by writing `x.tmp` and renaming it to `x` do this all the time when `*.tmp`
//! is excluded. What comes is shipped with its content as long as it is small; a directory or a
//! large file costs a resync instead.

use havre_core::replication::{
    record::{AccessRights, AttributeTarget, FileId, Location, RenameMode, ReplicatedChange},
    stream::HEADER_BYTES_MAX,
};

use super::directories::ReplicatedDirectories;
use crate::fs::{ACCESS_ACL, ITSELF, InodeKind, InodeStatus, OpenFor, Xattrs};

/// Regions of the largest file that is shipped within one change.
const REGIONS_MAX: u32 = 2;
/// Names the file that arrives while its changes are carried out; no mount ever gives this id out.
const ARRIVING: FileId = FileId(u64::MAX);

/// What is shipped in place of a rename.
#[derive(Debug, Default)]
pub(super) struct Crossing {
    pub(super) changes: Vec<ReplicatedChange>,
    /// The bytes of the only write among them.
    pub(super) payload: Vec<u8>,
}

/// Whether a change moves between what is replicated and what is not.
pub(super) fn crosses(places: &ReplicatedDirectories, change: &ReplicatedChange) -> bool {
    let ReplicatedChange::Rename { from, to, mode } = change else { return false };
    places.crosses(from, to, *mode)
}

/// What the target is told of a rename that has just been carried out here; `None`: it cannot be
/// told in one change.
pub(super) fn of(places: &ReplicatedDirectories, change: &ReplicatedChange) -> Option<Crossing> {
    let ReplicatedChange::Rename { from, to, mode } = change else { return None };
    if *mode == RenameMode::Exchange {
        return None;
    }
    if places.excludes(to) { departure(places, from, to) } else { arrival(places, to) }
}

fn departure(places: &ReplicatedDirectories, from: &Location, to: &Location) -> Option<Crossing> {
    let location = from.clone();
    let gone = if places.is_directory(to)? {
        ReplicatedChange::RemoveDirectory { location }
    } else {
        ReplicatedChange::Unlink { location }
    };
    Some(Crossing { changes: vec![gone], payload: Vec::new() })
}

fn arrival(places: &ReplicatedDirectories, to: &Location) -> Option<Crossing> {
    let (parent, name) = to.split()?;
    let dir = places.open(&parent, OpenFor::Entries).ok()?;
    let status = dir.status(name).ok()?;
    // Unlink first: other names of the entry that was replaced must keep its content.
    let mut crossing = Crossing::default();
    crossing.changes.push(ReplicatedChange::Unlink { location: to.clone() });
    match status.kind {
        InodeKind::File => {
            if status.links != 1 || places.geometry().regions(status.size) > REGIONS_MAX {
                return None;
            }
            let file = dir.open(name, OpenFor::Reading).ok()?;
            crossing.payload = vec![0; usize::try_from(status.size).ok()?];
            let read = file.read_at(&mut crossing.payload, 0).ok()?;
            crossing.payload.truncate(read);
            crossing.file(to, &status, file.xattrs(ITSELF).ok()?)?;
        }
        InodeKind::Symlink if status.links == 1 && dir.xattrs(name).ok()?.is_empty() => {
            let (location, target) = (to.clone(), dir.read_link(name).ok()?);
            let (uid, gid) = (status.attributes.uid, status.attributes.gid);
            crossing.changes.push(ReplicatedChange::Symlink { location, target, uid, gid });
        }
        _ => return None,
    }
    Some(crossing)
}

impl Crossing {
    fn file(&mut self, location: &Location, status: &InodeStatus, xattrs: Xattrs) -> Option<()> {
        let bytes: usize = xattrs.iter().map(|(name, value)| name.len() + value.len() + 6).sum();
        if bytes * 2 > HEADER_BYTES_MAX {
            return None;
        }
        let (attributes, id) = (status.attributes, ARRIVING);
        let access =
            AccessRights { mode: attributes.mode, uid: attributes.uid, gid: attributes.gid };
        let target = || AttributeTarget::Id(id);
        self.changes.push(ReplicatedChange::Create { location: location.clone(), id, access });
        if !self.payload.is_empty() {
            let len = u32::try_from(self.payload.len()).ok()?;
            self.changes.push(ReplicatedChange::Write { id, offset: 0, len });
        }
        // The new file inherits from its directory, which the moved one has not done.
        let name = ACCESS_ACL.to_vec();
        self.changes.push(ReplicatedChange::RemoveXattr { target: target(), name });
        for (name, value) in xattrs {
            self.changes.push(ReplicatedChange::SetXattr { target: target(), name, value });
        }
        // Writing takes set-id bits away.
        self.changes.push(ReplicatedChange::SetMode { target: target(), mode: attributes.mode });
        let (accessed, modified) = (Some(status.accessed), Some(attributes.modified));
        self.changes.push(ReplicatedChange::SetTimes { target: target(), accessed, modified });
        self.changes.push(ReplicatedChange::Close { id });
        Some(())
    }
}
