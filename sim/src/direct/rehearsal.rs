//! Plays faults on a healthy cluster and reports their effect on its clients. `whatif` uses this
//! instead of a plan's steps, so that a run ends as soon as its result is known.

use std::time::Duration;

use havre_core::status::{Phase, State};

pub use super::waits::{OutageCause, UnavoidableWait};
use crate::{
    conditions::ScenarioMachines,
    direct::{DirectEngine, service::ServiceMeter},
    expect::{Condition, Property},
    net::HostId,
    plan::{PlanAction, Policy, RunPlan},
    run::RunOptions,
};

const STEP: Duration = Duration::from_millis(500);

/// The times of a rehearsal.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RehearsalTimes {
    /// The time between the first moment of full protection and the faults.
    pub(crate) lead: Duration,
    /// The cluster has absorbed the faults when it has served its clients for this long.
    pub(crate) quiet: Duration,
    /// The longest wait for the cluster to form, to absorb the faults, and to recover from them.
    pub(crate) limit: Duration,
}

#[derive(Debug, Clone)]
pub(crate) struct Rehearsed {
    /// The nodes that serve clients while the faults last.
    pub(crate) serving: Vec<HostId>,
    /// `None` if the service does not return while the faults last.
    pub(crate) outage: Option<Duration>,
    pub(crate) cause: Option<OutageCause>,
    pub(crate) violated: Vec<Property>,
    /// Whether the cluster is protected again after the faults have ended, without any command.
    pub(crate) recovers: bool,
}

/// Returns `None` if the cluster does not form. The plan must have only the steps that form it.
pub(crate) fn rehearse(
    plan: &RunPlan,
    seed: u64,
    times: RehearsalTimes,
    faults: &[PlanAction],
) -> Option<Rehearsed> {
    let mut direct = DirectEngine::new(plan, seed, RunOptions::default());
    direct.begin();
    direct.wait(times.limit, DirectEngine::is_whole).then_some(())?;
    direct.advance(direct.now + times.lead);
    direct.service = ServiceMeter::from(direct.now);
    faults.iter().for_each(|fault| direct.act_now(fault));
    let mut served_since = direct.now;
    let end = direct.now + times.limit;
    let mut is_back = false;
    direct.wait(times.limit + times.quiet, |direct| {
        if direct.service.last.is_none_or(|last| direct.now.since(last) >= STEP) {
            served_since = direct.now;
        }
        is_back = direct.now.since(served_since) >= times.quiet;
        is_back || served_since >= end
    });
    let outage = is_back.then(|| direct.service.outage(direct.now));
    let nodes = plan.setup.nodes().into_iter();
    let serving = nodes.filter(|host| is_back && direct.serves_clients(*host)).collect();
    let has_witness = plan.setup.farm.is_none() && plan.setup.policy == Policy::Lease;
    let cause = (has_witness && !is_back).then(|| direct.outage_cause());
    direct.end_faults();
    let recovers = direct.wait(times.limit, DirectEngine::is_whole);
    Some(Rehearsed { serving, outage, cause, violated: direct.finish().violated(), recovers })
}

impl DirectEngine<'_> {
    /// Lets time pass until `is_done` returns `true`. Returns `false` if `limit` comes first.
    fn wait(&mut self, limit: Duration, mut is_done: impl FnMut(&Self) -> bool) -> bool {
        let end = self.now + limit;
        while self.now < end {
            self.advance(self.now + STEP);
            if is_done(self) {
                return true;
            }
        }
        false
    }

    fn is_whole(direct: &DirectEngine<'_>) -> bool {
        let is_up = |host| direct.shows(host, State::Up, Some(Phase::Ready));
        let is_served = direct.service.last.is_some_and(|last| direct.now.since(last) < STEP);
        is_served
            && match direct.plan.setup.farm {
                Some(_) => direct.plan.setup.nodes().into_iter().all(is_up),
                None => direct.holds(Condition::InSync),
            }
    }
}
