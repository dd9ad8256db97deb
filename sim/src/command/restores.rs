//! The command `havre-sim restores`, which interrupts restores with many seeds.

use havre_runtime::outln;

use super::search::{SeedSearch, ShardArguments};
use crate::direct::restores::{self, RestoreTally};

#[derive(Debug, Clone, clap::Args)]
pub struct RestoresSearch {
    /// The number of runs.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The seed of the first run.
    #[arg(long, default_value_t = 1)]
    first: u64,
    #[command(flatten)]
    part: ShardArguments,
}

impl RestoresSearch {
    /// Prints each finding and returns the exit code. With one seed, prints the run's events too.
    pub fn perform(self) -> u8 {
        let mut total = RestoreTally::default();
        let search =
            SeedSearch { name: "restores", first: self.first, seeds: self.seeds, keep_going: true };
        let (code, runs) = search.perform(&self.part, |seed| {
            let finding = restores::run(seed, &mut total).err()?;
            finding.timeline.lines().filter(|_| self.seeds == 1).for_each(|it| outln!("{it}"));
            Some(search.report(seed, &finding.violation))
        });
        let RestoreTally { mixtures, resumed, restored } = total;
        outln!(
            "{runs} runs: {mixtures} interruptions left a mixture, {resumed} restores were \
             resumed, and {restored} took effect"
        );
        code
    }
}
