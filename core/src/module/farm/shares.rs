//! Builds the table of the packet filter, which determines the clients that this node accepts.
//!
//! Clients are divided into 256 *buckets*. The *sharing members* are the members that serve
//! clients, and each possible set of sharing members has a fixed map from buckets to owners.
//!
//! A bucket changes owner in two steps, so that two nodes never accept the same client. First the
//! old owner releases the bucket in its packet filter and reports the release in its heartbeats.
//! Then the new owner takes the bucket. A node reports which buckets it may be serving through
//! *claims* in its heartbeats. A claim names the sharing members of one filter table, and thereby
//! the sender's buckets. A node sends one claim for the table in force, and one for each table that
//! is being installed. A lost node has no claims.
//!
//! A heartbeat with a claim may be delayed, and the sharing members may change twice in the
//! meantime. A node therefore takes a bucket only when two conditions hold. First, every live
//! member must have acknowledged a heartbeat that carries this node's set of sharing members.
//! Second, every sharing member must report the same set. Suppose that two members want the same
//! bucket at the same time. Each needs the other's acknowledgement, and so learns the other's set.
//! If the two sets differ, the second condition makes the member wait.
//!
//! A connection stays on the node where it was established. After a node has released a bucket, the
//! node *holds* the bucket until the operating system finds no more connections in it. Heartbeats
//! list the held buckets, because the new owner would otherwise reset these connections as unknown.

use std::collections::{BTreeMap, VecDeque};

use crate::{
    farm::{buckets::BucketPlan, election::FarmView},
    filter::{FilterBucket, FilterGroup, FilterTable},
    ids::OpId,
    members::{BUCKETS, BucketSet, MemberSet, MemberSlot, buckets},
    mutant::{self, Mutant},
    time::Instant,
    wire::message::FarmSummary,
};

use super::{roster::Roster, settings::FarmSettings};

/// The state of the packet filter: the table in force, the tables being installed, and the held
/// buckets.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct FilterState {
    /// The last table that was sent to the packet filter.
    table: Option<Box<FilterTable>>,
    number: u64,
    /// The sharing members of the table in force. Empty if the filter accepts no new connections.
    in_force: MemberSet,
    /// The commands that are still installing a table, oldest first. Each entry includes the
    /// sharing members of its table.
    in_flight: VecDeque<(OpId, MemberSet)>,
    /// For each group, the released buckets in which this node may still have connections.
    held: Vec<BucketSet>,
}

/// The inputs of a table, other than the view of the farm.
#[derive(Debug, Clone, Copy)]
pub(super) struct FilterConditions {
    /// Whether new clients may be accepted.
    pub(super) open: bool,
    /// Whether this node has finished waiting for the first heartbeats of the other members. After
    /// that wait, a member that sends no heartbeats is assumed to accept no clients.
    pub(super) listened: bool,
    /// Whether an administrator is draining this node.
    pub(super) draining: bool,
    /// The time at which the other members will count this node as lost.
    pub(super) until: Option<Instant>,
}

/// The bucket plan of one load-balancing group, with the index of that group.
struct GroupPlan<'a> {
    index: usize,
    plan: &'a BucketPlan,
}

/// This node's slot in the farm, and the conditions for its packet filter.
struct OwnSlot {
    own: MemberSlot,
    conditions: FilterConditions,
}

impl FilterState {
    /// Creates the state without a table. The first table gets the number `last + 1`.
    pub(super) fn new(settings: &FarmSettings, last: u64) -> Self {
        Self {
            table: None,
            number: last,
            in_force: MemberSet::EMPTY,
            in_flight: VecDeque::new(),
            held: vec![BucketSet::EMPTY; settings.groups.len()],
        }
    }

    /// Holds every bucket, because connections from an earlier run of the daemon may exist in any
    /// bucket.
    pub(super) fn hold_everything(&mut self) {
        self.held.iter_mut().for_each(|held| *held = buckets().collect());
    }

    /// Returns this node's claims. Each claim is a set of sharing members, and this node may be
    /// accepting new connections in the buckets that the set assigns to it.
    pub(super) fn claims(&self) -> Vec<MemberSet> {
        let all = std::iter::once(self.in_force).chain(self.in_flight.iter().map(|(_, set)| *set));
        let mut claims: Vec<_> = all.filter(|set| !set.is_empty()).collect();
        claims.dedup();
        claims
    }

    /// Returns whether this node currently accepts new connections.
    pub(super) fn takes(&self) -> bool {
        !self.in_force.is_empty()
    }

    pub(super) fn busy(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Returns the most recent command to the packet filter that has not completed yet.
    pub(super) fn last_command(&self) -> Option<OpId> {
        self.in_flight.back().map(|(op, _)| *op)
    }

    /// Returns, for each group, the released buckets that may still have connections. Returns an
    /// empty list if no bucket is held.
    pub(super) fn held(&self) -> Vec<BucketSet> {
        if self.held.iter().all(BucketSet::is_empty) { Vec::new() } else { self.held.clone() }
    }

    /// Returns the last table that was sent to the packet filter.
    pub(super) fn table(&self) -> Option<&FilterTable> {
        self.table.as_deref()
    }

    /// Returns the table for `view`, or `None` if it equals the last table sent to the packet
    /// filter.
    pub(super) fn due(
        &mut self,
        settings: &FarmSettings,
        view: FarmView,
        roster: &Roster,
        conditions: FilterConditions,
    ) -> Option<Box<FilterTable>> {
        let own = settings.own?;
        self.hold_released(settings, own, view, conditions);
        let table = self.compose(settings, own, view, roster, conditions);
        let settled = self.table.as_ref().is_some_and(|last| {
            let same = FilterTable { number: last.number, until: last.until, ..table.clone() };
            **last == same
        });
        (!settled).then(|| Box::new(table))
    }

    /// Numbers a table and records that it is being sent to the packet filter.
    pub(super) fn commanded(
        &mut self,
        op: OpId,
        mut table: Box<FilterTable>,
        view: FarmView,
    ) -> Box<FilterTable> {
        self.number += 1;
        table.number = self.number;
        // Stop holding the buckets that this node owns again in the new table. A bucket that this
        // node is still waiting to take stays held.
        for (index, held) in self.held.iter_mut().enumerate() {
            table.own(index).iter().for_each(|bucket| held.remove(bucket));
        }
        let takes = (0..table.groups.len()).any(|group| !table.own(group).is_empty());
        let claim = if takes { view.sharing } else { MemberSet::EMPTY };
        self.in_flight.push_back((op, claim));
        self.table = Some(table.clone());
        table
    }

    /// Records that the command `op` has completed. Returns whether `op` was a command to the
    /// packet filter.
    pub(super) fn completed(&mut self, op: OpId) -> bool {
        let Some(index) = self.in_flight.iter().position(|(flight, _)| *flight == op) else {
            return false;
        };
        for (_, set) in self.in_flight.drain(..=index) {
            self.in_force = set;
        }
        true
    }

    /// Records that the packet filter was removed.
    pub(super) fn cleared(&mut self) {
        self.table = None;
        self.in_force = MemberSet::EMPTY;
        self.in_flight.clear();
        self.held.iter_mut().for_each(|held| *held = BucketSet::EMPTY);
    }

    /// Processes the operating system's report on open connections. For each group, `foreign` lists
    /// the released buckets that still have connections. This node stops holding all other buckets.
    /// Returns whether the held buckets changed.
    pub(super) fn looked(&mut self, table: u64, foreign: &[BucketSet]) -> bool {
        if table != self.number || self.busy() {
            return false;
        }
        let before = self.held.clone();
        for (held, found) in self.held.iter_mut().zip(foreign) {
            *held = held.iter().filter(|bucket| found.contains(*bucket)).collect();
        }
        before != self.held
    }

    /// Holds the buckets that this node releases under the new view.
    fn hold_released(
        &mut self,
        settings: &FarmSettings,
        own: MemberSlot,
        view: FarmView,
        conditions: FilterConditions,
    ) {
        let Some(last) = &self.table else { return };
        for (index, (_, plan)) in settings.groups.iter().enumerate() {
            let before = last.own(index);
            let after = own_of(plan, own, view.sharing, conditions.open);
            let held = &mut self.held[index];
            before.iter().filter(|b| !after.contains(*b)).for_each(|b| held.insert(b));
        }
    }

    fn compose(
        &self,
        settings: &FarmSettings,
        own: MemberSlot,
        view: FarmView,
        roster: &Roster,
        conditions: FilterConditions,
    ) -> FilterTable {
        let live = roster.hears().with(own);
        let mut members = settings.members.clone();
        for (slot, member) in (0..).map(MemberSlot).zip(&mut members) {
            member.live = live.contains(slot);
        }
        let others: Vec<_> = roster.counted().collect();
        let group = |(index, (name, plan)): (usize, &(String, BucketPlan))| FilterGroup {
            name: name.clone(),
            buckets: self.buckets_of(
                GroupPlan { index, plan },
                OwnSlot { own, conditions },
                view,
                roster,
                &others,
            ),
        };
        FilterTable {
            number: self.number,
            local: own,
            members,
            leader: view.leader,
            interfaces: settings.interfaces.clone(),
            rules: settings.rules.clone(),
            groups: settings.groups.iter().enumerate().map(group).collect(),
            keep_established: true,
            draining: conditions.draining,
            until: conditions.until,
        }
    }

    fn buckets_of(
        &self,
        GroupPlan { index, plan }: GroupPlan<'_>,
        OwnSlot { own, conditions }: OwnSlot,
        view: FarmView,
        roster: &Roster,
        others: &[(MemberSlot, &FarmSummary)],
    ) -> Vec<FilterBucket> {
        let taken = self.table.as_ref().map_or(BucketSet::EMPTY, |last| last.own(index));
        let claimed = claimed(plan, own, others);
        let outsiders = roster.outsiders_with_clients();
        // For each bucket, find the members whose heartbeats report possible connections in it.
        let mut holders = [MemberSet::EMPTY; BUCKETS];
        for (slot, summary) in others {
            for bucket in summary.held.get(index).into_iter().flat_map(BucketSet::iter) {
                holders[usize::from(bucket)] = holders[usize::from(bucket)].with(*slot);
            }
        }
        let hasty = mutant::active(Mutant::FarmTakesBeforeRelease);
        let forgetful = mutant::active(Mutant::FarmForgetsHolders);
        let hearing = others.iter().filter(|(_, summary)| summary.hears.contains(own));
        let known: MemberSet = hearing.map(|(slot, _)| *slot).collect();
        let certain = conditions.listened || view.sharing.without(own).minus(known).is_empty();
        let agreed = agreed(own, view, roster, others);
        let rivals = rivals(plan, own, view, others);
        let owners = plan.owners(view.sharing);
        let line = |bucket: u8| {
            let at = usize::from(bucket);
            let owner = owners[at];
            let unclaimed = claimed[at].is_empty() && !rivals.contains(bucket);
            let free = taken.contains(bucket) || unclaimed && certain && agreed || hasty;
            let takes = owner.filter(|owner| *owner != own || conditions.open && free);
            let here = if self.held[index].contains(bucket) {
                MemberSet::only(own)
            } else {
                MemberSet::EMPTY
            };
            let all = claimed[at].union(holders[at]).union(here).union(outsiders);
            let holders = owner.map_or(all, |owner| all.without(owner));
            FilterBucket {
                owner: takes,
                holders: if forgetful { MemberSet::EMPTY } else { holders },
            }
        };
        buckets().map(line).collect()
    }
}

/// Returns whether the other members have confirmed the current view, so that no delayed heartbeat
/// can hide a conflicting claim. Every member that receives this node's heartbeats must have
/// acknowledged the view. If such a member is a sharing member, it must also report the same view.
fn agreed(
    own: MemberSlot,
    view: FarmView,
    roster: &Roster,
    others: &[(MemberSlot, &FarmSummary)],
) -> bool {
    let answered = roster.answered();
    let mut hearing = others.iter().filter(|(_, summary)| summary.hears.contains(own));
    let all = hearing.all(|(slot, summary)| {
        let same = summary.sharing == view.sharing || !view.sharing.contains(*slot);
        answered.contains(*slot) && same
    });
    all && !roster.outsider_in_the_way(own)
}

/// Returns the buckets that this node must leave to rivals. A rival is a ready member with a lower
/// slot that is missing from this node's set of sharing members. It must also receive this node's
/// heartbeats. Each rival's buckets follow from the set that the rival reports.
fn rivals(
    plan: &BucketPlan,
    own: MemberSlot,
    view: FarmView,
    others: &[(MemberSlot, &FarmSummary)],
) -> BucketSet {
    let rival = |(slot, summary): &&(MemberSlot, &FarmSummary)| {
        *slot < own && !view.sharing.contains(*slot) && summary.ready && summary.hears.contains(own)
    };
    let rivals = others.iter().filter(rival);
    rivals
        .flat_map(|(slot, summary)| plan.own(*slot, summary.sharing).iter().collect::<Vec<_>>())
        .collect()
}

/// Returns, for each bucket, the members whose claims cover the bucket. Most members claim the same
/// set of sharing members, so the bucket map of each set is computed only once.
fn claimed(
    plan: &BucketPlan,
    own: MemberSlot,
    others: &[(MemberSlot, &FarmSummary)],
) -> [MemberSet; BUCKETS] {
    let mut claimants: BTreeMap<MemberSet, MemberSet> = BTreeMap::new();
    // A member that does not receive this node's heartbeats is partitioned, so its claims must not
    // block this node.
    for (slot, summary) in others.iter().filter(|(_, summary)| summary.hears.contains(own)) {
        for set in &summary.claims {
            let known = claimants.entry(*set).or_default();
            *known = known.with(*slot);
        }
    }
    let mut claimed = [MemberSet::EMPTY; BUCKETS];
    for (set, by) in claimants {
        for (claimed, owner) in claimed.iter_mut().zip(plan.owners(set)) {
            if let Some(owner) = owner.filter(|owner| by.contains(*owner)) {
                *claimed = claimed.with(owner);
            }
        }
    }
    claimed
}

/// Returns the buckets that this node should own when the members in `sharing` share the clients.
fn own_of(plan: &BucketPlan, own: MemberSlot, sharing: MemberSet, open: bool) -> BucketSet {
    if open { plan.own(own, sharing) } else { BucketSet::EMPTY }
}
