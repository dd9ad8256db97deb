//! Collects the results of scenarios and seeds, from the simulator or the laboratory, and writes an
//! HTML page for each failed run.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use super::{ResultArguments, TestCase, TestOutcome};
use crate::{
    failure::FailedRun,
    oracle::Violation,
    scenario::{self, Scenario},
};

/// A page's file name uses at most this many characters of the scenario's name. File systems allow
/// only 255 bytes per name.
const STEM_MAX: usize = 55;

// This is not a doc comment, because clap would show it as the description of the command.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct RunResultArguments {
    #[command(flatten)]
    pub results: ResultArguments,
    /// Write one HTML page for each failing run into this directory.
    #[arg(long, value_name = "DIR")]
    pub html: Option<PathBuf>,
}

/// The thing that a test case tested.
#[derive(Clone, Copy, Debug)]
pub enum CaseSubject<'a> {
    /// The path of a scenario file.
    File(&'a str),
    /// A description of plans generated from seeds.
    Seeds(&'a str),
}

impl<'a> CaseSubject<'a> {
    const fn name(self) -> &'a str {
        let (Self::File(name) | Self::Seeds(name)) = self;
        name
    }

    const fn file(self) -> Option<&'a str> {
        if let Self::File(file) = self { Some(file) } else { None }
    }
}

/// The results of one command.
#[derive(Debug)]
pub struct RunResults<'a> {
    arguments: &'a RunResultArguments,
    /// The name of what performs the runs: `direct`, `turmoil` or `lab`.
    performer: &'static str,
    cases: Vec<TestCase>,
    /// The names of the pages written so far. They are in lower case, because some file systems
    /// ignore case.
    pages: BTreeSet<String>,
    /// The first error that occurred while a page was written. It is reported only at the end, so
    /// that the other runs continue.
    unwritten: Option<io::Error>,
}

impl<'a> RunResults<'a> {
    /// Checks that all result files can be written, and starts collecting results.
    ///
    /// # Errors
    /// Fails if a file cannot be written. The message names the option, the path and the remedy.
    pub fn begin(arguments: &'a RunResultArguments, performer: &'static str) -> io::Result<Self> {
        arguments.results.prepare()?;
        if let Some(folder) = &arguments.html {
            let probe = folder.join(format!(".havre-{}", std::process::id()));
            fs::create_dir_all(folder)
                .and_then(|()| fs::File::create(&probe).map(drop))
                .and_then(|()| fs::remove_file(&probe))
                .map_err(|error| unwritable(folder, &error))?;
        }
        Ok(Self {
            arguments,
            performer,
            cases: Vec::new(),
            pages: BTreeSet::new(),
            unwritten: None,
        })
    }

    /// Returns whether any result output was requested. If not, the caller does not need to record
    /// the timeline of a failed run.
    pub fn are_wanted(&self) -> bool {
        let RunResultArguments { results, html } = self.arguments;
        html.is_some() || results.junit.is_some() || results.annotates()
    }

    /// Reads a scenario file.
    ///
    /// # Errors
    /// Fails if the file is unreadable or invalid. The error is also recorded as a broken test
    /// case, at the line of the mistake.
    pub fn read(&mut self, path: &Path) -> anyhow::Result<Scenario> {
        let name = path.display().to_string();
        scenario::load(path).inspect_err(|error| {
            let line = error.downcast_ref().map(scenario::ScenarioError::line);
            let outcome = TestOutcome::Broken(format!("{error:#}"));
            self.cases.push(self.case(CaseSubject::File(&name), line, Duration::ZERO, outcome));
        })
    }

    /// Records a case that has no page. The reason of a skipped case may begin with a line number,
    /// such as `line 7:`. The case then refers to that line.
    pub fn add(&mut self, subject: CaseSubject<'_>, took: Duration, outcome: TestOutcome) {
        let line = if let TestOutcome::Skipped(why) = &outcome { leading_line(why) } else { None };
        self.cases.push(self.case(subject, line, took, outcome));
    }

    /// Records a violation. Returns the path of its page, if a page was written.
    pub fn add_failure(
        &mut self,
        subject: CaseSubject<'_>,
        took: Duration,
        run: &FailedRun<'_>,
    ) -> Option<PathBuf> {
        let page = self.write_page(subject, run);
        let Violation { property, text, .. } = run.violation;
        let mut lines = vec![
            format!("{property}: {text}"),
            format!("Promise: {}", property.promise()),
            format!("Repeat it: {}", run.repeat),
        ];
        lines.extend(page.as_ref().map(|page| format!("Page: {}", page.display())));
        let case = self.case(subject, run.line(), took, TestOutcome::Failed(lines.join("\n")));
        self.cases.push(TestCase { output: run.excerpt(), ..case });
        page
    }

    /// Publishes all cases.
    ///
    /// # Errors
    /// Fails if the report or a page could not be written.
    pub fn finish(self) -> io::Result<()> {
        // A report without cases would look like a success, so keep the placeholder report, which
        // says that the run did not end.
        if !self.cases.is_empty() {
            self.arguments.results.publish(&self.cases)?;
        }
        self.unwritten.map_or(Ok(()), Err)
    }

    fn case(
        &self,
        subject: CaseSubject<'_>,
        line: Option<usize>,
        took: Duration,
        outcome: TestOutcome,
    ) -> TestCase {
        TestCase {
            suite: format!("havre.{}", self.performer),
            name: subject.name().to_owned(),
            file: subject.file().map(str::to_owned),
            line: line.and_then(|line| u32::try_from(line).ok()),
            took,
            outcome,
            output: String::new(),
        }
    }

    fn write_page(&mut self, subject: CaseSubject<'_>, run: &FailedRun<'_>) -> Option<PathBuf> {
        let folder = self.arguments.html.as_ref()?;
        let stem = Path::new(subject.name()).file_stem().unwrap_or_default().to_string_lossy();
        let plain = |c: char| if c.is_alphanumeric() { c } else { '-' };
        let stem: String = stem.chars().take(STEM_MAX).map(plain).collect();
        let first = format!("{}-{stem}", self.performer);
        let others = (2..usize::MAX).map(|number| format!("{first}-{number}"));
        let mut names = std::iter::once(first.clone()).chain(others);
        let path =
            folder.join(names.find(|name| self.pages.insert(name.to_lowercase()))? + ".html");
        match fs::write(&path, run.page(subject.file())) {
            Ok(()) => Some(path),
            Err(error) => {
                self.unwritten.get_or_insert(unwritable(&path, &error));
                None
            }
        }
    }
}

/// Quotes a path, if necessary, so that a shell reads it as one argument.
pub fn shell_word(text: &str) -> String {
    if text.chars().all(|c| c.is_alphanumeric() || "/._-".contains(c)) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

fn leading_line(text: &str) -> Option<usize> {
    text.strip_prefix("line ")?.split_once(':')?.0.parse().ok()
}

fn unwritable(path: &Path, error: &io::Error) -> io::Error {
    let text = format!("--html {}: {error}; name a folder that may be written", path.display());
    io::Error::new(error.kind(), text)
}
