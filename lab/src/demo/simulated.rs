//! The demo without root: runs the same fault in the simulator, with simulated time, network and
//! disks.

use std::process::ExitCode;

use anyhow::{Context, Result};
use havre_runtime::outln;
use havre_sim::{
    fuzz::{self, ScenarioResult},
    report,
    run::{Engine, RunOptions},
    scenario::Scenario,
};

use super::say;

/// A scenario for the simulator, and what the demo prints about its runs.
struct DemoScenario {
    /// Path of the scenario file.
    name: &'static str,
    source: &'static str,
    /// The number of runs. Each run has a different seed for delays and packet losses.
    runs: u32,
    /// The demo prints only the timeline lines that contain one of these words. `havre-sim replay`
    /// prints all lines.
    keywords: &'static [&'static str],
    /// The conclusion that is printed if all runs pass.
    passed: &'static str,
}

const BASE_SEED: u64 = 1;

/// Simulates the power failure of a primary.
pub(super) fn pair() -> Result<ExitCode> {
    run(&DemoScenario {
        name: "scenarios/mirror/t-mir-09-power-off-of-primary.toml",
        source: include_str!("../../../scenarios/mirror/t-mir-09-power-off-of-primary.toml"),
        runs: 100,
        keywords: &[
            "power off",
            "daemon starts",
            "StateChanged",
            "LeaseObtained",
            "AddressChanged",
            "ResyncEnded",
        ],
        passed: "the secondary took over, the node came back, and no acknowledged write was lost",
    })
}

/// Simulates the power failure of one node of a farm.
pub(super) fn farm() -> Result<ExitCode> {
    run(&DemoScenario {
        name: "scenarios/farm/t-farm-9-power-off-of-one.toml",
        source: include_str!("../../../scenarios/farm/t-farm-9-power-off-of-one.toml"),
        runs: 5,
        keywords: &["power off", "daemon starts", "StateChanged", "FarmChanged", "ShareChanged"],
        passed: "the other nodes took over the dead node's clients in time, and no connection \
            broke when that node came back",
    })
}

/// Runs the scenario and prints the result.
fn run(shown: &DemoScenario) -> Result<ExitCode> {
    say("real nodes need network namespaces, which only root can create: run this command with \
        sudo to use real nodes");
    say(&format!("without root, the demo runs this scenario in the simulator: {}", shown.name));
    let scenario =
        Scenario::parse(shown.name, shown.source).context("cannot parse the built-in scenario")?;
    // Silence the panic hook. A panic in a run counts as a violation, and the verdict contains its
    // message.
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let verdict = fuzz::run_scenario(Engine::Direct, &scenario, BASE_SEED, shown.runs);
    let seed = match &verdict {
        ScenarioResult::Violated { seed, .. } => *seed,
        ScenarioResult::Passed | ScenarioResult::Inconclusive(_) => fuzz::sub_seed(BASE_SEED, 0),
    };
    let options = RunOptions { record: true, ..RunOptions::default() };
    let report = fuzz::perform(Engine::Direct, &scenario.plan, seed, options);
    std::panic::set_hook(hook);
    let timeline = report::timeline(&report, false);
    let is_shown = |line: &&str| shown.keywords.iter().any(|word| line.contains(word));
    timeline.lines().filter(is_shown).for_each(|line| outln!("{line}"));
    say(&format!("the timeline above shows the run with seed {seed}"));
    Ok(match verdict {
        ScenarioResult::Passed => {
            say(&format!("PASSED: in {} runs {}", shown.runs, shown.passed));
            ExitCode::SUCCESS
        }
        ScenarioResult::Violated { violation, .. } => {
            say(&format!("FAILED: {}: {}", violation.property, violation.text));
            ExitCode::FAILURE
        }
        ScenarioResult::Inconclusive(why) => {
            say(&format!("FAILED: the runs are inconclusive: {why}"));
            ExitCode::FAILURE
        }
    })
}
