//! Replies to the peer's claims.
//!
//! A *claim* is the peer's request to begin a new generation of the data without this node. Before
//! this node *consents*, it durably records that its own copy is outdated. The only exception is a
//! node with a broken state disk in a cluster without a witness. A node whose copy is current
//! first only *lends* the role of primary, which is no consent to the generation.

use std::time::Duration;

use super::{FollowingProgress, Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose};
use crate::{
    generation::{CopyState, Relation, compare},
    machine::Out,
    module::{
        decide::{RequestedRole, prevails},
        record::RecordChange,
        runner::ModuleKind,
    },
    mutant::{self, Mutant},
    quorum,
    quorum::policy::lease_length,
    status::{StateReason, StorageTarget, WaitReason},
    storage::StorageHealth,
    time::Instant,
    wire::message::{Claim, ClaimDecision, MirrorSummary},
};

impl Mirror {
    pub(super) fn claimed(&mut self, now: Instant, claim: &Claim, out: &mut Out<MirrorAction>) {
        let nonce = claim.nonce;
        // A claim may arrive so late that the peer has already abandoned it. Therefore accept a
        // claim only if the peer's heartbeats confirm it. Otherwise keep the claim until the next
        // heartbeat. The peer repeats a claim until it receives a reply or abandons the claim.
        let summary = self.peer.summary.as_ref();
        // Ignore the claim if the peer has already begun the claimed generation or a later one.
        // This node may even be replicating that generation by now.
        let reached = summary.and_then(|b| b.lineage.current).map_or(0, |current| current.number);
        if claim.generation.number <= reached {
            return;
        }
        let is_confirmed = summary.is_some_and(|b| b.wanting || b.serving);
        if !is_confirmed {
            self.peer.early = Some(claim.clone());
            return;
        }
        // The copies cannot be compared while the local record is advancing to another generation.
        // Wait until the peer repeats the claim.
        if claim.promote && !claim.forced && self.runner.record_writer.advances() {
            return;
        }
        let verdict = self.judge(claim);
        if verdict != ClaimDecision::Granted {
            out.push(MirrorAction::ClaimAnswer { nonce, verdict });
            return;
        }
        if let MirrorMode::Acquiring { from, .. } = self.mode {
            // Both nodes are trying to become primary, and the peer has priority (normally because
            // its id is lower).
            out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
            self.give_up(now, from, WaitReason::PeerNotReady, out);
        }
        if claim.promote {
            self.promised_until = now + self.settings.timeout;
        }
        if self.may_lend(claim) {
            self.search.lent = Some(claim.generation);
            return out.push(MirrorAction::ClaimAnswer { nonce, verdict: ClaimDecision::Lent });
        }
        self.outdated = true;
        if let MirrorMode::Secondary { data: FollowingProgress::Ready } = self.mode {
            let data = FollowingProgress::Detached;
            self.transition(
                now,
                MirrorMode::Secondary { data },
                StateReason::PrimaryContinuesAlone,
                out,
            );
        }
        let consistent = self.runner.record_writer.durable().lineage.copy.is_whole();
        let pending = self
            .runner
            .record_writer
            .pending()
            .any(|p| matches!(p, MirrorRecordPurpose::Consent { .. }));
        let is_recorded = !self.record_changes() && !consistent;
        // Without a witness, a node that cannot write its record consents anyway. Otherwise a
        // broken state disk would block the peer for longer than a dead node does. A dead node's
        // record does not show either that the peer has continued, so the risk is the same.
        let cannot_record = self.has_no_witness()
            && self.storage.health_of(StorageTarget::StateDisk) != StorageHealth::Healthy;
        if mutant::active(Mutant::ConsentBeforeDurable) || is_recorded || cannot_record {
            out.push(MirrorAction::ClaimAnswer { nonce, verdict });
        }
        if !is_recorded && !pending {
            self.persist(vec![RecordChange::Outdated], MirrorRecordPurpose::Consent { nonce }, out);
        }
    }

    /// Returns whether this copy may stay current although the peer becomes primary. This node then
    /// takes the application back if the peer dies before it has written alone. To know that, it
    /// must [rejoin](super::rejoining) or ask the witness.
    fn may_lend(&self, claim: &Claim) -> bool {
        let alike = self.summary().filter(|it| it.signature == self.settings.signature);
        let Some(peer) = alike.and_then(|it| it.fitness) else { return false };
        let replicated = self.settings.procedure_options.replicated;
        let is_useful = match self.yields() {
            true => self.reach.witness || replicated && !self.hands_back,
            // A switchover may need no new generation, so a late copy of its claim can get here.
            false if self.mode.follows() => self.search.lent == Some(claim.generation),
            // A node that has just booted has not heard the witness yet, so the peer's word counts.
            false => peer.reaches_witness && self.are_both_current(),
        };
        is_useful && claim.promote && !claim.forced && !mutant::active(Mutant::RoleNotLent)
    }

    pub(super) fn promise_ms(&self) -> u16 {
        u16::try_from(lease_length(self.settings.timeout).as_millis()).unwrap_or(u16::MAX)
    }

    /// Returns by how much the peer's promises are shorter than this node's lease.
    pub fn shortfall_of(&self, peer: &MirrorSummary) -> Duration {
        let own = self.promise_ms();
        let theirs = peer.fitness.map_or(own, |it| it.promise_ms);
        Duration::from_millis(own.saturating_sub(theirs).into())
    }

    /// Returns whether the peer's consent is too short, so that the witness must grant the lease.
    /// Without a copy that becomes outdated, a consent is only a promise.
    pub fn distrusts_consent(&self) -> bool {
        !self.settings.procedure_options.replicated
            && !self.has_no_witness()
            && self.summary().is_some_and(|it| !self.shortfall_of(it).is_zero())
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
        let local = &self.lineage();
        if summary.signature != self.settings.signature
            && self.heartbeat_summary(false).is_out_of_service()
            && mutant::active(Mutant::LayoutAwaitsBrokenNode)
        {
            return ClaimDecision::RefusedConfiguration;
        }
        let behind =
            local.copy == CopyState::Consistent && summary.lineage.copy != CopyState::Consistent;
        let gives_up_copy =
            self.holds_foreign_data() && self.search.requested == RequestedRole::Second;
        match compare(local, &summary.lineage) {
            Relation::Same if behind => ClaimDecision::RefusedLineage,
            Relation::Same | Relation::RemoteNewer => ClaimDecision::Granted,
            _ if !self.settings.procedure_options.replicated => ClaimDecision::Granted,
            // This node may have the only copy of some writes, although that copy is unavailable
            // now. Only an administrator may discard those writes.
            _ if self.misses_its_data() && !gives_up_copy => ClaimDecision::RefusedLineage,
            _ if prevails(&summary.lineage, local, self.settings.policy) => ClaimDecision::Granted,
            // The local copy is not consistent, but the peer's copy is.
            _ if local.copy != CopyState::Consistent
                && summary.lineage.copy == CopyState::Consistent =>
            {
                ClaimDecision::Granted
            }
            _ => ClaimDecision::RefusedLineage,
        }
    }

    /// Replies to the claim after the local copy has been durably recorded as outdated. Without a
    /// witness, the reply is also sent if that write failed.
    pub(super) fn consented(&mut self, nonce: u64, out: &mut Out<MirrorAction>) {
        // This node may have been promoted since the claim arrived.
        let verdict =
            if self.serving() { ClaimDecision::RefusedServing } else { ClaimDecision::Granted };
        out.push(MirrorAction::ClaimAnswer { nonce, verdict });
    }
}
