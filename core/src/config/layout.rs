//! The *layout* of a cluster: its nodes, networks and witness as they are now, after any number of
//! membership changes. `cluster.xml` gives the first layout, and each [`LayoutEdit`] derives the
//! next one. The module `reconfiguration` puts a new layout into effect.
//!
//! A node keeps its ID in every layout, because records and keys refer to the ID. A removed node
//! therefore leaves a gap in [`ClusterConfig::nodes`].

mod edit;

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    fmt::Write as _,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

pub use self::edit::{LayoutEdit, LayoutEditError};
use super::{
    cluster::ClusterConfig,
    module::{ModuleConfig, ServiceMode},
    signature::{fnv1a, signature},
};
use crate::ids::NodeId;

/// Identifies a layout. Of two layouts, the one with the greater ID is the newer one.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema,
)]
pub struct LayoutId {
    /// A number that is 0 for a new cluster, and increases with each membership change.
    pub revision: u64,
    /// A random number, which distinguishes two proposals for the same revision.
    pub nonce: u64,
}

/// A machine that joined through a membership change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MemberArrival {
    /// The revision in which the machine joined. The machine's keys and its certificate depend on
    /// this number, so a replaced machine cannot pass for its replacement.
    pub revision: u64,
    /// The certificate of the CA that issued the machine's certificate, in PEM format.
    pub authority: String,
    /// A digest of the cluster's own CA at that time. `authority` is trusted only together with
    /// that CA, so renewing the cluster's certificates revokes it.
    pub beside: u64,
}

/// What membership changes have added to the contents of `cluster.xml`.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct LayoutHistory {
    pub id: LayoutId,
    /// The cluster as it was created, or `None` if it has never been changed.
    pub founding: Option<Box<ClusterConfig>>,
    /// The nodes, and the witness, that did not belong to the cluster when it was created.
    pub arrivals: BTreeMap<NodeId, MemberArrival>,
    /// The nodes that were added. They run only the modules that are placed on them.
    pub spares: BTreeSet<NodeId>,
    /// The nodes of each module that has been placed explicitly.
    pub placements: BTreeMap<String, BTreeSet<NodeId>>,
}

/// A configuration that is serialised together with its history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredLayout", into = "StoredLayout")]
pub struct ClusterLayout(pub ClusterConfig);

#[derive(Serialize, Deserialize)]
struct StoredLayout {
    config: ClusterConfig,
    history: LayoutHistory,
}

impl From<StoredLayout> for ClusterLayout {
    fn from(StoredLayout { config, history }: StoredLayout) -> Self {
        Self(ClusterConfig { history, ..config })
    }
}

impl From<ClusterLayout> for StoredLayout {
    fn from(ClusterLayout(mut config): ClusterLayout) -> Self {
        Self { history: std::mem::take(&mut config.history), config }
    }
}

impl ClusterLayout {
    pub const fn id(&self) -> LayoutId {
        self.0.history.id
    }
}

impl ClusterConfig {
    /// Returns the revision in which the machine with this ID joined, which is 0 for a founding
    /// member. Returns `None` if the cluster has no such member.
    pub fn arrival_of(&self, member: NodeId) -> Option<u64> {
        let is_member = match member {
            NodeId::WITNESS => self.witness.is_some(),
            node => self.nodes.get(usize::from(node.0)).is_some_and(|name| !name.is_empty()),
        };
        is_member.then(|| self.history.arrivals.get(&member).map_or(0, |it| it.revision))
    }

    /// Returns whether the same machine is the member with this ID here and in `other`.
    pub fn shares_member(&self, other: &Self, member: NodeId) -> bool {
        self.arrival_of(member).is_some_and(|arrival| other.arrival_of(member) == Some(arrival))
    }

    /// Returns whether the witness is certainly the same machine as in `older`. A change of its
    /// address skips a revision if the machine at the new address may be a copy.
    pub fn keeps_witness_of(&self, older: &Self) -> bool {
        self.shares_member(older, NodeId::WITNESS)
            && (self.witness == older.witness || self.readdresses_witness_of(older))
    }

    /// Returns whether this layout only gives the very machine of `older`'s witness a new address.
    pub fn readdresses_witness_of(&self, older: &Self) -> bool {
        self.history.id.revision == older.history.id.revision + 1
            && self.shares_member(older, NodeId::WITNESS)
            && self.witness != older.witness
    }

    /// Returns whether this layout explicitly places a module on a node where `older` does not.
    pub fn places_more_than(&self, older: &Self) -> bool {
        self.history.placements.iter().any(|(module, nodes)| {
            older.history.placements.get(module).is_none_or(|before| !nodes.is_subset(before))
        })
    }

    /// Returns the cluster as a module sees it, which is without the nodes that it must not use.
    /// Without a name, returns the view of a module that has not been placed.
    pub fn seen_by(&self, module: Option<&str>) -> Cow<'_, Self> {
        if self.history.founding.is_none() {
            return Cow::Borrowed(self);
        }
        let placed = module.and_then(|name| self.history.placements.get(name));
        let is_seen = |node: &NodeId| {
            placed.map_or(!self.history.spares.contains(node), |nodes| nodes.contains(node))
        };
        let mut seen = Self { history: LayoutHistory::default(), ..self.clone() };
        self.node_ids().filter(|node| !is_seen(node)).for_each(|node| seen.vacate(node));
        Cow::Owned(seen)
    }

    /// Returns the signature of a module, which is a digest that must be equal on its nodes.
    ///
    /// A mirror's signature covers the machines that run it, their addresses and the witness, so
    /// nodes that disagree on any of them do not work together. A farm has no quorum that depends
    /// on them, so its signature stays the same, and the farm keeps running during a change.
    pub fn signature_of(&self, name: &str, module: &ModuleConfig) -> u64 {
        if module.service.mode != ServiceMode::Mirror {
            return signature(self.history.founding.as_deref().unwrap_or(self), module);
        }
        let digest = signature(&self.seen_by(Some(name)), module);
        let machines = module.members.iter().chain([&NodeId::WITNESS]);
        let arrivals = machines.filter_map(|member| self.history.arrivals.get(member));
        arrivals.fold(digest, |digest, arrival| {
            fnv1a(&[digest.to_be_bytes(), arrival.revision.to_be_bytes()].concat())
        })
    }

    /// Removes a node, and leaves the IDs of the other nodes unchanged.
    fn vacate(&mut self, node: NodeId) {
        if let Some(name) = self.nodes.get_mut(usize::from(node.0)) {
            name.clear();
        }
        while self.nodes.pop_if(|name| name.is_empty()).is_some() {}
        self.lans.iter_mut().for_each(|lan| lan.nodes.retain(|member| member.node != node));
    }

    /// Returns the text of a `cluster.xml` with these nodes, networks and witness.
    pub fn xml(&self) -> String {
        let escaped = |text: &str| quick_xml::escape::escape(text).into_owned();
        let mut xml = format!("<cluster>\n  <lans port=\"{}\">\n", self.port);
        for lan in &self.lans {
            let command = if lan.command { " command=\"on\"" } else { "" };
            let _ = writeln!(xml, "    <lan name=\"{}\"{command}>", escaped(&lan.name));
            for member in &lan.nodes {
                let (name, addr) = (escaped(self.name_of(member.node)), escaped(&member.addr));
                let local = member.local_addr.as_deref().map(escaped);
                let local = local.map_or_else(String::new, |local| format!(" laddr=\"{local}\""));
                let _ = writeln!(xml, "      <node name=\"{name}\" addr=\"{addr}\"{local}/>");
            }
            xml += "    </lan>\n";
        }
        xml += "  </lans>\n";
        if let Some(witness) = &self.witness {
            let (addr, port) = (escaped(&witness.addr), witness.port);
            let _ = writeln!(xml, "  <witness addr=\"{addr}\" port=\"{port}\"/>");
        }
        xml + "</cluster>\n"
    }
}

#[cfg(test)]
mod tests;
