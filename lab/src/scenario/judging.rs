//! Decides which properties of a scenario can be checked on real machines, and checks them. Some
//! properties follow from the observed events (*facts*), and are left to the simulator's `Oracle`.
//! This file checks the others from the data.

use std::time::Duration;

use havre_core::{
    effect::ModuleRecord,
    event::{Event, EventKind},
    members::BucketSet,
    status::ModuleStatus,
};
use havre_sim::{
    disk::Block,
    expect::{Occurrence, Property},
    fact::Fact,
    net::HostId,
    oracle::{ObservedCluster, Violation},
    plan::{RunPlan, Trigger},
    time::SimTime,
};

use super::{ScenarioRun, farm::FarmObserver, stage::ScenarioCluster};
use crate::copies::CopyListing;

/// The properties of a mirror that the oracle can check from the facts of real machines.
const BY_ORACLE: [Property; 2] = [Property::OnePrimary, Property::OneAddress];
/// The properties of a farm that the oracle checks. None of them needs the nodes' internal state.
const BY_ORACLE_OF_FARM: [Property; 4] = [
    Property::ClientsOnce,
    Property::ConnectionsStay,
    Property::OpenWhenReady,
    Property::SharesWhole,
];
/// The properties that the laboratory itself checks, from data, processes and steps.
const HERE: [Property; 5] = [
    Property::AckedSurvive,
    Property::CopiesEqual,
    Property::WaitsEnd,
    Property::Expected,
    Property::NoPanic,
];

/// Returns the properties of this plan that the oracle checks.
pub(super) fn by_oracle(plan: &RunPlan) -> Vec<Property> {
    let known: &[Property] =
        if plan.setup.farm.is_some() { &BY_ORACLE_OF_FARM } else { &BY_ORACLE };
    plan.expect.judged().into_iter().filter(|p| known.contains(p)).collect()
}

/// Returns the properties of this plan that only the simulator can check.
pub(super) fn not_judged(plan: &RunPlan) -> Vec<Property> {
    if plan.setup.farm.is_some() {
        return Vec::new();
    }
    let known = |p: &Property| BY_ORACLE.contains(p) || HERE.contains(p);
    plan.expect.judged().into_iter().filter(|p| !known(p)).collect()
}

/// Returns the trigger that a fact from a real machine fires, if any.
pub(super) fn trigger(fact: &Fact) -> Option<Trigger> {
    let Fact::Event(_, Event { kind, .. }) = fact else { return fact.trigger() };
    Some(match kind {
        EventKind::ResyncStarted { target: true, .. } => Trigger::ResyncStarts,
        EventKind::ResyncEnded { target: true, .. } => Trigger::ResyncEnds,
        EventKind::ReplicationLost { .. } => Trigger::Standalone,
        EventKind::ScriptStarted { script } if script.starts_with("stop_prim") => {
            Trigger::StopScript
        }
        _ => return fact.trigger(),
    })
}

/// Returns the `Occurrence` (an event that a scenario can require) that a fact proves. Leaves out
/// the occurrences that the oracle records itself.
pub(super) fn seen(fact: &Fact) -> Option<Occurrence> {
    let Fact::Event(_, Event { kind, .. }) = fact else { return None };
    match kind {
        EventKind::ResyncEnded { .. } => Some(Occurrence::Resync),
        EventKind::ReplicationLost { .. } => Some(Occurrence::Standalone),
        _ => None,
    }
}

/// The oracle's view of the machines. Disk blocks and module records are available only in the
/// simulator. The properties that are checked here do not need them.
pub(super) struct ObservedMachines<'a> {
    pub(super) stage: &'a ScenarioCluster,
    pub(super) farm: Option<&'a FarmObserver>,
    pub(super) now: SimTime,
}

impl ObservedCluster for ObservedMachines<'_> {
    fn content(&self, _host: HostId, _block: u64) -> Block {
        Block::default()
    }

    fn is_live(&self, host: HostId) -> bool {
        self.stage.is_live(host)
    }

    fn is_prompt(&self, host: HostId) -> bool {
        self.stage.is_live(host)
    }

    fn module(&self, host: HostId) -> Option<ModuleStatus> {
        self.stage.status(host)
    }

    fn record(&self, _host: HostId) -> Option<ModuleRecord> {
        None
    }

    fn taken(&self, host: HostId) -> BucketSet {
        self.farm.map_or(BucketSet::EMPTY, |farm| farm.taken(host))
    }

    fn joined_for(&self, one: HostId, other: HostId) -> Duration {
        self.farm.map_or(Duration::ZERO, |farm| farm.joined_for(one, other, self.now))
    }
}

/// Describes the first difference between the replicated directories of the two nodes. Returns
/// `None` if they are equal.
pub(super) fn copies_differ(stage: &ScenarioCluster) -> Option<String> {
    let [a, b] = HostId::DATA
        .map(|host| CopyListing::read(&stage.cluster.lab().machine(stage.node(host)).disk(0)));
    match (a, b) {
        (Ok(a), Ok(b)) => a.differences(&b).into_iter().next(),
        (Err(error), _) | (_, Err(error)) => Some(error.to_string()),
    }
}

impl ScenarioRun<'_> {
    /// Returns whether the run, which has ended, has checked this property.
    pub(super) fn has_checked(&self, property: Property) -> bool {
        match property {
            Property::CopiesEqual | Property::SharesWhole if !self.settled => false,
            Property::CopiesEqual => self.farm.is_none(),
            Property::AckedSurvive => self.farm.is_none() && self.load.lost(&self.stage).is_some(),
            Property::Expected | Property::NoPanic => true,
            _ => by_oracle(self.plan).contains(&property) || self.plan.has_step_for(property),
        }
    }

    /// Reports lost records that had been acknowledged. Also reports if the copies differ although
    /// the pair is in sync. Called at the end of the run.
    pub(super) fn judge_data(&mut self, now: SimTime) {
        self.load.stop();
        if self.farm.is_some() {
            return self.judge_clients(now);
        }
        let judged = self.plan.expect.judged();
        if judged.contains(&Property::AckedSurvive)
            && self.load.acknowledged() > 0
            && let Some(lost) = self.load.lost(&self.stage)
            && !lost.is_empty()
        {
            let all = self.load.acknowledged();
            let text = format!("{} of {all} acknowledged records are lost: {lost:?}", lost.len());
            self.oracle.report(Violation::new(now, Property::AckedSurvive, text));
        }
        if self.settled
            && judged.contains(&Property::CopiesEqual)
            && let Some(text) = copies_differ(&self.stage).or_else(|| self.stage.verify())
        {
            self.oracle.report(Violation::new(now, Property::CopiesEqual, text));
        }
    }
}
