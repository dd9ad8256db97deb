//! Protects an older copy while the start script may yet find the current copy damaged. The older
//! copy may then have the only intact version of a file.
//!
//! Source: docs/adr/0030-protection-without-staff.md

use std::time::Duration;

use super::{FollowingProgress, Mirror, MirrorAction, MirrorMode, SecondaryProgress};
use crate::{
    effect::VolumeRequest,
    generation::{Relation, compare},
    machine::Out,
    status::{State, StateReason},
    time::Instant,
    wire::message::MirrorSummary,
};

/// How long a resync waits for the start script to accept the data.
const DATA_CHECK_LIMIT: Duration = Duration::from_secs(30);
/// After so many restarts, a resync goes on regardless, because it might otherwise never end.
const DELAYING_RESTARTS_MAX: u8 = 3;

impl Mirror {
    /// Returns whether the start script may yet refuse the data that would overwrite the peer's
    /// older copy. A start that takes longer is not waited for, because it runs unprotected.
    pub(super) fn may_find_damage(&self) -> bool {
        let is_alone = self.mode.source_link().is_none_or(|it| it == SecondaryProgress::Absent)
            && !self.lineage().peer_in_sync;
        let is_older = |it: &MirrorSummary| {
            (it.state != State::Second || is_alone)
                && compare(&self.lineage(), &it.lineage) == Relation::LocalNewer
        };
        let is_restart = matches!(self.mode, MirrorMode::Restarting { .. })
            && self.admission.delaying_restarts <= DELAYING_RESTARTS_MAX;
        (matches!(self.mode, MirrorMode::Promoting { .. }) || is_restart && is_alone)
            && self.settings.scripts.start_failures_count
            && self.dependency.is_none()
            && self.peer.heard_at < self.runner.since + DATA_CHECK_LIMIT
            && self.summary().is_none_or(is_older)
    }

    /// Interrupts an unfinished resync at the beginning of a restart.
    pub(super) fn suspend_resync(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        use SecondaryProgress::{Absent, Admitted};
        let restarts = &mut self.admission.delaying_restarts;
        let is_unfinished = matches!(self.mode.source_link(), Some(Absent | Admitted))
            && !self.runner.record_writer.durable().lineage.peer_in_sync
            && self.settings.procedure_options.replicated
            && self.settings.scripts.start_failures_count;
        *restarts = restarts.saturating_add(u8::from(is_unfinished && self.peer.alive));
        if is_unfinished && *restarts <= DELAYING_RESTARTS_MAX {
            self.set_link(now, Absent, StateReason::Restart, out);
            self.volume(VolumeRequest::Suspend, out);
        }
    }

    /// Restarts a running resync, now with a quarantine, if the primary has just found damage.
    pub(super) fn quarantine_if_damaged(&mut self, now: Instant, latest: &MirrorSummary) {
        if latest.has_damaged_data()
            && !self.peer.summary.as_ref().is_some_and(MirrorSummary::has_damaged_data)
            && self.mode == (MirrorMode::Secondary { data: FollowingProgress::Following })
        {
            self.following.again_at = Some(now);
        }
    }
}
