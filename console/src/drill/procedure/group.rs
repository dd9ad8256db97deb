//! Moves and checks the mirrors that run only together with the drilled one.

use std::time::Instant;

use anyhow::{Context, Result, bail, ensure};
use havre_core::{
    checks::settings::PROOF_TIME_MAX,
    config::module::DefaultPrimary,
    effect::ModuleCommand,
    status::{ModuleStatus, Phase, State},
};
use tokio::time::sleep;

use super::{
    CHECKER_MARGIN, DrillOmission, POLL, REACTION, RunningDrill, STEP_LIMIT, StepEnd, is_primary,
    is_stopped, serves, trouble,
};
use crate::{
    cluster_status::{has_silenced_failure, is_unchecked, sentences},
    words::Language,
};

impl RunningDrill<'_> {
    fn names(&self) -> impl Iterator<Item = &str> {
        [self.name].into_iter().chain(self.group.companions.iter().map(String::as_str))
    }

    /// Waits until the whole group is protected, apart from a failed start on the secondary. Gives
    /// up early if nothing is about to change the verdict.
    pub(super) async fn await_protection(&self) -> Result<StepEnd> {
        let (begun, mut busy_at) = (Instant::now(), Instant::now());
        loop {
            let (mut weakness, is_early) = (None, begun.elapsed() < PROOF_TIME_MAX);
            for name in self.names() {
                let pair = self.pair(name).await?;
                let cluster = self.console.cluster_status();
                let module = cluster.module(name).context("the module was removed")?;
                let is_whole = pair.iter().all(|it| it.phase == Phase::Ready)
                    && pair.iter().any(|it| it.state == State::Second);
                if weakness.is_none() && !(is_whole && cluster.allows_drill(module)) {
                    weakness = Some((name, sentences::of(Language::En, &cluster, module).cause));
                }
                let is_watched = |it: &ModuleStatus| {
                    it.is_on_probation() && it.checks.is_unproven
                        || it.checks.awaits_first_finding
                        || it.checks.rule.as_ref().is_some_and(|rule| rule.at.is_some())
                };
                if pair.iter().any(|it| it.phase == Phase::Transient || is_early && is_watched(it))
                {
                    busy_at = Instant::now();
                }
            }
            let Some((name, cause)) = weakness else { return Ok(StepEnd::Passed) };
            let rest = self.module.config.heart.timing.timeout * 2 + REACTION * 2;
            if busy_at.elapsed() > rest || begun.elapsed() > STEP_LIMIT {
                bail!("{name} is not protected: {cause}");
            }
            sleep(POLL).await;
        }
    }

    async fn pair(&self, name: &str) -> Result<[ModuleStatus; 2]> {
        let (one, two) = (&self.record.primary, &self.record.secondary);
        Ok([self.status_of(name, one).await?, self.status_of(name, two).await?])
    }

    /// Asks the nodes themselves, because a maintenance may have begun since the drill's approval.
    pub(super) async fn ensure_checked(&self) -> Result<()> {
        for name in self.names() {
            let is_off = self.pair(name).await?.iter().any(is_unchecked);
            ensure!(!is_off, "the checks of {name} are switched off");
        }
        Ok(())
    }

    /// Requests the switchovers that move the application off a node. A dependent gets a command of
    /// its own only if its leaders have left without it.
    pub(super) async fn hand_over(&self, from: &str) -> Result<()> {
        let client = self.client(from);
        let mut modules = client.status().await?.node.modules;
        // On a secondary, the same command would fetch the application back.
        modules.retain(is_primary);
        let leads = |it: &ModuleStatus| self.group.leaders.contains(&it.name);
        let has_leader = modules.iter().any(leads);
        modules.retain(|it| if has_leader { leads(it) } else { it.name == self.name });
        ensure!(!modules.is_empty(), "{from} is no longer primary");
        for module in modules {
            client.give(&module.name, ModuleCommand::Swap, None).await?;
        }
        Ok(())
    }

    /// Returns whether a mirror of the group is primary on a node where its start has not lasted.
    pub(super) async fn is_failing_on(&self, node: &str) -> bool {
        self.client(node).status().await.is_ok_and(|snapshot| {
            let all = snapshot.node.modules.iter();
            let mut group = all.filter(|it| self.names().any(|name| name == it.name));
            group.any(|it| is_primary(it) && it.is_on_probation())
        })
    }

    /// Fetches the companions that cannot follow the application, because their checkers are off.
    pub(super) async fn fetch_unchecked(&self, from: &str) -> Result<()> {
        for it in self.companions_on(from).await? {
            let follows = it.checks.switches.checker || self.group.leaders.contains(&it.name);
            if it.state == State::Prim && !follows {
                self.client(from).give(&it.name, ModuleCommand::Swap, None).await?;
            }
        }
        Ok(())
    }

    /// Returns whether `defaultprim` would undo a switchover on a node of an earlier release.
    pub(super) fn is_taken_back(&self) -> bool {
        let cluster = self.console.cluster_status();
        let mut modules =
            self.group.leaders.iter().filter_map(|it| cluster.module(it)?.installed.as_ref());
        modules.any(|it| matches!(it.config.service.default_primary, DefaultPrimary::Node(_)))
    }

    pub(super) async fn companions_on(&self, node: &str) -> Result<Vec<ModuleStatus>> {
        let mut modules = self.client(node).status().await?.node.modules;
        modules.retain(|it| self.group.companions.contains(&it.name));
        Ok(modules)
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
        if now.checks.restart_limit.count > before.checks.restart_limit.count
            || has_silenced_failure(&now)
            || !now.checks.unprobed.is_empty()
        {
            client.report_failed_start(name).await.context(failure.clone())?;
            bail!("{failure} on {node}");
        }
        ensure!(!is_unchecked(&now), "the checks of {name} are switched off");
        let has_failed = is_stopped(&now) || is_primary(&now) && now.failed_script.is_some();
        ensure!(!has_failed, "{failure}; {}", trouble(node, &now));
        Ok(now)
    }

    /// Waits until the checkers on a node have proved every companion.
    pub(super) async fn await_companions(
        &self,
        node: &str,
        all: &[ModuleStatus],
    ) -> Result<StepEnd> {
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
            let Some(first) = pending.first() else { return Ok(StepEnd::Passed) };
            let own = self.status(node).await?;
            if !serves(&own) && self.is_taken_back() && own.checks.restart_limit.count == 0 {
                return Ok(StepEnd::NotTried(DrillOmission::TakenBack));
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
