//! Two `havre-sim` commands: `fuzz` runs fault plans that are generated from seeds, and `shrink`
//! minimises a failing plan.

use std::{
    io::IsTerminal,
    path::{Path, PathBuf},
    sync::mpsc,
    time::{Duration, Instant},
};

use havre_runtime::{out, outln};

use super::{
    INCONCLUSIVE, VIOLATED, performer,
    shards::{FailedSeed, FuzzCampaign, FuzzShard, REPORTED_MAX, ShardSummary},
    usage,
};
use crate::{
    expect::Property,
    failure::FailedRun,
    faults::PlanRecipe,
    fuzz::{self, progress::FuzzProgress},
    oracle::Violation,
    plan::RunPlan,
    report,
    results::{CaseSubject, RunResults, TestOutcome},
    run::{Engine, RunOptions, RunReport},
    scenario::{self, Scenario},
    shrink,
};

/// The maximum number of runs spent on shrinking the first failing plan.
const SHRINK_RUNS: u32 = 500;
/// The number of seeds of a campaign that has neither a number nor a time budget.
const SEEDS_DEFAULT: u64 = 1_000;
/// A run gets as much stack on another thread as on the main thread.
const STACK_BYTES: usize = 8 << 20;

/// The seeds that the fuzzer runs, and its time budget.
#[derive(Debug, Clone)]
pub struct FuzzLimits {
    pub engine: Engine,
    pub recipe: PlanRecipe,
    pub seeds: Option<u64>,
    pub budget: Option<Duration>,
    pub first: u64,
    pub keep_going: bool,
    pub shard: FuzzShard,
    /// The file in which to save the [`ShardSummary`].
    pub summary: Option<PathBuf>,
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

    fn empty_summary(&self) -> ShardSummary {
        let seeds = self.seeds.or(self.budget.is_none().then_some(SEEDS_DEFAULT));
        ShardSummary::new(
            FuzzCampaign::new(self.engine, &self.plans(), self.first, seeds),
            self.shard,
        )
    }

    /// Runs one seed. Returns `None` if the budget ends first. One seed may take minutes, so that
    /// run is abandoned, and ends with the process.
    fn run(&self, seed: u64, began: Instant) -> Option<RunReport> {
        let options = RunOptions { stop_at_violation: true, ..RunOptions::default() };
        let (engine, recipe) = (self.engine, self.recipe);
        let run = move || fuzz::perform(engine, &recipe.plan(seed), seed, options);
        let Some(budget) = self.budget else { return Some(run()) };
        let left = budget.checked_sub(began.elapsed())?;
        let (sender, report) = mpsc::channel();
        let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
        thread.spawn(move || drop(sender.send(run()))).expect("a thread can be started");
        match report.recv_timeout(left) {
            Err(mpsc::RecvTimeoutError::Timeout) => None,
            report => Some(report.expect("a plan can be generated from every seed")),
        }
    }
}

/// Runs the seeds and returns the exit code. When a failing plan has been shrunk, it is saved as a
/// scenario file in the directory `export`.
pub fn fuzz_seeds(limits: &FuzzLimits, export: &Path, results: &mut RunResults<'_>) -> u8 {
    if let Some(Err(error)) = limits.summary.as_deref().map(ShardSummary::reserve) {
        return usage(&format!("--summary: {error:#}"));
    }
    let (first, engine, flags) = (limits.first, limits.engine.name(), limits.recipe.flags());
    let mut repeat = format!("havre-sim fuzz --engine {engine} --first-seed {first}{flags}");
    if limits.shard != FuzzShard::WHOLE {
        repeat += &format!(" --shard {}", String::from(limits.shard));
    }
    outln!("seed={first} engine={engine} -> {repeat}");
    let (began, mut summary) = (Instant::now(), limits.empty_summary());
    let (mut acked, mut covered) = (0, 0);
    let mut progress = FuzzProgress::new(std::io::stderr().is_terminal(), limits.budget);
    for seed in limits.shard.seeds(first, summary.campaign.seeds.unwrap_or(u64::MAX)) {
        let Some(report) = limits.run(seed, began) else { break };
        (acked, covered) = (acked + report.acked, seed - first + 1);
        summary.done += 1;
        summary.simulated_s += report.ended.as_micros() / 1_000_000;
        summary.failed += u64::from(!report.violations.is_empty());
        if let Some(line) = progress.line(began.elapsed(), summary.done, summary.failed) {
            eprintln!("{line}");
        }
        let Some(Violation { at, property, text, .. }) = report.violations.first() else {
            continue;
        };
        outln!("seed {seed}: at {at} {property}: {text}");
        if summary.failed > REPORTED_MAX {
            continue;
        }
        let repeat = limits.command("replay", seed);
        let (name, text) = (property.to_string(), text.clone());
        summary.failures.push(FailedSeed { seed, property: name, text, repeat: repeat.clone() });
        if !limits.keep_going {
            let shrunk = explain_failure(limits, seed, *property, export);
            let repeat = format!("{} --runs {SHRINK_RUNS}", limits.command("shrink", seed));
            note_failure(limits, seed, shrunk, repeat, results);
            break;
        }
        note_failure(limits, seed, limits.recipe.plan(seed), repeat, results);
    }
    summary.took_ms = crate::time::micros(began.elapsed()) / 1_000;
    let (ShardSummary { done, failed, simulated_s, .. }, took) = (&summary, began.elapsed());
    outln!(
        "{done} seeds, {failed} failed, {simulated_s} simulated s, {acked} acknowledged \
         transactions, {:.1} s, {:.0} simulated s per s",
        took.as_secs_f64(),
        *simulated_s as f64 / took.as_secs_f64().max(1e-9)
    );
    outln!("seed={first} engine={engine} -> {repeat} --seeds {covered}");
    conclude(limits, &summary, results)
}

/// Records the result of all seeds, and returns the exit code.
fn conclude(limits: &FuzzLimits, summary: &ShardSummary, results: &mut RunResults<'_>) -> u8 {
    let (done, failed, first) = (summary.done, summary.failed, limits.first);
    let (outcome, code) = match (done, failed) {
        (0, _) => {
            let why = "no seed has finished: raise --budget or --seeds";
            outln!("inconclusive: {why}");
            (TestOutcome::Skipped(why.to_owned()), INCONCLUSIVE)
        }
        (_, 0) => (TestOutcome::Passed, 0),
        _ => {
            let why = format!("{failed} of {done} seeds failed, from seed {first} on");
            (TestOutcome::Failed(why), VIOLATED)
        }
    };
    results.add(
        CaseSubject::Seeds(&limits.plans()),
        Duration::from_millis(summary.took_ms),
        outcome,
    );
    summary.save(limits.summary.as_deref(), code)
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
        outln!("  page: {}", page.display());
    }
}

/// Shrinks the failing plan of `seed`, prints the end of its timeline, and exports the plan as a
/// scenario file. Returns the shrunk plan.
fn explain_failure(limits: &FuzzLimits, seed: u64, property: Property, export: &Path) -> RunPlan {
    let engine = limits.engine;
    outln!("  {}", limits.command("replay", seed));
    let plan = limits.recipe.plan(seed);
    let run = |plan: &RunPlan, options| fuzz::perform(engine, plan, seed, options);
    let shrunk = shrink::shrink(&plan, property, SHRINK_RUNS, &run);
    outln!("  {} faults shrunk to {} in {} runs", shrunk.before, shrunk.after, shrunk.runs);
    let report = run(&shrunk.plan, RunOptions { record: true, stop_at_violation: true });
    out!("{}", report::excerpt(&report));
    let name = export.join(format!("fail-{property}-{seed}.toml"));
    let text = exported(engine, &shrunk.plan, seed, property, &report);
    match std::fs::create_dir_all(export).and_then(|()| std::fs::write(&name, text)) {
        Ok(()) => outln!("  exported to {}", name.display()),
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
        outln!("seed {seed} violates nothing");
        return 0;
    };
    let shrunk = shrink::shrink(plan, violation.property, runs, &run);
    eprintln!("{} faults shrunk to {} in {} runs", shrunk.before, shrunk.after, shrunk.runs);
    let report = run(&shrunk.plan, RunOptions { record: true, stop_at_violation: true });
    eprint!("{}", report::excerpt(&report));
    out!("{}", exported(engine, &shrunk.plan, seed, violation.property, &report));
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
