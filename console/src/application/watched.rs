//! The table of an application's checks, with the result of each check on each server.

use std::collections::BTreeSet;

use havre_core::resource::{ResourceName, ResourceState};
use maud::{Html, html};

use super::words;
use crate::{
    cluster_status::{ClusterStatus, ModuleOverview},
    page::parts::{Tone, fact, moment},
    words::Language,
};

/// Returns the label of a resource. Returns `None` for resources that only repeat the module's
/// state and switches.
fn label(l: Language, name: &ResourceName) -> Option<String> {
    let id = name.id();
    Some(match name.class() {
        "rfs" | "usersetting" | "state" => return None,
        "proc" => words::process(l, id),
        "heartbeat" => words::heartbeats(l, id),
        "tcp" => words::port(l, id),
        "intf" => words::network_interface(l, id),
        "ip" => words::address(l, id),
        "ping" => words::ping(l, id),
        "service" => words::service(l, id),
        "module" => words::module(l, id),
        "custom" => words::custom(l, id),
        _ => name.to_string(),
    })
}

pub(super) fn table(l: Language, cluster_status: &ClusterStatus, module: &ModuleOverview) -> Html {
    let statuses =
        module.members.iter().filter_map(|node| cluster_status.status(node, &module.name));
    let resources = statuses.flat_map(|status| &status.checks.resources);
    let rows: BTreeSet<_> =
        resources.filter_map(|found| Some((label(l, &found.name)?, &found.name))).collect();
    let witness = |node: &String| cluster_status.node(node)?.current()?.snapshot.node.witness;
    let unknown = || fact(Tone::Off, words::not_known(l));
    html! {
        h2 { (words::watched(l)) }
        table.stack {
            thead { tr { td {} @for node in &module.members { th scope="col" { (node) } } } }
            @for (label, name) in rows {
                tr {
                    th scope="row" { (label) }
                    @for node in &module.members {
                        @let found = finding(l, cluster_status, module, node, name);
                        td data-l=(node) { (found.unwrap_or_else(unknown)) }
                    }
                }
            }
            @if module.members.iter().any(|node| witness(node).is_some()) {
                tr {
                    th scope="row" { (words::witness(l)) }
                    @for node in &module.members {
                        td data-l=(node) {
                            @match witness(node) {
                                Some(true) => (fact(Tone::Ok, words::in_order(l))),
                                Some(false) => (fact(Tone::Bad, words::no_answer(l))),
                                None => (unknown()),
                            }
                        }
                    }
                }
            }
        }
    }
}

fn finding(
    l: Language,
    cluster_status: &ClusterStatus,
    module: &ModuleOverview,
    node: &str,
    name: &ResourceName,
) -> Option<Html> {
    let resources = &cluster_status.status(node, &module.name)?.checks.resources;
    let found = resources.iter().find(|found| found.name == *name)?;
    let since = moment(cluster_status.node(node)?.current()?.wall_ms(found.since));
    Some(match found.state {
        ResourceState::Up => fact(Tone::Ok, words::in_order(l)),
        ResourceState::Down => {
            fact(Tone::Bad, html! { (words::fails_since(l)) " " (since) br; (found.detail) })
        }
        _ if found.detail.is_empty() => html! { span.soft { (words::not_watched(l)) } },
        _ => fact(Tone::Off, &found.detail),
    })
}
