//! The commands that a node receives during a membership change.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{
    config::{cluster::ClusterConfig, module::ModuleConfig},
    ids::{ModuleId, NodeId},
};

/// What the mirrors of a node must not do during a membership change.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct NodeRestraint {
    /// The mirrors that must not replicate.
    pub parted: BTreeSet<ModuleId>,
    /// Whether the mirrors that replicate nothing must not become primary.
    pub is_held: bool,
    /// The mirrors that are not held, because the change does not affect them.
    pub unaffected: BTreeSet<ModuleId>,
    /// Whether another node may use another witness than this node. A lease then does not prove
    /// that the peer has stopped.
    pub may_witness_differ: bool,
    pub witness_change: WitnessChange,
}

/// Whether the layout that a node is about to apply adds, replaces or removes the witness.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum WitnessChange {
    #[default]
    None,
    /// Nothing else changes, so a mirror may retire its witness instead of parting.
    Alone,
    /// Like `Alone`, but no witness follows.
    Removal,
    /// The change overlaps with another one.
    Combined,
}

impl WitnessChange {
    pub const fn is_alone(self) -> bool {
        matches!(self, Self::Alone | Self::Removal)
    }
}

/// A module as configured on this node.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ModuleSetup {
    pub name: String,
    /// The digest of the configuration. Nodes whose digests differ do not work together.
    pub signature: u64,
    pub config: ModuleConfig,
}

/// The settings of a node under a new layout.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutSwitch {
    pub cluster: ClusterConfig,
    pub modules: BTreeMap<ModuleId, ModuleSetup>,
    /// The members, including the witness, that are new machines.
    pub arrived: BTreeSet<NodeId>,
}

impl LayoutSwitch {
    pub fn new(
        old: &ClusterConfig,
        new: &ClusterConfig,
        modules: BTreeMap<ModuleId, ModuleSetup>,
    ) -> Self {
        let nodes = new.node_ids().filter(|node| !new.shares_member(old, *node));
        let is_other_witness = new.witness.is_some() && !new.keeps_witness_of(old);
        let arrived = nodes.chain(is_other_witness.then_some(NodeId::WITNESS)).collect();
        Self { cluster: new.clone(), modules, arrived }
    }
}
