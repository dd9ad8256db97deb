//! Chooses the address at which a data path connects to a member. The member's addresses may change
//! between connection attempts.

use std::{
    fmt,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

use havre_core::ids::NodeId;

use super::Peers;

/// The addresses of a member, which are looked up again before each connection and tried in
/// rotation. Clones share their position in the rotation.
#[derive(Clone, Default)]
pub struct PeerAddresses {
    addresses: Option<Arc<dyn Fn() -> Vec<SocketAddr> + Send + Sync>>,
    turn: Arc<AtomicUsize>,
    member: Option<(Peers, NodeId)>,
}

impl PeerAddresses {
    /// Creates an instance from a function that returns the member's addresses, with the most
    /// likely address first.
    pub fn new(addresses: impl Fn() -> Vec<SocketAddr> + Send + Sync + 'static) -> Self {
        Self { addresses: Some(Arc::new(addresses)), ..Self::default() }
    }

    /// Sets the table that [`is_refused`](Self::is_refused) consults. It lists the machines that
    /// falsely claim to be this member.
    #[must_use]
    pub fn of_member(self, peers: Peers, node: NodeId) -> Self {
        Self { member: Some((peers, node)), ..self }
    }

    /// Returns whether the machine at `address` has been rejected for falsely claiming to be the
    /// member.
    pub fn is_refused(&self, address: IpAddr) -> bool {
        self.member.as_ref().is_some_and(|(peers, node)| peers.is_refused(*node, address))
    }

    /// Returns the next address in the rotation, or `expected` if no address is known.
    pub fn next(&self, expected: SocketAddr) -> SocketAddr {
        let addresses = self.addresses.as_ref().map_or_else(Vec::new, |addresses| addresses());
        let turn = self.turn.fetch_add(1, Ordering::Relaxed);
        let address = turn.checked_rem(addresses.len()).and_then(|at| addresses.get(at));
        address.copied().unwrap_or(expected)
    }
}

impl fmt::Debug for PeerAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let addresses = self.addresses.as_ref().map(|addresses| addresses());
        f.debug_tuple("PeerAddresses").field(&addresses).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_is_looked_for_at_each_of_its_addresses_in_turn() {
        let at = |last| SocketAddr::from(([10, 0, 0, last], 5600));
        let member = PeerAddresses::new(move || vec![at(1), at(2)]);
        assert_eq!([(); 3].map(|()| member.next(at(9))), [at(1), at(2), at(1)]);
        assert_eq!(PeerAddresses::default().next(at(9)), at(9));
        assert_eq!(PeerAddresses::new(Vec::new).next(at(9)), at(9));
    }
}
