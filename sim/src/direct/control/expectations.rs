//! Evaluates the `expect` and `hold` steps of a plan.

use super::StepHits;
use crate::{
    conditions::{CheckResult, ScenarioMachines},
    direct::{
        DirectEngine, abandonment::Abandonments, event::SimulatedEvent, timely::TimelyVerdict,
        trial::VerdictTrials,
    },
    expect::Property,
    invariants,
    oracle::ViolationSubject,
};

/// The interval between two evaluations of a condition.
const CHECK_EVERY_US: u64 = 10_000;

impl DirectEngine<'_> {
    /// Evaluates the conditions of an `expect` or `hold` step.
    pub(in crate::direct) fn check_step(&mut self, index: usize) {
        match self.check(&self.plan.steps[index].action, self.now - self.control.since[index]) {
            CheckResult::Open => {
                return self.at(self.now.plus_micros(CHECK_EVERY_US), SimulatedEvent::Check(index));
            }
            CheckResult::Met => {}
            CheckResult::Failed(property, text) => {
                let text = format!("{text}: {}", self.cluster_status());
                self.violated_by(Some(ViolationSubject::Step(index)), property, text);
            }
        }
        self.control.probes[index] = Some(StepHits::Fixed(1));
        self.prepare_step(index + 1);
    }

    /// Describes something that the plan asks for, and that this run has not checked.
    pub(in crate::direct) fn unchecked(&self) -> Option<String> {
        let open = self.control.probes.iter().position(|it| matches!(it, Some(StepHits::Open)));
        open.map(|index| self.plan.steps[index].unfinished())
            .or_else(|| self.plan.expect.unchecked(|property| self.is_checked(property)))
    }

    fn is_checked(&self, property: Property) -> bool {
        let (plan, is_direct) = (self.plan, self.hosting.is_none());
        plan.has_step_for(property)
            || match property {
                Property::NoPanic | Property::Expected => true,
                Property::VerdictHolds => is_direct && VerdictTrials::of(plan).is_some(),
                Property::VerdictTimely => is_direct && TimelyVerdict::of(plan).is_some(),
                Property::ComesBack => is_direct && Abandonments::of(plan).is_some(),
                Property::ChangesKept => plan.setup.new_machines.is_some(),
                Property::AckedSurvive | Property::ReadsCorrect | Property::CopiesEqual => {
                    plan.setup.has_data()
                }
                Property::SharesWhole if !self.control.settled => false,
                _ => invariants::all(plan.setup.farm.is_some())
                    .iter()
                    .any(|it| it.property() == property),
            }
    }

    /// Describes the state of each node, for use in violation messages.
    pub(in crate::direct) fn cluster_status(&self) -> String {
        use crate::oracle::ObservedCluster;
        let nodes = self.plan.setup.nodes();
        nodes
            .into_iter()
            .filter(|host| self.roster.has(*host) && !self.roster.is_witness(*host))
            .map(|host| {
                let state = self.module(host).map_or_else(
                    || {
                        format!(
                            "{host} is {}",
                            if self.daemon_runs(host) { "spare" } else { "off" }
                        )
                    },
                    |m| {
                        let wait = m.wait.as_ref().map_or_else(String::new, |w| format!(" ({w})"));
                        let taken = m.farm.map(|_| format!(" takes {}", self.taken_by(host).len()));
                        let taken = taken.unwrap_or_default();
                        format!("{host} {} {}{wait}{taken}", m.state, m.phase)
                    },
                );
                let change = self.roster.waiting_for(host).map(|why| format!(" [{why}]"));
                state + &change.unwrap_or_default()
            })
            .collect::<Vec<_>>()
            .join(", ")
    }
}
