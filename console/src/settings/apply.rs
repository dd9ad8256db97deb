//! Applies a change of settings. It claims (locks) the module, stops it if necessary, distributes
//! the package and starts the module again. It also logs who made the change.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use futures_util::future::join_all;
use havre_core::{
    effect::ModuleCommand,
    status::{Phase, State},
};
use havre_runtime::{
    api::{
        distribution::{DistributionReport, PackageDistribution},
        owed_starts::StartDuty,
        routes::Caller,
    },
    events::time::now_ms,
    system::tasks,
};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use super::{
    claim::HeldClaims,
    draft::{DraftEdit, SettingsDraft},
    plan::{ChangeConsent, ChangePlan},
    refusal::SettingsRefusal,
    stored::{LastChange, SettingsVersion},
};
use crate::{commands, context::Console, words::Language};

/// How long to wait for a module to stop. With the default timeouts, this covers a stop script and
/// its forced retry.
const STOP_LIMIT: Duration = Duration::from_mins(11);
/// A stop may pass through a stable state, for example after fencing, but not for longer than this.
const PAUSE_MAX: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(100);

#[derive(Serialize, JsonSchema)]
pub(super) struct AppliedSettings {
    pub(super) version: SettingsVersion,
    /// The nodes on which the new settings are active.
    pub(super) nodes: Vec<String>,
    /// Failures that came after the change was accepted: in activating the settings, in a script,
    /// or in starting the module. Each begins with the name of its node.
    pub(super) problems: Vec<String>,
}

/// Applies a draft. It runs to completion even if the caller disconnects, because an application
/// that was stopped must be started again.
pub(super) async fn run(
    console: Arc<Console>,
    caller: Caller,
    module: String,
    draft: SettingsDraft,
    consent: ChangeConsent,
) -> Result<AppliedSettings, SettingsRefusal> {
    tasks::spawn(async move {
        let verb = if matches!(draft.edit, DraftEdit::Restore(_)) { "restore" } else { "config" };
        let plan = ChangePlan::of(&console, &module, draft).await?;
        let nodes = plan.nodes(&console, consent);
        let change = Change { console: &console, caller: &caller, plan, nodes, consent };
        let mut claims = HeldClaims::new(&console, &caller, &module);
        let done = change.claim_and_apply(&mut claims).await;
        claims.release().await;
        change.record(verb, &done).await;
        done
    })
    .await?
}

/// Waits until a module has stopped on the nodes, and returns a node on which it has not. A node
/// that does not respond counts as stopped, because the caller's next request reports that failure.
pub(super) async fn await_stop(
    console: &Console,
    nodes: &[String],
    module: &str,
) -> Option<String> {
    let has_stopped = async |node: &String| {
        let mut active_at = None;
        while let Ok(status) = console.client(node).module_status(module).await {
            match (status.state, status.phase) {
                (State::Stop, _) => break,
                (_, Phase::Transient) => active_at = Some(Instant::now()),
                // The module has started again, for example because its daemon was restarted.
                _ if active_at.is_some_and(|at| at.elapsed() > PAUSE_MAX) => return false,
                _ => {}
            }
            sleep(POLL).await;
        }
        true
    };
    let all = join_all(nodes.iter().map(|node| timeout(STOP_LIMIT, has_stopped(node)))).await;
    nodes.iter().zip(all).find(|(_, stopped)| *stopped != Ok(true)).map(|(node, _)| node.clone())
}

struct Change<'a> {
    console: &'a Console,
    caller: &'a Caller,
    plan: ChangePlan,
    nodes: Vec<String>,
    consent: ChangeConsent,
}

impl Change<'_> {
    async fn claim_and_apply<'a>(
        &'a self,
        claims: &mut HeldClaims<'a>,
    ) -> Result<AppliedSettings, SettingsRefusal> {
        self.plan.allowed(self.console, self.consent)?;
        let mut differing = None;
        for node in &self.nodes {
            if claims.take(node).await?.is_some_and(|version| version != self.plan.base) {
                if node == self.console.own_name() {
                    return Err(SettingsRefusal::Outdated);
                }
                differing = Some(node);
            }
        }
        if let Some(node) = differing.filter(|_| !self.consent.overwrite) {
            return Err(SettingsRefusal::Differs(node.clone()));
        }
        tokio::select! {
            done = self.apply(claims) => done,
            never = claims.renew() => match never {},
        }
    }

    async fn apply(&self, claims: &HeldClaims<'_>) -> Result<AppliedSettings, SettingsRefusal> {
        // The distribution runs `confcheck` itself.
        let found = self.plan.preflight(self.console, Language::En, &self.nodes, false).await?;
        if found.obstacles().next().is_some() {
            return Err(SettingsRefusal::Preflight(found.obstacles().cloned().collect()));
        }
        let package = self.plan.package.clone();
        let pack = move || package.to_zip().map(|bytes| (bytes, SettingsVersion::of(&package)));
        let (bytes, version) = tasks::spawn_blocking(pack).await??;
        let mut stopped = self.plan.to_stop(self.console, self.consent);
        stopped.retain(|_| self.consent.stop);
        let nodes = self.nodes.iter().map(|node| (node.clone(), self.console.client(node)));
        let (module, id, nodes) =
            (&self.plan.module, self.plan.stored.id, nodes.collect::<Vec<_>>());
        let distribution = PackageDistribution { module, id, package: &bytes, nodes: &nodes };
        if !stopped.is_empty() {
            distribution.check().await.map_err(|refused| SettingsRefusal::Objections(refused.0))?;
        }
        if let Some(objection) = claims.note_start(&stopped, StartDuty::Owed).await {
            return Err(SettingsRefusal::Objections(vec![objection]));
        }
        let report = self.stop_and_distribute(&stopped, distribution).await;
        // Start the module even if the change was refused. It then runs with its previous settings.
        let not_started = self.give(ModuleCommand::Start, &stopped).await;
        // A node that has missed the change keeps its note too, so that it fetches the settings.
        let missed = report.iter().flat_map(|report| &report.left_behind);
        let missed = Vec::from_iter(missed.map(|objection| &objection.node));
        stopped.retain(|node| !not_started.contains_key(node) && !missed.contains(&node));
        claims.note_start(&stopped, StartDuty::Done).await;
        let DistributionReport { configured, left_behind } = report?;
        let scripts = (configured.iter())
            .filter_map(|one| Some(format!("{}: {}", one.node, one.scripts.complaint()?)));
        let problems = left_behind
            .iter()
            .map(ToString::to_string)
            .chain(scripts)
            .chain(not_started.into_values());
        let nodes = configured.iter().map(|one| one.node.clone()).collect();
        Ok(AppliedSettings { version, nodes, problems: problems.collect() })
    }

    async fn stop_and_distribute(
        &self,
        to_stop: &[String],
        distribution: PackageDistribution<'_>,
    ) -> Result<DistributionReport, SettingsRefusal> {
        let refused = self.give(ModuleCommand::Stop, to_stop).await;
        if !refused.is_empty() {
            return Err(SettingsRefusal::Failed(Vec::from_iter(refused.into_values()).join("\n")));
        }
        if let Some(node) = await_stop(self.console, to_stop, &self.plan.module).await {
            return Err(SettingsRefusal::DoesNotStop(node));
        }
        let done = distribution.run().await;
        done.map_err(|refused| SettingsRefusal::Objections(refused.0))
    }

    /// Sends a command to the nodes, and returns their refusals by node.
    async fn give(&self, command: ModuleCommand, nodes: &[String]) -> BTreeMap<String, String> {
        if nodes.is_empty() {
            return BTreeMap::new();
        }
        let client = |node: &str| self.console.client(node).on_behalf(&self.caller.0).for_change();
        let all = commands::give_through(&client, &self.plan.module, command, nodes).await;
        let refusals = all.into_iter().filter_map(|one| Some((one.node, one.error?)));
        refusals.map(|(node, error)| (node.clone(), format!("{node}: {error}"))).collect()
    }

    async fn record(&self, verb: &str, done: &Result<AppliedSettings, SettingsRefusal>) {
        let (module, local) = (&self.plan.module, if self.consent.local { " --local" } else { "" });
        let outcome = match done {
            Ok(applied) if applied.nodes == self.nodes => "accepted".to_owned(),
            Ok(applied) => format!("applied only on {}", applied.nodes.join(", ")),
            Err(refusal) => refusal.sentence(Language::En),
        };
        self.console.note(self.caller, &format!("module {verb} -m {module}{local}"), &outcome);
        let by = self.caller.0.split(',').next().unwrap_or_default().to_owned();
        let change = LastChange { by, at_ms: now_ms() };
        if done.is_ok()
            && let Err(error) = self.console.shared.set(&LastChange::key(module), &change).await
        {
            warn!(module, %error, "cannot store who changed the settings; see the command log");
        }
    }
}
