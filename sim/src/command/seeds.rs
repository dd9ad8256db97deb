//! Two `havre-sim` commands: `fuzz` runs fault plans that are generated from seeds, and `shrink`
//! minimises a failing plan.

use std::{
    io::IsTerminal,
    path::Path,
    time::{Duration, Instant},
};

use super::{VIOLATED, performer};
use crate::{
    expect::Property,
    failure::FailedRun,
    faults::PlanRecipe,
    fuzz::{self, progress::FuzzProgress},
    plan::RunPlan,
    report,
    results::{CaseSubject, RunResults, TestOutcome},
    run::{Engine, RunOptions, RunReport},
    scenario::{self, Scenario},
    shrink,
};

/// The maximum number of runs spent on shrinking the first failing plan.
const SHRINK_RUNS: u32 = 500;
/// The maximum number of failing seeds that get their own test case and HTML page. The limit exists
/// because one bug may fail thousands of seeds.
const REPORTED_MAX: u64 = 20;

/// The seeds that the fuzzer runs, and its time budget.
#[derive(Debug, Clone)]
pub struct FuzzLimits {
    pub engine: Engine,
    pub recipe: PlanRecipe,
    pub seeds: Option<u64>,
    pub budget: Option<Duration>,
    pub first: u64,
    pub keep_going: bool,
}

impl FuzzLimits {
    /// Returns a name for this kind of plan. The name does not depend on the seeds.
    fn plans(&self) -> String {
        format!("fuzz{}", self.recipe.flags().replace("--kind ", "").replace("--", ""))
    }

    /// Returns the command line that runs the `havre-sim` subcommand `verb` for one seed.
    fn command(&self, verb: &str, seed: u64) -> String {
        let (engine, flags) = (self.engine.name(), self.recipe.flags());
        format!("havre-sim {verb} --seed {seed} --engine {engine}{flags}")
    }
}

/// Runs the seeds and returns the exit code. When a failing plan has been shrunk, it is saved as a
/// scenario file in the directory `export`.
pub fn fuzz_seeds(limits: &FuzzLimits, export: &Path, results: &mut RunResults<'_>) -> u8 {
    let count = limits.seeds.unwrap_or(if limits.budget.is_some() { u64::MAX } else { 1_000 });
    let first = limits.first;
    let engine = limits.engine.name();
    let flag = limits.recipe.flags();
    let repeat = format!("havre-sim fuzz --engine {engine} --first-seed {first}{flag}");
    println!("seed={first} engine={engine} -> {repeat}");
    let began = Instant::now();
    let (mut done, mut simulated_s, mut acked, mut failed) = (0_u64, 0_u64, 0_u64, 0_u64);
    let options = RunOptions { stop_at_violation: true, ..RunOptions::default() };
    let mut progress = FuzzProgress::new(std::io::stderr().is_terminal(), limits.budget);
    while done < count && limits.budget.is_none_or(|budget| began.elapsed() < budget) {
        let seed = first + done;
        let report = fuzz::perform(limits.engine, &limits.recipe.plan(seed), seed, options);
        done += 1;
        simulated_s += report.ended.as_micros() / 1_000_000;
        acked += report.acked;
        failed += u64::from(!report.violations.is_empty());
        if let Some(line) = progress.line(began.elapsed(), done, failed) {
            eprintln!("{line}");
        }
        let Some(violation) = report.violations.first() else { continue };
        println!("seed {seed}: at {} {}: {}", violation.at, violation.property, violation.text);
        if !limits.keep_going {
            let shrunk = explain_failure(limits, seed, violation.property, export);
            let repeat = format!("{} --runs {SHRINK_RUNS}", limits.command("shrink", seed));
            note_failure(limits, seed, shrunk, repeat, results);
            break;
        }
        if failed <= REPORTED_MAX {
            let repeat = limits.command("replay", seed);
            note_failure(limits, seed, limits.recipe.plan(seed), repeat, results);
        }
    }
    let took = began.elapsed().as_secs_f64();
    println!(
        "{done} seeds, {failed} failed, {simulated_s} simulated s, {acked} acknowledged \
         transactions, {took:.1} s, {:.0} simulated s per s",
        simulated_s as f64 / took.max(1e-9)
    );
    println!("seed={first} engine={engine} -> {repeat} --seeds {done}");
    let outcome = match failed {
        0 => TestOutcome::Passed,
        _ => TestOutcome::Failed(format!("{failed} of {done} seeds failed, from seed {first} on")),
    };
    results.add(CaseSubject::Seeds(&limits.plans()), began.elapsed(), outcome);
    if failed > 0 { VIOLATED } else { 0 }
}

fn note_failure(
    limits: &FuzzLimits,
    seed: u64,
    plan: RunPlan,
    repeat: String,
    results: &mut RunResults<'_>,
) {
    if !results.are_wanted() {
        return;
    }
    // Continue past the violation so that the page shows what followed. If the run then panics, its
    // timeline is lost. In that case, repeat the run and stop at the violation.
    let record = |stop_at_violation| {
        fuzz::perform(limits.engine, &plan, seed, RunOptions { record: true, stop_at_violation })
    };
    let whole = record(false);
    let report = if whole.timeline.is_empty() { record(true) } else { whole };
    let Some(violation) = report.violations.first() else { return };
    let shrunk = if limits.keep_going {
        ""
    } else {
        ", then reduced to the faults that are needed to cause the violation"
    };
    let about = format!("The faults were generated from a seed{shrunk}.");
    let run = FailedRun {
        scenario: &Scenario { plan, about, runs: 1, healed_line: None },
        timeline: &report.timeline,
        violation,
        performer: performer(limits.engine, seed),
        repeat,
    };
    let name = format!("{} seed {seed}", limits.plans());
    if let Some(page) = results.add_failure(CaseSubject::Seeds(&name), Duration::ZERO, &run) {
        println!("  page: {}", page.display());
    }
}

/// Shrinks the failing plan of `seed`, prints the end of its timeline, and exports the plan as a
/// scenario file. Returns the shrunk plan.
fn explain_failure(limits: &FuzzLimits, seed: u64, property: Property, export: &Path) -> RunPlan {
    let engine = limits.engine;
    println!("  {}", limits.command("replay", seed));
    let plan = limits.recipe.plan(seed);
    let run = |plan: &RunPlan, options| fuzz::perform(engine, plan, seed, options);
    let shrunk = shrink::shrink(&plan, property, SHRINK_RUNS, &run);
    println!("  {} faults shrunk to {} in {} runs", shrunk.before, shrunk.after, shrunk.runs);
    let report = run(&shrunk.plan, RunOptions { record: true, stop_at_violation: true });
    print!("{}", report::excerpt(&report));
    let name = export.join(format!("fail-{property}-{seed}.toml"));
    let text = exported(engine, &shrunk.plan, seed, property, &report);
    match std::fs::write(&name, text) {
        Ok(()) => println!("  exported to {}", name.display()),
        Err(error) => eprintln!("  {}: {error}", name.display()),
    }
    shrunk.plan
}

fn exported(
    engine: Engine,
    plan: &RunPlan,
    seed: u64,
    property: Property,
    report: &RunReport,
) -> String {
    let mut origin = origin(engine, seed);
    origin.push(("rule", property.to_string()));
    origin.push(("trace_hash", format!("{:016x}", report.hash)));
    let about = report.violations.first().map_or_else(String::new, |v| v.text.clone());
    scenario::export(plan, &about, 200, &origin)
}

/// Shrinks the failing plan of a seed, prints the shrunk plan, and returns the exit code.
pub fn shrink_seed(engine: Engine, plan: &RunPlan, seed: u64, runs: u32) -> u8 {
    let run = |plan: &RunPlan, options| fuzz::perform(engine, plan, seed, options);
    let report = run(plan, RunOptions { stop_at_violation: true, ..RunOptions::default() });
    let Some(violation) = report.violations.first() else {
        println!("seed {seed} violates nothing");
        return 0;
    };
    let shrunk = shrink::shrink(plan, violation.property, runs, &run);
    eprintln!("{} faults shrunk to {} in {} runs", shrunk.before, shrunk.after, shrunk.runs);
    let report = run(&shrunk.plan, RunOptions { record: true, stop_at_violation: true });
    eprint!("{}", report::excerpt(&report));
    print!("{}", exported(engine, &shrunk.plan, seed, violation.property, &report));
    VIOLATED
}

/// Returns the seed, engine and version that an exported scenario records as its origin.
pub fn origin(engine: Engine, seed: u64) -> Vec<(&'static str, String)> {
    vec![
        ("seed", seed.to_string()),
        ("engine", engine.name().to_owned()),
        ("version", env!("CARGO_PKG_VERSION").to_owned()),
    ]
}
