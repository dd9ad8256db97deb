//! Reacts to the peer's heartbeats, and to their absence.

use super::{Mirror, MirrorAction, MirrorMode};
use crate::{
    event::{Actor, EventKind},
    generation::CopyState,
    machine::Out,
    module::runner::ModuleKind,
    quorum::QuorumInput,
    status::{State, StateReason, WaitReason},
    time::Instant,
    wire::message::MirrorSummary,
};

impl Mirror {
    pub(super) fn peer_alive(&mut self, now: Instant, alive: bool, out: &mut Out<MirrorAction>) {
        self.peer.alive = alive;
        if alive {
            self.peer.alive_since = now;
            return;
        }
        self.peer.early = None;
        if self.peer.shown.take().is_some() {
            self.notify(EventKind::RemoteChanged { to: None }, out);
        }
        match self.mode {
            MirrorMode::Promoting { .. }
            | MirrorMode::Primary { .. }
            | MirrorMode::Restarting { .. }
            | MirrorMode::FailingBack { .. }
            | MirrorMode::Stopping { .. } => {
                self.lose_secondary(now, StateReason::NoHeartbeat, out);
            }
            MirrorMode::Secondary { .. } => self.primary_gone(now, Actor::NoHeartbeat, out),
            MirrorMode::Waiting(_) => self.evaluate(now, out),
            MirrorMode::Acquiring { from: State::Wait, .. } if self.must_await_silent_peer(now) => {
                out.push(MirrorAction::Quorum(QuorumInput::Release));
                self.give_up(now, State::Wait, WaitReason::NotUpToDate, out);
            }
            _ => {}
        }
    }

    pub(super) fn heard(
        &mut self,
        now: Instant,
        summary: MirrorSummary,
        out: &mut Out<MirrorAction>,
    ) {
        let shown = (summary.state, summary.phase);
        if self.peer.shown != Some(shown) {
            self.peer.shown = Some(shown);
            self.notify(EventKind::RemoteChanged { to: Some(shown) }, out);
        }
        if !(summary.serving && self.serving()) {
            self.peer.unrivalled_at = now;
        }
        self.note_instability(now, out);
        self.quarantine_if_damaged(now, &summary);
        (self.peer.summary, self.peer.heard_at) = (Some(summary), now);
        self.search.lost_primary_in_sync = false;
        self.editions_heard(now, out);
        self.cancel_obsolete_prim(out);
        self.retirement_heard(out);
        self.relink_if_due(now, out);
        match self.mode {
            MirrorMode::Waiting(_) => self.evaluate(now, out),
            MirrorMode::Acquiring { .. } => self.reconsider_acquiring(now, out),
            MirrorMode::Promoting { link: None, .. } => self.reconsider_promoting(now, out),
            MirrorMode::Resuming { .. } => self.resume(now, out),
            MirrorMode::Promoting { .. }
            | MirrorMode::Primary { .. }
            | MirrorMode::Restarting { .. }
            | MirrorMode::FailingBack { .. } => {
                self.end_idleness_if_peer_is_back(now);
                self.secondary_heard(now, out);
            }
            MirrorMode::Secondary { .. } => {
                self.primary_heard(now, out);
                self.reconnect_if_uncounted(now);
                self.return_to_preferred(now, out);
                self.join_dependents(now, out);
            }
            _ => {}
        }
        self.weigh_second_chance(now);
        self.yield_if_repair_hangs(now, out);
        self.move_if_handicapped(now, out);
        if let Some(claim) = self.peer.early.take() {
            self.claimed(now, &claim, out);
            self.peer.early = None;
        }
    }

    /// Returns whether the peer is heard but hears nothing, and will not take over by itself.
    /// Without a witness, it counts like a silent peer, because its consent cannot be obtained.
    pub fn peer_abstains(&self, now: Instant) -> bool {
        let deaf_since = self.peer.echoed_at.max(self.peer.alive_since).max(self.unstable_at);
        let stays_passive = |it: &MirrorSummary| {
            it.backing
                && it.state != State::Second
                && (it.lineage.peer_in_sync || it.lineage.copy != CopyState::Consistent)
        };
        self.settings.procedure_options.replicated
            && now > deaf_since + self.settings.timeout
            && self.summary().is_some_and(stays_passive)
    }

    /// Returns the summary from the peer's latest heartbeat, or `None` if the peer is not
    /// responding.
    pub(super) fn summary(&self) -> Option<&MirrorSummary> {
        self.peer.summary.as_ref().filter(|_| self.peer.alive)
    }
}
