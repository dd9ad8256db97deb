//! The filter's packet counters, by group of rules and by verdict. Each CPU has its own array.

use crate::layout::GROUPS_MAX;

/// What the filter did with a packet. The clients are divided into 256 *buckets*, and each bucket
/// is owned by at most one node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(u8)]
pub enum Counter {
    /// Passed to this node's network stack, because this node owns the bucket.
    Accepted,
    /// Dropped, because another node owns the bucket and receives the packet too.
    Foreign,
    /// Forwarded to the owner of the bucket.
    Forwarded,
    /// Passed to this node's stack, because this node has the connection, although it does not own
    /// the bucket.
    Kept,
    /// Relayed to another node. That node does not own the bucket, but may have the connection.
    Relayed,
    /// Dropped, because no rule matches or a header could not be read.
    Denied,
    /// Dropped, because it opens a new connection after the module's deadline.
    Expired,
    /// Dropped, because no node owns the bucket.
    Unowned,
    /// Dropped, because this node does not own the bucket and another node has already forwarded
    /// the packet once.
    Looped,
    /// A later fragment whose first fragment was not seen. It is accepted if it was sent to the
    /// virtual Ethernet address, and dropped otherwise.
    Fragment,
    /// An ARP request or neighbour solicitation for a virtual IP address, which this node answered.
    Answered,
    /// An ARP request or neighbour solicitation that this node left for another node to answer.
    Unanswered,
}

/// The number of counters per group, rounded up to a power of two.
pub const COUNTERS: usize = 16;
/// Packets that no rule assigns to a group are counted under this group number.
pub const NO_GROUP: u8 = GROUPS_MAX as u8;
/// The length of the array of counters.
pub const COUNTERS_TOTAL: usize = (GROUPS_MAX + 1) * COUNTERS;

impl Counter {
    /// Every counter, in the order of the array.
    pub const ALL: [Self; 12] = [
        Self::Accepted,
        Self::Foreign,
        Self::Forwarded,
        Self::Kept,
        Self::Relayed,
        Self::Denied,
        Self::Expired,
        Self::Unowned,
        Self::Looped,
        Self::Fragment,
        Self::Answered,
        Self::Unanswered,
    ];

    /// Returns the array index of this counter for `group`.
    #[inline(always)]
    pub const fn index(self, group: u8) -> u32 {
        group as u32 * COUNTERS as u32 + self as u32
    }

    /// Returns the name that is shown to users.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Accepted => "accepted",
            Self::Foreign => "foreign",
            Self::Forwarded => "forwarded",
            Self::Kept => "kept",
            Self::Relayed => "relayed",
            Self::Denied => "denied",
            Self::Expired => "expired",
            Self::Unowned => "unowned",
            Self::Looped => "looped",
            Self::Fragment => "fragment",
            Self::Answered => "answered",
            Self::Unanswered => "unanswered",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_counter_of_every_group_has_a_place_of_its_own() {
        let mut seen = std::collections::BTreeSet::new();
        for group in 0..=NO_GROUP {
            for counter in Counter::ALL {
                assert!(seen.insert(counter.index(group)), "{} of {group}", counter.name());
            }
        }
        assert!(seen.iter().all(|index| (*index as usize) < COUNTERS_TOTAL));
    }
}
