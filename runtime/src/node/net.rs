//! What the agent asks of the network: datagrams over the networks of `cluster.xml`.
//!
//! Loss, repetition and reordering are allowed; the content is sealed before it gets here.

mod peers;
mod whereabouts;

use std::net::SocketAddr;

use havre_core::ids::LinkId;

pub use peers::Peers;
pub use whereabouts::PeerAddresses;

/// Largest datagram sent or accepted, in bytes; UDP takes no more than 65 507. Heartbeats have some
/// hundred bytes; those of many modules are fragmented on the way.
pub const DATAGRAM_BYTES_MAX: usize = 64_000;

/// The sockets from which a node asks who has its address. They are open while it lacks one.
pub const PROBE_LINK: LinkId = LinkId(u16::MAX - 1);

/// Whether this machine has the addresses that `cluster.xml` gives its node.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct OwnAddresses {
    /// The node's addresses on those networks on which this machine has none of them.
    pub missing: Vec<SocketAddr>,
    /// Whether the node's name resolves to no usable address on some network.
    pub is_unknown: bool,
}

impl OwnAddresses {
    /// Whether this machine is known to have the node's address on every network.
    pub fn are_complete(&self) -> bool {
        self.missing.is_empty() && !self.is_unknown
    }
}

/// A datagram that arrived.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Datagram {
    /// The network on which it arrived.
    pub link: LinkId,
    /// The address it claims to come from.
    pub from: SocketAddr,
    /// Its bytes, not yet opened.
    pub bytes: Vec<u8>,
}

/// The networks of one node.
#[expect(async_fn_in_trait, reason = "agents are single-threaded: futures need not be Send")]
pub trait Net {
    /// Sends one datagram, or drops it if that would have to wait.
    fn send(&self, link: LinkId, to: SocketAddr, bytes: &[u8]);

    /// The next datagram. Must lose nothing when its future is dropped.
    async fn receive(&self) -> Datagram;

    /// A datagram that has already arrived, if any.
    fn try_receive(&self) -> Option<Datagram>;

    /// What keeps members from being reached until an administrator repairs it, with the remedy.
    fn problems(&self) -> Vec<String> {
        Vec::new()
    }

    fn own_addresses(&self) -> OwnAddresses {
        OwnAddresses::default()
    }
}
