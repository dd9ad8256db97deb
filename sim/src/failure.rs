//! Explains a run that violated a property. Finds the responsible line of the scenario and renders
//! an HTML page.
//!
//! The explanation uses only the recorded facts. The simulator and the laboratory can therefore
//! share this code, and explaining a run does not change the run.
//!
//! - `lanes` computes the state of each machine over time, and `chart` draws these states.
//! - `story` selects the relevant facts and describes them in words.
//! - `page` assembles the whole page, and `timeline` that of a run without a violation.

mod chart;
mod lanes;
mod page;
mod story;
mod timeline;

pub use page::standalone;
pub use timeline::ShownTimeline;

use crate::{
    expect::Property,
    fact::Fact,
    oracle::{Violation, ViolationSubject},
    plan::{PlanAction, PlanStep},
    scenario::Scenario,
    time::SimTime,
};

/// The information about a failed run.
#[derive(Debug)]
pub struct FailedRun<'a> {
    pub scenario: &'a Scenario,
    /// The facts in time order. Empty if the run ended in a panic.
    pub timeline: &'a [(SimTime, Fact)],
    pub violation: &'a Violation,
    /// Describes what performed the run, for example `simulator, engine direct, seed 7`.
    pub performer: String,
    /// The command line that reproduces the run.
    pub repeat: String,
}

impl FailedRun<'_> {
    /// Returns the scenario line that is most relevant to the failure. If an expectation was not
    /// met, this is the expectation's line. Otherwise it is the line of the last step that acted on
    /// the cluster.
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

    /// Renders a self-contained HTML page without scripts. `file` is the path of the scenario file,
    /// if there is one.
    pub fn page(&self, file: Option<&str>) -> String {
        page::render(self, file).into_string()
    }

    /// Returns the facts that led to the violation, as plain text.
    pub fn excerpt(&self) -> String {
        story::excerpt(self)
    }

    /// Splits the timeline into the facts up to the violation and the facts after it.
    fn around(&self) -> [&[(SimTime, Fact)]; 2] {
        let count = self.timeline.partition_point(|(at, _)| *at <= self.violation.at);
        [&self.timeline[..count], &self.timeline[count..]]
    }

    /// Returns the steps that began up to the time of the violation.
    fn steps(&self) -> impl DoubleEndedIterator<Item = (SimTime, &PlanStep)> {
        self.around()[0].iter().filter_map(|(at, fact)| Some((*at, self.step(fact)?)))
    }

    /// Returns when the last step before the violation acted on the cluster. The seconds after that
    /// moment decide the outcome, even if the run then waits a long time for an expectation.
    fn deciding_moment(&self) -> Option<SimTime> {
        let forming = crate::scenario::first_steps(self.scenario.plan.setup.start).len();
        let is_fault = |step: &PlanStep| {
            acts(step) && !matches!(step.action, PlanAction::Calm | PlanAction::Load(_))
        };
        self.steps().skip(forming).filter(|(_, step)| is_fault(step)).last().map(|(at, _)| at)
    }

    fn step(&self, fact: &Fact) -> Option<&PlanStep> {
        let Fact::Step { index, .. } = fact else { return None };
        self.scenario.plan.steps.get(*index)
    }
}

/// Returns whether a step acts on the cluster, by injecting a fault, repairing a fault or sending a
/// command.
const fn acts(step: &PlanStep) -> bool {
    !matches!(
        step.action,
        PlanAction::Expect { .. } | PlanAction::Hold { .. } | PlanAction::Settled | PlanAction::End
    )
}

/// Formats a time in seconds, with three decimals.
fn seconds(at: SimTime) -> String {
    format!("{}.{:03}", at.as_micros() / 1_000_000, at.as_micros() / 1_000 % 1_000)
}
