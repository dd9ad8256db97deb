//! The page that lists the cluster's members, with one form for each kind of change.

use std::collections::BTreeMap;

use axum::{Form, routing::get};
use havre_core::{config::layout::LayoutEdit, wire::reconfiguration::LayoutStage};
use havre_runtime::system::host::either;
use maud::{Html, html};

use super::{ClusterMembers, ListedMember, MembersChange, change, members, words};
use crate::{
    page::{
        self, Screen,
        answer::{FormAnswer, FormResult},
        parts::{Tone, command, fact, note},
    },
    routes::RouteTable,
    setup::joining::{founding::host_in, words as joining},
    visit::{AccountRole, Visit},
    words::Language,
};

const PATH: &str = "/members";
/// The prefix of the fields that hold one address for each network, or for each node.
const ADDRESS: &str = "address:";

pub(super) fn routes(table: &mut RouteTable) {
    table.page(AccountRole::Admin, PATH, get(show).post(submit));
}

async fn show(visit: Visit) -> Html {
    let (l, all) = (visit.language, members(&visit.console));
    let others = || all.nodes.iter().filter(|node| node.name != visit.console.own_name());
    let content = html! {
        div.head { h1 { (words::title(l)) } a href="/servers" { (page::words::servers(l)) } }
        p { (words::explanation(l)) }
        section #members .card data-region data-refresh { (list(&visit, &all)) }
        section.card {
            h2 { (page::words::servers(l)) }
            (add_node(l, &all))
            @for node in others() {
                (replace_node(l, node, dead_spares(&visit, &all, &node.name)))
            }
            @for node in others().filter(|_| all.nodes.len() > 2) {
                (remove_node(l, &node.name, dead_spares(&visit, &all, &node.name)))
            }
            p.help { (words::own_node(l, visit.console.own_name())) }
        }
        @if all.nodes.len() > 2 { section.card { (place(&visit, &all)) } }
        section.card {
            h2 { (words::witness(l)) }
            (witness(l, &all, dead_spares(&visit, &all, "")))
        }
        section.card { h2 { (words::networks(l)) } (set_address(l, &all)) (add_network(l, &all)) }
    };
    page::whole(&visit, Screen::Servers, &words::title(l), content)
}

fn list(visit: &Visit, all: &ClusterMembers) -> Html {
    let (l, status) = (visit.language, visit.console.cluster_status());
    let heads = [words::addresses(l), words::applications(l), words::last_change(l)];
    let row = |name: &str, member: &ListedMember| {
        let runs = status.modules.iter().filter(|module| module.members.contains(&member.name));
        let runs: Vec<&str> = runs.map(|module| module.name.as_str()).collect();
        html! {
            tr data-node=(member.name) {
                th scope="row" { (name) }
                td data-l=(heads[0]) {
                    @for (network, address) in &member.addresses {
                        div {
                            (address) @if !network.is_empty() { span.soft { " (" (network) ")" } }
                        }
                    }
                }
                td data-l=(heads[1]) { @if runs.is_empty() { "–" } @else { (runs.join(", ")) } }
                td data-l=(heads[2]) {
                    (match member.stage {
                        _ if all.revision == 0 => html! { "–" },
                        LayoutStage::Applied => html! { (words::applied(l)) },
                        LayoutStage::Unknown => fact(Tone::Warn, words::not_received(l)),
                        LayoutStage::Stored | LayoutStage::Parted => {
                            fact(Tone::Warn, words::applying(l))
                        }
                    })
                }
            }
        }
    };
    html! {
        table.stack {
            thead { tr {
                th scope="col" { (words::member(l)) }
                @for head in &heads { th scope="col" { (head) } }
            } }
            @for node in &all.nodes { (row(&node.name, node)) }
            @if let Some(witness) = &all.witness { (row(&words::witness(l), witness)) }
        }
        @if let Some(failure) = &all.move_failure { (note(Tone::Warn, failure)) }
        @if let Some(reason) = &all.waiting_for {
            (note(Tone::Warn, html! { (words::in_progress(l)) " " span lang="en" { (reason) } }))
        }
    }
}

/// Renders one collapsed form. `change` is the value of [`LayoutEdit`]'s tag.
fn job(l: Language, title: &str, change: &str, line: &str, fields: Html) -> Html {
    html! {
        details data-job=(change) {
            summary { (title) }
            form.stacked method="post" action=(PATH) {
                input type="hidden" name="change" value=(change);
                (fields)
                div.acts { button.main { (title) } }
                div.answer {}
                (command(l, &format!("havre cluster {line}")))
            }
        }
    }
}

fn field(label: &str, name: &str, value: &str) -> Html {
    html! {
        label { (label) input name=(name) value=(value) autocapitalize="none" autocomplete="off"; }
    }
}

fn choice<'a>(
    label: &str,
    name: &str,
    options: impl Iterator<Item = &'a str>,
    chosen: &str,
) -> Html {
    html! {
        label { (label) select name=(name) {
            @for option in options { option value=(option) selected[option == chosen] { (option) } }
        } }
    }
}

fn code_field(l: Language) -> Html {
    html! {
        p.help { (words::read_code(l)) " " code { (either("sudo havre setup", "havre setup")) } }
        label {
            (joining::its_code(l))
            input.mono name="code" autocomplete="off" autocapitalize="characters" spellcheck="false"
                placeholder="XXXX-XXXX-XXXX-XXXX" required;
        }
    }
}

fn add_node(l: Language, all: &ClusterMembers) -> Html {
    let fields = html! {
        p { (words::about_adding(l)) }
        (field(&words::node_name(l), "node", ""))
        @for network in &all.networks {
            (field(&words::address_on(l, network), &format!("{ADDRESS}{network}"), ""))
        }
        (code_field(l))
    };
    job(l, &words::add_node(l), "add_node", "add-node NAME ADDRESS", fields)
}

/// Offers to remove the nodes, apart from `subject`, that run no module and do not respond.
fn dead_spares(visit: &Visit, all: &ClusterMembers, subject: &str) -> Html {
    let status = visit.console.cluster_status();
    let is_spare = |name: &String| status.modules.iter().all(|it| !it.members.contains(name));
    dead_nodes(visit, all, |name| name != subject && is_spare(name))
}

fn dead_nodes(visit: &Visit, all: &ClusterMembers, is_offered: impl Fn(&String) -> bool) -> Html {
    let status = visit.console.cluster_status();
    let is_dead = |name: &&String| status.node(name).is_none_or(|node| node.current().is_none());
    let names = all.nodes.iter().map(|node| &node.name).filter(|name| is_offered(name));
    html! {
        @for name in names.filter(is_dead) {
            label.choice {
                input type="checkbox" name="also_remove" value=(name);
                " " (words::also_remove(visit.language, name))
            }
        }
    }
}

fn replace_node(l: Language, node: &ListedMember, spares: Html) -> Html {
    let fields = html! {
        input type="hidden" name="node" value=(node.name);
        p { (words::about_replacing(l, &node.name)) }
        @for (network, address) in &node.addresses {
            (field(&words::address_on(l, network), &format!("{ADDRESS}{network}"), address))
        }
        (code_field(l))
        (spares)
    };
    let line = format!("replace-node {}", node.name);
    job(l, &words::replace_node(l, &node.name), "replace_node", &line, fields)
}

fn remove_node(l: Language, node: &str, spares: Html) -> Html {
    let fields = html! {
        input type="hidden" name="node" value=(node);
        p { (words::about_removing(l, node)) }
        (spares)
    };
    job(l, &words::remove_node(l, node), "remove_node", &format!("remove-node {node}"), fields)
}

fn place(visit: &Visit, all: &ClusterMembers) -> Html {
    let (l, status) = (visit.language, visit.console.cluster_status());
    html! {
        h2 { (words::applications(l)) }
        @for module in status.modules.iter().filter(|module| module.members.len() > 1) {
            @let title = words::place(l, &module.name);
            (job(l, &title, "place", &format!("place {} NODE NODE", module.name), html! {
                input type="hidden" name="module" value=(module.name);
                p { (words::about_placing(l)) }
                fieldset {
                    legend { (page::words::servers(l)) }
                    @for node in &all.nodes {
                        label.choice {
                            input type="checkbox" name="nodes" value=(node.name)
                                checked[module.members.contains(&node.name)];
                            " " (node.name)
                        }
                    }
                }
                (dead_nodes(visit, all, |_| true))
            }))
        }
    }
}

fn witness(l: Language, all: &ClusterMembers, spares: Html) -> Html {
    let address = all.witness.as_ref().and_then(|it| it.addresses.values().next());
    let address_field =
        field(&joining::its_address(l), "address", address.map_or("", String::as_str));
    let title = if address.is_some() { words::replace_witness(l) } else { words::add_witness(l) };
    let fields = html! { p { (words::about_witness(l)) } (address_field) (code_field(l)) (spares) };
    html! {
        (job(l, &title, "set_witness", "set-witness ADDRESS", fields))
        @if address.is_some() {
            @let fields = html! { p { (words::about_address(l)) } (address_field) };
            @let line = "set-address witness ADDRESS";
            (job(l, &words::move_witness(l), "set_witness_address", line, fields))
            @let warning = note(Tone::Warn, words::without_witness(l));
            (job(l, &words::remove_witness(l), "remove_witness", "remove-witness", warning))
        }
    }
}

fn set_address(l: Language, all: &ClusterMembers) -> Html {
    let fields = html! {
        p { (words::about_address(l)) }
        (choice(&words::server(l), "node", all.nodes.iter().map(|node| node.name.as_str()), ""))
        (choice(&words::network(l), "network", all.networks.iter().map(String::as_str), ""))
        (field(&words::new_address(l), "address", ""))
    };
    job(l, &words::set_address(l), "set_address", "set-address NODE ADDRESS", fields)
}

fn add_network(l: Language, all: &ClusterMembers) -> Html {
    let fields = html! {
        p { (words::about_network(l)) }
        (field(&words::network_name(l), "network", ""))
        @for node in &all.nodes {
            (field(&words::address_of(l, &node.name), &format!("{ADDRESS}{}", node.name), ""))
        }
    };
    job(l, &words::add_network(l), "add_network", "add-network NAME NODE=ADDRESS...", fields)
}

async fn submit(visit: Visit, Form(fields): Form<Vec<(String, String)>>) -> FormResult {
    let all = |name: &'static str| {
        fields.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.trim().to_owned())
    };
    let text = |name| all(name).next().unwrap_or_default();
    // Users may paste the whole URL that `havre setup` prints.
    let host = |typed: &str| host_in(typed).unwrap_or(typed).to_owned();
    let filled = fields.iter().filter(|(_, value)| !value.trim().is_empty());
    let addresses: BTreeMap<String, String> = filled
        .filter_map(|(key, value)| Some((key.strip_prefix(ADDRESS)?.to_owned(), host(value))))
        .collect();
    let (node, network, address) = (text("node"), text("network"), host(&text("address")));
    let edit = match text("change").as_str() {
        "add_node" => LayoutEdit::AddNode { node, addresses },
        "replace_node" => LayoutEdit::ReplaceNode { node, addresses },
        "remove_node" => LayoutEdit::RemoveNode { node },
        "set_witness" => LayoutEdit::SetWitness { address },
        "set_witness_address" => LayoutEdit::SetWitnessAddress { address },
        "remove_witness" => LayoutEdit::RemoveWitness,
        "add_network" => LayoutEdit::AddNetwork { network, addresses },
        "set_address" => LayoutEdit::SetAddress { node, network, address },
        "place" => LayoutEdit::Place { module: text("module"), nodes: all("nodes").collect() },
        _ => return Err(words::reload(visit.language).into()),
    };
    let request =
        MembersChange { edit, code: all("code").next(), also_remove: all("also_remove").collect() };
    let changed = change(&visit.console, visit.caller(), visit.language, request).await;
    changed.map_err(|refusal| refusal.to_string())?;
    // The wizard posts its own form here, and its other answers must stay on the page.
    Ok(match all("stay").next() {
        Some(_) => FormAnswer::Show(note(Tone::Ok, words::applied(visit.language))),
        None => FormAnswer::GoTo(PATH.to_owned()),
    })
}
