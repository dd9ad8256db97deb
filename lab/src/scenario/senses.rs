//! Observes the machines from outside: the virtual IP address and the listening sockets in each
//! node's network namespace, and the events in each module's log.
//!
//! A netlink socket stays bound to the network namespace in which it was opened, even if the
//! machine is powered off. One thread can therefore poll all nodes within microseconds.

use std::{
    fs::File,
    io::{self, Read, Seek, SeekFrom},
    path::PathBuf,
};

use anyhow::{Context, Result};
use havre_linux::network::{
    interface,
    netlink::{Netlink, NetlinkFamily},
    tcp_reset,
};
use havre_runtime::events::log::LogEntry;
use havre_sim::{fact::Fact, net::HostId};

use super::stage::ScenarioCluster;

/// Handles to each node's network namespace and log, and the state that was last seen there.
#[derive(Debug)]
pub(super) struct MachineObserver {
    nodes: Vec<NodeObserver>,
}

#[derive(Debug)]
struct NodeObserver {
    host: HostId,
    netlink: Netlink,
    sockets: Netlink,
    /// The application's port.
    port: u16,
    held: bool,
    listens: bool,
    log: PathBuf,
    read: u64,
}

impl MachineObserver {
    pub(super) fn open(stage: &ScenarioCluster) -> Result<Self> {
        let nodes = stage.nodes().iter().map(|host| NodeObserver::open(stage, *host));
        Ok(Self { nodes: nodes.collect::<Result<_>>()? })
    }

    /// Returns what has changed since the previous poll.
    pub(super) fn look(&mut self, stage: &mut ScenarioCluster) -> Result<Vec<Fact>> {
        let mut facts = Vec::new();
        let mut begun = Vec::new();
        let mut events = Vec::new();
        for node in &mut self.nodes {
            node.notice(&mut facts, &mut begun)?;
            events.extend(node.new_events()?);
        }
        if !begun.is_empty() {
            // Poll the other nodes again, so that no false overlap is reported. On a busy host, an
            // address or an application can move between the polls of two nodes. It would then seem
            // to be on both.
            let began =
                |node: &NodeObserver| begun.iter().any(|fact| fact.host() == Some(node.host));
            for node in self.nodes.iter_mut().filter(|node| !began(node)) {
                node.notice_ends(&mut facts)?;
            }
        }
        facts.append(&mut begun);
        facts.append(&mut events);
        // A machine without power cannot gain an address or run an application, although its
        // network namespace still exists.
        facts.retain(|fact| match fact {
            Fact::AddressSet(host) | Fact::AppRuns(host) => {
                stage.is_live(*host) || stage.is_frozen(*host)
            }
            _ => true,
        });
        Ok(facts)
    }

    /// Returns whether the virtual IP is configured on the node.
    pub(super) fn holds_address(&self, host: HostId) -> bool {
        self.nodes.iter().any(|node| node.host == host && node.held)
    }

    /// Returns whether the application listens on the node.
    pub(super) fn application(&self, host: HostId) -> bool {
        self.nodes.iter().any(|node| node.host == host && node.listens)
    }
}

impl NodeObserver {
    fn open(stage: &ScenarioCluster, host: HostId) -> Result<Self> {
        let number = stage.node(host);
        let machine = stage.cluster.lab().machine(number);
        let (netlink, sockets) = machine
            .in_network(|| {
                let sockets = Netlink::open(NetlinkFamily::SockDiag)?;
                io::Result::Ok((Netlink::open(NetlinkFamily::Route)?, sockets))
            })
            .context("cannot open the node's network namespace")?;
        let log =
            stage.cluster.state_dir(number).join("log").join(format!("{}.jsonl", stage.module));
        let port = stage.port;
        Ok(Self { host, netlink, sockets, port, held: false, listens: false, log, read: 0 })
    }

    /// Polls the node. Adds a removed address or a stopped application to `ended`, and a new
    /// address or a started application to `begun`.
    fn notice(&mut self, ended: &mut Vec<Fact>, begun: &mut Vec<Fact>) -> io::Result<()> {
        let (held, listens) = (self.holds()?, self.listens()?);
        match (std::mem::replace(&mut self.held, held), held) {
            (false, true) => begun.push(Fact::AddressSet(self.host)),
            (true, false) => ended.push(Fact::AddressRemoved(self.host)),
            _ => {}
        }
        match (std::mem::replace(&mut self.listens, listens), listens) {
            (false, true) => begun.push(Fact::AppRuns(self.host)),
            (true, false) => ended.push(Fact::AppStopped(self.host, "it no longer listens")),
            _ => {}
        }
        Ok(())
    }

    fn notice_ends(&mut self, ended: &mut Vec<Fact>) -> io::Result<()> {
        if self.held && !self.holds()? {
            self.held = false;
            ended.push(Fact::AddressRemoved(self.host));
        }
        if self.listens && !self.listens()? {
            self.listens = false;
            ended.push(Fact::AppStopped(self.host, "it no longer listens"));
        }
        Ok(())
    }

    fn holds(&mut self) -> io::Result<bool> {
        let all = interface::addresses(&mut self.netlink)?;
        Ok(all.iter().any(|address| address.addr == ScenarioCluster::virtual_address()))
    }

    fn listens(&mut self) -> io::Result<bool> {
        tcp_reset::is_port_open(&mut self.sockets, self.port)
    }

    /// Reads the complete lines that were added to the log since the previous call, and returns
    /// their events.
    fn new_events(&mut self) -> io::Result<Vec<Fact>> {
        let mut file = match File::open(&self.log) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        if file.metadata()?.len() < self.read {
            // The log was rotated. Any unread lines in the old file are missed.
            self.read = 0;
        }
        file.seek(SeekFrom::Start(self.read))?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let whole = bytes.iter().rposition(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        self.read += whole as u64;
        let entries = bytes[..whole].split(|byte| *byte == b'\n');
        let events =
            entries.filter_map(|line| serde_json::from_slice::<LogEntry>(line).ok()?.event);
        Ok(events.map(|event| Fact::Event(self.host, event)).collect())
    }
}
