//! Replicates renames between replicated paths and excluded paths. The secondary has no excluded
//! entries, so it sees such a rename as the removal of an entry or the creation of a new entry.
//!
//! For example, suppose that `*.tmp` is excluded, and a program saves a file by writing `x.tmp` and
//! renaming it to `x`. The secondary sees the creation of `x`. A small file that arrives in this
//! way is sent with its content. A directory or a large file causes a resync instead.

use havre_core::replication::{
    record::{AccessRights, AttributeTarget, FileId, Location, RenameMode, ReplicatedChange},
    stream::HEADER_BYTES_MAX,
};

use super::directories::ReplicatedDirectories;
use crate::fs::{ACCESS_ACL, ITSELF, InodeKind, InodeStatus, OpenFor, Xattrs};

/// A file of up to this many regions is sent with its content, as part of the rename.
const REGIONS_MAX: u32 = 2;
/// The temporary id of a file that is renamed from an excluded path to a replicated path. No mount
/// ever assigns this id.
const ARRIVING: FileId = FileId(u64::MAX);

/// The changes that are sent instead of the rename.
#[derive(Debug, Default)]
pub(super) struct Crossing {
    pub(super) changes: Vec<ReplicatedChange>,
    /// The data of the write in `changes`. There is at most one write.
    pub(super) payload: Vec<u8>,
}

/// Returns whether a change moves an entry between a replicated path and an excluded path.
pub(super) fn crosses(places: &ReplicatedDirectories, change: &ReplicatedChange) -> bool {
    let ReplicatedChange::Rename { from, to, mode } = change else { return false };
    places.crosses(from, to, *mode)
}

/// Takes a rename that has just been applied on this node, and returns the changes to send to the
/// target. Returns `None` if the effect of the rename cannot be sent in one stream element.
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
    // Unlink first, because other hard links to the replaced entry must keep the old content.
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
        // Remove the ACL that the target's new file inherits from its directory. The source's file
        // was only renamed, so it inherited nothing.
        let name = ACCESS_ACL.to_vec();
        self.changes.push(ReplicatedChange::RemoveXattr { target: target(), name });
        for (name, value) in xattrs {
            self.changes.push(ReplicatedChange::SetXattr { target: target(), name, value });
        }
        // The mode is set again because writing clears the set-id bits.
        self.changes.push(ReplicatedChange::SetMode { target: target(), mode: attributes.mode });
        let (accessed, modified) = (Some(status.accessed), Some(attributes.modified));
        self.changes.push(ReplicatedChange::SetTimes { target: target(), accessed, modified });
        self.changes.push(ReplicatedChange::Close { id });
        Some(())
    }
}
