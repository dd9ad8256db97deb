//! Finds tests that could be reported as passed although they did not run.

use super::SourceFile;

const REMEDY: &str = "use havre_harness::need: docs/internals/testing.md";

/// Finds tests that announce a skip, return early, or are ignored without a reason.
pub(super) fn silent_skips(file: &SourceFile) -> Vec<String> {
    let path = &file.path;
    if !path.ends_with(".rs") {
        return Vec::new();
    }
    let mut in_tests = path.contains("/tests/") || path.ends_with("tests.rs");
    // The indentation of the test function that is being read.
    let mut test_indent = None;
    let mut findings = Vec::new();
    for (number, line) in file.text.lines().enumerate() {
        let code = line.trim_start();
        let indent = line.len() - code.len();
        in_tests |= code == "mod tests {";
        if code == "#[test]" || code.starts_with("#[tokio::test") {
            test_indent = Some(indent);
        } else if code.starts_with("#[ignore = \"not a test")
            // In a property test, `return` ends one random case and not the whole test.
            || code.starts_with("prop_assert")
            || code == "}" && test_indent == Some(indent)
        {
            test_indent = None;
        }
        // Ignore more deeply indented returns. They are in loops and closures, where they have
        // other uses.
        let returns = |test: usize| match indent.saturating_sub(test) {
            4 => code.ends_with("else { return };"),
            8 => matches!(code, "return;" | "return Ok(());"),
            _ => false,
        };
        let fault = if code == "#[ignore]" {
            "a test is ignored without a reason (write #[ignore = \"why\"])".to_owned()
        } else if code.contains(concat!("cfg!", "(test)")) {
            "tests would not run the code that ships (pass the value as a setting)".to_owned()
        } else if in_tests && code.to_lowercase().contains("println!(\"skip") {
            format!("a test that skips itself counts as passed ({REMEDY})")
        } else if test_indent.is_some_and(returns) {
            format!("a test that returns early counts as passed ({REMEDY})")
        } else {
            continue;
        };
        findings.push(format!("{path}:{}: {fault}", number + 1));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count(text: &str) -> usize {
        silent_skips(&SourceFile { path: "a/tests/b.rs".to_owned(), text: text.to_owned() }).len()
    }

    #[test]
    fn each_way_to_skip_silently_is_found() {
        let early_return = "fn a() {\n    if !root() {\n        return;\n    }\n}\n";
        assert_eq!(count(&format!("#[test]\n{early_return}")), 1);
        assert_eq!(count("#[test]\nfn a() {\n    let Some(b) = c() else { return };\n}\n"), 1);
        assert_eq!(count(&format!("fn a() {{\n    eprintln!({:?});\n}}\n", "skipped: no b")), 1);
        assert_eq!(count("#[test]\n#[ignore]\nfn a() {}\n"), 1);
        assert_eq!(
            count(&format!("#[test]\nfn b() {{\n}}\n{early_return}")),
            0,
            "a helper may return"
        );
        assert_eq!(count(&format!("#[test]\n#[ignore = \"not a test\"]\n{early_return}")), 0);
    }
}
