//! Formats test cases as workflow commands, which GitHub Actions shows as annotations on source
//! lines.
//!
//! The escaping follows `packages/core/src/command.ts` in GitHub's `actions/toolkit`.

use std::{env, path::Path};

use super::{TestCase, TestOutcome};

/// Returns whether this process runs in a GitHub Actions workflow.
pub(super) fn is_in_workflow() -> bool {
    env::var_os("GITHUB_ACTIONS").is_some_and(|value| value == "true")
}

/// Returns one annotation line for each case that did not pass.
pub(super) fn annotations(cases: &[TestCase]) -> String {
    cases.iter().filter_map(annotation).collect()
}

fn annotation(case: &TestCase) -> Option<String> {
    let (level, text) = match &case.outcome {
        TestOutcome::Passed => return None,
        TestOutcome::Skipped(text) => ("warning", text),
        TestOutcome::Failed(text) | TestOutcome::Broken(text) => ("error", text),
    };
    let mut properties = Vec::new();
    if let Some(file) = &case.file {
        let file = in_repository(file).unwrap_or_else(|| file.clone());
        properties.push(format!("file={}", property(&file)));
        properties.extend(case.line.map(|line| format!("line={line}")));
    }
    properties.push(format!("title={}", property(&format!("{}: {}", case.suite, case.name))));
    Some(format!("::{level} {}::{}\n", properties.join(","), message(text)))
}

/// Returns the path of `file` relative to the repository root, because GitHub does not know the
/// working directory of a workflow step.
fn in_repository(file: &str) -> Option<String> {
    let root = Path::new(&env::var_os("GITHUB_WORKSPACE")?).canonicalize().ok()?;
    let file = Path::new(file).canonicalize().ok()?;
    let below = file.strip_prefix(root).ok()?.to_str()?;
    Some(below.replace(std::path::MAIN_SEPARATOR, "/"))
}

fn message(text: &str) -> String {
    text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A")
}

fn property(text: &str) -> String {
    message(text).replace(':', "%3A").replace(',', "%2C")
}
