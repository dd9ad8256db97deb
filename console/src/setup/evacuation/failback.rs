//! Undoes an evacuation that has failed, so that no application depends on an unproved node.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use havre_core::{
    effect::ModuleCommand,
    status::{ModuleStatus, NodeStatus, Phase, State},
};

use super::{EvacuationPlan, NodeEvacuation, has_reached, log_advice};
use crate::cluster_status::groups::{dependencies, leaders, with_needed_mirrors};

/// After a longer resync, the checkers and the restart limit bring a failing application back.
const RESYNC_SECONDS: u64 = 60;

/// Returns the modules `names`, each after the modules that it needs.
pub(super) fn with_dependencies<'a>(node: &'a NodeStatus, names: &[&'a str]) -> Vec<&'a str> {
    let all = names.iter().flat_map(|it| dependencies(node, it).into_iter().rev().chain([*it]));
    let mut listed = BTreeSet::new();
    all.filter(|name| listed.insert(*name)).collect()
}

impl NodeEvacuation {
    /// Starts the modules that an interrupted [`Self::run`] has stopped, and describes that.
    pub async fn undo(&self, plan: &EvacuationPlan) -> String {
        let names = Vec::from_iter(plan.departures.iter().map(|(name, _)| name.as_str()));
        self.start_again(&plan.before.name, &names).await
    }

    /// Brings back the application `name`, which has failed on `to`, and describes what was done.
    pub(super) async fn fail_back(
        &self,
        node: &NodeStatus,
        to: &str,
        name: &str,
        stopped: &[&str],
    ) -> String {
        let started = self.start_again(&node.name, stopped).await;
        let taken = self.take_back(node, to, name).await;
        let taken =
            taken.unwrap_or_else(|why| format!("\n  the rest is left to the failover: {why:#}"));
        format!("{}{started}{taken}", log_advice(to, name))
    }

    /// Starts modules on the node that they have left, and returns one line for each.
    pub(super) async fn start_again(&self, node: &str, names: &[&str]) -> String {
        let (until, mut lines) = (self.retry_deadline(), String::new());
        for name in names {
            lines += &match self.retry(until, |_| true, || self.start_if_stopped(name)).await {
                Ok(State::Stop) => {
                    format!("\n  {name} was started on {node} again, so that it can fail back")
                }
                Ok(_) => continue,
                Err(_) => format!("\n  to fail back, run: havre -H {node} start -m {name}"),
            };
        }
        lines
    }

    /// Returns the state in which the module was.
    async fn start_if_stopped(&self, name: &str) -> Result<State> {
        let ModuleStatus { state, phase, .. } = self.client.module_status(name).await?;
        ensure!((state, phase) != (State::Wait, Phase::Transient), "{name} is still stopping");
        if state == State::Stop {
            self.client.give(name, ModuleCommand::Start, None).await?;
        }
        Ok(state)
    }

    /// Switches a failing application back as soon as the copies are in sync, so that it need not
    /// use up its restarts first. A dependent follows the modules that it needs.
    async fn take_back(&self, node: &NodeStatus, to: &str, name: &str) -> Result<String> {
        let other = self.client.clone().on_node(to);
        let is_in_sync = |it: &ModuleStatus| has_reached(it, &[State::Prim]);
        let has_left = |it: &ModuleStatus| !matches!(it.state, State::Prim | State::Alone);
        let (seconds, mut lines) = (self.timeout_seconds.min(RESYNC_SECONDS), String::new());
        for name in with_needed_mirrors(node, name) {
            let last = self.watch(&other, name, seconds, |it| is_in_sync(it) || has_left(it));
            if !is_in_sync(&last.await?) {
                return Ok(lines);
            }
        }
        let mut moved = leaders(node, name);
        // Without its checkers, a dependent does not notice that its leaders have left.
        if !moved.contains(&name) && !other.module_status(name).await?.checks.switches.checker {
            moved.push(name);
        }
        for name in moved {
            if has_reached(&self.client.module_status(name).await?, &[State::Second]) {
                self.client.give(name, ModuleCommand::Swap, None).await?;
                lines += &format!("\n  {name} is switching back to {}", node.name);
            }
        }
        Ok(lines)
    }
}
