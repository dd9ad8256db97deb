//! The verdict: is the application of a module safe right now? A pure function of what each node
//! says, or does not say. Console, command line, metrics and alarms all show its result.
//!
//! "Protected" is a promise, which the simulator checks: any one server may die now, nothing that
//! was acknowledged is lost, and the service goes on. Left to others: asking the nodes, and words.
//!
//! Source: docs/user/verdict.md

mod advice;
mod cause;
mod choice;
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
};
use crate::{status::NodeStatus, time::Instant};

/// A statement that is older counts as silence.
pub const STATEMENT_AGE_MAX: Duration = Duration::from_secs(20);

/// How safe an application is. The worst is the greatest.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum Protection {
    /// It runs, and goes on if any one server fails.
    Protected,
    /// It runs, and one failure may stop it.
    Unprotected,
    NotRunning,
    Unknown,
    /// Both nodes of a mirror run it, and their data part.
    RunsTwice,
}

impl Protection {
    pub const ALL: [Self; 5] =
        [Self::Protected, Self::Unprotected, Self::NotRunning, Self::Unknown, Self::RunsTwice];

    /// Its name for programs.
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

/// What one node says. A silent node has no statement.
#[derive(Debug, Clone, Copy)]
pub struct NodeStatement<'a> {
    pub status: &'a NodeStatus,
    /// When it said so, on its own clock.
    pub at: Instant,
    /// How long ago that is, at most.
    pub age: Duration,
}

/// Whether the application of one module is safe, and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Verdict {
    pub protection: Protection,
    pub cause: VerdictCause,
    /// The nodes on which the application runs.
    pub serving: Vec<String>,
    /// Who must act.
    pub responsible: Responsible,
    /// The decision about data that would lead on.
    pub choice: Option<DataChoice>,
    /// Weak points that do not change the protection.
    pub advice: Vec<VerdictAdvice>,
}

impl Verdict {
    /// Judges the module of this name. The order of the statements does not matter.
    pub fn of(module: &str, statements: &[NodeStatement<'_>]) -> Self {
        let mut current: Vec<_> =
            statements.iter().copied().filter(|said| said.age <= STATEMENT_AGE_MAX).collect();
        current.sort_by_key(|said| (said.age, said.status.node));
        // Light modules, and pairs of a larger cluster, may share a name: the worst one counts.
        let reports = current.iter().filter_map(|said| Report::of(module, *said));
        let groups: BTreeSet<_> =
            reports.map(|report| (report.members(), report.module.farm.is_some())).collect();
        let verdicts = groups.iter().map(|(names, is_farm)| {
            let members = Member::gather(module, names, &current);
            let verdict = match &members[..] {
                [one, other] if !is_farm => mirror::judge([one, other]),
                _ => farm::judge(&members),
            };
            Self { advice: advice::gather(&verdict, &members), ..verdict }
        });
        let worst = verdicts.max_by_key(|verdict| verdict.protection);
        worst.unwrap_or_else(|| Self::new(Protection::Unknown, VerdictCause::NobodyAnswers, &[]))
    }

    /// Whether choosing the server with the right data is a way on.
    pub fn needs_choice_of_data(&self) -> bool {
        self.choice.is_some()
    }

    fn new(protection: Protection, cause: VerdictCause, serving: &[&Member<'_>]) -> Self {
        let serving = serving.iter().map(|member| member.name()).collect();
        let responsible = cause.responsible();
        Self { protection, cause, serving, responsible, choice: None, advice: Vec::new() }
    }
}
