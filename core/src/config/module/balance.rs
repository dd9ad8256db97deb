//! Parses `<loadbalancing_list>`, which defines how a farm balances its load: which packets are
//! distributed, which header fields select the node, and which nodes take part.

use std::{collections::BTreeSet, net::IpAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    config::{
        cluster::ClusterConfig,
        error::DiagnosticReport,
        module::{InterfaceConfig, InterfaceKind},
        read::ElementReader,
        suggest, value,
    },
    ids::NodeId,
};

/// The maximum number of groups in a farm. The limit exists because the packet filter has a table
/// of fixed size with one entry per group.
pub const GROUPS_MAX: usize = 16;
/// The maximum number of rules in a farm.
pub const RULES_MAX: usize = 256;

/// The maximum number of virtual IP addresses on one interface, and the maximum number of port
/// rules for those addresses. The packet filter's tables have a fixed size (`ebpf/src/layout.rs`).
const FILTER_ADDRESSES_MAX: usize = 16;
const FILTER_RULES_MAX: usize = 64;

/// A `<group>` element: a set of rules. The traffic of all these rules is distributed over the same
/// nodes with the same weights.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct GroupConfig {
    /// The group's name. The group's resource is called `NAME_0`.
    pub name: String,
    /// The group's nodes and their weights, sorted by node ID. The default is every member of the
    /// farm, unless `<cluster>` lists specific nodes. At least one weight is greater than 0.
    pub hosts: Vec<HostPower>,
    /// The group's rules. There is at least one.
    pub rules: Vec<RuleConfig>,
}

/// A `<host>` element: one node of a group, with its weight.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostPower {
    pub node: NodeId,
    /// The node's weight. A node with weight 0 gets no traffic. The default is 1.
    pub power: u32,
}

/// A `<rule>` element. If several rules match a packet, the most specific one applies. A rule that
/// names an address comes before a rule that names only a port.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleConfig {
    /// The virtual IP address to which the rule applies, or `None` for all of the farm's addresses.
    pub addr: Option<IpAddr>,
    /// The destination port to which the rule applies, or `None` for all ports. It is always `None`
    /// for ARP.
    pub port: Option<u16>,
    pub protocol: RuleProtocol,
    /// The header fields that decide which node accepts a packet.
    pub filter: RuleFilter,
}

/// The `proto` attribute of a rule.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RuleProtocol {
    Tcp,
    Udp,
    /// Address resolution requests for the virtual IP: ARP and IPv6 neighbour discovery. This is
    /// allowed only with `vmac_directed`.
    Arp,
}

/// The `filter` attribute of a rule: the header fields that decide which node accepts a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum RuleFilter {
    /// The client's address. All traffic of one client goes to the same node.
    OnAddr,
    /// The client's address and port. The connections of one client are spread over the nodes.
    OnPort,
    /// The IPv4 identification field. The datagrams of one client are spread over the nodes.
    OnIpid,
}

impl RuleConfig {
    /// Returns whether this rule matches every packet that `other` matches.
    fn covers(&self, other: &Self) -> bool {
        self.protocol == other.protocol
            && (self.addr.is_none() || self.addr == other.addr)
            && (self.port.is_none() || self.port == other.port)
    }
}

impl RuleProtocol {
    const fn word(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
            Self::Arp => "arp",
        }
    }
}

/// Reads the load-balancing groups of a farm.
pub(super) fn build(
    service: ElementReader<'_>,
    interfaces: &[InterfaceConfig],
    cluster: &ClusterConfig,
    members: &[NodeId],
    report: &mut DiagnosticReport<'_>,
) -> Vec<GroupConfig> {
    let Some(vip) = service.child("vip") else { return Vec::new() };
    let mut groups: Vec<GroupConfig> = Vec::new();
    for view in vip.children("loadbalancing_list").flat_map(|list| list.children("group")) {
        let name = view.word("name").unwrap_or_default().to_owned();
        if groups.iter().any(|group| group.name == name && !name.is_empty()) {
            let message = format!("two groups are called {name}");
            report.error(view.at_attribute("name"), message, "give each group its own name");
        }
        if groups.len() >= GROUPS_MAX {
            report.error(view.at(), format!("more than {GROUPS_MAX} groups"), "merge some groups");
            break;
        }
        let hosts = hosts(view, cluster, members, report);
        let mut group = GroupConfig { name, hosts, rules: Vec::new() };
        for view in view.children("rule") {
            let Some(rule) = rule(view, interfaces, report) else { continue };
            let mut earlier = groups.iter().flat_map(|group| &group.rules).chain(&group.rules);
            if earlier.any(|earlier| earlier.covers(&rule)) {
                let message =
                    "this rule never applies, because an earlier rule matches all of its packets";
                report.error(
                    view.at(),
                    message,
                    "remove this rule, or move it before the earlier rule",
                );
            }
            group.rules.push(rule);
        }
        groups.push(group);
    }
    let total = groups.iter().map(|group| group.rules.len()).sum::<usize>();
    if total > RULES_MAX {
        report.error(vip.at(), format!("more than {RULES_MAX} rules"), "merge some rules");
    }
    check_filter(vip, interfaces, &groups, report);
    if total == 0 && !interfaces.is_empty() && !report.has_errors() {
        let message =
            "there is no load-balancing rule, so all traffic to the virtual IP addresses is denied";
        let remedy = "add <loadbalancing_list><group name=\"...\"><rule port=\"...\" proto=\"tcp\" \
                      filter=\"on_addr\"/></group></loadbalancing_list>";
        report.error(vip.at(), message, remedy);
    }
    groups
}

/// Reports an interface whose addresses or rules do not fit into the packet filter's tables.
fn check_filter(
    vip: ElementReader<'_>,
    interfaces: &[InterfaceConfig],
    groups: &[GroupConfig],
    report: &mut DiagnosticReport<'_>,
) {
    for interface in interfaces {
        if interface.addresses.len() > FILTER_ADDRESSES_MAX {
            let message = format!("more than {FILTER_ADDRESSES_MAX} addresses on one <interface>");
            report.error(vip.at(), message, "remove some addresses");
            return;
        }
        let mut entries = BTreeSet::new();
        for address in &interface.addresses {
            for protocol in [RuleProtocol::Tcp, RuleProtocol::Udp] {
                let rules = groups.iter().flat_map(|group| &group.rules);
                let concerns = |rule: &&RuleConfig| {
                    rule.protocol == protocol && rule.addr.is_none_or(|addr| addr == address.addr)
                };
                // A rule for all ports hides the rules after it.
                let ports = rules.filter(concerns).map_while(|rule| rule.port);
                entries.extend(ports.map(|port| (address.addr, protocol.word(), port)));
            }
        }
        if entries.len() > FILTER_RULES_MAX {
            let message =
                format!("more than {FILTER_RULES_MAX} rules for the addresses of one <interface>");
            let remedy =
                "merge some rules: a rule counts once for every address to which it applies";
            report.error(vip.at(), message, remedy);
        }
    }
}

fn hosts(
    group: ElementReader<'_>,
    cluster: &ClusterConfig,
    members: &[NodeId],
    report: &mut DiagnosticReport<'_>,
) -> Vec<HostPower> {
    let mut hosts: Vec<HostPower> = Vec::new();
    let mut all_known = true;
    for view in group.children("cluster").flat_map(|cluster| cluster.children("host")) {
        all_known = false;
        let Some(name) = view.word("name") else { continue };
        let at = view.at_attribute("name");
        let Some(node) = cluster.node_named(name) else {
            let known = cluster.nodes.iter().map(String::as_str);
            let message = format!("{name} is not a node of the cluster");
            report.error(at, message, suggest::remedy(name, known));
            continue;
        };
        if !members.contains(&node) {
            let message = format!("node {name} is on no network of <farm>");
            report.error(
                at,
                message,
                "add the node to the <lan> in cluster.xml, or remove this <host>",
            );
            continue;
        }
        if hosts.iter().any(|host| host.node == node) {
            report.error(at, format!("node {name} occurs twice"), "remove one of the two");
            continue;
        }
        let power = view.count("power").and_then(|n| u32::try_from(n).ok()).unwrap_or(1);
        hosts.push(HostPower { node, power });
        all_known = true;
    }
    hosts.sort_by_key(|host| host.node);
    if hosts.is_empty() && all_known {
        return members.iter().map(|&node| HostPower { node, power: 1 }).collect();
    }
    if !hosts.is_empty() && hosts.iter().all(|host| host.power == 0) {
        let at = group.child("cluster").map_or(group.at(), |cluster| cluster.at());
        let message = "every node of the group has power 0, so no node would serve clients";
        report.error(at, message, "give at least one node a power of 1 or more");
    }
    hosts
}

fn rule(
    view: ElementReader<'_>,
    interfaces: &[InterfaceConfig],
    report: &mut DiagnosticReport<'_>,
) -> Option<RuleConfig> {
    let protocol = match view.word("proto")? {
        "udp" => RuleProtocol::Udp,
        "arp" => RuleProtocol::Arp,
        _ => RuleProtocol::Tcp,
    };
    let filter = match view.word("filter")? {
        "on_port" => RuleFilter::OnPort,
        "on_ipid" => RuleFilter::OnIpid,
        _ => RuleFilter::OnAddr,
    };
    let rule = RuleConfig {
        addr: rule_addr(view, interfaces, report)?,
        port: view.word("port").and_then(|port| port.parse().ok()),
        protocol,
        filter,
    };
    check_arp(view, rule, interfaces, report);
    check_ipid(view, rule, interfaces, report);
    Some(rule)
}

/// Reads the virtual IP address of a rule. Returns `Some(None)` if the rule applies to all
/// addresses, and `None` if the attribute is invalid.
fn rule_addr(
    view: ElementReader<'_>,
    interfaces: &[InterfaceConfig],
    report: &mut DiagnosticReport<'_>,
) -> Option<Option<IpAddr>> {
    let word = view.word("virtual_addr")?;
    if word == "*" {
        return Some(None);
    }
    let addr = value::address(word)?;
    if !interfaces.iter().flat_map(|i| &i.addresses).any(|a| a.addr == addr) {
        let message = format!("{addr} is not a virtual IP address of this module");
        let remedy = "write the addr of one of the module's <virtual_addr> elements, or *";
        report.error(view.at_attribute("virtual_addr"), message, remedy);
    }
    Some(Some(addr))
}

/// Returns the interfaces to which a rule applies.
fn interfaces_of_rule(
    rule: RuleConfig,
    interfaces: &[InterfaceConfig],
) -> impl Iterator<Item = &InterfaceConfig> {
    let has = move |i: &InterfaceConfig, addr| i.addresses.iter().any(|a| a.addr == addr);
    interfaces.iter().filter(move |i| rule.addr.is_none_or(|addr| has(i, addr)))
}

fn check_arp(
    view: ElementReader<'_>,
    rule: RuleConfig,
    interfaces: &[InterfaceConfig],
    report: &mut DiagnosticReport<'_>,
) {
    if rule.protocol != RuleProtocol::Arp {
        return;
    }
    let directed = |i: &InterfaceConfig| i.kind == InterfaceKind::VmacDirected;
    if !interfaces_of_rule(rule, interfaces).all(directed) {
        let message = "proto=\"arp\" requires vmac_directed: with vmac_invisible every node \
            replies with the same virtual MAC address, so there is nothing to balance";
        let remedy = "remove the rule, or write type=\"vmac_directed\"";
        report.error(view.at_attribute("proto"), message, remedy);
    }
    if rule.filter != RuleFilter::OnAddr {
        let message = "proto=\"arp\" has no port and no IP identification";
        report.error(view.at_attribute("filter"), message, "write filter=\"on_addr\"");
    }
    if rule.port.is_some() {
        let message = "proto=\"arp\" has no port";
        report.error(view.at_attribute("port"), message, "remove the port attribute");
    }
}

fn check_ipid(
    view: ElementReader<'_>,
    rule: RuleConfig,
    interfaces: &[InterfaceConfig],
    report: &mut DiagnosticReport<'_>,
) {
    if rule.filter != RuleFilter::OnIpid || rule.protocol == RuleProtocol::Arp {
        return;
    }
    let at = view.at_attribute("filter");
    if rule.protocol == RuleProtocol::Tcp {
        let word = rule.protocol.word();
        let message = format!(
            "filter=\"on_ipid\" with proto=\"{word}\": the packets of one connection would go to \
             different nodes"
        );
        report.error(at, message, "write filter=\"on_addr\" or filter=\"on_port\"");
    }
    let addresses = interfaces_of_rule(rule, interfaces).flat_map(|i| &i.addresses);
    let mut addresses = addresses.filter(|a| rule.addr.is_none_or(|addr| addr == a.addr));
    if let Some(six) = addresses.find(|a| a.addr.is_ipv6()) {
        let message = format!(
            "filter=\"on_ipid\" cannot apply to the IPv6 address {}: IPv6 has no identification \
             field",
            six.addr
        );
        report.error(at, message, "set virtual_addr to an IPv4 address, or use another filter");
    }
}
