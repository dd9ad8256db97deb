//! The *verdict* on a module, which says whether its application would survive a failure right now.
//! The verdict is computed by a pure function. It depends only on which nodes respond and on the
//! status that they report. The console, the command line, the metrics and the alarms all show the
//! same verdict.
//!
//! "Protected" is a promise: if any one server fails now, no acknowledged write is lost and the
//! service continues. The simulator checks that promise.
//!
//! The callers of this code query the nodes, and turn the verdict into text.
//!
//! Source: docs/user/verdict.md

mod advice;
mod cause;
mod choice;
mod dependencies;
mod evidence;
mod farm;
mod mirror;

use std::{collections::BTreeSet, time::Duration};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use self::evidence::{Member, Report};
pub use self::{
    advice::VerdictAdvice,
    cause::{Responsible, VerdictCause},
    choice::DataChoice,
    dependencies::needed_modules,
};
use crate::{
    status::{Impediment, NodeStatus},
    time::Instant,
};

/// If the status that a node reported is older than this, the node counts as not responding.
pub const STATEMENT_AGE_MAX: Duration = Duration::from_secs(20);

/// How well an application is protected. Worse values compare as greater.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Protection {
    /// The application is running, and will continue if any one server fails.
    Protected,
    /// The application is running, but a single failure may stop it.
    Unprotected,
    NotRunning,
    Unknown,
    /// Split brain: both nodes of a mirror run the application, and their copies are diverging.
    RunsTwice,
}

impl Protection {
    pub const ALL: [Self; 5] =
        [Self::Protected, Self::Unprotected, Self::NotRunning, Self::Unknown, Self::RunsTwice];

    /// Returns the name of the value in machine-readable output.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Protected => "protected",
            Self::Unprotected => "unprotected",
            Self::NotRunning => "not_running",
            Self::Unknown => "unknown",
            Self::RunsTwice => "runs_twice",
        }
    }
}

/// The status that one node reported, with its age. A node that does not respond has no statement.
#[derive(Debug, Clone, Copy)]
pub struct NodeStatement<'a> {
    pub status: &'a NodeStatus,
    /// The time of the report, on the reporting node's clock.
    pub at: Instant,
    /// An upper bound on the age of the report.
    pub age: Duration,
}

/// Whether the application of one module is protected, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Verdict {
    pub protection: Protection,
    pub cause: VerdictCause,
    /// The nodes on which the application runs.
    pub serving: Vec<String>,
    /// The party that must act.
    pub responsible: Responsible,
    /// Set if the module could continue after an administrator has chosen which copy of the data to
    /// use.
    pub choice: Option<DataChoice>,
    /// The needed module whose verdict has the remedy, if the cause lies there.
    #[serde(default)]
    pub dependency: Option<String>,
    /// Weaknesses that do not affect `protection`.
    pub advice: Vec<VerdictAdvice>,
}

impl Verdict {
    /// Computes the verdict for the module with this name. The order of the statements does not
    /// matter.
    pub fn of(module: &str, statements: &[NodeStatement<'_>]) -> Self {
        let mut current: Vec<_> = statements
            .iter()
            .copied()
            .filter(|statement| statement.age <= STATEMENT_AGE_MAX)
            .collect();
        current.sort_by_key(|statement| (statement.age, statement.status.node));
        dependencies::limit(Self::without_dependencies(module, &current), module, &current)
    }

    fn without_dependencies(module: &str, current: &[NodeStatement<'_>]) -> Self {
        // Several modules may have the same name, for example light modules or the mirrors of
        // different pairs of nodes. The worst of their verdicts is returned. A light module is
        // installed on every node, so it counts only where an administrator has started it.
        let reports = current.iter().filter_map(|statement| Report::of(module, *statement));
        let groups: BTreeSet<_> =
            reports.map(|report| (report.members(), report.module.farm.is_some())).collect();
        let gathered =
            |(names, is_farm): (_, bool)| (Member::gather(module, &names, current), is_farm);
        let groups = Vec::from_iter(groups.into_iter().map(gathered));
        let verdicts = groups.iter().map(|(members, is_farm)| {
            let verdict = match &members[..] {
                [one, other] if !is_farm => mirror::judge([one, other]),
                _ => farm::judge(members),
            };
            let is_superseded =
                !is_farm && groups.iter().any(|(it, _)| mirror::supersedes(it, members));
            let counts =
                !is_superseded && (members.len() > 1 || verdict.cause != VerdictCause::AllStopped);
            (counts, Self { advice: advice::gather(&verdict, members), ..verdict })
        });
        let worst = verdicts.max_by_key(|(counts, verdict)| (*counts, verdict.protection));
        let worst = worst.map(|(_, verdict)| verdict);
        worst.unwrap_or_else(|| Self::new(Protection::Unknown, VerdictCause::NobodyAnswers, &[]))
    }

    /// Takes a node into account that does not respond, with its last status if that is known. The
    /// other nodes know nothing of a light module on that node, so it may be running there.
    pub fn note_silent(
        &mut self,
        module: &str,
        statements: &[NodeStatement<'_>],
        (node, last): (&str, Option<&NodeStatus>),
    ) {
        let mut reports = statements.iter().filter_map(|it| Report::of(module, *it));
        let may_run = |last: &NodeStatus| {
            last.modules.iter().any(|it| it.name == module && !it.stays_stopped())
        };
        if self.cause == VerdictCause::AllStopped
            && reports.any(|report| report.members().len() == 1)
            && last.is_none_or(may_run)
        {
            self.cause = VerdictCause::Silent { node: node.to_owned() };
            self.responsible = self.cause.responsible();
        }
    }

    /// Returns whether the module could continue if an administrator chose the server with the
    /// correct data.
    pub fn needs_choice_of_data(&self) -> bool {
        self.choice.is_some()
    }

    /// Returns whether a switchover is safe and worth trying. After a failed start on the
    /// secondary, only a switchover can make the module protected again.
    pub fn allows_drill(&self) -> bool {
        let is_unproven = matches!(
            &self.cause,
            VerdictCause::StartFailed { node, .. }
            | VerdictCause::Impeded { node, impediment: Impediment::TakeoverFailed { .. } }
                if !self.serving.contains(node)
        );
        self.protection == Protection::Protected
            || self.protection == Protection::Unprotected && is_unproven
    }

    fn new(protection: Protection, cause: VerdictCause, serving: &[&Member<'_>]) -> Self {
        let serving = serving.iter().map(|member| member.name()).collect();
        let responsible = cause.responsible();
        Self {
            protection,
            cause,
            serving,
            responsible,
            choice: None,
            dependency: None,
            advice: Vec::new(),
        }
    }
}
