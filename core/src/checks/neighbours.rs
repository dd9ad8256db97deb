//! The dependency of a module on other modules of the same node (`<module>` without `<to>`).
//!
//! If a mirror depends on another mirror, its application runs where the other application runs.
//! On the other node, the dependent mirror is secondary. The dependency therefore holds back only
//! its application there.

use super::{Checks, ChecksOutput, checker::Checker, failover::ModuleActivity};
use crate::{
    machine::Out,
    probe::{Finding, Probe},
    status::WaitReason,
    time::Instant,
};

/// What a monitored module does on this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NeighbourRole {
    Serves,
    /// The module is secondary. Only mirrors are told of this role.
    Follows(TakeoverChance),
    /// The module is becoming primary. A mirror that has followed it stays ready to start.
    Starts,
    None,
}

/// Whether a secondary could take its application over.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub enum TakeoverChance {
    None,
    /// Its last start has failed, and only another try can tell whether the cause is gone.
    Doubtful,
    Good,
}

fn neighbour_of(checker: &Checker) -> Option<&str> {
    match &checker.settings().probe {
        Probe::Module { name, addr, .. } if addr.is_empty() => Some(name),
        _ => None,
    }
}

impl Checks {
    pub(super) fn neighbour(
        &mut self,
        now: Instant,
        module: &str,
        role: NeighbourRole,
        starts: u64,
        out: &mut Out<ChecksOutput>,
    ) {
        match role {
            NeighbourRole::Serves => drop(self.following.remove(module)),
            NeighbourRole::Follows(chance) => {
                self.following.insert(module.to_owned(), chance);
            }
            NeighbourRole::Starts | NeighbourRole::None => {}
        }
        let is_standby = self.following.contains_key(module) && !self.classes.prim;
        let ready = role == NeighbourRole::Serves || role != NeighbourRole::None && is_standby;
        // The count 0 keeps the neighbour's takeover from counting as a restart.
        let finding = Finding::Module { ready, starts: if is_standby { 0 } else { starts } };
        for index in 0..self.checkers.len() {
            if neighbour_of(&self.checkers[index]) == Some(module) {
                let mut outputs = Out::new();
                self.checkers[index].found(now, &finding, &mut outputs);
                self.apply_checker_output(now, index, outputs, out);
            }
        }
    }

    /// Returns the names of the modules on this node that a checker monitors.
    pub fn neighbours(&self) -> impl Iterator<Item = &str> {
        self.checkers.iter().filter_map(neighbour_of)
    }

    /// Returns the names of the modules on this node that a running checker monitors.
    pub fn dependencies(&self) -> impl Iterator<Item = &str> {
        self.checkers.iter().filter(|it| it.runs()).filter_map(neighbour_of)
    }

    /// Returns the resources of the dependencies to which this module reacts at once. A running
    /// module still outwaits a short stop of its dependency, but not a move to the other node.
    /// Without `maxloop_retry`, `handle_time` always applies.
    pub(super) fn settled_dependencies(&self) -> Vec<String> {
        let is_settled = |name| {
            self.settings.restart_limit.retry.is_some()
                && (self.posture == ModuleActivity::Waiting
                    || self.classes.prim && self.following.contains_key::<str>(name))
        };
        let settled = self.checkers.iter().filter(|it| neighbour_of(it).is_some_and(is_settled));
        settled.map(|it| it.settings().resource.to_string()).collect()
    }

    pub fn chance_of_dependencies(&self) -> TakeoverChance {
        let chances = self.dependencies().filter_map(|name| self.following.get(name).copied());
        chances.min().unwrap_or(TakeoverChance::Good)
    }

    /// Returns why the application must not start, if a module that it needs serves elsewhere.
    pub fn dependency(&self) -> Option<WaitReason> {
        let is_elsewhere = |it: &&Checker| {
            it.runs() && neighbour_of(it).is_some_and(|name| self.following.contains_key(name))
        };
        let absent = self.checkers.iter().filter(is_elsewhere);
        let resources = Vec::from_iter(absent.map(|it| it.settings().resource.to_string()));
        let rule = || "module_failure".to_owned();
        (!resources.is_empty()).then(|| WaitReason::Rule { rule: rule(), resources })
    }
}
