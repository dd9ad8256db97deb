//! The table of the addresses at which the cluster's members can be reached, for each network.

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use havre_core::{
    effect::Route,
    ids::{LinkId, NodeId},
};

/// The addresses and traffic state of one member on one network.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct PeerLink {
    /// The member's addresses according to `cluster.xml`.
    addresses: Vec<SocketAddr>,
    /// The source address of the member's last authentic datagram.
    heard: Option<SocketAddr>,
    /// Whether a datagram was received from the member since the last call of [`Peers::was_heard`].
    /// The next field says whether a datagram was sent to the member in that time.
    is_heard: bool,
    is_spoken_to: bool,
    /// Whether datagrams from the member's current run have arrived over IPv4 and over IPv6.
    families: [bool; 2],
}

/// The data about a member that does not depend on the network.
#[derive(Debug, Default)]
struct PeerMember {
    name: Option<String>,
    /// The addresses of rejected machines that claim to be this member.
    refused: Vec<IpAddr>,
    /// The addresses that a membership change in progress gives this member.
    expected: Vec<IpAddr>,
    /// Where the messages about that change must go too.
    next: Vec<(LinkId, SocketAddr)>,
}

/// The addresses of the members. Clones share one table, so all of them see later updates.
#[derive(Debug, Clone, Default)]
pub struct Peers {
    links: Arc<Mutex<BTreeMap<(NodeId, LinkId), PeerLink>>>,
    members: Arc<Mutex<BTreeMap<NodeId, PeerMember>>>,
}

impl Peers {
    /// Creates an empty table.
    pub fn new() -> Self {
        Self::default()
    }

    fn table(&self) -> MutexGuard<'_, BTreeMap<(NodeId, LinkId), PeerLink>> {
        // A poisoned lock is safe to use, because no panic can leave the table partly updated.
        self.links.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn members(&self) -> MutexGuard<'_, BTreeMap<NodeId, PeerMember>> {
        self.members.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sets the name that messages use for a member.
    pub fn set_name(&self, node: NodeId, name: &str) {
        self.members().entry(node).or_default().name = Some(name.to_owned());
    }

    pub fn name_of(&self, node: NodeId) -> String {
        let name = self.members().get(&node).and_then(|member| member.name.clone());
        name.unwrap_or_else(|| node.to_string())
    }

    /// Returns the members that have an entry for at least one network.
    pub fn nodes(&self) -> Vec<NodeId> {
        let mut nodes: Vec<NodeId> = self.table().keys().map(|(node, _)| *node).collect();
        nodes.dedup();
        nodes
    }

    /// Returns whether `cluster.xml` assigns this address to the member on any network.
    pub fn is_configured(&self, node: NodeId, address: IpAddr) -> bool {
        if self.members().get(&node).is_some_and(|member| member.expected.contains(&address)) {
            return true;
        }
        let table = self.table();
        let mut links = table.range((node, LinkId(0))..=(node, LinkId(u16::MAX)));
        links.any(|(_, link)| link.addresses.iter().any(|known| known.ip() == address))
    }

    /// Sets the addresses that a membership change gives a member, which may apply it first.
    pub fn expect(&self, node: NodeId, addresses: Vec<IpAddr>, next: Vec<(LinkId, SocketAddr)>) {
        let mut members = self.members();
        let member = members.entry(node).or_default();
        member.expected = addresses.into_iter().chain(next.iter().map(|it| it.1.ip())).collect();
        member.next = next;
    }

    pub(crate) fn next_places(&self, node: NodeId) -> Vec<(LinkId, SocketAddr)> {
        self.members().get(&node).map(|member| member.next.clone()).unwrap_or_default()
    }

    /// Replaces the addresses of the rejected machines that claim to be `node`.
    pub fn refuse(&self, node: NodeId, addresses: Vec<IpAddr>) {
        self.members().entry(node).or_default().refused = addresses;
    }

    pub fn is_refused(&self, node: NodeId, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.members().get(&node).is_some_and(|member| member.refused.contains(&address))
    }

    /// Forgets the source addresses of a member's previous run, after its daemon has restarted.
    pub fn restarted(&self, node: NodeId) {
        for (_, link) in self.table().range_mut((node, LinkId(0))..=(node, LinkId(u16::MAX))) {
            (link.heard, link.families) = (None, [false; 2]);
        }
    }

    /// Forgets all addresses, before those of a new layout are set.
    pub fn clear(&self) {
        self.table().clear();
    }

    /// Sets a single address for a member on one network, replacing any earlier addresses.
    pub fn insert(&mut self, node: NodeId, link: LinkId, address: SocketAddr) {
        self.place(node, link, vec![address]);
    }

    /// Sets the known addresses of a member on one network.
    pub fn place(&self, node: NodeId, link: LinkId, addresses: Vec<SocketAddr>) {
        self.table().entry((node, link)).or_default().addresses = addresses;
    }

    /// Records the source address of an authentic datagram. Datagrams for the sender then go to
    /// that address in addition to the configured addresses. The source address alone cannot be
    /// trusted. An attacker could copy a datagram, deliver the copy first, and so attract all
    /// replies.
    pub fn heard(&self, from: NodeId, link: LinkId, address: SocketAddr) {
        if let Some(peer_link) = self.table().get_mut(&(from, link)) {
            (peer_link.heard, peer_link.is_heard) = (Some(address), true);
            peer_link.families[usize::from(address.is_ipv6())] = true;
        }
    }

    /// Returns whether a datagram was received from the member on this network since the last call.
    /// Returns `None` if nothing was received and nothing was sent.
    pub fn was_heard(&self, node: NodeId, link: LinkId) -> Option<bool> {
        let mut table = self.table();
        let peer_link = table.get_mut(&(node, link))?;
        let (heard, spoken_to) = (peer_link.is_heard, peer_link.is_spoken_to);
        (peer_link.is_heard, peer_link.is_spoken_to) = (false, false);
        (heard || spoken_to).then_some(heard)
    }

    /// Returns the networks and addresses to which a datagram for `to` is sent on `route`.
    pub fn along(&self, to: NodeId, route: Route) -> Vec<(LinkId, SocketAddr)> {
        let mut table = self.table();
        let mut found = Vec::new();
        for ((_, link), peer_link) in table.range_mut((to, LinkId(0))..=(to, LinkId(u16::MAX))) {
            if matches!(route, Route::Link(only) if only != *link) {
                continue;
            }
            peer_link.is_spoken_to = true;
            found.extend(peer_link.addresses.iter().map(|address| (*link, *address)));
            // The witness may reply from an address other than its configured one. It listens on
            // all its addresses, so the configured one is enough.
            let heard = peer_link.heard.filter(|heard| !peer_link.addresses.contains(heard));
            if to != NodeId::WITNESS || peer_link.addresses.is_empty() {
                found.extend(heard.map(|heard| (*link, heard)));
            }
        }
        found
    }

    /// Returns the addresses of a member on all networks.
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

    /// Returns the addresses of a member on one network, with the most likely address first.
    pub fn on(&self, node: NodeId, link: LinkId) -> Vec<SocketAddr> {
        let table = self.table();
        let Some(peer_link) = table.get(&(node, link)) else { return Vec::new() };
        let (first, others): (Vec<SocketAddr>, Vec<SocketAddr>) =
            peer_link.addresses.iter().partition(|address| peer_link.heard == Some(**address));
        let elsewhere = peer_link.heard.filter(|heard| !peer_link.addresses.contains(heard));
        first.into_iter().chain(others).chain(elsewhere).collect()
    }

    /// Returns the addresses at which a connection to a member is worth trying. The list is that of
    /// [`on`](Self::on), without the addresses of rejected machines. If the member uses only one IP
    /// family, the other family is omitted too.
    pub fn dialable(&self, node: NodeId, link: LinkId) -> Vec<SocketAddr> {
        let families =
            self.table().get(&(node, link)).map_or([false; 2], |peer_link| peer_link.families);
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
    fn datagrams_go_to_the_configured_and_the_last_source_address() {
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
        // The member's name now resolves to other addresses.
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
    fn requests_to_the_witness_go_to_its_configured_address_only() {
        let mut peers = Peers::new();
        peers.insert(NodeId::WITNESS, LinkId::WITNESS, at(1));
        peers.heard(NodeId::WITNESS, LinkId::WITNESS, at(2));
        assert_eq!(peers.along(NodeId::WITNESS, Route::All), [(LinkId::WITNESS, at(1))]);
    }
}
