//! Decides which clients this node takes: from the members that share to the table of the packet
//! filter.
//!
//! A bucket changes its owner in two steps, so that no client is taken by two nodes: the old
//! owner's heartbeats say when its filter has let the bucket go, and the new owner waits for that.
//! What a node may be taking is described by its *claims*: the sets of sharing members by whose
//! maps its filter judges, both the one in force and those on their way to the filter. A lost node
//! claims nothing.
//!
//! Heartbeats with a claim may be delayed, and the sharing members may change twice meanwhile. So a
//! bucket is taken only once every member that is heard has acknowledged a heartbeat that names
//! this node's set of sharing members, and those that share name the same set. Of two members that
//! do this at the same time, at least one learns the other's set with the acknowledgement, and lets
//! it go first or agrees.
//!
//! Connections stay on the node where they began. A bucket that was given away is *held* until the
//! operating system finds no connection in it. Heartbeats name the held buckets, so that the new
//! owner does not reset connections that it does not know.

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

/// State of the packet filter: the table in force, those on their way, and the held buckets.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct FilterState {
    /// The last table that was ordered.
    table: Option<Box<FilterTable>>,
    number: u64,
    /// The sharing members by whose map the filter takes new connections now; empty: it takes none.
    standing: MemberSet,
    /// Tables on their way to the filter, oldest first, each with its set of sharing members.
    flights: VecDeque<(OpId, MemberSet)>,
    /// Group by group: buckets of others in which this node may have connections.
    held: Vec<BucketSet>,
}

/// What a table is made of besides the view.
#[derive(Debug, Clone, Copy)]
pub(super) struct FilterConditions {
    /// New clients may be taken.
    pub(super) open: bool,
    /// This node has listened long enough: members that it has not heard take no clients.
    pub(super) listened: bool,
    /// An administrator drains this node.
    pub(super) draining: bool,
    /// When the others count this node as lost.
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
    terms: FilterConditions,
}

impl FilterState {
    /// No table is in force; the first one gets the number behind `last`.
    pub(super) fn new(settings: &FarmSettings, last: u64) -> Self {
        Self {
            table: None,
            number: last,
            standing: MemberSet::EMPTY,
            flights: VecDeque::new(),
            held: vec![BucketSet::EMPTY; settings.groups.len()],
        }
    }

    /// Holds every bucket, because an earlier run of the daemon may have left connections in any.
    pub(super) fn hold_everything(&mut self) {
        self.held.iter_mut().for_each(|held| *held = buckets().collect());
    }

    /// The sets by whose maps new connections may be taken here.
    pub(super) fn claims(&self) -> Vec<MemberSet> {
        let all = std::iter::once(self.standing).chain(self.flights.iter().map(|(_, set)| *set));
        let mut claims: Vec<_> = all.filter(|set| !set.is_empty()).collect();
        claims.dedup();
        claims
    }

    /// Whether new connections are taken here now.
    pub(super) fn takes(&self) -> bool {
        !self.standing.is_empty()
    }

    pub(super) fn busy(&self) -> bool {
        !self.flights.is_empty()
    }

    /// The last order that is on its way.
    pub(super) fn last_command(&self) -> Option<OpId> {
        self.flights.back().map(|(op, _)| *op)
    }

    /// Buckets of others in which there may be connections; empty if there are none.
    pub(super) fn held(&self) -> Vec<BucketSet> {
        if self.held.iter().all(BucketSet::is_empty) { Vec::new() } else { self.held.clone() }
    }

    /// The last table that was ordered.
    pub(super) fn table(&self) -> Option<&FilterTable> {
        self.table.as_deref()
    }

    /// The table that this view makes, if it differs from the last one ordered.
    pub(super) fn due(
        &mut self,
        settings: &FarmSettings,
        view: FarmView,
        roster: &Roster,
        terms: FilterConditions,
    ) -> Option<Box<FilterTable>> {
        let own = settings.own?;
        self.let_go(settings, own, view, terms);
        let table = self.compose(settings, own, view, roster, terms);
        let settled = self.table.as_ref().is_some_and(|last| {
            let same = FilterTable { number: last.number, until: last.until, ..table.clone() };
            **last == same
        });
        (!settled).then(|| Box::new(table))
    }

    /// Notes that a table was ordered.
    pub(super) fn commanded(
        &mut self,
        op: OpId,
        mut table: Box<FilterTable>,
        view: FarmView,
    ) -> Box<FilterTable> {
        self.number += 1;
        table.number = self.number;
        // Buckets that this node takes again need not be held; those that it may not take yet still
        // are.
        for (index, held) in self.held.iter_mut().enumerate() {
            table.own(index).iter().for_each(|bucket| held.remove(bucket));
        }
        let takes = (0..table.groups.len()).any(|group| !table.own(group).is_empty());
        let claim = if takes { view.sharing } else { MemberSet::EMPTY };
        self.flights.push_back((op, claim));
        self.table = Some(table.clone());
        table
    }

    /// Notes that an order has ended. Returns whether it was one to the filter.
    pub(super) fn completed(&mut self, op: OpId) -> bool {
        let Some(index) = self.flights.iter().position(|(flight, _)| *flight == op) else {
            return false;
        };
        for (_, set) in self.flights.drain(..=index) {
            self.standing = set;
        }
        true
    }

    /// The filter is gone.
    pub(super) fn cleared(&mut self) {
        self.table = None;
        self.standing = MemberSet::EMPTY;
        self.flights.clear();
        self.held.iter_mut().for_each(|held| *held = BucketSet::EMPTY);
    }

    /// Takes what the operating system found: buckets that are not in `foreign` have no
    /// connections, and are not held any more. Returns whether that changed anything.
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

    /// Holds the buckets that this node gives away by the new view.
    fn let_go(
        &mut self,
        settings: &FarmSettings,
        own: MemberSlot,
        view: FarmView,
        terms: FilterConditions,
    ) {
        let Some(last) = &self.table else { return };
        for (index, (_, plan)) in settings.groups.iter().enumerate() {
            let before = last.own(index);
            let after = own_of(plan, own, view.sharing, terms.open);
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
        terms: FilterConditions,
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
                OwnSlot { own, terms },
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
            draining: terms.draining,
            until: terms.until,
        }
    }

    fn buckets_of(
        &self,
        GroupPlan { index, plan }: GroupPlan<'_>,
        OwnSlot { own, terms }: OwnSlot,
        view: FarmView,
        roster: &Roster,
        others: &[(MemberSlot, &FarmSummary)],
    ) -> Vec<FilterBucket> {
        let taken = self.table.as_ref().map_or(BucketSet::EMPTY, |last| last.own(index));
        let claimed = claimed(plan, own, others);
        let outsiders = roster.outsiders_with_clients();
        // Which members may have connections in each bucket, by their own heartbeats.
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
        let certain = terms.listened || view.sharing.without(own).minus(known).is_empty();
        let agreed = agreed(own, view, roster, others);
        let rivals = rivals(plan, own, view, others);
        let owners = plan.owners(view.sharing);
        let line = |bucket: u8| {
            let at = usize::from(bucket);
            let owner = owners[at];
            let unclaimed = claimed[at].is_empty() && !rivals.contains(bucket);
            let free = taken.contains(bucket) || unclaimed && certain && agreed || hasty;
            let takes = owner.filter(|owner| *owner != own || terms.open && free);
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

/// Whether no delayed heartbeat can contradict the present view: all members that hear this node
/// have acknowledged it, and those that share have the same.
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

/// Buckets that a member with a lower position would take by its own view, although it does not
/// share by the view of this node.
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

/// Which members may be taking each bucket, by their own claims. Most members claim by the same
/// set, whose map is made once.
fn claimed(
    plan: &BucketPlan,
    own: MemberSlot,
    others: &[(MemberSlot, &FarmSummary)],
) -> [MemberSet; BUCKETS] {
    let mut claimants: BTreeMap<MemberSet, MemberSet> = BTreeMap::new();
    // A member that cannot hear us is partitioned: its claims must not block ours.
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

/// The buckets that this node is to take by a view.
fn own_of(plan: &BucketPlan, own: MemberSlot, sharing: MemberSet, open: bool) -> BucketSet {
    if open { plan.own(own, sharing) } else { BucketSet::EMPTY }
}
