//! The self-test's report. Each line is printed as soon as its result is known. If the machine
//! hangs, the report therefore shows how far the test got.

use std::{fmt, process::ExitCode};

use anyhow::Result;
use havre_runtime::terminal::say;

/// The error of a check that was skipped. The text says why, and how to run the check.
#[derive(Debug)]
struct NotTried(String);

impl fmt::Display for NotTried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

pub(super) fn not_tried<T>(why: impl fmt::Display) -> Result<T> {
    Err(anyhow::Error::msg(NotTried(format!("{why:#}"))))
}

#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct SelftestReport {
    passed: u32,
    failed: u32,
    not_tried: u32,
}

/// Prints a line and ignores errors, so that the test continues and cleans up even if its output is
/// closed.
fn print(line: impl fmt::Display) {
    let _ = say(line);
}

impl SelftestReport {
    pub(super) fn begin() -> Self {
        print(concat!("Self-test of Havre ", env!("CARGO_PKG_VERSION")));
        Self::default()
    }

    /// Runs a check and prints its line. Returns whether the check passed. `test` performs the
    /// check and returns a description of the result.
    pub(super) fn check(&mut self, name: &str, test: impl FnOnce() -> Result<String>) -> bool {
        let result = test();
        print(self.line(name, &result));
        result.is_ok()
    }

    fn line(&mut self, name: &str, result: &Result<String>) -> String {
        let (word, count) = match result {
            Ok(_) => ("passed", &mut self.passed),
            Err(error) if error.is::<NotTried>() => ("not tried", &mut self.not_tried),
            Err(_) => ("FAILED", &mut self.failed),
        };
        *count += 1;
        let text = result.as_ref().map_or_else(|error| format!("{error:#}"), Clone::clone);
        format!("{word:<9}  {name:<20} {}", Vec::from_iter(text.lines()).join("; "))
    }

    pub(super) fn end(self) -> ExitCode {
        let Self { passed, failed, not_tried } = self;
        print(format!("{passed} passed, {failed} failed, {not_tried} not tried"));
        if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
    }
}

#[cfg(test)]
mod tests {
    use anyhow::{Context as _, anyhow};

    use super::*;

    #[test]
    fn each_result_is_one_line_and_counted_once() {
        let mut report = SelftestReport::default();
        for (result, begin, end) in [
            (Ok("one\r\ntwo".into()), "passed", "one; two"),
            (not_tried("no room").context("disk"), "not tried", "disk: no room"),
            (Err(anyhow!("no room")), "FAILED", "no room"),
        ] {
            let line = report.line("name", &result);
            assert!(line.starts_with(begin) && line.ends_with(end), "{line}");
        }
        assert_eq!(report, SelftestReport { passed: 1, failed: 1, not_tried: 1 });
    }
}
