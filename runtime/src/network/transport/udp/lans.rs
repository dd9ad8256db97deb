//! Turns the networks in `cluster.xml` into socket addresses: the addresses on which this node
//! listens, and the addresses of the other members. The result is recomputed in periodic checks,
//! because names may resolve differently over time.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};

use havre_core::{
    config::cluster::{ClusterConfig, WitnessAddress},
    ids::{LinkId, NodeId},
};

use super::{
    choice::{AddressChoice, ways},
    literal, towards,
};
use crate::{
    network::transport::names::{HostAddresses, HostNames},
    node::net::{OwnAddresses, PROBE_LINK, Peers, STRAY_LINK},
};

/// If a member has not replied for this many consecutive checks, it counts as not responding.
const UNANSWERED_CHECKS_MAX: u32 = 2;

/// A member's address or host name on one network, as `cluster.xml` gives it.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Host {
    Address(IpAddr),
    Name(String),
}

/// A network, and the host name that this node has on it.
struct NamedNetwork<'a> {
    lan: &'a LocalNetwork,
    name: &'a str,
}

/// The other members' addresses on a network, and the addresses that this node must not choose.
struct KnownAddresses<'a> {
    members: &'a [IpAddr],
    taken: &'a [IpAddr],
}

impl Host {
    fn of(text: &str) -> Self {
        literal(text).map_or_else(|| Self::Name(text.to_owned()), Self::Address)
    }

    fn name(&self) -> Option<&str> {
        match self {
            Self::Address(_) => None,
            Self::Name(name) => Some(name),
        }
    }
}

#[derive(Debug)]
struct LocalNetwork {
    id: LinkId,
    name: String,
    port: u16,
    /// This node's address or name. If `None`, any local address may be used. That is the case for
    /// traffic to the witness.
    own: Option<Host>,
    members: Vec<Member>,
}

#[derive(Debug)]
struct Member {
    node: NodeId,
    name: String,
    host: Host,
}

/// The networks of a node.
#[derive(Debug, Default)]
pub(super) struct LocalNetworks {
    node: NodeId,
    lans: Vec<LocalNetwork>,
    names: HostNames,
    peers: Peers,
    /// For each member and network, the number of checks since the member's last reply. Members
    /// that have never replied have no entry.
    heard: RefCell<BTreeMap<(NodeId, LinkId), u32>>,
    /// The total number of checks in which the witness did not reply.
    unanswered: Cell<u32>,
    /// Where the witness will be after a membership change.
    pub(super) expected_witness: Option<WitnessAddress>,
}

/// The result of one check.
pub(super) struct AddressPlan {
    /// The address to which each socket should be bound.
    pub(super) locals: Vec<Option<SocketAddr>>,
    /// The problems that an administrator must fix.
    pub(super) problems: Vec<String>,
    pub(super) own: OwnAddresses,
}

impl LocalNetworks {
    pub(super) fn new(config: &ClusterConfig, node: NodeId, names: HostNames) -> Self {
        Self::with_peers(config, node, names, Peers::new())
    }

    /// Returns the networks of a new layout. The shared `Peers` table is emptied and reused.
    pub(super) fn switched(&self, config: &ClusterConfig) -> Self {
        self.peers.clear();
        Self::with_peers(config, self.node, self.names.clone(), self.peers.clone())
    }

    fn with_peers(config: &ClusterConfig, node: NodeId, names: HostNames, peers: Peers) -> Self {
        let mut lans = Vec::new();
        for (id, lan) in (0u16..).map(LinkId).zip(&config.lans) {
            let Some(own) = lan.nodes.iter().find(|member| member.node == node) else { continue };
            let others = lan.nodes.iter().filter(|member| member.node != node);
            let member = |member: &havre_core::config::cluster::LanNode| Member {
                node: member.node,
                name: config.name_of(member.node).to_owned(),
                host: Host::of(&member.addr),
            };
            lans.push(LocalNetwork {
                id,
                name: lan.name.clone(),
                port: config.port,
                own: Some(Host::of(own.local_addr.as_ref().unwrap_or(&own.addr))),
                members: others.map(member).collect(),
            });
        }
        if let Some(witness) = &config.witness {
            let (witness_is, host) = (NodeId::WITNESS, Host::of(&witness.addr));
            let name = "the witness".to_owned();
            let members = vec![Member { node: witness_is, name, host }];
            let (id, name, port) = (LinkId::WITNESS, "of the witness".to_owned(), witness.port);
            lans.push(LocalNetwork { id, name, port, own: None, members });
        }
        config.node_ids().for_each(|node| peers.set_name(node, config.name_of(node)));
        peers.set_name(NodeId::WITNESS, "the witness");
        Self { node, lans, names, peers, ..Self::default() }
    }

    /// Returns all host names that must be resolved.
    pub(super) fn names(&self) -> Vec<&str> {
        let own = self.lans.iter().filter_map(|lan| lan.own.as_ref());
        let members = self.lans.iter().flat_map(|lan| &lan.members).map(|member| &member.host);
        own.chain(members).filter_map(Host::name).collect()
    }

    #[cfg(test)]
    pub(super) const fn names_for_tests(&self) -> &HostNames {
        &self.names
    }

    pub(super) const fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(super) fn name_of(&self, link: LinkId) -> &str {
        self.lans.iter().find(|lan| lan.id == link).map_or("?", |lan| &lan.name)
    }

    pub(super) fn next_witness(&self) -> Vec<SocketAddr> {
        let Some(witness) = &self.expected_witness else { return Vec::new() };
        let addresses = match Host::of(&witness.addr) {
            Host::Address(addr) => vec![addr],
            Host::Name(name) => {
                self.names.start_lookup(&name);
                self.names.known(&name).addresses
            }
        };
        addresses.into_iter().map(|addr| SocketAddr::new(addr, witness.port)).collect()
    }

    /// Returns the network of each socket. Every network has two sockets, one for each IP family.
    pub(super) fn sockets(&self) -> impl Iterator<Item = LinkId> {
        self.lans
            .iter()
            .map(|lan| lan.id)
            .chain([PROBE_LINK, STRAY_LINK])
            .flat_map(|link| [link; 2])
    }

    /// Determines the addresses on which to listen, and updates the addresses of the other members.
    /// `present` returns the current address of the socket with a given index. `has(addr)` returns
    /// whether this machine has the address `addr`.
    pub(super) fn refresh(
        &self,
        present: &dyn Fn(usize) -> Option<IpAddr>,
        has: &impl Fn(IpAddr) -> bool,
    ) -> AddressPlan {
        let own = self.configured_addresses(has);
        let mut locals = vec![None; self.lans.len() * 2];
        locals.extend([true, false].map(|is_v4| {
            let is_needed = self.expected_witness.is_some()
                || own.missing.iter().any(|missing| missing.is_ipv4() == is_v4);
            let any = unspecified(is_v4);
            (is_needed && has(any)).then_some(SocketAddr::new(any, 0))
        }));
        let mut plan = AddressPlan { locals, problems: Vec::new(), own };
        let fixed = self.lans.iter().filter_map(|lan| match lan.own {
            Some(Host::Address(addr)) => Some(addr),
            _ => None,
        });
        let mut taken: Vec<IpAddr> = fixed.collect();
        for (index, lan) in self.in_order() {
            let members: Vec<Vec<IpAddr>> =
                lan.members.iter().map(|member| self.addresses(lan, member, &mut plan)).collect();
            let all: Vec<IpAddr> = members.concat();
            let own = match &lan.own {
                Some(Host::Address(addr)) => vec![*addr],
                Some(Host::Name(name)) => {
                    let present = [index * 2, index * 2 + 1].map(present);
                    self.own_addresses(
                        NamedNetwork { lan, name },
                        present,
                        KnownAddresses { members: &all, taken: &taken },
                        has,
                        &mut plan,
                    )
                }
                None => all.iter().map(|member| unspecified(member.is_ipv4())).collect(),
            };
            let port = if lan.own.is_some() { lan.port } else { 0 };
            if lan.own.is_some() {
                taken.extend(&own);
                let places = own.iter().map(|addr| SocketAddr::new(*addr, port)).collect();
                self.peers.place(self.node, lan.id, places);
            }
            for addr in &own {
                let place = index * 2 + usize::from(addr.is_ipv6());
                plan.locals[place] = Some(SocketAddr::new(*addr, port));
            }
            for (member, addresses) in lan.members.iter().zip(members) {
                let is_heard = lan.own.is_some() && self.is_heard(member.node, lan.id);
                let addresses = match member.host {
                    Host::Address(_) => addresses,
                    Host::Name(_) => ways(&own, &addresses, is_heard),
                };
                let places = addresses.into_iter().map(|addr| SocketAddr::new(addr, lan.port));
                self.peers.place(member.node, lan.id, places.collect());
            }
        }
        let stray = [true, false].map(|is_v4| self.stray_address(is_v4, &plan.own, &taken));
        plan.locals.extend(stray);
        plan
    }

    /// Returns the address for [`STRAY_LINK`], which is the one that leads to the other members of
    /// a network on which this node lacks its own.
    fn stray_address(
        &self,
        is_v4: bool,
        own: &OwnAddresses,
        taken: &[IpAddr],
    ) -> Option<SocketAddr> {
        let is_lost = |lan: &&LocalNetwork| {
            own.missing.iter().any(|it| lan.own == Some(Host::Address(it.ip())))
        };
        let is_free = |addr: &IpAddr| !taken.iter().any(|it| it == addr || it.is_unspecified());
        self.lans.iter().filter(is_lost).find_map(|lan| {
            let members = lan.members.iter().flat_map(|it| self.peers.on(it.node, lan.id));
            let mut sources =
                members.filter(|it| it.is_ipv4() == is_v4).filter_map(|it| towards(it.ip()));
            Some(SocketAddr::new(sources.find(is_free)?, lan.port))
        })
    }

    /// Determines which of this node's addresses in `cluster.xml` are missing from this machine.
    fn configured_addresses(&self, has: &impl Fn(IpAddr) -> bool) -> OwnAddresses {
        let mut own = OwnAddresses::default();
        for lan in &self.lans {
            let addresses: Vec<IpAddr> = match &lan.own {
                None => continue,
                Some(Host::Address(addr)) => vec![*addr],
                Some(Host::Name(name)) => {
                    let resolved = self.names.known(name).addresses.into_iter();
                    resolved.filter(|addr| !addr.is_loopback()).collect()
                }
            };
            own.is_unknown |= addresses.is_empty();
            if !addresses.iter().any(|addr| has(*addr)) {
                own.missing.extend(addresses.iter().map(|addr| SocketAddr::new(*addr, lan.port)));
            }
        }
        own
    }

    /// Returns the networks with their indices, sorted by the number of addresses to which this
    /// node's name resolves. Each network needs an address of its own. Networks with few candidate
    /// addresses therefore choose first, so that no other network takes those addresses.
    fn in_order(&self) -> Vec<(usize, &LocalNetwork)> {
        let mut lans: Vec<(usize, &LocalNetwork)> = self.lans.iter().enumerate().collect();
        lans.sort_by_key(|(_, lan)| match lan.own.as_ref().and_then(Host::name) {
            Some(name) => self.names.known(name).addresses.len(),
            None => 0,
        });
        lans
    }

    /// Returns the addresses of a member. While the member is not responding, its name is resolved
    /// again.
    fn addresses(
        &self,
        lan: &LocalNetwork,
        member: &Member,
        plan: &mut AddressPlan,
    ) -> Vec<IpAddr> {
        let name = match &member.host {
            Host::Address(addr) => return vec![*addr],
            Host::Name(name) => name,
        };
        self.update_liveness(member.node, lan.id);
        let known = self.names.known(name);
        if !self.is_heard(member.node, lan.id) || known.addresses.is_empty() {
            self.names.start_lookup(name);
        }
        let (loopback, others): (Vec<IpAddr>, Vec<IpAddr>) =
            known.addresses.iter().copied().partition(IpAddr::is_loopback);
        if others.is_empty() && member.node == NodeId::WITNESS {
            if loopback.is_empty() && known.asked {
                plan.problems.push(unknown(&member.name, name, known.error.as_deref()));
            }
            // In a trial setup, the witness may run on this machine.
            return loopback;
        }
        if member.node == NodeId::WITNESS {
            return self.one_witness(others);
        }
        if others.is_empty() && known.asked && !self.is_heard(member.node, lan.id) {
            plan.problems.push(match loopback.first() {
                Some(addr) => format!(
                    "network {}: the name \"{name}\" of {} resolves to the loopback address \
                     {addr}: correct /etc/hosts, or write the IP address in cluster.xml",
                    lan.name, member.name
                ),
                None => unknown(&member.name, name, known.error.as_deref()),
            });
        }
        others
    }

    /// Records whether a member has replied since the last check.
    fn update_liveness(&self, node: NodeId, link: LinkId) {
        let answered = self.peers.was_heard(node, link);
        let mut heard = self.heard.borrow_mut();
        match answered {
            Some(true) => drop(heard.insert((node, link), 0)),
            Some(false) => {
                heard.entry((node, link)).and_modify(|looks| *looks = looks.saturating_add(1));
                if node == NodeId::WITNESS {
                    self.unanswered.set(self.unanswered.get().wrapping_add(1));
                }
            }
            None => {}
        }
    }

    fn is_heard(&self, node: NodeId, link: LinkId) -> bool {
        let heard = self.heard.borrow();
        heard.get(&(node, link)).is_some_and(|looks| *looks < UNANSWERED_CHECKS_MAX)
    }

    /// Chooses a single address for the witness. Its name may resolve to two machines, and they
    /// must not both grant a lease. All nodes start with the lowest address, and move to the next
    /// only if the witness does not reply.
    fn one_witness(&self, mut addresses: Vec<IpAddr>) -> Vec<IpAddr> {
        // Skip unreachable addresses, such as IPv6 addresses on a node without IPv6.
        if addresses.len() > 1 && addresses.iter().any(|addr| towards(*addr).is_some()) {
            addresses.retain(|addr| towards(*addr).is_some());
        }
        addresses.sort_unstable();
        let turn = usize::try_from(self.unanswered.get() / UNANSWERED_CHECKS_MAX).unwrap_or(0);
        let chosen = addresses.get(turn % addresses.len().max(1)).copied();
        chosen.into_iter().collect()
    }

    /// Returns this node's listening addresses on a network that identifies the node by a host
    /// name. There is at most one address for each IP family.
    fn own_addresses(
        &self,
        NamedNetwork { lan, name }: NamedNetwork<'_>,
        present: [Option<IpAddr>; 2],
        KnownAddresses { members, taken }: KnownAddresses<'_>,
        has: &impl Fn(IpAddr) -> bool,
        plan: &mut AddressPlan,
    ) -> Vec<IpAddr> {
        let known = self.names.known(name);
        let choice = |present| AddressChoice { named: &known.addresses, members, present, taken };
        // Do not keep a wildcard address. It is used only as the last resort, at the end of this
        // function.
        let present = present.map(|own| own.filter(|own| !own.is_unspecified()));
        let by_name = [(true, present[0]), (false, present[1])];
        let found: Vec<IpAddr> = by_name
            .into_iter()
            .filter_map(|(is_v4, present)| choice(present).make(is_v4, has))
            .collect();
        let is_heard = |member: &Member| self.is_heard(member.node, lan.id);
        let by_name = found.iter().any(|own| known.addresses.contains(own));
        if !by_name {
            self.names.start_lookup(name);
        }
        if !found.is_empty() {
            return found;
        }
        // The name resolves to no usable address. Use the source address from which this machine
        // reaches the members, because the members see this node at that address.
        let heard = lan.members.iter().flat_map(|member| self.peers.on(member.node, lan.id));
        let reached = members.iter().copied().chain(heard.map(|address| address.ip()));
        let own = reached.filter_map(towards).filter(|own| choice(None).is_free(*own)).min();
        if own.is_some() {
            return own.into_iter().collect();
        }
        if known.asked && !lan.members.iter().any(is_heard) {
            plan.problems.push(own_name_problem(lan, name, &known));
        }
        // As a last resort, listen on all addresses, because the members may still know how to
        // reach this node. This works only with a single network, because all networks share the
        // port.
        let is_alone = self.lans.iter().filter(|lan| lan.own.is_some()).count() == 1;
        is_alone.then(|| unspecified(true)).into_iter().collect()
    }
}

/// Returns the problem to report when this node's own name resolves to none of this machine's
/// addresses.
fn own_name_problem(lan: &LocalNetwork, name: &str, known: &HostAddresses) -> String {
    let addresses: Vec<String> = known.addresses.iter().map(IpAddr::to_string).collect();
    let resolution = match &known.error {
        _ if !addresses.is_empty() => format!("resolves to {}", addresses.join(", ")),
        Some(error) => format!("has no address ({error})"),
        None => "has no address".to_owned(),
    };
    format!(
        "network {}: this node's own name \"{name}\" {resolution}, which matches no network \
         interface here: repair name resolution, or write the IP address in cluster.xml",
        lan.name
    )
}

fn unknown(member: &str, name: &str, error: Option<&str>) -> String {
    format!(
        "cannot find the address of \"{name}\" ({}), which is the name of {member} in \
         cluster.xml: write an IP address in cluster.xml, or repair name resolution",
        error.unwrap_or("no address")
    )
}

fn unspecified(is_v4: bool) -> IpAddr {
    if is_v4 { [0; 4].into() } else { [0; 16].into() }
}
