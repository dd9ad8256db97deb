//! `havre lab run`: runs the simulator's scenario files on real daemons.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use havre_runtime::outln;
use havre_sim::{
    command::{INCONCLUSIVE, INTERNAL, VIOLATED, usage, with_results},
    failure::FailedRun,
    fuzz::ScenarioResult,
    results::{CaseSubject, RunResultArguments, RunResults, TestOutcome, shell_word},
    scenario::{Scenario, ScenarioError, files_below},
};

use super::{factor, needs_root, worse};
use crate::{
    machines::directory::LaboratoryDirectory,
    scenario::{self, ScenarioOutcome},
};

#[derive(Debug, clap::Args)]
pub(super) struct ScenarioArguments {
    /// Files or folders.
    #[arg(required = true)]
    paths: Vec<PathBuf>,
    /// Multiply every duration in the file, and the module's timeouts, by this factor. Use this on
    /// a busy machine.
    #[arg(long, value_name = "FACTOR", default_value_t = 1.0, value_parser = factor)]
    scale: f64,
    /// Print what happens, and list the properties that only the simulator can check.
    #[arg(short, long)]
    verbose: bool,
    /// Keep the machines' files (states, logs, traces), and print their location.
    #[arg(long)]
    keep: bool,
    #[command(flatten)]
    reports: RunResultArguments,
}

impl ScenarioArguments {
    /// Runs the scenarios and returns the exit code.
    pub(super) fn run(&self) -> Result<u8> {
        let mut failure = None;
        let code = with_results(&self.reports, "lab", |results| {
            self.run_all(results).unwrap_or_else(|error| {
                failure = Some(error);
                INTERNAL
            })
        });
        failure.map_or(Ok(code), Err)
    }

    fn run_all(&self, results: &mut RunResults<'_>) -> Result<u8> {
        let mut files = Vec::new();
        for path in &self.paths {
            files_below(path, &mut files).with_context(|| path.display().to_string())?;
        }
        let mut scenarios = Vec::new();
        for file in files {
            match results.read(&file) {
                Ok(scenario) => scenarios.push((file.display().to_string(), scenario)),
                Err(error) if error.is::<ScenarioError>() => return Ok(usage(&error.to_string())),
                Err(error) => return Err(error),
            }
        }
        needs_root()?;
        let mut worst = 0;
        for (name, scenario) in &scenarios {
            let code = self.run_one(name, scenario, results).inspect_err(|error| {
                results.add(CaseSubject::File(name), Duration::ZERO, broken(error));
            })?;
            worst = worse(worst, code);
        }
        Ok(worst)
    }

    fn run_one(&self, name: &str, scenario: &Scenario, results: &mut RunResults<'_>) -> Result<u8> {
        let program = std::env::current_exe().context("cannot find the path of this program")?;
        let directory = LaboratoryDirectory::create("lab", self.keep)?;
        let began = Instant::now();
        let mut log = |at, text: &str| {
            if self.verbose {
                outln!("{at} {text}");
            }
        };
        let outcome =
            scenario::run(&scenario.plan, directory.path(), &program, self.scale, &mut log);
        let took = began.elapsed();
        let code = match outcome {
            Err(error) => {
                outln!("FAILED        {name}: {error:#}");
                results.add(CaseSubject::File(name), took, broken(&error));
                INTERNAL
            }
            Ok(outcome) => {
                if self.verbose && !outcome.not_judged.is_empty() {
                    let names: Vec<&str> = outcome.not_judged.iter().map(|p| p.name()).collect();
                    outln!("properties that only the simulator checks: {}", names.join(", "));
                }
                let code =
                    print(name, &outcome, scenario.plan.setup.farm.is_some(), took.as_secs_f64());
                self.note(name, scenario, &outcome, took, results);
                code
            }
        };
        if self.keep || code == VIOLATED || code == INTERNAL {
            outln!("              files of the machines: {}", directory.keep().display());
        }
        Ok(code)
    }

    fn note(
        &self,
        name: &str,
        scenario: &Scenario,
        outcome: &ScenarioOutcome,
        took: Duration,
        results: &mut RunResults<'_>,
    ) {
        let subject = CaseSubject::File(name);
        match &outcome.verdict {
            ScenarioResult::Passed => results.add(subject, took, TestOutcome::Passed),
            ScenarioResult::Inconclusive(why) => {
                results.add(subject, took, TestOutcome::Skipped(why.clone()));
            }
            ScenarioResult::Violated { violation, .. } => {
                let run = FailedRun {
                    scenario,
                    timeline: &outcome.timeline,
                    violation,
                    performer: "laboratory: real daemons, so another run may differ".to_owned(),
                    repeat: format!("havre lab run -v --scale {} {}", self.scale, shell_word(name)),
                };
                if let Some(page) = results.add_failure(subject, took, &run) {
                    outln!("              page: {}", page.display());
                }
            }
        }
    }
}

fn broken(error: &anyhow::Error) -> TestOutcome {
    TestOutcome::Broken(format!("{error:#}"))
}

fn print(name: &str, outcome: &ScenarioOutcome, farm: bool, took: f64) -> u8 {
    let code = match &outcome.verdict {
        ScenarioResult::Passed => {
            let count = outcome.acknowledged;
            let what = if farm { "requests answered" } else { "records acknowledged" };
            outln!("pass          {name} ({count} {what}, {took:.1} s)");
            0
        }
        ScenarioResult::Inconclusive(why) => {
            outln!("inconclusive  {name}: {why}");
            INCONCLUSIVE
        }
        ScenarioResult::Violated { violation, .. } => {
            let (property, at) = (violation.property, violation.at);
            outln!("VIOLATED      {name}: {property} at {at}: {}", violation.text);
            VIOLATED
        }
    };
    for skipped in outcome.skipped.iter().skip(usize::from(code == INCONCLUSIVE)) {
        outln!("              {skipped}");
    }
    code
}
