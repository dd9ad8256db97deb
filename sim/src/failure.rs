//! A run that violated a promise, explained to a person: the line to look at, and one HTML page.
//!
//! Everything is read from the recorded facts, so simulator and laboratory share it, and no run is
//! changed by being explained.
//!
//! - `lanes`: what each machine was, from when to when. `chart` draws it.
//! - `story`: which facts matter, and their words.
//! - `page`: the whole page.

mod chart;
mod lanes;
mod page;
mod story;

use crate::{
    expect::Property,
    fact::Fact,
    oracle::{Violation, ViolationSubject},
    plan::{PlanAction, PlanStep},
    scenario::Scenario,
    time::SimTime,
};

/// What is known of a run that failed.
#[derive(Debug)]
pub struct FailedRun<'a> {
    pub scenario: &'a Scenario,
    /// In the order of time. Empty if the run ended in a panic.
    pub timeline: &'a [(SimTime, Fact)],
    pub violation: &'a Violation,
    /// What performed it: `simulator, engine direct, seed 7`.
    pub performer: String,
    /// The command that repeats it.
    pub repeat: String,
}

impl FailedRun<'_> {
    /// The line of the scenario to look at: the expectation that did not come true, or else the
    /// last thing that was done to the cluster.
    pub fn line(&self) -> Option<usize> {
        let mut steps = self.steps().rev();
        let unmet = match self.violation.subject {
            Some(ViolationSubject::Step(index)) => self.scenario.plan.steps.get(index),
            _ => None,
        };
        match unmet {
            Some(_) if self.violation.property == Property::WaitsEnd => self.scenario.healed_line,
            Some(step) => step.line,
            None => steps.find_map(|(_, step)| step.line.filter(|_| acts(step))),
        }
    }

    /// The page, which needs no other file and no script. `file`: the scenario's, if it has one.
    pub fn page(&self, file: Option<&str>) -> String {
        page::render(self, file).into_string()
    }

    /// What led to the violation, as plain text.
    pub fn excerpt(&self) -> String {
        story::excerpt(self)
    }

    /// The facts up to the violation, and those after it.
    fn around(&self) -> [&[(SimTime, Fact)]; 2] {
        let count = self.timeline.partition_point(|(at, _)| *at <= self.violation.at);
        [&self.timeline[..count], &self.timeline[count..]]
    }

    /// The steps that were begun up to the violation.
    fn steps(&self) -> impl DoubleEndedIterator<Item = (SimTime, &PlanStep)> {
        self.around()[0].iter().filter_map(|(at, fact)| Some((*at, self.step(fact)?)))
    }

    fn step(&self, fact: &Fact) -> Option<&PlanStep> {
        let Fact::Step { index, .. } = fact else { return None };
        self.scenario.plan.steps.get(*index)
    }
}

/// Whether a step does something to the cluster: a fault, its repair or an order.
const fn acts(step: &PlanStep) -> bool {
    !matches!(
        step.action,
        PlanAction::Expect { .. } | PlanAction::Hold { .. } | PlanAction::Settled | PlanAction::End
    )
}

/// A moment in seconds, to the millisecond.
fn seconds(at: SimTime) -> String {
    format!("{}.{:03}", at.as_micros() / 1_000_000, at.as_micros() / 1_000 % 1_000)
}
