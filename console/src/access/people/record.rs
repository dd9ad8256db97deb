//! Who did what: the command logs of all nodes as one list, on this node's clock.

use std::time::{Duration, UNIX_EPOCH};

use axum::{http::header::CONTENT_DISPOSITION, response::IntoResponse, routing::get};
use futures_util::future::join_all;
use havre_runtime::{
    events::time::{ms_of_stamp, stamp},
    terminal,
};
use maud::{Markup, html};
use tokio::time::timeout;

use super::words;
use crate::{
    context::Console,
    page::parts::{Tone, moment, note},
    routes::RouteTable,
    visit::{AccountRole, Visit},
};

const FILE_PATH: &str = "/people/record.txt";
const SHOWN_MAX: usize = 50;
/// Of each node.
const SAVED_MAX: usize = 20_000;
/// A page that takes five seconds counts as lost.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

struct Deed<'a> {
    ms: u64,
    node: &'a str,
    /// `WHAT | WHO | OUTCOME`.
    text: String,
}

#[derive(Default)]
struct Record<'a> {
    /// Oldest first.
    deeds: Vec<Deed<'a>>,
    silent: Vec<&'a str>,
}

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, FILE_PATH, get(file));
}

async fn of_node<'a>(console: &Console, node: &'a str, count: usize) -> Option<Vec<Deed<'a>>> {
    let ahead_ms = console.cluster_status().node(node)?.current()?.clock_offset_ms.unwrap_or(0);
    let reply = timeout(ANSWER_TIMEOUT, console.client(node).commands(count)).await.ok()?.ok()?;
    let deeds = reply.entries.iter().map(|entry| {
        let ms = ms_of_stamp(&entry.time).unwrap_or(0).saturating_sub_signed(ahead_ms);
        Deed { ms, node, text: terminal::line(&entry.text).to_string() }
    });
    Some(deeds.collect())
}

async fn gather(console: &Console, count: usize) -> Record<'_> {
    let asked = join_all(console.nodes().iter().map(|node| of_node(console, node, count)));
    let mut record = Record::default();
    for (deeds, node) in asked.await.into_iter().zip(console.nodes()) {
        match deeds {
            Some(deeds) => record.deeds.extend(deeds),
            None => record.silent.push(node),
        }
    }
    record.deeds.sort_by_key(|deed| deed.ms);
    record
}

pub(super) async fn card(visit: &Visit) -> Markup {
    let (l, record) = (visit.language, gather(&visit.console, SHOWN_MAX).await);
    let columns = [words::what(l), words::who(l), words::outcome(l)];
    html! {
        section #record .card data-region {
            div.head { h2 { (words::who_did(l)) } a href=(FILE_PATH) { (words::save_as_file(l)) } }
            @for node in &record.silent { (note(Tone::Off, words::part_missing(l, node))) }
            table.stack {
                thead {
                    tr { th { (words::when_and_where(l)) } @for name in &columns { th { (name) } } }
                }
                tbody {
                    @for deed in record.deeds.iter().rev().take(SHOWN_MAX) {
                        tr {
                            td { (moment(deed.ms)) " " span.tag { (deed.node) } }
                            @for (name, text) in columns.iter().zip(deed.text.splitn(3, " | ")) {
                                td data-l=(name) { span lang="en" { (text) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Plain text: a spreadsheet would run what looks like a formula.
async fn file(visit: Visit) -> impl IntoResponse {
    let Record { deeds, silent } = gather(&visit.console, SAVED_MAX).await;
    let missing = silent.iter().map(|node| words::part_missing(visit.language, node) + "\n");
    let lines = deeds.iter().map(|Deed { ms, node, text }| {
        format!("{} UTC | {node} | {text}\n", stamp(UNIX_EPOCH + Duration::from_millis(*ms)))
    });
    let name = [(CONTENT_DISPOSITION, "attachment; filename=havre-record.txt")];
    (name, missing.chain(lines).collect::<String>())
}
