//! Consent: what this node answers a peer that wants to begin a generation without it.

use super::{FollowingProgress, Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose};
use crate::{
    generation::{CopyState, Relation, compare},
    machine::Out,
    module::{record::RecordChange, runner::ModuleKind},
    mutant::{self, Mutant},
    quorum::{self, policy::PolicyKind},
    status::{StateReason, StorageTarget, WaitReason},
    storage::StorageHealth,
    time::Instant,
    wire::message::{Claim, ClaimDecision},
};

impl Mirror {
    pub(super) fn claimed(&mut self, now: Instant, claim: &Claim, out: &mut Out<MirrorAction>) {
        let nonce = claim.nonce;
        // The peer may have given up a claim that the network delayed: believe it only if the
        // peer's heartbeats agree, and otherwise keep it for the next heartbeat. The peer repeats a
        // claim until it is answered or given up.
        let summary = self.peer.summary.as_ref();
        // A claim whose generation was begun, or passed over, needs no answer any more: this copy
        // may follow that very generation by now.
        let reached = summary.and_then(|b| b.lineage.current).map_or(0, |current| current.number);
        if claim.generation.number <= reached {
            return;
        }
        let stands = summary.is_some_and(|b| b.wanting || b.serving);
        if !stands {
            self.peer.early = Some(claim.clone());
            return;
        }
        // While this copy moves on to another generation it cannot be compared: wait for the
        // repetition.
        if claim.promote && !claim.forced && self.runner.record_writer.advances() {
            return;
        }
        let verdict = self.judge(claim);
        if verdict != ClaimDecision::Granted {
            out.push(MirrorAction::ClaimAnswer { nonce, verdict });
            return;
        }
        if let MirrorMode::Acquiring { from, .. } = self.mode {
            // Both nodes ask at once: the one with the lower id goes first.
            out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
            self.give_up(now, from, WaitReason::PeerNotReady, out);
        }
        if claim.promote {
            self.promised_until = now + self.settings.timeout;
        }
        self.outdated = true;
        if let MirrorMode::Secondary { data: FollowingProgress::Ready } = self.mode {
            let data = FollowingProgress::Detached;
            self.transition(
                now,
                MirrorMode::Secondary { data },
                StateReason::PrimaryGoesOnAlone,
                out,
            );
        }
        let consistent = self.runner.record_writer.durable().lineage.copy.is_whole();
        let pending = self
            .runner
            .record_writer
            .pending()
            .any(|p| matches!(p, MirrorRecordPurpose::Consent { .. }));
        let settled = !self.record_changes() && !consistent;
        // Without a witness the peer goes on beside a silent node, whose record is not changed
        // either. A node that cannot write its record must not hold the peer for longer.
        let unable = self.settings.policy != PolicyKind::Lease
            && self.storage.health_of(StorageTarget::StateDisk) != StorageHealth::Healthy;
        if mutant::active(Mutant::ConsentBeforeDurable) || settled || unable {
            out.push(MirrorAction::ClaimAnswer { nonce, verdict });
        }
        if !settled && !pending {
            self.persist(vec![RecordChange::Outdated], MirrorRecordPurpose::Consent { nonce }, out);
        }
    }

    fn judge(&self, claim: &Claim) -> ClaimDecision {
        if self.serving() {
            return ClaimDecision::RefusedServing;
        }
        if !claim.promote {
            return ClaimDecision::Granted;
        }
        if matches!(self.mode, MirrorMode::Acquiring { .. })
            && self.proof.is_none()
            && self.settings.node < self.settings.peer
        {
            return ClaimDecision::RefusedServing;
        }
        if claim.forced {
            return ClaimDecision::Granted;
        }
        let Some(summary) = self.peer.summary.as_ref() else {
            return ClaimDecision::RefusedLineage;
        };
        if summary.signature != self.settings.signature {
            return ClaimDecision::RefusedConfiguration;
        }
        let local = &self.lineage();
        let behind =
            local.copy == CopyState::Consistent && summary.lineage.copy != CopyState::Consistent;
        match compare(local, &summary.lineage) {
            Relation::Same if behind => ClaimDecision::RefusedLineage,
            Relation::Same | Relation::RemoteNewer => ClaimDecision::Granted,
            _ if !self.settings.procedure_options.replicated => ClaimDecision::Granted,
            // Writes that only this node holds cannot be read now: only an administrator may give
            // them up.
            _ if self.misses_its_data() => ClaimDecision::RefusedLineage,
            // This copy is not consistent, and the peer's is.
            _ if local.copy != CopyState::Consistent
                && summary.lineage.copy == CopyState::Consistent =>
            {
                ClaimDecision::Granted
            }
            _ => ClaimDecision::RefusedLineage,
        }
    }

    /// Answers the claim, now that it is durable that this copy is outdated. Without a witness it
    /// is answered too if that could not be written.
    pub(super) fn consented(&mut self, nonce: u64, out: &mut Out<MirrorAction>) {
        // This node may have been promoted since the claim arrived.
        let verdict =
            if self.serving() { ClaimDecision::RefusedServing } else { ClaimDecision::Granted };
        out.push(MirrorAction::ClaimAnswer { nonce, verdict });
    }
}
