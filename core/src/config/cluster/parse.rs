//! Parses `cluster.xml`.

use std::{net::IpAddr, path::Path};

use crate::{
    config::{
        cluster::{ClusterConfig, Lan, LanNode, WITNESS_PORT_DEFAULT, WitnessAddress},
        error::{ConfigErrors, DiagnosticReport, Parsed, TextPosition},
        read::{self, ElementReader},
        schema::CLUSTER,
        suggest, value, xml,
    },
    ids::NodeId,
};

/// The maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 64;
/// The maximum number of networks in a cluster.
pub const LANS_MAX: usize = 16;

/// Parses the text of a `cluster.xml`. `file` is the name to use in diagnostics.
///
/// # Errors
/// Returns all diagnostics, in file order, if the file has any error. No configuration is returned
/// in that case.
pub fn parse(file: &Path, text: &str) -> Result<Parsed<ClusterConfig>, ConfigErrors> {
    let mut report = DiagnosticReport::new(file);
    let tops = xml::read(text, &mut report);
    let mut value = None;
    for top in &tops {
        if top.name == CLUSTER.name && value.is_none() {
            read::check(top, &CLUSTER, false, &mut report);
            value = Some(build(ElementReader::new(top, &CLUSTER), &mut report));
        } else if top.name == CLUSTER.name {
            report.error(
                top.at,
                "the file contains a second <cluster>",
                "keep one <cluster> per file",
            );
        } else {
            let remedy = match top.name.as_str() {
                "safe" => "this is a module's file, userconfig.xml".into(),
                name => suggest::remedy(name, [CLUSTER.name]),
            };
            report.error(top.at, format!("expected <cluster>, found <{}>", top.name), remedy);
        }
    }
    if value.is_none() && !report.has_errors() {
        let message = "the file contains no <cluster>";
        report.error(TextPosition { line: 1, column: 1 }, message, "begin the file with <cluster>");
    }
    report.finish(value)
}

fn build(cluster: ElementReader<'_>, report: &mut DiagnosticReport<'_>) -> ClusterConfig {
    let lans_view = cluster.child("lans");
    let port = lans_view.and_then(|lans| lans.port("port"));
    let mut config = ClusterConfig {
        port: port.unwrap_or(super::CLUSTER_PORT_DEFAULT),
        nodes: Vec::new(),
        lans: Vec::new(),
        witness: None,
        history: Default::default(),
    };
    for view in lans_view.iter().flat_map(|lans| lans.children("lan")) {
        lan(view, &mut config, report);
    }
    if let Some(view) = lans_view {
        check_whole(view, &config, report);
    }
    if let Some(view) = cluster.child("witness") {
        config.witness = witness(view, &config, report);
    }
    config
}

fn lan(view: ElementReader<'_>, config: &mut ClusterConfig, report: &mut DiagnosticReport<'_>) {
    let name = view.word("name").unwrap_or_default().to_owned();
    if !name.is_empty() && config.lans.iter().any(|lan| lan.name == name) {
        let message = format!("two networks are called {name}");
        report.error(view.at_attribute("name"), message, "give each network its own name");
    }
    let command = view.is_on("command");
    if command && config.lans.iter().any(|lan| lan.command) {
        let message = "a second network has command=\"on\"";
        report.error(
            view.at_attribute("command"),
            message,
            "set command=\"on\" on one network only",
        );
    }
    let mut lan = Lan { name, command, nodes: Vec::new() };
    for view in view.children("node") {
        if let Some(node) = node(view, &lan, config, report) {
            lan.nodes.push(node);
        }
    }
    if config.lans.len() < LANS_MAX {
        config.lans.push(lan);
    } else {
        let message = format!("more than {LANS_MAX} networks");
        report.error(view.at(), message, "remove some networks");
    }
}

fn node(
    view: ElementReader<'_>,
    lan: &Lan,
    config: &mut ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> Option<LanNode> {
    let name = view.word("name")?;
    let at = view.at_attribute("name");
    if name == "witness" {
        report.error(
            at,
            "a node is called witness",
            "choose another name, because witness is reserved",
        );
        return None;
    }
    let node = known_or_new(name, at, config, report)?;
    if lan.nodes.iter().any(|n| n.node == node) {
        let message = format!("node {name} occurs twice on network {}", lan.name);
        report.error(at, message, "remove one of the two");
    }
    let addr = value::host(view.word("addr")?);
    if let Some(other) = lan.nodes.iter().find(|n| n.addr == addr && n.node != node) {
        let message = format!("{} and {name} have the same address", config.name_of(other.node));
        report.error(view.at_attribute("addr"), message, "give each node its own address");
    }
    let local_addr = view.word("laddr").map(value::host);
    Some(LanNode { node, addr, local_addr })
}

fn known_or_new(
    name: &str,
    at: TextPosition,
    config: &mut ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> Option<NodeId> {
    if let Some(known) = config.node_named(name) {
        return Some(known);
    }
    if let Some(near) = config.nodes.iter().find(|n| n.eq_ignore_ascii_case(name)) {
        let message = format!("nodes {near} and {name} differ in case only");
        report.warning(at, message, "write the same name on every network");
    }
    if config.nodes.len() >= NODES_MAX {
        report.error(at, format!("more than {NODES_MAX} nodes"), "remove some nodes");
        return None;
    }
    config.nodes.push(name.to_owned());
    config.node_named(name)
}

fn check_whole(view: ElementReader<'_>, config: &ClusterConfig, report: &mut DiagnosticReport<'_>) {
    if report.has_errors() {
        // Skip these checks after an earlier error. A node or network might only seem to be missing
        // because its line could not be parsed.
        return;
    }
    let count = config.nodes.len();
    if count < 2 {
        let message = format!("the cluster has {count} node, it needs at least 2");
        report.error(view.at(), message, "add the other <node> to every <lan>");
    }
    if !config.lans.iter().any(|lan| lan.nodes.len() == count) {
        let message = "no network contains all nodes";
        let remedy = format!("make one <lan> with all of {}", config.nodes.join(", "));
        report.error(view.at(), message, remedy);
    }
    for (lan, view) in config.lans.iter().zip(view.children("lan")) {
        if lan.command && lan.nodes.len() < count {
            let message =
                format!("network {} has command=\"on\" but does not contain all nodes", lan.name);
            report.error(
                view.at(),
                message,
                "add the missing nodes, or move command=\"on\" to another network",
            );
        }
        check_reach(lan, view, report);
    }
}

/// Warns if the addresses on a network do not fit together, so that the nodes can never reach each
/// other.
fn check_reach(lan: &Lan, view: ElementReader<'_>, report: &mut DiagnosticReport<'_>) {
    let known = |node: &LanNode| {
        // Skip a node behind NAT, because its local address may be of another kind than its public
        // address.
        node.local_addr.is_none().then(|| node.addr.parse::<IpAddr>().ok()).flatten()
    };
    let differ = |of: fn(&IpAddr) -> bool| {
        let mut kinds = lan.nodes.iter().filter_map(known).map(|addr| of(&addr));
        kinds.next().is_some_and(|first| kinds.any(|kind| kind != first))
    };
    if differ(IpAddr::is_ipv4) {
        let message = format!("network {} has both IPv4 and IPv6 addresses", lan.name);
        let remedy =
            "IPv4 and IPv6 nodes cannot reach each other: use one address family on this network";
        report.warning(view.at(), message, remedy);
    } else if differ(IpAddr::is_loopback) {
        let message = format!("network {} mixes loopback addresses with other addresses", lan.name);
        let remedy = "write the address at which the other nodes reach this node";
        report.warning(view.at(), message, remedy);
    }
}

fn witness(
    view: ElementReader<'_>,
    config: &ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> Option<WitnessAddress> {
    let addr = value::host(view.word("addr")?);
    let same = |n: &&LanNode| n.addr == addr || n.local_addr.as_deref() == Some(addr.as_str());
    if let Some(node) = config.lans.iter().flat_map(|lan| &lan.nodes).find(same) {
        let message = format!("the witness has the address of node {}", config.name_of(node.node));
        report.error(view.at_attribute("addr"), message, "run the witness on a third machine");
    }
    Some(WitnessAddress { addr, port: view.port("port").unwrap_or(WITNESS_PORT_DEFAULT) })
}
