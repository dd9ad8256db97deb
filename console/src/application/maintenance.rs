//! Maintenance mode. It switches off the checks, and optionally automatic failover. It lasts only
//! for a limited time, so that they cannot stay off by mistake.
//!
//! The end time is stored durably before anything is switched off, and is replicated to every node.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use anyhow::Result;
use axum::{Form, extract::Path};
use futures_util::{FutureExt as _, future::join_all};
use havre_core::{checks_record::MaintenanceSwitch, status::ModuleStatus};
use havre_runtime::{api::CommandReceipt, events::time::now_ms};
use maud::{Html, html};
use serde::{Deserialize, Serialize};
use tracing::debug;

use super::words;
use crate::{
    card,
    cluster_status::{ClusterStatus, ModuleOverview},
    context::Console,
    page,
    page::{
        answer::{FormAnswer, FormResult},
        parts::{Tone, fact, moment},
    },
    visit::{AccountRole, Visit},
};

const PREFIX: &str = "maintenance/";
const OFFERED_SECONDS: [u64; 4] = [1_800, 7_200, 28_800, SECONDS_MAX];
const SECONDS_MAX: u64 = 86_400;
/// How often the end times are checked during maintenance.
const PERIOD: Duration = Duration::from_secs(2);
/// If a node has not ended its own maintenance this long after the end time, the other nodes end
/// it. This is needed for a node that runs an old release without a console.
const DEPUTY_DELAY_MS: u64 = 10_000;
/// The end of a maintenance is repeated this often until the node's state disk has stored it.
const RETRY_MS: u64 = 15_000;

/// What is switched off on one node, and until when.
#[derive(Clone, Serialize, Deserialize)]
struct Pause {
    module: String,
    node: String,
    switches: BTreeSet<MaintenanceSwitch>,
    until_ms: u64,
    /// When an end that the node has not stored is repeated.
    #[serde(default)]
    retry_ms: u64,
}

#[derive(Deserialize)]
pub(super) struct MaintenanceForm {
    seconds: u64,
    /// Present if automatic failover is to be switched off too.
    failover: Option<String>,
}

fn key(module: &str, node: &str) -> String {
    format!("{PREFIX}{module}/{node}")
}

/// Returns the switches that are currently off.
fn switched_off(status: &ModuleStatus) -> BTreeSet<MaintenanceSwitch> {
    let positions = status.checks.switches;
    let all = [
        (MaintenanceSwitch::Errd, positions.errd),
        (MaintenanceSwitch::Checker, positions.checker),
        (MaintenanceSwitch::Failover, positions.failover.unwrap_or(true)),
    ];
    all.into_iter().filter(|(_, on)| !on).map(|(switch, _)| switch).collect()
}

/// Renders a notice with the end time if the module is in maintenance.
pub(crate) fn notice(visit: &Visit, module: &str) -> Html {
    let pauses = visit.console.shared.under::<Pause>(&key(module, ""));
    let last = pauses.values().map(|pause| pause.until_ms).max().filter(|ms| *ms > now_ms());
    let until = |ms| html! { (words::paused_until(visit.language, module)) " " (moment(ms)) };
    last.map(|ms| fact(Tone::Warn, until(ms))).unwrap_or_default()
}

pub(super) fn section(
    visit: &Visit,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
) -> Html {
    let (l, name, may) = (visit.language, &module.name, visit.may(AccountRole::Control));
    let path = format!("/modules/{name}/maintenance");
    let is_paused = |node: &&String| {
        cluster_status.status(node, name).is_some_and(|status| !switched_off(status).is_empty())
    };
    let paused: Vec<&String> = module.members.iter().filter(is_paused).collect();
    let until = |node: &str| match visit.console.shared.get::<Pause>(&key(name, node)) {
        Some(pause) => html! { (words::paused_until(l, node)) " " (moment(pause.until_ms)) },
        None => html! { (words::paused_for_ever(l, node)) },
    };
    html! {
        section.card {
            h2 { (words::maintenance(l)) }
            p { (words::maintenance_is(l)) }
            div #paused .stacked data-region {
                @for node in &paused { (fact(Tone::Warn, until(node))) }
                @if may && !paused.is_empty() {
                    form #resume .acts method="post" action={ (path) "/end" } {
                        button.main { (words::end_maintenance(l)) }
                    }
                }
            }
            @if may {
                form.stacked method="post" action=(path) {
                    @if card::is_mirror(cluster_status, module) {
                        label.choice {
                            input type="checkbox" name="failover";
                            (words::no_takeover(l))
                        }
                    }
                    div.acts {
                        select name="seconds" aria-label=(words::duration(l)) {
                            @for seconds in OFFERED_SECONDS {
                                option value=(seconds) { (l.span(Duration::from_secs(seconds))) }
                            }
                        }
                        button { (words::begin_maintenance(l)) }
                    }
                }
            }
        }
    }
}

pub(super) async fn begin(
    visit: Visit,
    Path(name): Path<String>,
    Form(form): Form<MaintenanceForm>,
) -> FormResult {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let module = cluster_status.module(&name).ok_or_else(|| page::words::not_found(l, &name))?;
    // A node with a slow state disk must not delay the switches of the others.
    let mut pauses = Vec::new();
    for node in &module.members {
        if let Some(status) = cluster_status.status(node, &name) {
            pauses.push(pause(&visit, node, status, &form).map(move |paused| (node, paused)));
        }
    }
    for (node, paused) in join_all(pauses).await {
        paused.map_err(|error| words::not_done(l, node, error))?;
    }
    Ok(FormAnswer::Show(Html::default()))
}

async fn pause(
    visit: &Visit,
    node: &str,
    status: &ModuleStatus,
    form: &MaintenanceForm,
) -> Result<()> {
    let (console, key) = (&visit.console, key(&status.name, node));
    let mut wanted = BTreeSet::from([MaintenanceSwitch::Errd, MaintenanceSwitch::Checker]);
    if form.failover.is_some() && status.safeguards.as_ref().is_none_or(|known| known.failover) {
        wanted.insert(MaintenanceSwitch::Failover);
    }
    // A switch that was already off before the maintenance stays off afterwards.
    let mut switches = &wanted - &switched_off(status);
    switches.extend(console.shared.get::<Pause>(&key).into_iter().flat_map(|old| old.switches));
    let until_ms = now_ms() + form.seconds.min(SECONDS_MAX) * 1_000;
    let (module, node) = (status.name.clone(), node.to_owned());
    let pause = Pause { module, node, switches, until_ms, retry_ms: 0 };
    console.shared.set(&key, &pause).await?;
    pause.switch(console, &visit.caller().0, false).await.map(drop)
}

pub(super) async fn end(visit: Visit, Path(name): Path<String>) -> FormResult {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let module = cluster_status.module(&name).ok_or_else(|| page::words::not_found(l, &name))?;
    for node in &module.members {
        let (shared, key) = (&visit.console.shared, key(&name, node));
        let Some(mut switches) = cluster_status.status(node, &name).map(switched_off) else {
            // The node is not responding. Mark its maintenance as expired, so that the maintenance
            // ends when the node is back.
            if let Some(pause) = shared.get::<Pause>(&key) {
                let due = shared.set(&key, &Pause { until_ms: 0, ..pause }).await;
                due.map_err(|error| words::not_done(l, node, error))?;
            }
            continue;
        };
        switches.extend(shared.get::<Pause>(&key).into_iter().flat_map(|old| old.switches));
        let pause =
            Pause { module: name.clone(), node: node.clone(), switches, until_ms: 0, retry_ms: 0 };
        let ended = pause.end(&visit.console, &visit.caller().0).await;
        ended.map_err(|error| words::not_done(l, node, error))?;
    }
    Ok(FormAnswer::Show(Html::default()))
}

impl Pause {
    /// Sends all switches at once, because each reply may wait for the state disk.
    async fn switch(&self, console: &Console, person: &str, on: bool) -> Result<CommandReceipt> {
        let client = console.client(&self.node).on_behalf(person);
        let mut requests = Vec::new();
        for switch in &self.switches {
            requests.push(client.switch(&self.module, *switch, on));
        }
        let mut is_unstored = false;
        for receipt in join_all(requests).await {
            is_unstored |= receipt?.is_unstored;
        }
        Ok(CommandReceipt { is_unstored })
    }

    /// The pause remains until the node has stored its switches, because a crash would otherwise
    /// leave them off for ever.
    async fn end(&self, console: &Console, person: &str) -> Result<()> {
        let key = key(&self.module, &self.node);
        let shared_end = || console.shared.get::<Self>(&key).map(|it| it.until_ms);
        let before = shared_end();
        let receipt = self.switch(console, person, true).await?;
        // A maintenance that began in the meantime has its own end.
        if shared_end().is_some_and(|end| Some(end) != before) {
            return Ok(());
        }
        if receipt.is_unstored {
            let due = Self { until_ms: 0, retry_ms: now_ms() + RETRY_MS, ..self.clone() };
            return Ok(console.shared.set(&key, &due).await?);
        }
        Ok(console.shared.remove(&key).await?)
    }
}

/// Ends each maintenance at its end time. If the node is not responding then, ends the maintenance
/// when the node is back.
pub(crate) async fn keep(console: Arc<Console>) {
    let mut changes = console.shared.changes();
    loop {
        if console.shared.under::<Pause>(PREFIX).is_empty() && changes.changed().await.is_err() {
            return;
        }
        tokio::time::sleep(PERIOD).await;
        for pause in console.shared.under::<Pause>(PREFIX).into_values() {
            let delay = if pause.node == console.own_name() { 0 } else { DEPUTY_DELAY_MS };
            if now_ms() >= pause.until_ms.max(pause.retry_ms) + delay
                && console.cluster_status().status(&pause.node, &pause.module).is_some()
                && let Err(error) = pause.end(&console, "end of maintenance").await
            {
                debug!(module = pause.module, node = pause.node, %error, "cannot end maintenance");
            }
        }
    }
}
