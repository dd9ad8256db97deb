//! Shows which heartbeats each node receives on each network, as reported by that node.

use std::{collections::BTreeMap, time::SystemTime};

use havre_core::{status::ResyncProgress, verdict::VerdictCause};
use havre_runtime::events::time::unix_ms;
use maud::{Html, html};

use super::words;
use crate::{
    cluster_status::{ClusterStatus, NodeOverview},
    page::parts::{Tone, fact, moment},
    words::Language,
};

/// Whether heartbeats arrive, by peer and by network. Heartbeats are sent per module, so a peer has
/// no entry unless it shares a module with the node.
pub(super) type HeardPeers<'a> = BTreeMap<&'a str, BTreeMap<&'a str, bool>>;

pub(super) fn heard_by(node: &NodeOverview) -> HeardPeers<'_> {
    let mut heard = HeardPeers::new();
    let modules = node.current().into_iter().flat_map(|answer| &answer.snapshot.node.modules);
    for peer in modules.flat_map(|module| &module.peers) {
        for (_, network, arrives) in &peer.links {
            *heard.entry(&peer.name).or_default().entry(network).or_default() |= *arrives;
        }
    }
    heard
}

pub(super) fn render(l: Language, cluster_status: &ClusterStatus) -> Html {
    html! {
        section.card {
            h2 { (words::connections(l)) }
            div.columns {
                @for node in &cluster_status.nodes { (statement(l, cluster_status, node)) }
            }
        }
    }
}

fn statement(l: Language, cluster_status: &ClusterStatus, node: &NodeOverview) -> Html {
    let heard = heard_by(node);
    html! {
        div.srv data-node=(node.name) {
            h3 { (words::says(l, &node.name)) }
            @for (peer, networks) in &heard {
                @for (network, arrives) in networks {
                    @if *arrives {
                        (fact(Tone::Ok, words::heard_on(l, peer, network)))
                    } @else {
                        (fact(Tone::Bad, words::not_heard_on(l, peer, network)))
                    }
                }
            }
            @if let Some(answer) = node.current() {
                @if heard.is_empty() { (fact(Tone::Off, words::no_heartbeats(l))) }
                (match answer.snapshot.node.witness {
                    _ if answer.snapshot.node.has_cloned_witness() => {
                        fact(Tone::Warn, words::witness_cloned(l))
                    }
                    Some(true) => fact(Tone::Ok, words::witness_answers(l)),
                    Some(false) => fact(Tone::Warn, words::witness_silent(l)),
                    None => fact(Tone::Off, words::no_witness(l)),
                })
                @for module in &answer.snapshot.node.modules {
                    @if let Some(progress) = module.resync { (copying(l, &module.name, progress)) }
                    @let cause = cluster_status.module(&module.name).map(|it| &it.verdict.cause);
                    @if cause == Some(&VerdictCause::TwoPrimaries) {
                        (fact(Tone::Bad, html! {
                            (words::runs_apart(l, &module.name)) " "
                            (moment(answer.wall_ms(module.since)))
                        }))
                    }
                }
            } @else {
                (fact(Tone::Off, words::cannot_be_asked(l)))
                @if let Some(last) = &node.answer {
                    @let at_ms = unix_ms(SystemTime::now() - last.confirmed.elapsed());
                    p { (words::last_answer(l)) " " (moment(at_ms / 1_000 * 1_000)) }
                }
                @if let Some(why) = &node.silence { p.help lang="en" { (why) } }
            }
        }
    }
}

fn copying(l: Language, module: &str, progress: ResyncProgress) -> Html {
    let ResyncProgress { bytes_copied, elapsed, .. } = progress;
    let speed = l.bytes(bytes_copied / elapsed.as_secs().max(1));
    fact(Tone::Warn, words::copying(l, module, l.bytes(bytes_copied), speed))
}
