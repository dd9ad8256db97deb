//! The table with the version, clock, free disk space and certificate of each server.

use std::{collections::BTreeMap, time::Duration};

use havre_runtime::{
    api::client::escaped,
    events::time::{date_of, now_ms},
};
use maud::{Html, html};

use super::{
    facts::{DiskRoom, KnownFacts, MachineFacts},
    words,
};
use crate::{
    cluster_status::{ClusterStatus, NodeAnswer},
    page::parts::{Tone, fact},
    words::Language,
};

/// Clock offsets below this value are not reported, because the logs are still easy to compare.
const CLOCK_TOLERANCE: Duration = Duration::from_secs(1);
/// A disk is nearly full when less than `1 / ROOM_PARTS` of it is free.
const ROOM_PARTS: u64 = 20;
/// The page starts to warn this long before a certificate expires. The node's log starts warning at
/// the same time.
const CERTIFICATE_WARNING_S: u64 = 180 * 86_400;

pub(super) fn render(
    l: Language,
    own: &str,
    cluster_status: &ClusterStatus,
    known: &BTreeMap<String, KnownFacts>,
) -> Html {
    let heads = [words::version(l), words::clock(l), words::room(l), words::certificate(l)];
    html! {
        table.stack {
            thead { tr {
                th scope="col" { (words::server(l)) }
                @for head in &heads { th scope="col" { (head) } }
            } }
            @for node in &cluster_status.nodes {
                @let facts = known.get(&node.name).and_then(|known| known.facts.as_ref());
                @let cells = [
                    node.current().map(|answer| version(l, own, answer)),
                    match node.current().and_then(|answer| answer.clock_offset_ms) {
                        _ if node.name == own => Some(html! { (words::reference(l)) }),
                        ahead_ms => ahead_ms.map(|ahead_ms| clock(l, own, ahead_ms)),
                    },
                    facts.and_then(|facts| free_space(l, facts)),
                    facts.and_then(|facts| facts.certificate_end_s).map(|end| certificate(l, end)),
                ];
                tr data-node=(node.name) {
                    th scope="row" {
                        (node.name)
                        div.help {
                            @let path = format!("/evacuate?node={}", escaped(&node.name));
                            a href=(path) { (words::evacuate(l)) }
                        }
                    }
                    @for (head, cell) in heads.iter().zip(cells) {
                        td data-l=(head) {
                            (cell.unwrap_or_else(|| html! { span.soft { (words::not_known(l)) } }))
                        }
                    }
                }
            }
        }
    }
}

fn version(l: Language, own: &str, answer: &NodeAnswer) -> Html {
    html! {
        (answer.about.version)
        @if answer.about.version != env!("CARGO_PKG_VERSION") {
            (fact(Tone::Warn, words::other_version(l, own)))
        }
        div.help { (answer.about.system) }
    }
}

fn clock(l: Language, own: &str, ahead_ms: i64) -> Html {
    match Duration::from_millis(ahead_ms.unsigned_abs()) {
        apart if apart < CLOCK_TOLERANCE => html! { (words::same_time(l, own)) },
        apart if ahead_ms > 0 => fact(Tone::Warn, words::ahead(l, l.span(apart), own)),
        apart => fact(Tone::Warn, words::behind(l, l.span(apart), own)),
    }
}

fn free_space(l: Language, facts: &MachineFacts) -> Option<Html> {
    let line = |what: String, room: DiskRoom| {
        html! {
            div { (what) ": " (l.bytes(room.free_bytes)) }
            @if room.free_bytes < room.total_bytes / ROOM_PARTS {
                (fact(Tone::Warn, words::nearly_full(l)))
            }
        }
    };
    let state = facts.state?;
    Some(html! {
        @for (module, room) in &facts.data { (line(words::data_of(l, module), *room)) }
        (line(words::state_and_logs(l), state))
    })
}

fn certificate(l: Language, end_s: u64) -> Html {
    html! {
        (words::until(l, date_of(end_s)))
        @if end_s < now_ms() / 1_000 + CERTIFICATE_WARNING_S {
            (fact(Tone::Warn, html! { (words::renew(l)) " " code { "havre cluster renew" } }))
        }
    }
}
