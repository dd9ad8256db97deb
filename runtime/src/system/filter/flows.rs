//! What a filter in user mode remembers about connections and fragments, in bounded memory.
//!
//! The XDP program looks each connection up in the kernel's socket table. A process can only list
//! that table, which is too slow for each packet. This file therefore answers from the latest
//! listing, and from the connections that this node has accepted since the listing before it.

use std::{
    cell::RefCell,
    collections::{HashMap, HashSet},
    hash::Hash,
    mem,
};

use havre_core::time::Instant;
use havre_ebpf::{
    hash::mapped,
    layout::{FLOWS_MAX, FRAGMENTS_MAX, Flow, FragmentFate, FragmentKey, MODULES_MAX},
    packet::{Fields, FrameBytes, IPV4, IPV6, TCP, ethernet, extensions},
    verdict::KernelServices,
};

/// A map that forgets its oldest entries. It holds at most twice `limit` entries.
#[derive(Debug)]
struct RecentMap<K, V> {
    young: HashMap<K, V>,
    old: HashMap<K, V>,
    limit: usize,
}

impl<K: Hash + Eq + Copy, V: Copy> RecentMap<K, V> {
    fn new(limit: u32) -> Self {
        Self { young: HashMap::new(), old: HashMap::new(), limit: limit as usize }
    }

    /// Forgets the entries that have not been inserted since the previous call.
    fn age(&mut self) {
        mem::swap(&mut self.young, &mut self.old);
        self.young.clear();
    }

    fn insert(&mut self, key: K, value: V) {
        if self.young.len() >= self.limit {
            self.age();
        }
        self.young.insert(key, value);
    }

    fn get(&self, key: &K) -> Option<V> {
        self.young.get(key).or_else(|| self.old.get(key)).copied()
    }

    fn remove(&mut self, key: &K) {
        self.young.remove(key);
        self.old.remove(key);
    }
}

/// The connections, fragments and deadlines of one interface.
#[derive(Debug)]
pub(super) struct FlowMemory {
    /// The connections in the latest listing of the socket table.
    listed: HashSet<Flow>,
    /// The accepted connections that may be too young for `listed`.
    accepted: RecentMap<Flow, ()>,
    /// The connections that began while other nodes had connections in the same bucket.
    begun: RefCell<RecentMap<Flow, ()>>,
    fates: RefCell<RecentMap<FragmentKey, FragmentFate>>,
    /// For each module, the time after which it accepts no new connections.
    pub(super) deadlines: [Option<Instant>; MODULES_MAX],
    clock: fn() -> Instant,
}

impl FlowMemory {
    pub(super) fn new(clock: fn() -> Instant) -> Self {
        Self {
            listed: HashSet::new(),
            accepted: RecentMap::new(FLOWS_MAX / 2),
            begun: RefCell::new(RecentMap::new(FLOWS_MAX / 2)),
            fates: RefCell::new(RecentMap::new(FRAGMENTS_MAX / 2)),
            deadlines: [None; MODULES_MAX],
            clock,
        }
    }

    /// Replaces the listing, and returns the old one. The new listing must have begun after the
    /// previous call, so that it contains the connections that are forgotten now.
    pub(super) fn relist(&mut self, listed: HashSet<Flow>) -> HashSet<Flow> {
        self.accepted.age();
        mem::replace(&mut self.listed, listed)
    }

    /// Records that this node has accepted the first packet of a connection.
    pub(super) fn opened_here(&mut self, flow: Flow) {
        self.accepted.insert(flow, ());
    }

    /// Records that a connection begins on another node. The client has reused its port, so an
    /// earlier connection on this node must not attract the new connection's packets.
    pub(super) fn opened_elsewhere(&mut self, flow: &Flow) {
        self.listed.remove(flow);
        self.accepted.remove(flow);
        self.begun.get_mut().remove(flow);
    }
}

impl KernelServices for FlowMemory {
    fn has_socket(&self, flow: &Flow) -> bool {
        self.listed.contains(flow) || self.accepted.get(flow).is_some()
    }

    fn has_begun(&self, flow: &Flow) -> bool {
        let known = self.begun.borrow().get(flow).is_some();
        if known {
            // A connection that is in use is forgotten last.
            self.began(flow);
        }
        known
    }

    fn began(&self, flow: &Flow) {
        self.begun.borrow_mut().insert(*flow, ());
    }

    fn is_expired(&self, module: u8) -> bool {
        let deadline = self.deadlines.get(usize::from(module));
        deadline.is_none_or(|until| until.is_some_and(|until| (self.clock)() >= until))
    }

    fn fate(&self, key: &FragmentKey) -> Option<FragmentFate> {
        self.fates.borrow().get(key)
    }

    fn set_fate(&self, key: &FragmentKey, fate: FragmentFate) {
        self.fates.borrow_mut().insert(*key, fate);
    }
}

/// If a frame opens a TCP connection, returns that connection.
pub(super) fn opening(frame: &[u8]) -> Option<Flow> {
    let ethernet = ethernet(frame)?;
    let (client, vip, protocol, at) = match ethernet.ethertype {
        IPV4 => {
            let ip = frame.part::<20>(ethernet.next).filter(|ip| ip.be16(6) & 0x1fff == 0)?;
            let at = ethernet.next + usize::from(ip[0] & 0xf) * 4;
            (mapped(ip.be32(12)), mapped(ip.be32(16)), ip[9], at)
        }
        IPV6 => {
            let ip = frame.part::<40>(ethernet.next)?;
            let payload = extensions(frame, ip[6], ethernet.next + 40).filter(|p| !p.is_later())?;
            let words = |at: usize| [0, 4, 8, 12].map(|word| ip.be32(at + word));
            (words(8), words(24), payload.protocol, payload.at)
        }
        _ => return None,
    };
    // SYN (0x02) without ACK (0x10).
    let tcp = frame.part::<14>(at).filter(|tcp| protocol == TCP && tcp[13] & 0x12 == 0x02)?;
    Some(Flow { client, vip, client_port: tcp.be16(0), vip_port: tcp.be16(2) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_connections_takes_bounded_memory_and_displaces_no_listed_connection() {
        let flow = |n| Flow { client: mapped(n), vip: mapped(0), client_port: 1, vip_port: 80 };
        let mut memory = FlowMemory::new(|| Instant::FAR_FUTURE);
        memory.relist(HashSet::from([flow(0)]));
        for number in 1..4 * FLOWS_MAX {
            memory.opened_here(flow(number));
            memory.began(&flow(number));
        }
        for map in [&memory.accepted, &memory.begun.borrow()] {
            assert!(map.young.len() + map.old.len() <= FLOWS_MAX as usize);
        }
        assert!(memory.has_socket(&flow(0)) && memory.has_socket(&flow(4 * FLOWS_MAX - 1)));
    }
}
