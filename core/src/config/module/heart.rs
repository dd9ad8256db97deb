//! Parses `<heart>`, which sets the networks and timeouts of the heartbeats between the two nodes
//! of a mirror.

use std::time::Duration;

use crate::{
    config::{
        cluster::{ClusterConfig, LinkTiming},
        error::DiagnosticReport,
        module::{HeartConfig, HeartbeatConfig},
        read::ElementReader,
        suggest,
        time::DurationText,
    },
    ids::NodeId,
};

/// A timeout of fewer heartbeat intervals than this causes a warning, because `pulse` is then far
/// from the interval that the nodes use.
const PULSES_MIN: u32 = 3;

pub(super) fn build(
    service: ElementReader<'_>,
    cluster: &ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> Option<(HeartConfig, Vec<NodeId>)> {
    let Some(view) = service.child("heart") else {
        let message = "<service mode=\"mirror\"> contains no <heart>";
        let lan = cluster.lans.first().map_or("default", |lan| lan.name.as_str());
        let remedy = format!("add <heart><heartbeat name=\"{lan}\"/></heart>");
        if report.is_intact() {
            report.error(service.at(), message, remedy);
        }
        return None;
    };
    let timing = LinkTiming {
        pulse: view.time_or_default("pulse"),
        timeout: view.time_or_default("timeout"),
    };
    check_timing(view, timing, report);
    let mut config = HeartConfig { timing, heartbeats: Vec::new() };
    let members = members(view, cluster);
    for view in view.children("heartbeat") {
        if let Some(heartbeat) = heartbeat(view, &config, cluster, &members, report) {
            config.heartbeats.push(heartbeat);
        }
    }
    if members.len() != 2 && !config.heartbeats.is_empty() && !report.has_errors() {
        let lan = &config.heartbeats[0].name;
        let message =
            format!("a mirror needs exactly 2 nodes, the network {lan} has {}", members.len());
        let remedy = "choose its two nodes with `havre cluster place MODULE NODE NODE`, or use a \
            <lan> of cluster.xml that contains only those two nodes";
        report.error(view.at(), message, remedy);
    }
    Some((config, members))
}

/// Returns the settings of a module without `<heart>`: the default timing and no networks.
pub(super) fn none() -> HeartConfig {
    let timing = LinkTiming { pulse: Duration::from_millis(700), timeout: Duration::from_secs(30) };
    HeartConfig { timing, heartbeats: Vec::new() }
}

/// Returns the module's nodes. They are the nodes on the first of its heartbeat networks that
/// exists in the cluster.
///
/// In a two-node cluster, the result is always both nodes. This lets the caller report a heartbeat
/// network that lacks one of them.
fn members(heart: ElementReader<'_>, cluster: &ClusterConfig) -> Vec<NodeId> {
    if cluster.nodes.len() == 2 {
        return cluster.node_ids().collect();
    }
    let names = heart.children("heartbeat").filter_map(|heartbeat| heartbeat.word("name"));
    let lan = names.filter_map(|name| cluster.lans.iter().find(|lan| lan.name == name)).next();
    let mut members: Vec<NodeId> = lan.iter().flat_map(|l| &l.nodes).map(|n| n.node).collect();
    members.sort_unstable();
    members
}

fn check_timing(view: ElementReader<'_>, timing: LinkTiming, report: &mut DiagnosticReport<'_>) {
    if timing.timeout < timing.pulse * PULSES_MIN {
        let message = format!(
            "timeout {} is less than {PULSES_MIN} x pulse {}, so heartbeats are sent every {} \
             instead",
            DurationText(timing.timeout),
            DurationText(timing.pulse),
            DurationText(timing.mirror_pulse())
        );
        let remedy = format!("write pulse=\"{}\" or less", (timing.timeout / 4).as_millis());
        report.warning(view.at_attribute("timeout"), message, remedy);
    }
}

fn heartbeat(
    view: ElementReader<'_>,
    heart: &HeartConfig,
    cluster: &ClusterConfig,
    members: &[NodeId],
    report: &mut DiagnosticReport<'_>,
) -> Option<HeartbeatConfig> {
    let timing = LinkTiming {
        pulse: view.time("pulse").unwrap_or(heart.timing.pulse),
        timeout: view.time("timeout").unwrap_or(heart.timing.timeout),
    };
    if timing != heart.timing {
        check_timing(view, timing, report);
    }
    let name = view.word("name")?;
    let at = view.at_attribute("name");
    match cluster.lans.iter().find(|lan| lan.name == name) {
        None => {
            let known = cluster.lans.iter().map(|lan| lan.name.as_str());
            let message = format!("cluster.xml has no network {name}");
            report.error(at, message, suggest::remedy(name, known));
        }
        Some(lan) => {
            let lacks = |id: &&NodeId| !lan.nodes.iter().any(|n| n.node == **id);
            for node in members.iter().filter(lacks) {
                let node = cluster.name_of(*node);
                let message = format!("network {name} does not contain node {node}");
                report.error(
                    at,
                    message,
                    "add the node to that network in cluster.xml, or use another network",
                );
            }
            for node in lan.nodes.iter().filter(|n| !members.contains(&n.node)) {
                let node = cluster.name_of(node.node);
                let message = format!(
                    "network {name} contains node {node}, which does not belong to this module"
                );
                report.error(at, message, "use a network with the same two nodes");
            }
        }
    }
    if heart.heartbeats.iter().any(|h| h.name == name) {
        let message = format!("two heartbeats on network {name}");
        report.error(at, message, "keep one <heartbeat> per network");
    }
    let ident = view.word("ident").unwrap_or(name);
    if heart.heartbeats.iter().any(|h| h.ident == ident) {
        let message = match ident {
            "flow" => "a second heartbeat has ident=\"flow\"".to_owned(),
            _ => format!("two heartbeats have the ident {ident}"),
        };
        report.error(view.at_attribute("ident"), message, "give each heartbeat its own ident");
    }
    Some(HeartbeatConfig { name: name.to_owned(), ident: ident.to_owned(), timing })
}
