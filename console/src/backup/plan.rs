//! The schedule of a module's restore points. Every node checks the schedules, and the node that
//! should make a point begins it.

use std::{collections::BTreeMap, path::PathBuf, sync::Arc, time::Duration};

use anyhow::{Context as _, Result, ensure};
use havre_core::status::State;
use havre_runtime::{api::routes::Caller, events::time::now_ms};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{
    BackupRequest, BackupTask, jobs, points::RestorePoint, recovery::Recoveries, repository, words,
};
use crate::{context::Console, words::Language};

const PREFIX: &str = "backup/plan/";
const PERIOD: Duration = Duration::from_secs(2);
/// How long a daemon may need after its start to reach the other nodes.
const SETTLING: Duration = Duration::from_secs(20);
const EVERY_S_MIN: u64 = 10;
const KEEP_S_MAX: u64 = 100 * 365 * 86_400;
/// The pause after a failed attempt, and the time for which a primary that is alone waits for its
/// secondary. Both are at most one interval.
const PAUSE_MS: u64 = 300_000;
/// An alarm is raised when this many intervals have passed without a point.
const MISSED_INTERVALS: u64 = 3;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct BackupPlan {
    pub repository: String,
    /// The interval between two points, in seconds.
    pub every_s: u64,
    /// How long a point is kept, in seconds.
    pub keep_s: u64,
    /// The replicated directories that are not backed up.
    #[serde(default)]
    pub skipped: Vec<PathBuf>,
    /// When points were first scheduled to this repository. The daemon sets it.
    #[serde(default)]
    pub since_ms: u64,
}

/// What is known about the restore points of one module without asking the repository.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct BackupSummary {
    pub plan: Option<BackupPlan>,
    pub newest: Option<RestorePoint>,
    /// Why the last attempt to make a point has failed.
    pub failure: Option<String>,
    /// Whether three intervals have passed without a point.
    pub is_overdue: bool,
    /// Why the last attempt at a restore has failed, if the application is down because that
    /// restore is unfinished.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore_failure: Option<String>,
}

impl BackupSummary {
    pub fn sentence(&self, l: Language) -> String {
        let age = |point: &RestorePoint| {
            Duration::from_secs(now_ms().saturating_sub(point.time_ms) / 1_000)
        };
        let mut sentences = vec![match (&self.newest, &self.plan) {
            (Some(point), _) => words::newest_is(l, l.span(age(point))),
            (None, Some(_)) => words::none_yet(l),
            (None, None) => words::not_scheduled(l),
        }];
        sentences.extend(self.is_overdue.then(|| words::is_overdue(l)));
        sentences.extend(self.failure.as_ref().map(|why| words::has_failed(l, why)));
        sentences.extend(self.restore_failure.as_ref().map(|why| words::cannot_resume(l, why)));
        sentences.join(" ")
    }

    pub(super) const fn is_worth_showing(&self) -> bool {
        self.plan.is_some() || self.newest.is_some() || self.restore_failure.is_some()
    }

    pub(crate) const fn needs_attention(&self) -> bool {
        self.is_overdue || self.failure.is_some()
    }
}

/// Parses a duration such as `90s`, `15m`, `1h` or `30d` into seconds.
pub fn parse_span(text: &str) -> Result<u64> {
    let (number, unit) = text.split_at(text.find(char::is_alphabetic).unwrap_or(text.len()));
    let units = [("s", 1), ("m", 60), ("min", 60), ("h", 3_600), ("d", 86_400), ("w", 604_800)];
    let unit = units.into_iter().find(|(name, _)| *name == unit.trim()).map(|(_, seconds)| seconds);
    let seconds = number.trim().parse::<u64>().ok().zip(unit).and_then(|(n, it)| n.checked_mul(it));
    seconds.context("write a number and a unit, such as 15m, 1h or 30d")
}

pub(super) fn all(console: &Console) -> BTreeMap<String, BackupPlan> {
    console.shared.under(PREFIX)
}

pub(super) fn of(console: &Console, module: &str) -> Option<BackupPlan> {
    console.shared.get(&format!("{PREFIX}{module}"))
}

pub(crate) fn summary(console: &Console, module: &str) -> BackupSummary {
    let plan = of(console, module);
    let is_planned =
        |it: &RestorePoint| plan.as_ref().is_none_or(|to| to.repository == it.repository);
    let newest = console.shared.get(&jobs::newest_key(module)).filter(is_planned);
    let is_overdue = plan.as_ref().is_some_and(|plan| {
        let since_ms = newest.as_ref().map_or(plan.since_ms, |it| it.time_ms);
        now_ms().abs_diff(since_ms) > MISSED_INTERVALS * plan.every_s * 1_000
    });
    let status = console.cluster_status();
    let down = status.module(module).filter(|it| it.verdict.serving.is_empty());
    let restore_failure =
        down.and_then(|it| status.restore(it)).and(jobs::restore_failure(console, module));
    BackupSummary {
        plan,
        newest,
        failure: console.shared.get(&jobs::failure_key(module)),
        is_overdue,
        restore_failure: restore_failure.map(|it| it.why),
    }
}

/// Returns the summaries of the modules that have anything to show.
pub(crate) fn summaries(console: &Console) -> BTreeMap<String, BackupSummary> {
    let status = console.cluster_status();
    let all = status.modules.iter().map(|it| (it.name.clone(), summary(console, &it.name)));
    all.filter(|(_, it)| it.is_worth_showing()).collect()
}

pub(super) async fn set(
    console: &Console,
    caller: &Caller,
    module: &str,
    mut wanted: Option<BackupPlan>,
) -> Result<()> {
    if let Some(plan) = &mut wanted {
        repository::named(console, &plan.repository)?;
        let installed = console.cluster_status().module(module).and_then(|it| it.installed.clone());
        let installed =
            installed.with_context(|| format!("{module} is not configured on this node"))?;
        let rfs = installed.config.rfs.as_ref().context("the module replicates no data")?;
        let is_replicated = |path: &&PathBuf| rfs.directories.iter().any(|it| it.dir == **path);
        if let Some(unknown) = plan.skipped.iter().find(|path| !is_replicated(path)) {
            anyhow::bail!(
                "{} is not one of the module's replicated directories",
                unknown.display()
            );
        }
        let is_anything_left = rfs.directories.iter().any(|it| !plan.skipped.contains(&it.dir));
        ensure!(is_anything_left, "every directory is skipped");
        ensure!(plan.every_s >= EVERY_S_MIN, "the interval must be at least {EVERY_S_MIN} s");
        ensure!(
            (plan.every_s..=KEEP_S_MAX).contains(&plan.keep_s),
            "points must be kept for at least one interval, and for at most 100 years"
        );
        let old = of(console, module).filter(|old| old.repository == plan.repository);
        plan.since_ms = old.map_or_else(now_ms, |old| old.since_ms);
    }
    let before = of(console, module).map(|plan| plan.repository);
    console.shared.set(&format!("{PREFIX}{module}"), &wanted).await?;
    if wanted.is_none() || wanted.as_ref().map(|plan| &plan.repository) != before.as_ref() {
        console.shared.remove(&jobs::failure_key(module)).await?;
    }
    let what = wanted.map_or("--off".to_owned(), |plan| format!("--to {}", plan.repository));
    console.note(caller, &format!("backup schedule -m {module} {what}"), "accepted");
    Ok(())
}

pub(crate) async fn keep(console: Arc<Console>) {
    let (mut settings, begun) = (console.shared.changes(), tokio::time::Instant::now());
    let mut recoveries = Recoveries::new();
    loop {
        tokio::time::sleep(PERIOD).await;
        let is_busy = jobs::end_interrupted(&console, begun.elapsed() > SETTLING).await;
        let is_busy = recoveries.advance(&console).await || is_busy;
        let plans = all(&console);
        for (module, plan) in plans.iter().filter(|(it, plan)| is_due(&console, it, plan, &plans)) {
            let (caller, task) = (Caller("schedule".to_owned()), BackupTask::Point { name: None });
            let request = BackupRequest { repository: Some(plan.repository.clone()), task };
            if let Err(error) = jobs::begin_here(&console, &caller, module, request).await {
                tracing::warn!(%error, module, "cannot begin the scheduled restore point");
            }
        }
        if plans.is_empty() && !is_busy {
            settings.changed().await.expect("the console keeps its settings");
        }
    }
}

fn is_due(
    console: &Console,
    module: &str,
    plan: &BackupPlan,
    plans: &BTreeMap<String, BackupPlan>,
) -> bool {
    let (status, own) = (console.cluster_status(), console.own_name());
    // The removal of old points locks a repository, so its modules take turns.
    let mut neighbours = plans.iter().filter(|(_, other)| other.repository == plan.repository);
    if jobs::maker(&status, module) != Some(own)
        || jobs::has_just_ended(console, module)
        || neighbours.any(|(other, _)| jobs::running_on(console, other).is_some())
    {
        return false;
    }
    let (summary, every_ms, now) = (summary(console, module), plan.every_s * 1_000, now_ms());
    let pause_ms = every_ms.min(PAUSE_MS);
    let is_second = status.status(own, module).is_some_and(|it| it.state == State::Second);
    let interval_ms = if is_second { every_ms } else { every_ms + pause_ms };
    let began_ms = jobs::activity(console, module).map_or(0, |it| it.began_ms);
    summary.newest.is_none_or(|point| now.abs_diff(point.time_ms) >= interval_ms)
        && (summary.failure.is_none() || now.abs_diff(began_ms) >= pause_ms)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_duration_needs_a_unit() {
        let parsed = ["90s", "15 min", "30d", "5", "h", "1.5h", "99999999999999999w"];
        let seconds = parsed.map(|text| parse_span(text).ok());
        assert_eq!(seconds, [Some(90), Some(900), Some(2_592_000), None, None, None, None]);
    }
}
