//! Builds ARP probes and announcements, and detects frames in which another host claims an address.
//!
//! Sources: RFC 826; RFC 5227 sections 2.1 (probe) and 2.3 (announcement).

use std::net::Ipv4Addr;

use havre_ebpf::packet::ARP;

/// An Ethernet address.
pub type EthernetAddress = [u8; 6];

/// Formats an Ethernet address in the usual colon notation.
pub fn mac_text(mac: EthernetAddress) -> String {
    mac.map(|byte| format!("{byte:02x}")).join(":")
}

const BROADCAST: EthernetAddress = [0xff; 6];
const REQUEST: u16 = 1;
const REPLY: u16 = 2;
const FRAME_BYTES: usize = 42;

/// Builds a probe that asks whether any host has `target`, without claiming the address.
pub fn probe(own: EthernetAddress, target: Ipv4Addr) -> [u8; FRAME_BYTES] {
    frame(REQUEST, own, Ipv4Addr::UNSPECIFIED, [0; 6], target)
}

/// Builds an ordinary request. Unlike a probe, it cannot make a booting host see a conflict.
pub fn request(own: EthernetAddress, own_ip: Ipv4Addr, target: Ipv4Addr) -> [u8; FRAME_BYTES] {
    frame(REQUEST, own, own_ip, [0; 6], target)
}

/// Returns the sender of an ARP frame that replies to a request of `own`. Such a frame shows that
/// both directions work.
pub fn replier_to(frame: &[u8], own: EthernetAddress) -> Option<(Ipv4Addr, EthernetAddress)> {
    let (sender, rest) =
        frame.get(20..)?.strip_prefix(&REPLY.to_be_bytes())?.split_first_chunk()?;
    let (sender_ip, target) = rest.split_first_chunk::<4>()?;
    target.starts_with(&own).then(|| ((*sender_ip).into(), *sender))
}

/// Builds two gratuitous ARP frames, which announce that `address` is at the Ethernet address
/// `own`. One is a request and one is a reply, because some switches and old network stacks react
/// to only one of the two forms.
pub fn announcements(own: EthernetAddress, address: Ipv4Addr) -> [[u8; FRAME_BYTES]; 2] {
    [frame(REQUEST, own, address, [0; 6], address), frame(REPLY, own, address, BROADCAST, address)]
}

fn frame(
    operation: u16,
    sender: EthernetAddress,
    sender_ip: Ipv4Addr,
    target: EthernetAddress,
    target_ip: Ipv4Addr,
) -> [u8; FRAME_BYTES] {
    let mut bytes = [0; FRAME_BYTES];
    bytes[0..6].copy_from_slice(&BROADCAST);
    bytes[6..12].copy_from_slice(&sender);
    bytes[12..14].copy_from_slice(&ARP.to_be_bytes());
    // Hardware: Ethernet; protocol: IPv4; lengths 6 and 4.
    bytes[14..20].copy_from_slice(&[0, 1, 8, 0, 6, 4]);
    bytes[20..22].copy_from_slice(&operation.to_be_bytes());
    bytes[22..28].copy_from_slice(&sender);
    bytes[28..32].copy_from_slice(&sender_ip.octets());
    bytes[32..38].copy_from_slice(&target);
    bytes[38..42].copy_from_slice(&target_ip.octets());
    bytes
}

/// If this frame shows that another host claims `address`, returns that host. A host claims the
/// address by using it. If both hosts are probing for the address, the host with the lower Ethernet
/// address wins. RFC 5227 makes both probing hosts give up, but here exactly one of two nodes must
/// win.
pub fn claimant(frame: &[u8], own: EthernetAddress, address: Ipv4Addr) -> Option<EthernetAddress> {
    if frame.get(12..20)? != [8, 6, 0, 1, 8, 0, 6, 4] {
        return None;
    }
    let sender: EthernetAddress = frame.get(22..28)?.try_into().ok()?;
    let sender_ip: [u8; 4] = frame.get(28..32)?.try_into().ok()?;
    let target_ip: [u8; 4] = frame.get(38..42)?.try_into().ok()?;
    if sender == own {
        return None;
    }
    let uses = Ipv4Addr::from(sender_ip) == address;
    let probes = sender_ip == [0; 4] && Ipv4Addr::from(target_ip) == address && sender < own;
    (uses || probes).then_some(sender)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const A: EthernetAddress = [2, 0, 0, 0, 0, 1];
    const B: EthernetAddress = [2, 0, 0, 0, 0, 2];
    const VIP: Ipv4Addr = Ipv4Addr::new(10, 0, 0, 100);

    #[test]
    fn an_announcement_has_the_bytes_of_rfc_5227() {
        let [request, reply] = announcements(A, VIP);
        assert_eq!(request[..14], *b"\xff\xff\xff\xff\xff\xff\x02\0\0\0\0\x01\x08\x06");
        assert_eq!(request[14..28], *b"\0\x01\x08\0\x06\x04\0\x01\x02\0\0\0\0\x01");
        assert_eq!(request[28..42], *b"\x0a\0\0\x64\0\0\0\0\0\0\x0a\0\0\x64");
        assert_eq!(reply[20..22], [0, 2]);
    }

    #[test]
    fn an_announcement_of_another_host_is_a_claim_and_our_own_is_not() {
        for frame in announcements(B, VIP) {
            assert_eq!(claimant(&frame, A, VIP), Some(B));
            assert_eq!(claimant(&frame, B, VIP), None);
            assert_eq!(claimant(&frame, A, Ipv4Addr::new(10, 0, 0, 101)), None);
        }
    }

    #[test]
    fn of_two_hosts_that_probe_at_once_the_lower_one_wins() {
        assert_eq!(claimant(&probe(A, VIP), B, VIP), Some(A));
        assert_eq!(claimant(&probe(B, VIP), A, VIP), None);
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_cause_no_panic(bytes in proptest::collection::vec(any::<u8>(), 0..80)) {
            let _ = claimant(&bytes, A, VIP);
        }
    }
}
