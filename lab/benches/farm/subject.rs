//! The input of the packet filter benchmarks: the filter table of a farm of three nodes, and frames
//! from its clients.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use havre_ebpf::{
    frames::{FrameBuilder, FrameContent, words},
    hash::{bucket, on_addr},
    layout::{
        BucketCriterion, INVISIBLE, InterfaceTable, NO_GROUP_OF_RULE, PackedEthernetAddress,
        RuleTarget, Vip,
    },
    packet::{TCP, UDP},
};

pub(crate) const PORT: u16 = 7000;
pub(crate) const CLIENT: PackedEthernetAddress = 0x0200_0000_0099;
pub(crate) const VIRTUAL: PackedEthernetAddress = 0x5afe_0a4d_4d64;
const OTHERS: [PackedEthernetAddress; 2] = [0x0200_0000_0002, 0x0200_0000_0003];
const NODES: u8 = 3;

/// A virtual IP address that has a virtual Ethernet address. Every node receives the packets that
/// are sent to it.
pub(crate) const SHARED: Ipv4Addr = Ipv4Addr::new(10, 77, 77, 100);
/// A virtual IP address that one node announces with its own Ethernet address.
pub(crate) const DIRECTED: Ipv4Addr = Ipv4Addr::new(10, 77, 77, 101);
pub(crate) const SHARED_V6: Ipv6Addr = Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, 0x100);

/// Returns the filter table of node 0, whose Ethernet address is `own`.
pub(crate) fn table(own: PackedEthernetAddress) -> Box<InterfaceTable> {
    let mut table = Box::new(InterfaceTable::EMPTY);
    table.set_own(0, own).expect("fits");
    table.set_members(&[(1, OTHERS[0]), (2, OTHERS[1])]).expect("fits");
    let vip = |addr: IpAddr, invisible: bool| Vip {
        addr: words(addr),
        mac: if invisible { VIRTUAL } else { own },
        tcp: RuleTarget::NONE,
        udp: RuleTarget::NONE,
        arp_group: NO_GROUP_OF_RULE,
        module: 0,
        id: 0,
        flags: if invisible { INVISIBLE } else { 0 },
    };
    let vips = [vip(SHARED.into(), true), vip(DIRECTED.into(), false), vip(SHARED_V6.into(), true)];
    table.set_vips(&vips).expect("fits");
    let rule = |id, protocol| (id, protocol, PORT, RuleTarget::new(0, BucketCriterion::Addr));
    let rules: Vec<_> = (0..3).flat_map(|id| [rule(id, TCP), rule(id, UDP)]).collect();
    table.set_rules(&rules).expect("fits");
    for number in 0..=u8::MAX {
        table.set_bucket(0, number, Some(number % NODES), 0).expect("fits");
    }
    table
}

/// Returns the addresses of the clients that belong to certain nodes. The predicate `of` selects
/// the nodes.
pub(crate) fn clients(of: impl Fn(u8) -> bool, v6: bool) -> impl Iterator<Item = IpAddr> {
    let address = move |host: u8| -> IpAddr {
        if v6 {
            Ipv6Addr::new(0xfd77, 0, 0, 0, 0, 0, 0, host.into()).into()
        } else {
            Ipv4Addr::new(10, 77, 77, host).into()
        }
    };
    (2..=99).map(address).filter(move |a| of(bucket(on_addr(&words(*a))) % NODES))
}

/// Builds a small UDP datagram from a client.
pub(crate) fn datagram(to: PackedEthernetAddress, client: IpAddr, vip: IpAddr) -> FrameBuilder {
    let content = FrameContent::Udp { from: 40_000, to: PORT };
    FrameBuilder { payload: 18, ..FrameBuilder::new(to, CLIENT, client, vip) }.with(content)
}
