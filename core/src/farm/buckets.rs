//! Assigns a farm's buckets to its nodes. Each client packet hashes to one of 256 *buckets*, and
//! the bucket's owner serves that client. A node is *sharing* if it currently accepts new clients.
//! The assignment depends only on the configuration and on the set of sharing nodes.
//!
//! # Algorithm
//! A [`BucketPlan`] is computed once from the powers (weights) of a group's nodes. It gives each
//! bucket a *preference list* of all nodes. A bucket belongs to the first sharing node in its list.
//! This has three consequences:
//! - When a node is lost, only that node's buckets move, each to the next sharing node in its list.
//! - When a node rejoins, a bucket moves only if its list has that node ahead of the current owner.
//! - The order in which nodes were lost or rejoined does not matter. Nodes that see the same set of
//!   sharing nodes compute the same assignment without exchanging a message.
//!
//! The lists are built one position at a time, so that the load stays balanced whichever nodes are
//! lost. A position in a bucket's list matters only when all nodes before that position are lost.
//!
//! Take the buckets whose lists so far contain the same set of nodes. If exactly those nodes are
//! lost, these buckets need new owners. So each of these lists is extended with the surviving node
//! that is furthest below its share. A position is filled only once, so later choices never undo
//! earlier ones.
//!
//! # Quality of the balance
//! In a large farm, the load cannot be balanced for *every* set of lost nodes. The 256 buckets are
//! too few for the many possible sets. With equal powers, the shares of two nodes differ:
//! - by at most one bucket in farms of up to seven nodes, whichever nodes are lost;
//! - by at most one bucket in larger farms while at most one node is lost;
//! - by at most two buckets while two nodes are lost, and by a few more after further losses.
//!
//! # Powers
//! Shares are proportional to powers. Each node gets its exact share, rounded down to whole
//! buckets. The remaining buckets are distributed by the Sainte-Laguë method, at most one per node.
//!
//! If a node's power is at most 1/64 of the greatest power among the sharing nodes, the node is a
//! standby and gets no buckets. The powers 4096, 64 and 1 therefore form a strict failover chain. A
//! node with power 0 never gets a bucket.

use std::collections::BTreeMap;

use crate::members::BUCKETS;
use crate::members::{BucketSet, MemberSet, MemberSlot, buckets};

/// A node is a standby, and gets no buckets, if the strongest sharing node has at least this many
/// times its power.
const STANDBY_RATIO: u64 = 64;
/// The number of positions in each preference list that are balanced exactly. Later positions are
/// filled round-robin, because they matter only after this many nodes have been lost.
const LEVELLED_MAX: usize = 8;

/// For each bucket of a group, the nodes in order of preference.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct BucketPlan {
    powers: Vec<u64>,
    preferences: Vec<Vec<MemberSlot>>,
}

/// The owner of each bucket, or `None` if no node of the group shares the load.
pub type BucketOwners = [Option<MemberSlot>; BUCKETS];

impl BucketPlan {
    /// Computes the plan for a group. `powers` holds the weight of each node, indexed by member
    /// slot.
    pub fn new(powers: &[u32]) -> Self {
        let powers: Vec<u64> = powers.iter().map(|power| u64::from(*power)).collect();
        let nodes = powers.iter().filter(|power| **power > 0).count();
        let mut plan = Self { powers, preferences: vec![Vec::new(); BUCKETS] };
        for place in 0..nodes {
            plan.fill_position(place);
        }
        plan
    }

    /// Returns the members that can own a bucket, which are those with a power above 0.
    pub fn hosts(&self) -> MemberSet {
        let slots = (0..).map(MemberSlot).zip(&self.powers);
        slots.filter(|(_, power)| **power > 0).map(|(slot, _)| slot).collect()
    }

    /// Returns the owner of a bucket when the members in `sharing` share the load.
    pub fn owner(&self, bucket: u8, sharing: MemberSet) -> Option<MemberSlot> {
        let list = self.preferences.get(usize::from(bucket))?;
        list.iter().copied().find(|slot| sharing.contains(*slot))
    }

    /// Returns the owner of every bucket when the members in `sharing` share the load.
    pub fn owners(&self, sharing: MemberSet) -> BucketOwners {
        let mut owners = [None; BUCKETS];
        for (owner, bucket) in owners.iter_mut().zip(buckets()) {
            *owner = self.owner(bucket, sharing);
        }
        owners
    }

    /// Returns the buckets that the member `slot` owns when the members in `sharing` share the
    /// load.
    pub fn own(&self, slot: MemberSlot, sharing: MemberSet) -> BucketSet {
        if !sharing.contains(slot) {
            return BucketSet::EMPTY;
        }
        buckets().filter(|bucket| self.owner(*bucket, sharing) == Some(slot)).collect()
    }

    /// Returns the preference list of a bucket.
    pub fn preference_list(&self, bucket: u8) -> &[MemberSlot] {
        self.preferences.get(usize::from(bucket)).map_or(&[], Vec::as_slice)
    }

    /// Chooses the node at position `place` in the preference list of every bucket.
    fn fill_position(&mut self, place: usize) {
        let mut unowned: BTreeMap<MemberSet, Vec<usize>> = BTreeMap::new();
        for (bucket, list) in self.preferences.iter().enumerate() {
            unowned.entry(list.iter().copied().collect()).or_default().push(bucket);
        }
        for (lost, unowned) in unowned {
            let left = self.hosts().minus(lost);
            let candidates = self.eligible(left);
            let mut counts = vec![0; self.powers.len()];
            if place < LEVELLED_MAX {
                for list in &self.preferences {
                    if let Some(slot) = list.iter().find(|slot| !lost.contains(**slot)) {
                        counts[usize::from(slot.0)] += 1;
                    }
                }
            }
            for bucket in unowned {
                let slot = self.furthest_below_share(candidates, &counts, bucket);
                counts[usize::from(slot.0)] += 1;
                self.preferences[bucket].push(slot);
            }
        }
    }

    /// Returns the candidate that is furthest below its share. Ties are broken differently for each
    /// bucket.
    fn furthest_below_share(
        &self,
        candidates: MemberSet,
        counts: &[u64],
        bucket: usize,
    ) -> MemberSlot {
        let power = |slot: MemberSlot| self.powers[usize::from(slot.0)];
        let total: u64 = candidates.iter().map(power).sum();
        let need = |slot: MemberSlot| {
            let count = counts[usize::from(slot.0)];
            let exact = power(slot) * BUCKETS as u64;
            // `full` ranks the node: 0 if it has fewer buckets than its share rounded down, 2 if it
            // has reached its share rounded up, and otherwise 1. The lowest rank wins.
            let full = u8::from(count >= exact / total) + u8::from(count >= exact.div_ceil(total));
            (full, 2 * count + 1, power(slot))
        };
        // Within a rank, the lowest fraction (2 * count + 1) / power wins (Sainte-Laguë). Compare
        // the fractions by cross-multiplying, to avoid rounding.
        let less = |(full, one, of): (u8, u64, u64), (other_full, other, than): (u8, u64, u64)| {
            full < other_full || (full == other_full && one * than < other * of)
        };
        let nodes = self.powers.len();
        let turns = (0..nodes).map(|turn| ((turn + bucket) % nodes) as u8).map(MemberSlot);
        turns
            .filter(|slot| candidates.contains(*slot))
            .reduce(|best, slot| if less(need(slot), need(best)) { slot } else { best })
            .expect("a position is filled only while a node with power is left")
    }

    /// Returns the members of `left` without the standbys, whose power is too low.
    fn eligible(&self, left: MemberSet) -> MemberSet {
        let power = |slot: &MemberSlot| self.powers[usize::from(slot.0)];
        let greatest = left.iter().map(|slot| power(&slot)).max().unwrap_or(0);
        left.iter().filter(|slot| power(slot) * STANDBY_RATIO > greatest).collect()
    }
}

#[cfg(test)]
mod tests;
