//! Assembles the daemon of a node or a witness from the same parts as the production binaries.

use std::{cell::RefCell, collections::BTreeMap, net::SocketAddr, rc::Rc};

use havre_core::{
    effect::{Command, Effect, NodeInput, WitnessRecord},
    filter::FilterEvent,
    ids::{CheckerId, ClusterId, Incarnation, LinkId, NodeId},
    machine::{Machine, Out},
    node::{Node, NodeConfig},
    probe::Finding,
    rng::Rng,
    time::Instant,
};
use havre_runtime::{
    network::{
        redacted::Redacted,
        seal::{ClusterKey, KEY_BYTES, MemberIdentity, Sealer, witness_key},
    },
    node::{
        agent::{self, AgentConfig, Inbox, inbox},
        net::Peers,
        witness,
    },
};
use tokio::sync::mpsc;

use super::{
    ip_of,
    net::{HostNet, bind, listen},
    os::HostOs,
    port_of, volume,
};
use crate::{
    direct::MODULE,
    net::{HostId, NETS_MAX},
    port::{DaemonPort, DaemonRequest},
};

/// The ID of the simulated cluster.
pub(super) const CLUSTER: ClusterId = ClusterId(0x4a76);

/// Runs the daemon of a host until the simulation crashes the host.
pub(super) async fn daemon(port: Rc<DaemonPort>) -> anyhow::Result<()> {
    if port.host == HostId::W { witness_daemon(port).await } else { member(port).await }
}

fn cluster_key() -> ClusterKey {
    Redacted::new([0x48; KEY_BYTES])
}

/// The state machine of a node. It is shared so that the oracle can inspect it between two steps.
struct SharedNode(Rc<RefCell<Node>>);

impl Machine for SharedNode {
    type Input = NodeInput;
    type Action = Effect;

    fn handle(&mut self, now: Instant, input: NodeInput, out: &mut Out<Effect>) {
        self.0.borrow_mut().handle(now, input, out);
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<Effect>) {
        self.0.borrow_mut().handle_timeout(now, out);
    }

    fn deadline(&self) -> Option<Instant> {
        self.0.borrow().deadline()
    }
}

/// Builds the configuration that a node's agent needs to communicate with the other members.
pub(super) fn agent_config(config: &NodeConfig, incarnation: Incarnation, run: u64) -> AgentConfig {
    let own = config.node;
    let mut peers = Peers::new();
    for (net, lan) in config.cluster.lans.iter().enumerate().take(NETS_MAX) {
        for node in lan.nodes.iter().filter(|node| node.node != own) {
            let address =
                SocketAddr::from((ip_of(HostId::node(node.node.0 as u8)), port_of(net as u8)));
            peers.insert(node.node, LinkId(net as u16), address);
        }
    }
    config.cluster.node_ids().for_each(|node| peers.set_name(node, config.cluster.name_of(node)));
    let witness = SocketAddr::from((ip_of(HostId::W), port_of(0)));
    peers.insert(NodeId::WITNESS, LinkId::WITNESS, witness);
    let identity = MemberIdentity::of_node(CLUSTER, own, &cluster_key());
    AgentConfig { incarnation, peers, sealer: Sealer::new(identity, run), journal: None }
}

async fn member(port: Rc<DaemonPort>) -> anyhow::Result<()> {
    let (config, volume) = port.birth.node.clone().expect("a data node has a configuration");
    let ends = port.take_ends();
    let config_of_agent = agent_config(&config, port.birth.incarnation, u64::from(port.run));
    let sockets = bind().await?;
    let net = HostNet::new(Rc::clone(&port), Rc::clone(&sockets), ends.datagrams);
    let secret = port.birth.secret;
    let node = Rc::new(RefCell::new(Node::new(config, Rng::new(secret))));
    port.show(Rc::clone(&node));
    let os = Rc::new(HostOs::new(Rc::clone(&port)));
    let (inbox, inbox_receiver) = inbox();
    // Poll the data path first, so that it is listening before the agent sends it a request.
    tokio::select! {
        biased;
        ended = volume::run(Rc::clone(&port), volume, ends.volume, inbox.clone()) => ended,
        ended = listen(&port, &sockets) => ended,
        () = administer(&port, ends.commands, &inbox) => Ok(()),
        () = watch(ends.findings, &inbox) => Ok(()),
        () = forward_filter_events(ends.filter, &inbox) => Ok(()),
        ended = agent::run(SharedNode(node), net, os, config_of_agent, inbox_receiver) => ended,
    }
}

/// Forwards an administrator's commands to the agent, and reports the replies.
async fn administer(
    port: &DaemonPort,
    mut commands: mpsc::UnboundedReceiver<Command>,
    inbox: &Inbox,
) {
    while let Some(command) = commands.recv().await {
        if let Ok(answer) = inbox.ask(command).await {
            port.queue_request(DaemonRequest::Answered(answer));
        }
    }
}

/// Forwards findings to the agent. They come from checkers that watch for changes instead of
/// probing.
async fn watch(mut findings: mpsc::UnboundedReceiver<(CheckerId, Finding)>, inbox: &Inbox) {
    while let Some((checker, finding)) = findings.recv().await {
        inbox.checked(MODULE, checker, finding);
    }
}

/// Forwards the reports about a farm's connections to the agent.
async fn forward_filter_events(mut events: mpsc::UnboundedReceiver<FilterEvent>, inbox: &Inbox) {
    while let Some(event) = events.recv().await {
        inbox.filter_event(MODULE, event);
    }
}

async fn witness_daemon(port: Rc<DaemonPort>) -> anyhow::Result<()> {
    let ends = port.take_ends();
    let identity = MemberIdentity::of_witness(CLUSTER, witness_key(&cluster_key()));
    let sealer = Sealer::new(identity, u64::from(port.run));
    let sockets = bind().await?;
    let net = HostNet::new(Rc::clone(&port), Rc::clone(&sockets), ends.datagrams);
    let os = Rc::new(HostOs::new(Rc::clone(&port)));
    tokio::select! {
        biased;
        ended = listen(&port, &sockets) => ended,
        ended = witness::run(net, os, [sealer]) => ended,
    }
}

/// Returns the records that the witness finds on its disk.
pub(super) fn witness_records(port: &DaemonPort) -> BTreeMap<witness::WitnessKey, WitnessRecord> {
    port.birth.witness.iter().map(|record| ((CLUSTER, MODULE), record.clone())).collect()
}
