//! The audit log. It merges the command logs of all nodes into one list, and converts the times to
//! the local clock.

use std::time::{Duration, UNIX_EPOCH};

use axum::{http::header::CONTENT_DISPOSITION, response::IntoResponse, routing::get};
use futures_util::future::join_all;
use havre_runtime::{
    events::time::{ms_of_stamp, stamp},
    terminal,
};
use maud::{Html, html};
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
/// The downloaded file contains at most this many entries from each node.
const SAVED_MAX: usize = 20_000;
/// How long to wait for a node. The time is short, because the console reports a lost connection if
/// a page takes five seconds to load.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

struct AuditEntry<'a> {
    ms: u64,
    node: &'a str,
    /// `WHAT | WHO | OUTCOME`.
    text: String,
}

#[derive(Default)]
struct Record<'a> {
    /// The entries, oldest first.
    rows: Vec<AuditEntry<'a>>,
    silent: Vec<&'a str>,
}

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Monitor, FILE_PATH, get(file));
}

async fn of_node<'a>(
    console: &Console,
    node: &'a str,
    count: usize,
) -> Option<Vec<AuditEntry<'a>>> {
    let ahead_ms = console.cluster_status().node(node)?.current()?.clock_offset_ms.unwrap_or(0);
    let reply = timeout(ANSWER_TIMEOUT, console.client(node).commands(count)).await.ok()?.ok()?;
    let rows = reply.entries.iter().map(|entry| {
        let ms = ms_of_stamp(&entry.time).unwrap_or(0).saturating_sub_signed(ahead_ms);
        AuditEntry { ms, node, text: terminal::line(&entry.text).to_string() }
    });
    Some(rows.collect())
}

async fn gather(console: &Console, count: usize) -> Record<'_> {
    let asked = join_all(console.nodes().iter().map(|node| of_node(console, node, count)));
    let mut record = Record::default();
    for (rows, node) in asked.await.into_iter().zip(console.nodes()) {
        match rows {
            Some(rows) => record.rows.extend(rows),
            None => record.silent.push(node),
        }
    }
    record.rows.sort_by_key(|row| row.ms);
    record
}

pub(super) async fn card(visit: &Visit) -> Html {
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
                    @for row in record.rows.iter().rev().take(SHOWN_MAX) {
                        tr {
                            td { (moment(row.ms)) " " span.tag { (row.node) } }
                            @for (name, text) in columns.iter().zip(row.text.splitn(3, " | ")) {
                                td data-l=(name) { span lang="en" { (text) } }
                            }
                        }
                    }
                }
            }
        }
    }
}

/// Serves the audit log as plain text. It is not CSV, because a spreadsheet would execute any entry
/// that looks like a formula.
async fn file(visit: Visit) -> impl IntoResponse {
    let Record { rows, silent } = gather(&visit.console, SAVED_MAX).await;
    let missing = silent.iter().map(|node| words::part_missing(visit.language, node) + "\n");
    let lines = rows.iter().map(|AuditEntry { ms, node, text }| {
        format!("{} UTC | {node} | {text}\n", stamp(UNIX_EPOCH + Duration::from_millis(*ms)))
    });
    let name = [(CONTENT_DISPOSITION, "attachment; filename=havre-record.txt")];
    (name, missing.chain(lines).collect::<String>())
}
