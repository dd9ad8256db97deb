//! Undoes an evacuation that has failed, so that no application depends on an unproved node.

use std::time::Instant;

use anyhow::{Result, ensure};
use havre_core::{
    effect::ModuleCommand,
    status::{DrainState, ModuleStatus, NodeStatus, Phase, State},
};

use super::{EvacuationPlan, NodeEvacuation, has_reached, log_advice};
use crate::cluster_status::groups::{leaders, with_needed_mirrors};

/// After a longer resync, the checkers and the restart limit bring a failing application back.
const RESYNC_SECONDS: u64 = 60;

fn is_drained(module: &ModuleStatus) -> bool {
    module.farm.as_ref().is_some_and(|farm| farm.drain != DrainState::No)
}

impl EvacuationPlan {
    /// Returns the modules that leave, except farms that somebody else has drained.
    pub(super) fn in_service(&self) -> Vec<&str> {
        let was_drained =
            |name: &str| self.before.modules.iter().any(|it| it.name == name && is_drained(it));
        self.departures.iter().map(|(it, _)| it.as_str()).filter(|it| !was_drained(it)).collect()
    }
}

impl NodeEvacuation {
    /// Starts the modules that [`Self::run`] has stopped or drained, and describes that.
    pub async fn undo(&self, plan: &EvacuationPlan) -> String {
        self.start_again(&plan.before.name, &plan.in_service()).await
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
        let place = match self.client.module_status(name).await.map(|it| it.state) {
            Ok(State::Prim | State::Alone) => format!("\n  {} is primary for {name}", node.name),
            _ => String::new(),
        };
        format!("{}{started}{taken}{place}", log_advice(to, name))
    }

    /// Starts modules on the node that they have left, and returns one line for each.
    pub(super) async fn start_again(&self, node: &str, names: &[&str]) -> String {
        let (begun, mut lines) = (Instant::now(), String::new());
        for name in names {
            let limit = self.retry_limit().saturating_sub(begun.elapsed());
            lines += &match self.retry(limit, |_| true, || self.return_to_service(name)).await {
                Ok(State::Stop) => {
                    format!("\n  {name} was started on {node} again")
                }
                Ok(_) => continue,
                Err(_) => format!("\n  to fail back, run: havre -H {node} start -m {name}"),
            };
        }
        lines
    }

    /// Returns the state in which the module was.
    async fn return_to_service(&self, name: &str) -> Result<State> {
        let module = self.client.module_status(name).await?;
        let ModuleStatus { state, phase, .. } = module;
        ensure!((state, phase) != (State::Wait, Phase::Transient), "{name} is still stopping");
        if state == State::Stop {
            self.client.give(name, ModuleCommand::Start, None).await?;
        } else if is_drained(&module) {
            self.client.give(name, ModuleCommand::Undrain, None).await?;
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
