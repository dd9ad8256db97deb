//! Defers the generation of a promotion, so that a peer with equal data can still take over if the
//! application's start breaks this node's disk.
//!
//! The data path opens with its barriers held. The generation is put on record at the first
//! barrier, or when the start ends, in the same way as after the loss of a secondary: only after
//! new probes have succeeded. Until then the peer holds every acknowledged write.
//!
//! Source: docs/adr/0017-storage-health.md

use super::{Mirror, MirrorMode, SecondaryProgress, health::AwaitedProof};
use crate::{
    generation::{CopyState, Generation, Lineage, Origin, Relation, compare},
    module::{procedure::GenerationStart, record::RecordChange},
    mutant::{self, Mutant},
    time::Instant,
};

/// The generation of a promotion that is not on record yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum DeferredGeneration {
    /// Nothing waits for it.
    Unneeded(Generation),
    /// It is being put on record.
    Needed,
}

impl Mirror {
    /// Decides when the generation of a promotion begins. `before` must be recorded with it.
    pub(super) fn plan_generation(
        &mut self,
        generation: Generation,
        before: &[RecordChange],
    ) -> GenerationStart {
        let defers = self.settings.procedure_options.replicated
            && generation.origin != Origin::Forced
            && before.iter().all(|change| matches!(change, RecordChange::Epoch(_)))
            && self.runner.record_writer.durable().lineage.copy.is_whole()
            && self.peer_has_equal_copy()
            && !mutant::active(Mutant::GenerationBegunEarly);
        self.deferred = defers.then_some(DeferredGeneration::Unneeded(generation));
        if defers { GenerationStart::Deferred } else { GenerationStart::AtOnce }
    }

    /// Whether the peer is available and has the whole of this node's generation. Its copy may be
    /// outdated, because it has consented to this promotion.
    fn peer_has_equal_copy(&self) -> bool {
        let own = &self.runner.record_writer.durable().lineage;
        let is_equal = |theirs: &Lineage| {
            matches!(theirs.copy, CopyState::Consistent | CopyState::Outdated)
                && compare(own, theirs) == Relation::Same
        };
        self.peer_is_available() && self.summary().is_some_and(|summary| is_equal(&summary.lineage))
    }

    /// Whether the peer can take over because nothing has been acknowledged since the promotion.
    pub(super) fn peer_can_take_back(&self) -> bool {
        let untouched = match self.deferred {
            Some(DeferredGeneration::Unneeded(_)) => true,
            Some(DeferredGeneration::Needed) => self.proof.is_some(),
            None => false,
        };
        untouched && self.peer_has_equal_copy()
    }

    /// Whether barriers of the application wait for a new generation.
    pub(super) fn awaits_generation(&self) -> bool {
        match self.mode {
            MirrorMode::Promoting { .. } => self.deferred == Some(DeferredGeneration::Needed),
            _ => self.link() == Some(SecondaryProgress::PeerLost),
        }
    }

    /// Begins a deferred generation. Returns how far the secondary is for the mode that follows the
    /// promotion.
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
