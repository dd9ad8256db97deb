//! Tests the JUnit reports, GitHub annotations and HTML pages that the commands write.
//!
//! Set `HAVRE_PAGES=FOLDER` to keep the pages of the planted bugs for inspection.

use std::{fs, path::PathBuf, process::Command};

use havre_core::mutant::{self, Mutant};
use havre_sim::{
    command::{
        VIOLATED,
        seeds::{FuzzLimits, fuzz_seeds},
        shards::FuzzShard,
    },
    failure::FailedRun,
    fuzz,
    results::{ResultArguments, RunResultArguments, RunResults, TestCase, TestOutcome},
    run::{Engine, RunOptions},
    scenario::Scenario,
    time::SimTime,
};
use quick_xml::{Reader, events::Event};
use tempfile::TempDir;

use crate::detects;

/// A step that fails in every healthy pair.
const WRONG: &str = r#"{ after = "0s", expect = "b ALONE", within = "1s" },"#;

/// A temporary directory in which the simulator is run.
struct WorkDirectory(TempDir);

impl WorkDirectory {
    fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    /// Writes a scenario file whose first step is on line 4.
    fn scenario(&self, name: &str, steps: &[&str], rest: &str) {
        let steps = steps.join("\n");
        let text = format!("format = 1\nname = '<script>&'\ntimeline = [\n{steps}\n]\n{rest}");
        let path = self.0.path().join(name);
        fs::create_dir_all(path.parent().expect("it is in a folder")).expect("writable");
        fs::write(path, text).expect("writable");
    }

    /// Runs a shell command, and returns its exit code and all its output.
    fn shell(&self, command: &str) -> (i32, String) {
        let program = PathBuf::from(env!("CARGO_BIN_EXE_havre-sim"));
        let output = Command::new("/bin/sh")
            .args(["-c", command])
            .env_clear()
            .env("PATH", program.parent().expect("it is in a folder"))
            .current_dir(self.0.path())
            .output()
            .expect("it runs");
        let printed =
            String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        (output.status.code().expect("it ends by itself"), printed)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.0.path().join(name)).expect(name)
    }
}

#[track_caller]
fn has(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part} in {text}");
    }
}

#[test]
fn every_file_is_a_case_and_each_mistake_is_annotated_at_its_line() {
    let directory = WorkDirectory::new();
    let cut = r#"{ after = "1s", isolate = "a" },"#;
    let wait = r#"{ after = "0s", hold = "a runs", for = "20s" },"#;
    directory.scenario("s/expect.toml", &[WRONG, WRONG], "");
    directory.scenario("s/fault.toml", &[cut, wait], "[module]\npolicy = 'none'");
    directory.scenario(
        "s/healed.toml",
        &[""],
        "[expect]\nhealed = ['both serve']\nhealed_within = '1s'",
    );
    directory.scenario("s/hold.toml", &[cut, wait], "");
    directory.scenario("s/idle.toml", &[r#"{ after = "1s", resume = "a" },"#], "");
    directory.scenario("s/pass.toml", &[], "");
    directory.scenario("s/typo.toml", &[cut, r#"{ after = "1s", explode = "a" },"#], "");
    let (code, printed) = directory.shell(
        "export GITHUB_ACTIONS=true GITHUB_WORKSPACE=$PWD; cd s
         havre-sim run . --runs 1 --junit ../new/all.xml",
    );
    assert_eq!(code, 2, "{printed}");
    has(
        &printed,
        &[
            "::error file=s/expect.toml,line=4,",
            "::error file=s/fault.toml,line=4,",
            "::error file=s/healed.toml,line=7,",
            "::error file=s/hold.toml,line=5,",
            "::warning file=s/idle.toml,line=4,",
            "::error file=s/typo.toml,line=5,",
        ],
    );
    has(
        &directory.read("new/all.xml"),
        &[r#"tests="7" failures="4" errors="1""#, r#"skipped="1""#],
    );
    assert!(!directory.shell("havre-sim run s/expect.toml").1.contains("::error"));
}

#[test]
fn names_are_escaped_and_the_command_on_a_page_repeats_the_run() {
    let directory = WorkDirectory::new();
    for folder in ["a", "b"] {
        directory.scenario(&format!("{folder}/it's $x,%.toml"), &[WRONG], "");
    }
    let (code, printed) = directory.shell("havre-sim run a b --github --html pages");
    assert_eq!(code, 1, "{printed}");
    has(&printed, &["file=a/it's $x%2C%25.toml,line=4", "%0APromise: "]);
    has(&directory.read("pages/direct-it-s--x---2.html"), &["b/it's"]);
    let page = directory.read("pages/direct-it-s--x--.html");
    has(&page, &["&lt;script&gt;&amp;", "PRIM Ready: ", "SECOND Ready: "]);
    assert!(["<script", "src=", "<link", "url("].iter().all(|part| !page.contains(part)));
    let command = page.split(['<', '>']).find(|text| text.starts_with("havre-sim "));
    let (code, printed) = directory.shell(command.expect("the page has a command"));
    assert_eq!(code, 1, "{printed}");
    has(&printed, &["!! expected: `b ALONE`"]);
}

#[test]
fn a_path_that_cannot_be_written_is_refused_before_the_run() {
    let directory = WorkDirectory::new();
    directory.scenario("a.toml", &[], "");
    let before = directory.read("a.toml");
    for command in ["run a.toml", "fuzz --seeds 1"] {
        for option in ["--junit .", "--junit a.toml", "--junit a.toml/x", "--html a.toml"] {
            let (code, printed) = directory.shell(&format!("havre-sim {command} {option}"));
            assert!(code == 2 && printed.starts_with(option), "{printed}");
        }
    }
    assert_eq!(directory.read("a.toml"), before);
}

#[test]
fn a_run_that_does_not_end_leaves_no_green_report() {
    let directory = WorkDirectory::new();
    assert_eq!(directory.shell("havre-sim fuzz --seeds 1 --junit a.xml").0, 0);
    has(&directory.read("a.xml"), &[r#"tests="1" failures="0" errors="0""#]);
    assert_eq!(directory.shell("havre-sim run . --junit a.xml").0, 2);
    has(&directory.read("a.xml"), &[r#"errors="1""#, "did not end"]);
}

#[test]
fn any_output_gives_a_small_and_well_formed_report() {
    let directory = WorkDirectory::new();
    let text = "\u{1b}[31m\0\"</testcase>]]>&é";
    let case = TestCase {
        suite: text.into(),
        name: text.into(),
        file: None,
        line: None,
        took: std::time::Duration::ZERO,
        outcome: TestOutcome::Passed,
        output: text.repeat(50_000) + "the end",
    };
    let arguments =
        ResultArguments { junit: Some(directory.0.path().join("a.xml")), github: false };
    arguments.publish(&[case]).expect("writable");
    let report = directory.read("a.xml");
    assert!(report.len() < 200_000 && !report.contains(['\0', '\u{1b}']));
    has(&report, &["bytes left out", "the end"]);
    let mut reader = Reader::from_str(&report);
    while reader.read_event().expect("well formed") != Event::Eof {}
}

#[test]
fn the_page_of_a_long_run_is_bounded_and_says_what_it_leaves_out() {
    let source = format!("format = 1\nname = 'long'\ntimeline = [{WRONG}]");
    let scenario = Scenario::parse("long", &source).expect("a scenario");
    let options = RunOptions { record: true, stop_at_violation: false };
    let mut report = fuzz::perform(Engine::Direct, &scenario.plan, 1, options);
    // Repeat one short timeline a thousand times, because simulating such a long run would take
    // minutes.
    let later = |at: SimTime, round: u64| at.plus_micros(round * report.ended.as_micros());
    let round =
        |round| report.timeline.iter().map(move |(at, fact)| (later(*at, round), fact.clone()));
    let timeline: Vec<_> = (0..1_000).flat_map(round).collect();
    let violation = &mut report.violations[0];
    violation.at = later(violation.at, 999);
    let (performer, repeat) = Default::default();
    let page = FailedRun { scenario: &scenario, timeline: &timeline, violation, performer, repeat }
        .page(None);
    assert!(page.len() < 300_000, "{} bytes", page.len());
    has(&page, &["Earlier steps left out: ", "longest bars"]);
}

#[test]
fn pages_of_planted_bugs_show_the_promise_and_what_was_lost() {
    let directory = WorkDirectory::new();
    let kept = std::env::var_os("HAVRE_PAGES").map(PathBuf::from);
    for (bug, parts) in [
        (Mutant::AckBeforeReceipt, ["Acknowledged writes are in the copy", "named\"><td"]),
        (Mutant::FenceKeepsAddress, ["At most one node holds", "Lease lost"]),
        (
            Mutant::FarmForgetsHolders,
            ["A farm node never resets the client connections", " taken by "],
        ),
    ] {
        let folder = kept.as_deref().unwrap_or(directory.0.path()).join(bug.name());
        let (_, first) = *detects::KNOWN.iter().find(|(known, _)| *known == bug).expect("a seed");
        let limits = FuzzLimits {
            shard: FuzzShard::WHOLE,
            summary: Some(directory.0.path().join("summary.json")),
            engine: Engine::Direct,
            recipe: detects::recipe(bug),
            seeds: Some(1),
            budget: None,
            first,
            // Shrinking is slow, so only one of the plans is shrunk.
            keep_going: bug != Mutant::FenceKeepsAddress,
        };
        let arguments = RunResultArguments { html: Some(folder.clone()), ..Default::default() };
        let mut results = RunResults::begin(&arguments, "direct").expect("writable");
        mutant::select(Some(bug));
        let code = fuzz_seeds(&limits, directory.0.path(), &mut results);
        let (merged, printed) = directory.shell("havre-sim merge summary.json");
        assert_eq!(merged, i32::from(VIOLATED), "{printed}");
        has(&printed, &["havre-sim replay --seed"]);
        mutant::select(None);
        assert_eq!(code, VIOLATED);
        let page = fs::read_dir(folder).expect("it was made").flatten().next().expect("a page");
        has(&fs::read_to_string(page.path()).expect("text"), &parts);
    }
}

#[test]
fn shards_merge_into_one_report_and_a_missing_shard_is_no_pass() {
    let directory = WorkDirectory::new();
    for index in 1..=3 {
        let command =
            format!("havre-sim fuzz --seeds 4 --shard {index}/3 --summary s/{index}.json");
        assert_eq!(directory.shell(&command).0, 0);
    }
    let expect = |command: &str, code, part| {
        let (found, printed) = directory.shell(command);
        assert_eq!(found, code, "{command}: {printed}");
        has(&printed, &[part]);
    };
    expect("havre-sim merge s/*.json --junit all.xml", 0, "3 of 3 shards, 4 seeds, 0 failed");
    has(&directory.read("all.xml"), &[r#"tests="1" failures="0" errors="0""#]);
    expect("havre-sim merge s/1.json s/3.json", 3, "missing shards: 2");
    expect("havre-sim merge s/1.json s/1.json", 2, "given twice");
    expect(": >s/2.json; havre-sim merge s/*.json", 3, "did not finish");
    expect("havre-sim fuzz --summary all.xml", 2, "is not a summary");
    expect("havre-sim fuzz --budget 1us", 3, "no seed has finished");
}

#[test]
fn a_closed_pipe_does_not_change_the_result() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_havre-sim"));
    let (reader, writer) = std::io::pipe().expect("a pipe");
    drop(reader);
    let output = command.args(["fuzz", "--seeds", "1"]).stdout(writer).output().expect("it runs");
    assert_eq!((output.status.code(), &output.stderr[..]), (Some(0), &[][..]));
}

#[test]
fn every_search_has_shards_that_merge() {
    for search in ["members", "restores", "files fuzz", "files fuzz --backups"] {
        let directory = WorkDirectory::new();
        for (index, code, part) in [(1, 3, "missing shards: 2"), (2, 0, "3 seeds, 0 failed")] {
            let shard = format!("--seeds 3 --shard {index}/2 --summary {index}.json");
            let (found, printed) =
                directory.shell(&format!("havre-sim {search} {shard} && havre-sim merge *.json"));
            assert_eq!(found, code, "{printed}");
            has(&printed, &[search, part]);
        }
    }
}
