//! The results of `havre lab try`, in four forms: a row that is printed when each fault finishes,
//! a summary in Markdown, an HTML page, and test cases for a CI server.

use std::{
    fs, io,
    os::unix::fs::{MetadataExt, chown},
    path::Path,
    time::Duration,
};

use havre_runtime::{outln, packages::archive::CONFIGURATION, terminal};
use havre_sim::results::{TestCase, TestOutcome};
use maud::html;

use super::{faults::StandardFault, fitting::FittedModule};

const HEAD: &str = "| application | tested version | gap: power cut | kill | hang | swap | \
    lost writes | result |\n|---|---|--:|--:|--:|--:|--:|---|\n";
const GAPS: [StandardFault; 4] =
    [StandardFault::PowerCut, StandardFault::Kill, StandardFault::Hang, StandardFault::Swap];
const COLUMNS: [&str; 5] = ["fault", "gap", "served", "lost", "result"];
const NOTHING: &str = "-";

#[derive(Debug)]
pub(super) struct TriedStep {
    pub(super) name: String,
    pub(super) fault: StandardFault,
    pub(super) outcome: TestOutcome,
    pub(super) took: Duration,
    /// The longest time between two successful calls.
    pub(super) gap: Option<Duration>,
    pub(super) served: usize,
    /// The number of lost writes, among all writes that were acknowledged since the start. `None`
    /// if the data was not read back.
    pub(super) lost: Option<usize>,
    pub(super) remarks: Vec<String>,
}

impl TriedStep {
    pub(super) fn unplayed(name: &str, outcome: TestOutcome) -> Self {
        let (name, fault, took) = (name.to_owned(), StandardFault::None, Duration::ZERO);
        Self { name, fault, outcome, took, gap: None, served: 0, lost: None, remarks: Vec::new() }
    }

    /// Fails a step that has passed, if its gap is too long.
    pub(super) fn limited_to(mut self, max_gap: Option<Duration>) -> Self {
        if let Some(limit) = max_gap.filter(|limit| self.gap > Some(*limit))
            && self.outcome == TestOutcome::Passed
        {
            self.outcome = TestOutcome::Failed(format!("the gap exceeds --max-gap {limit:?}"));
        }
        self
    }

    const fn has_failed(&self) -> bool {
        matches!(self.outcome, TestOutcome::Failed(_) | TestOutcome::Broken(_))
    }

    fn row(&self) -> String {
        let [name, gap, served, lost, result] = self.cells();
        row([&name, &gap, &served, &lost, &terminal::lines(&result).replace('\n', "\n      ")])
    }

    fn cells(&self) -> [String; 5] {
        let result = match &self.outcome {
            TestOutcome::Passed => [&["pass".to_owned()], &self.remarks[..]].concat().join("; "),
            TestOutcome::Skipped(why) => format!("skipped: {why}"),
            TestOutcome::Failed(why) | TestOutcome::Broken(why) => format!("FAILED\n{why}"),
        };
        let number = |n: Option<usize>| n.map_or(NOTHING.to_owned(), |n| n.to_string());
        let served = number((!self.took.is_zero()).then_some(self.served));
        [self.name.clone(), seconds(self.gap), served, number(self.lost), result]
    }
}

fn row([name, gap, served, lost, result]: [&str; 5]) -> String {
    format!("  {name:<21}{gap:>8}{served:>8}{lost:>6}  {result}")
}

fn seconds(time: Option<Duration>) -> String {
    time.map_or(NOTHING.to_owned(), |time| format!("{:.1} s", time.as_secs_f64()))
}

#[derive(Debug)]
pub(super) struct TriedCase {
    name: String,
    application: String,
    /// The file that a CI server shows as the location of the test.
    file: String,
    pub(super) version: Option<String>,
    steps: Vec<TriedStep>,
    /// The last lines of the nodes' logs.
    pub(super) log: String,
}

impl TriedCase {
    /// Begins a case and prints the header of its table.
    pub(super) fn begin(module: &FittedModule) -> Self {
        let name = module.case.name.clone();
        let application = module.case.application.clone().unwrap_or_else(|| name.clone());
        let timeout = seconds(Some(module.timeout));
        outln!("{name}: two nodes and a witness, heartbeat time-out {timeout}");
        outln!("{}", row(COLUMNS));
        let path = &module.path;
        let file = if path.is_dir() { path.join(CONFIGURATION) } else { path.clone() };
        let file = file.display().to_string();
        Self { name, application, file, version: None, steps: Vec::new(), log: String::new() }
    }

    /// Adds a step and prints its row.
    pub(super) fn add(&mut self, step: TriedStep) {
        outln!("{}", step.row());
        self.steps.push(step);
    }

    pub(super) fn has_failed(&self) -> bool {
        self.steps.iter().any(TriedStep::has_failed)
    }

    /// Returns the step that decides the outcome: the first failed step, or else the first
    /// scenario without effect, or else the step `start`.
    fn deciding(&self) -> &TriedStep {
        let is_idle = |step: &&TriedStep| {
            matches!(step.outcome, TestOutcome::Skipped(_)) && !step.took.is_zero()
        };
        let failed = self.steps.iter().find(|step| step.has_failed());
        failed.or_else(|| self.steps.iter().find(is_idle)).unwrap_or(&self.steps[0])
    }

    pub(super) fn outcome(&self) -> &TestOutcome {
        &self.deciding().outcome
    }

    pub(super) fn results(&self) -> impl Iterator<Item = TestCase> {
        self.steps.iter().map(|step| TestCase {
            suite: self.name.clone(),
            name: step.name.clone(),
            file: Some(self.file.clone()),
            line: None,
            took: step.took,
            outcome: step.outcome.clone(),
            output: match step.gap {
                _ if step.has_failed() => self.log.clone(),
                Some(_) => format!("gap {}, {} calls served", seconds(step.gap), step.served),
                None => String::new(),
            },
        })
    }

    fn summary(&self) -> String {
        let version = self.version.clone().unwrap_or(NOTHING.to_owned());
        let mut cells = vec![self.application.clone(), version];
        cells.extend(GAPS.map(|fault| {
            seconds(self.steps.iter().filter(|s| s.fault == fault).filter_map(|s| s.gap).max())
        }));
        let read = self.steps.iter().filter(|step| step.lost.is_some());
        let served: usize = read.clone().map(|step| step.served).sum();
        let lost = read.filter_map(|step| step.lost).max();
        cells.push(lost.map_or(NOTHING.to_owned(), |lost| format!("{lost} of {served}")));
        cells.push(match self.outcome() {
            TestOutcome::Passed => "pass".to_owned(),
            TestOutcome::Skipped(why) => format!("not tried: {why}"),
            _ => format!("FAILED: {}", self.deciding().name),
        });
        let cell = |text: &String| terminal::line(text).replace('|', "\\|").replace('<', "\\<");
        format!("| {} |\n", cells.iter().map(cell).collect::<Vec<_>>().join(" | "))
    }
}

pub(super) fn summary(cases: &[TriedCase]) -> String {
    HEAD.to_owned() + &cases.iter().map(TriedCase::summary).collect::<String>()
}

pub(super) fn page(cases: &[TriedCase]) -> String {
    let content = html! {
        h1 { "Results of havre lab try" }
        @if cases.is_empty() { p { "The run has not finished." } }
        @for case in cases {
            h2 { (case.application) @if let Some(version) = &case.version { " " (version) } }
            table {
                tr { @for column in COLUMNS { th { (column) } } }
                @for step in &case.steps {
                    tr.blocked[step.has_failed()] { @for cell in step.cells() { td { (cell) } } }
                }
            }
            @if case.has_failed() { details { summary { "The nodes' logs" } pre { (case.log) } } }
        }
    };
    havre_sim::failure::standalone("Results of havre lab try", &content).into_string()
}

/// Replaces the summary table in a file, or appends the table if the file has none.
pub(super) fn put(file: &Path, summary: &str) -> io::Result<()> {
    let file = file.canonicalize()?;
    if !file.is_file() {
        return fs::write(file, summary);
    }
    // Write a temporary file first, so that a full disk cannot destroy the existing text of the
    // file.
    let new = file.with_added_extension("new");
    fs::write(&new, with_summary(&fs::read_to_string(&file)?, summary))?;
    let old = fs::metadata(&file)?;
    fs::set_permissions(&new, old.permissions())?;
    // Keep the file's owner, because this command runs as root.
    chown(&new, Some(old.uid()), Some(old.gid()))?;
    fs::File::open(&new)?.sync_all()?;
    fs::rename(new, file)
}

fn with_summary(page: &str, summary: &str) -> String {
    let Some(start) = HEAD.lines().next().and_then(|head| page.find(head)) else {
        return format!("{page}{}{summary}", if page.is_empty() { "" } else { "\n" });
    };
    let rest = page[start..].split_inclusive('\n').skip_while(|line| line.starts_with('|'));
    format!("{}{summary}{}", &page[..start], rest.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_replaces_only_the_previous_summary() {
        let page = |row| format!("| a |\n\n{HEAD}{row}\ntext\n| b |\n");
        let new = format!("{HEAD}| new |\n");
        assert_eq!(with_summary(&page("| old |\n| older |\n"), &new), page("| new |\n"));
        assert_eq!(with_summary("text\n", &new), format!("text\n\n{new}"));
    }
}
