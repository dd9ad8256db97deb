//! When a file with several hard links gets a new name, makes that name durable.
//!
//! A change is recorded as dirty under only one name of its file. Suppose that a power cut loses
//! that name but not the change. The dirty item then refers to nothing. Under its other names, the
//! file differs from the peer's copy, and no resync would notice.

use std::{
    collections::{BTreeMap, HashMap},
    io,
};

use havre_core::{
    mutant::{self, Mutant},
    replication::{
        intent::DirtyRegionId,
        item::DirtyItem,
        record::{FileId, Location, ReplicatedChange},
    },
};

use super::{
    bindings::global,
    crossing::crosses,
    directories::ReplicatedDirectories,
    dirty_set::DirtySet,
    operation::{ApplicationFiles, FileOperation},
};
use crate::fs::{InodeKind, InodeStatus, OpenFor};

#[derive(Debug, Default)]
pub(super) struct NewNames {
    /// The number of hard links that have been created.
    links_made: u64,
    /// For each written file, the value of `links_made` when the file's names were last synced.
    synced_at: HashMap<FileId, u64>,
    /// The replicated directories in which a sync has failed. The value is the dirty region that
    /// covers the whole directory. It is `None` until a change has used that region.
    unsynced: BTreeMap<u8, Option<DirtyRegionId>>,
}

impl NewNames {
    /// Before a write to a file that has several links, syncs the file so that its names are
    /// durable. Later writes skip the sync until another hard link is created, to this file or to
    /// any other.
    pub(super) fn before(
        &mut self,
        places: &ReplicatedDirectories,
        files: &mut dyn ApplicationFiles,
        operation: FileOperation<'_>,
    ) {
        let (Some(file), Some(_)) = (operation.file, operation.range) else { return };
        let before = self.synced_at.insert(global(operation.root, file.id), self.links_made);
        if let Some(place) = &file.location
            && before != Some(self.links_made)
            && files.links(file.id) > 1
            && let Err(error) = places.open(place, OpenFor::Reading).and_then(|file| file.sync())
        {
            self.failed(operation.root, &error);
        }
    }

    /// Records a change that has been applied.
    pub(super) fn after(
        &mut self,
        places: &ReplicatedDirectories,
        root: u8,
        change: &ReplicatedChange,
    ) {
        use ReplicatedChange::{Link, LinkOpen};
        self.links_made += u64::from(matches!(change, Link { .. } | LinkOpen { .. }));
        if let Err(error) = sync_arrival(places, change) {
            self.failed(root, &error);
        }
    }

    fn failed(&mut self, root: u8, error: &io::Error) {
        if !mutant::active(Mutant::FileFailedSyncIgnored)
            && self.unsynced.insert(root, None).is_none()
        {
            tracing::warn!(%error, "cannot sync a hard link: all files in the replicated \
                directory are treated as changed");
        }
    }

    /// Returns the dirty region that covers a whole replicated directory, if a sync has failed in
    /// that directory. After the failure, any name in the directory may be lost in a power cut. The
    /// risk ends when the region is cleared, because the file system has been synced by then.
    pub(super) fn unsynced_tree(
        &mut self,
        dirty: &mut DirtySet,
        root: u8,
    ) -> Option<DirtyRegionId> {
        let tree = || DirtyItem::Tree { directory: Location::new(root, *b"") };
        let dirty_region = *self.unsynced.get_mut(&root)?.get_or_insert_with(|| dirty.id(tree()));
        if dirty.item(dirty_region).is_none() {
            self.unsynced.remove(&root);
            return None;
        }
        Some(dirty_region)
    }

    pub(super) fn closed(&mut self, id: FileId) {
        self.synced_at.remove(&id);
    }
}

/// Syncs the new name when a file with several links arrives from an excluded path. It can arrive
/// through a link, through a rename, or inside a renamed directory. The sync cannot wait for the
/// next write. Before that write, a resync may already copy data under the new name.
fn sync_arrival(places: &ReplicatedDirectories, change: &ReplicatedChange) -> io::Result<()> {
    let (from, to) = match change {
        ReplicatedChange::Rename { from, to, .. } if crosses(places, change) => (from, to),
        ReplicatedChange::Link { from, to } if places.excludes(from) => (from, to),
        _ => return Ok(()),
    };
    for place in [from, to] {
        let has_others = |it: InodeStatus| it.kind == InodeKind::Directory || it.is_linked();
        if let Some((directory, _)) = place.split()
            && !places.excludes(place)
            && places.status(place)?.is_some_and(has_others)
        {
            places.open(&directory, OpenFor::Entries)?.sync()?;
        }
    }
    Ok(())
}
