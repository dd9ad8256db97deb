//! Builds Ethernet frames for tests and benchmarks.

use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::{vec, vec::Vec};

use crate::{
    hash::{AddressWords, mapped},
    layout::PackedEthernetAddress,
    packet::{ICMP, ICMPV6, IPV4, IPV6, TCP, UDP},
};

/// The payload of an IP packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FrameContent {
    /// TCP with these flags (SYN 2, RST 4, ACK 16).
    Tcp {
        /// Source port.
        from: u16,
        /// Destination port.
        to: u16,
        flags: u8,
    },
    Udp {
        /// Source port.
        from: u16,
        /// Destination port.
        to: u16,
    },
    /// ICMP or ICMPv6 echo request.
    Echo,
    /// An ICMP "packet too big" error about a packet from the virtual IP address to a client.
    TooBig {
        client: IpAddr,
        client_port: u16,
        /// The service's port.
        vip_port: u16,
        protocol: u8,
    },
    /// Another protocol.
    Other(u8),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fragment {
    pub id: u32,
    /// Offset in units of eight bytes.
    pub offset: u16,
    /// Whether more fragments follow.
    pub more: bool,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FrameBuilder {
    pub to: PackedEthernetAddress,
    pub from: PackedEthernetAddress,
    /// VLAN numbers, outermost first.
    pub tags: Vec<u16>,
    pub source: IpAddr,
    /// The destination address. It must be of the same family as the source.
    pub target: IpAddr,
    /// For IPv4, the number of option words (at most 10). For IPv6, the number of extension
    /// headers.
    pub options: u8,
    /// The IPv4 identification field.
    pub ipid: u16,
    pub hops: u8,
    pub fragment: Option<Fragment>,
    pub content: FrameContent,
    /// The length of the payload in bytes.
    pub payload: usize,
}

pub fn words(addr: IpAddr) -> AddressWords {
    match addr {
        IpAddr::V4(addr) => mapped(addr.to_bits()),
        IpAddr::V6(addr) => {
            let bits = addr.to_bits();
            [(bits >> 96) as u32, (bits >> 64) as u32, (bits >> 32) as u32, bits as u32]
        }
    }
}

fn mac(value: PackedEthernetAddress) -> [u8; 6] {
    let bytes = value.to_be_bytes();
    [bytes[2], bytes[3], bytes[4], bytes[5], bytes[6], bytes[7]]
}

impl FrameBuilder {
    /// Returns a TCP SYN from port 40000 to port 80, in a frame of minimal size.
    pub fn new(
        to: PackedEthernetAddress,
        from: PackedEthernetAddress,
        source: IpAddr,
        target: IpAddr,
    ) -> Self {
        let content = FrameContent::Tcp { from: 40_000, to: 80, flags: 2 };
        let (tags, fragment) = (Vec::new(), None);
        let (options, ipid, hops, payload) = (0, 1, 64, 6);
        Self { to, from, tags, source, target, options, ipid, hops, fragment, content, payload }
    }

    #[must_use]
    pub fn with(&self, content: FrameContent) -> Self {
        Self { content, ..self.clone() }
    }

    pub fn bytes(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        bytes.extend_from_slice(&mac(self.to));
        bytes.extend_from_slice(&mac(self.from));
        for (place, tag) in self.tags.iter().enumerate() {
            let outer = place == 0 && self.tags.len() > 1;
            let kind: u16 = if outer { 0x88a8 } else { 0x8100 };
            bytes.extend_from_slice(&kind.to_be_bytes());
            bytes.extend_from_slice(&tag.to_be_bytes());
        }
        match (self.source, self.target) {
            (IpAddr::V4(source), IpAddr::V4(target)) => {
                bytes.extend_from_slice(&IPV4.to_be_bytes());
                bytes.extend_from_slice(&self.ipv4(source, target));
            }
            (IpAddr::V6(source), IpAddr::V6(target)) => {
                bytes.extend_from_slice(&IPV6.to_be_bytes());
                bytes.extend_from_slice(&self.ipv6(source, target));
            }
            _ => panic!("both addresses of a packet must be of the same family"),
        }
        bytes
    }

    fn upper(&self) -> (u8, Vec<u8>) {
        if self.fragment.is_some_and(|f| f.offset != 0) {
            let (protocol, _) = Self { fragment: None, ..self.clone() }.upper();
            return (protocol, vec![0xab; 24]);
        }
        let v4 = self.source.is_ipv4();
        let (protocol, mut bytes) = match self.content {
            FrameContent::Tcp { from, to, flags } => {
                let mut bytes = vec![0; 20];
                bytes[..2].copy_from_slice(&from.to_be_bytes());
                bytes[2..4].copy_from_slice(&to.to_be_bytes());
                (bytes[12], bytes[13]) = (0x50, flags);
                (TCP, bytes)
            }
            FrameContent::Udp { from, to } => {
                let mut bytes = vec![0; 8];
                bytes[..2].copy_from_slice(&from.to_be_bytes());
                bytes[2..4].copy_from_slice(&to.to_be_bytes());
                // The checksum stays zero, which IPv4 allows.
                bytes[4..6].copy_from_slice(&((8 + self.payload) as u16).to_be_bytes());
                (UDP, bytes)
            }
            FrameContent::Echo if v4 => (ICMP, vec![8, 0, 0, 0, 0, 1, 0, 1]),
            FrameContent::Echo => (ICMPV6, vec![128, 0, 0, 0, 0, 1, 0, 1]),
            FrameContent::TooBig { client, client_port, vip_port, protocol } => {
                let content = match protocol {
                    TCP => FrameContent::Tcp { from: vip_port, to: client_port, flags: 16 },
                    UDP => FrameContent::Udp { from: vip_port, to: client_port },
                    other => FrameContent::Other(other),
                };
                let inner = Self { content, ..Self::new(0, 0, self.target, client) }.bytes();
                let kind = if v4 { [3, 4] } else { [2, 0] };
                let mut bytes = kind.to_vec();
                bytes.extend_from_slice(&[0; 6]);
                bytes.extend_from_slice(&inner[14..]);
                (if v4 { ICMP } else { ICMPV6 }, bytes)
            }
            FrameContent::Other(protocol) => (protocol, vec![0; 20]),
        };
        bytes.resize(bytes.len() + self.payload, 0x5a);
        (protocol, bytes)
    }

    fn ipv4(&self, source: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
        let (protocol, upper) = self.upper();
        let options = usize::from(self.options) * 4;
        let length = 20 + options;
        let mut bytes = vec![0u8; length];
        bytes[0] = 0x40 | (length / 4) as u8;
        bytes[2..4].copy_from_slice(&((length + upper.len()) as u16).to_be_bytes());
        let id = self.fragment.map_or(self.ipid, |f| f.id as u16);
        bytes[4..6].copy_from_slice(&id.to_be_bytes());
        if let Some(fragment) = self.fragment {
            let place = fragment.offset | u16::from(fragment.more) << 13;
            bytes[6..8].copy_from_slice(&place.to_be_bytes());
        }
        bytes[8] = self.hops;
        bytes[9] = protocol;
        bytes[12..16].copy_from_slice(&source.octets());
        bytes[16..20].copy_from_slice(&target.octets());
        // Option 1: no operation.
        bytes[20..].fill(1);
        let sum = checksum(&bytes);
        bytes[10..12].copy_from_slice(&sum.to_be_bytes());
        bytes.extend_from_slice(&upper);
        bytes
    }

    fn ipv6(&self, source: Ipv6Addr, target: Ipv6Addr) -> Vec<u8> {
        let (protocol, upper) = self.upper();
        let mut headers = Vec::new();
        let fragments = usize::from(self.fragment.is_some());
        let last = usize::from(self.options) + fragments;
        let mut next = protocol;
        if last > 0 {
            next = if self.options > 0 { 60 } else { 44 };
        }
        for place in 0..self.options {
            let following = if usize::from(place) + 1 < last {
                if place + 1 < self.options { 60 } else { 44 }
            } else {
                protocol
            };
            // A destination options header of eight bytes that contains only padding.
            headers.extend_from_slice(&[following, 0, 1, 4, 0, 0, 0, 0]);
        }
        if let Some(fragment) = self.fragment {
            let place = fragment.offset << 3 | u16::from(fragment.more);
            headers.extend_from_slice(&[protocol, 0]);
            headers.extend_from_slice(&place.to_be_bytes());
            headers.extend_from_slice(&fragment.id.to_be_bytes());
        }
        let mut bytes = vec![0x60, 0, 0, 0];
        bytes.extend_from_slice(&((headers.len() + upper.len()) as u16).to_be_bytes());
        bytes.extend_from_slice(&[next, self.hops]);
        bytes.extend_from_slice(&source.octets());
        bytes.extend_from_slice(&target.octets());
        bytes.extend_from_slice(&headers);
        bytes.extend_from_slice(&upper);
        bytes
    }
}

/// Computes the Internet checksum (RFC 1071).
pub fn checksum(bytes: &[u8]) -> u16 {
    let mut sum = 0u32;
    for pair in bytes.chunks(2) {
        sum += u32::from(u16::from_be_bytes([pair[0], pair.get(1).copied().unwrap_or(0)]));
    }
    while sum > 0xffff {
        sum = (sum & 0xffff) + (sum >> 16);
    }
    !(sum as u16)
}

pub fn arp_request(from: PackedEthernetAddress, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let mut bytes = vec![0xff; 6];
    bytes.extend_from_slice(&mac(from));
    bytes.extend_from_slice(&[8, 6, 0, 1, 8, 0, 6, 4, 0, 1]);
    bytes.extend_from_slice(&mac(from));
    bytes.extend_from_slice(&sender.octets());
    bytes.extend_from_slice(&[0; 6]);
    bytes.extend_from_slice(&target.octets());
    bytes.resize(60, 0);
    bytes
}

/// Builds a neighbour solicitation. It includes the sender's Ethernet address, unless the sender
/// has no IP address yet.
pub fn solicitation(from: PackedEthernetAddress, sender: Ipv6Addr, target: Ipv6Addr) -> Vec<u8> {
    let tail = target.octets();
    let group = [0x33, 0x33, 0xff, tail[13], tail[14], tail[15]];
    let mut to = [0; 16];
    to[..13].copy_from_slice(&[0xff, 2, 0, 0, 0, 0, 0, 0, 0, 0, 0, 1, 0xff]);
    to[13..].copy_from_slice(&tail[13..]);
    let mut icmp = vec![135, 0, 0, 0, 0, 0, 0, 0];
    icmp.extend_from_slice(&tail);
    if !sender.is_unspecified() {
        icmp.extend_from_slice(&[1, 1]);
        icmp.extend_from_slice(&mac(from));
    }
    let sum = checksum_v6(&sender.octets(), &to, &icmp);
    icmp[2..4].copy_from_slice(&sum.to_be_bytes());
    let mut bytes = group.to_vec();
    bytes.extend_from_slice(&mac(from));
    bytes.extend_from_slice(&[0x86, 0xdd, 0x60, 0, 0, 0, 0, icmp.len() as u8, ICMPV6, 255]);
    bytes.extend_from_slice(&sender.octets());
    bytes.extend_from_slice(&to);
    bytes.extend_from_slice(&icmp);
    bytes
}

/// Computes the ICMPv6 checksum over the pseudo header and the message. The result is 0 if the
/// message already contains the correct checksum.
pub fn checksum_v6(from: &[u8; 16], to: &[u8; 16], message: &[u8]) -> u16 {
    let mut bytes = from.to_vec();
    bytes.extend_from_slice(to);
    bytes.extend_from_slice(&(message.len() as u32).to_be_bytes());
    bytes.extend_from_slice(&[0, 0, 0, ICMPV6]);
    bytes.extend_from_slice(message);
    checksum(&bytes)
}
