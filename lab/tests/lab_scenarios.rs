//! The simulator's scenario files on real daemons: verdicts are those of the simulator, and what
//! reality cannot do is never green. Needs root.
//!
//! `HAVRE_SCENARIOS=FOLDER` runs every file below a folder instead of the short ones.

use std::path::{Path, PathBuf};

use havre_lab::scenario::{self, ScenarioOutcome};
use havre_sim::{
    expect::Property,
    fuzz::ScenarioResult,
    scenario::{Scenario, files_below},
};

use crate::{need, support::program};

/// Factor for all times, because other tests share the processors.
const SCALE: f64 = 1.5;
/// Factor for a file that is run a second time.
const SCALE_SLOW: f64 = 3.0;

fn run(name: &str, source: &str) -> ScenarioOutcome {
    run_at(SCALE, name, source)
}

/// The outcome, or that of a slower run if the first one may only have lacked time. A
/// violation of what must never happen is not tried again.
fn at_leisure(name: &str, source: &str, outcome: ScenarioOutcome) -> ScenarioOutcome {
    let late = match &outcome.verdict {
        ScenarioResult::Passed => false,
        ScenarioResult::Violated { violation, .. } => violation.property == Property::Expected,
        ScenarioResult::Inconclusive(_) => outcome.skipped.is_empty(),
    };
    if !late {
        return outcome;
    }
    eprintln!("{name}: {:?}; once more, slower", outcome.verdict);
    run_at(SCALE_SLOW, name, source)
}

fn run_at(scale: f64, name: &str, source: &str) -> ScenarioOutcome {
    need::root();
    let scenario = Scenario::parse(name, source).expect("a scenario");
    let directory = tempfile::tempdir().expect("a temporary directory");
    let program = program();
    let mut tell = |at, text: &str| eprintln!("{name} {at} {text}");
    let outcome = scenario::run(&scenario.plan, directory.path(), program, scale, &mut tell);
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
fn farms_of_the_simulator_pass_on_real_daemons() {
    need::programs(&["nft", "ip"]);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a workspace");
    // The short ones; all of them: `havre lab run scenarios/farm`.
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
        let outcome = run(&name, &source);
        passes(&name, &at_leisure(&name, &source, outcome));
    }
}

/// A file with a step that the laboratory cannot play here keeps the test from passing. What must
/// never happen is still checked.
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

/// Runs files of `scenarios/checkers` side by side; all of them must pass.
fn checkers_pass(wanted: impl Fn(&str) -> bool) {
    need::systemd();
    need::programs(&["nft", "ip"]);
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("a workspace");
    let mut files = Vec::new();
    files_below(&root.join("scenarios/checkers"), &mut files).expect("a folder");
    let name_of = |file: &PathBuf| file.file_stem().expect("a file").display().to_string();
    files.retain(|file| wanted(&name_of(file)));
    assert!(!files.is_empty(), "there are such files");
    let outcomes: Vec<_> = std::thread::scope(|scope| {
        let run_one = |file: &PathBuf| {
            let source = std::fs::read_to_string(file).expect("reads");
            let name = name_of(file);
            scope.spawn(move || {
                let outcome = run(&name, &source);
                (name, source, outcome)
            })
        };
        let running: Vec<_> = files.iter().map(run_one).collect();
        running.into_iter().map(|thread| thread.join().expect("a verdict")).collect()
    });
    for (name, source, outcome) in outcomes {
        passes(&name, &at_leisure(&name, &source, outcome));
    }
}

/// The longest of T-CHK, which the ignored test runs.
const LONG: [&str; 2] = ["t-chk-02a-tcp-restart", "t-chk-03b-shared-target"];

#[test]
fn acceptance_tests_of_checkers_pass_on_real_daemons() {
    checkers_pass(|name| name.starts_with("t-chk-") && !LONG.contains(&name));
}

#[test]
#[ignore = "soak: plays the long scenarios of checkers in real time"]
fn every_file_about_checkers_passes_on_real_daemons() {
    checkers_pass(|name| !name.starts_with("t-chk-") || LONG.contains(&name));
}

#[test]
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
    let outcome = at_leisure("one-way", source, outcome);
    assert_eq!(outcome.verdict, ScenarioResult::Passed);
    assert!(outcome.acknowledged > 20, "{outcome:?}");
}

#[test]
fn the_end_of_a_pause_and_the_return_of_a_daemon_undo_nothing_else() {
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
    let mut told = Vec::new();
    let mut tell = |_, text: &str| told.push(text.to_owned());
    scenario::run(&scenario.plan, directory.path(), program(), 1.0, &mut tell).expect("it works");
    let count = |text: &str| told.iter().filter(|told| *told == text).count();
    assert_eq!(count("a machine paused"), 2, "{told:?}");
    assert_eq!(count("a machine resumed"), 1, "the second pause has its own end: {told:?}");
    assert_eq!(count("b daemon starts"), 0, "it has no power: {told:?}");
}

#[test]
fn what_does_not_come_true_is_a_violation_that_names_the_line() {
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
    let said = String::from_utf8_lossy(&output.stdout);
    if let Some((_, kept)) = said.lines().find_map(|line| line.split_once("of the machines: ")) {
        std::fs::remove_dir_all(kept).expect("nothing uses them any more");
    }
    assert_eq!(output.status.code(), Some(1), "{output:?}");
    assert!(said.contains("::error file=wrong.toml,line=5,"), "{said}");
    let read = |name| std::fs::read_to_string(folder.path().join(name)).expect("it was written");
    assert!(read("lab.xml").contains(r#"tests="1" failures="1" errors="0""#));
    let page = read("lab-wrong.html");
    for words in ["no power: ", "runs: ", "havre lab run -v --scale 3 wrong.toml"] {
        assert!(page.contains(words), "{words}: {page}");
    }
}

#[test]
fn what_reality_cannot_do_is_named_and_never_green() {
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
}
