//! Runs the simulator's scenario files on real daemons. The results must match the simulator's. If
//! the laboratory cannot perform a step, the scenario must never be reported as passed. Needs root.
//!
//! `HAVRE_SCENARIOS=FOLDER` runs every file under that folder instead of the short scenarios.

use std::path::{Path, PathBuf};

use havre_lab::scenario::{self, ScenarioOutcome};
use havre_sim::{
    expect::Property,
    fuzz::ScenarioResult,
    scenario::{Scenario, files_below},
};

use crate::{need, support::program};

/// The factor by which all times in a scenario are stretched, because other tests share the CPUs.
const SCALE: f64 = 2.0;

fn run(name: &str, source: &str) -> ScenarioOutcome {
    need::root();
    let scenario = Scenario::parse(name, source).expect("a scenario");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let program = program();
    let mut report = |at, text: &str| eprintln!("{name} {at} {text}");
    let outcome = scenario::run(&scenario.plan, directory.path(), program, SCALE, &mut report);
    outcome.expect("the laboratory works")
}

#[test]
fn files_of_the_simulator_pass_on_real_daemons() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a workspace");
    let mut files = Vec::new();
    match std::env::var_os("HAVRE_SCENARIOS") {
        Some(folder) => files_below(Path::new(&folder), &mut files).expect("a folder"),
        None => files.push(root.join("scenarios/mirror/crash-of-daemon.toml")),
    }
    pass(&files);
}

#[test]
#[ignore = "soak: plays two more scenarios in real time"]
fn farms_of_the_simulator_pass_on_real_daemons() {
    need::programs(&["nft", "ip"]);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a workspace");
    // Run only the short scenarios. `havre lab run scenarios/farm` runs all of them.
    let short = ["t-farm-3-restart-of-one", "t-farm-6-cut-between-nodes"];
    pass(&short.map(|name| root.join(format!("scenarios/farm/{name}.toml"))));
}

#[test]
fn a_farm_that_is_too_large_for_one_machine_is_named_and_never_green() {
    let source = r#"
        format = 1
        name = "large"
        timeline = [{ at = "3s", expect = "shares whole", within = "5s" }]
        [farm]
        nodes = 32
    "#;
    let outcome = run("large", source);
    let ScenarioResult::Inconclusive(why) = &outcome.verdict else {
        panic!("{:?}", outcome.verdict)
    };
    assert!(why.contains("a farm of 32 nodes"), "{why}");
}

fn pass(files: &[PathBuf]) {
    for file in files {
        let source = std::fs::read_to_string(file).expect("reads");
        let name = file.display().to_string();
        passes(&name, &run(&name, &source));
    }
}

/// Asserts that a scenario has passed. If the laboratory had to skip a step, the safety properties
/// are still checked, but the test is reported as incomplete instead of passed.
#[track_caller]
fn passes(name: &str, outcome: &ScenarioOutcome) {
    match &outcome.verdict {
        ScenarioResult::Passed => {}
        ScenarioResult::Inconclusive(_) if !outcome.skipped.is_empty() => {}
        verdict => panic!("{name}: {verdict:?}"),
    }
    let steps = format!("all steps of {name} ({})", outcome.skipped.join("; "));
    let _ = need::for_part(outcome.skipped.is_empty(), &steps);
}

/// Runs the selected files of `scenarios/checkers` in parallel. All of them must pass.
fn checkers_pass(wanted: impl Fn(&str) -> bool) {
    need::systemd();
    need::programs(&["nft", "ip"]);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a workspace");
    let mut files = Vec::new();
    files_below(&root.join("scenarios/checkers"), &mut files).expect("a folder");
    let name_of = |file: &PathBuf| file.file_stem().expect("a file").display().to_string();
    files.retain(|file| wanted(&name_of(file)));
    assert!(!files.is_empty(), "there are such files");
    std::thread::scope(|scope| {
        for file in files.chunks(1) {
            scope.spawn(|| pass(file));
        }
    });
}

/// `lab_checkers` tests the other kinds of checker.
#[test]
fn checkers_of_ports_interfaces_hosts_and_services_act_on_real_daemons() {
    let names =
        ["t-chk-02b-tcp-stopstart", "t-chk-04-interface", "t-chk-05-ping", "t-chk-09-service"];
    checkers_pass(|name| names.contains(&name));
}

/// The longest `t-chk` scenarios. They run together with the other long files about checkers.
const LONG: [&str; 2] = ["t-chk-02a-tcp-restart", "t-chk-03b-shared-target"];

#[test]
#[ignore = "soak: runs a cluster for each scenario"]
fn acceptance_tests_of_checkers_pass_on_real_daemons() {
    checkers_pass(|name| name.starts_with("t-chk-") && !LONG.contains(&name));
}

#[test]
#[ignore = "soak: plays the long scenarios of checkers in real time"]
fn every_file_about_checkers_passes_on_real_daemons() {
    checkers_pass(|name| !name.starts_with("t-chk-") || LONG.contains(&name));
}

#[test]
#[ignore = "soak: plays one more scenario in real time"]
fn a_cut_in_one_direction_is_survived_and_counted() {
    need::programs(&["nft"]);
    let source = r#"
        format = 1
        name = "one way"
        timeline = [
          { at = "3s", cut = "b > a" },
          { after = "3s", heal = "all" },
          { after = "0s", expect = "primary serves, in sync", within = "30s" },
        ]
    "#;
    let outcome = run("one-way", source);
    assert_eq!(outcome.verdict, ScenarioResult::Passed);
    assert!(outcome.acknowledged > 20, "{outcome:?}");
}

#[test]
fn the_timed_end_of_a_fault_does_not_undo_a_later_fault() {
    need::root();
    let source = r#"
        format = 1
        name = "undoing"
        timeline = [
          { at = "1s", pause = "a", for = "4s" },
          { at = "2s", resume = "a" },
          { at = "3s", pause = "a", for = "60s" },
          { at = "3s", crash = "b", back_after = "2s" },
          { at = "4s", power_cut = "b" },
          { at = "7s", end = true },
        ]
    "#;
    let scenario = Scenario::parse("undoing", source).expect("a scenario");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let mut progress = Vec::new();
    let mut report = |_, text: &str| progress.push(text.to_owned());
    scenario::run(&scenario.plan, directory.path(), program(), 1.0, &mut report).expect("it works");
    let count = |text: &str| progress.iter().filter(|progress| *progress == text).count();
    assert_eq!(count("a machine paused"), 2, "{progress:?}");
    assert_eq!(count("a machine resumed"), 1, "the second pause has its own end: {progress:?}");
    assert_eq!(count("b daemon starts"), 0, "it has no power: {progress:?}");
}

#[test]
#[ignore = "soak: an ordinary test finds the same violation through havre lab run"]
fn an_unmet_expectation_is_a_violation_that_names_the_line() {
    let source = r#"format = 1
        name = "wrong"
        timeline = [
          { at = "3s", expect = "b ALONE", within = "1s" },
        ]
    "#;
    let outcome = run("wrong", source);
    let ScenarioResult::Violated { violation, .. } = outcome.verdict else {
        panic!("{:?}", outcome.verdict);
    };
    assert_eq!(violation.property, Property::Expected);
    assert!(violation.text.starts_with("line 4: `b ALONE` is not true after 1s"), "{violation:?}");
}

#[test]
fn the_command_reports_a_violation_to_ci_and_on_a_page() {
    need::root();
    let source = r#"format = 1
        name = "wrong"
        timeline = [
          { after = "0s", power_cut = "b" },
          { after = "0s", expect = "b ALONE", within = "500ms" },
        ]
    "#;
    let folder = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(folder.path().join("wrong.toml"), source).expect("writable");
    let output = std::process::Command::new(program())
        .args("lab run wrong.toml --scale 3 --github --junit lab.xml --html .".split(' '))
        .current_dir(folder.path())
        .output()
        .expect("it runs");
    let stdout = String::from_utf8_lossy(&output.stdout);
    if let Some((_, kept)) = stdout.lines().find_map(|line| line.split_once("of the machines: ")) {
        std::fs::remove_dir_all(kept).expect("nothing uses them any more");
    }
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(stdout.contains("::error file=wrong.toml,line=5,"), "{stdout}");
    let read = |name| std::fs::read_to_string(folder.path().join(name)).expect("it was written");
    assert!(read("lab.xml").contains(r#"tests="1" failures="1" errors="0""#));
    let page = read("lab-wrong.html");
    for expected in ["no power: ", "runs: ", "havre lab run -v --scale 3 wrong.toml"] {
        assert!(page.contains(expected), "{expected}: {page}");
    }
}

#[test]
fn a_step_that_the_laboratory_cannot_perform_is_named_and_never_green() {
    let source = r#"
        format = 1
        name = "impossible"
        timeline = [
          { at = "3s", drift = "a", ppm = 100 },
          { after = "0s", expect = "in sync", within = "5s" },
        ]
    "#;
    let outcome = run("impossible", source);
    let ScenarioResult::Inconclusive(why) = &outcome.verdict else {
        panic!("{:?}", outcome.verdict)
    };
    assert!(why.contains("drift") && why.contains("not possible here"), "{why}");
    assert_eq!(outcome.skipped, std::slice::from_ref(why));
    assert!(outcome.timeline.is_empty(), "no machine was booted");
}
