//! Handles events from the data path. If an error prevents replication, the error is logged once
//! and replication is retried.

use std::time::Duration;

use super::{FOLLOW_PERIOD, Mirror, MirrorAction, MirrorMode};
use crate::{
    effect::VolumeEvent,
    event::EventKind,
    machine::Out,
    module::{procedure::StopGoal, runner::ModuleKind},
    quorum,
    status::{QuarantinedFiles, State, StateReason, WaitReason},
    time::Instant,
};

/// A reason for a failed connection is logged only after this many consecutive attempts have failed
/// for that reason. It is normal for a primary to refuse connections briefly after it has started.
const REFUSALS_MAX: u32 = 5;
/// The delay before a retry when an operation keeps failing in the same way.
pub(super) const SLOW_RETRY_PERIOD: Duration = Duration::from_secs(2);

impl Mirror {
    pub(super) fn volume_event(
        &mut self,
        now: Instant,
        event: VolumeEvent,
        out: &mut Out<MirrorAction>,
    ) {
        match event {
            VolumeEvent::Progress(progress) => {
                self.resync_advanced(now, progress);
                // After a disk failure, the error is cleared only when the resync has completed.
                if !self.unfit {
                    self.forget_trouble();
                }
            }
            VolumeEvent::CaughtUp { generation, bytes_copied } => {
                self.progress = None;
                self.forget_trouble();
                self.peer_rejoined(generation);
                self.source_caught_up(now, generation, bytes_copied, out);
                self.target_caught_up(now, generation, bytes_copied, out);
            }
            VolumeEvent::PeerLost { reason } => {
                self.progress = None;
                self.lose_secondary(now, StateReason::Told(reason.clone()), out);
                self.detach(now, &reason, out);
                self.stop_awaiting_secondary(now, out);
            }
            VolumeEvent::BarrierHeld => {
                self.end_idleness(now);
                self.need_generation(now);
            }
            VolumeEvent::Flushed => self.target_flushed(out),
            VolumeEvent::Receiving => self.target_receives(out),
            VolumeEvent::Untouched => self.resync_never_began(out),
            VolumeEvent::Failed { error } => self.volume_failed(now, &error, out),
            VolumeEvent::QuarantinedFiles(folders) => self.files_quarantined(folders, out),
            VolumeEvent::Trouble { reason } => {
                self.trouble(&reason, out);
            }
            VolumeEvent::Warning(text) => self.notify(EventKind::Warning(text), out),
            VolumeEvent::Verification { differences, note } => {
                self.differences = differences;
                let kind = if differences > 0 { EventKind::Warning } else { EventKind::Message };
                note.into_iter().for_each(|note| self.notify(kind(note), out));
            }
        }
    }

    /// Stores the reason why replication is not working, and logs the reason if it is new. Returns
    /// whether the reason is new.
    pub(super) fn trouble(&mut self, reason: &str, out: &mut Out<MirrorAction>) -> bool {
        let known = self.trouble.as_deref() == Some(reason);
        if !known {
            self.notify(EventKind::Failure(format!("replication: {reason}")), out);
            self.trouble = Some(reason.to_owned());
        }
        !known
    }

    /// Clears the stored error, because replication works again or is no longer being attempted.
    pub(super) fn forget_trouble(&mut self) {
        self.trouble = None;
        self.last_refusal = None;
    }

    /// Counts a refused connection to the primary, and returns the delay before the next attempt.
    pub(super) fn pause(&mut self, reason: &str, out: &mut Out<MirrorAction>) -> Duration {
        let times = match &self.last_refusal {
            Some((known, times)) if known == reason => times.saturating_add(1),
            _ => 1,
        };
        self.last_refusal = Some((reason.to_owned(), times));
        if times < REFUSALS_MAX {
            return FOLLOW_PERIOD;
        }
        self.trouble(reason, out);
        SLOW_RETRY_PERIOD
    }

    fn files_quarantined(&mut self, folders: Vec<QuarantinedFiles>, out: &mut Out<MirrorAction>) {
        for folder in &folders {
            if !self.quarantined_folders.contains(folder) {
                self.notify(EventKind::QuarantinedFiles(folder.clone()), out);
            }
        }
        self.quarantined_folders = folders;
    }

    fn volume_failed(&mut self, now: Instant, error: &str, out: &mut Out<MirrorAction>) {
        // The data path is still a target, so this copy is spoiled and the peer's is intact.
        if matches!(self.mode, MirrorMode::Promoting { from: State::Second, .. })
            && self.promotion.can_retract()
            && self.peer_can_take_back()
        {
            self.copy_failed(now, error, out);
        }
        if let MirrorMode::Promoting { .. }
        | MirrorMode::Primary { .. }
        | MirrorMode::Restarting { .. }
        | MirrorMode::FailingBack { .. } = self.mode
        {
            self.notify(EventKind::Failure(format!("replicated directory: {error}")), out);
            return self.fence_to(now, StopGoal::Wait(WaitReason::Volume(error.to_owned())), out);
        }
        let again = if self.trouble(error, out) { FOLLOW_PERIOD } else { SLOW_RETRY_PERIOD };
        match self.mode {
            MirrorMode::Joining | MirrorMode::Secondary { .. } => {
                self.copy_failed(now, error, out);
                if self.following.again_at.is_some() {
                    self.following.again_at = Some(now + again);
                }
            }
            // This node is leaving the state SECOND, either for a failover or for a stop.
            MirrorMode::Acquiring { from: State::Second, .. } => {
                self.copy_failed(now, error, out);
                out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
                self.give_up(now, State::Second, WaitReason::Volume(error.to_owned()), out);
            }
            MirrorMode::Stopping { from: State::Second, .. } => self.copy_failed(now, error, out),
            _ => {}
        }
    }
}
