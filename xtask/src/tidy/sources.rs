//! Checks source files for their size, their header, untyped errors, and paths that exist only on
//! one machine.

use std::path::Path;

use super::SourceFile;

/// The maximum number of lines in a source file, not counting tests.
const LINES_MAX: usize = 600;
/// The maximum number of lines in a function, including its first and last line.
const FUNCTION_LINES_MAX: usize = 70;
/// The maximum length of a line.
const COLUMNS_MAX: usize = 100;
/// Top-level directories whose contents are specific to one developer's machine.
const FOREIGN: [&str; 4] = ["home", "root", "work", "Users"];

fn is_rust(file: &SourceFile) -> bool {
    file.path.ends_with(".rs") && !file.path.contains("/generated/")
}

fn is_test(file: &SourceFile) -> bool {
    file.path.contains("/tests/") || file.path.ends_with("tests.rs")
}

/// Returns the number of lines before the tests at the end of a file.
fn lines_without_tests(text: &str) -> usize {
    let lines: Vec<&str> = text.lines().collect();
    let inline = |pair: &[&str]| {
        pair[0].trim() == "#[cfg(test)]" && pair[1].starts_with("mod ") && pair[1].ends_with('{')
    };
    lines.windows(2).position(inline).unwrap_or(lines.len())
}

/// Finds files, lines and functions that are too long.
pub(super) fn size(file: &SourceFile) -> Vec<String> {
    let mut findings = Vec::new();
    if !is_rust(file) {
        return findings;
    }
    let path = &file.path;
    let lines = lines_without_tests(&file.text);
    if !is_test(file) && lines > LINES_MAX {
        findings.push(format!(
            "{path}: {lines} lines without tests, at most {LINES_MAX} (split the file by topic)"
        ));
    }
    for (number, line) in file.text.lines().enumerate() {
        let columns = line.chars().count();
        if columns > COLUMNS_MAX {
            let number = number + 1;
            findings.push(format!("{path}:{number}: {columns} columns, at most {COLUMNS_MAX}"));
        }
    }
    findings.extend(long_functions(file));
    findings
}

/// Finds functions that are too long. This relies on rustfmt, which indents a function's closing
/// brace like the function's first line.
fn long_functions(file: &SourceFile) -> Vec<String> {
    let lines: Vec<&str> = file.text.lines().collect();
    let begins = |line: &str| {
        let mut words = line.split_whitespace().take_while(|word| *word != "fn");
        let before = ["pub", "const", "async", "unsafe", "extern", "\"C\""];
        let qualifies = |word: &str| before.contains(&word) || word.starts_with("pub(");
        line.split_whitespace().any(|word| word == "fn") && words.all(qualifies)
    };
    let mut findings = Vec::new();
    for (at, line) in lines.iter().enumerate().filter(|(_, line)| begins(line)) {
        let indent = &line[..line.len() - line.trim_start().len()];
        let after =
            |line: &&str| line.strip_prefix(indent).is_some_and(|rest| !rest.starts_with(' '));
        // The function ends at the next line with the same indentation. The line that closes the
        // parameter list does not count.
        let end =
            lines[at + 1..].iter().position(|line| after(line) && !line.trim().starts_with(')'));
        let count = end.map_or(1, |end| end + 2);
        if count > FUNCTION_LINES_MAX && !line.trim_end().ends_with('}') {
            let (path, number) = (&file.path, at + 1);
            findings.push(format!(
                "{path}:{number}: a function of {count} lines, at most {FUNCTION_LINES_MAX}"
            ));
        }
    }
    findings
}

/// Finds `Result` types whose error is a plain `String`. Only the laboratory and tests may use such
/// types.
pub(super) fn string_errors(file: &SourceFile) -> Vec<String> {
    if !is_rust(file) || is_test(file) || file.path.starts_with("lab/") {
        return Vec::new();
    }
    let code = file.text.lines().take(lines_without_tests(&file.text)).enumerate();
    let is_untyped = |line: &str| {
        let result = line.split_once("Result<").map_or("", |(_, rest)| rest);
        let mut depth = 1;
        let end = result.find(|c| {
            depth += i32::from(c == '<') - i32::from(c == '>');
            depth == 0
        });
        end.is_some_and(|end| result[..end].ends_with(", String"))
    };
    let finding = |(index, _)| {
        format!("{}:{}: the error is a plain String (give it a type)", file.path, index + 1)
    };
    code.filter(|(_, line)| is_untyped(line)).map(finding).collect()
}

/// Returns a finding if a source file has no `//!` header.
pub(super) fn header(file: &SourceFile) -> Option<String> {
    let first = file.text.lines().find(|line| !line.trim().is_empty());
    let missing = is_rust(file) && first.is_some_and(|line| !line.starts_with("//!"));
    missing.then(|| format!("{}:1: no //! header (say what the file is for)", file.path))
}

/// Finds paths that exist only on one developer's machine.
pub(super) fn machine_paths(file: &SourceFile, root: &Path) -> Vec<String> {
    let checkout = root.to_string_lossy();
    let mut findings = Vec::new();
    for (number, line) in file.text.lines().enumerate() {
        let foreign = FOREIGN.iter().any(|name| names_directory(line, name));
        if foreign || line.contains(checkout.as_ref()) {
            let number = number + 1;
            let message = "a machine-specific path (make it relative, or pass it in)";
            findings.push(format!("{}:{number}: {message}", file.path));
        }
    }
    findings
}

/// Returns whether `line` contains an absolute path that begins with `/NAME/`.
fn names_directory(line: &str, name: &str) -> bool {
    line.match_indices(&format!("/{name}/")).any(|(at, _)| {
        let before = line[..at].chars().next_back();
        before.is_none_or(|c| {
            !(c.is_alphanumeric() || matches!(c, '/' | '.' | '_' | '-' | '}' | '~' | '*'))
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn file(path: &str, text: &str) -> SourceFile {
        SourceFile { path: path.to_owned(), text: text.to_owned() }
    }

    #[test]
    fn tests_at_the_end_do_not_count_and_test_files_may_be_long() {
        let long = "//! x\n".repeat(601);
        assert_eq!(size(&file("core/src/a.rs", &long)).len(), 1);
        assert!(size(&file("core/src/a/tests.rs", &long)).is_empty());
        let with_tests = format!("{}#[cfg(test)]\nmod tests {{\n{long}}}\n", "//! x\n".repeat(600));
        assert!(size(&file("core/src/a.rs", &with_tests)).is_empty());
    }

    #[test]
    fn columns_are_characters() {
        assert!(size(&file("a.rs", &"é".repeat(100))).is_empty());
        assert_eq!(size(&file("a.rs", &"e".repeat(101))), ["a.rs:1: 101 columns, at most 100"]);
        assert!(size(&file("a.md", &"e".repeat(101))).is_empty());
    }

    #[test]
    fn a_function_has_at_most_seventy_lines_with_its_first_and_last() {
        let function = |lines: usize| {
            let body = "        one();\n".repeat(lines - 4);
            format!("impl A {{\n    pub(super) fn f(\n        a: u8,\n    ) {{\n{body}    }}\n}}\n")
        };
        assert!(size(&file("a.rs", &function(70))).is_empty());
        let found = ["a.rs:2: a function of 71 lines, at most 70"];
        assert_eq!(size(&file("a.rs", &function(71))), found);
        assert!(size(&file("a.rs", &format!("fn f() {{}}\n{}", "\n".repeat(80)))).is_empty());
    }

    #[test]
    fn an_error_needs_a_type_outside_the_laboratory() {
        let untyped = "fn f() -> Result<Vec<u8>, String> {}";
        assert_eq!(string_errors(&file("core/src/a.rs", untyped)).len(), 1);
        assert!(string_errors(&file("lab/src/a.rs", untyped)).is_empty());
        assert!(string_errors(&file("core/src/a.rs", "-> Result<Map<u8, String>>")).is_empty());
    }

    #[test]
    fn a_source_file_begins_with_its_header() {
        assert!(header(&file("a.rs", "\n//! Decides.\n")).is_none());
        assert!(header(&file("a.rs", "use std::fs;\n")).is_some());
    }

    #[test]
    fn absolute_paths_of_one_machine_are_found_and_relative_ones_are_not() {
        let path = |name: &str| format!("let x = \"/{name}/someone/x\";");
        let root = Path::new("/srv/checkout");
        for name in FOREIGN {
            assert_eq!(machine_paths(&file("a.rs", &path(name)), root).len(), 1, "{name}");
        }
        assert_eq!(machine_paths(&file("a.md", "see /srv/checkout/core"), root).len(), 1);
        for name in FOREIGN {
            let relative = format!("target/{name}/x $DIR/{name}/x /var/lib/x");
            assert!(machine_paths(&file("a.rs", &relative), root).is_empty(), "{name}");
        }
    }
}
