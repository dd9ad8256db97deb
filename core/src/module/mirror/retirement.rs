//! Keeps a mirror in sync while its witness is added, replaced or removed.
//!
//! The primary *retires* the witness with a last record, which says that both copies are current.
//! A node learns of that from the witness or from a heartbeat. It never uses that witness again,
//! and so may apply the new layout whatever its peer does. Until the new witness has a record, the
//! node *inherits* the last one. If the retirement is not possible, the mirror
//! [parts](super::parting).
//!
//! Source: docs/adr/0023-membership-changes.md

use std::time::Duration;

use super::{Mirror, MirrorAction, MirrorMode, SecondaryProgress};
use crate::{
    effect::WitnessChange,
    machine::Out,
    mutant::{self, Mutant},
    quorum::{QuorumInput, WitnessTenure, policy::PolicyKind},
    time::Instant,
};

/// A witness that has not confirmed its retirement within this time counts as silent.
const RETIREMENT_LIMIT: Duration = Duration::from_secs(2);

/// Each number is the module's signature before the change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum WitnessRetirement {
    None,
    Requested {
        until: Instant,
    },
    Unconfirmed,
    Done(u64),
    /// This node has applied the layout.
    Inherited(u64),
    /// The new witness has a record, but the peer may not have applied the layout yet.
    Succeeded(u64),
}

impl WitnessRetirement {
    pub(super) const fn signature(self) -> Option<u64> {
        match self {
            Self::Done(it) | Self::Inherited(it) | Self::Succeeded(it) => Some(it),
            Self::None | Self::Requested { .. } | Self::Unconfirmed => None,
        }
    }
}

impl Mirror {
    pub fn switches_in_sync(&self) -> bool {
        matches!(self.retirement, WitnessRetirement::Done(_))
            && self.restraint.witness_change.is_alone()
    }

    /// Returns whether the mirror uses no witness, or has retired its last one.
    pub(super) fn has_no_witness(&self) -> bool {
        self.settings.policy != PolicyKind::Lease
            || self.switches_in_sync() && self.restraint.witness_change == WitnessChange::Removal
    }

    pub(super) fn is_retiring_witness(&self) -> bool {
        matches!(self.retirement, WitnessRetirement::Requested { .. })
    }

    fn may_retire_witness(&self) -> bool {
        let is_equal = match self.mode {
            MirrorMode::Primary { link: SecondaryProgress::InSync } => true,
            MirrorMode::Primary { link: SecondaryProgress::Absent } => {
                !self.settings.procedure_options.replicated && self.reach.witness
            }
            _ => false,
        };
        // An older release would take the last record for an ordinary one.
        let peer = self.peer.summary.as_ref().filter(|it| it.fitness.is_some());
        is_equal
            && self.restraint.is_parted
            && self.restraint.witness_change.is_alone()
            && peer.is_some_and(|it| it.signature == self.settings.signature)
            && !mutant::active(Mutant::LayoutRetiresNoWitness)
    }

    /// This function is called after every input, and a change in progress causes regular inputs.
    pub(super) fn retire_witness(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        match (self.retirement, self.runner.record_writer.durable().lineage.current) {
            (WitnessRetirement::Requested { until }, _) if now >= until => {
                self.retirement = WitnessRetirement::Unconfirmed;
            }
            (WitnessRetirement::None, Some(generation)) if self.may_retire_witness() => {
                if self.settings.policy != PolicyKind::Lease {
                    self.witness_retired();
                } else if self.reach.witness {
                    let until = now + RETIREMENT_LIMIT;
                    self.retirement = WitnessRetirement::Requested { until };
                    out.push(MirrorAction::Quorum(QuorumInput::Retire(generation)));
                }
            }
            _ => {}
        }
    }

    pub(super) fn witness_retired(&mut self) {
        self.retirement = WitnessRetirement::Done(self.settings.signature);
    }

    pub(super) fn witness_succeeded(&mut self) {
        if let WitnessRetirement::Inherited(signature) = self.retirement {
            self.retirement = WitnessRetirement::Succeeded(signature);
        }
    }

    pub(super) fn retirement_heard(&mut self, out: &mut Out<MirrorAction>) {
        let Some(peer) = self.summary() else { return };
        let has_same_layout = peer.signature == self.settings.signature;
        let is_over = peer.serving && peer.retired_under.is_none()
            || self.settings.policy != PolicyKind::Lease;
        let (retirement, tenure) = match self.retirement {
            WitnessRetirement::Done(_) => return,
            WitnessRetirement::Inherited(_) if !is_over => return,
            WitnessRetirement::Inherited(_) | WitnessRetirement::Succeeded(_)
                if has_same_layout =>
            {
                (WitnessRetirement::None, WitnessTenure::Serving)
            }
            _ if peer.retired_under == Some(self.settings.signature) => {
                (WitnessRetirement::Done(self.settings.signature), WitnessTenure::Retired)
            }
            _ => return,
        };
        self.retirement = retirement;
        out.push(MirrorAction::Quorum(QuorumInput::Tenure(tenure)));
    }
}
