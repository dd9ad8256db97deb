//! Observes the machines from outside: the virtual IP address and the listening sockets in each
//! node's network namespace, and the events in each module's log.
//!
//! A netlink socket or a `/proc/net` file stays bound to the network namespace in which it was
//! opened, even if the machine is powered off. One thread can therefore poll all nodes within
//! microseconds.

use std::{
    fs::File,
    io::{self, BufRead, BufReader, Read, Seek, SeekFrom},
    path::PathBuf,
};

use anyhow::{Context, Result};
use havre_linux::network::{
    interface,
    netlink::{Netlink, NetlinkFamily},
};
use havre_runtime::events::log::LogEntry;
use havre_sim::{fact::Fact, net::HostId};

use super::stage::ScenarioCluster;

/// The state of a listening socket in `/proc/net/tcp` (Linux `include/net/tcp_states.h`).
const LISTEN: &str = "0A";

/// Handles to each node's network namespace and log, and the state that was last seen there.
#[derive(Debug)]
pub(super) struct MachineObserver {
    nodes: Vec<NodeObserver>,
}

#[derive(Debug)]
struct NodeObserver {
    host: HostId,
    netlink: Netlink,
    sockets: File,
    /// The application's port, formatted as the suffix of a local address in `/proc/net/tcp`.
    port: String,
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
                let sockets = File::open("/proc/thread-self/net/tcp")?;
                io::Result::Ok((Netlink::open(NetlinkFamily::Route)?, sockets))
            })
            .context("cannot open the node's network namespace")?;
        let log =
            stage.cluster.state_dir(number).join("log").join(format!("{}.jsonl", stage.module));
        let port = format!(":{:04X}", stage.port);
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

    fn listens(&self) -> io::Result<bool> {
        has_listener(&self.sockets, &self.port)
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

/// Returns whether a socket listens on a port. `sockets` is `/proc/net/tcp`. In that file the
/// kernel lists all listening sockets first, and the connections after them (Linux 6.1
/// `net/ipv4/tcp_ipv4.c`, `tcp_seek_last_pos`).
fn has_listener(mut sockets: &File, port: &str) -> io::Result<bool> {
    sockets.seek(SeekFrom::Start(0))?;
    for line in BufReader::new(sockets).lines().skip(1) {
        let line = line?;
        // Fields: slot, local address and port, remote address and port, state, ...
        let mut fields = line.split_whitespace().skip(1);
        let local = fields.next().unwrap_or_default();
        if fields.nth(1) != Some(LISTEN) {
            return Ok(false);
        }
        if local.ends_with(port) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    #[test]
    fn every_listening_socket_is_seen_however_many_there_are() {
        let open = |_| TcpListener::bind("127.0.0.1:0").expect("a free port");
        let listeners: Vec<TcpListener> = (0..100).map(open).collect();
        let sockets = File::open("/proc/thread-self/net/tcp").expect("the kernel has it");
        for listener in listeners {
            let port = listener.local_addr().expect("it is bound").port();
            assert!(has_listener(&sockets, &format!(":{port:04X}")).expect("readable"), "{port}");
        }
    }
}
