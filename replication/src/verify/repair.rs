//! Prepares the secondary's directories for a repair. A verification has found differences, and a
//! resync is about to repair them. The preparation marks the differing entries as dirty, and moves
//! the secondary's versions into the quarantine.
//!
//! Afterwards the copy lacks those files. The caller must therefore first record durably that the
//! copy is inconsistent.
//!
//! [`RepairRounds`] decides on the primary whether a repair must be followed by another one.

use std::{collections::BTreeSet, io};

use havre_core::replication::{item::DirtyItem, quarantine::is_room_short, record::Location};

use super::{CopyDifference, DifferenceKind, walk::VerifyProgress};
use crate::{
    ReplicationError,
    files::{
        directories::ReplicatedDirectories,
        dirty_set::DirtySet,
        quarantine::{FileQuarantine, ReplicatedFiles, free_bytes},
        removal::remove,
    },
};

/// An application that keeps renaming a differing file must not make a repair run for ever.
const ROUNDS_MAX: u32 = 5;

/// The rounds of one repair. A round covers only the paths that a verification has listed. Others
/// remain if the verification stopped at its limit, or if a differing file has been renamed since.
#[derive(Debug, Default)]
pub struct RepairRounds {
    repaired: BTreeSet<Location>,
    /// The number of rounds that followed a complete verification.
    rounds: u32,
}

impl RepairRounds {
    /// Returns the differences that the next round must repair, or `None` if the repair is over.
    /// `progress` holds the results of the verification that has just ended.
    ///
    /// A path that still differs after its repair is damaged on the primary, so it does not call
    /// for another round.
    pub fn next_round(&mut self, progress: &VerifyProgress) -> Option<Vec<CopyDifference>> {
        let (differences, before) = (progress.differences(), self.repaired.len());
        self.repaired.extend(differences.iter().map(|it| it.place.clone()));
        self.rounds += u32::from(!progress.is_cut_short);
        let can_repair =
            differences.iter().all(|it| it.kind != DifferenceKind::UnreadableOnPrimary);
        (can_repair && self.repaired.len() > before && self.rounds <= ROUNDS_MAX)
            .then_some(differences)
    }
}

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
