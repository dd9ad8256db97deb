//! Keeps the pair protected throughout a switchover.
//!
//! After an orderly handover the copies are equal, so the nodes swap their roles within the current
//! generation. The former primary *rejoins*: it becomes secondary without being recorded as
//! outdated or inconsistent, and its data path accepts no resync. The new primary starts the
//! application once the pair is in sync.
//!
//! If the copies may differ, or the former primary is late, the application starts without it. The
//! [deferred generation](super::deferral) then leads to an ordinary resync.
//!
//! Source: docs/adr/0030-protection-without-staff.md

use std::time::Duration;

use super::{
    FollowingProgress, Mirror, MirrorAction, MirrorMode, SecondaryProgress,
    deferral::DeferredGeneration,
};
use crate::{
    effect::{Outcome, VolumeRequest},
    generation::{CopyState, Generation},
    machine::Out,
    module::{
        procedure::{self, GenerationStart, NextGeneration},
        runner::ModuleKind,
        sequence::{Awaited, RunningProcedure},
    },
    mutant::{self, Mutant},
    status::{Phase, State, StateReason},
    time::Instant,
};

/// The longest time by which the former primary delays the application's start.
const REJOIN_LIMIT: Duration = Duration::from_secs(5);

impl Mirror {
    /// Returns the generation in which both copies are current, if no full resync is due.
    pub(super) fn shared_generation(&self) -> Option<Generation> {
        let (own, peer) = (self.lineage(), self.summary().filter(|it| it.fitness.is_some())?);
        let are_current = [&own, &peer.lineage].into_iter().all(|it| {
            it.copy == CopyState::Consistent && it.peer_in_sync && it.current == own.current
        });
        let is_ruled_out = self.full_resync
            || peer.full_resync
            || self.must_compare_all()
            || self.outdated
            || self.is_parted()
            || mutant::active(Mutant::NeverRejoins);
        own.current
            .filter(|_| self.settings.procedure_options.replicated && are_current && !is_ruled_out)
    }

    /// Returns the generation in which this waiting node can rejoin now.
    pub(super) fn generation_to_rejoin(&self) -> Option<Generation> {
        // The peer must first have flushed its copy and recorded its role. Otherwise a power cut
        // could leave both copies on record as not flushed.
        let is_promoting = self
            .summary()
            .filter(|it| it.was_primary || !self.settings.procedure_options.on_receipt)
            .is_some_and(|it| (it.state, it.phase) == (State::Alone, Phase::Transient));
        self.shared_generation()
            .filter(|_| is_promoting && self.yields() && self.search.lent.is_some())
    }

    pub(super) fn rejoin(
        &mut self,
        now: Instant,
        generation: Generation,
        out: &mut Out<MirrorAction>,
    ) {
        (self.settled, self.edition.compares_all) = (false, false);
        let steps =
            procedure::rejoin(self.settings.procedure_options, self.settings.peer, generation);
        self.become_secondary(now, steps, out);
    }

    /// Handles the end of the procedure that [`rejoin`](Self::rejoin) has begun.
    pub(super) fn rejoining(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        (self.search.yield_until, self.following.again_at) = (Instant::ZERO, None);
        let mode = MirrorMode::Secondary { data: FollowingProgress::Rejoining };
        self.transition(now, mode, StateReason::OtherIsPrimary, out);
        self.recheck_primary(now, out);
    }

    /// Returns the generation in which the peer can be expected to rejoin.
    fn expected_generation(&self) -> Option<Generation> {
        let is_coming = self.peer_is_available()
            && !self.peer.flow_is_down
            && self.summary().is_some_and(|it| it.yielding || it.state == State::Second);
        self.shared_generation().filter(|_| is_coming)
    }

    /// Continues the current generation instead of a deferred one, if this is a switchover.
    pub(super) fn continued(&self, next: NextGeneration) -> NextGeneration {
        match self.expected_generation().filter(|_| next.begins == GenerationStart::Deferred) {
            Some(generation) => NextGeneration { generation, begins: GenerationStart::Continued },
            None => next,
        }
    }

    fn is_generation_unneeded(&self) -> bool {
        matches!(self.deferred, Some(DeferredGeneration::Unneeded(_)))
    }

    pub(super) fn await_secondary(
        &mut self,
        now: Instant,
        out: &mut Out<MirrorAction>,
    ) -> Option<Awaited> {
        self.is_generation_unneeded().then(|| {
            let admit = VolumeRequest::Admit { peer: self.settings.peer, full: false };
            self.admission.op = Some(self.volume(admit, out));
            Awaited::Secondary(now + REJOIN_LIMIT)
        })
    }

    /// Drops the deferred generation, because barriers now wait for the peer.
    pub(super) fn peer_rejoined(&mut self, generation: Generation) {
        if self.is_generation_unneeded()
            && self.runner.record_writer.durable().lineage.current == Some(generation)
            && let MirrorMode::Promoting { link, .. } = &mut self.mode
        {
            (self.deferred, *link) = (None, Some(SecondaryProgress::Admitted));
        }
    }

    pub(super) fn awaits_secondary_until(&self) -> Option<Instant> {
        match self.runner.sequence.as_ref().and_then(RunningProcedure::awaited)? {
            Awaited::Secondary(until) => Some(until),
            _ => None,
        }
    }

    pub(super) fn stop_awaiting_secondary(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if let Some(until) = self.awaits_secondary_until() {
            self.awaited(now, Awaited::Secondary(until), Outcome::Done, out);
        }
    }

    /// This function is called after every input and every timeout.
    pub(super) fn start_application_if_due(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let Some(until) = self.awaits_secondary_until() else { return };
        let is_pending =
            self.is_generation_unneeded() || self.link() == Some(SecondaryProgress::CaughtUp);
        if now >= until || !is_pending || self.expected_generation().is_none() {
            self.stop_awaiting_secondary(now, out);
        }
    }
}
