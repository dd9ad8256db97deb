//! Helpers that the tests of this crate share.

use std::{
    process::{Command, Stdio},
    time::{Duration, Instant},
};

pub(crate) const WAIT_LIMIT: Duration = Duration::from_secs(120);

#[track_caller]
pub(crate) fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !holds() {
        assert!(begun.elapsed() < WAIT_LIMIT, "timed out waiting until {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// Returns the last argument on the command line of a [`sleeper`]. A test finds the process by this
/// argument.
pub(crate) fn mark(name: &str) -> String {
    format!("sleeper-{name}-{}", std::process::id())
}

/// Returns a command for a program that runs for longer than any test waits.
pub(crate) fn sleeper(name: &str) -> Command {
    let mut command = Command::new(std::env::current_exe().expect("a path"));
    command.args(["--ignored", "testing::sleeps", &mark(name)]);
    command.stdout(Stdio::null()).stderr(Stdio::null());
    command
}

/// Returns the command of [`sleeper`] as a line for a `.cmd` file.
pub(crate) fn sleeper_line(name: &str) -> String {
    let program = std::env::current_exe().expect("a path");
    format!("\"{}\" --ignored testing::sleeps {}", program.display(), mark(name))
}

pub(crate) fn block_on<T>(work: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let bounded = async { tokio::time::timeout(WAIT_LIMIT, work).await.expect("in time") };
    tokio::task::LocalSet::new().block_on(&runtime.expect("a runtime"), bounded)
}

#[test]
#[ignore = "the program that other tests start"]
fn sleeps() {
    if std::env::args().any(|word| word.starts_with("sleeper-")) {
        std::thread::sleep(WAIT_LIMIT * 2);
    }
}
