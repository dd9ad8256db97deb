//! Where a virtual address goes: the card, and the length of the prefix.
//!
//! The address is set beside one that the node has of its own in the same network, and that one
//! brings the route. So the virtual one gets no network of its own (/32, /128): with the prefix of
//! the network the kernel would take whichever of the two was set first for the main one, send
//! the node's own connections from it, and remove the other together with it (Linux 6.1
//! `net/ipv4/devinet.c`, `__inet_del_ifa`; for routes of IPv6 `net/ipv6/ip6_fib.c`,
//! `fib6_add_rt2node`).

use std::{cmp::Reverse, fs, net::IpAddr};

use havre_core::{ids::NodeId, status::VirtualIp};
use havre_runtime::node::net::Peers;
use tracing::warn;

use super::VipError;
use crate::network::{
    interface::{self, Interface, InterfaceAddress},
    netlink::Netlink,
};

/// The addresses of all nodes, and which node this one is.
#[derive(Debug, Clone, Default)]
pub struct NodeAddresses(Option<(Peers, NodeId)>);

impl NodeAddresses {
    pub fn of(peers: Peers, node: NodeId) -> Self {
        Self(Some((peers, node)))
    }

    /// The addresses by which the other nodes know this one.
    fn own(&self) -> Vec<IpAddr> {
        self.0.as_ref().map_or_else(Vec::new, |(peers, node)| peers.addresses(*node))
    }

    /// The addresses of another node, the likeliest first.
    pub(crate) fn other(&self, node: NodeId) -> Vec<IpAddr> {
        self.0.as_ref().map_or_else(Vec::new, |(peers, _)| peers.addresses(node))
    }
}

/// What the kernel says of this machine at one moment.
#[derive(Debug, Clone)]
pub(crate) struct MachineNetwork {
    pub(crate) interfaces: Vec<Interface>,
    pub(crate) addresses: Vec<InterfaceAddress>,
}

/// Where a virtual address is set, and where it is announced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AddressPlace {
    pub(crate) interface: Interface,
    pub(crate) address: InterfaceAddress,
    /// The address of the node beside which it is set, if there is one.
    pub(crate) beside: Option<InterfaceAddress>,
}

impl MachineNetwork {
    pub(crate) fn read(netlink: &mut Netlink) -> std::io::Result<Self> {
        let interfaces = interface::interfaces(netlink)?;
        Ok(Self { interfaces, addresses: interface::addresses(netlink)? })
    }

    /// Finds the place of a virtual address.
    pub(super) fn place(
        &self,
        vip: &VirtualIp,
        home: &NodeAddresses,
    ) -> Result<AddressPlace, VipError> {
        let mut place = self.choose(vip, &home.own())?;
        let addr = vip.addr;
        if vip.shared && addr.is_ipv6() {
            // On the interface itself the kernel would send from this address when it asks for a
            // client's Ethernet address, and the client would learn this node's own Ethernet
            // address for it.
            let lo = self.interfaces.iter().find(|i| i.name == "lo");
            let lo = lo.ok_or(VipError::NoInterface { addr })?;
            place.address = InterfaceAddress { index: lo.index, addr, prefix: 128 };
        }
        if addr.is_ipv4() && place.address.prefix < 32 {
            keep_secondaries(&place.interface.name);
        }
        Ok(place)
    }

    /// The address of this machine, on that card if one is given, whose network contains `addr`.
    ///
    /// The longest prefix is the most specific network, as for routes. Of several cards in it, it
    /// is one whose cable works, then the one with an address of `home`, then the first.
    pub(crate) fn network_of(
        &self,
        addr: IpAddr,
        nic: Option<u32>,
        home: &[IpAddr],
    ) -> Option<&InterfaceAddress> {
        let has_home =
            |index| self.addresses.iter().any(|a| a.index == index && home.contains(&a.addr));
        let works = |index| self.interfaces.iter().any(|i| i.index == index && i.running);
        let near = self.addresses.iter().filter(|a| a.addr != addr && a.network_contains(addr));
        near.filter(|a| nic.is_none_or(|nic| a.index == nic))
            .max_by_key(|a| (a.prefix, works(a.index), has_home(a.index), Reverse(a.index)))
    }

    pub(super) fn choose(
        &self,
        vip: &VirtualIp,
        home: &[IpAddr],
    ) -> Result<AddressPlace, VipError> {
        let addr = vip.addr;
        let (interface, network) = if let Some(name) = &vip.interface {
            let interface = self.interfaces.iter().find(|i| i.name == *name);
            let interface =
                interface.ok_or_else(|| VipError::UnknownInterface { addr, name: name.clone() })?;
            (interface, self.network_of(addr, Some(interface.index), home))
        } else {
            let network = self.network_of(addr, None, home);
            let network = network.ok_or(VipError::NoInterface { addr })?;
            let interface = self.interfaces.iter().find(|i| i.index == network.index);
            (interface.ok_or(VipError::NoInterface { addr })?, Some(network))
        };
        let host = if addr.is_ipv4() { 32 } else { 128 };
        let present = network.map(|network| network.prefix);
        // A network that the node is in already has its route.
        let prefix = vip.prefix.filter(|asked| Some(*asked) != present).unwrap_or(host);
        let address = InterfaceAddress { index: interface.index, addr, prefix };
        Ok(AddressPlace { interface: interface.clone(), address, beside: network.copied() })
    }

    /// Another place for an address that has lost its own: the card was made anew, or the node's
    /// address beside it is now on another card, for instance a new bridge.
    ///
    /// Nothing changes while an address of the node is only away for a moment, and a card of a
    /// wider network that happens to contain the address is not taken.
    pub(super) fn another_place(
        &self,
        vip: &VirtualIp,
        home: &NodeAddresses,
        now: &AddressPlace,
    ) -> Option<AddressPlace> {
        let nic = now.interface.index;
        let is_there = self.interfaces.iter().any(|known| known.index == nic);
        let moved = now.beside.is_some_and(|beside| {
            let mut nics = self.addresses.iter().filter(|a| a.addr == beside.addr).peekable();
            vip.interface.is_none() && nics.peek().is_some() && nics.all(|a| a.index != nic)
        });
        if is_there && !moved {
            return None;
        }
        let network = |place: &AddressPlace| place.beside.map(|beside| beside.prefix);
        let other = self.place(vip, home).ok()?;
        let same = vip.interface.is_some() || network(&other) == network(now);
        Some(other).filter(|other| same && other.interface.index != nic)
    }
}

/// Keeps the other addresses of a network when its first one is removed. A virtual address with a
/// network of its own may be that first one, and the kernel would remove an address that the node
/// got later together with it.
fn keep_secondaries(interface: &str) {
    let file = format!("/proc/sys/net/ipv4/conf/{interface}/promote_secondaries");
    if fs::read_to_string(&file).is_ok_and(|value| value.trim() != "0") {
        return;
    }
    if let Err(error) = fs::write(&file, "1") {
        warn!(
            file,
            %error,
            "other addresses of this network may go with the virtual one: set it to 1, or leave \
             out netmask"
        );
    }
}
