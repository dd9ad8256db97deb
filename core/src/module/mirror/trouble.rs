//! Acts on news of the data path. What keeps the two copies apart is reported once, and tried
//! again.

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

/// Attempts to follow that may fail for the same reason before it is reported: a primary that has
/// just begun refuses for a moment.
const TURNED_AWAY_MAX: u32 = 5;
/// Pause before what has failed in the same way is tried again.
pub(super) const PATIENT_PERIOD: Duration = Duration::from_secs(2);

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
                // A disk that failed is trusted again only once the whole copy is on it.
                if !self.unfit {
                    self.forget_trouble();
                }
            }
            VolumeEvent::CaughtUp { generation, bytes_copied } => {
                self.progress = None;
                self.forget_trouble();
                self.source_caught_up(now, generation, bytes_copied, out);
                self.target_caught_up(now, generation, bytes_copied, out);
            }
            VolumeEvent::PeerLost { reason } => {
                self.progress = None;
                self.lose_secondary(now, StateReason::Told(reason.clone()), out);
                self.detach(now, &reason, out);
            }
            VolumeEvent::BarrierHeld => drop(self.need_generation(now)),
            VolumeEvent::Failed { error } => self.volume_failed(now, &error, out),
            VolumeEvent::QuarantinedFiles(kept) => self.data_kept(kept, out),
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

    /// Notes why replication does not work, and reports a reason that is new. Returns whether it
    /// is.
    pub(super) fn trouble(&mut self, reason: &str, out: &mut Out<MirrorAction>) -> bool {
        let known = self.trouble.as_deref() == Some(reason);
        if !known {
            self.notify(EventKind::Failure(format!("replication: {reason}")), out);
            self.trouble = Some(reason.to_owned());
        }
        !known
    }

    /// Replication works again, or is not tried any more.
    pub(super) fn forget_trouble(&mut self) {
        self.trouble = None;
        self.turned_away = None;
    }

    /// Pause before this copy connects again to a primary that refused it.
    pub(super) fn pause(&mut self, reason: &str, out: &mut Out<MirrorAction>) -> Duration {
        let times = match &self.turned_away {
            Some((known, times)) if known == reason => times.saturating_add(1),
            _ => 1,
        };
        self.turned_away = Some((reason.to_owned(), times));
        if times < TURNED_AWAY_MAX {
            return FOLLOW_PERIOD;
        }
        self.trouble(reason, out);
        PATIENT_PERIOD
    }

    fn data_kept(&mut self, kept: Vec<QuarantinedFiles>, out: &mut Out<MirrorAction>) {
        for one in &kept {
            if !self.quarantined_folders.contains(one) {
                self.notify(EventKind::QuarantinedFiles(one.clone()), out);
            }
        }
        self.quarantined_folders = kept;
    }

    fn volume_failed(&mut self, now: Instant, error: &str, out: &mut Out<MirrorAction>) {
        if let MirrorMode::Promoting { .. }
        | MirrorMode::Primary { .. }
        | MirrorMode::Restarting { .. }
        | MirrorMode::FailingBack { .. } = self.mode
        {
            self.notify(EventKind::Failure(format!("replicated directory: {error}")), out);
            return self.fence_to(now, StopGoal::Wait(WaitReason::Volume(error.to_owned())), out);
        }
        let again = if self.trouble(error, out) { FOLLOW_PERIOD } else { PATIENT_PERIOD };
        match self.mode {
            MirrorMode::Joining | MirrorMode::Secondary { .. } => {
                self.copy_failed(now, error, out);
                if self.following.again_at.is_some() {
                    self.following.again_at = Some(now + again);
                }
            }
            // On the way from SECOND to ALONE, or out of SECOND.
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
