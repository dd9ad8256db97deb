//! The demonstration without root: the same fault in the simulator, on simulated time, network and
//! disks.

use std::process::ExitCode;

use anyhow::{Context, Result};
use havre_sim::{
    fuzz::{self, ScenarioResult},
    report,
    run::{Engine, RunOptions},
    scenario::Scenario,
};

use super::say;

/// A scenario for the simulator, and what is shown of its runs.
struct DemoScenario {
    /// Path of the scenario file.
    name: &'static str,
    source: &'static str,
    /// Number of runs, each with delays and losses from a seed of its own.
    runs: u32,
    /// Only lines of the timeline that contain one of these words are shown; `havre-sim replay`
    /// shows all.
    told: &'static [&'static str],
    /// What the runs have shown if they passed.
    passed: &'static str,
}

const BASE_SEED: u64 = 1;

/// The death of a primary.
pub(super) fn pair() -> Result<ExitCode> {
    run(&DemoScenario {
        name: "scenarios/mirror/t-mir-09-power-off-of-primary.toml",
        source: include_str!("../../../scenarios/mirror/t-mir-09-power-off-of-primary.toml"),
        runs: 100,
        told: &[
            "power off",
            "daemon starts",
            "StateChanged",
            "RightObtained",
            "AddressChanged",
            "ResyncEnded",
        ],
        passed: "the secondary took over, the node came back, and no acknowledged write was lost",
    })
}

/// The death of a node of a farm.
pub(super) fn farm() -> Result<ExitCode> {
    run(&DemoScenario {
        name: "scenarios/farm/t-farm-9-power-off-of-one.toml",
        source: include_str!("../../../scenarios/farm/t-farm-9-power-off-of-one.toml"),
        runs: 5,
        told: &["power off", "daemon starts", "StateChanged", "FarmChanged", "ShareChanged"],
        passed: "the others took its clients in time, and its return broke no connection",
    })
}

/// Runs the scenario and prints what it showed.
fn run(shown: &DemoScenario) -> Result<ExitCode> {
    say("real nodes need network namespaces, which need root: run this with sudo to see them");
    say(&format!("without root, the same happens in the simulator: {}", shown.name));
    let scenario =
        Scenario::parse(shown.name, shown.source).context("the scenario of this program")?;
    // A panic in a run is a violation; its text is in the verdict.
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
    let told = |line: &&str| shown.told.iter().any(|word| line.contains(word));
    timeline.lines().filter(told).for_each(|line| println!("{line}"));
    say(&format!("that was the run of seed {seed}"));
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
            say(&format!("FAILED: the runs show nothing: {why}"));
            ExitCode::FAILURE
        }
    })
}
