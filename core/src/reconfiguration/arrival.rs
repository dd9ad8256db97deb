//! Decides how a mirror arrives on the node that a *pre-copy* has filled for a move.
//!
//! The old secondary uninstalls the mirror, so no node would have it if the primary died before the
//! new node had fetched it. That node therefore keeps the package as a *reserve*.

use crate::{
    config::{cluster::ClusterConfig, layout::LayoutId},
    effect::ModuleRecord,
    generation::CopyState,
    ids::NodeId,
    mutant::{self, Mutant},
};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReserveStanding {
    /// The move has not been applied yet.
    Early,
    /// The node must install the module with [`precopied_record`], from the reserve if need be.
    Due,
    /// Another change has come instead of the move.
    Void,
}

impl ReserveStanding {
    /// Judges the reserve of `module` that `node` has kept since the layout `base`.
    pub fn of(module: &str, base: LayoutId, node: NodeId, running: &ClusterConfig) -> Self {
        let history = &running.history;
        match history.placements.get(module) {
            Some(nodes) if nodes.contains(&node) => Self::Due,
            _ if history.id > base => Self::Void,
            _ => Self::Early,
        }
    }
}

/// Returns the record that must be durable before a replicated mirror is installed under `layout`.
///
/// The peer still echoes the edition of this node's predecessor, so a lower one would look like a
/// restored snapshot.
pub fn arrival_record(layout: LayoutId) -> ModuleRecord {
    let mut record = ModuleRecord::blank();
    if !mutant::active(Mutant::LayoutInheritsEdition) {
        record.editions.own = layout.revision << 32;
    }
    record
}

/// The same after a pre-copy. That leaves a mixture of older and newer files, which a plain `prim`
/// would otherwise accept as a first start.
pub fn precopied_record(layout: LayoutId) -> ModuleRecord {
    let mut record = arrival_record(layout);
    if !mutant::active(Mutant::LayoutTrustsPrecopy) {
        record.lineage.copy = CopyState::Inconsistent;
    }
    record
}
