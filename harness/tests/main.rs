//! Runs this program again on its `samples`, and checks what the supervisor reports about them.

use std::{env, process::Command};

havre_harness::install!();

/// Runs this test program with the given arguments. Returns whether it succeeded, and its output.
fn run(arguments: &str, environment: &[(&str, &str)]) -> (bool, String) {
    let mut command = Command::new(env::current_exe().expect("this program has a path"));
    for name in ["HAVRE_TEST_MISSING_FILE", "HAVRE_TESTS_MAY_LACK", "CI", "NEXTEST"] {
        command.env_remove(name);
    }
    command.env_remove("RUST_TEST_NOCAPTURE").envs(environment.iter().copied());
    let done = command.args(arguments.split(' ')).output().expect("this program starts");
    (done.status.success(), String::from_utf8_lossy(&done.stdout).into_owned())
}

#[track_caller]
fn assert_has(output: &str, parts: &[&str]) {
    for part in parts {
        assert!(output.contains(part), "no {part:?} in:\n{output}");
    }
    assert_eq!(output.matches("test result: ").count(), 1, "{output}");
}

#[test]
fn a_missing_prerequisite_is_reported_as_ignored_with_the_reason() {
    for capture in ["--show-output", "--nocapture"] {
        let (succeeded, output) = run(&format!("--ignored samples::good {capture}"), &[]);
        let parts = [
            "test samples::good_without_its_tool ... ignored, needs no-such-tool\n",
            "part ... ignored, needs no-such-tool for one part; the rest passed\n",
            "test samples::good_with_everything ... ok\n",
            "words of a test\n",
            "test result: ok. 1 passed; 0 failed; 2 ignored; 0 measured; 7 filtered out; finished",
        ];
        assert_has(&output, &parts);
        assert!(succeeded);
    }
}

#[test]
fn under_ci_a_missing_prerequisite_fails_unless_it_is_excused() {
    let (succeeded, output) = run("--ignored samples::good", &[("CI", "true")]);
    assert_has(&output, &["needs no-such-tool; under CI=true", "FAILED. 1 passed; 2 failed; 0 ig"]);
    assert!(!succeeded);
    let excused = [("CI", "true"), ("HAVRE_TESTS_MAY_LACK", "other, no-such-tool")];
    assert_has(&run("--ignored samples::good", &excused).1, &["ok. 1 passed; 0 failed; 2 ignored"]);
}

#[test]
fn without_the_supervisor_a_missing_prerequisite_fails() {
    let (succeeded, output) = run("--ignored samples::good", &[("NEXTEST", "1")]);
    assert_has(&output, &["FAILED. 1 passed; 2 failed; 0 ignored"]);
    assert!(!succeeded);
}

#[test]
fn failures_are_never_reported_as_ignored() {
    let (succeeded, output) = run("--ignored samples::bad", &[]);
    assert_has(&output, &["the rest is wrong", "process ended with", "0 passed; 2 failed; 0 ign"]);
    assert!(!succeeded);
}

#[test]
fn the_ignore_attribute_keeps_its_reason() {
    let (succeeded, output) = run("samples::", &[]);
    assert_has(&output, &["bad_exit ... ignored, not a test", "ok. 0 passed; 0 failed; 5 ignored"]);
    assert!(succeeded);
}

mod samples {
    use havre_harness::need;

    #[test]
    #[ignore = "not a test: a sample that other tests run"]
    fn good_with_everything() {
        need::that(true, "nothing");
        println!("words of a test");
    }

    #[test]
    #[ignore = "not a test: a sample that other tests run"]
    fn good_without_its_tool() {
        need::programs(&["no-such-tool"]);
        std::process::exit(9);
    }

    #[test]
    #[ignore = "not a test: a sample that other tests run"]
    fn good_without_the_tool_of_a_part() {
        assert!(!need::program_for_part("no-such-tool"));
    }

    #[test]
    #[ignore = "not a test: a sample that other tests run"]
    fn bad_beside_a_missing_part() {
        assert!(need::program_for_part("no-such-tool"), "the rest is wrong");
    }

    #[test]
    #[ignore = "not a test: a sample that other tests run"]
    fn bad_exit() {
        std::process::exit(9);
    }
}
