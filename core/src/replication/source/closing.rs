//! Closes a source in three steps. First the open requests complete. Then, if a clean close was
//! requested, the target makes everything durable. Finally the local disk is synced.

use super::{
    GenerationRecord, ReplicationSource, RequestDisposition, SourceAction, SourceHealth,
    SourceState,
};
use crate::{
    effect::Outcome, ids::OpId, machine::Out, replication::stream::STREAM_PROTOCOL_ROOM,
    time::Instant,
};

/// Space for the changes that the target has received but not yet applied.
const ROOM_MARGIN_BYTES: u64 = 16 << 20;

#[derive(Debug, Clone, Copy)]
pub(super) struct Closing {
    pub(super) op: OpId,
    pub(super) clean: bool,
    pub(super) step: ClosingStep,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum ClosingStep {
    Draining,
    Peer,
    Syncing,
    Closed,
}

impl ReplicationSource {
    pub const fn can_ask_for_room(&self) -> bool {
        matches!(self.mode, SourceState::InSync) && self.protocol >= STREAM_PROTOCOL_ROOM
    }

    /// Decides whether the target gets `bytes` of cached writes that the full local disk refuses.
    /// If so, they may be reported as applied. No dirty region is cleared from then on, so the next
    /// resync makes the copies equal, whichever node is primary then.
    pub const fn use_peer_room(&mut self, bytes: u64, free_bytes: u64) -> bool {
        // A target that runs full could not take over, and these writes are not acknowledged.
        let fits = self.can_ask_for_room() && free_bytes >= 2 * bytes + ROOM_MARGIN_BYTES;
        self.config.syncs_prove &= !fits;
        fits
    }

    pub(super) fn close(
        &mut self,
        now: Instant,
        op: OpId,
        clean: bool,
        out: &mut Out<SourceAction>,
    ) {
        if let Some(earlier) = self.closing {
            out.push(SourceAction::Finished {
                op,
                outcome: Outcome::Failed(format!(
                    "the data path is already being closed by command {}",
                    earlier.op
                )),
            });
            return;
        }
        self.closing = Some(Closing { op, clean, step: ClosingStep::Draining });
        self.advance_close(now, out);
    }

    /// Lets the waiting changes continue without the lost target. They were waiting only for space
    /// in the window of unacknowledged data. Continuing is safe, because each change is marked as
    /// dirty before it is applied. Barriers still wait for the command `Standalone`.
    pub(super) fn part(&mut self, now: Instant, out: &mut Out<SourceAction>) {
        if self.is_held_up() {
            self.drop_stream(out);
            self.parted = true;
            self.pump(now, out);
        }
    }

    pub(super) fn advance_close(&mut self, now: Instant, out: &mut Out<SourceAction>) {
        let Some(closing) = self.closing else { return };
        let in_sync = matches!(self.mode, SourceState::InSync);
        if closing.step == ClosingStep::Draining {
            self.fail_held(RequestDisposition::Fenced, out);
            let awaits_standalone = self.parted || self.record == GenerationRecord::Awaited;
            if matches!(&self.mode, SourceState::PeerLost) || self.is_stalled() || awaits_standalone
            {
                self.fence(SourceHealth::Fenced, out);
            } else if !in_sync {
                self.drop_stream(out);
            }
            if self.open > 0 {
                return;
            }
            if closing.clean && in_sync {
                self.ship_sync_point(now, out);
            }
            self.set_closing(ClosingStep::Peer);
        }
        let step = self.closing.map(|closing| closing.step);
        let peer_behind = in_sync && self.window.durable() < self.window.last();
        let waits = (closing.clean && peer_behind) || self.checkpoint.is_syncing();
        if step == Some(ClosingStep::Peer) && !waits {
            self.set_closing(ClosingStep::Syncing);
            out.push(SourceAction::SyncAll);
        }
    }

    pub(super) fn is_stalled(&self) -> bool {
        matches!(&self.mode, SourceState::Resyncing(resync) if resync.stalled)
    }

    pub(super) fn set_closing(&mut self, step: ClosingStep) {
        if let Some(closing) = &mut self.closing {
            closing.step = step;
        }
    }

    pub(super) fn finish_close(&mut self, ok: bool, out: &mut Out<SourceAction>) {
        let Some(closing) = self.closing else { return };
        if ok && self.config.syncs_prove && matches!(self.mode, SourceState::InSync) {
            let dirty_regions =
                self.intent.clear(self.window.durable(), &self.held_dirty_regions());
            if !dirty_regions.is_empty() {
                out.push(SourceAction::ClearDirtyRegions { dirty_regions });
            }
        }
        self.drop_stream(out);
        self.set_closing(ClosingStep::Closed);
        let outcome = if ok {
            Outcome::Done
        } else {
            Outcome::Failed("the local disk failed to flush all pending writes".into())
        };
        out.push(SourceAction::Finished { op: closing.op, outcome });
    }
}
