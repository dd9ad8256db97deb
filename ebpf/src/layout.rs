//! The data that the daemon writes and the XDP program reads: plain values of fixed size.
//!
//! One [`InterfaceTable`] holds the whole configuration for one interface. The kernel keeps
//! [`TABLES`] such tables and the index of the active table. To make a change, the daemon fills an
//! inactive table and then switches the index, so that the change takes effect atomically.
//!
//! Virtual IP addresses, rules and members are each found with a single look-up. This works because
//! the daemon searches for a hash seed that gives no collision (see `builder`).
//!
//! Each group of rules divides its clients into 256 *buckets* by a hash. A bucket's *owner* is the
//! node that accepts new connections from the bucket's clients. A bucket's *holders* are other
//! nodes that may still have older connections.

use crate::hash::{AddressWords, chain, fmix32};

/// The version of this layout. Raise it whenever the layout changes, because the daemon reuses any
/// pinned maps that have the same version.
pub const LAYOUT_VERSION: u32 = 1;
/// The maximum number of nodes that one filter can distinguish.
pub const NODES_MAX: usize = 64;
/// The maximum number of groups of rules per interface.
pub const GROUPS_MAX: usize = 16;
/// The number of buckets in a group.
pub const BUCKETS: usize = 256;
/// The maximum number of virtual IPs per interface.
pub const VIPS_MAX: usize = 16;
/// The maximum number of rules per interface, after `*` has been expanded to each virtual IP.
pub const RULES_MAX: usize = 64;
/// The maximum number of modules per interface.
pub const MODULES_MAX: usize = 16;
/// The number of slots in the hash table of virtual IPs. This constant and the next two must be
/// powers of two.
pub const VIP_SLOTS: usize = 64;
pub const RULE_SLOTS: usize = 512;
pub const MEMBER_SLOTS: usize = 256;
/// The number of tables. They are used in turn: one is active, and the next is being filled. The
/// remaining tables give readers of an older table time to finish.
pub const TABLES: u32 = 4;
/// The capacity of the map of accepted connections.
pub const FLOWS_MAX: u32 = 65_536;
/// The capacity of the map of fragmented packets.
pub const FRAGMENTS_MAX: u32 = 8_192;

/// The group number that means "no group".
pub const NO_GROUP_OF_RULE: u8 = 0xff;
/// A flag in [`InterfaceTable::owners`]: no node owns the bucket.
pub const NOBODY: u8 = 0x80;
/// A flag in [`InterfaceTable::owners`]: other nodes may have connections in the bucket.
/// [`InterfaceTable::holders`] lists those nodes.
pub const HELD: u8 = 0x40;
/// The mask for the owner's node number in [`InterfaceTable::owners`].
pub const OWNER: u8 = 0x3f;
/// The deadline of a module that accepts new connections indefinitely.
pub const NO_DEADLINE: u64 = u64::MAX;

/// An Ethernet address in the low 48 bits, with its first byte as the most significant.
pub type PackedEthernetAddress = u64;

pub const fn mac_value(mac: [u8; 6]) -> PackedEthernetAddress {
    let [a, b, c, d, e, f] = mac;
    u64::from_be_bytes([0, 0, a, b, c, d, e, f])
}

/// The names of the maps in the BPF object.
pub mod map {
    /// One `u32`: the index of the active table.
    pub const ACTIVE: &str = "ACTIVE";
    /// An array of [`super::TABLES`] values of [`super::InterfaceTable`].
    pub const TABLES: &str = "TABLES";
    /// One `u64` per module: its deadline, in nanoseconds of the boot clock. After the deadline,
    /// the module accepts no new connection.
    pub const DEADLINES: &str = "DEADLINES";
    /// One `u64` per CPU, group and verdict.
    pub const COUNTERS: &str = "COUNTERS";
    /// The connections that began on this node while other nodes were holders of their bucket.
    pub const FLOWS: &str = "FLOWS";
    /// The verdict on the first fragment of each fragmented packet.
    pub const FRAGMENTS: &str = "FRAGMENTS";
    pub const PROGRAM: &str = "havre_filter";
}

/// The part of a client's identity that selects its bucket.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum BucketCriterion {
    /// Client address.
    Addr = 0,
    /// Client address and source port.
    Port = 1,
    /// The IPv4 identification field. IPv6 has no such field and uses [`Addr`](Self::Addr) instead.
    IpId = 2,
}

/// The group to which a rule assigns a packet, and how the bucket is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub struct RuleTarget {
    /// The number of the group, or [`NO_GROUP_OF_RULE`].
    pub group: u8,
    /// A [`BucketCriterion`] as a number.
    pub criterion: u8,
}

impl RuleTarget {
    pub const NONE: Self = Self { group: NO_GROUP_OF_RULE, criterion: 0 };
}

/// A flag in [`Vip::flags`]: the slot is in use.
pub const USED: u8 = 1;
/// A flag in [`Vip::flags`]: frames are sent to a virtual Ethernet address and reach every node.
pub const INVISIBLE: u8 = 2;
/// A flag in [`Vip::flags`]: this node answers ARP requests for the address. The flag is ignored if
/// `arp_group` is set.
pub const ANSWERS: u8 = 4;
/// A flag in [`Vip::flags`]: the module has no rules, so every packet is accepted.
pub const UNRULED: u8 = 8;

/// One virtual IP address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub struct Vip {
    pub addr: AddressWords,
    /// The Ethernet address that is announced to clients: the virtual one, or this node's own.
    pub mac: PackedEthernetAddress,
    /// The rule for TCP ports that have no rule of their own.
    pub tcp: RuleTarget,
    /// The rule for UDP ports that have no rule of their own.
    pub udp: RuleTarget,
    /// The group whose buckets decide which node answers an ARP request, or [`NO_GROUP_OF_RULE`].
    /// The request is answered by the owner of the requester's bucket.
    pub arp_group: u8,
    /// The number of the module, which selects its deadline.
    pub module: u8,
    /// The number that identifies this address in [`rule_key`].
    pub id: u8,
    /// [`USED`], [`INVISIBLE`], [`ANSWERS`], [`UNRULED`].
    pub flags: u8,
}

/// One rule for one address, protocol and port.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub struct PortRule {
    /// [`rule_key`], or 0 for a free slot.
    pub key: u32,
    pub target: RuleTarget,
    /// Zero.
    pub padding: u16,
}

/// The filter's whole configuration for one interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(C)]
pub struct InterfaceTable {
    pub own_mac: PackedEthernetAddress,
    /// This node's number.
    pub own: u32,
    /// Seed of [`vip_slot`].
    pub vip_seed: u32,
    /// Seed of [`rule_slot`].
    pub rule_seed: u32,
    /// Seed of [`member_slot`].
    pub member_seed: u32,
    pub vips: [Vip; VIP_SLOTS],
    pub rules: [PortRule; RULE_SLOTS],
    /// A hash table of the other members. Each slot holds Ethernet address * 256 + node number + 1,
    /// or 0 if it is free.
    pub members: [u64; MEMBER_SLOTS],
    /// The Ethernet address of each node, or 0 if it is unknown.
    pub macs: [PackedEthernetAddress; NODES_MAX],
    /// The owner of each bucket of each group, encoded with [`OWNER`], [`HELD`] and [`NOBODY`].
    pub owners: [[u8; BUCKETS]; GROUPS_MAX],
    /// For each bucket, a bit set of the nodes that may have connections in the bucket. The owner
    /// is not included.
    pub holders: [[u64; BUCKETS]; GROUPS_MAX],
}

#[inline(always)]
pub const fn vip_slot(addr: &AddressWords, seed: u32) -> usize {
    chain(addr, seed) as usize & (VIP_SLOTS - 1)
}

/// Packs a rule's address, protocol and port into one number, which is never zero.
#[inline(always)]
pub const fn rule_key(vip: u8, protocol: u8, port: u16) -> u32 {
    (vip as u32) << 24 | (protocol as u32) << 16 | port as u32
}

#[inline(always)]
pub const fn rule_slot(key: u32, seed: u32) -> usize {
    fmix32(key ^ seed) as usize & (RULE_SLOTS - 1)
}

#[inline(always)]
pub const fn member_slot(mac: PackedEthernetAddress, seed: u32) -> usize {
    fmix32(fmix32(mac as u32 ^ seed) ^ (mac >> 32) as u32) as usize & (MEMBER_SLOTS - 1)
}

/// One connection, seen from the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(C)]
pub struct Flow {
    pub client: AddressWords,
    pub vip: AddressWords,
    pub client_port: u16,
    pub vip_port: u16,
}

/// Identifies one fragmented packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(C)]
pub struct FragmentKey {
    pub client: AddressWords,
    /// The identification field, which has only 16 bits in IPv4.
    pub id: u32,
    /// The `id` of the virtual IP.
    pub vip: u8,
    /// The protocol. It is 0 for IPv6, where later fragments do not name the protocol.
    pub protocol: u8,
    /// Zero.
    pub padding: u16,
}

/// The verdict on the first fragment of a packet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[repr(C)]
pub struct FragmentFate {
    /// [`FATE_DROP`], [`FATE_ACCEPT`] or [`FATE_FORWARD`].
    pub fate: u8,
    /// The number of the node to which the fragment was forwarded.
    pub node: u8,
    pub group: u8,
    pub counter: u8,
}

/// [`FragmentFate::fate`]: dropped.
pub const FATE_DROP: u8 = 0;
/// [`FragmentFate::fate`]: passed to this node.
pub const FATE_ACCEPT: u8 = 1;
/// [`FragmentFate::fate`]: forwarded.
pub const FATE_FORWARD: u8 = 2;
