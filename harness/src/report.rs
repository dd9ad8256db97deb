//! Prints results in libtest's format.

use std::{
    collections::BTreeMap,
    io::{BufRead, BufReader},
    process::ChildStdout,
    sync::mpsc,
    thread,
    time::Duration,
};

use crate::options::HarnessOptions;

/// The summary names up to this many tests that took at least [`NOTABLE`].
const SLOWEST_MAX: usize = 20;
const NOTABLE: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum TestStatus {
    Passed,
    Failed,
    /// The reason is empty for a plain `#[ignore]`.
    Ignored(String),
}

#[derive(Debug)]
pub(crate) struct FinishedTest {
    pub(crate) name: String,
    pub(crate) status: TestStatus,
    pub(crate) output: String,
    pub(crate) duration: Duration,
}

pub(crate) fn print_line(test: &FinishedTest, options: &HarnessOptions) {
    let status = match &test.status {
        TestStatus::Passed if options.quiet => return,
        TestStatus::Passed => "ok".to_owned(),
        TestStatus::Failed => "FAILED".to_owned(),
        TestStatus::Ignored(reason) if reason.is_empty() => "ignored".to_owned(),
        TestStatus::Ignored(reason) => format!("ignored, {reason}"),
    };
    let seconds = test.duration.as_secs_f64();
    let time = if options.report_time { format!(" <{seconds:.3}s>") } else { String::new() };
    println!("test {} ... {status}{time}", test.name);
}

/// Prints the output of failed tests and the summary. Returns whether no test failed.
pub(crate) fn print_summary(
    tests: &[FinishedTest],
    options: &HarnessOptions,
    filtered_out: usize,
    duration: Duration,
) -> bool {
    let with = |status| tests.iter().filter(|test| test.status == status).collect::<Vec<_>>();
    let (passed, failed) = (with(TestStatus::Passed), with(TestStatus::Failed));
    if options.show_output {
        print_outputs("successes", &passed);
    }
    print_slowest(tests);
    print_reasons(tests);
    print_outputs("failures", &failed);
    println!(
        "\ntest result: {}. {} passed; {} failed; {} ignored; 0 measured; \
         {filtered_out} filtered out; finished in {:.2}s\n",
        if failed.is_empty() { "ok" } else { "FAILED" },
        passed.len(),
        failed.len(),
        tests.len() - passed.len() - failed.len(),
        duration.as_secs_f64(),
    );
    failed.is_empty()
}

fn print_slowest(tests: &[FinishedTest]) {
    let mut slow = Vec::from_iter(tests.iter().filter(|test| test.duration >= NOTABLE));
    slow.sort_by_key(|test| std::cmp::Reverse(test.duration));
    if !slow.is_empty() {
        println!("\nslowest tests:");
    }
    for test in slow.into_iter().take(SLOWEST_MAX) {
        println!("{:>5} s  {}", test.duration.as_secs(), test.name);
    }
}

/// Prints the number of tests for each missing prerequisite, so that the user sees what to install.
fn print_reasons(tests: &[FinishedTest]) {
    let mut counts = BTreeMap::<&str, usize>::new();
    for test in tests {
        if let TestStatus::Ignored(reason) = &test.status
            && reason.starts_with("needs ")
        {
            *counts.entry(reason).or_default() += 1;
        }
    }
    if !counts.is_empty() {
        println!("\nignored for missing prerequisites:");
    }
    for (reason, count) in counts {
        println!("{count:>7}  {reason}");
    }
}

fn print_outputs(title: &str, tests: &[&FinishedTest]) {
    if tests.is_empty() {
        return;
    }
    println!("\n{title}:\n");
    for test in tests.iter().filter(|test| !test.output.is_empty()) {
        println!("---- {} stdout ----\n{}\n", test.name, test.output.trim());
    }
    println!("{title}:");
    for test in tests {
        println!("    {}", test.name);
    }
}

/// Returns whether `line` is one of the result lines that libtest prints in a child process. The
/// supervisor replaces those lines with its own. Otherwise tools that add up summaries would count
/// each test twice.
fn is_summary(line: &str) -> bool {
    let is_result = line.ends_with(" ... ok") || line.ends_with(" ... FAILED");
    matches!(line, "running 1 test" | "failures:")
        || line.starts_with("test result: ")
        || line.starts_with("test ") && is_result
}

pub(crate) fn without_summary(output: &str) -> String {
    output.lines().filter(|line| !is_summary(line)).collect::<Vec<_>>().join("\n")
}

/// Prints a test's output as it arrives. The returned channel closes at the end of the output.
pub(crate) fn forward(output: ChildStdout) -> mpsc::Receiver<()> {
    let (open, ended) = mpsc::channel();
    thread::spawn(move || {
        let _open = open;
        for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
            let line = String::from_utf8_lossy(&line);
            if !line.is_empty() && !is_summary(line.trim_end()) {
                println!("{line}");
            }
        }
    });
    ended
}
