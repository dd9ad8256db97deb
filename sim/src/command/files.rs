//! The command `havre-sim run`, which runs each scenario file with many seeds.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use havre_runtime::outln;

use super::{INCONCLUSIVE, VIOLATED, performer, usage};
use crate::{
    failure::FailedRun,
    fuzz::{self, ScenarioResult},
    results::{CaseSubject, RunResults, TestOutcome, shell_word},
    run::{Engine, RunOptions},
    scenario::{self, Scenario},
};

/// The options for running a batch of scenario files.
#[derive(Debug, Clone, Copy)]
pub struct ScenarioBatch {
    pub engine: Engine,
    /// The number of runs per file. If set, it overrides the number in the file.
    pub runs: Option<u32>,
    /// The base seed, from which the seed of each run is derived.
    pub base: u64,
}

/// Returns the scenario files among `paths` and in the directories below them.
///
/// # Errors
/// Fails if a directory cannot be read or if there are no scenario files.
pub fn scenario_files(paths: &[PathBuf]) -> anyhow::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for path in paths {
        scenario::files_below(path, &mut files)
            .map_err(|error| anyhow::anyhow!("{}: {error}", path.display()))?;
    }
    if files.is_empty() { Err(anyhow::anyhow!("no scenario files")) } else { Ok(files) }
}

impl ScenarioBatch {
    /// Runs the scenario files, prints one result line for each file, and returns the exit code.
    pub fn run(self, paths: &[PathBuf], results: &mut RunResults<'_>) -> u8 {
        let files = match scenario_files(paths) {
            Ok(files) => files,
            Err(error) => return usage(&format!("{error:#}")),
        };
        let (name, base) = (self.engine.name(), self.base);
        let repeat =
            format!("seed={base} engine={name} -> havre-sim run --engine {name} --seed {base}");
        let mut worst = 0;
        for file in &files {
            let scenario = match results.read(file) {
                Ok(scenario) => scenario,
                Err(error) => return usage(&format!("{error:#}")),
            };
            let code = self.run_one(&file.display().to_string(), &scenario, results);
            if code != 0 && worst != VIOLATED {
                worst = code;
            }
        }
        outln!("{repeat} PATH");
        worst
    }

    fn run_one(self, file: &str, scenario: &Scenario, results: &mut RunResults<'_>) -> u8 {
        let began = Instant::now();
        let mut outage = Duration::ZERO;
        let (verdict, count) = self.judge(scenario, &mut outage);
        let (subject, took) = (CaseSubject::File(file), began.elapsed());
        match verdict {
            ScenarioResult::Passed => {
                let (took_ms, outage) = (took.as_millis(), outage.as_secs_f64());
                outln!("pass          {file} ({count} runs, {took_ms} ms), outage {outage:.1} s");
                results.add(subject, took, TestOutcome::Passed);
                0
            }
            ScenarioResult::Inconclusive(why) => {
                outln!("inconclusive  {file}: {why}");
                results.add(subject, took, TestOutcome::Skipped(why));
                INCONCLUSIVE
            }
            ScenarioResult::Violated { seed, violation } => {
                let (engine, word) = (self.engine.name(), shell_word(file));
                let repeat =
                    format!("havre-sim replay --engine {engine} --scenario {word} --seed {seed}");
                outln!("VIOLATED      {file}: {}: {}", violation.property, violation.text);
                outln!("              {repeat}");
                if results.are_wanted() {
                    // Timelines are not recorded by default, so repeat the failed seed with
                    // recording on.
                    let options = RunOptions { record: true, stop_at_violation: false };
                    let report = fuzz::perform(self.engine, &scenario.plan, seed, options);
                    let run = FailedRun {
                        scenario,
                        timeline: &report.timeline,
                        violation: &violation,
                        performer: performer(self.engine, seed),
                        repeat,
                    };
                    if let Some(page) = results.add_failure(subject, took, &run) {
                        outln!("              page: {}", page.display());
                    }
                }
                VIOLATED
            }
        }
    }

    /// Runs a scenario, and returns its result and the number of runs. Raises `outage` to the
    /// longest outage of any run.
    fn judge(self, scenario: &Scenario, outage: &mut Duration) -> (ScenarioResult, u32) {
        let (Self { engine, runs, base }, plan) = (self, &scenario.plan);
        let mut run = |count| {
            let seeds = (0..count).map(|number| fuzz::sub_seed(base, number));
            let reports = seeds.map(|seed| fuzz::perform(engine, plan, seed, Default::default()));
            fuzz::judge(plan, reports.inspect(|report| *outage = report.outage.max(*outage)))
        };
        let count = runs.unwrap_or_else(|| engine.runs_first(scenario.runs));
        match run(count) {
            ScenarioResult::Inconclusive(_) if count < runs.unwrap_or(scenario.runs) => {
                (run(scenario.runs), scenario.runs)
            }
            verdict => (verdict, count),
        }
    }
}
