//! Carries state over from an earlier quorum, when a module is removed from this node and installed
//! again during the same run of the daemon, or when a membership change replaces the voters.

use super::{Quorum, QuorumAction, QuorumRefusal, QuorumStage, policy::PolicyKind};
use crate::{
    ids::NodeId,
    machine::Out,
    mutant::{self, Mutant},
    time::{Instant, lengthened_by_drift},
    wire::message::{WitnessAnswer, WitnessReply},
};

/// What the witness's replies are worth. `module/mirror/retirement.rs` explains the terms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum WitnessTenure {
    Serving,
    /// A committed change removes the witness, so it may have been retired.
    Leaving,
    Retired,
    /// The witness succeeds a retired one. While it has no record, both copies are current.
    Inheriting,
}

/// The witness under a new layout, if there is one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextWitness {
    Unchanged,
    /// A new witness of a mirror that has parted, so that the peer cannot become primary.
    Uninformed,
    /// A new witness of a mirror that has retired the previous one.
    Heir,
}

impl Quorum {
    /// Continues with other voters. A node that holds the permission keeps it.
    pub fn switch_layout(
        &mut self,
        now: Instant,
        kind: PolicyKind,
        peer: NodeId,
        witness: NextWitness,
        out: &mut Out<QuorumAction>,
    ) {
        // The mirror has begun its attempt because the previous policy would judge its copy.
        if kind != self.config.kind && matches!(self.stage, QuorumStage::Acquiring(_)) {
            self.refuse(now, QuorumRefusal::NoAnswer, out);
        }
        if witness != NextWitness::Unchanged {
            self.lease.change_witness(now);
        }
        match witness {
            NextWitness::Uninformed if self.held() && self.tenure != WitnessTenure::Retired => {
                self.lease.presume_grant(now);
            }
            // Until the peer has applied the layout, it may take over without telling the witness.
            NextWitness::Heir if !self.asks_witness() => {
                self.lease.withhold_shared_record();
                // This node has needed no lease so far, and a peer that has just died backs none.
                if self.held() {
                    self.lease.presume_grant(now);
                }
            }
            _ => {}
        }
        let inherits = witness == NextWitness::Heir;
        self.tenure = if inherits { WitnessTenure::Inheriting } else { WitnessTenure::Serving };
        (self.config.kind, self.config.peer, self.consented) = (kind, peer, None);
        self.was_last_man = false;
        self.pursue(now, out);
    }

    pub(super) fn set_tenure(&mut self, now: Instant, tenure: WitnessTenure) {
        if tenure == WitnessTenure::Retired {
            // The peer may still have a lease from before the retirement.
            self.bound_until = self.bound_until.max(now + lengthened_by_drift(self.config.lease));
        }
        self.tenure = tenure;
    }

    /// Handles what a reply says about a change of witness. Returns whether the reply also has its
    /// usual meaning.
    pub(super) fn counts(
        &mut self,
        now: Instant,
        reply: &WitnessReply,
        out: &mut Out<QuorumAction>,
    ) -> bool {
        use WitnessAnswer::{Committed, Granted, RefusedNotInSync};
        let named = match &reply.verdict {
            Granted { in_sync, .. } | RefusedNotInSync { in_sync } => in_sync.clone(),
            Committed { .. } => self.lease.named_in(reply.nonce),
            _ => return self.tenure != WitnessTenure::Retired,
        };
        let is_granted = matches!(reply.verdict, Granted { .. });
        match (self.tenure, &mut self.stage) {
            (WitnessTenure::Retired, _) => {}
            (WitnessTenure::Leaving, _)
                if named.contains(&NodeId::WITNESS)
                    && !(is_granted && mutant::active(Mutant::LayoutKeepsRetiredWitness)) =>
            {
                self.set_tenure(now, WitnessTenure::Retired);
                out.push(QuorumAction::Retired);
            }
            (WitnessTenure::Inheriting, QuorumStage::Acquiring(attempt)) if named.is_empty() => {
                attempt.inherits = true;
                return is_granted;
            }
            // The request was forced for an empty witness, but the peer's record came first.
            (_, QuorumStage::Acquiring(attempt)) if attempt.inherits => {
                self.refuse(now, QuorumRefusal::NotInSync, out);
            }
            (WitnessTenure::Inheriting, _) if !named.is_empty() => {
                self.tenure = WitnessTenure::Serving;
                out.push(QuorumAction::Succeeded);
                return true;
            }
            _ => return true,
        }
        false
    }

    /// Continues from an earlier quorum of the same run. That quorum used at most `last` request
    /// numbers, and promised not to ask the witness before `bound_until`.
    #[must_use]
    pub fn after(mut self, last: u64, bound_until: Instant) -> Self {
        self.nonce += last;
        self.bound_until = self.bound_until.max(bound_until);
        self
    }

    /// Returns the earliest time at which this node may ask the witness for the lease.
    pub fn bound_until(&self) -> Instant {
        self.bound_until
    }
}
