//! The membership changes that an administrator can request, and the layout that each one yields.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{ClusterLayout, LayoutId, MemberArrival};
use crate::{
    config::{
        cluster::{
            self, ClusterConfig, Lan, LanNode, NODES_MAX, WITNESS_PORT_DEFAULT, WitnessAddress,
        },
        value,
    },
    ids::NodeId,
};

/// The maximum length of a name or an address, which is that of a host name (RFC 1035).
const TEXT_CHARS_MAX: usize = 253;
/// The maximum number of placed modules. The layout must fit into one datagram.
const PLACEMENTS_MAX: usize = 200;

/// One membership change. Addresses are IP addresses or host names.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "change", rename_all = "snake_case", deny_unknown_fields)]
pub enum LayoutEdit {
    /// Adds a node, which runs no module until one is placed on it.
    AddNode {
        node: String,
        /// The node's address on each of its networks, by the name of the network.
        addresses: BTreeMap<String, String>,
    },
    /// Gives the name and the modules of a dead node to a new machine.
    ReplaceNode {
        node: String,
        /// The addresses that differ from those of the old machine, by the name of the network.
        addresses: BTreeMap<String, String>,
    },
    /// Removes a node that runs no module.
    RemoveNode { node: String },
    /// Adds a witness, or replaces the witness with a new machine.
    SetWitness { address: String },
    /// Removes the witness.
    RemoveWitness,
    /// Adds a network.
    AddNetwork {
        network: String,
        /// The address of each node on the network, by the name of the node.
        addresses: BTreeMap<String, String>,
    },
    /// Changes the address of a node on one network, or adds the node to that network.
    SetAddress { node: String, network: String, address: String },
    /// Changes the address of the witness, which remains the same machine.
    SetWitnessAddress { address: String },
    /// Chooses the nodes that run a module.
    Place { module: String, nodes: Vec<String> },
}

/// The reason why a change does not yield a valid layout.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum LayoutEditError {
    #[error("the cluster has no node \"{name}\"; its nodes are {known}")]
    UnknownNode { name: String, known: String },
    #[error("the cluster has no network \"{name}\"; its networks are {known}")]
    UnknownNetwork { name: String, known: String },
    #[error("the cluster already has a node \"{0}\": choose another name, or replace that node")]
    NameTaken(String),
    #[error("\"{0}\" is not a valid name or address: use letters, digits, \".\", \"-\" and \"_\"")]
    InvalidText(String),
    #[error("the cluster has no witness")]
    NoWitness,
    #[error("the cluster already has the maximum of {NODES_MAX} nodes")]
    TooManyNodes,
    #[error("the maximum of {PLACEMENTS_MAX} modules has already been placed")]
    TooManyPlacements,
    #[error("name at least two different nodes")]
    TooFewNodes,
    #[error("nothing would change, because the cluster already has these settings")]
    Unchanged,
    #[error("other nodes can be removed only together with a dead node or witness, or with a move")]
    CannotCombine,
    /// The text lists the errors that `cluster.xml` would have.
    #[error("{0}")]
    Invalid(String),
}

impl LayoutEdit {
    /// Returns whether a new machine joins the cluster through this change.
    pub const fn invites_a_machine(&self) -> bool {
        matches!(self, Self::AddNode { .. } | Self::ReplaceNode { .. } | Self::SetWitness { .. })
    }

    /// Returns whether this change can remove further nodes, whose votes it then does not need.
    pub const fn may_remove_others(&self) -> bool {
        matches!(
            self,
            Self::RemoveNode { .. }
                | Self::ReplaceNode { .. }
                | Self::SetWitness { .. }
                | Self::Place { .. }
        )
    }

    /// Returns the layout that follows `current`. `nonce` is a random number.
    ///
    /// # Errors
    /// The change names something that does not exist, or the result is not a valid cluster.
    pub fn apply(
        &self,
        current: &ClusterConfig,
        nonce: u64,
    ) -> Result<ClusterLayout, LayoutEditError> {
        let mut next = current.clone();
        // A node that is removed or replaced need not vote, so it may have committed a change of
        // its own. That change may have skipped one revision, so skipping two makes it older.
        let shuts_out = matches!(self, Self::ReplaceNode { .. } | Self::RemoveNode { .. });
        let revision = current.history.id.revision + 1 + 2 * u64::from(shuts_out);
        self.edit(&mut next, revision)?;
        if next == *current {
            return Err(LayoutEditError::Unchanged);
        }
        cluster::parse(Path::new("cluster.xml"), &next.xml()).map_err(|errors| {
            let errors =
                errors.0.iter().filter(|it| it.severity == crate::config::error::Severity::Error);
            let texts: Vec<_> = errors.map(|error| error.message.as_str()).collect();
            LayoutEditError::Invalid(texts.join("; "))
        })?;
        next.history.founding.get_or_insert_with(|| Box::new(current.clone()));
        next.history.id = LayoutId { revision, nonce };
        Ok(ClusterLayout(next))
    }

    fn edit(&self, next: &mut ClusterConfig, revision: u64) -> Result<(), LayoutEditError> {
        let arrival = MemberArrival { revision, ..MemberArrival::default() };
        match self {
            Self::AddNode { node, addresses } => {
                let id = next.add_node(node)?;
                next.history.arrivals.insert(id, arrival);
                next.set_addresses(id, addresses)?;
            }
            Self::ReplaceNode { node, addresses } => {
                let id = next.existing_node(node)?;
                next.history.arrivals.insert(id, arrival);
                next.set_addresses(id, addresses)?;
            }
            Self::RemoveNode { node } => next.remove_node(next.existing_node(node)?),
            Self::SetWitness { address } => {
                next.witness =
                    Some(WitnessAddress { addr: host(address)?, port: WITNESS_PORT_DEFAULT });
                next.history.arrivals.insert(NodeId::WITNESS, arrival);
            }
            Self::RemoveWitness => {
                next.witness.take().ok_or(LayoutEditError::NoWitness)?;
                next.history.arrivals.remove(&NodeId::WITNESS);
            }
            Self::AddNetwork { network, addresses } => {
                if addresses.len() < 2 {
                    return Err(LayoutEditError::TooFewNodes);
                }
                let mut lan = Lan { name: plain(network)?, command: false, nodes: Vec::new() };
                for (node, address) in addresses {
                    let (node, addr) = (next.existing_node(node)?, host(address)?);
                    lan.nodes.push(LanNode { node, addr, local_addr: None });
                }
                next.lans.push(lan);
            }
            Self::SetAddress { node, network, address } => {
                let addresses = BTreeMap::from([(network.clone(), address.clone())]);
                next.set_addresses(next.existing_node(node)?, &addresses)?;
            }
            Self::SetWitnessAddress { address } => {
                next.witness.as_mut().ok_or(LayoutEditError::NoWitness)?.addr = host(address)?;
            }
            Self::Place { module, nodes } => {
                let nodes = nodes.iter().map(|node| next.existing_node(node));
                let nodes: BTreeSet<NodeId> = nodes.collect::<Result<_, _>>()?;
                if nodes.len() < 2 {
                    return Err(LayoutEditError::TooFewNodes);
                }
                next.history.placements.insert(plain(module)?, nodes);
                if next.history.placements.len() > PLACEMENTS_MAX {
                    return Err(LayoutEditError::TooManyPlacements);
                }
            }
        }
        Ok(())
    }
}

impl ClusterLayout {
    /// Places a further module in the same change. The revision stays, because a removal must skip
    /// more revisions than any other change.
    ///
    /// # Errors
    /// See [`LayoutEdit::apply`].
    pub fn also_place(&mut self, module: &str, nodes: &[String]) -> Result<(), LayoutEditError> {
        let revision = self.id().revision;
        let edit = LayoutEdit::Place { module: module.to_owned(), nodes: nodes.to_vec() };
        edit.edit(&mut self.0, revision)
    }
}

impl ClusterConfig {
    fn existing_node(&self, name: &str) -> Result<NodeId, LayoutEditError> {
        self.node_named(name).ok_or_else(|| LayoutEditError::UnknownNode {
            name: name.to_owned(),
            known: self.node_names().join(", "),
        })
    }

    fn add_node(&mut self, name: &str) -> Result<NodeId, LayoutEditError> {
        let name = plain(name)?;
        if self.nodes.iter().any(|known| known.eq_ignore_ascii_case(&name)) {
            return Err(LayoutEditError::NameTaken(name));
        }
        match self.nodes.iter().position(String::is_empty) {
            Some(gap) => self.nodes[gap].clone_from(&name),
            None if self.nodes.len() < NODES_MAX => self.nodes.push(name.clone()),
            None => return Err(LayoutEditError::TooManyNodes),
        }
        let id = self.existing_node(&name)?;
        self.history.spares.insert(id);
        Ok(id)
    }

    fn remove_node(&mut self, node: NodeId) {
        self.vacate(node);
        self.history.arrivals.remove(&node);
        self.history.spares.remove(&node);
        self.history.placements.retain(|_, nodes| {
            nodes.remove(&node);
            nodes.len() > 1
        });
        // A module that has not been placed runs only on nodes that are not spares, and needs two
        // of them. If too few remain, one spare becomes an ordinary node.
        if self.node_ids().count() < self.history.spares.len() + 2 {
            self.history.spares.pop_first();
        }
    }

    fn set_addresses(
        &mut self,
        node: NodeId,
        addresses: &BTreeMap<String, String>,
    ) -> Result<(), LayoutEditError> {
        for (network, address) in addresses {
            let known =
                self.lans.iter().map(|lan| lan.name.as_str()).collect::<Vec<_>>().join(", ");
            let lan = self.lans.iter_mut().find(|lan| lan.name == *network);
            let lan = lan
                .ok_or_else(|| LayoutEditError::UnknownNetwork { name: network.clone(), known })?;
            let placed = LanNode { node, addr: host(address)?, local_addr: None };
            match lan.nodes.iter_mut().find(|member| member.node == node) {
                Some(member) if member.addr == placed.addr => {}
                Some(member) => *member = placed,
                None => lan.nodes.push(placed),
            }
        }
        if !self.lans.iter().flat_map(|lan| &lan.nodes).any(|member| member.node == node) {
            return Err(LayoutEditError::Invalid("the node has no address".to_owned()));
        }
        Ok(())
    }
}

fn plain(text: &str) -> Result<String, LayoutEditError> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || ".-_".contains(c);
    let is_valid = (1..=TEXT_CHARS_MAX).contains(&text.len()) && text.chars().all(is_plain);
    let shown = || text.chars().take(TEXT_CHARS_MAX).flat_map(char::escape_debug).collect();
    is_valid.then(|| text.to_owned()).ok_or_else(|| LayoutEditError::InvalidText(shown()))
}

fn host(text: &str) -> Result<String, LayoutEditError> {
    let host = value::host(text.trim());
    if host.parse::<std::net::IpAddr>().is_ok() {
        return Ok(host);
    }
    // A mistyped IPv4 address must not pass for a host name.
    let name = plain(&host)?;
    if name.contains(char::is_alphabetic) {
        Ok(name)
    } else {
        Err(LayoutEditError::InvalidText(name))
    }
}
