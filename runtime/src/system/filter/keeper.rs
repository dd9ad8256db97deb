//! The keeper thread of the packet filters. It learns the Ethernet addresses of the other nodes and
//! counts connections. It also notices when another process has removed a filter.

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    sync::Arc,
    thread,
    time::{Duration, Instant},
};

use havre_core::{
    filter::{
        FilterEvent, FilterTable,
        hash::{PacketSource, bucket},
    },
    ids::{ModuleId, NodeId},
    members::BucketSet,
};
use tracing::{info, warn};

use super::{
    binding::{FilterPlace, FilterSystem, TcpConnection},
    filters::{LOOK, SharedFilters},
};
use crate::network::{arp::mac_text, transport::udp::literal};

/// How often a known Ethernet address is resolved again.
const REFRESH: Duration = Duration::from_secs(10);

/// The state of the keeper thread.
pub(super) struct FilterKeeper {
    shared: Arc<SharedFilters>,
    asked: BTreeMap<(u32, NodeId), Instant>,
    look_at: Instant,
}

/// A node whose Ethernet address must be resolved on an interface.
struct NeighbourQuery {
    interface: FilterPlace,
    node: NodeId,
    name: String,
    addrs: Vec<IpAddr>,
}

impl FilterKeeper {
    pub(super) fn new(shared: Arc<SharedFilters>) -> Self {
        Self { shared, asked: BTreeMap::new(), look_at: Instant::now() + LOOK }
    }

    pub(super) fn run(mut self) {
        while !self.shared.state().closing {
            self.learn();
            if Instant::now() >= self.look_at {
                self.look_at = Instant::now() + LOOK;
                self.check_filters();
            }
            self.sleep();
        }
    }

    fn sleep(&self) {
        if self.shared.state().modules.is_empty() {
            thread::park();
        } else {
            thread::park_timeout(self.look_at.saturating_duration_since(Instant::now()));
        }
    }

    /// Resolves the other nodes' Ethernet addresses if they are unknown, are old, or have changed.
    fn learn(&mut self) {
        let now = Instant::now();
        let queries = self.queries();
        let system = &self.shared.system;
        let neighbour_table = if queries.is_empty() { Vec::new() } else { system.neighbours() };
        for query in queries {
            let place = (query.interface.index, query.node);
            let known = self.shared.state().macs.get(&place).copied();
            let due = self.asked.get(&place).is_none_or(|at| now >= *at + REFRESH);
            // The nodes communicate constantly, so a changed address appears in the kernel's
            // neighbour table before the next periodic query.
            let changed = neighbour_table.iter().any(|other| {
                other.index == place.0
                    && query.addrs.contains(&other.addr)
                    && known != Some(other.mac)
            });
            if known.is_some() && !due && !changed {
                continue;
            }
            self.asked.insert(place, now);
            let resolve = |addr: &IpAddr| system.resolve(&query.interface, *addr);
            let Some(mac) = query.addrs.iter().find_map(resolve) else { continue };
            let mut state = self.shared.state();
            if !state.interfaces.contains_key(&place.0) {
                continue;
            }
            if state.macs.insert(place, mac) != Some(mac) {
                // A table cannot give one Ethernet address to two nodes. The other node is asked
                // again.
                state
                    .macs
                    .retain(|other, known| *other == place || (other.0, *known) != (place.0, mac));
                let interface = &query.interface.name;
                info!(node = query.name, interface, mac = mac_text(mac), "node found");
                if let Err(error) = state.apply(place.0) {
                    warn!(interface, %error, "cannot update the packet filter");
                }
            }
        }
    }

    fn queries(&self) -> Vec<NeighbourQuery> {
        let state = self.shared.state();
        let mut queries = Vec::new();
        for placed in state.modules.values() {
            for index in &placed.places {
                let Some(nic) = state.interfaces.get(index) else { continue };
                for (slot, member) in placed.table.members.iter().enumerate() {
                    if slot == usize::from(placed.table.local.0) || !member.live {
                        continue;
                    }
                    // Do not resolve host names here, because DNS may be slow.
                    let mut addrs = self.shared.system.addresses_of(member.node);
                    let written = member.addrs.iter().filter_map(|addr| literal(addr));
                    let others: Vec<IpAddr> = written.filter(|a| !addrs.contains(a)).collect();
                    addrs.extend(others);
                    queries.push(NeighbourQuery {
                        interface: nic.interface.clone(),
                        node: member.node,
                        name: member.name.clone(),
                        addrs,
                    });
                }
            }
        }
        queries
    }

    /// Checks the interfaces and the attached filters, and counts connections.
    fn check_filters(&self) {
        let present = match self.shared.system.places() {
            Ok(present) => present,
            Err(error) => return warn!(%error, "the interfaces cannot be read"),
        };
        self.take_over(&present);
        let tables: Vec<(ModuleId, FilterTable)> = {
            let state = self.shared.state();
            state.modules.iter().map(|(id, placed)| (*id, placed.table.clone())).collect()
        };
        for (module, table) in tables {
            let event = match self.broken(module, &present) {
                Some(error) => FilterEvent::Failed { error },
                None => match count(&*self.shared.system, &table) {
                    Ok(event) => event,
                    Err(error) => {
                        warn!(%error, "connections cannot be counted");
                        continue;
                    }
                },
            };
            self.shared.tell.report(module, event);
        }
    }

    /// Updates a filter if the Ethernet address of its interface has changed. A bond or a bridge
    /// may change its address at any time, and the filter uses that address in its replies.
    fn take_over(&self, present: &[FilterPlace]) {
        let mut state = self.shared.state();
        for found in present {
            let Some(nic) = state.interfaces.get_mut(&found.index) else { continue };
            let Some(mac) = found.mac.filter(|mac| nic.interface.mac != Some(*mac)) else {
                continue;
            };
            nic.interface.mac = Some(mac);
            let interface = &found.name;
            info!(interface, mac = mac_text(mac), "the MAC address of the interface has changed");
            if let Err(error) = state.apply(found.index) {
                warn!(interface, %error, "cannot update the packet filter");
            }
        }
    }

    /// Returns why a module's filter no longer works, or `None` if it works.
    fn broken(&self, module: ModuleId, present: &[FilterPlace]) -> Option<String> {
        let state = self.shared.state();
        let placed = state.modules.get(&module)?;
        for index in &placed.places {
            let nic = state.interfaces.get(index)?;
            let name = &nic.interface.name;
            if !present.iter().any(|found| found.index == *index) {
                return Some(format!("the interface {name} is gone"));
            }
            if let Err(error) = nic.filter.check(&nic.interface) {
                return Some(format!("{error:#}"));
            }
        }
        None
    }
}

/// Counts this node's connections. Also finds the buckets (shares of the clients) that have a
/// connection here although another node owns them.
fn count(system: &dyn FilterSystem, table: &FilterTable) -> io::Result<FilterEvent> {
    let mut foreign = vec![BucketSet::EMPTY; table.groups.len()];
    let mut established = 0;
    let addresses = table.interfaces.iter().flat_map(|interface| &interface.addresses);
    for addr in addresses.map(|a| a.addr) {
        for connection in system.connections(addr)? {
            established += 1;
            let Some((group, number)) = bucket_of(table, addr, &connection) else { continue };
            let line = table.groups.get(usize::from(group));
            let owner = line.and_then(|line| line.buckets.get(usize::from(number)));
            if owner.is_some_and(|entry| entry.owner != Some(table.local)) {
                foreign[usize::from(group)].insert(number);
            }
        }
    }
    Ok(FilterEvent::Connections { table: table.number, established, foreign })
}

/// Returns the group and bucket of a connection to a virtual IP.
fn bucket_of(table: &FilterTable, vip: IpAddr, connection: &TcpConnection) -> Option<(u8, u8)> {
    use havre_core::config::module::RuleProtocol;
    let rule = table.rules.iter().find(|rule| {
        rule.rule.protocol == RuleProtocol::Tcp
            && rule.rule.addr.is_none_or(|only| only == vip)
            && rule.rule.port.is_none_or(|only| only == connection.local_port)
    })?;
    let client = PacketSource { addr: connection.peer, port: connection.peer_port, ipid: 0 };
    Some((rule.group, bucket(rule.rule.filter, client)))
}
