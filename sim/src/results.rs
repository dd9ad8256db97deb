//! Publishes test results for a CI server, as a JUnit file and as annotations for GitHub Actions.
//!
//! A command describes each thing that it ran as a [`TestCase`]. Publishing does not replace the
//! command's own output or exit code.

mod github;
mod junit;
mod runs;

use std::{
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    time::Duration,
};

pub use runs::{CaseSubject, RunResultArguments, RunResults, shell_word};

/// To decide whether an existing file is a JUnit report, this many bytes of it are read.
const HEAD_BYTES: u64 = 1024;

/// The result of one test, such as a scenario file, a seed or a fault.
#[derive(Clone, Debug)]
pub struct TestCase {
    /// The name of the suite. Cases of the same suite are shown together.
    pub suite: String,
    pub name: String,
    /// The file that the case refers to, with its path as the user gave it.
    pub file: Option<String>,
    /// The relevant line of that file, counted from 1.
    pub line: Option<u32>,
    pub took: Duration,
    pub outcome: TestOutcome,
    /// The detailed output. If it is too long, only its end is kept.
    pub output: String,
}

/// The outcome of a test case. The first line of each text serves as its summary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TestOutcome {
    Passed,
    /// The case was not run, or did not test what it claims to test.
    Skipped(String),
    /// A property was violated.
    Failed(String),
    /// The test itself could not be performed.
    Broken(String),
}

// This is not a doc comment, because clap would show it as the description of the command.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ResultArguments {
    /// Write the results to this file as JUnit XML.
    #[arg(long, value_name = "FILE")]
    pub junit: Option<PathBuf>,
    /// Print annotations for GitHub Actions. This is the default if GITHUB_ACTIONS is `true`.
    #[arg(long)]
    pub github: bool,
}

impl ResultArguments {
    /// Checks, before a run, that its results can be written.
    ///
    /// Writes a placeholder report, which says that the run did not finish.
    /// [`publish`](Self::publish) replaces the placeholder later. If the run is killed, the
    /// previous run's passing report is therefore not left in place.
    ///
    /// # Errors
    /// Fails if the file cannot be written. Also fails if the file exists and is not a JUnit
    /// report. Such a file is left unchanged.
    pub fn prepare(&self) -> io::Result<()> {
        let Some(path) = &self.junit else { return Ok(()) };
        reserve(path).map_err(|error| unwritable(path, &error))
    }

    /// Prints the annotations and writes the JUnit file.
    ///
    /// # Errors
    /// Fails if the annotations or the file cannot be written. Both are attempted in any case.
    pub fn publish(&self, cases: &[TestCase]) -> io::Result<()> {
        let printed = if self.annotates() {
            io::stdout().write_all(github::annotations(cases).as_bytes())
        } else {
            Ok(())
        };
        if let Some(path) = &self.junit {
            fs::write(path, junit::document(cases)?).map_err(|error| unwritable(path, &error))?;
        }
        printed
    }

    fn annotates(&self) -> bool {
        self.github || github::is_in_workflow()
    }
}

fn reserve(path: &Path) -> io::Result<()> {
    match fs::metadata(path) {
        // Protect other files. If the user forgets the report's name and types `--junit *.toml`,
        // the first scenario must not be overwritten.
        Ok(found) if found.is_file() && found.len() > 0 && !is_report(path)? => {
            return Err(io::Error::other("it exists and is not a JUnit report"));
        }
        // Write no placeholder to a pipe or a terminal, because the reader would receive two
        // documents.
        Ok(found) if !found.is_file() && !found.is_dir() => return Ok(()),
        Ok(_) => {}
        Err(_) => path.parent().map_or(Ok(()), fs::create_dir_all)?,
    }
    let unfinished = TestCase {
        suite: "havre".to_owned(),
        name: "the run".to_owned(),
        file: None,
        line: None,
        took: Duration::ZERO,
        outcome: TestOutcome::Broken("the run did not end; see what it printed".to_owned()),
        output: String::new(),
    };
    fs::write(path, junit::document(&[unfinished])?)
}

fn is_report(path: &Path) -> io::Result<bool> {
    let mut head = Vec::new();
    File::open(path)?.take(HEAD_BYTES).read_to_end(&mut head)?;
    Ok(String::from_utf8_lossy(&head).contains("<testsuite"))
}

fn unwritable(path: &Path, error: &io::Error) -> io::Error {
    let text = format!("--junit {}: {error}; name a file that may be written", path.display());
    io::Error::new(error.kind(), text)
}
