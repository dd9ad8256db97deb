//! Runs a plan with many seeds, and combines the reports into one result.

pub mod progress;

use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::{
    chance::{Chance, DrawPurpose},
    direct,
    expect::{Occurrence, Property},
    net::HostId,
    oracle::Violation,
    plan::{PlanAction, PlanStep, RunPlan, Selector},
    run::{Engine, RunOptions, RunReport},
    scenario::Scenario,
    turmoil,
};

/// Performs one run. A panic in the code under test is reported as a violation.
pub fn perform(engine: Engine, plan: &RunPlan, seed: u64, options: RunOptions) -> RunReport {
    // The direct engine cannot run a clone, which a scenario file relies on.
    let is_clone = |step: &PlanStep| match step.action {
        PlanAction::Clone { who, .. } => who != Selector::Host(HostId::W),
        _ => false,
    };
    let needs_turmoil = plan.every_fault_must_hit && plan.steps.iter().any(is_clone);
    let run = match if needs_turmoil { Engine::Turmoil } else { engine } {
        Engine::Direct => direct::run,
        Engine::Turmoil if plan.setup.modules > 1 => {
            let obstacle =
                Some("several modules need the direct engine, which has no clones".into());
            return RunReport { obstacle, seed, ..RunReport::empty() };
        }
        Engine::Turmoil if plan.setup.new_machines.is_some() => {
            let obstacle =
                Some("membership changes need the direct engine, which has no clones".into());
            return RunReport { obstacle, seed, ..RunReport::empty() };
        }
        Engine::Turmoil => turmoil::run,
    };
    let outcome = catch_unwind(AssertUnwindSafe(|| {
        let Some(files) = &plan.setup.files else { return run(plan, seed, options) };
        let mut report = run(plan, seed, RunOptions { record: true, ..options });
        if plan.expect.judged().contains(&Property::CopiesEqual) {
            match files.check(&report.timeline, seed) {
                Ok(0) => {
                    report.obstacle = Some("no operation of the file workload was possible".into())
                }
                Ok(_) => {}
                Err(violation) => report.violations.push(violation),
            }
        }
        report.timeline.retain(|_| options.record);
        report
    }));
    outcome.unwrap_or_else(|panic| {
        let text = panic
            .downcast_ref::<String>()
            .cloned()
            .or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
            .unwrap_or_else(|| "a panic without text".to_owned());
        let at = crate::time::SimTime::ZERO;
        let violation = Violation::new(at, Property::NoPanic, text);
        RunReport { violations: vec![violation], seed, ..RunReport::empty() }
    })
}

/// The result of a scenario over all its runs.
#[derive(Debug, Clone, PartialEq)]
pub enum ScenarioResult {
    /// The runs met all expectations of the scenario.
    Passed,
    /// A run violated a property that had to hold.
    Violated {
        /// The seed of that run.
        seed: u64,
        violation: Violation,
    },
    /// No property was violated, but the scenario did not test what it claims to test.
    Inconclusive(String),
}

/// Derives the seed of a scenario's run `number` from the base seed.
pub fn sub_seed(base: u64, number: u32) -> u64 {
    Chance::new(base, DrawPurpose::Plan, 1).bits(u64::from(number)) >> 16
}

/// Runs a scenario `runs` times, with seeds derived from `base`.
pub fn run_scenario(engine: Engine, scenario: &Scenario, base: u64, runs: u32) -> ScenarioResult {
    let plan = &scenario.plan;
    let seeds = (0..runs).map(|number| sub_seed(base, number));
    judge(plan, seeds.map(|seed| perform(engine, plan, seed, RunOptions::default())))
}

/// Combines the reports of a plan's runs into one result. Stops at the first violation that the
/// plan does not expect.
pub fn judge(plan: &RunPlan, reports: impl IntoIterator<Item = RunReport>) -> ScenarioResult {
    let mut seen: Vec<Occurrence> = Vec::new();
    let mut violated: Vec<Property> = Vec::new();
    let mut idle: Option<Vec<usize>> = None;
    let mut obstacle = None;
    for report in reports {
        let wrong = report.violations.iter().find(|v| !plan.expect.violated.contains(&v.property));
        if let Some(violation) = wrong {
            return ScenarioResult::Violated { seed: report.seed, violation: violation.clone() };
        }
        obstacle = obstacle.or_else(|| report.obstacle.clone());
        seen.extend(report.seen.iter().filter(|s| !seen.contains(s)).copied().collect::<Vec<_>>());
        violated.extend(report.violated());
        // Each step must have an effect in at least one run.
        let these = report.idle_steps;
        idle = Some(match idle {
            None => these,
            Some(before) => before.into_iter().filter(|step| these.contains(step)).collect(),
        });
    }
    if let Some(obstacle) = obstacle {
        return ScenarioResult::Inconclusive(obstacle);
    }
    if let Some(missing) = plan.expect.violated.iter().find(|p| !violated.contains(p)) {
        return ScenarioResult::Inconclusive(format!(
            "the file expects a violation of {missing}, but no run violates it"
        ));
    }
    if let Some(missing) = plan.expect.sometimes.iter().find(|s| !seen.contains(s)) {
        return ScenarioResult::Inconclusive(format!("`{}` never happened", missing.name()));
    }
    if let Some(step) = idle.unwrap_or_default().first() {
        let step = &plan.steps[*step];
        return ScenarioResult::Inconclusive(format!("{step} had no effect in any run"));
    }
    ScenarioResult::Passed
}
