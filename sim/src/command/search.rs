//! Shards and summaries for the searches `members`, `restores` and `files fuzz`.

use std::{io::IsTerminal as _, path::PathBuf, time::Instant};

use havre_runtime::outln;

use super::{
    INCONCLUSIVE, VIOLATED,
    shards::{FailedSeed, FuzzCampaign, FuzzShard, REPORTED_MAX, ShardSummary},
    usage,
};
use crate::{
    fuzz::progress::FuzzProgress, oracle::Violation, report::violation_line, run::Engine,
    time::micros,
};

#[derive(Debug, Clone, clap::Args)]
pub struct ShardArguments {
    /// Runs only one of N equal parts of the seeds. I counts from 1.
    #[arg(long, value_name = "I/N", default_value = "1/1")]
    pub shard: FuzzShard,
    /// Saves the result in this file, for `havre-sim merge`.
    #[arg(long, value_name = "FILE")]
    pub summary: Option<PathBuf>,
}

pub(super) struct SeedSearch {
    pub(super) name: &'static str,
    pub(super) first: u64,
    pub(super) seeds: u64,
    pub(super) keep_going: bool,
}

impl SeedSearch {
    /// Prints a violation with the command that repeats it.
    pub(super) fn report(&self, seed: u64, violation: &Violation) -> FailedSeed {
        let repeat = format!("havre-sim {} --first {seed} --seeds 1", self.name);
        outln!("VIOLATED  {repeat}  {}", violation_line(violation).trim());
        let (property, text) = (violation.property.to_string(), violation.text.clone());
        FailedSeed { seed, property, text, repeat }
    }

    /// Runs the shard's seeds, and returns the exit code and the number of runs.
    pub(super) fn perform(
        &self,
        ShardArguments { shard, summary: file }: &ShardArguments,
        mut run: impl FnMut(u64) -> Option<FailedSeed>,
    ) -> (u8, u64) {
        if let Some(Err(error)) = file.as_deref().map(ShardSummary::reserve) {
            return (usage(&format!("--summary: {error:#}")), 0);
        }
        let campaign = FuzzCampaign::new(Engine::Direct, self.name, self.first, Some(self.seeds));
        let (began, mut summary) = (Instant::now(), ShardSummary::new(campaign, *shard));
        let mut progress = FuzzProgress::new(std::io::stderr().is_terminal(), None);
        for seed in shard.seeds(self.first, self.seeds) {
            let failure = run(seed);
            summary.done += 1;
            summary.failed += u64::from(failure.is_some());
            summary.failures.extend(failure.filter(|_| summary.failed <= REPORTED_MAX));
            if let Some(line) = progress.line(began.elapsed(), summary.done, summary.failed) {
                eprintln!("{line}");
            }
            if summary.failed > 0 && !self.keep_going {
                break;
            }
        }
        summary.took_ms = micros(began.elapsed()) / 1_000;
        let code = match (summary.done, summary.failed) {
            (0, _) => INCONCLUSIVE,
            (_, 0) => 0,
            _ => VIOLATED,
        };
        (summary.save(file.as_deref(), code), summary.done)
    }
}
