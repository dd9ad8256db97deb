//! The thread that looks after filters: learns the Ethernet addresses of the other nodes, counts
//! connections, notices a filter that somebody took away.

use std::{
    collections::BTreeMap,
    io,
    net::IpAddr,
    sync::Arc,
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
use havre_runtime::network::transport::udp::literal;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tracing::{info, warn};

use super::filters::{LOOK, SharedFilters};
use crate::network::{
    arp::{EthernetAddress, mac_text},
    interface::{self, Interface, LinkNeighbour},
    netlink::{Netlink, NetlinkFamily},
    tcp_reset::{TcpConnection, connections_of},
    vip::detect::{DuplicateDetection, claimant},
};

/// How often a known Ethernet address is asked for again.
const REFRESH: Duration = Duration::from_secs(10);

/// What the keeper thread owns.
pub(super) struct FilterKeeper {
    shared: Arc<SharedFilters>,
    asked: BTreeMap<(u32, NodeId), Instant>,
    look_at: Instant,
}

/// A node whose Ethernet address is to be asked for on an interface.
struct NeighbourQuery {
    interface: Interface,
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
                self.look();
            }
            self.sleep();
        }
    }

    fn sleep(&self) {
        let limit = if self.shared.state().modules.is_empty() {
            None
        } else {
            let rest = self.look_at.saturating_duration_since(Instant::now());
            Some(Timespec::try_from(rest).expect("at most a second"))
        };
        let mut fds = [PollFd::new(&self.shared.waker, PollFlags::IN)];
        if let Err(error) = poll(&mut fds, limit.as_ref())
            && error != rustix::io::Errno::INTR
        {
            warn!(%error, "the keeper of packet filters cannot sleep");
            std::thread::sleep(LOOK);
        }
        self.shared.waker.reset();
    }

    /// Asks for nodes whose Ethernet address is not known or was asked for long ago.
    fn learn(&mut self) {
        let now = Instant::now();
        let questions = self.questions();
        let heard = if questions.is_empty() { Vec::new() } else { neighbours() };
        for question in questions {
            let place = (question.interface.index, question.node);
            let known = self.shared.state().macs.get(&place).copied();
            let due = self.asked.get(&place).is_none_or(|at| now >= *at + REFRESH);
            // The nodes talk all the time, so the kernel is the first to hear of another address.
            let changed = heard.iter().any(|other| {
                other.index == place.0
                    && question.addrs.contains(&other.addr)
                    && known != Some(other.mac)
            });
            if known.is_some() && !due && !changed {
                continue;
            }
            self.asked.insert(place, now);
            let Some(mac) = ask(&question) else { continue };
            let mut state = self.shared.state();
            if !state.interfaces.contains_key(&place.0) {
                continue;
            }
            if state.macs.insert(place, mac) != Some(mac) {
                let interface = &question.interface.name;
                info!(node = question.name, interface, mac = mac_text(mac), "node found");
                if let Err(error) = state.apply(place.0) {
                    warn!(interface, %error, "the packet filter cannot be told");
                }
            }
        }
    }

    fn questions(&self) -> Vec<NeighbourQuery> {
        let home = self.shared.home();
        let state = self.shared.state();
        let mut questions = Vec::new();
        for placed in state.modules.values() {
            for index in &placed.places {
                let Some(nic) = state.interfaces.get(index) else { continue };
                for (slot, member) in placed.table.members.iter().enumerate() {
                    if slot == usize::from(placed.table.local.0) || !member.live {
                        continue;
                    }
                    // Host names are not resolved here: name servers may take their time.
                    let mut addrs = home.other(member.node);
                    let written = member.addrs.iter().filter_map(|addr| literal(addr));
                    let others: Vec<IpAddr> = written.filter(|a| !addrs.contains(a)).collect();
                    addrs.extend(others);
                    questions.push(NeighbourQuery {
                        interface: nic.interface.clone(),
                        node: member.node,
                        name: member.name.clone(),
                        addrs,
                    });
                }
            }
        }
        questions
    }

    /// Looks at connections, at the attachments and at the interfaces themselves.
    fn look(&self) {
        let read =
            Netlink::open(NetlinkFamily::Route).and_then(|mut n| interface::interfaces(&mut n));
        let present = match read {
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
                None => match count(&table) {
                    Ok(event) => event,
                    Err(error) => {
                        warn!(%error, "connections cannot be counted");
                        continue;
                    }
                },
            };
            self.shared.tell.tell(module, event);
        }
    }

    /// Adopts new Ethernet addresses of interfaces: a bond or a bridge may get another one at any
    /// time, and the filter answers with it.
    fn take_over(&self, present: &[Interface]) {
        let mut state = self.shared.state();
        for found in present {
            let Some(nic) = state.interfaces.get_mut(&found.index) else { continue };
            let Some(mac) = found.mac.filter(|mac| nic.interface.mac != Some(*mac)) else {
                continue;
            };
            nic.interface.mac = Some(mac);
            let interface = &found.name;
            info!(interface, mac = mac_text(mac), "the interface has another Ethernet address");
            if let Err(error) = state.apply(found.index) {
                warn!(interface, %error, "the packet filter cannot be told");
            }
        }
    }

    /// Why a module's filter does not work any more; `None` if it does.
    fn broken(&self, module: ModuleId, present: &[Interface]) -> Option<String> {
        let state = self.shared.state();
        let placed = state.modules.get(&module)?;
        for index in &placed.places {
            let nic = state.interfaces.get(index)?;
            let name = &nic.interface.name;
            let Some(found) = present.iter().find(|i| i.index == *index) else {
                return Some(format!("the interface {name} is gone"));
            };
            if found.xdp.is_none() {
                return Some(format!("the packet filter on {name} was taken away"));
            }
        }
        None
    }
}

fn neighbours() -> Vec<LinkNeighbour> {
    let read = Netlink::open(NetlinkFamily::Route).and_then(|mut n| interface::neighbours(&mut n));
    // An error does no harm: the list only makes a question earlier.
    read.unwrap_or_default()
}

/// Asks for a node under one of its addresses after the other.
fn ask(question: &NeighbourQuery) -> Option<EthernetAddress> {
    let answer = |addr: &IpAddr| claimant(&question.interface, *addr, DuplicateDetection::Thorough);
    question.addrs.iter().find_map(|addr| answer(addr).ok().flatten())
}

/// Counts the connections that stand here, and finds the buckets of other nodes that they are in.
fn count(table: &FilterTable) -> io::Result<FilterEvent> {
    let mut foreign = vec![BucketSet::EMPTY; table.groups.len()];
    let mut established = 0;
    let addresses = table.interfaces.iter().flat_map(|interface| &interface.addresses);
    for addr in addresses.map(|a| a.addr) {
        for connection in connections_of(addr)? {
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

/// Group and bucket of a connection to a virtual address.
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
