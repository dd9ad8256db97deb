//! Chooses the interface and the prefix length for a virtual IP address.
//!
//! The virtual IP is added next to one of the node's own addresses in the same subnet. The node's
//! address already provides the route, so the virtual IP gets a host prefix (/32 or /128). A
//! configured prefix is kept, unless it equals the prefix of the node's address.
//!
//! The host prefix stops the virtual IP from becoming the subnet's primary address. The kernel uses
//! the primary address as the source of the node's own connections. Removing the primary address
//! also removes the other addresses with the same subnet and prefix.
//!
//! Sources: Linux 6.1 `net/ipv4/devinet.c` (`__inet_del_ifa`); for IPv6 routes,
//! `net/ipv6/ip6_fib.c` (`fib6_add_rt2node`).

use std::{cmp::Reverse, fs, net::IpAddr};

use havre_core::{ids::NodeId, status::VirtualIp};
use havre_runtime::node::net::Peers;
use tracing::warn;

use super::VipError;
use crate::network::{
    interface::{self, Interface, InterfaceAddress},
    netlink::Netlink,
};

/// The addresses of all nodes, and the ID of this node.
#[derive(Debug, Clone, Default)]
pub struct NodeAddresses(Option<(Peers, NodeId)>);

impl NodeAddresses {
    pub fn of(peers: Peers, node: NodeId) -> Self {
        Self(Some((peers, node)))
    }

    /// Returns the addresses by which the other nodes know this node.
    fn own(&self) -> Vec<IpAddr> {
        self.0.as_ref().map_or_else(Vec::new, |(peers, node)| peers.addresses(*node))
    }

    /// Returns the addresses of another node. The address that is most likely to work comes first.
    pub(crate) fn other(&self, node: NodeId) -> Vec<IpAddr> {
        self.0.as_ref().map_or_else(Vec::new, |(peers, _)| peers.addresses(node))
    }
}

/// A snapshot of this machine's interfaces and addresses.
#[derive(Debug, Clone)]
pub(crate) struct MachineNetwork {
    pub(crate) interfaces: Vec<Interface>,
    pub(crate) addresses: Vec<InterfaceAddress>,
}

/// Where a virtual IP is added, and on which interface it is announced.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AddressPlace {
    pub(crate) interface: Interface,
    pub(crate) address: InterfaceAddress,
    /// The node's own address in the same subnet, if there is one.
    pub(crate) beside: Option<InterfaceAddress>,
}

impl MachineNetwork {
    pub(crate) fn read(netlink: &mut Netlink) -> std::io::Result<Self> {
        let interfaces = interface::interfaces(netlink)?;
        Ok(Self { interfaces, addresses: interface::addresses(netlink)? })
    }

    /// Chooses where to add a virtual IP.
    pub(super) fn place(
        &self,
        vip: &VirtualIp,
        home: &NodeAddresses,
    ) -> Result<AddressPlace, VipError> {
        let mut place = self.choose(vip, &home.own())?;
        let addr = vip.addr;
        if vip.shared && addr.is_ipv6() {
            // Put a shared IPv6 address on `lo`. If it were on the real interface, the kernel would
            // use it as the source of neighbour solicitations. Clients would then map the shared
            // address to this node's own Ethernet address.
            let lo = self.interfaces.iter().find(|i| i.name == "lo");
            let lo = lo.ok_or(VipError::NoInterface { addr })?;
            place.address = InterfaceAddress { index: lo.index, addr, prefix: 128 };
        }
        if addr.is_ipv4() && place.address.prefix < 32 {
            keep_secondaries(&place.interface.name);
        }
        Ok(place)
    }

    /// Returns an address of this machine that is in the same subnet as `addr`. If `nic` is given,
    /// only that interface is considered.
    ///
    /// As in routing, the longest prefix wins. If several interfaces are in that subnet, one with a
    /// carrier is preferred. Next comes one with an address in `home`, and then the one with the
    /// lowest index.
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
        // If the node is already in the requested subnet, the route exists, so use a host prefix.
        let prefix = vip.prefix.filter(|asked| Some(*asked) != present).unwrap_or(host);
        let address = InterfaceAddress { index: interface.index, addr, prefix };
        Ok(AddressPlace { interface: interface.clone(), address, beside: network.copied() })
    }

    /// Returns a new place for a virtual IP whose interface has been recreated. The virtual IP also
    /// follows the node's own address to another interface, such as a new bridge.
    ///
    /// While the node's own address is missing, the virtual IP stays where it is. It does not move
    /// to a wider subnet that happens to contain it.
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

/// Enables `promote_secondaries`, so that the other addresses of a subnet survive the removal of
/// its primary address. A virtual IP with a subnet prefix may be that primary address. Removing it
/// would otherwise also remove any address that the node got later.
fn keep_secondaries(interface: &str) {
    let file = format!("/proc/sys/net/ipv4/conf/{interface}/promote_secondaries");
    if fs::read_to_string(&file).is_ok_and(|value| value.trim() != "0") {
        return;
    }
    if let Err(error) = fs::write(&file, "1") {
        warn!(
            file,
            %error,
            "removing the virtual address may also remove other addresses of its subnet: write 1 \
             to this file, or remove the netmask attribute from the configuration"
        );
    }
}
