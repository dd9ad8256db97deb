//! Reads headers from a frame whose bytes cannot be trusted.

/// The bytes of a frame, which may be truncated anywhere.
pub trait FrameBytes {
    /// Returns the `N` bytes that begin at `at`, or `None` if the frame is too short.
    fn part<const N: usize>(&self, at: usize) -> Option<&[u8; N]>;

    fn part_mut<const N: usize>(&mut self, at: usize) -> Option<&mut [u8; N]>;
}

impl FrameBytes for [u8] {
    fn part<const N: usize>(&self, at: usize) -> Option<&[u8; N]> {
        self.get(at..at.checked_add(N)?)?.try_into().ok()
    }

    fn part_mut<const N: usize>(&mut self, at: usize) -> Option<&mut [u8; N]> {
        self.get_mut(at..at.checked_add(N)?)?.try_into().ok()
    }
}

/// Reads numbers in network byte order from a header.
pub trait Fields {
    /// Reads the two bytes at `at`, which must be a constant offset within the header.
    fn be16(&self, at: usize) -> u16;
    /// Reads the four bytes at `at`, which must be a constant offset within the header.
    fn be32(&self, at: usize) -> u32;
}

#[cfg(not(target_arch = "bpf"))]
impl<const N: usize> Fields for [u8; N] {
    fn be16(&self, at: usize) -> u16 {
        u16::from_be_bytes([self[at], self[at + 1]])
    }

    fn be32(&self, at: usize) -> u32 {
        u32::from_be_bytes([self[at], self[at + 1], self[at + 2], self[at + 3]])
    }
}

/// In the kernel, unsafe code reads each number with a single load. Safe code would load each byte
/// separately, because the compiler cannot assume that BPF allows unaligned loads.
#[cfg(target_arch = "bpf")]
impl<const N: usize> Fields for [u8; N] {
    #[inline(always)]
    fn be16(&self, at: usize) -> u16 {
        // SAFETY: callers pass constants with `at + 2 <= N`. The kernel's verifier refuses the
        // program unless it can prove that the load is in bounds. The verifier allows unaligned
        // loads from a packet.
        u16::from_be(unsafe { self.as_ptr().add(at).cast::<u16>().read() })
    }

    #[inline(always)]
    fn be32(&self, at: usize) -> u32 {
        // SAFETY: as above, with four bytes.
        u32::from_be(unsafe { self.as_ptr().add(at).cast::<u32>().read() })
    }
}

/// EtherType of ARP.
pub const ARP: u16 = 0x0806;
/// EtherType of IPv4.
pub const IPV4: u16 = 0x0800;
/// EtherType of IPv6.
pub const IPV6: u16 = 0x86dd;
/// The length of an Ethernet header without VLAN tags.
pub const ETHERNET: usize = 14;

/// Protocol number of TCP.
pub const TCP: u8 = 6;
/// Protocol number of UDP.
pub const UDP: u8 = 17;
/// Protocol number of ICMP.
pub const ICMP: u8 = 1;
/// Protocol number of ICMPv6.
pub const ICMPV6: u8 = 58;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct EthernetHeader {
    /// Destination.
    pub to: u64,
    /// Source.
    pub from: u64,
    /// The EtherType that follows the VLAN tags.
    pub ethertype: u16,
    /// The offset of the header that follows the VLAN tags: 14, 18 or 22.
    pub next: usize,
}

/// Reads the Ethernet header and up to two VLAN tags (IEEE 802.1Q, 802.1ad).
#[inline(always)]
pub fn ethernet<P: FrameBytes + ?Sized>(packet: &P) -> Option<EthernetHeader> {
    let header = packet.part::<ETHERNET>(0)?;
    let to = u64::from(header.be16(0)) << 32 | u64::from(header.be32(2));
    let from = u64::from(header.be16(6)) << 32 | u64::from(header.be32(8));
    let mut ethertype = header.be16(12);
    let mut next = ETHERNET;
    if is_tag(ethertype) {
        ethertype = packet.part::<4>(14)?.be16(2);
        next = 18;
        if is_tag(ethertype) {
            ethertype = packet.part::<4>(18)?.be16(2);
            next = 22;
        }
    }
    Some(EthernetHeader { to, from, ethertype, next })
}

#[inline(always)]
const fn is_tag(ethertype: u16) -> bool {
    ethertype == 0x8100 || ethertype == 0x88a8
}

/// The maximum number of IPv6 extension headers. A packet with more is refused.
pub const EXTENSIONS_MAX: usize = 6;

/// The payload that follows the IPv6 header and its extension headers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ipv6Payload {
    pub protocol: u8,
    /// Offset of the payload in the frame.
    pub at: usize,
    /// The offset-and-flags field of the fragment header, or 0 if there is no fragment header.
    pub fragment: u16,
    /// The identification field of the fragment header.
    pub id: u32,
}

impl Ipv6Payload {
    /// Returns whether this is a fragment other than the first.
    pub const fn is_later(&self) -> bool {
        self.fragment & 0xfff8 != 0
    }

    /// Returns whether this is the first of several fragments.
    pub const fn is_first(&self) -> bool {
        self.fragment & 0xfff8 == 0 && self.fragment & 1 != 0
    }
}

/// Skips the IPv6 extension headers (RFC 8200 section 4). Returns `None` if there are more than
/// [`EXTENSIONS_MAX`], or if the frame ends within them.
#[inline(always)]
pub fn extensions<P: FrameBytes + ?Sized>(packet: &P, next: u8, at: usize) -> Option<Ipv6Payload> {
    let mut payload = Ipv6Payload { protocol: next, at, fragment: 0, id: 0 };
    for _ in 0..=EXTENSIONS_MAX {
        match payload.protocol {
            // Hop-by-hop, routing, destination options.
            0 | 43 | 60 => {
                let header = packet.part::<2>(payload.at)?;
                payload.protocol = header[0];
                payload.at += (header[1] as usize + 1) * 8;
            }
            // Fragment header.
            44 => {
                let header = packet.part::<8>(payload.at)?;
                payload.protocol = header[0];
                payload.fragment = header.be16(2);
                payload.id = header.be32(4);
                payload.at += 8;
                if payload.is_later() {
                    return Some(payload);
                }
            }
            _ => return Some(payload),
        }
    }
    None
}
