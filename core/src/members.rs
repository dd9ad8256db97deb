//! Sets of farm members and sets of buckets. Both are stored as bitmaps, which is also how
//! heartbeats carry them. A hash divides a farm's clients into 256 parts, and each part is a
//! *bucket*.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The number of buckets in a load-balancing group.
pub const BUCKETS: usize = 256;

/// Identifies a farm member by its index among the module's nodes. The index is the same on all
/// nodes.
#[derive(
    Debug,
    Clone,
    Copy,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Hash,
    Default,
    Serialize,
    Deserialize,
    JsonSchema,
)]
pub struct MemberSlot(pub u8);

/// The maximum number of members in a farm. It equals the maximum number of nodes in a cluster.
pub const MEMBERS_MAX: usize = 64;

#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize, JsonSchema,
)]
pub struct MemberSet(pub u64);

impl MemberSet {
    pub const EMPTY: Self = Self(0);

    pub const fn only(slot: MemberSlot) -> Self {
        Self(1 << (slot.0 as u32 % u64::BITS))
    }

    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    pub const fn len(self) -> u32 {
        self.0.count_ones()
    }

    pub const fn contains(self, slot: MemberSlot) -> bool {
        self.0 & Self::only(slot).0 != 0
    }

    #[must_use]
    pub const fn with(self, slot: MemberSlot) -> Self {
        Self(self.0 | Self::only(slot).0)
    }

    #[must_use]
    pub const fn without(self, slot: MemberSlot) -> Self {
        Self(self.0 & !Self::only(slot).0)
    }

    #[must_use]
    pub const fn minus(self, others: Self) -> Self {
        Self(self.0 & !others.0)
    }

    #[must_use]
    pub const fn union(self, others: Self) -> Self {
        Self(self.0 | others.0)
    }

    #[must_use]
    pub const fn intersection(self, others: Self) -> Self {
        Self(self.0 & others.0)
    }

    /// Iterates over the members in ascending order.
    pub fn iter(self) -> impl Iterator<Item = MemberSlot> {
        (0..MEMBERS_MAX as u8).map(MemberSlot).filter(move |slot| self.contains(*slot))
    }
}

impl FromIterator<MemberSlot> for MemberSet {
    fn from_iter<I: IntoIterator<Item = MemberSlot>>(slots: I) -> Self {
        slots.into_iter().fold(Self::EMPTY, Self::with)
    }
}

impl fmt::Debug for MemberSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter().map(|slot| slot.0)).finish()
    }
}

/// A set of buckets of one group.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub struct BucketSet([u64; 4]);

impl BucketSet {
    pub const EMPTY: Self = Self([0; 4]);

    pub fn is_empty(&self) -> bool {
        self.0 == [0; 4]
    }

    pub fn len(&self) -> u32 {
        self.0.iter().map(|word| word.count_ones()).sum()
    }

    pub fn contains(&self, bucket: u8) -> bool {
        self.0[usize::from(bucket >> 6)] & 1 << (bucket & 63) != 0
    }

    pub fn insert(&mut self, bucket: u8) {
        self.0[usize::from(bucket >> 6)] |= 1 << (bucket & 63);
    }

    pub fn remove(&mut self, bucket: u8) {
        self.0[usize::from(bucket >> 6)] &= !(1 << (bucket & 63));
    }

    /// Iterates over the buckets in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u8> + '_ {
        buckets().filter(|bucket| self.contains(*bucket))
    }
}

impl FromIterator<u8> for BucketSet {
    fn from_iter<I: IntoIterator<Item = u8>>(buckets: I) -> Self {
        let mut set = Self::EMPTY;
        buckets.into_iter().for_each(|bucket| set.insert(bucket));
        set
    }
}

impl fmt::Debug for BucketSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{BUCKETS} buckets", self.len())
    }
}

/// Iterates over all buckets in ascending order.
pub fn buckets() -> impl Iterator<Item = u8> {
    0..=u8::MAX
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_holds_what_was_put_in() {
        let set: BucketSet = [0, 63, 64, 255].into_iter().collect();
        assert_eq!(set.iter().collect::<Vec<_>>(), [0, 63, 64, 255]);
        assert_eq!(set.len(), 4);
        assert!(!set.contains(1) && !set.is_empty());
        let members: MemberSet = [MemberSlot(63), MemberSlot(0)].into_iter().collect();
        assert_eq!(members.iter().collect::<Vec<_>>(), [MemberSlot(0), MemberSlot(63)]);
        assert_eq!(members.without(MemberSlot(63)), MemberSet::only(MemberSlot(0)));
    }
}
