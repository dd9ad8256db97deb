//! Simulates the clone of a node. The clone is a second production agent, which runs on a separate
//! host with a different address. It has the node's keys, configuration and records.
//!
//! The clone's datagrams are never lost or delayed, and the other members check them with their
//! real authentication and filtering code. The clone has no data path, and its operating system
//! completes every request immediately. The oracle sees only the clone's effects on the real
//! members. If the clone sets the virtual IP address, the run fails.

use std::{
    cell::Cell,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    rc::Rc,
    time::Duration,
};

use havre_core::{
    effect::{AddressRequest, Outcome, Record, SavedState, ScriptCall, ScriptEnd, VolumeRequest},
    event::Event,
    filter::FilterRequest,
    ids::{CheckerId, Incarnation, LinkId, ModuleId},
    node::{Node, NodeConfig},
    probe::{Finding, Probe},
    rng::Rng,
    time::Instant,
};
use havre_runtime::node::{
    agent::{self, inbox},
    net::{DATAGRAM_BYTES_MAX, Datagram, Net, OwnAddresses},
    os::Os,
};
use tokio::sync::Notify;

use super::{
    cluster::agent_config,
    ip_of,
    net::{NUMBER_BYTES, Sockets, bind, net_of},
    port_of,
};
use crate::net::HostId;

/// A daemon's run number increases with each start. The clone's run number is this far ahead of the
/// real node's, as if the clone's clock were fast. The lead is so large that the real node does not
/// catch up by restarting.
const RUN_LEAD: u64 = 1_000;

/// The initial state of a clone.
#[derive(Debug, Clone)]
pub(crate) struct CloneStart {
    pub(crate) config: NodeConfig,
    pub(crate) saved: SavedState,
    /// The run number of the real node.
    pub(crate) run: u32,
    pub(crate) secret: u64,
    /// Whether the clone resolves the node's host name to its own address.
    pub(crate) has_taken_name: bool,
    pub(crate) span: Option<Duration>,
}

/// Returns the IP address of the clone with this number.
pub(super) const fn clone_ip(number: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(10, 0, 9, number))
}

pub(super) const fn is_clone(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V4(ip) if ip.octets()[2] == 9)
}

/// Runs a clone of the node on the host `original`, until the clone is switched off.
pub(super) async fn run(original: HostId, start: CloneStart) -> anyhow::Result<()> {
    let CloneStart { config, saved, run, secret, has_taken_name, span } = start;
    let name = config.cluster.name_of(config.node).to_owned();
    let of_agent = agent_config(&config, Incarnation(secret | 1), u64::from(run) + RUN_LEAD);
    let real = SocketAddr::from((ip_of(original), port_of(0)));
    let missing = if has_taken_name { Vec::new() } else { vec![real] };
    let net = CloneNet { sockets: bind().await?, own: OwnAddresses { missing, is_unknown: false } };
    let booted = tokio::time::Instant::now();
    let os = Rc::new(CloneOs { booted, saved: saved.into(), serves: Notify::new() });
    let (_inbox, inbox_receiver) = inbox();
    let node = Node::new(config, Rng::new(secret));
    tokio::select! {
        biased;
        () = os.serves.notified() => Err(anyhow::anyhow!("a clone of {name} set the virtual IP")),
        () = tokio::time::sleep(span.unwrap_or_default()), if span.is_some() => Ok(()),
        ended = agent::run(node, net, Rc::clone(&os), of_agent, inbox_receiver) => ended,
    }
}

struct CloneNet {
    sockets: Sockets,
    own: OwnAddresses,
}

impl CloneNet {
    async fn receive_on(&self, net: u8) -> Datagram {
        let mut bytes = vec![0; NUMBER_BYTES + DATAGRAM_BYTES_MAX];
        match self.sockets[usize::from(net)].recv_from(&mut bytes).await {
            Ok((length, from)) => {
                let bytes = bytes[NUMBER_BYTES..length].to_vec();
                Datagram { link: LinkId(net.into()), from, bytes }
            }
            Err(_) => std::future::pending().await,
        }
    }
}

impl Net for CloneNet {
    fn send(&self, link: LinkId, to: SocketAddr, bytes: &[u8]) {
        let datagram = [&[0; NUMBER_BYTES], bytes].concat();
        // As on a real network, the sender gets no error if the destination has no open socket.
        let _ = self.sockets[usize::from(net_of(link))].try_send_to(&datagram, to);
    }

    async fn receive(&self) -> Datagram {
        tokio::select! {
            biased;
            datagram = self.receive_on(0) => datagram,
            datagram = self.receive_on(1) => datagram,
        }
    }

    fn try_receive(&self) -> Option<Datagram> {
        None
    }

    fn own_addresses(&self) -> OwnAddresses {
        self.own.clone()
    }
}

struct CloneOs {
    booted: tokio::time::Instant,
    saved: Cell<SavedState>,
    serves: Notify,
}

impl Os for CloneOs {
    fn now(&self) -> Instant {
        Instant::from_millis(1) + self.booted.elapsed()
    }

    async fn load(&self) -> anyhow::Result<SavedState> {
        Ok(self.saved.take())
    }

    async fn persist(&self, _record: Record) -> Outcome {
        Outcome::Done
    }

    async fn run_script(&self, _module: ModuleId, _call: ScriptCall) -> ScriptEnd {
        ScriptEnd::Absent
    }

    async fn kill_scripts(&self, _module: ModuleId) -> Outcome {
        Outcome::Done
    }

    async fn address(&self, _module: ModuleId, request: AddressRequest) -> Outcome {
        if matches!(request, AddressRequest::Add(_) | AddressRequest::Take(_)) {
            self.serves.notify_one();
        }
        Outcome::Done
    }

    async fn filter(&self, _module: ModuleId, _request: FilterRequest) -> Outcome {
        Outcome::Done
    }

    async fn ping(&self, _targets: Vec<IpAddr>, _limit: Duration) -> bool {
        true
    }

    async fn probe(&self, _: ModuleId, _: CheckerId, _: Probe, _: Option<Duration>) -> Finding {
        std::future::pending().await
    }

    fn watch(&self, _module: ModuleId, _checker: CheckerId, _what: Probe) {}

    fn unwatch(&self, _module: ModuleId, _checker: CheckerId) {}

    fn reboot(&self, _module: ModuleId) {}

    async fn volume(&self, _module: ModuleId, _request: VolumeRequest) -> Outcome {
        Outcome::Done
    }

    fn watchdog(&self, _changes: &[(ModuleId, Option<Instant>)]) {}

    fn notify(&self, _event: &Event) {}
}
