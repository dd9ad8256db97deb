//! The *preflight*: tries a package on its servers before anything is stopped or installed. Both
//! the settings and the set-up use it.
//!
//! Each node examines what is new in the package ([`node`]), and this file turns the reports into
//! findings. [`resources`] checks the folders and addresses that a change adds.

mod node;
pub(crate) mod resources;
mod syntax;
pub(crate) mod words;

use std::collections::BTreeMap;

use futures_util::future::join_all;
use havre_core::ids::ModuleId;
use havre_runtime::{
    api::client::{AdminClient, ClientError},
    packages::setup::SetupReport,
};

pub(super) use self::node::routes;
use self::node::{PreflightReport, WatchedTarget};
use crate::{page::parts::Tone, words::Language};

/// How many lines are quoted from a `confcheck` that fails without marking its errors.
const QUOTED_LINES_MAX: usize = 10;

/// Something that is wrong. [`Tone::Bad`] blocks the change.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct PreflightFinding {
    pub(crate) tone: Tone,
    pub(crate) subject: FindingSubject,
    pub(crate) text: String,
    /// The nodes that report it.
    pub(crate) nodes: Vec<String>,
}

/// What a finding is about, as far as a page needs that to offer a repair.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum FindingSubject {
    Other,
    /// A line that the module's `confcheck` has printed.
    Confcheck,
    ScriptLine {
        path: String,
        line: u32,
    },
    MissingFolder(String),
    /// The watched process has another name on the servers.
    ProcessName {
        written: String,
        actual: String,
    },
}

/// What is known about the application while it is examined.
#[derive(Clone, Copy)]
pub(crate) enum ApplicationRun<'a> {
    /// It may be stopped, or the change may start other processes.
    Unknown,
    /// It runs on these nodes, and will run the same processes after the change.
    On(&'a [String]),
    /// Its checkers come with Havre, so they need no examination.
    Shipped,
}

pub(crate) struct Preflight<'a> {
    pub(crate) language: Language,
    pub(crate) module: &'a str,
    pub(crate) id: ModuleId,
    pub(crate) zip: &'a [u8],
    /// Whether to run the package's script `confcheck`, as root.
    pub(crate) runs_confcheck: bool,
    pub(crate) application: ApplicationRun<'a>,
}

#[derive(Default)]
pub(crate) struct PreflightFindings(pub(crate) Vec<PreflightFinding>);

impl PreflightFindings {
    /// Adds a finding, or adds the node to an equal finding of another node.
    fn add(&mut self, node: &str, tone: Tone, subject: FindingSubject, text: String) {
        match self.0.iter_mut().find(|one| (one.tone, &one.text) == (tone, &text)) {
            Some(same) if same.nodes.iter().any(|known| known == node) => {}
            Some(same) => same.nodes.push(node.to_owned()),
            None => self.0.push(PreflightFinding { tone, subject, text, nodes: vec![node.into()] }),
        }
    }

    fn refuse(&mut self, node: &str, text: String) {
        self.add(node, Tone::Bad, FindingSubject::Other, text);
    }

    pub(crate) fn obstacles(&self) -> impl Iterator<Item = &PreflightFinding> {
        self.0.iter().filter(|one| one.tone == Tone::Bad)
    }

    /// Adds the lines that begin with `error:` or `warning:`.
    fn confcheck(&mut self, l: Language, node: &str, report: &SetupReport) {
        let marked = |mark| printed(report).filter_map(move |line| line.strip_prefix(mark));
        for (mark, tone) in [("error:", Tone::Bad), ("warning:", Tone::Warn)] {
            // Only the exit status decides whether the configuration is refused.
            let tone = if report.failure.is_some() { tone } else { Tone::Warn };
            for line in marked(mark) {
                self.add(node, tone, FindingSubject::Confcheck, line.trim().to_owned());
            }
        }
        if let Some(failure) = report.failure.as_ref().filter(|_| marked("error:").count() == 0) {
            let lines: Vec<_> = printed(report).filter(|line| !line.starts_with("same:")).collect();
            let last = lines[lines.len().saturating_sub(QUOTED_LINES_MAX)..].join("\n");
            self.refuse(node, format!("{}\n{last}", words::module_refuses(l, failure)));
        }
    }
}

impl PreflightFinding {
    pub(crate) fn sentence(&self) -> String {
        format!("{}: {}", self.nodes.join(", "), self.text)
    }
}

fn printed(report: &SetupReport) -> impl Iterator<Item = &str> {
    report.lines.iter().map(|line| line.strip_prefix("confcheck: ").unwrap_or(line))
}

fn same_values(report: &SetupReport) -> BTreeMap<&str, Vec<&str>> {
    let mut values = BTreeMap::<_, Vec<_>>::new();
    for line in printed(report).filter_map(|line| line.strip_prefix("same:")) {
        if let Some((what, value)) = line.split_once(" =").or_else(|| line.split_once('=')) {
            values.entry(what.trim()).or_default().push(value.trim());
        }
    }
    values
}

impl Preflight<'_> {
    pub(crate) async fn run(&self, nodes: &[(String, AdminClient)]) -> PreflightFindings {
        let answers = join_all(nodes.iter().map(|(_, client)| node::ask(client, self))).await;
        let (mut found, mut reports) = (PreflightFindings::default(), Vec::new());
        for ((node, _), answer) in nodes.iter().zip(answers) {
            match answer {
                Ok(report) => reports.push((node.as_str(), report)),
                // A node of an earlier release checks the package only when it is applied.
                Err(ClientError::UnknownRoute) => {}
                Err(error) => found.refuse(node, error.to_string()),
            }
        }
        self.judge(&reports, &mut found);
        found
    }

    fn judge(&self, reports: &[(&str, PreflightReport)], found: &mut PreflightFindings) {
        let l = self.language;
        for (node, report) in reports {
            for fault in &report.scripts {
                let path = fault.path.clone();
                let subject = FindingSubject::ScriptLine { path, line: fault.line };
                found.add(node, Tone::Bad, subject, fault.sentence(l));
            }
            for name in &report.missing_checkers {
                found.refuse(node, words::no_checker(l, name));
            }
            found.confcheck(l, node, &report.confcheck);
            for target in &report.absent {
                // Report a target only if it is absent on every node that is meant to run the
                // application.
                let is_absent = |(node, report): &(&str, PreflightReport)| {
                    matches!(self.application, ApplicationRun::On(on)
                        if !on.iter().any(|n| n == node))
                        || report.absent.iter().any(|other| other.name() == target.name())
                };
                if reports.iter().all(is_absent) {
                    self.absent(node, target, found);
                }
            }
        }
        self.differences(reports, found);
    }

    fn absent(&self, node: &str, target: &WatchedTarget, found: &mut PreflightFindings) {
        let (l, other) = (self.language, FindingSubject::Other);
        let must_run = match self.application {
            ApplicationRun::Shipped => return,
            ApplicationRun::On(nodes) if !nodes.iter().any(|one| one == node) => return,
            ApplicationRun::On(_) => true,
            ApplicationRun::Unknown => false,
        };
        match target {
            WatchedTarget::Process { name, actual: Some(actual), is_certain, .. } => {
                let tone = if must_run || *is_certain { Tone::Bad } else { Tone::Warn };
                let (written, text) = (name.clone(), words::other_process(l, name, actual));
                let subject = FindingSubject::ProcessName { written, actual: actual.clone() };
                found.add(node, tone, subject, text);
            }
            WatchedTarget::Process { name, .. } if must_run => {
                found.refuse(node, words::no_process(l, name));
            }
            WatchedTarget::Process { name, is_installed: false, .. } => {
                found.add(node, Tone::Warn, other, words::no_program(l, name));
            }
            WatchedTarget::Service { name } => found.refuse(node, words::no_service(l, name)),
            WatchedTarget::Port { name } if must_run => {
                found.refuse(node, words::closed_port(l, name));
            }
            WatchedTarget::Process { .. } | WatchedTarget::Port { .. } => {}
        }
    }

    /// Compares the lines `same: WHAT = VALUE` of the nodes, as applying the package would.
    fn differences(&self, reports: &[(&str, PreflightReport)], found: &mut PreflightFindings) {
        let mut first = BTreeMap::new();
        for (node, report) in reports {
            for (what, here) in same_values(&report.confcheck) {
                let here = here.join(", ");
                let (other, there) = first.entry(what).or_insert_with(|| (node, here.clone()));
                if *there != here {
                    found.refuse(node, words::not_same(self.language, what, here, there, other));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn sentences(application: ApplicationRun<'_>, reports: [PreflightReport; 2]) -> Vec<String> {
        let (language, id) = (Language::En, ModuleId(1));
        let preflight =
            Preflight { language, module: "db", id, zip: &[], runs_confcheck: true, application };
        let mut found = PreflightFindings::default();
        preflight.judge(&["a", "b"].into_iter().zip(reports).collect::<Vec<_>>(), &mut found);
        found.0.iter().map(|one| format!("{} {}", one.tone.class(), one.sentence())).collect()
    }

    #[test]
    fn a_confcheck_yields_only_its_errors_warnings_and_differences() {
        let report = |text: &str| {
            let lines = text.lines().map(|line| format!("confcheck: {line}")).collect();
            let confcheck = SetupReport { lines, failure: Some("confcheck failed".into()) };
            PreflightReport { confcheck, ..Default::default() }
        };
        let both = ["fine\nsame: v = 1\nerror: slow", "same: v = 2\nwarning: full\nerror: slow"];
        let found = sentences(ApplicationRun::Unknown, both.map(report));
        assert_eq!(found[..2], ["bad a, b: slow", "warn b: full"]);
        assert!(found.len() == 3 && found[2].contains("“2” here, but “1” on a"), "{found:?}");
        let unmarked = sentences(ApplicationRun::Unknown, ["no licence"; 2].map(report));
        assert_matches!(&unmarked[..], [one] if one.ends_with("\nno licence"));
    }

    #[test]
    fn a_process_is_missed_only_where_it_should_run() {
        let absent = || {
            let (name, actual) = ("db".to_owned(), None);
            let target =
                WatchedTarget::Process { name, actual, is_certain: false, is_installed: true };
            PreflightReport { absent: vec![target], ..Default::default() }
        };
        let (on_a, runs) = (["a".to_owned()], PreflightReport::default);
        assert_eq!(sentences(ApplicationRun::On(&on_a), [runs(), absent()]), [""; 0]);
        assert_eq!(sentences(ApplicationRun::Unknown, [absent(), absent()]), [""; 0]);
        let found = sentences(ApplicationRun::On(&on_a), [absent(), absent()]);
        assert_matches!(&found[..], [one] if one.starts_with("bad a: No process"));
    }
}
