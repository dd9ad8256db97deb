//! The requests to a farm node's packet filter, and the events that the filter reports. A
//! [`FilterTable`] contains everything that the filter needs, so the filter makes no decisions of
//! its own.
//!
//! Each packet to a virtual IP address hashes to a *bucket*, and each bucket has one owner node.
//! Other nodes may still have established connections in a bucket. These nodes are the bucket's
//! *holders*. The filter handles packets to a virtual IP as follows:
//! - If a packet belongs to a TCP connection on this node, it is accepted here, whichever node owns
//!   the bucket.
//! - If a packet opens a connection or has no connection (UDP), only the bucket's owner accepts it.
//!   Other nodes drop it ([`InterfaceKind::VmacInvisible`]) or forward it to the owner's MAC
//!   address ([`InterfaceKind::VmacDirected`]).
//! - The owner may receive a TCP packet of a connection that it does not know. If the bucket has
//!   holders, the owner never replies with a reset. With `VmacInvisible` it ignores the packet, and
//!   with `VmacDirected` it forwards the packet to the holders in turn.
//! - A packet that matches no rule is denied.
//!
//! [`InterfaceKind::VmacInvisible`]: crate::config::module::InterfaceKind::VmacInvisible
//! [`InterfaceKind::VmacDirected`]: crate::config::module::InterfaceKind::VmacDirected

pub mod explain;
pub mod hash;

use serde::{Deserialize, Serialize};

use crate::{
    config::module::{InterfaceKind, RuleConfig},
    ids::NodeId,
    members::BUCKETS,
    members::{BucketSet, MemberSet, MemberSlot},
    status::VirtualIp,
    time::Instant,
};

/// A request to a module's packet filter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FilterRequest {
    /// Replaces the filter's table atomically. The request completes only when the new table is in
    /// effect. If the request fails, the node must accept no packets.
    Set(Box<FilterTable>),
    /// Keeps the current table and extends its validity.
    Extend {
        /// The new value of [`FilterTable::until`].
        until: Instant,
    },
    /// Removes the filter. It is not an error if there is no filter. Pending requests are
    /// cancelled, not awaited.
    Clear,
}

/// An event that the packet filter reports on its own initiative.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum FilterEvent {
    /// A report on the connections to the virtual IPs. It is sent about once per second while a
    /// table is in effect.
    Connections {
        /// The number of the table that was in effect when the connections were counted.
        table: u64,
        /// The number of connections that are established on this node.
        established: u32,
        /// For each group, the buckets that this node does not own but in which it still has
        /// established connections.
        foreign: Vec<BucketSet>,
    },
    /// The filter has stopped working, so this node accepts no packets.
    Failed {
        /// The operating system's error and the remedy.
        error: String,
    },
}

/// The table that controls the packet filter. Groups and members are in the order of the
/// configuration. The most specific rules come first.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterTable {
    /// A sequence number that increases with each table during one run of the daemon.
    pub number: u64,
    /// This node's index in `members`.
    pub local: MemberSlot,
    /// All nodes of the farm, at most [`MEMBERS_MAX`](crate::members::MEMBERS_MAX). Owners and
    /// holders are indices into this list.
    pub members: Vec<FilterMember>,
    /// The node that announces the virtual IPs of `vmac_directed` interfaces. It also replies to
    /// ARP and neighbour discovery for them, with its own MAC address. If there is an ARP rule,
    /// that rule spreads the replies over the nodes instead.
    pub leader: Option<MemberSlot>,
    /// The network interfaces with their virtual IPs.
    pub interfaces: Vec<FilterInterface>,
    /// The rules of all groups. The first rule that matches a packet applies.
    pub rules: Vec<FilterRule>,
    pub groups: Vec<FilterGroup>,
    /// Whether established connections stay on their node when their bucket moves to another node.
    pub keep_established: bool,
    /// Whether this node accepts no new clients because an administrator is draining it.
    pub draining: bool,
    /// When the table expires, on this node's clock. After that time the filter accepts no new
    /// connections, because the other nodes then count this node as lost. With `None`, the table
    /// never expires.
    pub until: Option<Instant>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterMember {
    pub node: NodeId,
    pub name: String,
    /// The member's addresses on the farm's networks, as written in `cluster.xml`. The member's MAC
    /// address is found by resolving these addresses.
    pub addrs: Vec<String>,
    /// Whether heartbeats from the member arrive.
    pub live: bool,
}

/// A network interface with virtual IP addresses.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterInterface {
    /// The interface name. With `None`, the filter uses the interface whose subnet contains the
    /// first address.
    pub name: Option<String>,
    /// How packets reach the nodes.
    pub kind: InterfaceKind,
    pub addresses: Vec<VirtualIp>,
}

/// A rule and the group it belongs to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterRule {
    /// The packets that the rule matches, and the header fields that select their bucket.
    pub rule: RuleConfig,
    /// The index of the rule's group.
    pub group: u8,
}

/// The distribution of one group's packets over the nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FilterGroup {
    pub name: String,
    /// The group's buckets. There are exactly [`BUCKETS`].
    pub buckets: Vec<FilterBucket>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct FilterBucket {
    /// The node that accepts new connections. With `None`, new connections are dropped.
    pub owner: Option<MemberSlot>,
    /// The live members, other than the owner, that may still have established connections in this
    /// bucket.
    pub holders: MemberSet,
}

impl FilterTable {
    /// Returns the buckets of a group that this node owns.
    pub fn own(&self, group: usize) -> BucketSet {
        self.owned_by(group, self.local)
    }

    /// Returns the buckets of a group that the given member owns.
    pub fn owned_by(&self, group: usize, slot: MemberSlot) -> BucketSet {
        let Some(group) = self.groups.get(group) else { return BucketSet::EMPTY };
        assert_eq!(group.buckets.len(), BUCKETS, "a group must have an entry for every bucket");
        let owned = crate::members::buckets().zip(&group.buckets);
        owned.filter(|(_, bucket)| bucket.owner == Some(slot)).map(|(number, _)| number).collect()
    }
}
