//! The contents of `cluster.xml`: the nodes of the cluster and the networks that connect them.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::{
    config::layout::LayoutHistory,
    ids::{LinkId, NodeId},
};

mod parse;

pub use parse::{LANS_MAX, NODES_MAX, parse};

/// The parsed contents of `cluster.xml`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterConfig {
    /// The UDP port on which the nodes exchange datagrams. The default is 4800.
    pub port: u16,
    /// The node names in order of first appearance. A node's index is its [`NodeId`], so a removed
    /// node leaves an empty name. [`node_names`](Self::node_names) omits those gaps.
    pub nodes: Vec<String>,
    /// The networks. A network's index is its [`LinkId`].
    pub lans: Vec<Lan>,
    /// The witness, a third machine that arbitrates between the nodes, if there is one. It comes
    /// from Havre's own element `<witness addr port>`.
    pub witness: Option<WitnessAddress>,
    /// Serialisation skips the history, so that the signatures of earlier releases stay valid.
    #[serde(skip)]
    pub history: LayoutHistory,
}

/// One network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lan {
    /// The logical name by which modules refer to this network.
    pub name: String,
    /// Whether this network carries the commands that are addressed to several nodes. The default
    /// is off.
    pub command: bool,
    pub nodes: Vec<LanNode>,
}

/// The addresses of one node on one network.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LanNode {
    pub node: NodeId,
    /// The address at which other nodes reach this node: IPv4, IPv6 (without brackets) or a host
    /// name.
    pub addr: String,
    /// The local address to bind if the node is behind NAT.
    pub local_addr: Option<String>,
}

/// The address on which the witness listens.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WitnessAddress {
    /// An IPv4 address, an IPv6 address or a host name.
    pub addr: String,
    /// The UDP port. The default is 4799.
    pub port: u16,
}

/// The default UDP port of the nodes. `<lans port>` overrides it.
pub const CLUSTER_PORT_DEFAULT: u16 = 4800;
/// The default UDP port of the witness. `<witness port>` overrides it.
pub const WITNESS_PORT_DEFAULT: u16 = 4799;

impl ClusterConfig {
    pub fn node_named(&self, name: &str) -> Option<NodeId> {
        let index = self.nodes.iter().position(|n| n == name && !name.is_empty())?;
        u16::try_from(index).ok().map(NodeId)
    }

    pub fn node_ids(&self) -> impl Iterator<Item = NodeId> + use<> {
        let used = (0..).map(NodeId).zip(&self.nodes).filter(|(_, name)| !name.is_empty());
        used.map(|(node, _)| node).collect::<Vec<_>>().into_iter()
    }

    pub fn node_names(&self) -> Vec<String> {
        self.nodes.iter().filter(|name| !name.is_empty()).cloned().collect()
    }

    /// Returns the name of a node. Returns `witness` for the witness, and `?` for an ID that is not
    /// a member of the cluster.
    pub fn name_of(&self, node: NodeId) -> &str {
        if node == NodeId::WITNESS {
            return "witness";
        }
        let name = self.nodes.get(usize::from(node.0)).filter(|name| !name.is_empty());
        name.map_or("?", String::as_str)
    }

    /// Returns the ID of the network with this name.
    pub fn lan_named(&self, name: &str) -> Option<LinkId> {
        let index = self.lans.iter().position(|l| l.name == name)?;
        u16::try_from(index).ok().map(LinkId)
    }
}

/// The heartbeat interval and timeout of one network, as set for a module or for the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkTiming {
    /// The interval between heartbeats.
    pub pulse: Duration,
    /// If no heartbeat arrives for this long, the network counts as lost.
    pub timeout: Duration,
}

impl LinkTiming {
    /// Returns the interval at which a mirror sends heartbeats. It is `pulse`, but at most a
    /// quarter of the timeout and at most 3 s. The primary's lease must outlast two intervals,
    /// because a heartbeat is confirmed only by the peer's next heartbeat.
    pub fn mirror_pulse(self) -> Duration {
        self.pulse.min(self.timeout / 4).min(Duration::from_secs(3))
    }
}
