//! Parses the part of libtest's command line that the test supervisor must understand.

use std::num::NonZeroUsize;

/// Options that take the next argument as their value.
const WITH_VALUE: [&str; 5] = ["--skip", "--test-threads", "--color", "--format", "-Z"];

#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct HarnessOptions {
    /// The arguments that select tests. libtest interprets them.
    pub(crate) selection: Vec<String>,
    pub(crate) run_ignored: bool,
    pub(crate) threads: Option<NonZeroUsize>,
    pub(crate) no_capture: bool,
    pub(crate) show_output: bool,
    pub(crate) report_time: bool,
    /// Whether the line for a passing test is omitted.
    pub(crate) quiet: bool,
}

impl HarnessOptions {
    /// Parses the arguments. Returns `None` if libtest must handle them itself, as for `--list`,
    /// `--help`, another output format or an invalid option.
    pub(crate) fn parse(arguments: impl IntoIterator<Item = String>) -> Option<Self> {
        let mut options = Self::default();
        let mut arguments = arguments.into_iter();
        while let Some(argument) = arguments.next() {
            let (name, value) = match argument.split_once('=') {
                Some((name, value)) if WITH_VALUE.contains(&name) => (name, value.to_owned()),
                _ if WITH_VALUE.contains(&argument.as_str()) => (&*argument, arguments.next()?),
                _ => (&*argument, String::new()),
            };
            match (name, value.as_str()) {
                ("--skip", _) => options.selection.extend([name.to_owned(), value]),
                ("--test-threads", _) => options.threads = Some(value.parse().ok()?),
                ("--nocapture" | "--no-capture", _) => options.no_capture = true,
                ("--show-output", _) => options.show_output = true,
                ("--report-time", _) => options.report_time = true,
                ("-q" | "--quiet", _) | ("--format", "terse") => options.quiet = true,
                ("--color", _) | ("--format", "pretty") | ("-Z", "unstable-options") => {}
                ("--ignored" | "--include-ignored", _) => {
                    options.run_ignored = true;
                    options.selection.push(argument);
                }
                _ if name == "--exact" || !name.starts_with('-') => {
                    options.selection.push(argument)
                }
                _ => return None,
            }
        }
        Some(options)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Option<HarnessOptions> {
        HarnessOptions::parse(line.split(' ').map(str::to_owned))
    }

    #[test]
    fn filters_are_left_to_libtest_and_the_other_options_are_not() {
        let options = parse("a --skip=b --test-threads 3 --exact --nocapture --skip c --ignored");
        let options = options.expect("all options are known");
        assert_eq!(options.selection.join(" "), "a --skip b --exact --skip c --ignored");
        assert_eq!(options.threads, NonZeroUsize::new(3));
        assert!(options.no_capture && options.run_ignored);
    }

    #[test]
    fn libtest_handles_listings_other_formats_and_mistakes() {
        for line in ["--list", "--help", "--format json", "--test-threads=0", "--skip", "--what"] {
            assert_eq!(parse(line), None, "{line}");
        }
    }
}
