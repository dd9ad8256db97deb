//! Runs the scenario files in `scenarios/` on the direct engine and on the turmoil engine.

use std::path::{Path, PathBuf};

use havre_sim::{
    fuzz::{ScenarioResult, run_scenario},
    run::Engine,
    scenario::Scenario,
};

/// The number of runs per file in a thorough check, unless the file or the engine asks for fewer.
const RUNS_MAX: u32 = 6;
/// The number of runs per file in a quick check.
const RUNS_QUICK: u32 = 2;

fn files(folder: &Path, into: &mut Vec<PathBuf>) {
    let entries = std::fs::read_dir(folder).expect("the folder of scenarios is readable");
    for entry in entries {
        let path = entry.expect("its entries are readable").path();
        if path.is_dir() {
            files(&path, into);
        } else if path.extension().is_some_and(|extension| extension == "toml") {
            into.push(path);
        }
    }
}

fn check(engine: Engine, folder: &str, at_least: usize) {
    check_runs(engine, folder, at_least, RUNS_MAX);
}

fn check_quickly(engine: Engine, folder: &str, at_least: usize) {
    check_runs(engine, folder, at_least, RUNS_QUICK);
}

fn check_runs(engine: Engine, folder: &str, at_least: usize, runs_max: u32) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../scenarios").join(folder);
    let mut paths = Vec::new();
    files(&root, &mut paths);
    paths.sort();
    assert!(paths.len() >= at_least, "{folder} holds {} files", paths.len());
    let mut wrong = Vec::new();
    for path in paths {
        let name = path.file_name().map_or_else(String::new, |n| n.to_string_lossy().into_owned());
        let source = std::fs::read_to_string(&path).expect("a scenario is readable");
        let scenario = Scenario::parse(&name, &source).unwrap_or_else(|error| panic!("{error}"));
        let first = engine.runs_first(scenario.runs).min(RUNS_MAX);
        let mut result = run_scenario(engine, &scenario, 1, first.min(runs_max));
        if runs_max < first && matches!(result, ScenarioResult::Inconclusive(_)) {
            result = run_scenario(engine, &scenario, 1, first);
        }
        match result {
            ScenarioResult::Violated { seed, violation } => wrong.push(format!(
                "{name}: {}: {}; havre-sim replay --engine {} --scenario \
                 scenarios/{folder}/{name} --seed {seed}",
                violation.property,
                violation.text,
                engine.name()
            )),
            // A few runs may miss an expected event, so retry with the file's full number of runs.
            ScenarioResult::Inconclusive(_) => {
                match run_scenario(engine, &scenario, 1, scenario.runs) {
                    ScenarioResult::Passed => {}
                    verdict => wrong.push(format!("{name}: {verdict:?}")),
                }
            }
            ScenarioResult::Passed => {}
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn every_scenario_of_a_mirror_passes() {
    check_quickly(Engine::Direct, "mirror", 24);
}

#[test]
fn every_scenario_of_replication_passes() {
    check_quickly(Engine::Direct, "replication", 4);
}

#[test]
fn every_scenario_that_needs_the_direct_engine_passes() {
    check(Engine::Direct, "direct", 3);
}

#[test]
fn every_scenario_of_quorum_shows_what_its_policy_promises() {
    check(Engine::Direct, "quorum", 3);
}

#[test]
fn every_scenario_of_a_farm_passes() {
    check_quickly(Engine::Direct, "farm", 14);
}

#[test]
#[ignore = "soak: takes minutes in a debug build"]
fn every_scenario_of_a_farm_passes_with_the_production_agent() {
    check(Engine::Turmoil, "farm", 14);
}

#[test]
fn every_scenario_of_checkers_passes() {
    check_quickly(Engine::Direct, "checkers", 18);
}

#[test]
#[ignore = "soak: takes minutes in a debug build"]
fn every_scenario_of_checkers_passes_with_the_production_agent() {
    check(Engine::Turmoil, "checkers", 18);
}

#[test]
fn the_application_comes_back_without_an_administrator() {
    check_quickly(Engine::Direct, "unattended", 7);
}

#[test]
fn every_scenario_of_membership_changes_passes() {
    check_quickly(Engine::Direct, "members", 7);
}

#[test]
fn every_scenario_of_unavoidable_waits_passes() {
    check_quickly(Engine::Direct, "waits", 8);
}

#[test]
fn every_bug_that_was_found_once_stays_fixed() {
    check(Engine::Direct, "regressions", 4);
}

#[test]
#[ignore = "soak: takes minutes in a debug build"]
fn every_scenario_of_a_mirror_passes_with_the_production_agent() {
    check(Engine::Turmoil, "mirror", 24);
}

#[test]
fn every_scenario_of_replication_passes_with_the_production_agent() {
    check(Engine::Turmoil, "replication", 4);
}

#[test]
#[ignore = "soak: an ordinary test runs these scenarios on the direct engine"]
fn every_scenario_of_quorum_shows_what_its_policy_promises_with_the_production_agent() {
    check(Engine::Turmoil, "quorum", 3);
}

#[test]
fn every_scenario_of_sick_nodes_passes() {
    check_quickly(Engine::Direct, "sick", 12);
}

#[test]
#[ignore = "soak: an ordinary test runs these scenarios on the direct engine"]
fn every_scenario_of_sick_nodes_passes_with_the_production_agent() {
    check(Engine::Turmoil, "sick", 12);
}

#[test]
fn every_scenario_of_clones_passes_with_the_production_agent() {
    check(Engine::Turmoil, "clones", 2);
}

#[test]
#[ignore = "soak: repeats the quick checks with more seeds"]
fn the_scenarios_pass_with_more_seeds() {
    check(Engine::Direct, "mirror", 24);
    check(Engine::Direct, "replication", 4);
    check(Engine::Direct, "farm", 14);
    check(Engine::Direct, "checkers", 18);
    check(Engine::Direct, "unattended", 7);
    check(Engine::Direct, "members", 7);
    check(Engine::Direct, "waits", 8);
    check(Engine::Direct, "sick", 12);
}
