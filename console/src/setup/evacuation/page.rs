//! The page that evacuates a server and returns it to service. It shows what would happen to each
//! application, and follows the evacuation live.

use std::sync::Arc;

use axum::{
    extract::Query,
    response::{IntoResponse, Response},
    routing::{get, post},
};
use havre_core::status::ModuleStatus;
use havre_runtime::{api::client::escaped, system::host::quoted};
use maud::{Html, html};
use serde::Deserialize;

use super::{
    Departure,
    job::{self, EvacuationStatus},
    plan::{EvacuationSurvey, Obstacle},
    words,
};
use crate::{
    cluster_status::ClusterStatus,
    page::{
        self, Screen,
        answer::{FormAnswer, FormResult, not_found},
        parts::{Tone, command, fact, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
    words::Language,
};

#[derive(Deserialize)]
struct EvacuationQuery {
    #[serde(default)]
    node: String,
}

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/evacuate", get(show));
    table.page(AccountRole::Control, "/evacuate", post(begin));
    table.page(AccountRole::Control, "/evacuate/end", post(end));
}

async fn show(visit: Visit, Query(EvacuationQuery { node }): Query<EvacuationQuery>) -> Response {
    let (l, cluster_status) = (visit.language, visit.console.cluster_status());
    if !visit.console.nodes().contains(&node) {
        return not_found(&visit, &node);
    }
    let status = EvacuationStatus::of(&visit.console, &cluster_status, &node);
    let (survey, title) = (job::survey(&cluster_status, &node), words::title(l, &node));
    let content = html! {
        h1 { (title) }
        p { (words::about(l)) }
        // The region is fetched every second, because the job's end changes no node's status.
        section #evacuation .card data-region data-refresh {
            @match &survey {
                None => (note(Tone::Off, words::silent(l, &node))),
                Some(survey) => {
                    (standing(l, &node, &status))
                    @for module in &survey.own.modules {
                        (application(l, &cluster_status, survey, module, status.running))
                    }
                    @if !status.running { (buttons(&visit, survey, &status)) }
                },
            }
        }
    };
    page::whole(&visit, Screen::Servers, &title, content).into_response()
}

fn standing(l: Language, node: &str, status: &EvacuationStatus) -> Html {
    html! {
        @if status.running {
            (note(Tone::Warn, words::running(l, node)))
            progress aria-label=(words::title(l, node)) {}
        } @else if let Some(why) = &status.failure {
            (note(Tone::Bad, html! {
                strong { (words::failed(l, node)) } "\n" span lang="en" { (why) }
            }))
        } @else if status.empty {
            div #empty { (note(Tone::Ok, words::empty(l, node))) }
        }
    }
}

fn application(
    l: Language,
    cluster_status: &ClusterStatus,
    survey: &EvacuationSurvey,
    module: &ModuleStatus,
    is_running: bool,
) -> Html {
    let serving = cluster_status.module(&module.name).map(|it| it.verdict.serving.join(", "));
    let (tone, text) = match survey.decide(module) {
        Ok(None) => match serving.filter(|nodes| !nodes.is_empty()) {
            Some(nodes) => (Tone::Ok, words::runs_on(l, nodes)),
            None => (Tone::Warn, words::runs_nowhere(l)),
        },
        Ok(Some(Departure::HandOver { to })) => (Tone::Off, words::moves(l, to)),
        Ok(Some(Departure::Drain)) => (Tone::Off, words::drains(l, super::DRAIN_SECONDS_DEFAULT)),
        Ok(Some(Departure::Stop)) => (Tone::Off, words::stops(l)),
        Err(_) if is_running => (Tone::Warn, words::is_moving(l)),
        Err(Obstacle::NoSecondary) => (Tone::Bad, words::no_secondary(l)),
        Err(Obstacle::LastMember) => (Tone::Bad, words::last_member(l)),
        Err(Obstacle::Unproven(node)) => (Tone::Bad, words::unproven(l, node)),
        Err(Obstacle::InTransition) => (Tone::Warn, words::in_transition(l)),
        Err(Obstacle::FailoverOff(node)) => (Tone::Bad, words::failover_off(l, node)),
        Err(Obstacle::NoWitness(node)) => (Tone::Bad, words::no_witness(l, node)),
        Err(Obstacle::Address(node, why)) => (Tone::Bad, words::no_address(l, node, why)),
    };
    fact(tone, html! { a href={ "/modules/" (module.name) } { (module.name) } " – " (text) })
}

fn buttons(visit: &Visit, survey: &EvacuationSurvey, status: &EvacuationStatus) -> Html {
    let (l, node) = (visit.language, &survey.own.name);
    if !visit.may(AccountRole::Control) {
        return html! { p.soft { (page::words::may_only_look(l)) } };
    }
    let (query, host) = (format!("?node={}", escaped(node)), quoted(node));
    let departures = survey.departures();
    html! {
        @if !departures.as_ref().is_ok_and(Vec::is_empty) {
            form #begin .stacked method="post" action={ "/evacuate" (query) } {
                div.acts { button.danger disabled[departures.is_err()] { (words::title(l, node)) } }
                (command(l, &format!("havre -H {host} evacuate")))
            }
        }
        @if !status.to_start.is_empty() || status.failure.is_some() {
            form #end .stacked method="post" action={ "/evacuate/end" (query) } {
                @if !status.to_start.is_empty() {
                    p { (words::about_return(l, status.to_start.join(", "), node)) }
                }
                div.acts { button.main { (words::bring_back(l, node)) } }
                (command(l, &format!("havre -H {host} start --all")))
            }
        }
    }
}

fn known(visit: &Visit, node: String) -> Result<String, page::answer::FormRefusal> {
    match visit.console.nodes().contains(&node) {
        true => Ok(node),
        false => Err(page::words::not_found(visit.language, node).into()),
    }
}

async fn begin(visit: Visit, Query(query): Query<EvacuationQuery>) -> FormResult {
    let node = known(&visit, query.node)?;
    let begun = job::begin(Arc::clone(&visit.console), visit.caller(), node).await;
    begun.map_err(|error| words::not_done(visit.language, format!("{error:#}")))?;
    Ok(FormAnswer::Show(Html::default()))
}

async fn end(visit: Visit, Query(query): Query<EvacuationQuery>) -> FormResult {
    let node = known(&visit, query.node)?;
    let ended = job::end(Arc::clone(&visit.console), visit.caller(), node).await;
    ended.map_err(|error| words::not_done(visit.language, format!("{error:#}")))?;
    Ok(FormAnswer::GoTo("/".to_owned()))
}
