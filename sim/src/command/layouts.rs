//! The command `havre-sim members`, which runs membership changes with many seeds.

use havre_runtime::outln;

use super::search::{SeedSearch, ShardArguments};
use crate::{
    fact::Fact,
    faults::{ClusterKind, PlanRecipe},
    fuzz,
    plan::PlanAction,
    report,
    run::{Engine, RunOptions},
};

#[derive(Debug, Clone, clap::Args)]
pub struct MembersSearch {
    /// The number of runs.
    #[arg(long, default_value_t = 1_000)]
    seeds: u64,
    /// The seed of the first run.
    #[arg(long, default_value_t = 1)]
    first: u64,
    #[command(flatten)]
    part: ShardArguments,
}

const fn is_fault(action: &PlanAction) -> bool {
    use PlanAction::{Calm, Command, End, Expect, HealAll, Load, Members, Settled};
    let is_frame = matches!(action, Calm | End | Expect { .. } | HealAll | Load(_) | Settled);
    !is_frame && !matches!(action, Command { .. } | Members { .. })
}

impl MembersSearch {
    /// Prints each finding and returns the exit code. With one seed, prints the run's events too.
    pub fn perform(self) -> u8 {
        let recipe = PlanRecipe { subject: ClusterKind::Members, ..PlanRecipe::default() };
        let options = RunOptions { record: true, stop_at_violation: true };
        let (mut changes, mut faults, mut writes) = (0, 0, 0);
        let search =
            SeedSearch { name: "members", first: self.first, seeds: self.seeds, keep_going: true };
        let (code, runs) = search.perform(&self.part, |seed| {
            let plan = recipe.plan(seed);
            let run = fuzz::perform(Engine::Direct, &plan, seed, options);
            for (_, fact) in &run.timeline {
                match fact {
                    Fact::LayoutCommitted(..) => changes += 1_u64,
                    Fact::Step { index, .. } if is_fault(&plan.steps[*index].action) => {
                        faults += 1_u64
                    }
                    _ => {}
                }
            }
            writes += run.acked;
            let violation = run.violations.first()?;
            if self.seeds == 1 {
                outln!("{}", report::timeline(&run, false));
            }
            Some(search.report(seed, violation))
        });
        outln!("{runs} runs: {changes} changes, {faults} faults, {writes} acknowledged writes");
        code
    }
}
