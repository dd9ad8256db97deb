//! Who decides when all heartbeats are lost: `quorum=`, `<witness>` and `<splitbrain>`.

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
        let message = "a second <splitbrain>";
        report.error(second.at(), message, "name all addresses in the arg of one <splitbrain>");
    }
    let at = service.at_attribute("quorum");
    let idle = |why: &str, report: &mut DiagnosticReport<'_>| {
        if let Some(checker) = checkers.first() {
            let message = format!("<splitbrain> has no effect: {why}");
            let remedy = "remove it, or write <service quorum=\"ping\">";
            report.notice(checker.at(), message, remedy);
        }
    };
    match service.word("quorum") {
        Some("none") => {
            idle("quorum=\"none\" asks nobody", report);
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
            idle("the witness decides", report);
            QuorumPolicy::Lease
        }
        _ if cluster.witness.is_some() => {
            idle("the witness of cluster.xml decides", report);
            QuorumPolicy::Lease
        }
        _ if !checkers.is_empty() => QuorumPolicy::Ping(targets),
        _ => {
            let message = "no witness: if all networks between the nodes fail, both run";
            let remedy = "add <witness addr=\"...\"/> to cluster.xml, a third machine";
            report.notice(service.at(), message, remedy);
            QuorumPolicy::None
        }
    }
}

/// Warns of a TCP checker that goes through the module's own virtual address: in a farm it tests
/// whichever node the connection happens to reach.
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
                let message = "this checker goes through the farm's virtual address: it tests \
                               whichever node answers, not this one";
                report.warning(to.at_attribute("addr"), message, "check an address of the node");
            }
        }
    }
}
