//! Decides whether the application works on a node, by watching its checkers for a while.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use havre_core::{
    checks::{checker::CheckerSettings, settings::ChecksSettings},
    resource::ResourceState,
};

use super::{CHECKER_MARGIN, DrillOmission, RunningDrill, StepEnd, serves, trouble};
use crate::cluster_status::is_unchecked;

impl RunningDrill<'_> {
    /// Returns the checkers that watch the application on the primary.
    pub(super) fn application_checkers(&self) -> Vec<CheckerSettings> {
        let mut all = ChecksSettings::new(self.name, &self.module.config).checkers;
        all.retain(CheckerSettings::watches_application);
        all
    }

    pub(super) fn checker_limit(&self, checkers: &[CheckerSettings]) -> Duration {
        let rules = &self.module.config.checks.failover;
        let noticed = checkers.iter().map(|it| it.interval * 2).max().unwrap_or_default();
        noticed + rules.period + rules.handle_time + CHECKER_MARGIN
    }

    /// Checks the application on a node, and the mirrors that have moved there with it.
    pub(super) async fn checkers(&mut self, node: &str) -> Result<StepEnd> {
        let companions = std::mem::take(&mut self.companions);
        let own = self.own_checkers(node).await;
        if let Err(failure) = &own {
            // A failed dependent pulls this module back, so it may be the cause.
            for before in &companions {
                self.check_companion(node, before).await.with_context(|| format!("{failure:#}"))?;
            }
            return own;
        }
        match self.await_companions(node, &companions).await {
            Ok(StepEnd::Passed) => own,
            other => other.inspect_err(|_| self.failed_on.push(node.to_owned())),
        }
    }

    /// Waits until every checker has seen the application work on a node, and until each has had
    /// time to look again. If that fails, the outage counts from when the application last worked.
    async fn own_checkers(&mut self, node: &str) -> Result<StepEnd> {
        let (checkers, mut worked_at) = (self.application_checkers(), Instant::now());
        let Some(dwell) = ChecksSettings::new(self.name, &self.module.config).proof_time() else {
            return Ok(StepEnd::NotTried(DrillOmission::NoChecker));
        };
        let starts = self.status(node).await?.starts;
        let (mut missing, mut works_since) = (Vec::new(), None::<Instant>);
        let last_look = checkers.iter().filter_map(|it| it.limit).max().unwrap_or_default();
        let limit = self.checker_limit(&checkers) + dwell + last_look;
        let mut has_died = false;
        let checked = self.watch(node, limit, |status| {
            ensure!(!is_unchecked(status), "the checks are switched off");
            let counts = status.checks.restart_limit.count;
            if !serves(status) && self.is_taken_back() && counts == 0 && missing.is_empty() {
                return Ok(Some(StepEnd::NotTried(DrillOmission::TakenBack)));
            }
            has_died |= counts > 0 || status.starts != starts;
            let is_serving = serves(status) && status.starts == starts;
            let named = if missing.is_empty() { String::new() } else { missing.join(", ") + "; " };
            ensure!(
                is_serving,
                "the application has not kept working; {named}{}",
                trouble(node, status)
            );
            let state = |checker: &CheckerSettings| {
                let mut all = status.checks.resources.iter();
                all.find(|it| it.name == checker.resource).map(|it| it.state)
            };
            // The failover rules decide whether "down" is a failure or only a slow start.
            let down = checkers.iter().filter(|it| state(it) == Some(ResourceState::Down));
            missing = down.map(|it| format!("{} is down", it.resource)).collect();
            let unprobed = status.checks.unprobed.join(", ");
            ensure!(unprobed.is_empty(), "{unprobed} cannot run its probe on {node}");
            let works = checkers.iter().all(|it| state(it) == Some(ResourceState::Up));
            works_since = works.then(|| works_since.unwrap_or_else(Instant::now));
            worked_at = if works { Instant::now() } else { worked_at };
            // A node of an earlier release never reports `is_unproven`.
            let has_lasted = works_since.is_some_and(|since| since.elapsed() > dwell);
            Ok((has_lasted && !status.checks.is_unproven).then_some(StepEnd::Passed))
        });
        let end = checked.await.and_then(|end| {
            let names = Vec::from_iter(checkers.iter().map(|it| it.resource.as_str())).join(", ");
            end.with_context(|| format!("not all of {names} have seen the application on {node}"))
        });
        if end.is_err() {
            self.interrupted_at.get_or_insert(worked_at);
            self.failed_on.push(node.to_owned());
        }
        if let Err(failure) = &end
            && (has_died || !missing.is_empty())
        {
            let reported = self.client(node).report_failed_start(self.name).await;
            reported.with_context(|| format!("{failure:#}; {node} has not recorded that"))?;
        }
        end
    }
}
