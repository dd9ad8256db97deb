//! Reports the state of real machines to the conditions of a scenario, and evaluates waiting steps.

use std::time::Duration;

use havre_core::{members::BucketSet, status::ModuleStatus};
use havre_sim::{
    conditions::{CheckResult, ScenarioMachines},
    expect::Condition,
    net::HostId,
    oracle::{Violation, ViolationSubject},
    plan::ClusterSetup,
};

use super::{ScenarioRun, judging};

/// The service counts as interrupted only if the client gets no acknowledgement for at least this
/// long.
const ACK_SILENCE_MIN: Duration = Duration::from_secs(2);

impl ScenarioMachines for ScenarioRun<'_> {
    fn setup(&self) -> &ClusterSetup {
        &self.plan.setup
    }

    fn status(&self, node: HostId) -> Option<ModuleStatus> {
        self.stage.status(node)
    }

    fn runs(&self, node: HostId) -> bool {
        self.stage.is_live(node) && self.observer.application(node)
    }

    fn holds_address(&self, node: HostId) -> bool {
        self.observer.holds_address(node)
    }

    fn acknowledges(&self, _node: HostId) -> bool {
        !self.load.is_on() || self.load.silence() <= self.load.every() * 20 + ACK_SILENCE_MIN
    }

    fn has_identical_copies(&self) -> bool {
        judging::copies_differ(&self.stage).is_none()
    }

    fn holds_on(&self, node: HostId, condition: Condition) -> bool {
        match condition {
            Condition::Refused(_) => self.refused.get(&node) == Some(&true),
            Condition::WriteRefused(_) => self.wrote.get(&node) == Some(&false),
            // Assume that some node is allowed to serve. Only a node's durable module record could
            // confirm that, and the laboratory does not read those records.
            Condition::ServesIfItMay(_) => self.holds(Condition::PrimaryServes),
            Condition::Connected(_) => self.is_connected(node),
            Condition::NeverStopped(_) => self.runs(node) && self.app_starts.get(&node) == Some(&1),
            _ => unreachable!("a plan with several modules is not run"),
        }
    }

    fn buckets(&self, node: HostId) -> BucketSet {
        self.farm.as_ref().map_or(BucketSet::EMPTY, |farm| farm.taken(node))
    }
}

impl ScenarioRun<'_> {
    /// Evaluates the conditions of all waiting steps.
    pub(super) fn check_all(&mut self) {
        for (index, since) in std::mem::take(&mut self.waiting) {
            let step = &self.plan.steps[index];
            match self.check(&step.action, self.now().since(since)) {
                CheckResult::Open => self.waiting.push((index, since)),
                CheckResult::Met => self.prepare_step(index + 1),
                CheckResult::Failed(property, text) => {
                    let line = step.line.map_or_else(String::new, |line| format!("line {line}: "));
                    let text = format!("{line}{text}: {}", self.cluster_status());
                    let subject = Some(ViolationSubject::Step(index));
                    self.oracle.report(Violation { at: self.now(), property, text, subject });
                    self.prepare_step(index + 1);
                }
            }
        }
    }

    /// Describes the state of every node, for use in messages.
    fn cluster_status(&self) -> String {
        let describe = |host: HostId| {
            let facts = format!(
                "{}{}{}",
                if self.runs(host) { ", runs" } else { "" },
                if self.observer.holds_address(host) { ", holds the address" } else { "" },
                match self.buckets(host).len() {
                    0 => String::new(),
                    buckets => format!(", takes {buckets} buckets"),
                }
            );
            match self.stage.status(host) {
                None if !self.stage.is_live(host) => format!("{host} is off or frozen"),
                None => format!("{host} does not answer{facts}"),
                Some(module) => {
                    let wait = module.wait.map_or_else(String::new, |wait| format!(" ({wait})"));
                    format!("{host} {} {}{wait}{facts}", module.state, module.phase)
                }
            }
        };
        self.stage.nodes().iter().copied().map(describe).collect::<Vec<_>>().join("; ")
    }
}
