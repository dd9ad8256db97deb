//! The Servers page, which shows the connections between the servers and the health of each server.
//!
//! `hearing` renders the heartbeat connections, and `machines` renders the table of servers.
//! `finding` detects problems between the servers. `steps` gives recovery instructions, and
//! `support` builds the support archive. `facts` fetches the data that the cluster status does not
//! contain.

pub(crate) mod facts;
mod finding;
mod hearing;
mod machines;
mod steps;
mod support;
mod words;

use axum::routing::get;
use maud::{Html, html};

use crate::{
    page::{
        self, Screen,
        parts::{Tone, banner, note},
    },
    routes::RouteTable,
    visit::{AccountRole, Visit},
};

pub(crate) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, "/servers", get(show));
    facts::routes(table);
    support::routes(table);
}

async fn show(visit: Visit) -> Html {
    let (l, console) = (visit.language, &visit.console);
    let (cluster_status, facts) = (console.cluster_status(), facts::known(console));
    let findings = finding::all(&cluster_status);
    let is_fetching = facts.values().any(|known| known.is_fetching);
    let content = html! {
        div #findings .stacked data-region {
            @for (at, finding) in findings.iter().enumerate() {
                @let (tone, headline, text) = finding.describe(l, console);
                @if at == 0 {
                    (banner(tone, &headline, text))
                } @else {
                    (note(tone, html! { strong { (headline) } br; (text) }))
                }
            }
            @for node in &cluster_status.nodes {
                @let problems = node.current().map(|answer| &answer.snapshot.node.problems);
                @for problem in problems.into_iter().flatten() {
                    (note(Tone::Bad, html! { (node.name) ": " span lang="en" { (problem) } }))
                }
            }
        }
        div #hearing data-region { (hearing::render(l, &cluster_status)) }
        section #back .card data-region { (steps::back(l, console, &findings)) }
        section.card {
            h2 { (page::words::servers(l)) }
            div #machines data-region data-refresh[is_fetching] {
                (machines::render(l, console.own_name(), &cluster_status, &facts))
            }
            div.acts {
                @if visit.may(AccountRole::Admin) {
                    a.btn href=(support::PATH) download { (words::save_for_support(l)) }
                } @else {
                    button disabled { (words::save_for_support(l)) }
                }
                a.btn href="/trust" { (words::trust(l)) }
            }
            p.help { (words::about_support(l)) }
        }
        section.card {
            h2 { (words::steps::change_cluster(l)) }
            p { (words::steps::about_changes(l)) }
            div.acts {
                @if visit.may(AccountRole::Admin) {
                    a.btn href="/members" { (words::steps::change_cluster(l)) }
                } @else {
                    button disabled { (words::steps::change_cluster(l)) }
                }
            }
        }
    };
    page::whole(&visit, Screen::Servers, &page::words::servers(l), content)
}
