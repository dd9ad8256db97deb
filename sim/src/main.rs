//! The command line of the simulator: `havre-sim run | fuzz | merge | files | replay | shrink |
//! explain | digest | bench`.
//!
//! Exit codes: 0 if the runs went as expected, 1 if a property was violated, 2 for wrong usage or
//! an invalid scenario, 3 if the result is inconclusive, 4 if a run was not deterministic, and 5 if
//! the simulator itself failed.

// Use `havre_runtime::outln!`, because `println!` panics if the output is a closed pipe.
#![cfg_attr(not(test), deny(clippy::print_stdout))]

use std::{
    ops::Range,
    path::{Path, PathBuf},
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{Parser, Subcommand};
use havre_runtime::{out, outln};
use havre_sim::{
    command::{
        INTERNAL, NOT_DETERMINISTIC, USAGE, VIOLATED,
        directories::DirectoriesCommand,
        files::{ScenarioBatch, scenario_files},
        journals,
        search::ShardArguments,
        seeds::{FuzzLimits, fuzz_seeds, origin, shrink_seed},
        shards, usage, with_results,
    },
    digest::{self, Renamed, Renaming},
    expect::Property,
    failure::{ShownTimeline, standalone},
    faults::{self, ClusterKind, HealingSequence, PlanRecipe},
    fuzz,
    incident::{JournalWindow, ReplayFormat, WrittenTime},
    plan::RunPlan,
    report,
    results::{ResultArguments, RunResultArguments},
    run::{Engine, RunOptions},
    scenario::{self, Scenario},
    time::SimTime,
};

const RUN_EXAMPLES: &str = "\
Examples:
  havre-sim run scenarios/mirror
  havre-sim run scenarios --junit reports/scenarios.xml --html reports";

const REPLAY_EXAMPLES: &str = "\
Examples:
  havre-sim replay --seed 7
  havre-sim replay --journal node1.zip --around \"2026-12-18 14:32\"
  havre-sim replay --journal node1.zip --journal node2.zip --html incident.html
  havre-sim replay --journal /var/lib/havre --from 14:30 --until 14:35 --all

Replay a journal with the version of havre-sim that matches the daemon which wrote it. The last line
says whether the replay matches what the daemon did. If it does not, the exit code is 4.";

const DIGEST_EXAMPLES: &str = "\
Examples:
  havre-sim digest --seeds 2000 >before       with the build before the change
  havre-sim digest --seeds 2000 | diff before -
  havre-sim digest scenarios --renamed OldName=NewName >before";

/// `digest` runs each scenario with this many seeds.
const DIGEST_RUNS: u32 = 3;

/// Simulates Havre clusters under faults and checks their behaviour.
#[derive(Parser)]
#[command(name = "havre-sim", version)]
struct SimulatorArguments {
    /// The kind of cluster and faults to use when a plan is generated from a seed.
    #[arg(long, value_enum, default_value = "mirror", global = true)]
    kind: ClusterKind,
    #[command(subcommand)]
    command: SimulatorCommand,
}

#[derive(Subcommand)]
enum SimulatorCommand {
    /// Runs scenario files, or all scenario files below a directory.
    #[command(after_help = RUN_EXAMPLES)]
    Run {
        /// The scenario files or directories.
        #[arg(required = true)]
        paths: Vec<PathBuf>,
        /// The simulation engine.
        #[arg(long, value_enum, default_value = "direct")]
        engine: Engine,
        /// The number of runs per file, instead of the number in the file.
        #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
        runs: Option<u32>,
        /// The base seed, from which the seed of each run is derived.
        #[arg(long, default_value_t = 1)]
        seed: u64,
        #[command(flatten)]
        reports: RunResultArguments,
    },
    /// Runs random fault plans that are generated from seeds.
    Fuzz {
        /// The number of seeds.
        #[arg(long, conflicts_with = "budget", value_parser = clap::value_parser!(u64).range(1..))]
        seeds: Option<u64>,
        /// The time to spend, such as `90s` or `5min`.
        #[arg(long, value_parser = scenario::parse_span)]
        budget: Option<Duration>,
        /// The first seed.
        #[arg(long, default_value_t = 1)]
        first_seed: u64,
        /// The simulation engine.
        #[arg(long, value_enum, default_value = "direct")]
        engine: Engine,
        /// At first, heals only two of the three members (two nodes and the witness). They must
        /// then serve the application, if they are allowed to.
        #[arg(long)]
        liveness: bool,
        /// Continues after a violation.
        #[arg(long)]
        keep_going: bool,
        /// The directory in which to save a failing plan, shrunk and written as a scenario.
        #[arg(long, default_value = ".")]
        export: PathBuf,
        #[command(flatten)]
        part: ShardArguments,
        #[command(flatten)]
        reports: RunResultArguments,
    },
    /// Combines the summaries of `fuzz --shard` into one report.
    Merge {
        /// The files that `fuzz --summary` has written.
        #[arg(required = true, value_name = "FILE")]
        summaries: Vec<PathBuf>,
        #[command(flatten)]
        results: ResultArguments,
    },
    /// Tests directory replication on simulated file systems.
    #[command(subcommand)]
    Files(DirectoriesCommand),
    /// Change the members of simulated clusters under power cuts and partitions.
    Members(havre_sim::command::layouts::MembersSearch),
    /// Restore simulated mirrors, and interrupt the restores with power cuts and partitions.
    Restores(havre_sim::command::restores::RestoresSearch),
    /// Shows the timeline of one seed, or replays the journal of a real node.
    ///
    /// A seed is run twice, to check that the run is deterministic.
    #[command(after_help = REPLAY_EXAMPLES)]
    Replay {
        /// The seed.
        #[arg(long, required_unless_present = "journal")]
        seed: Option<u64>,
        /// The scenario file to run. Without it, the fault plan is generated from the seed.
        #[arg(long)]
        scenario: Option<PathBuf>,
        /// The simulation engine.
        #[arg(long, value_enum, default_value = "direct")]
        engine: Engine,
        /// At first, heals only two of the three members (two nodes and the witness). They must
        /// then serve the application, if they are allowed to.
        #[arg(long)]
        liveness: bool,
        /// Prints one JSON object per line.
        #[arg(long)]
        jsonl: bool,
        /// Also shows every write, acknowledgement and read. For a journal, shows every input and
        /// effect.
        #[arg(long)]
        all: bool,
        /// Replays a daemon's input journal instead of a seed. The path is a state directory, or
        /// the output of `havre snapshot` (packed or unpacked). Repeat the option to merge the
        /// journals of several nodes.
        #[arg(long, value_name = "PATH", conflicts_with_all = ["seed", "scenario"])]
        journal: Vec<PathBuf>,
        /// Also writes the timeline to this file, as one HTML page.
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
        /// Shows the journal from this time on, in UTC: `2026-12-18 14:32:05` or `14:32`.
        #[arg(long, value_name = "TIME", requires = "journal")]
        from: Option<WrittenTime>,
        /// Shows the journal up to this time.
        #[arg(long, value_name = "TIME", requires = "journal")]
        until: Option<WrittenTime>,
        /// Shows the journal from one minute before this time to one minute after it.
        #[arg(long, value_name = "TIME", requires = "journal")]
        #[arg(conflicts_with_all = ["from", "until"])]
        around: Option<WrittenTime>,
    },
    /// Minimises the fault plan of a failing seed, and prints it as a scenario.
    Shrink {
        /// The seed.
        #[arg(long)]
        seed: u64,
        /// The simulation engine.
        #[arg(long, value_enum, default_value = "direct")]
        engine: Engine,
        /// At first, heals only two of the three members (two nodes and the witness). They must
        /// then serve the application, if they are allowed to.
        #[arg(long)]
        liveness: bool,
        /// The maximum number of runs to spend on shrinking.
        #[arg(long, default_value_t = 2_000)]
        runs: u32,
    },
    /// Shows the fault plan of a seed as a scenario.
    Explain {
        /// The seed.
        #[arg(long)]
        seed: u64,
        /// At first, heals only two of the three members (two nodes and the witness). They must
        /// then serve the application, if they are allowed to.
        #[arg(long)]
        liveness: bool,
    },
    /// Prints a digest of each run's timeline, to compare the behaviour of two builds.
    #[command(after_help = DIGEST_EXAMPLES)]
    Digest {
        /// Scenario files or directories to use instead of seeds. Each scenario runs three times.
        paths: Vec<PathBuf>,
        /// The number of seeds.
        #[arg(long, default_value_t = 100, conflicts_with = "paths")]
        seeds: u64,
        /// The first seed.
        #[arg(long, default_value_t = 1, conflicts_with = "paths")]
        first_seed: u64,
        /// The simulation engine.
        #[arg(long, value_enum, default_value = "direct")]
        engine: Engine,
        /// A word in the timeline, and the word that the other build uses instead.
        #[arg(long, value_name = "OLD=NEW")]
        renamed: Vec<Renaming>,
    },
    /// Measures the direct engine's speed on ten-minute runs of a mirror with faults.
    Bench {
        /// The number of runs.
        #[arg(long, default_value_t = 100)]
        runs: u64,
    },
}

/// The source of a fault plan: the scenario file if there is one, and otherwise the recipe.
struct PlanSource<'a> {
    file: Option<&'a Path>,
    recipe: PlanRecipe,
}

fn main() -> ExitCode {
    // Silence the default panic output, because a panic inside a run is caught and reported as a
    // violation.
    std::panic::set_hook(Box::new(|_| {}));
    let arguments = match SimulatorArguments::try_parse() {
        Ok(arguments) => arguments,
        Err(error) => {
            let code = if error.use_stderr() { USAGE } else { 0 };
            let _ = error.print();
            return ExitCode::from(code);
        }
    };
    let outcome = std::panic::catch_unwind(|| perform(arguments.kind, arguments.command));
    ExitCode::from(outcome.unwrap_or_else(|_| {
        eprintln!("internal error of the simulator");
        INTERNAL
    }))
}

fn perform(subject: ClusterKind, command: SimulatorCommand) -> u8 {
    use SimulatorCommand::{
        Bench, Digest, Explain, Files, Fuzz, Members, Merge, Replay, Restores, Run, Shrink,
    };
    let recipe = |liveness| PlanRecipe { subject, ending: ending(liveness) };
    match command {
        Files(command) => command.perform(),
        Members(search) => search.perform(),
        Restores(search) => search.perform(),
        Run { paths, engine, runs, seed, reports } => {
            let batch = ScenarioBatch { engine, runs, base: seed };
            with_results(&reports, engine.name(), |results| batch.run(&paths, results))
        }
        Fuzz {
            seeds,
            budget,
            first_seed,
            engine,
            liveness,
            keep_going,
            export,
            part: ShardArguments { shard, summary },
            reports,
        } => {
            let (recipe, first) = (recipe(liveness), first_seed);
            let limits =
                FuzzLimits { engine, recipe, seeds, budget, first, keep_going, shard, summary };
            with_results(&reports, engine.name(), |results| fuzz_seeds(&limits, &export, results))
        }
        Merge { summaries, results } => {
            let reports = RunResultArguments { results, html: None };
            with_results(&reports, "merge", |results| shards::merge(&summaries, results))
        }
        Replay { seed: None, journal, html, jsonl, all, from, until, around, .. } => {
            let window = JournalWindow::new(from, until, around);
            journals::replay(&journal, &ReplayFormat { window, jsonl, all }, html.as_deref())
        }
        Replay { seed: Some(seed), scenario, engine, liveness, jsonl, all, html, .. } => {
            let source = PlanSource { file: scenario.as_deref(), recipe: recipe(liveness) };
            replay(engine, seed, source, jsonl, all, html.as_deref())
        }
        Shrink { seed, engine, liveness, runs } => {
            shrink_seed(engine, &recipe(liveness).plan(seed), seed, runs)
        }
        Digest { paths, seeds, first_seed, engine, renamed } => {
            let renamed = renamed.into_iter().collect();
            if paths.is_empty() {
                let seeds = first_seed..first_seed.saturating_add(seeds);
                digest_seeds(engine, recipe(false), seeds, &renamed)
            } else {
                digest_scenarios(engine, &paths, &renamed)
            }
        }
        Bench { runs } => bench(runs),
        Explain { seed, liveness } => {
            let plan = recipe(liveness).plan(seed);
            let origin = origin(Engine::Direct, seed);
            out!("{}", scenario::export(&plan, "The fault plan of one seed.", 20, &origin));
            0
        }
    }
}

const fn ending(liveness: bool) -> HealingSequence {
    if liveness { HealingSequence::Core } else { HealingSequence::Heal }
}

fn read_scenario(path: &Path) -> anyhow::Result<Scenario> {
    scenario::load(path).map_err(|error| anyhow::anyhow!("{error:#}"))
}

fn replay(
    engine: Engine,
    seed: u64,
    PlanSource { file, recipe }: PlanSource<'_>,
    jsonl: bool,
    all: bool,
    page: Option<&Path>,
) -> u8 {
    let plan = match file.map(read_scenario).transpose() {
        Ok(scenario) => scenario.map_or_else(|| recipe.plan(seed), |scenario| scenario.plan),
        Err(error) => return usage(&format!("{error:#}")),
    };
    let flags = recipe.flags().to_owned();
    let source = file.map_or(flags, |file| format!(" --scenario {}", file.display()));
    let engine_name = engine.name();
    let command = format!(
        "seed={seed} engine={engine_name} -> \
         havre-sim replay --engine {engine_name} --seed {seed}{source}"
    );
    let options = RunOptions { record: true, stop_at_violation: file.is_none() };
    let report = fuzz::perform(engine, &plan, seed, options);
    if !jsonl {
        outln!("{command}");
    }
    let text = if jsonl { report::jsonl(&report) } else { report::timeline(&report, all) };
    out!("{text}");
    if !jsonl {
        outln!("{} events, hash {:016x}", report.events, report.hash);
        outln!("{command}");
    }
    if let Some(file) = page {
        let broken = report.violations.iter().map(|it| format!(" Violated: {}.", it.text));
        let note = format!("{command}.{}", String::from_iter(broken));
        let (facts, from) = (&report.timeline, SimTime::ZERO);
        let shown = ShownTimeline { title: plan.name.clone(), note, facts, from, names: &[] };
        if let Err(error) =
            std::fs::write(file, standalone(&plan.name, &shown.render()).into_string())
        {
            return usage(&format!("--html {}: {error}", file.display()));
        }
    }
    if fuzz::perform(engine, &plan, seed, options) != report {
        eprintln!("a second run with the same seed gave a different result");
        return NOT_DETERMINISTIC;
    }
    let wrong = |p: &Property| !plan.expect.violated.contains(p);
    if report.violated().iter().any(wrong) { VIOLATED } else { 0 }
}

fn print_digest(engine: Engine, name: &str, plan: &RunPlan, seed: u64, renamed: &Renamed) {
    let options = RunOptions { record: true, stop_at_violation: false };
    let report = fuzz::perform(engine, plan, seed, options);
    outln!("{} {name} {seed}", digest::of(&report, renamed));
}

fn digest_seeds(engine: Engine, recipe: PlanRecipe, seeds: Range<u64>, renamed: &Renamed) -> u8 {
    let name = format!("{}{}", engine.name(), recipe.flags());
    for seed in seeds {
        print_digest(engine, &name, &recipe.plan(seed), seed, renamed);
    }
    0
}

fn digest_scenarios(engine: Engine, paths: &[PathBuf], renamed: &Renamed) -> u8 {
    let files = match scenario_files(paths) {
        Ok(files) => files,
        Err(error) => return usage(&format!("{error:#}")),
    };
    for file in files {
        let plan = match read_scenario(&file) {
            Ok(scenario) => scenario.plan,
            Err(error) => return usage(&format!("{error:#}")),
        };
        for number in 0..DIGEST_RUNS {
            let name = format!("{} {}", engine.name(), file.display());
            print_digest(engine, &name, &plan, fuzz::sub_seed(1, number), renamed);
        }
    }
    0
}

fn bench(runs: u64) -> u8 {
    let began = Instant::now();
    let (mut simulated_s, mut events, mut acked) = (0, 0, 0);
    for seed in 1..=runs {
        let plan = faults::ten_minutes(seed);
        let report = fuzz::perform(Engine::Direct, &plan, seed, RunOptions::default());
        simulated_s += report.ended.as_micros() / 1_000_000;
        events += report.events;
        acked += report.acked;
        if let Some(violation) = report.violations.first() {
            outln!("seed {seed}: {}: {}", violation.property, violation.text);
            return VIOLATED;
        }
    }
    let took = began.elapsed().as_secs_f64().max(1e-9);
    outln!(
        "{runs} runs of ten minutes in {took:.2} s: {:.1} runs per s, {:.0} simulated s per s, \
         {:.2} million events per s, {:.0} events and {:.1} transactions per simulated s",
        simulated_s as f64 / 600.0 / took,
        simulated_s as f64 / took,
        events as f64 / took / 1e6,
        events as f64 / simulated_s.max(1) as f64,
        acked as f64 / simulated_s.max(1) as f64
    );
    0
}
