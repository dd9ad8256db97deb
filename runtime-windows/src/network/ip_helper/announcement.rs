//! Tells the other hosts of a network that a virtual IP address is now on this node, without a
//! driver. `havre selftest --address` shows what really leaves the machine.
//!
//! For IPv6, a raw socket sends an ordinary neighbour advertisement. For IPv4, no program can send
//! an ARP packet, so this file makes Windows broadcast requests that have the virtual IP as their
//! sender. A host that knows the sender of a request updates its entry, whatever address the
//! request asks for (RFC 826, "Packet Reception").

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddrV6, UdpSocket},
    ptr::null_mut,
};

use socket2::{Domain, Protocol, Socket, Type};
use windows_sys::Win32::{
    NetworkManagement::IpHelper::{FreeMibTable, GetIpNetTable2, MIB_IPNET_ROW2},
    Networking::WinSock::{AF_UNSPEC, NlnsPermanent, NlnsProbe, SOCK_RAW},
};

use super::{LIBRARY, ip_of, nic_row, resolve, routers, socket_address};
use crate::win32::{self, status};

/// One announcement asks for at most this many hosts.
const ASKED_MAX: usize = 4;
/// The port of the discard service (RFC 863).
const DISCARD_PORT: u16 = 9;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

pub(super) fn send(nic: u32, addr: IpAddr) -> io::Result<()> {
    let mut routers = routers(nic)?;
    routers.retain(|router| router.is_ipv4() == addr.is_ipv4());
    let sent = match addr {
        IpAddr::V4(addr) => provoke_requests(nic, addr, &routers),
        IpAddr::V6(addr) => advertise(nic, addr),
    };
    // Also resolve the routers with the virtual IP as the source (`ResolveIpNetEntry2`). The
    // documentation does not say which sender Windows puts into a request, so both ways are used.
    let resolved = routers.iter().try_for_each(|it| resolve(nic, *it, Some(addr)).map(drop));
    sent.and(resolved)
}

/// Makes Windows ask for the routers of an interface, and for some of its other neighbours. It
/// deletes each host's entry (`DeleteIpNetEntry2`), and sends that host an empty datagram from the
/// virtual IP.
fn provoke_requests(nic: u32, addr: Ipv4Addr, routers: &BTreeSet<IpAddr>) -> io::Result<()> {
    type Delete = extern "system" fn(&MIB_IPNET_ROW2) -> u32;
    // SAFETY: `Delete` is the signature of this function.
    let delete: Delete = unsafe { win32::optional(LIBRARY, c"DeleteIpNetEntry2") }?;
    // An empty table is reported as an error (`GetIpNetTable2`), but the routers must be asked.
    let known =
        rows!(GetIpNetTable2).unwrap_or_default().into_iter().filter(|it| it.InterfaceIndex == nic);
    let known = Vec::from_iter(known.map(|row| (ip_of(&row.Address), row.State)));
    let socket = UdpSocket::bind((addr, 0))?;
    socket.set_nonblocking(true)?;
    let ask = |host: IpAddr| {
        let (address, empty) = (socket_address(host), MIB_IPNET_ROW2::default());
        // Ignore the result, because the entry may not exist.
        delete(&MIB_IPNET_ROW2 { Address: address, InterfaceIndex: nic, ..empty });
        socket.send_to(&[], (host, DISCARD_PORT)).map(drop)
    };
    // Ask every host, even if asking an earlier one fails.
    hosts_to_ask(addr, routers, &known).into_iter().map(ask).fold(Ok(()), Result::and)
}

/// Chooses the routers, and then other neighbours that have answered before. `known` lists the
/// neighbours with their `NL_NEIGHBOR_STATE`. A host with a permanent entry is left out, because
/// asking for it would delete the administrator's entry.
fn hosts_to_ask(own: Ipv4Addr, routers: &BTreeSet<IpAddr>, known: &[(IpAddr, i32)]) -> Vec<IpAddr> {
    let others =
        known.iter().filter(|(host, state)| *state >= NlnsProbe && !routers.contains(host));
    let is_fit = |host: &IpAddr| {
        let is_other_host = host.is_ipv4() && !host.is_unspecified() && *host != own;
        is_other_host && !known.contains(&(*host, NlnsPermanent))
    };
    routers
        .iter()
        .chain(others.map(|(host, _)| host))
        .copied()
        .filter(is_fit)
        .take(ASKED_MAX)
        .collect()
}

/// Sends an unsolicited neighbour advertisement to all nodes (RFC 4861, 7.2.6). Administrators may
/// send ICMPv6 through a raw socket (Win32 documentation, "TCP/IP raw sockets").
fn advertise(nic: u32, addr: Ipv6Addr) -> io::Result<()> {
    let row = nic_row(nic)?;
    // An interface without Ethernet addresses, such as a tunnel, has no entries to correct.
    let (Some(mac), 6) = (row.PhysicalAddress.first_chunk(), row.PhysicalAddressLength) else {
        return Ok(());
    };
    let socket = Socket::new(Domain::IPV6, Type::from(SOCK_RAW), Some(Protocol::ICMPV6))?;
    let scope = if addr.is_unicast_link_local() { nic } else { 0 };
    socket.bind(&SocketAddrV6::new(addr, 0, 0, scope).into())?;
    socket.set_multicast_if_v6(nic)?;
    // Receivers drop an advertisement with any other hop limit (RFC 4861, 7.1.2).
    socket.set_multicast_hops_v6(255)?;
    socket.set_nonblocking(true)?;
    let to = SocketAddrV6::new(ALL_NODES, 0, 0, nic);
    socket.send_to(&advertisement(addr, mac), &to.into()).map(drop)
}

/// Encodes an advertisement with the flag "override" and the option "target link-layer address"
/// (RFC 4861, 4.4 and 4.6.1). The system fills in the checksum (RFC 3542, 3.1).
fn advertisement(addr: Ipv6Addr, mac: &[u8; 6]) -> Vec<u8> {
    [&[136, 0, 0, 0, 0x20, 0, 0, 0][..], &addr.octets(), &[2, 1], mac].concat()
}

#[cfg(test)]
mod tests {
    use windows_sys::Win32::Networking::WinSock::{NlnsReachable, NlnsStale, NlnsUnreachable};

    use super::*;

    #[test]
    fn routers_are_asked_first_and_permanent_entries_are_left_alone() {
        let host = |last| IpAddr::from([192, 0, 2, last]);
        let routers = [Ipv4Addr::UNSPECIFIED.into(), host(253), host(254), ALL_NODES.into()];
        let mut known = vec![
            (host(1), NlnsUnreachable),
            (host(2), NlnsPermanent),
            (host(100), NlnsStale),
            (host(253), NlnsPermanent),
            (host(254), NlnsReachable),
        ];
        known.extend((11..20).map(|last| (host(last), NlnsStale)));
        let asked = hosts_to_ask([192, 0, 2, 100].into(), &routers.into(), &known);
        assert_eq!(asked, [254, 11, 12, 13].map(host));
    }
}
