//! Asks the network whether another host has an address.
//!
//! RFC 5227 waits 2 to 6 s and RFC 4862 one second, which no failover can afford; on one switched
//! network a living host answers within a millisecond. Three probes within 24 ms and 45 ms in all
//! leave room for a lost frame and for a busy host.

use std::{
    io,
    net::IpAddr,
    time::{Duration, Instant},
};

pub(crate) use havre_runtime::system::vip::DuplicateDetection;

use crate::network::{
    arp::{self, EthernetAddress},
    interface::Interface,
    nd,
    packet::{ETHERTYPE_ARP, ETHERTYPE_IPV6, PacketSocket},
};

/// How many probes are sent, the time between them, and how long to listen in all.
const fn timing(look: DuplicateDetection) -> (u32, Duration, Duration) {
    match look {
        DuplicateDetection::Thorough => (3, Duration::from_millis(12), Duration::from_millis(45)),
        DuplicateDetection::Quick => (2, Duration::from_millis(2), Duration::from_millis(6)),
    }
}

/// Frames looked at per question, so that a flooded network cannot hold up a failover.
const FRAMES_MAX: u32 = 10_000;

/// The Ethernet address of another host that claims `addr`, if one answers in time.
///
/// An interface that is down, or that needs no resolution of addresses, has no other claimant.
pub(crate) fn claimant(
    interface: &Interface,
    addr: IpAddr,
    look: DuplicateDetection,
) -> io::Result<Option<EthernetAddress>> {
    claimant_except(interface, addr, look, &|_| false)
}

/// The same, not counting the hosts that may claim it beside this node.
pub(crate) fn claimant_except(
    interface: &Interface,
    addr: IpAddr,
    look: DuplicateDetection,
    ignored: &dyn Fn(EthernetAddress) -> bool,
) -> io::Result<Option<EthernetAddress>> {
    let (Some(own), true, true) = (interface.mac, interface.resolves, interface.running) else {
        return Ok(None);
    };
    let (ethertype, probe) = match addr {
        IpAddr::V4(addr) => (ETHERTYPE_ARP, arp::probe(own, addr).to_vec()),
        IpAddr::V6(addr) => (ETHERTYPE_IPV6, nd::probe(own, addr)),
    };
    let socket = PacketSocket::open(interface.index, ethertype)?;
    if let IpAddr::V6(addr) = addr {
        // Probes of other hosts are sent to this group.
        socket.join(nd::multicast_mac(nd::solicited_node(addr)))?;
    }
    let begun = Instant::now();
    let mut buffer = [0; 256];
    let mut frames = 0;
    let (probes, period, listen) = timing(look);
    for sent in 0..=probes {
        let end = if sent < probes {
            socket.send(&probe)?;
            begun + period * (sent + 1)
        } else {
            begun + listen
        };
        while let Some(frame) = socket.receive(&mut buffer, end)? {
            let found = match addr {
                IpAddr::V4(addr) => arp::claimant(frame, own, addr),
                IpAddr::V6(addr) => nd::claimant(frame, own, addr),
            };
            let found = found.filter(|mac| !ignored(*mac));
            frames += 1;
            if found.is_some() || frames > FRAMES_MAX {
                return Ok(found);
            }
        }
    }
    Ok(None)
}
