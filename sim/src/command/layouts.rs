//! The command `havre-sim members`, which runs membership changes with many seeds.

use havre_runtime::outln;

use super::VIOLATED;
use crate::layouts::{self, LayoutTally};

#[derive(Debug, Clone, clap::Args)]
pub struct MembersSearch {
    /// The number of runs.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The seed of the first run.
    #[arg(long, default_value_t = 1)]
    first: u64,
}

impl MembersSearch {
    /// Prints each finding and returns the exit code. With one seed, prints the run's events too.
    pub fn perform(self) -> u8 {
        let (mut total, mut code) = (LayoutTally::default(), 0);
        for seed in self.first..self.first.saturating_add(self.seeds) {
            match layouts::run(seed) {
                Ok(tally) => {
                    total.changes += tally.changes;
                    total.faults += tally.faults;
                    total.writes += tally.writes;
                }
                Err(finding) => {
                    finding
                        .timeline
                        .iter()
                        .filter(|_| self.seeds == 1)
                        .for_each(|it| outln!("{it}"));
                    outln!(
                        "VIOLATED  havre-sim members --first {seed} --seeds 1  {}",
                        finding.text
                    );
                    code = VIOLATED;
                }
            }
        }
        let LayoutTally { changes, faults, writes } = total;
        outln!(
            "{} runs: {changes} changes, {faults} faults, {writes} acknowledged writes",
            self.seeds
        );
        code
    }
}
