//! The witness's part in membership changes. It has no modules, and so applies a layout at once.
//!
//! A change of its address needs more care, because a copy of its machine has the same keys, and
//! two machines must never grant leases.

use std::{collections::BTreeMap, time::Duration};

use super::missing_address;
use crate::{
    config::{
        cluster::ClusterConfig,
        layout::{ClusterLayout, LayoutId},
    },
    ids::NodeId,
    mutant::{self, Mutant},
    time::Instant,
    wire::reconfiguration::{LayoutStage, ReconfigurationMessage},
};

/// A witness knows that it is the one in use for this long after a request for a lease. Nodes send
/// one at least every 10 s, and only to the address in use.
const SERVICE_MEMORY: Duration = Duration::from_secs(15);

/// Returns the ID of the second vote, with which a witness confirms that it is no copy, and a node
/// that it has waited for the old secondary of a move. Older releases neither send nor count it.
/// The function is its own inverse.
pub(super) const fn confirmation(id: LayoutId) -> LayoutId {
    LayoutId { nonce: !id.nonce, ..id }
}

/// What one run of the witness knows about the changes of one cluster.
#[derive(Debug, Clone, Default)]
pub struct ChangeWitness {
    asked_at: Option<Instant>,
    /// The layout that each node has last reported.
    reported: BTreeMap<NodeId, LayoutId>,
}

impl ChangeWitness {
    pub const fn note_lease_request(&mut self, now: Instant) {
        self.asked_at = Some(now);
    }

    /// Returns the replies to a node's message, and a layout that the witness must store and then
    /// use. `current` is the witness's layout. `has_address` returns `None` for a host name.
    pub fn reply(
        &mut self,
        now: Instant,
        current: &ClusterConfig,
        from: NodeId,
        message: ReconfigurationMessage,
        has_address: impl Fn(&str) -> Option<bool>,
    ) -> (Vec<ReconfigurationMessage>, Option<ClusterLayout>) {
        match message {
            ReconfigurationMessage::Propose { layout, .. } => {
                (self.votes(now, current, &layout, has_address), None)
            }
            ReconfigurationMessage::Vote { .. } => (Vec::new(), None),
            ReconfigurationMessage::Report { id, layout, .. } => {
                self.reported.insert(from, id);
                let (id, stage) = (current.history.id, LayoutStage::Applied);
                let reply =
                    ReconfigurationMessage::Report { id, stage, layout: None, wants_reply: false };
                (vec![reply], layout.map(|it| *it).filter(|it| self.may_apply(current, it)))
            }
        }
    }

    fn votes(
        &self,
        now: Instant,
        current: &ClusterConfig,
        layout: &ClusterLayout,
        has_address: impl Fn(&str) -> Option<bool>,
    ) -> Vec<ReconfigurationMessage> {
        let [old, new] = [current, &layout.0].map(|it| Some(&it.witness.as_ref()?.addr));
        let [has_old, has_new] = [old, new].map(|it| has_address(it?));
        // Object only if the witness has its old address, because a witness behind NAT has neither
        // the old nor the new address on an interface.
        let is_lost = (has_old, has_new) == (Some(true), Some(false))
            && layout.0.shares_member(current, NodeId::WITNESS);
        let objection = new.filter(|_| is_lost).map(missing_address);
        let is_same_machine = self.asked_at.is_some_and(|at| now < at + SERVICE_MEMORY)
            && has_new == Some(true)
            || mutant::active(Mutant::LayoutTrustsCopiedWitness);
        let second = (is_same_machine && old != new).then(|| confirmation(layout.id()));
        let vote = |id| ReconfigurationMessage::Vote { id, objection: objection.clone() };
        [layout.id()].into_iter().chain(second).map(vote).collect()
    }

    /// An address that the witness has not confirmed may lead each node to another copy of it. Such
    /// a layout is therefore applied only after every node has sent it to this machine.
    fn may_apply(&self, current: &ClusterConfig, layout: &ClusterLayout) -> bool {
        let mut nodes = layout.0.node_ids().filter(|it| layout.0.shares_member(current, *it));
        layout.id() > current.history.id
            && layout.0.shares_member(current, NodeId::WITNESS)
            && (layout.0.keeps_witness_of(current)
                || nodes.all(|it| self.reported.get(&it) == Some(&layout.id())))
    }
}
