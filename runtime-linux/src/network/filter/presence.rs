//! Configures an interface for the virtual IP addresses of a farm. Besides the packet filter, the
//! network interface needs these changes:
//!
//! - The interface receives frames for a virtual Ethernet address. Its own address, which `ip link`
//!   shows, is unchanged.
//! - The interface receives solicitations for virtual IPv6 addresses. Those addresses are set on
//!   the loopback interface. If they were on the real interface, the kernel would use them as the
//!   source of its own solicitations. Clients would then map them to this node's own Ethernet
//!   address.
//! - The interface does not use virtual IPv4 addresses as the source of ARP requests
//!   (`arp_announce=2`).
//!
//! Sources: Linux 6.1 `net/core/rtnetlink.c` (`ndo_dflt_fdb_add`), `net/ipv4/arp.c`
//! (`arp_solicit`), `net/ipv6/ndisc.c` (`ndisc_solicit`), Documentation/networking/ip-sysctl.rst.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::{IpAddr, Ipv6Addr},
    os::fd::OwnedFd,
};

use havre_runtime::system::filter::binding::FilterPlace;
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with, sockopt};
use tracing::warn;

use crate::network::{
    arp::EthernetAddress,
    interface,
    nd::solicited_node,
    netlink::{Netlink, NetlinkFamily},
};

/// The changes that were made to one interface. [`end`](Self::end) undoes them.
#[derive(Debug, Default)]
pub(super) struct InterfacePreparation {
    macs: BTreeSet<EthernetAddress>,
    /// Each socket keeps the interface in a multicast group.
    groups: BTreeMap<Ipv6Addr, OwnedFd>,
    /// The previous value of `arp_announce`, or an empty string if it could not be set.
    announced: Option<String>,
}

impl InterfacePreparation {
    /// Makes the interface receive frames for exactly these additional Ethernet and IPv6 addresses.
    pub(super) fn set(
        &mut self,
        interface: &FilterPlace,
        macs: &BTreeSet<EthernetAddress>,
        addresses: &[IpAddr],
    ) -> io::Result<()> {
        let mut netlink = Netlink::open(NetlinkFamily::Route)?;
        // Record each address immediately, so that `end` removes it even if adding the next address
        // fails.
        for mac in macs {
            if !self.macs.contains(mac) {
                interface::add_unicast(&mut netlink, interface.index, *mac)?;
                self.macs.insert(*mac);
            }
        }
        for mac in self.macs.difference(macs).copied().collect::<Vec<_>>() {
            interface::remove_unicast(&mut netlink, interface.index, mac)?;
            self.macs.remove(&mac);
        }
        let group = |addr: &IpAddr| match addr {
            IpAddr::V4(_) => None,
            IpAddr::V6(addr) => Some(solicited_node(*addr)),
        };
        let wanted: BTreeSet<Ipv6Addr> = addresses.iter().filter_map(group).collect();
        self.groups.retain(|group, _| wanted.contains(group));
        for group in wanted {
            if let std::collections::btree_map::Entry::Vacant(entry) = self.groups.entry(group) {
                entry.insert(join(interface.index, group)?);
            }
        }
        if self.announced.is_none() {
            self.announced = Some(set_arp_announce(&interface.name));
        }
        Ok(())
    }

    /// Restores the interface's previous settings.
    pub(super) fn end(self, interface: &FilterPlace) -> io::Result<()> {
        if let Some(before) = self.announced.filter(|value| !value.is_empty()) {
            // Ignore errors, because the interface may be gone.
            let _ = fs::write(announce_file(&interface.name), before);
        }
        let mut netlink = Netlink::open(NetlinkFamily::Route)?;
        for mac in self.macs {
            interface::remove_unicast(&mut netlink, interface.index, mac)?;
        }
        Ok(())
    }
}

fn join(index: u32, group: Ipv6Addr) -> io::Result<OwnedFd> {
    let socket = socket_with(AddressFamily::INET6, SocketType::DGRAM, SocketFlags::CLOEXEC, None)?;
    sockopt::set_ipv6_add_membership(&socket, &group, index)?;
    Ok(socket)
}

fn announce_file(interface: &str) -> String {
    format!("/proc/sys/net/ipv4/conf/{interface}/arp_announce")
}

/// Sets `arp_announce=2`. Returns the previous value, or an empty string on failure.
fn set_arp_announce(interface: &str) -> String {
    let file = announce_file(interface);
    let done = fs::read_to_string(&file).and_then(|before| {
        fs::write(&file, "2")?;
        Ok(before.trim().to_owned())
    });
    match done {
        Ok(before) => before,
        Err(error) => {
            warn!(
                file,
                %error,
                "clients may associate the virtual address with this node's own MAC address: \
                 write 2 to this file"
            );
            String::new()
        }
    }
}
