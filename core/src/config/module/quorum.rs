//! Determines the quorum policy, which decides which node may run the application when all
//! heartbeats are lost. The policy follows from `quorum=`, `<witness>` and `<splitbrain>`.

use std::net::IpAddr;

use crate::config::{
    checker::splitbrain_hosts,
    cluster::ClusterConfig,
    error::DiagnosticReport,
    module::{QuorumPolicy, ServiceMode},
    read::ElementReader,
    value,
};

pub(super) fn build(
    service: ElementReader<'_>,
    cluster: &ClusterConfig,
    report: &mut DiagnosticReport<'_>,
) -> QuorumPolicy {
    let checkers: Vec<ElementReader<'_>> =
        service.children("check").flat_map(|check| check.children("splitbrain")).collect();
    let mut targets: Vec<IpAddr> = Vec::new();
    for checker in &checkers {
        targets.extend(splitbrain_hosts(*checker, Some(report)));
    }
    if let [_, second, ..] = checkers.as_slice() {
        let message = "the module has a second <splitbrain>";
        report.error(second.at(), message, "list all addresses in the arg of one <splitbrain>");
    }
    let at = service.at_attribute("quorum");
    let note_unused_splitbrain = |why: &str, report: &mut DiagnosticReport<'_>| {
        if let Some(checker) = checkers.first() {
            let message = format!("<splitbrain> has no effect: {why}");
            let remedy = "remove it, or write <service quorum=\"ping\">";
            report.notice(checker.at(), message, remedy);
        }
    };
    match service.word("quorum") {
        Some("none") => {
            note_unused_splitbrain("quorum=\"none\" uses no tie-breaker", report);
            QuorumPolicy::None
        }
        Some("ping") => {
            if checkers.is_empty() {
                let message = "quorum=\"ping\" without a <splitbrain> checker";
                let remedy = "add <check><splitbrain exec=\"ping\" arg=\"ADDRESS\"/></check>";
                report.error(at, message, remedy);
            }
            QuorumPolicy::Ping(targets)
        }
        Some("lease") => {
            if cluster.witness.is_none() {
                let message = "quorum=\"lease\" without a witness";
                let remedy = "add <witness addr=\"...\"/> to <cluster> in cluster.xml";
                report.error(at, message, remedy);
            }
            note_unused_splitbrain("the witness decides", report);
            QuorumPolicy::Lease
        }
        _ if cluster.witness.is_some() => {
            note_unused_splitbrain("the witness of cluster.xml decides", report);
            QuorumPolicy::Lease
        }
        _ if !checkers.is_empty() => QuorumPolicy::Ping(targets),
        _ => {
            let message = "no witness: if all networks between the nodes fail, both nodes run the \
                application (split brain)";
            let remedy =
                "run a witness on a third machine and add <witness addr=\"...\"/> to cluster.xml";
            report.notice(service.at(), message, remedy);
            QuorumPolicy::None
        }
    }
}

/// Warns if a farm's TCP checker connects to the module's own virtual IP address. Such a checker
/// tests whichever node the connection happens to reach.
pub(super) fn check_through_own_address(
    service: ElementReader<'_>,
    mode: ServiceMode,
    report: &mut DiagnosticReport<'_>,
) {
    if mode != ServiceMode::Farm {
        return;
    }
    let interfaces = service.children("vip").flat_map(|vip| vip.children("interface_list"));
    let nics = interfaces.flat_map(|list| list.children("interface"));
    let virtuals = nics.flat_map(|nic| nic.children("virtual_interface"));
    let addresses = virtuals.flat_map(|v| v.children("virtual_addr"));
    let own: Vec<IpAddr> = addresses.filter_map(|address| address.address("addr")).collect();
    for tcp in service.children("check").flat_map(|check| check.children("tcp")) {
        for to in tcp.children("to") {
            let target = to.word("addr").and_then(value::address);
            if target.is_some_and(|target| own.contains(&target)) {
                let message = "this checker connects to the farm's virtual IP address, so it \
                    tests whichever node accepts the connection and not necessarily this node";
                report.warning(
                    to.at_attribute("addr"),
                    message,
                    "check one of the node's own addresses",
                );
            }
        }
    }
}
