//! The command `havre-sim restores`, which interrupts restores with many seeds.

use havre_runtime::outln;

use super::VIOLATED;
use crate::direct::restores::{self, RestoreTally};

#[derive(Debug, Clone, clap::Args)]
pub struct RestoresSearch {
    /// The number of runs.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The seed of the first run.
    #[arg(long, default_value_t = 1)]
    first: u64,
}

impl RestoresSearch {
    /// Prints each finding and returns the exit code. With one seed, prints the run's events too.
    pub fn perform(self) -> u8 {
        let (mut total, mut code) = (RestoreTally::default(), 0);
        for seed in self.first..self.first.saturating_add(self.seeds) {
            let Err(finding) = restores::run(seed, &mut total) else { continue };
            finding.timeline.lines().filter(|_| self.seeds == 1).for_each(|it| outln!("{it}"));
            outln!(
                "VIOLATED  havre-sim restores --first {seed} --seeds 1  {}",
                finding.text.trim()
            );
            code = VIOLATED;
        }
        let RestoreTally { mixtures, resumed, restored } = total;
        outln!(
            "{} runs: {mixtures} interruptions left a mixture, {resumed} restores were resumed, \
             and {restored} took effect",
            self.seeds
        );
        code
    }
}
