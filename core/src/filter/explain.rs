//! Computes the output of `havre farm explain`: which node of a farm accepts a given client, and
//! why. The lookup is a pure function and uses the same hash as the packet filter.

use std::{fmt, net::IpAddr};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{
    config::module::{RuleFilter, RuleProtocol},
    filter::{
        FilterTable,
        hash::{PacketSource, bucket},
    },
    members::{MemberSet, MemberSlot},
};

/// The packet to explain, sent from a client to a virtual IP address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PacketQuestion {
    pub client: PacketSource,
    /// The destination address.
    pub addr: IpAddr,
    pub protocol: RuleProtocol,
    /// The destination port, or 0 for ARP.
    pub port: u16,
}

/// What the packet filter does with a packet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Explanation {
    /// The destination is not one of the farm's virtual IP addresses, so the filter lets the packet
    /// pass.
    NotVirtual,
    /// No rule matches, so the packet is denied.
    Denied,
    /// A rule matches.
    Shared {
        /// The name of the rule's group.
        group: String,
        /// The header fields that are hashed to select the packet's bucket. Each bucket belongs to
        /// one node.
        criterion: RuleFilter,
        bucket: u8,
        /// The node that accepts new connections. It is unset if no node currently does.
        owner: Option<MemberSlot>,
        /// The other nodes that may still have established connections in this bucket.
        holders: MemberSet,
    },
}

/// Looks up a packet in the filter's table.
pub fn explain(table: &FilterTable, question: PacketQuestion) -> Explanation {
    let mut addresses = table.interfaces.iter().flat_map(|interface| &interface.addresses);
    if !addresses.any(|virtual_ip| virtual_ip.addr == question.addr) {
        return Explanation::NotVirtual;
    }
    let matches = |line: &&crate::filter::FilterRule| {
        line.rule.protocol == question.protocol
            && line.rule.addr.is_none_or(|addr| addr == question.addr)
            && line.rule.port.is_none_or(|port| port == question.port)
    };
    let Some(line) = table.rules.iter().find(matches) else { return Explanation::Denied };
    let Some(group) = table.groups.get(usize::from(line.group)) else { return Explanation::Denied };
    let bucket = bucket(line.rule.filter, question.client);
    let share = group.buckets.get(usize::from(bucket)).copied().unwrap_or_default();
    Explanation::Shared {
        group: group.name.clone(),
        criterion: line.rule.filter,
        bucket,
        owner: share.owner,
        holders: share.holders,
    }
}

impl Explanation {
    /// Formats the explanation for the user, with the node names from `table`.
    pub fn words(&self, table: &FilterTable) -> String {
        let name = |slot: MemberSlot| {
            let member = table.members.get(usize::from(slot.0));
            member.map_or("?", |member| member.name.as_str())
        };
        match self {
            Self::NotVirtual => "not a virtual IP address of this farm: not filtered".to_owned(),
            Self::Denied => "denied: no rule matches".to_owned(),
            Self::Shared { group, criterion, bucket, owner, holders } => {
                let owner = owner.map_or("no node accepts it at present", name);
                let by = CriterionText(*criterion);
                let mut words = format!("{owner}: bucket {bucket} of group {group}, by {by}");
                if !holders.is_empty() {
                    let names: Vec<_> = holders.iter().map(name).collect();
                    words += &format!("; established connections may be on {}", names.join(", "));
                }
                words
            }
        }
    }
}

struct CriterionText(RuleFilter);

impl fmt::Display for CriterionText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self.0 {
            RuleFilter::OnAddr => "client address",
            RuleFilter::OnPort => "client address and port",
            RuleFilter::OnIpid => "IPv4 identification field",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        config::module::{InterfaceKind, RuleConfig},
        filter::{FilterBucket, FilterGroup, FilterInterface, FilterMember, FilterRule},
        ids::NodeId,
        members::BUCKETS,
        status::VirtualIp,
    };

    fn table() -> FilterTable {
        let member = |node: u16| FilterMember {
            node: NodeId(node),
            name: format!("node{}", node + 1),
            addrs: Vec::new(),
            live: true,
        };
        let address = VirtualIp {
            addr: "10.0.0.100".parse().expect("an address"),
            prefix: None,
            interface: None,
            shared: true,
        };
        let half = |number: usize| FilterBucket {
            owner: Some(MemberSlot(u8::from(number >= 128))),
            holders: MemberSet(u64::from(number < 128) << 1),
        };
        let rule = RuleConfig {
            addr: None,
            port: Some(80),
            protocol: RuleProtocol::Tcp,
            filter: RuleFilter::OnAddr,
        };
        FilterTable {
            number: 1,
            local: MemberSlot(0),
            members: vec![member(0), member(1)],
            leader: None,
            interfaces: vec![FilterInterface {
                name: None,
                kind: InterfaceKind::VmacDirected,
                addresses: vec![address],
            }],
            rules: vec![FilterRule { rule, group: 0 }],
            groups: vec![FilterGroup {
                name: "web".to_owned(),
                buckets: (0..BUCKETS).map(half).collect(),
            }],
            keep_established: true,
            draining: false,
            until: None,
        }
    }

    fn ask(from: &str, to: &str, port: u16) -> String {
        let question = PacketQuestion {
            client: PacketSource { addr: from.parse().expect("an address"), port: 5, ipid: 0 },
            addr: to.parse().expect("an address"),
            protocol: RuleProtocol::Tcp,
            port,
        };
        explain(&table(), question).words(&table())
    }

    #[test]
    fn the_explanation_names_the_node_and_the_reason() {
        let words: std::collections::BTreeSet<_> =
            (1..50).map(|n| ask(&format!("192.0.2.{n}"), "10.0.0.100", 80)).collect();
        let of = |name: &str| words.iter().filter(|line| line.starts_with(name)).count();
        assert!(of("node1: bucket ") > 5 && of("node2: bucket ") > 5, "{words:?}");
        assert!(words.iter().any(|line| line.ends_with(
            " of group web, by client address; established connections may be on node2"
        )));
    }

    #[test]
    fn denied_and_unfiltered_packets_are_explained() {
        assert_eq!(ask("192.0.2.1", "10.0.0.100", 22), "denied: no rule matches");
        let passed = ask("192.0.2.1", "10.0.0.1", 80);
        assert_eq!(passed, "not a virtual IP address of this farm: not filtered");
    }
}
