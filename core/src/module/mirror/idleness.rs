//! Keeps a lost secondary current while the application is idle.
//!
//! A generation without the secondary makes its copy outdated. That is needless until something is
//! written, so the primary postpones the generation. A secondary that reboots at night can then
//! still take over if the primary dies meanwhile. Barriers are blocked until the generation is
//! recorded, as after any loss of the secondary.
//!
//! Source: docs/adr/0030-protection-without-staff.md

use std::time::Duration;

use super::{Mirror, MirrorMode, SecondaryProgress, health::AwaitedProof};
use crate::{
    generation::Origin,
    mutant::{self, Mutant},
    status::{Phase, State},
    time::Instant,
    wire::message::MirrorSummary,
};

/// The longest postponement. It covers a reboot. A secondary that stays away for longer is recorded
/// as outdated while the witness is there to do so.
const IDLE_LIMIT: Duration = Duration::from_mins(10);
/// A stopped peer whose daemon still runs after this time is not rebooting. An administrator may be
/// changing its files, and expects a resync to undo that.
const EXIT_LIMIT: Duration = Duration::from_secs(10);

impl Mirror {
    /// Returns whether the generation may wait, now that the secondary is being lost. Only a
    /// witness can tell a returning secondary that its copy is still current.
    pub(super) fn may_stay_idle(&self) -> bool {
        let wants_resync =
            |it: &MirrorSummary| (it.state, it.phase) == (State::Second, Phase::Transient);
        self.mode == MirrorMode::Primary { link: SecondaryProgress::InSync }
            && self.settings.procedure_options.replicated
            && self.reach.witness
            && !self.summary().is_some_and(wants_resync)
            && !mutant::active(Mutant::IdlePrimaryOutdates)
    }

    pub(super) fn stay_idle(&mut self, now: Instant) {
        self.idle_until = Some(now + IDLE_LIMIT);
    }

    /// Starts to record the postponed generation, if there is one.
    pub(super) fn end_idleness(&mut self, now: Instant) {
        if self.idle_until.take().is_some() {
            self.peer_lost_at = now;
            let generation = self.new_generation(Origin::Standalone);
            self.after_proof(AwaitedProof::Standalone(generation));
        }
    }

    /// This function is called after every input and every timeout.
    pub(super) fn end_idleness_if_due(&mut self, now: Instant) {
        let may_last = matches!(self.mode, MirrorMode::Primary { .. })
            && self.reach.witness
            && !self.restraint.is_parted;
        if self.idle_until.is_some_and(|until| now >= until || !may_last) {
            self.end_idleness(now);
        }
    }

    /// A resync needs the generation. Call this function only for a heartbeat that has just
    /// arrived, because an earlier one may predate the loss.
    pub(super) fn end_idleness_if_peer_is_back(&mut self, now: Instant) {
        let shown = self.summary().map(|it| (it.state, it.phase));
        let stays_stopped =
            matches!(shown, Some((State::Stop, _))) && now >= self.peer_lost_at + EXIT_LIMIT;
        if stays_stopped
            || matches!(shown, Some((State::Second, _) | (State::Wait, Phase::NotReady)))
        {
            self.end_idleness(now);
        }
    }
}
