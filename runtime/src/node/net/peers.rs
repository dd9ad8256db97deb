//! Where the other members of the cluster are, network by network.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use havre_core::{
    effect::Route,
    ids::{LinkId, NodeId},
};

/// One member on one network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct PeerLink {
    /// Where `cluster.xml` says that it listens.
    addresses: Vec<SocketAddr>,
    /// Where its last authentic datagram came from.
    heard: Option<SocketAddr>,
    /// Whether a datagram came from it, and whether one went to it, since the last
    /// [`Peers::was_heard`].
    is_heard: bool,
    is_spoken_to: bool,
    /// Whether its present run was heard over IPv4, and over IPv6.
    families: [bool; 2],
}

/// What is known of a member on all networks.
#[derive(Debug, Default)]
struct PeerMember {
    name: Option<String>,
    /// The addresses of machines that claim to be this member and are not believed.
    refused: Vec<IpAddr>,
}

/// Where the other members are. Clones share one table: what is found out later holds for all.
#[derive(Debug, Clone, Default)]
pub struct Peers {
    links: Arc<Mutex<BTreeMap<(NodeId, LinkId), PeerLink>>>,
    members: Arc<Mutex<BTreeMap<NodeId, PeerMember>>>,
}

impl Peers {
    /// Makes an empty table.
    pub fn new() -> Self {
        Self::default()
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<(NodeId, LinkId), PeerLink>> {
        // Use a poisoned lock: no panic leaves the table half changed.
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerMember>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the name by which messages call a member.
    pub fn set_name(&self, node: NodeId, name: &str) {
        self.members().entry(node).or_default().name = Some(name.to_owned());
    }

    pub fn name_of(&self, node: NodeId) -> String {
        let name = self.members().get(&node).and_then(|member| member.name.clone());
        name.unwrap_or_else(|| node.to_string())
    }

    /// The members that have an entry on some network.
    pub fn nodes(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.table().keys().map(|(node, _)| *node).collect();
        nodes.dedup();
        nodes
    }

    /// Whether `cluster.xml` gives a member this address on some network.
    pub fn is_configured(&self, node: NodeId, address: IpAddr) -> bool {
        let table = self.table();
        let mut links = table.range((node, LinkId(0))..=(node, LinkId(u16::MAX)));
        links.any(|(_, link)| link.addresses.iter().any(|known| known.ip() == address))
    }

    /// Replaces the addresses of machines that claim to be a member and are not believed.
    pub fn refuse(&self, node: NodeId, addresses: Vec<IpAddr>) {
        self.members().entry(node).or_default().refused = addresses;
    }

    pub fn is_refused(&self, node: NodeId, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.members().get(&node).is_some_and(|member| member.refused.contains(&address))
    }

    /// Forgets where the earlier run of a member was heard.
    pub fn restarted(&self, node: NodeId) {
        for (_, link) in self.table().range_mut((node, LinkId(0))..=(node, LinkId(u16::MAX))) {
            (link.heard, link.families) = (None, [false; 2]);
        }
    }

    /// Adds the address of a member on one network; replaces earlier ones.
    pub fn insert(&mut self, node: NodeId, link: LinkId, address: SocketAddr) {
        self.place(node, link, vec![address]);
    }

    /// Says where a member listens on one network, as far as is known.
    pub fn place(&self, node: NodeId, link: LinkId, addresses: Vec<SocketAddr>) {
        self.table().entry((node, link)).or_default().addresses = addresses;
    }

    /// Notes where an authentic datagram came from. Its sender is then answered there as well as at
    /// its configured addresses, not instead: somebody who copies a datagram and delivers it before
    /// its sender does would otherwise get all the answers.
    pub fn heard(&self, from: NodeId, link: LinkId, address: SocketAddr) {
        if let Some(way) = self.table().get_mut(&(from, link)) {
            (way.heard, way.is_heard) = (Some(address), true);
            way.families[usize::from(address.is_ipv6())] = true;
        }
    }

    /// Whether a member was heard on a network since the last call; `None` if nothing was sent to
    /// it either.
    pub fn was_heard(&self, node: NodeId, link: LinkId) -> Option<bool> {
        let mut table = self.table();
        let way = table.get_mut(&(node, link))?;
        let (heard, spoken_to) = (way.is_heard, way.is_spoken_to);
        (way.is_heard, way.is_spoken_to) = (false, false);
        (heard || spoken_to).then_some(heard)
    }

    /// The networks and addresses to which a datagram for `to` goes on this route.
    pub fn along(&self, to: NodeId, route: Route) -> Vec<(LinkId, SocketAddr)> {
        let mut table = self.table();
        let mut found = Vec::new();
        for ((_, link), way) in table.range_mut((to, LinkId(0))..=(to, LinkId(u16::MAX))) {
            if matches!(route, Route::Link(only) if only != *link) {
                continue;
            }
            way.is_spoken_to = true;
            found.extend(way.addresses.iter().map(|address| (*link, *address)));
            // A witness may answer from any of its addresses, and listens on all of them.
            let heard = way.heard.filter(|heard| !way.addresses.contains(heard));
            if to != NodeId::WITNESS || way.addresses.is_empty() {
                found.extend(heard.map(|heard| (*link, heard)));
            }
        }
        found
    }

    /// The addresses of a member on all networks.
    pub fn addresses(&self, node: NodeId) -> Vec<IpAddr> {
        let links: Vec<LinkId> = self
            .table()
            .range((node, LinkId(0))..=(node, LinkId(u16::MAX)))
            .map(|((_, link), _)| *link)
            .collect();
        let mut found = Vec::new();
        for address in links.into_iter().flat_map(|link| self.on(node, link)) {
            if !found.contains(&address.ip()) {
                found.push(address.ip());
            }
        }
        found
    }

    /// Where a member is to be found on one network, the likeliest address first.
    pub fn on(&self, node: NodeId, link: LinkId) -> Vec<SocketAddr> {
        let table = self.table();
        let Some(way) = table.get(&(node, link)) else { return Vec::new() };
        let (first, others): (Vec<SocketAddr>, Vec<SocketAddr>) =
            way.addresses.iter().partition(|address| way.heard == Some(**address));
        let elsewhere = way.heard.filter(|heard| !way.addresses.contains(heard));
        first.into_iter().chain(others).chain(elsewhere).collect()
    }

    /// The addresses at which a connection to a member is worth trying: those of [`on`](Self::on),
    /// without refused machines and without an address family over which the member is not heard.
    pub fn dialable(&self, node: NodeId, link: LinkId) -> Vec<SocketAddr> {
        let families = self.table().get(&(node, link)).map_or([false; 2], |way| way.families);
        let mut addresses = self.on(node, link);
        addresses.retain(|at| families == [false; 2] || families[usize::from(at.is_ipv6())]);
        addresses.retain(|at| !self.is_refused(node, at.ip()));
        addresses
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);
    const LAN: LinkId = LinkId(0);

    fn at(last: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, last], 4800))
    }

    #[test]
    fn a_member_is_answered_where_it_is_heard_and_where_it_should_be() {
        let mut peers = Peers::new();
        peers.insert(NODE, LAN, at(1));
        assert_eq!(peers.was_heard(NODE, LAN), None);
        assert_eq!(peers.along(NODE, Route::All), [(LAN, at(1))]);
        assert_eq!(peers.was_heard(NODE, LAN), Some(false));
        peers.heard(NODE, LAN, at(2));
        assert_eq!([peers.was_heard(NODE, LAN), peers.was_heard(NODE, LAN)], [Some(true), None]);
        assert_eq!(peers.along(NODE, Route::All), [(LAN, at(1)), (LAN, at(2))]);
        assert_eq!(peers.on(NODE, LAN), [at(1), at(2)]);
        assert_eq!(peers.addresses(NODE), [at(1).ip(), at(2).ip()]);
        // Its name now resolves to other addresses.
        peers.place(NODE, LAN, vec![at(3), at(2)]);
        assert_eq!(peers.along(NODE, Route::Link(LAN)), [(LAN, at(3)), (LAN, at(2))]);
        assert_eq!(peers.on(NODE, LAN), [at(2), at(3)]);
        assert_eq!(peers.along(NODE, Route::Link(LinkId(1))), []);
        peers.heard(NodeId(7), LAN, at(9));
        assert_eq!(peers.along(NodeId(7), Route::All), [], "it is not on this network");
    }

    #[test]
    fn a_member_is_not_dialled_over_a_family_that_it_lacks_or_at_a_clone() {
        let peers = Peers::new();
        let v6: SocketAddr = "[fd00::1]:4800".parse().expect("an address");
        peers.place(NODE, LAN, vec![v6, at(1), at(2)]);
        assert_eq!(peers.dialable(NODE, LAN), [v6, at(1), at(2)]);
        peers.heard(NODE, LAN, v6);
        peers.restarted(NODE);
        peers.heard(NODE, LAN, at(1));
        peers.refuse(NODE, vec![at(2).ip()]);
        assert_eq!(peers.dialable(NODE, LAN), [at(1)]);
    }

    #[test]
    fn a_witness_is_asked_where_it_listens_not_where_it_answers_from() {
        let mut peers = Peers::new();
        peers.insert(NodeId::WITNESS, LinkId::WITNESS, at(1));
        peers.heard(NodeId::WITNESS, LinkId::WITNESS, at(2));
        assert_eq!(peers.along(NodeId::WITNESS, Route::All), [(LinkId::WITNESS, at(1))]);
    }
}
