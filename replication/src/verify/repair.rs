//! Prepares the secondary's directories for a repair. A verification has found differences, and a
//! resync is about to repair them. The preparation marks the differing entries as dirty, and moves
//! the secondary's versions into the quarantine.
//!
//! Afterwards the copy lacks those files. The caller must therefore first record durably that the
//! copy is inconsistent.

use std::io;

use havre_core::replication::{item::DirtyItem, quarantine::is_room_short};

use super::{CopyDifference, DifferenceKind};
use crate::{
    ReplicationError,
    files::{
        directories::ReplicatedDirectories,
        dirty_set::DirtySet,
        quarantine::{FileQuarantine, ReplicatedFiles, free_bytes},
        removal::remove,
    },
};

/// Marks the differences as dirty and moves the differing entries into the quarantine folder
/// `folder`.
///
/// Returns the differences that were not moved, each with the reason. The resync's own quarantine
/// handles those entries later, and asks the administrator if disk space is short.
///
/// If the dirty regions cannot be made durable, this fails before it changes anything.
pub fn prepare_repair<'a>(
    places: &mut ReplicatedDirectories,
    dirty: &mut DirtySet,
    differences: &'a [CopyDifference],
    folder: &str,
) -> Result<Vec<(&'a CopyDifference, io::Error)>, ReplicationError> {
    let moves = |difference: &&CopyDifference| difference.kind != DifferenceKind::Attributes;
    let dirty_region = |difference: &CopyDifference| match difference.place.split() {
        Some((directory, _)) if moves(&difference) => DirtyItem::Entries { directory },
        _ => DirtyItem::Attributes { at: difference.place.clone() },
    };
    let dirty_regions: Vec<_> = differences.iter().map(|it| dirty.id(dirty_region(it))).collect();
    dirty.persist(&dirty_regions)?;
    let roots = places.tops().map(|top| top.root).collect();
    let mut quarantine = FileQuarantine::new(folder, roots, ReplicatedFiles::default());
    let mut room = RoomForBoth::default();
    let mut move_away = |difference: &CopyDifference| {
        let place = &difference.place;
        if !room.take(places, difference)? {
            return Ok(());
        }
        quarantine.before_removal(places, place)?;
        let (dir, name) = places.parent(place)?;
        let removed = remove(places, &*dir, name, place);
        places.forget_parents();
        removed.map(drop)
    };
    let failed = |difference| Some((difference, move_away(difference).err()?));
    Ok(differences.iter().filter(moves).filter_map(failed).collect())
}

/// Adds up the extra disk space that a repair needs. The primary's versions must fit while the old
/// versions stay in the quarantine.
#[derive(Default)]
struct RoomForBoth {
    needed_bytes: u64,
}

impl RoomForBoth {
    /// Reserves space for the primary's version of an entry. Returns whether the entry exists in
    /// this node's copy.
    fn take(&mut self, places: &ReplicatedDirectories, it: &CopyDifference) -> io::Result<bool> {
        let Some(status) = places.status(&it.place)? else { return Ok(false) };
        if it.kind != DifferenceKind::OnlyOnSecondary {
            let needed = self.needed_bytes + status.allocated;
            let free = free_bytes(places, it.place.root);
            if free.is_some_and(|free| is_room_short(needed, needed, free)) {
                return Err(io::Error::other(
                    "there is not enough room for both versions on the disk",
                ));
            }
            self.needed_bytes = needed;
        }
        Ok(true)
    }
}
