//! The part of a mirror in a membership change. [`reconfiguration`](crate::reconfiguration)
//! explains why a mirror is *parted* or *held*.

use std::time::Duration;

use super::{
    Mirror, MirrorAction, MirrorMode, MirrorPeer, MirrorRecordPurpose, MirrorSettings,
    SecondaryProgress, edition::EditionWatch, retirement::WitnessRetirement,
};
use crate::{
    effect::{VolumeRequest, WitnessChange},
    machine::Out,
    module::{decide::Decision, record::RecordChange, runner::ModuleKind},
    mutant::{self, Mutant},
    quorum::{QuorumInput, WitnessTenure, policy::PolicyKind},
    status::{State, StateReason, WaitReason},
    time::Instant,
};

/// The time that the primary's data path gets to adopt a layout, before the secondary reconnects.
const RELINK_DELAY: Duration = Duration::from_millis(100);

/// The progress of the data path's move to a layout that this node has applied.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum Relinking {
    None,
    AwaitsPeer,
    Due(Instant),
}

/// What a mirror must not do during a membership change.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub struct MirrorRestraint {
    /// The mirror must not replicate.
    pub is_parted: bool,
    /// A mirror that replicates nothing must not become primary, unless an administrator forces it.
    pub is_held: bool,
    /// The peer may hold a lease of another witness.
    pub may_witness_differ: bool,
    pub witness_change: WitnessChange,
}

impl Mirror {
    pub(super) fn restrain(&mut self, restraint: MirrorRestraint, out: &mut Out<MirrorAction>) {
        let agrees_now = self.restraint.may_witness_differ && !restraint.may_witness_differ;
        if self.is_held() && !restraint.is_held || agrees_now {
            // The primary may still rely on a lease of the previous witness.
            out.push(MirrorAction::Quorum(QuorumInput::PeerMayHoldLease));
        }
        let [was_stable, is_stable] =
            [self.restraint, restraint].map(|it| it.witness_change == WitnessChange::None);
        if was_stable && !is_stable {
            self.retirement = WitnessRetirement::None;
            out.push(MirrorAction::Quorum(QuorumInput::Tenure(WitnessTenure::Leaving)));
            // Only the leaving witness may know this, and its successor may be an older copy of it.
            if matches!(self.mode, MirrorMode::Stopped | MirrorMode::Waiting(_))
                && self.is_merely_old()
                && !mutant::active(Mutant::LayoutTrustsOldRecord)
            {
                self.persist(vec![RecordChange::Outdated], MirrorRecordPurpose::Note, out);
            }
        }
        self.restraint = restraint;
    }

    pub(super) fn is_parted(&self) -> bool {
        self.restraint.is_parted
            && !self.is_retiring_witness()
            && !self.switches_in_sync()
            && !mutant::active(Mutant::LayoutAppliedInSync)
    }

    pub(super) fn is_held(&self) -> bool {
        // The peer uses another witness only after this node has parted or the witness has retired.
        let has_one_witness = self.restraint.witness_change.is_alone()
            && (!self.restraint.may_witness_differ || self.switches_in_sync());
        self.restraint.is_held
            && !has_one_witness
            && !self.settings.procedure_options.replicated
            && !mutant::active(Mutant::LayoutHoldsNothing)
    }

    /// Returns whether a change of voters is under way. Even a pair that stays in sync cannot be
    /// called protected then, because the new witness has not replied yet.
    pub(super) fn awaits_members(&self) -> bool {
        self.restraint.is_parted
            || self.restraint.is_held && !self.settings.procedure_options.replicated
    }

    /// Returns whether `prim` must be refused, because this node's witness could grant a lease
    /// while the peer runs the application with a lease of another witness.
    pub(super) fn may_peer_hold_other_lease(&self) -> bool {
        // The signature covers the witness. A parted peer may apply the new layout at any moment.
        let has_same_witness = !self.restraint.is_parted
            && self.summary().is_some_and(|it| it.signature == self.settings.signature);
        let has_only_copy = self.settings.procedure_options.replicated
            && self.up_to_date()
            && !self.lineage().peer_in_sync;
        self.restraint.may_witness_differ
            && self.settings.policy == PolicyKind::Lease
            && !has_same_witness
            && !has_only_copy
            && !mutant::active(Mutant::LayoutTrustsAnyWitness)
    }

    fn must_not_promote(&self) -> bool {
        self.is_held() && !self.search.requested.is_prim()
    }

    /// Replaces a decision that the restraint forbids.
    pub(super) fn restrained(&self, decision: Decision) -> Decision {
        match decision {
            Decision::Follow { .. } if self.is_parted() => {
                Decision::Wait(WaitReason::MembersChanging)
            }
            Decision::Promote(_) if self.must_not_promote() => {
                Decision::Wait(WaitReason::MembersChanging)
            }
            decision => decision,
        }
    }

    /// Ends whatever the restraint forbids. This function is called after every input.
    pub(super) fn obey_restraint(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        match self.mode {
            MirrorMode::Primary { .. } if self.is_parted() => {
                self.lose_secondary(
                    now,
                    StateReason::Told(WaitReason::MembersChanging.to_string()),
                    out,
                );
            }
            MirrorMode::Acquiring { from, .. } if self.must_not_promote() => {
                out.push(MirrorAction::Quorum(QuorumInput::Release));
                self.give_up(now, from, WaitReason::MembersChanging, out);
            }
            _ => {}
        }
    }

    /// Returns whether the mirror is stopped, has retired its witness, or is primary in a
    /// generation that it has durably begun without its peer. Only then may its voters change.
    pub fn has_parted(&self) -> bool {
        let is_standalone =
            matches!(self.mode, MirrorMode::Primary { .. } | MirrorMode::FailingBack { .. })
                && self.link() == Some(SecondaryProgress::Absent)
                && !self.runner.record_writer.durable().lineage.peer_in_sync
                && !self.record_changes()
                && !self.is_retiring_witness();
        let is_unchecked = mutant::active(Mutant::LayoutAppliedInSync)
            && matches!(self.mode, MirrorMode::Primary { .. });
        is_standalone || self.is_at_rest() || self.switches_in_sync() || is_unchecked
    }

    /// Applies the settings of a new layout. If its voters change, the mirror must have parted.
    pub fn switch_layout(
        &mut self,
        now: Instant,
        settings: MirrorSettings,
        is_new_peer: bool,
        out: &mut Out<MirrorAction>,
    ) {
        self.retirement = match self.switches_in_sync() {
            true => WitnessRetirement::Inherited(self.settings.signature),
            false => WitnessRetirement::None,
        };
        self.restraint.is_held &= self.retirement == WitnessRetirement::None;
        (self.restraint.witness_change, self.relinking) =
            (WitnessChange::None, Relinking::AwaitsPeer);
        if self.link().is_some_and(|it| it != SecondaryProgress::Absent) {
            self.relink(out);
        }
        if is_new_peer {
            (self.peer, self.edition) = (MirrorPeer::default(), EditionWatch::default());
            self.peer.is_new_until = Some(now + settings.timeout);
            // The dirty regions say nothing about the copy of another machine.
            self.full_resync |= self.serving();
        }
        (self.trouble, self.restraint.is_parted) = (None, false);
        self.settings = settings;
    }

    fn relink(&mut self, out: &mut Out<MirrorAction>) {
        if self.settings.procedure_options.replicated {
            self.volume(VolumeRequest::Relink, out);
        }
    }

    /// Completes the switch once both nodes use the layout. Heartbeats cause regular calls.
    pub(super) fn relink_if_due(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let agrees = self.summary().is_some_and(|it| it.signature == self.settings.signature);
        if self.summary().is_some_and(|it| it.state == State::Second) {
            self.peer.is_new_until = None;
        }
        match self.relinking {
            Relinking::AwaitsPeer if agrees => {
                self.relinking = Relinking::Due(now + RELINK_DELAY);
                let current = self.runner.record_writer.durable().lineage.current;
                if let (Some(SecondaryProgress::InSync), Some(it)) = (self.link(), current) {
                    out.push(MirrorAction::Quorum(QuorumInput::RecordBoth(it)));
                }
            }
            Relinking::Due(at) if now >= at => {
                self.relinking = Relinking::None;
                if self.mode.follows() {
                    self.relink(out);
                }
            }
            _ => {}
        }
    }
}
