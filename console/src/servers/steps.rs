//! Instructions for recovering a server or the witness. They use the actual names, addresses and
//! ports of this cluster.

use std::collections::BTreeSet;

use havre_runtime::{
    api::remote::ADMIN_PORT_DEFAULT,
    system::host::{SHOW_TRACE, START_DAEMON},
};
use maud::{Html, html};

use super::{finding::ServerFinding, words::steps as words};
use crate::{context::Console, words::Language};

const WITNESS_UNIT: &str = "havre-witness";

/// Renders one step: a sentence, and the commands to run on the machine `on`.
fn step<T: AsRef<str>>(sentence: String, on: &str, lines: impl IntoIterator<Item = T>) -> Html {
    html! {
        li { (sentence) @for line in lines { div { code data-on=(on) { (line.as_ref()) } } } }
    }
}

fn addresses(console: &Console, node: &str) -> String {
    let cluster = console.membership.config();
    let places = cluster.lans.iter().flat_map(|lan| &lan.nodes);
    let own = places.filter(|place| cluster.name_of(place.node) == node);
    own.map(|place| place.addr.as_str()).collect::<Vec<_>>().join(", ")
}

pub(super) fn back(l: Language, console: &Console, found: &BTreeSet<ServerFinding<'_>>) -> Html {
    let cluster = console.membership.config();
    let admin_port = console.ports.admin.unwrap_or(ADMIN_PORT_DEFAULT);
    let service = |on: &str, unit: &str| {
        // A witness that joined with a setup code runs under the unit `havre`.
        let start = match unit {
            WITNESS_UNIT => format!(
                "if systemctl is-enabled -q havre; then systemctl start havre; else systemctl \
                 start {unit}; fi"
            ),
            _ => format!("systemctl start {unit}"),
        };
        let mut lines = vec![start, "journalctl -u 'havre*' -n 50".to_owned()];
        if cfg!(windows) {
            // The witness does not report its operating system, so show its commands for both
            // Windows and Linux.
            lines.retain(|_| unit == WITNESS_UNIT);
            lines.iter_mut().for_each(|line| *line += " # Linux");
            lines.splice(0..0, [START_DAEMON, SHOW_TRACE].map(String::from));
        }
        step(words::start_service(l), on, lines)
    };
    let guide = |finding, title: String, steps: Html| {
        if found.contains(&finding) {
            html! { div { h3 { (title) } ol.todo { (steps) } } }
        } else {
            html! { details { summary { (title) } ol.todo { (steps) } } }
        }
    };
    html! {
        h2 { (words::if_silent(l)) }
        @for node in console.nodes().iter().filter(|node| *node != console.own_name()) {
            (guide(ServerFinding::Silent(node), words::get_back(l, node), html! {
                li { (words::switch_on(l, addresses(console, node))) }
                (service(node, "havre"))
                li { (words::open_ports(l, cluster.port, admin_port)) }
                li { (words::start_applications(l, node)) }
            }))
        }
        @if let Some(witness) = &cluster.witness {
            (guide(ServerFinding::WitnessSilent, words::get_witness_back(l), html! {
                li { (words::leave_servers_on(l)) }
                li { (words::switch_on(l, &witness.addr)) }
                (service("witness", WITNESS_UNIT))
                li { (words::open_witness_port(l, witness.port)) }
            }))
        }
    }
}
