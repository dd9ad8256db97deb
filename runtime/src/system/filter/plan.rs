//! Merges the filter tables of modules into the single table of an interface. Performs no I/O.
//!
//! Several modules may have virtual IP addresses on one interface, so their nodes, groups and rules
//! get a common numbering. Nodes are numbered in the order of their cluster-wide IDs. All nodes
//! must agree on this order. When a bucket (a set of clients) moves to another node, its former
//! owners may still have connections. A packet visits these *holders* in the order of their
//! numbers.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use havre_core::{
    config::module::{InterfaceKind, RuleFilter, RuleProtocol},
    filter::{FilterInterface, FilterTable},
    ids::NodeId,
    time::Instant,
};
use havre_ebpf::{
    builder::TableOverflow,
    hash::{AddressWords, mapped},
    layout::{
        ANSWERS, BucketCriterion, GROUPS_MAX, INVISIBLE, InterfaceTable, NO_GROUP_OF_RULE,
        NODES_MAX, RuleTarget, UNRULED, VIPS_MAX, Vip, mac_value,
    },
    packet::{TCP, UDP},
};

use crate::network::arp::EthernetAddress;

/// One module's part of an interface's table.
#[derive(Debug, Clone, Copy)]
pub struct ModuleShare<'a> {
    pub table: &'a FilterTable,
    pub interface: &'a FilterInterface,
    /// The index under which the module's deadline is stored.
    pub number: u8,
}

/// The table of an interface.
#[derive(Debug, Clone)]
pub struct InterfacePlan {
    /// The table in the form that the kernel reads.
    pub table: Box<InterfaceTable>,
    /// The number of each module's first group, in the order in which the modules were given.
    pub groups: Vec<u8>,
    /// For each module, its number and the time after which it accepts no new connections.
    pub deadlines: Vec<(u8, Option<Instant>)>,
    /// The virtual IP addresses.
    pub addresses: Vec<IpAddr>,
    /// The virtual Ethernet addresses, whose frames the interface must receive too.
    pub virtual_macs: BTreeSet<EthernetAddress>,
    /// This node's Ethernet address.
    pub own: EthernetAddress,
    /// The known Ethernet addresses of the other nodes.
    pub members: BTreeSet<EthernetAddress>,
}

/// Returns the interface's virtual Ethernet address, if it has one. Clients use this address to
/// reach the virtual IPs.
pub(super) fn virtual_mac(interface: &FilterInterface) -> Option<EthernetAddress> {
    match interface.kind {
        InterfaceKind::VmacInvisible(mac) => Some(mac.0),
        InterfaceKind::VmacDirected | InterfaceKind::Real => None,
    }
}

pub fn words(addr: IpAddr) -> AddressWords {
    match addr {
        IpAddr::V4(addr) => mapped(addr.to_bits()),
        IpAddr::V6(addr) => {
            let bits = addr.to_bits();
            [96, 64, 32, 0].map(|shift| u32::try_from(bits >> shift & 0xffff_ffff).unwrap_or(0))
        }
    }
}

fn criterion(filter: RuleFilter) -> BucketCriterion {
    match filter {
        RuleFilter::OnAddr => BucketCriterion::Addr,
        RuleFilter::OnPort => BucketCriterion::Port,
        RuleFilter::OnIpid => BucketCriterion::IpId,
    }
}

/// Assigns each node its number on the interface.
fn number_nodes(shares: &[ModuleShare<'_>]) -> Result<BTreeMap<NodeId, u8>, TableOverflow> {
    let nodes: BTreeSet<NodeId> =
        shares.iter().flat_map(|share| share.table.members.iter().map(|m| m.node)).collect();
    if nodes.len() > NODES_MAX {
        return Err(TableOverflow::Nodes);
    }
    Ok((0..).zip(nodes).map(|(number, node)| (node, number)).collect())
}

/// Merges the tables of modules into one. `own` is this node's Ethernet address on the interface,
/// and `macs` holds the known Ethernet addresses of the other nodes.
pub fn plan(
    shares: &[ModuleShare<'_>],
    own: EthernetAddress,
    macs: &BTreeMap<NodeId, EthernetAddress>,
) -> Result<InterfacePlan, TableOverflow> {
    let mut table = Box::new(InterfaceTable::EMPTY);
    let nodes = number_nodes(shares)?;
    let local = shares.first().and_then(|s| s.table.members.get(usize::from(s.table.local.0)));
    let local = local.map(|member| member.node);
    if let Some(number) = local.and_then(|node| nodes.get(&node)) {
        table.set_own(*number, mac_value(own))?;
    }
    let members: Vec<(u8, u64)> = nodes
        .iter()
        .filter(|(node, _)| Some(**node) != local)
        .filter_map(|(node, number)| Some((*number, mac_value(*macs.get(node)?))))
        .collect();
    table.set_members(&members)?;
    let (mut vips, mut rules, mut groups) = (Vec::new(), Vec::new(), Vec::new());
    let mut groups_used = 0;
    for share in shares {
        let first = u8::try_from(groups_used).map_err(|_| TableOverflow::Groups)?;
        groups.push(first);
        groups_used += share.table.groups.len();
        if groups_used > GROUPS_MAX {
            return Err(TableOverflow::Groups);
        }
        set_buckets(&mut table, share, first, &nodes)?;
        for address in &share.interface.addresses {
            if vips.len() >= VIPS_MAX {
                return Err(TableOverflow::Vips);
            }
            let id = u8::try_from(vips.len()).map_err(|_| TableOverflow::Vips)?;
            vips.push(vip(share, address.addr, first, own, id, &mut rules));
        }
    }
    table.set_vips(&vips)?;
    table.set_rules(&rules)?;
    Ok(InterfacePlan {
        table,
        groups,
        deadlines: shares.iter().map(|share| (share.number, share.table.until)).collect(),
        addresses: shares.iter().flat_map(|s| &s.interface.addresses).map(|a| a.addr).collect(),
        virtual_macs: shares.iter().filter_map(|share| virtual_mac(share.interface)).collect(),
        own,
        members: macs.values().copied().collect(),
    })
}

fn set_buckets(
    table: &mut InterfaceTable,
    share: &ModuleShare<'_>,
    first: u8,
    nodes: &BTreeMap<NodeId, u8>,
) -> Result<(), TableOverflow> {
    let of_slot = |slot: u8| {
        let member = share.table.members.get(usize::from(slot))?;
        nodes.get(&member.node).copied()
    };
    for (group, line) in (first..).zip(&share.table.groups) {
        for (bucket, entry) in (0..=u8::MAX).zip(&line.buckets) {
            let owner = entry.owner.and_then(|slot| of_slot(slot.0));
            let holders = if share.table.keep_established {
                let numbers = entry.holders.iter().filter_map(|slot| of_slot(slot.0));
                numbers.fold(0, |set, number| set | 1 << number)
            } else {
                0
            };
            table.set_bucket(group, bucket, owner, holders)?;
        }
    }
    Ok(())
}

/// Builds the entry for one virtual IP, and appends its port-specific rules to `rules`. A rule that
/// matches all ports overrides the rules after it.
fn vip(
    share: &ModuleShare<'_>,
    addr: IpAddr,
    first: u8,
    own: EthernetAddress,
    id: u8,
    rules: &mut Vec<(u8, u8, u16, RuleTarget)>,
) -> Vip {
    let mut vip = Vip {
        addr: words(addr),
        mac: mac_value(own),
        tcp: RuleTarget::NONE,
        udp: RuleTarget::NONE,
        arp_group: NO_GROUP_OF_RULE,
        module: share.number,
        id,
        flags: 0,
    };
    if let InterfaceKind::VmacInvisible(mac) = share.interface.kind {
        vip.mac = mac_value(mac.0);
        vip.flags |= INVISIBLE;
    }
    if share.table.leader == Some(share.table.local) {
        vip.flags |= ANSWERS;
    }
    if share.table.groups.is_empty() {
        vip.flags |= UNRULED;
    }
    for rule in &share.table.rules {
        if rule.rule.addr.is_some_and(|only| only != addr) {
            continue;
        }
        let target = RuleTarget::new(first + rule.group, criterion(rule.rule.filter));
        let (protocol, any) = match rule.rule.protocol {
            RuleProtocol::Tcp => (TCP, &mut vip.tcp),
            RuleProtocol::Udp => (UDP, &mut vip.udp),
            RuleProtocol::Arp => {
                if vip.arp_group == NO_GROUP_OF_RULE {
                    vip.arp_group = target.group;
                }
                continue;
            }
        };
        if *any != RuleTarget::NONE {
            continue;
        }
        match rule.rule.port {
            Some(port) => rules.push((id, protocol, port, target)),
            None => *any = target,
        }
    }
    vip
}

#[cfg(test)]
pub(super) mod tests;
