//! Duplicate address detection: probes the network to see whether another host has a given address.
//!
//! RFC 5227 waits 2 to 6 s and RFC 4862 waits one second. Both are too long for a failover. On a
//! switched network, a live host replies within a millisecond. Havre therefore sends three probes
//! within 24 ms and waits 45 ms in total. That tolerates a lost frame and a busy host. Quick
//! detection sends two probes and waits only 6 ms.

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

/// Returns the number of probes, the interval between them, and the total time to listen.
const fn timing(detection: DuplicateDetection) -> (u32, Duration, Duration) {
    match detection {
        DuplicateDetection::Thorough => (3, Duration::from_millis(12), Duration::from_millis(45)),
        DuplicateDetection::Quick => (2, Duration::from_millis(2), Duration::from_millis(6)),
    }
}

/// The maximum number of frames that one detection examines, so that a flooded network cannot delay
/// a failover.
const FRAMES_MAX: u32 = 10_000;

/// Returns the Ethernet address of another host that claims `addr`, if one replies in time.
///
/// Returns `None` without probing if the interface is down or does not use address resolution.
pub(crate) fn claimant(
    interface: &Interface,
    addr: IpAddr,
    detection: DuplicateDetection,
) -> io::Result<Option<EthernetAddress>> {
    claimant_except(interface, addr, detection, &|_| false)
}

/// Like [`claimant`], but skips the `ignored` hosts. They are allowed to hold the address at the
/// same time as this node.
pub(crate) fn claimant_except(
    interface: &Interface,
    addr: IpAddr,
    detection: DuplicateDetection,
    ignored: &dyn Fn(EthernetAddress) -> bool,
) -> io::Result<Option<EthernetAddress>> {
    ask(interface, addr, detection, &|frame, own| {
        claim_in(frame, own, addr).filter(|mac| !ignored(*mac))
    })
}

/// Returns the Ethernet address of the host that has `addr`. Unlike [`claimant`], it is not misled
/// by a third host that probes for the address at the same time.
pub(crate) fn holder(interface: &Interface, addr: IpAddr) -> io::Result<Option<EthernetAddress>> {
    ask(interface, addr, DuplicateDetection::Thorough, &|frame, _| holder_in(frame, addr))
}

fn holder_in(frame: &[u8], addr: IpAddr) -> Option<EthernetAddress> {
    // A probe counts as a claim only against a higher Ethernet address, so zero excludes probes.
    claim_in(frame, [0; 6], addr)
}

fn claim_in(frame: &[u8], own: EthernetAddress, addr: IpAddr) -> Option<EthernetAddress> {
    match addr {
        IpAddr::V4(addr) => arp::claimant(frame, own, addr),
        IpAddr::V6(addr) => nd::claimant(frame, own, addr),
    }
}

/// Finds a host in a frame. It also gets this node's Ethernet address.
type FrameSearch<'a> = &'a dyn Fn(&[u8], EthernetAddress) -> Option<EthernetAddress>;

/// Probes for `addr`, and returns the first host that `search` finds.
fn ask(
    interface: &Interface,
    addr: IpAddr,
    detection: DuplicateDetection,
    search: FrameSearch<'_>,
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
        // Other hosts send their probes to this group.
        socket.join(nd::multicast_mac(nd::solicited_node(addr)))?;
    }
    let begun = Instant::now();
    let mut buffer = [0; 256];
    let mut frames = 0;
    let (probes, period, listen) = timing(detection);
    for sent in 0..=probes {
        let end = if sent < probes {
            socket.send(&probe)?;
            begun + period * (sent + 1)
        } else {
            begun + listen
        };
        while let Some(frame) = socket.receive(&mut buffer, end)? {
            let found = search(frame, own);
            frames += 1;
            if found.is_some() || frames > FRAMES_MAX {
                return Ok(found);
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use super::*;

    #[test]
    fn a_host_that_probes_for_an_address_is_not_its_holder() {
        let (low, own) = ([2, 0, 0, 0, 0, 1], [2, 0, 0, 0, 0, 9]);
        let (v4, v6) = (Ipv4Addr::new(10, 0, 0, 1), Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 1));
        for (addr, probe, reply) in [
            (v4.into(), arp::probe(low, v4).to_vec(), arp::announcements(low, v4)[1].to_vec()),
            (v6.into(), nd::probe(low, v6), nd::announcement(low, v6)),
        ] {
            assert_eq!(claim_in(&probe, own, addr), Some(low));
            assert_eq!([holder_in(&probe, addr), holder_in(&reply, addr)], [None, Some(low)]);
        }
    }
}
