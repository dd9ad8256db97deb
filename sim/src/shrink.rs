//! Minimises a failing plan by delta debugging. Steps are removed for as long as the plan still
//! violates the same property with the same seed.
//!
//! Removing a fault does not change the random behaviour elsewhere, because random draws are
//! counter-based (see [`crate::chance`]).
//! Source: Zeller, Hildebrandt: Simplifying and isolating failure-inducing input, IEEE TSE 2002.

use crate::{
    expect::Property,
    plan::{PlanAction, PlanStep, RunPlan, When},
    run::{RunOptions, RunReport},
    time::SimTime,
};

/// The result of shrinking a plan.
#[derive(Debug, Clone, PartialEq)]
pub struct Shrunk {
    /// The smallest plan found that still fails.
    pub plan: RunPlan,
    /// The number of faults in the original plan.
    pub before: usize,
    /// The number of faults in the shrunk plan.
    pub after: usize,
    /// The number of runs that shrinking took.
    pub runs: u32,
}

/// Removes faults from `plan` for as long as `run` still reports a violation of `property`. Uses at
/// most `runs_max` runs.
pub fn shrink(
    plan: &RunPlan,
    property: Property,
    runs_max: u32,
    run: &dyn Fn(&RunPlan, RunOptions) -> RunReport,
) -> Shrunk {
    let mut search = ShrinkSearch { run, property, runs: 0, runs_max };
    let mut best = plan.clone();
    let mut chunk = faults(&best).len().div_ceil(2).max(1);
    while search.runs < search.runs_max {
        let mut progress = false;
        let mut from = 0;
        while from < faults(&best).len() && search.runs < search.runs_max {
            let dropped: Vec<usize> = faults(&best).into_iter().skip(from).take(chunk).collect();
            let candidate = without(&best, &dropped);
            if search.fails(&candidate) {
                best = candidate;
                progress = true;
            } else {
                from += chunk;
            }
        }
        if chunk > 1 {
            chunk = chunk.div_ceil(2);
        } else if !progress {
            break;
        }
    }
    let before = faults(plan).len();
    Shrunk { before, after: faults(&best).len(), runs: search.runs, plan: best }
}

struct ShrinkSearch<'a> {
    run: &'a dyn Fn(&RunPlan, RunOptions) -> RunReport,
    property: Property,
    runs: u32,
    runs_max: u32,
}

impl ShrinkSearch<'_> {
    fn fails(&mut self, plan: &RunPlan) -> bool {
        self.runs += 1;
        let options = RunOptions { stop_at_violation: true, ..RunOptions::default() };
        let report = (self.run)(plan, options);
        report.violations.first().is_some_and(|v| v.property == self.property)
    }
}

/// Returns the indices of the steps that may be removed. These are the actions after the cluster
/// has formed and before it is healed.
fn faults(plan: &RunPlan) -> Vec<usize> {
    let healing = plan.steps.iter().position(|step| step.action == PlanAction::Calm);
    let last = healing.unwrap_or(plan.steps.len());
    let droppable = |index: &usize| {
        let step: &PlanStep = &plan.steps[*index];
        !matches!(
            step.action,
            PlanAction::Expect { .. } | PlanAction::Hold { .. } | PlanAction::End
        )
    };
    let formed = crate::scenario::first_steps(plan.setup.start).len();
    (formed.min(last)..last).filter(droppable).collect()
}

/// Returns the plan without the `dropped` steps. A remaining step may be timed relative to a
/// dropped step. A placeholder then keeps the dropped step's time, and does nothing but switch the
/// load on.
fn without(plan: &RunPlan, dropped: &[usize]) -> RunPlan {
    let mut steps = Vec::with_capacity(plan.steps.len());
    for (index, step) in plan.steps.iter().enumerate() {
        if !dropped.contains(&index) {
            steps.push(step.clone());
            continue;
        }
        let next = plan.steps.get(index + 1);
        let holds_chain = next.is_some_and(|next| !matches!(next.when, When::At(_)));
        let kept = !dropped.contains(&(index + 1));
        if holds_chain && kept {
            let when = step.when.clone();
            steps.push(PlanStep { when, action: PlanAction::Load(true), line: None });
        }
    }
    let ends: SimTime = plan.ends;
    RunPlan { steps, ends, ..plan.clone() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::oracle::Violation;

    #[test]
    fn every_fault_of_a_farm_can_be_dropped() {
        let property = Property::NoPanic;
        let run = |_: &RunPlan, _| {
            let violation =
                Violation { at: SimTime::ZERO, property, text: String::new(), subject: None };
            RunReport { violations: vec![violation], ..RunReport::empty() }
        };
        let plan = shrink(&crate::faults::farm::plan(2), property, 1_000, &run).plan;
        let formed = crate::scenario::farm_steps().len();
        let faults = plan.steps[formed..].iter().take_while(|s| s.action != PlanAction::Calm);
        let left: Vec<_> = faults.filter(|s| s.action != PlanAction::Load(true)).collect();
        assert!(left.is_empty(), "{left:?}");
    }
}
