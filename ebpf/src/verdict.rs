//! Decides what happens to one frame.
//!
//! Each client belongs to a *bucket*. The bucket's *owner* is the node that accepts the client's
//! new connections. The bucket's *holders* are other nodes that may still have older connections.
//!
//! | frame | verdict |
//! |---|---|
//! | not for a virtual IP address, or sent to another host's Ethernet address | pass it unchanged |
//! | ARP request or neighbour solicitation for a virtual IP | answer, or leave it to another node |
//! | for a virtual IP, but no rule matches | drop |
//! | this node owns the bucket, but only a holder can have the connection | relay to the holders |
//! | this node owns the bucket, in all other cases | accept |
//! | another node owns the bucket, but this node has the connection | accept |
//! | another node owns the bucket, and every node receives the frame | drop |
//! | another node owns the bucket, and only this node receives the frame | forward to the owner |
//!
//! Relaying lets connections survive when their bucket moves to another node. See
//! docs/adr/0006-moved-connections-relayed.md.
//!
//! A later fragment gets the same verdict as the first fragment of its packet. A later fragment may
//! also arrive before the first one. If it was sent to the virtual Ethernet address, every node
//! then accepts it, because it does no harm alone. If it was sent to this node's own Ethernet
//! address, it is dropped.
//!
//! An ICMP error about a connection goes to the node that serves that connection.

mod neighbour;

use crate::{
    counters::{Counter, NO_GROUP},
    hash::{AddressWords, bucket, mapped, on_addr, on_ipid, on_port},
    layout::{
        BUCKETS, BucketCriterion, FATE_ACCEPT, FATE_DROP, FATE_FORWARD, Flow, FragmentFate,
        FragmentKey, GROUPS_MAX, HELD, INVISIBLE, InterfaceTable, MEMBER_SLOTS, NO_GROUP_OF_RULE,
        NOBODY, NODES_MAX, OWNER, RULE_SLOTS, RuleTarget, UNRULED, USED, VIP_SLOTS, Vip,
        member_slot, rule_key, rule_slot, vip_slot,
    },
    packet::{
        ARP, EthernetHeader, Fields, FrameBytes, ICMP, ICMPV6, IPV4, IPV6, TCP, UDP, ethernet,
        extensions,
    },
};

/// What the filter needs from the kernel: sockets, deadlines, and maps that remember connections
/// and fragments.
pub trait KernelServices {
    /// Returns whether this node has a socket for this connection. A listening socket does not
    /// count.
    fn has_socket(&self, flow: &Flow) -> bool;
    /// Returns whether [`began`](Self::began) has recorded this connection and the entry still
    /// exists.
    fn has_begun(&self, flow: &Flow) -> bool;
    /// Records that a connection began on this node.
    fn began(&self, flow: &Flow);
    /// Returns whether the module's deadline for new connections has passed.
    fn is_expired(&self, module: u8) -> bool;
    /// Returns the verdict on the first fragment of this packet.
    fn fate(&self, key: &FragmentKey) -> Option<FragmentFate>;
    fn set_fate(&self, key: &FragmentKey, fate: FragmentFate);
}

/// What is done with a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FilterAction {
    /// Pass the frame to this node's network stack unchanged.
    Pass,
    /// Pass the frame to this node's network stack, readdressed to this node's own Ethernet
    /// address.
    Accept,
    Drop,
    /// Send the frame back to the network, addressed to another node.
    Forward {
        node: u8,
        /// Offset of the IP header.
        at: u8,
    },
    /// Turn the frame into the reply to an ARP request.
    AnswerArp {
        /// The Ethernet address to announce.
        mac: u64,
        /// Offset of the request.
        at: u8,
    },
    /// Turn the frame into a neighbour advertisement.
    AnswerNeighbour {
        /// The Ethernet address to announce.
        mac: u64,
        /// Offset of the IPv6 header.
        at: u8,
    },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FilterVerdict {
    pub action: FilterAction,
    /// The group and the counter to increment, or `None` if the frame does not concern a virtual
    /// IP.
    pub counted: Option<(u8, Counter)>,
}

impl FilterVerdict {
    const PASS: Self = Self { action: FilterAction::Pass, counted: None };
    const DENIED: Self = Self::new(FilterAction::Drop, NO_GROUP, Counter::Denied);

    const fn new(action: FilterAction, group: u8, counter: Counter) -> Self {
        Self { action, counted: Some((group, counter)) }
    }
}

/// A packet for a virtual IP.
#[derive(Clone, Copy)]
struct Arrival<'a> {
    vip: &'a Vip,
    /// Ethernet address of the sender.
    from: u64,
    /// Whether the frame was sent to the virtual Ethernet address, so that every node of the farm
    /// receives it.
    shared: bool,
    /// Offset of the IP header.
    at: u8,
    client: AddressWords,
    ipid: Option<u16>,
}

/// The ports of a TCP or UDP packet.
#[derive(Clone, Copy)]
struct SegmentPorts {
    protocol: u8,
    client_port: u16,
    vip_port: u16,
    /// Whether the packet belongs to an existing connection instead of opening one. Always false
    /// for UDP.
    midstream: bool,
}

/// Returns the verdict on one frame.
#[inline(always)]
pub fn judge<P: FrameBytes + ?Sized, K: KernelServices>(
    packet: &P,
    table: &InterfaceTable,
    kernel: &K,
) -> FilterVerdict {
    let Some(frame) = ethernet(packet) else { return FilterVerdict::PASS };
    match frame.ethertype {
        IPV4 => ipv4(packet, table, kernel, &frame),
        IPV6 => ipv6(packet, table, kernel, &frame),
        ARP => neighbour::arp(packet, table, &frame),
        _ => FilterVerdict::PASS,
    }
}

#[inline(always)]
fn ipv4<P: FrameBytes + ?Sized, K: KernelServices>(
    packet: &P,
    table: &InterfaceTable,
    kernel: &K,
    frame: &EthernetHeader,
) -> FilterVerdict {
    let Some(header) = packet.part::<20>(frame.next) else { return FilterVerdict::PASS };
    let Some(vip) = find_vip(table, &mapped(header.be32(16))) else { return FilterVerdict::PASS };
    let client = mapped(header.be32(12));
    let ipid = header.be16(4);
    let arrival = match arrive(table, vip, frame, client, Some(ipid)) {
        Ok(arrival) => arrival,
        Err(verdict) => return verdict,
    };
    let length = (header[0] & 0xf) as usize * 4;
    if header[0] >> 4 != 4 || length < 20 {
        return FilterVerdict::DENIED;
    }
    let (fragment, protocol) = (header.be16(6), header[9]);
    let key = FragmentKey { client, id: u32::from(ipid), vip: vip.id, protocol, padding: 0 };
    if fragment & 0x1fff != 0 {
        return later_fragment(kernel, &arrival, &key);
    }
    let at = frame.next + length;
    let verdict = match protocol {
        ICMP => icmp(packet, table, kernel, &arrival, at),
        _ => segment(packet, table, kernel, &arrival, protocol, at),
    };
    if fragment & 0x2000 != 0 {
        kernel.set_fate(&key, fate_of(&verdict));
    }
    verdict
}

#[inline(always)]
fn ipv6<P: FrameBytes + ?Sized, K: KernelServices>(
    packet: &P,
    table: &InterfaceTable,
    kernel: &K,
    frame: &EthernetHeader,
) -> FilterVerdict {
    let Some(header) = packet.part::<40>(frame.next) else { return FilterVerdict::PASS };
    let client = [header.be32(8), header.be32(12), header.be32(16), header.be32(20)];
    let next = header[6];
    if next == ICMPV6
        && header[7] == 255
        && let Some(message) = packet.part::<24>(frame.next + 40)
        && message[0] == neighbour::SOLICITATION
    {
        return neighbour::solicitation(message, table, frame, &client);
    }
    let to = [header.be32(24), header.be32(28), header.be32(32), header.be32(36)];
    let Some(vip) = find_vip(table, &to) else { return FilterVerdict::PASS };
    let arrival = match arrive(table, vip, frame, client, None) {
        Ok(arrival) => arrival,
        Err(verdict) => return verdict,
    };
    let Some(payload) = extensions(packet, next, frame.next + 40) else {
        return FilterVerdict::DENIED;
    };
    let key = FragmentKey { client, id: payload.id, vip: vip.id, protocol: 0, padding: 0 };
    if payload.is_later() {
        return later_fragment(kernel, &arrival, &key);
    }
    let verdict = match payload.protocol {
        ICMPV6 => icmpv6(packet, table, kernel, &arrival, payload.at),
        protocol => segment(packet, table, kernel, &arrival, protocol, payload.at),
    };
    if payload.is_first() {
        kernel.set_fate(&key, fate_of(&verdict));
    }
    verdict
}

/// Checks whether the frame is addressed to this node, and whether the other nodes receive it too.
/// If the frame is not addressed to this node, returns the verdict as `Err`.
#[inline(always)]
fn arrive<'a>(
    table: &InterfaceTable,
    vip: &'a Vip,
    frame: &EthernetHeader,
    client: AddressWords,
    ipid: Option<u16>,
) -> Result<Arrival<'a>, FilterVerdict> {
    let shared = vip.flags & INVISIBLE != 0 && frame.to == vip.mac;
    if !shared && frame.to != table.own_mac {
        // Drop broadcast and multicast frames, because every node would accept them. Pass a frame
        // for another host unchanged.
        let to_many = frame.to >> 40 & 1 != 0;
        return Err(if to_many { FilterVerdict::DENIED } else { FilterVerdict::PASS });
    }
    Ok(Arrival { vip, from: frame.from, shared, at: frame.next as u8, client, ipid })
}

/// Judges a packet that is not ICMP. Rules can match only TCP and UDP.
#[inline(always)]
fn segment<P: FrameBytes + ?Sized, K: KernelServices>(
    packet: &P,
    table: &InterfaceTable,
    kernel: &K,
    arrival: &Arrival<'_>,
    protocol: u8,
    at: usize,
) -> FilterVerdict {
    let segment = match protocol {
        TCP => {
            let Some(header) = packet.part::<14>(at) else { return FilterVerdict::DENIED };
            // Flags: ACK 0x10, SYN 0x02.
            let midstream = header[13] & 0x12 != 0x02;
            SegmentPorts {
                protocol,
                client_port: header.be16(0),
                vip_port: header.be16(2),
                midstream,
            }
        }
        UDP => {
            let Some(header) = packet.part::<4>(at) else { return FilterVerdict::DENIED };
            let (client_port, vip_port) = (header.be16(0), header.be16(2));
            SegmentPorts { protocol, client_port, vip_port, midstream: false }
        }
        _ if arrival.vip.flags & UNRULED != 0 => {
            return FilterVerdict::new(FilterAction::Accept, NO_GROUP, Counter::Accepted);
        }
        _ => return FilterVerdict::DENIED,
    };
    decide(table, kernel, arrival, &segment)
}

/// Judges an ICMP packet. Every node that receives an echo request accepts it. An error message
/// goes to the node that has the connection.
#[inline(always)]
fn icmp<P: FrameBytes + ?Sized, K: KernelServices>(
    packet: &P,
    table: &InterfaceTable,
    kernel: &K,
    arrival: &Arrival<'_>,
    at: usize,
) -> FilterVerdict {
    const ACCEPT: FilterVerdict =
        FilterVerdict::new(FilterAction::Accept, NO_GROUP, Counter::Accepted);
    if arrival.shared {
        return ACCEPT;
    }
    let Some(kind) = packet.part::<8>(at) else { return FilterVerdict::DENIED };
    // Destination unreachable, time exceeded, parameter problem (RFC 792).
    if !matches!(kind[0], 3 | 11 | 12) {
        return ACCEPT;
    }
    let Some(inner) = packet.part::<20>(at + 8) else { return ACCEPT };
    let length = (inner[0] & 0xf) as usize * 4;
    let client = mapped(inner.be32(16));
    embedded(packet, table, kernel, &Arrival { client, ..*arrival }, inner[9], at + 8 + length)
}

#[inline(always)]
fn icmpv6<P: FrameBytes + ?Sized, K: KernelServices>(
    packet: &P,
    table: &InterfaceTable,
    kernel: &K,
    arrival: &Arrival<'_>,
    at: usize,
) -> FilterVerdict {
    const ACCEPT: FilterVerdict =
        FilterVerdict::new(FilterAction::Accept, NO_GROUP, Counter::Accepted);
    if arrival.shared {
        return ACCEPT;
    }
    let Some(kind) = packet.part::<8>(at) else { return FilterVerdict::DENIED };
    // Errors are 1 to 4 (RFC 4443 section 2.1).
    if !matches!(kind[0], 1..=4) {
        return ACCEPT;
    }
    let Some(inner) = packet.part::<40>(at + 8) else { return ACCEPT };
    let client = [inner.be32(24), inner.be32(28), inner.be32(32), inner.be32(36)];
    embedded(packet, table, kernel, &Arrival { client, ..*arrival }, inner[6], at + 48)
}

/// Judges an ICMP error by the packet that the error quotes. The quoted packet was sent from the
/// virtual IP to the client.
#[inline(always)]
fn embedded<P: FrameBytes + ?Sized, K: KernelServices>(
    packet: &P,
    table: &InterfaceTable,
    kernel: &K,
    arrival: &Arrival<'_>,
    protocol: u8,
    at: usize,
) -> FilterVerdict {
    if !matches!(protocol, TCP | UDP) {
        return FilterVerdict::new(FilterAction::Accept, NO_GROUP, Counter::Accepted);
    }
    let Some(ports) = packet.part::<4>(at) else { return FilterVerdict::DENIED };
    let (vip_port, client_port) = (ports.be16(0), ports.be16(2));
    let midstream = protocol == TCP;
    decide(table, kernel, arrival, &SegmentPorts { protocol, client_port, vip_port, midstream })
}

/// Finds the packet's rule and bucket, then decides according to who owns the bucket.
#[inline(always)]
fn decide<K: KernelServices>(
    table: &InterfaceTable,
    kernel: &K,
    arrival: &Arrival<'_>,
    segment: &SegmentPorts,
) -> FilterVerdict {
    let target = find_rule(table, arrival.vip, segment.protocol, segment.vip_port);
    if target.group == NO_GROUP_OF_RULE {
        if arrival.vip.flags & UNRULED != 0 {
            return FilterVerdict::new(FilterAction::Accept, NO_GROUP, Counter::Accepted);
        }
        return FilterVerdict::DENIED;
    }
    let hash = if target.criterion == BucketCriterion::Port as u8 {
        on_port(&arrival.client, segment.client_port)
    } else if target.criterion == BucketCriterion::IpId as u8
        && let Some(ipid) = arrival.ipid
    {
        on_ipid(ipid)
    } else {
        on_addr(&arrival.client)
    };
    let (group, bucket) = (target.group & (GROUPS_MAX as u8 - 1), bucket(hash));
    let word = owner_word(table, (group, bucket));
    let (action, counter) = if word & OWNER == table.own as u8 && word & NOBODY == 0 {
        own_bucket(table, kernel, arrival, segment, (group, bucket))
    } else {
        foreign_bucket(table, kernel, arrival, segment, (group, bucket))
    };
    FilterVerdict::new(action, group, counter)
}

#[inline(always)]
fn flow_of(arrival: &Arrival<'_>, segment: &SegmentPorts) -> Flow {
    Flow {
        client: arrival.client,
        vip: arrival.vip.addr,
        client_port: segment.client_port,
        vip_port: segment.vip_port,
    }
}

#[inline(always)]
fn holders(table: &InterfaceTable, (group, bucket): (u8, u8)) -> u64 {
    table.holders[group as usize & (GROUPS_MAX - 1)][bucket as usize & (BUCKETS - 1)]
}

#[inline(always)]
fn owner_word(table: &InterfaceTable, (group, bucket): (u8, u8)) -> u8 {
    table.owners[group as usize & (GROUPS_MAX - 1)][bucket as usize & (BUCKETS - 1)]
}

#[inline(always)]
const fn bit(node: u32) -> u64 {
    1 << (node & (NODES_MAX as u32 - 1))
}

#[inline(always)]
fn own_bucket<K: KernelServices>(
    table: &InterfaceTable,
    kernel: &K,
    arrival: &Arrival<'_>,
    segment: &SegmentPorts,
    place: (u8, u8),
) -> (FilterAction, Counter) {
    if !segment.midstream && kernel.is_expired(arrival.vip.module) {
        return (FilterAction::Drop, Counter::Expired);
    }
    if owner_word(table, place) & HELD == 0 || segment.protocol != TCP {
        return (FilterAction::Accept, Counter::Accepted);
    }
    let flow = flow_of(arrival, segment);
    if !segment.midstream {
        kernel.began(&flow);
        return (FilterAction::Accept, Counter::Accepted);
    }
    if kernel.has_begun(&flow) || kernel.has_socket(&flow) {
        return (FilterAction::Accept, Counter::Accepted);
    }
    let mut others = holders(table, place) & !bit(table.own);
    if let Some(member) = find_member(table, arrival.from) {
        others &= !bit(member);
    }
    match relay(arrival, others) {
        Some(relayed) => (relayed, Counter::Relayed),
        // No other node can have the connection. Accept the packet, so that the local stack sends a
        // reset and the client reconnects.
        None => (FilterAction::Accept, Counter::Accepted),
    }
}

/// Returns an action that forwards to the lowest-numbered node in `nodes`, or `None` if `nodes` is
/// empty.
#[inline(always)]
fn relay(arrival: &Arrival<'_>, nodes: u64) -> Option<FilterAction> {
    let node = lowest(nodes);
    (nodes != 0).then_some(FilterAction::Forward { node, at: arrival.at })
}

/// Returns the position of the lowest set bit. BPF has no instruction for this.
#[inline(always)]
const fn lowest(nodes: u64) -> u8 {
    let alone = nodes.isolate_lowest_one();
    let mut number = 0;
    if alone & 0xffff_ffff_0000_0000 != 0 {
        number |= 32;
    }
    if alone & 0xffff_0000_ffff_0000 != 0 {
        number |= 16;
    }
    if alone & 0xff00_ff00_ff00_ff00 != 0 {
        number |= 8;
    }
    if alone & 0xf0f0_f0f0_f0f0_f0f0 != 0 {
        number |= 4;
    }
    if alone & 0xcccc_cccc_cccc_cccc != 0 {
        number |= 2;
    }
    if alone & 0xaaaa_aaaa_aaaa_aaaa != 0 {
        number |= 1;
    }
    number
}

#[inline(always)]
fn foreign_bucket<K: KernelServices>(
    table: &InterfaceTable,
    kernel: &K,
    arrival: &Arrival<'_>,
    segment: &SegmentPorts,
    place: (u8, u8),
) -> (FilterAction, Counter) {
    let word = owner_word(table, place);
    let nobody = word & NOBODY != 0;
    let own = bit(table.own);
    let may_hold = segment.midstream && word & HELD != 0 && holders(table, place) & own != 0;
    // If the frame went to the virtual Ethernet address, the bucket's owner receives it too and
    // relays it to this node if necessary.
    if may_hold && (!arrival.shared || nobody) {
        if kernel.has_socket(&flow_of(arrival, segment)) {
            return (FilterAction::Accept, Counter::Kept);
        }
        if let Some(member) = find_member(table, arrival.from) {
            // A relayed packet visits the holders in ascending order, and visits no holder twice.
            let earlier = bit(member) | bit(member).wrapping_sub(1) | own | own.wrapping_sub(1);
            let from_owner = !nobody && member == u32::from(word & OWNER);
            let passed = if from_owner { own | own.wrapping_sub(1) | bit(member) } else { earlier };
            return match relay(arrival, holders(table, place) & !passed) {
                Some(relayed) => (relayed, Counter::Relayed),
                // This is the last holder, so no node has the connection. Accept the packet, so
                // that the local stack sends a reset.
                None => (FilterAction::Accept, Counter::Kept),
            };
        }
    }
    if nobody {
        return (FilterAction::Drop, Counter::Unowned);
    }
    if arrival.shared {
        return (FilterAction::Drop, Counter::Foreign);
    }
    if find_member(table, arrival.from).is_some() {
        return (FilterAction::Drop, Counter::Looped);
    }
    (FilterAction::Forward { node: word & OWNER, at: arrival.at }, Counter::Forwarded)
}

#[inline(always)]
fn later_fragment<K: KernelServices>(
    kernel: &K,
    arrival: &Arrival<'_>,
    key: &FragmentKey,
) -> FilterVerdict {
    let Some(fate) = kernel.fate(key) else {
        let action = if arrival.shared { FilterAction::Accept } else { FilterAction::Drop };
        return FilterVerdict::new(action, NO_GROUP, Counter::Fragment);
    };
    let action = match fate.fate {
        FATE_ACCEPT => FilterAction::Accept,
        FATE_FORWARD => FilterAction::Forward { node: fate.node, at: arrival.at },
        _ => FilterAction::Drop,
    };
    let counter = match fate.counter {
        c if c == Counter::Accepted as u8 => Counter::Accepted,
        c if c == Counter::Kept as u8 => Counter::Kept,
        c if c == Counter::Forwarded as u8 => Counter::Forwarded,
        c if c == Counter::Relayed as u8 => Counter::Relayed,
        c if c == Counter::Foreign as u8 => Counter::Foreign,
        c if c == Counter::Expired as u8 => Counter::Expired,
        c if c == Counter::Unowned as u8 => Counter::Unowned,
        c if c == Counter::Looped as u8 => Counter::Looped,
        _ => Counter::Denied,
    };
    FilterVerdict::new(action, fate.group, counter)
}

#[inline(always)]
fn fate_of(verdict: &FilterVerdict) -> FragmentFate {
    let (group, counter) = verdict.counted.unwrap_or((NO_GROUP, Counter::Denied));
    let (fate, node) = match verdict.action {
        FilterAction::Accept => (FATE_ACCEPT, 0),
        FilterAction::Forward { node, .. } => (FATE_FORWARD, node),
        _ => (FATE_DROP, 0),
    };
    FragmentFate { fate, node, group, counter: counter as u8 }
}

#[inline(always)]
fn find_vip<'a>(table: &'a InterfaceTable, addr: &AddressWords) -> Option<&'a Vip> {
    let vip = &table.vips[vip_slot(addr, table.vip_seed) & (VIP_SLOTS - 1)];
    let same = vip.addr[3] == addr[3]
        && vip.addr[2] == addr[2]
        && vip.addr[1] == addr[1]
        && vip.addr[0] == addr[0];
    (same && vip.flags & USED != 0).then_some(vip)
}

#[inline(always)]
fn find_rule(table: &InterfaceTable, vip: &Vip, protocol: u8, port: u16) -> RuleTarget {
    let key = rule_key(vip.id, protocol, port);
    let rule = &table.rules[rule_slot(key, table.rule_seed) & (RULE_SLOTS - 1)];
    if rule.key == key {
        return rule.target;
    }
    if protocol == TCP { vip.tcp } else { vip.udp }
}

/// Returns the node number of the other member that has this Ethernet address.
#[inline(always)]
fn find_member(table: &InterfaceTable, mac: u64) -> Option<u32> {
    let slot = table.members[member_slot(mac, table.member_seed) & (MEMBER_SLOTS - 1)];
    if slot >> 8 != mac || slot == 0 {
        return None;
    }
    Some((slot as u32 & 0xff).wrapping_sub(1) & (NODES_MAX as u32 - 1))
}

#[cfg(test)]
mod tests;
