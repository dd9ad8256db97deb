//! Delays the start of a new generation when this node is promoted. Once the generation begins, the
//! peer's copy is outdated and the peer can no longer take over. The delay keeps a failover
//! possible in case this node fails while the application starts.
//!
//! During the delay, the application's barriers (such as `fsync`) are blocked. No new write is
//! acknowledged, so the peer's copy stays complete. The generation is recorded at the first barrier
//! or when the application has started, whichever comes first. Before that, new probes of the local
//! disks must succeed. A primary that loses its secondary runs the same probes before it begins a
//! generation.
//!
//! Source: docs/adr/0017-storage-health.md

use super::{Mirror, MirrorMode, SecondaryProgress, health::AwaitedProof};
use crate::{
    generation::{CopyState, Generation, Lineage, Relation, compare},
    module::{procedure::GenerationStart, record::RecordChange},
    mutant::{self, Mutant},
    time::Instant,
};

/// The state of a new generation that a promotion has deferred.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum DeferredGeneration {
    /// Nothing is waiting for the generation yet.
    Unneeded(Generation),
    /// The generation is being recorded.
    Needed,
}

impl Mirror {
    /// Decides whether the generation of a promotion begins immediately or is deferred. `before`
    /// holds the changes that must be recorded together with the generation.
    pub(super) fn plan_generation(
        &mut self,
        generation: Generation,
        before: &[RecordChange],
    ) -> GenerationStart {
        let is_peer_current = self.peer_has_equal_copy()
            || self.are_both_on_record()
            || self.may_silent_peer_return();
        let defers = self.settings.procedure_options.replicated
            && !generation.is_forced()
            && before.iter().all(|change| matches!(change, RecordChange::Epoch(_)))
            && self.runner.record_writer.durable().lineage.copy.is_whole()
            // A restarted daemon may not have heard its peer yet.
            && (is_peer_current || self.is_reopening())
            && !mutant::active(Mutant::GenerationBegunEarly);
        self.deferred = defers.then_some(DeferredGeneration::Unneeded(generation));
        if defers { GenerationStart::Deferred } else { GenerationStart::AtOnce }
    }

    /// Returns whether the peer is available and has all data of this node's generation. A copy
    /// that is recorded as outdated counts too. The peer records that state as soon as it consents
    /// to this promotion, before any data change.
    fn peer_has_equal_copy(&self) -> bool {
        let own = &self.runner.record_writer.durable().lineage;
        let is_equal = |theirs: &Lineage| {
            matches!(theirs.copy, CopyState::Consistent | CopyState::Outdated)
                && compare(own, theirs) == Relation::Same
        };
        self.peer_is_available() && self.summary().is_some_and(|summary| is_equal(&summary.lineage))
    }

    /// Returns whether both copies are current, and the witness could tell either node so. The peer
    /// may be stopped.
    pub(super) fn are_both_on_record(&self) -> bool {
        self.reach.witness && self.are_both_current()
    }

    /// Returns whether both copies are current, and no membership change is under way.
    pub(super) fn are_both_current(&self) -> bool {
        self.restraint == Default::default() && self.shared_generation().is_some()
    }

    /// Returns whether a lost peer could take over again if the application never comes up here.
    pub(super) fn may_silent_peer_return(&self) -> bool {
        !self.peer.alive
            && self.reach.witness
            && self.restraint == Default::default()
            && self.lineage().peer_in_sync
            && !mutant::active(Mutant::FailoverOutdatesAtOnce)
    }

    /// Returns whether the peer can still take over. That requires that no write has been
    /// acknowledged since the promotion.
    pub(super) fn peer_can_take_back(&self) -> bool {
        let untouched = match self.deferred {
            Some(DeferredGeneration::Unneeded(_)) => true,
            Some(DeferredGeneration::Needed) => self.proof.is_some(),
            None => false,
        };
        untouched && self.peer_has_equal_copy()
    }

    /// Returns whether the application's barriers are blocked until a new generation is recorded.
    pub(super) fn awaits_generation(&self) -> bool {
        match self.mode {
            MirrorMode::Promoting { link: None, .. } => {
                self.deferred == Some(DeferredGeneration::Needed)
            }
            _ => self.link() == Some(SecondaryProgress::PeerLost) && self.idle_until.is_none(),
        }
    }

    /// Starts to record the deferred generation, if there is one. Returns the secondary's state,
    /// which the caller stores in the next mode.
    pub(super) fn need_generation(&mut self, now: Instant) -> SecondaryProgress {
        if let Some(DeferredGeneration::Unneeded(generation)) = self.deferred {
            self.deferred = Some(DeferredGeneration::Needed);
            self.peer_lost_at = now;
            self.after_proof(AwaitedProof::Standalone(generation));
        }
        match self.deferred {
            Some(_) => SecondaryProgress::PeerLost,
            None => SecondaryProgress::Absent,
        }
    }
}
