//! The confirmation page of an action, and the commands that are sent after the user has confirmed.
//!
//! A confirmation is valid only for the situation that the page showed. For example, the page may
//! say that stopping a server does not affect users. That is no longer true if this server has
//! taken over in the meantime.

use std::time::Duration;

use axum::{
    Form,
    extract::{Path, Query},
    response::{IntoResponse, Response},
};
use havre_core::{effect::ModuleCommand, status::State};
use havre_runtime::{node::daemon::STOP_TIMEOUT, system::tasks};
use maud::html;
use serde::Deserialize;

use super::{
    action::{ActionKind, ActionOffer},
    words,
};
use crate::{
    cluster_status::{ClusterStatus, ModuleOverview},
    commands, history,
    page::{
        self, Screen,
        answer::{FormAnswer, FormResult, not_found},
        parts::{Tone, command, note},
    },
    visit::Visit,
};

/// The pause before a stopped secondary is started again. If the secondary came back sooner, the
/// primary would readmit it on the previous terms and skip the full resync. Source: `FOLLOW_PERIOD`
/// in core/src/module/mirror.rs.
const ADMISSION_PAUSE: Duration = Duration::from_secs(1);

#[derive(Deserialize)]
pub(super) struct ActionQuery {
    /// The server that the action applies to. Optional for a switchover.
    node: Option<String>,
}

#[derive(Deserialize)]
pub(super) struct ActionConsent {
    /// The situation that the confirmation page showed. Absent for actions that need no
    /// confirmation.
    situation: Option<String>,
}

/// Describes the module's situation. The description contains the facts that determine the
/// consequences of an action.
fn situation(module: &ModuleOverview) -> String {
    format!("{} {}", module.verdict.protection.word(), module.verdict.serving.join(" "))
}

fn offered<'a>(
    visit: &'a Visit,
    cluster_status: &'a ClusterStatus,
    (name, word): &(String, String),
    query: &'a ActionQuery,
) -> Option<(&'a ModuleOverview, ActionOffer<'a>)> {
    let (module, kind) = (cluster_status.module(name)?, ActionKind::named(word)?);
    let node = match &query.node {
        _ if kind.is_for_all() => "",
        Some(node) => module.members.contains(node).then_some(node)?,
        None if kind == ActionKind::Move => {
            ActionOffer::reserve(module).unwrap_or(module.members.last()?)
        }
        None => return None,
    };
    Some((module, ActionOffer::new(visit, cluster_status, module, kind, node)))
}

pub(super) async fn ask(
    visit: Visit,
    Path(path): Path<(String, String)>,
    Query(query): Query<ActionQuery>,
) -> Response {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let Some((module, offer)) = offered(&visit, &cluster_status, &path, &query) else {
        return not_found(&visit, &format!("{}/{}", path.0, path.1));
    };
    let is_brief = matches!(offer.kind, ActionKind::Move | ActionKind::Restart);
    let gaps: Vec<Duration> = match is_brief {
        true => history::recent_gaps(&visit.console, &module.name, offer.kind.command()).await,
        false => Vec::new(),
    };
    let gaps: Vec<String> = gaps.into_iter().map(|gap| l.span(gap)).collect();
    let (title, refusal) = (words::question(l, &module.name, offer.label()), offer.refusal());
    let content = html! {
        form.card.narrow method="post" action=(offer.path()) {
            input type="hidden" name="situation" value=(situation(module));
            h1 { (title) }
            p #consequence {
                (offer.consequence())
                @if !gaps.is_empty() { " " strong { (words::waited(l, gaps.join(" · "))) } }
            }
            @if let Some(why) = &refusal { (note(Tone::Warn, why)) }
            div.acts {
                a.btn href={ "/modules/" (module.name) } aria-describedby="consequence" autofocus {
                    (words::change_nothing(l))
                }
                button.main[is_brief].danger[!is_brief] disabled[refusal.is_some()] {
                    (offer.label())
                }
            }
            (command(l, &offer.command()))
        }
    };
    page::whole(&visit, Screen::Application, &title, content).into_response()
}

pub(super) async fn answered(
    visit: Visit,
    Path(path): Path<(String, String)>,
    Query(query): Query<ActionQuery>,
    Form(consent): Form<ActionConsent>,
) -> FormResult {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    let (module, offer) = offered(&visit, &cluster_status, &path, &query)
        .ok_or_else(|| page::words::not_found(l, format!("{}/{}", path.0, path.1)))?;
    let is_stale = consent.situation.is_some_and(|asked| asked != situation(module));
    if let Some(why) = is_stale.then(|| words::has_changed(l)).or_else(|| offer.refusal()) {
        visit.console.note(&visit.caller(), &offer.command(), &why);
        return Err(why.into());
    }
    // Use a separate task, so that closing the page cannot leave only some of the nodes stopped.
    let given = carry_out(visit.clone(), module.name.clone(), offer.kind, offer.accepting_nodes());
    tasks::spawn(given).await.expect("the task is never aborted")
}

async fn carry_out(visit: Visit, name: String, kind: ActionKind, nodes: Vec<String>) -> FormResult {
    let then =
        (kind == ActionKind::CopyAgain).then_some(ModuleCommand::Second { full_resync: true });
    for command in [kind.command()].into_iter().chain(then) {
        if Some(command) == then && !have_stopped(&visit, &name, &nodes).await {
            return Err(words::still_stopping(visit.language, nodes.join(", ")).into());
        }
        let outcomes =
            commands::give(&visit.console, &visit.caller(), &name, command, &nodes).await;
        let refusals: Vec<String> = (outcomes.into_iter())
            .filter_map(|one| Some(words::not_done(visit.language, one.node, one.error?)))
            .collect();
        if !refusals.is_empty() {
            return Err(refusals.join("\n").into());
        }
    }
    Ok(FormAnswer::GoTo("/".to_owned()))
}

/// Waits until the primary has noticed that `nodes` have stopped. If they were started again before
/// that, the start would only cancel the stop, and no full resync would follow. Returns `false` on
/// timeout.
async fn have_stopped(visit: &Visit, name: &str, nodes: &[String]) -> bool {
    let mut status_updates = visit.console.status_updates.subscribe();
    let noticed = status_updates.wait_for(|cluster_status| {
        let statuses =
            cluster_status.nodes.iter().filter_map(|node| cluster_status.status(&node.name, name));
        let alone = statuses.filter(|status| status.state == State::Alone);
        let mut peers = alone.flat_map(|status| &status.peers);
        peers.any(|peer| nodes.contains(&peer.name) && matches!(peer.state, Some((State::Stop, _))))
    });
    let has_noticed = tokio::time::timeout(STOP_TIMEOUT, noticed).await.is_ok();
    tokio::time::sleep(ADMISSION_PAUSE).await;
    has_noticed
}
