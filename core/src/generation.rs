//! Decides which copy of the data is up to date, from the history (*lineage*) of each copy. Clocks
//! play no part in the decision.
//!
//! A [`Generation`] identifies a period during which the same set of nodes held every acknowledged
//! write. Before a node starts to write without its peer, it durably records a new generation. The
//! pure function [`compare`] compares the lineages of two copies.
//!
//! Sources: DRBD's generation identifiers (drbd user guide, "generation identifiers");
//! docs/internals/replication.md.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    ids::NodeId,
    mutant::{self, Mutant},
};

/// The number of earlier generations that a [`Lineage`] keeps. They are the latest ones, and the
/// last one that the peer has shared.
pub const ANCESTORS_MAX: usize = 16;

/// The reason why a generation began.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum Origin {
    /// An administrator forced this node to be primary (`prim`).
    Forced,
    /// A primary continued without its secondary.
    #[serde(rename = "Solo")]
    Standalone,
    /// A secondary took over.
    Failover,
}

/// The identifier of one period in the history of the data. Two generations are the same only if
/// all their fields are equal.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub struct Generation {
    /// The position of this generation in its lineage, starting at 1.
    pub number: u32,
    /// The node that began the generation.
    pub creator: NodeId,
    /// A random number chosen by the creator. It ensures that a reinstalled node never reuses an
    /// identifier.
    pub nonce: u64,
    pub origin: Origin,
}

/// The upper half of the nonce of a generation that a restore began. Another `Origin` could not be
/// read by older nodes.
const RESTORE_TAG: u32 = u32::from_be_bytes(*b"rstr");

impl Generation {
    pub(crate) const fn as_restore(self) -> Self {
        Self { nonce: (RESTORE_TAG as u64) << 32 | self.nonce as u32 as u64, ..self }
    }

    /// Returns whether the generation began with the data of a restore point, or of an incomplete
    /// initial sync. Those data do not continue the data of the generations before.
    pub fn is_restore(self) -> bool {
        self.nonce >> 32 == u64::from(RESTORE_TAG)
    }

    /// Returns whether an administrator has chosen the data with which the generation began.
    pub fn is_forced(self) -> bool {
        self.origin == Origin::Forced || self.is_restore()
    }
}

impl fmt::Display for Generation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{}.{}.{:08x}", self.number, self.creator, self.nonce as u32)
    }
}

/// The state of a node's own copy of the data.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
pub enum CopyState {
    /// The copy has never held the module's data.
    Blank,
    /// A resync began and has not finished, so the copy is a mix of old and new data.
    Inconsistent,
    /// The copy is intact, but the peer is known to have continued without it.
    Outdated,
    /// The copy is intact and, as far as this node knows, holds every acknowledged write of its
    /// generation.
    Consistent,
    /// The copy belongs to a secondary that acknowledges writes as soon as it receives them, before
    /// they are on its disk. This state is as good as `Consistent` while the daemon keeps running.
    /// After a restart, writes that were only in memory may be missing. Other nodes never see this
    /// state, because [`Lineage::shown`] replaces it.
    #[serde(rename = "Unsettled")]
    NotFlushed,
}

impl CopyState {
    /// Returns whether the copy is intact and, as far as this node knows, not outdated.
    pub const fn is_whole(self) -> bool {
        matches!(self, Self::Consistent | Self::NotFlushed)
    }
}

/// The durable record of a copy's history.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub struct Lineage {
    /// The generation that the copy belongs to, or `None` for a blank copy.
    pub current: Option<Generation>,
    /// Up to [`ANCESTORS_MAX`] earlier generations, with the most recent first.
    pub ancestors: Vec<Generation>,
    /// The state of the copy.
    pub copy: CopyState,
    /// Whether the peer may also hold every acknowledged write of `current`.
    pub peer_in_sync: bool,
}

/// The counters that reveal a node that was restored from a snapshot. See
/// `module/mirror/edition.rs`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Editions {
    /// This node's edition.
    pub own: u64,
    /// The highest edition that the peer has reported for itself.
    pub peer: u64,
}

/// The relation between the histories of two copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Relation {
    /// Neither copy has ever held data.
    BothBlank,
    /// Both copies belong to the same generation.
    Same,
    /// The local copy descends from the remote copy, so the remote copy needs a resync.
    LocalNewer,
    /// The remote copy descends from the local copy.
    RemoteNewer,
    /// The copies have continued separately from a common ancestor, which means that a split brain
    /// occurred.
    Diverged,
    /// No common ancestor is known.
    Unrelated,
}

impl Lineage {
    /// Returns the lineage of a copy that has never held data.
    pub const fn blank() -> Self {
        Self { current: None, ancestors: Vec::new(), copy: CopyState::Blank, peer_in_sync: false }
    }

    /// Returns the generation that would follow the current generation.
    pub fn successor(&self, creator: NodeId, nonce: u64, origin: Origin) -> Generation {
        let number = self.current.map_or(1, |g| g.number.saturating_add(1));
        Generation { number, creator, nonce, origin }
    }

    /// Makes `generation` the current generation, and records that the peer is not in sync with it.
    pub fn advance(&mut self, generation: Generation) {
        self.advance_keeping(generation, None);
    }

    /// Like [`advance`](Self::advance), but keeps the ancestor `shared`. A peer with that
    /// generation would otherwise look unrelated after a long absence, as after a split brain.
    pub(crate) fn advance_keeping(&mut self, generation: Generation, shared: Option<Generation>) {
        if self.current == Some(generation) {
            return;
        }
        if let Some(old) = self.current {
            self.ancestors.insert(0, old);
            if self.ancestors.get(ANCESTORS_MAX).is_some_and(|it| Some(*it) == shared) {
                self.forget_repeated_ancestor();
            }
            self.ancestors.truncate(ANCESTORS_MAX);
        }
        self.current = Some(generation);
        self.copy = CopyState::Consistent;
        self.peer_in_sync = false;
    }

    /// Removes the oldest ancestor, except the last, that a newer one resembles. Decisions ask only
    /// whether a node has begun some kind of generation, so they do not miss it.
    fn forget_repeated_ancestor(&mut self) {
        let kind = |it: &Generation| (it.creator, it.origin, it.is_restore());
        let all = &self.ancestors;
        let is_repeated = |at: &usize| all[..*at].iter().any(|it| kind(it) == kind(&all[*at]));
        if let Some(at) = (0..ANCESTORS_MAX).rfind(is_repeated) {
            self.ancestors.remove(at);
        }
    }

    /// Copies the history of `source` at the end of a resync.
    pub fn adopt(&mut self, source: &Self) {
        self.current = source.current;
        self.ancestors.clone_from(&source.ancestors);
        self.copy = CopyState::Consistent;
        self.peer_in_sync = true;
    }

    /// Returns the lineage to report to other nodes. `NotFlushed` becomes `Consistent` if `live` is
    /// true, and `Inconsistent` otherwise. `live` means that the daemon has not restarted since it
    /// received the data, so the data in its memory have not been lost.
    pub fn shown(mut self, live: bool) -> Self {
        if self.copy == CopyState::NotFlushed {
            self.copy = if live { CopyState::Consistent } else { CopyState::Inconsistent };
        }
        self
    }

    /// Returns whether the histories have diverged, and only this one was forced since then. With a
    /// witness, the other copy then holds only writes that the administrator has given up. Without
    /// one, the other node may have served since.
    pub(crate) fn is_chosen_over(&self, other: &Self) -> bool {
        let was_forced =
            |one: &Self, other| one.unknown_to(other).any(|it| it.origin == Origin::Forced);
        compare(self, other) == Relation::Diverged
            && was_forced(self, other)
            && !was_forced(other, self)
            && !mutant::active(Mutant::RestoreForgetsChoice)
    }

    /// Returns whether `other` has never continued alone, and its generation lies in a stretch that
    /// this history has had no room for. That happens if the record names no shared generation, or
    /// an earlier one.
    pub(crate) fn may_have_forgotten(&self, other: &Self) -> bool {
        let (Some(own), Some(theirs)) = (self.current, other.current) else { return false };
        other.peer_in_sync
            && !self.peer_in_sync
            && self.ancestors.len() >= ANCESTORS_MAX
            && theirs.number < own.number
            && self.ancestors.iter().all(|it| it.number != theirs.number)
    }

    /// Returns whether these data result from those of `older` by writes alone.
    pub(crate) fn continues(&self, older: &Self) -> bool {
        older.current.is_some()
            && matches!(compare(self, older), Relation::Same | Relation::LocalNewer)
            && !self.unknown_to(older).any(Generation::is_restore)
    }

    /// Returns the generations since the last one that `other` knows too, with the newest first.
    pub(crate) fn unknown_to(&self, other: &Self) -> impl Iterator<Item = Generation> {
        let history = self.current.iter().chain(&self.ancestors).copied();
        history.take_while(|it| !other.knows(*it))
    }

    pub fn knows(&self, generation: Generation) -> bool {
        self.current == Some(generation) || self.ancestors.contains(&generation)
    }
}

/// Compares the histories of two copies.
pub fn compare(local: &Lineage, remote: &Lineage) -> Relation {
    let (mine, theirs) = match (local.current, remote.current) {
        (None, None) => return Relation::BothBlank,
        (Some(_), None) => return Relation::LocalNewer,
        (None, Some(_)) => return Relation::RemoteNewer,
        (Some(mine), Some(theirs)) => (mine, theirs),
    };
    if mine == theirs {
        return Relation::Same;
    }
    match (local.knows(theirs), remote.knows(mine)) {
        (true, false) => Relation::LocalNewer,
        (false, true) => Relation::RemoteNewer,
        // This case cannot occur. Identifiers are never reused, so a generation cannot be both an
        // ancestor and a descendant of another generation.
        (true, true) => Relation::Diverged,
        (false, false) => {
            if local.ancestors.iter().any(|g| remote.knows(*g)) {
                Relation::Diverged
            } else {
                Relation::Unrelated
            }
        }
    }
}

#[cfg(test)]
mod tests;
