//! Makes the new names of files with several hard links durable.
//!
//! A change is marked by one name of its file. If a power cut kept the change and lost that name,
//! the mark would cover nothing, and the file would differ under its other names.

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
    /// Counts the hard links that were made.
    links_made: u64,
    /// For each written file, that count when its names were last synced.
    synced_at: HashMap<FileId, u64>,
    /// The replicated directories in which a sync has failed, each with the mark of its whole tree
    /// once a change has got that.
    unsynced: BTreeMap<u8, Option<DirtyRegionId>>,
}

impl NewNames {
    /// Syncs a linked file before its first write after a new hard link.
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

    /// Takes note of a change that has been applied.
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
            tracing::warn!(%error, "a hard link cannot be synced: all files count as changed");
        }
    }

    /// The mark of a whole replicated directory, if no single name can be relied on there. That
    /// ends when the mark is cleared, because the file system has been synced by then.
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

/// Syncs a name that a file with other names has got from an excluded place, alone or within a
/// directory. A resync may copy a change by that name before the file is written again.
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
