//! Elects the leader of a farm and determines which members (nodes) share the load. The election is
//! a pure function of one member's local view. A member's *slot* is its index among the farm's
//! nodes.
//!
//! The leader decides which members share the load, and the other members adopt that decision. All
//! members therefore distribute clients in the same way, even if they notice the loss of a member
//! at different times.
//!
//! ```text
//!   a leader receives my heartbeats ──────> follow it (of several leaders, the lowest slot)
//!   the leader's heartbeats just stopped ─> keep its last decision until the leader timeout
//!   there is no leader ───────────────────> the lowest candidate leads; the others wait for it
//!   others follow a leader I cannot reach > accept no clients, because that leader serves them
//! ```
//! Another member counts only if it has the same configuration and heartbeats pass in both
//! directions. A leader stays leader as long as its heartbeats arrive, so a rejoining node does not
//! take over the leadership.

use crate::members::{MemberSet, MemberSlot};

/// The local member's own state, as input to the election.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LocalMember {
    pub slot: MemberSlot,
    /// Whether this member is ready to serve clients.
    pub ready: bool,
    /// Whether this member is draining, which means that it accepts no new clients.
    pub draining: bool,
    /// Whether this member has waited for heartbeats long enough to know which members are alive.
    pub listened: bool,
    /// The leader that this member has followed so far. If this member is the leader, the field
    /// holds its own slot.
    pub leader: Option<MemberSlot>,
    /// The members that have shared the load so far.
    pub sharing: MemberSet,
    /// Whether the leader's heartbeats have stopped but the leader timeout has not expired yet.
    pub holds: bool,
}

/// The state of another member. A member is listed only if its heartbeats arrive and it has the
/// same configuration as the local member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RemoteMember {
    pub slot: MemberSlot,
    /// Whether the member is ready to serve clients.
    pub ready: bool,
    /// Whether the member is still waiting to learn which other members are alive.
    pub listening: bool,
    /// Whether the member is draining, which means that it accepts no new clients.
    pub draining: bool,
    /// The members from which the remote member receives heartbeats.
    pub hears: MemberSet,
    /// The leader that the remote member follows. If that member is the leader, the field holds its
    /// own slot.
    pub leader: Option<MemberSlot>,
    /// The members that share the load, according to the remote member's leader.
    pub sharing: MemberSet,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub struct FarmView {
    /// The leader, which may be the local member itself.
    pub leader: Option<MemberSlot>,
    pub sharing: MemberSet,
}

/// Decides which leader to follow and which members share the load. `others` must be sorted by slot
/// and contain each member at most once.
pub fn elect(own: LocalMember, others: &[RemoteMember]) -> FarmView {
    let mutual = |other: &&RemoteMember| other.hears.contains(own.slot);
    if !own.ready {
        // This node does not take part, but its status still shows the leader that the others
        // follow.
        return view_of_lowest_leader(others.iter().filter(mutual)).unwrap_or_default();
    }
    let leading = own.leader == Some(own.slot) && own.listened;
    let lower = |view: &FarmView| !leading || view.leader < Some(own.slot);
    if let Some(view) = view_of_lowest_leader(others.iter().filter(mutual)).filter(lower) {
        return view;
    }
    let follows_rival = |other: &RemoteMember| follows_unreachable_leader(own, other, others);
    if leading {
        // Two leaders that cannot meet would block each other's buckets on their common members.
        let yields = |other: &RemoteMember| follows_rival(other) && other.leader < own.leader;
        return match others.iter().filter(mutual).any(yields) {
            true => FarmView::default(),
            false => view_as_leader(own, others),
        };
    }
    if own.holds {
        return FarmView { leader: own.leader, sharing: own.sharing };
    }
    if !own.listened || others.iter().filter(mutual).any(follows_rival) {
        return FarmView::default();
    }
    let candidates = others.iter().filter(mutual).filter(|other| other.ready);
    let rank = |draining: bool, slot: MemberSlot| (draining, slot);
    let first = candidates.map(|other| rank(other.draining, other.slot)).min();
    match first {
        Some(first) if first < rank(own.draining, own.slot) => {
            FarmView { leader: None, sharing: own.sharing }
        }
        _ => view_as_leader(own, others),
    }
}

/// Returns the view of the leader with the lowest slot, or `None` if none of `others` is a leader.
fn view_of_lowest_leader<'a>(others: impl Iterator<Item = &'a RemoteMember>) -> Option<FarmView> {
    let leaders = others.filter(|other| other.ready && other.leader == Some(other.slot));
    let lowest = leaders.min_by_key(|other| other.slot)?;
    Some(FarmView { leader: lowest.leader, sharing: lowest.sharing })
}

/// Returns whether `other` follows a leader that this node cannot reach. This means that `other`
/// receives the leader's heartbeats, but this node has no two-way contact with the leader.
fn follows_unreachable_leader(
    own: LocalMember,
    other: &RemoteMember,
    others: &[RemoteMember],
) -> bool {
    let Some(leader) = other.leader.filter(|leader| *leader != other.slot) else { return false };
    let heard = others.iter().any(|o| o.slot == leader && o.hears.contains(own.slot));
    leader != own.slot && other.hears.contains(leader) && !heard
}

/// Returns this node's view as leader. A member shares the load if it is ready, is not draining,
/// and has two-way contact with this node.
fn view_as_leader(own: LocalMember, others: &[RemoteMember]) -> FarmView {
    let sharing = others
        .iter()
        .filter(|other| other.hears.contains(own.slot) && other.ready && !other.draining)
        .filter(|other| !other.listening)
        .map(|other| other.slot)
        .chain((!own.draining).then_some(own.slot))
        .collect();
    FarmView { leader: Some(own.slot), sharing }
}

#[cfg(test)]
mod tests;
