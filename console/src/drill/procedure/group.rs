//! Moves and checks the mirrors that run only together with the drilled one.

use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use havre_core::{
    config::module::DefaultPrimary,
    effect::ModuleCommand,
    status::{ModuleStatus, Phase, State},
};
use tokio::time::sleep;

use super::{
    CHECKER_MARGIN, POLL, RunningDrill, STEP_LIMIT, is_primary, is_stopped, serves, trouble,
};
use crate::cluster_status::groups::{companions, leaders};

impl RunningDrill<'_> {
    /// Requests the switchovers that move the application off a node.
    pub(super) async fn hand_over(&self, from: &str) -> Result<()> {
        let (client, mut has_asked) = (self.client(from), false);
        let node = client.status().await?.node;
        for name in leaders(&node, self.name) {
            // On a secondary, the same command would fetch the application back.
            if node.modules.iter().any(|it| it.name == name && is_primary(it)) {
                client.give(name, ModuleCommand::Swap, None).await?;
                has_asked = true;
            }
        }
        ensure!(has_asked, "{from} is no longer primary");
        Ok(())
    }

    /// Returns whether `defaultprim` undoes a switchover by itself.
    pub(super) fn is_taken_back(&self) -> bool {
        let cluster = self.console.cluster_status();
        let node = cluster.node(self.console.own_name()).and_then(|it| it.current());
        let names = node.map_or(vec![self.name], |it| leaders(&it.snapshot.node, self.name));
        let mut modules = names.iter().filter_map(|it| cluster.module(it)?.installed.as_ref());
        modules.any(|it| matches!(it.config.service.default_primary, DefaultPrimary::Node(_)))
    }

    /// Returns the statuses of the mirrors that are ready to move to a node with the application.
    pub(super) async fn companions_on(&self, to: &str) -> Result<Vec<ModuleStatus>> {
        let node = self.client(to).status().await?.node;
        let moved = leaders(&node, self.name);
        let mut names = companions(&node, self.name);
        names.retain(|name| leaders(&node, name).iter().all(|it| moved.contains(it)));
        let follows = |it: &&ModuleStatus| {
            names.contains(&it.name.as_str())
                && it.state == State::Second
                && it.safeguards.as_ref().is_some_and(|it| it.failover)
        };
        Ok(node.modules.iter().filter(follows).cloned().collect())
    }

    /// Returns a companion's status. Fails, and tells the node, if it has failed since `before`.
    pub(super) async fn check_companion(
        &self,
        node: &str,
        before: &ModuleStatus,
    ) -> Result<ModuleStatus> {
        let (name, client) = (&before.name, self.client(node));
        let now = client.module_status(name).await?;
        let failure = format!("{name}, which moves with it, has not kept working");
        if now.checks.restart_limit.count > before.checks.restart_limit.count {
            client.report_failed_start(name).await.context(failure.clone())?;
            bail!("{failure} on {node}");
        }
        let has_failed = is_stopped(&now) || is_primary(&now) && now.failed_script.is_some();
        ensure!(!has_failed, "{failure}; {}", trouble(node, &now));
        Ok(now)
    }

    /// Waits until the checkers on a node have proved every companion.
    pub(super) async fn await_companions(&self, node: &str, all: &[ModuleStatus]) -> Result<()> {
        let cluster = self.console.cluster_status();
        let modules = all.iter().filter_map(|it| cluster.module(&it.name)?.installed.as_ref());
        // A dependent may outwait `handle_time` both before it stops and before it starts.
        let delays = modules.map(|it| it.config.checks.failover.handle_time * 2);
        let rest = delays.fold(CHECKER_MARGIN, |sum, delay| sum + delay);
        let (begun, mut busy_at) = (Instant::now(), Instant::now());
        loop {
            let mut pending = Vec::new();
            for before in all {
                pending.push(self.check_companion(node, before).await?);
            }
            pending.retain(|it| !serves(it) || it.checks.is_unproven);
            let Some(first) = pending.first() else { return Ok(()) };
            let own = self.status(node).await?;
            if !serves(&own) && self.is_taken_back() && own.checks.restart_limit.count == 0 {
                return Ok(());
            }
            ensure!(serves(&own), "the application has not kept working; {}", trouble(node, &own));
            if pending.iter().any(|it| it.phase == Phase::Transient || serves(it)) {
                busy_at = Instant::now();
            }
            ensure!(
                busy_at.elapsed() < rest && begun.elapsed() < STEP_LIMIT,
                "{}, which moves with it, does not work; {}",
                first.name,
                trouble(node, first)
            );
            sleep(POLL * 2).await;
        }
    }
}
