//! Puts off the stop of a synchronised secondary whose primary is being stopped, too.
//!
//! The secondary stays until the primary has handed over everything. So the application's last
//! writes need not wait for the time-out of a lost node, both copies are equal, and no takeover
//! starts an application that is about to be stopped. Administrators may stop the two nodes in any
//! order.

use std::time::Duration;

use super::{FollowingProgress, Mirror, MirrorAction, MirrorMode};
use crate::{
    effect::ModuleCommand,
    event::{Actor, EventKind},
    machine::Out,
    module::runner::ModuleKind,
    time::Instant,
};

/// The secondary looks for a stop of its primary during this part of a pulse (1/3): a script that
/// stops both nodes does not reach them at the same moment.
const FAREWELL_PARTS: u32 = 3;
/// Longest time to look for a stop of the primary.
const FAREWELL_MAX: Duration = Duration::from_secs(1);

/// An order to stop that is carried out a little later.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct DelayedStop {
    command: ModuleCommand,
    by: Actor,
    /// When it is carried out if the primary goes on.
    at: Instant,
    /// When it is carried out if the primary is being stopped, and does not come to an end.
    last: Instant,
}

impl Mirror {
    /// Whether the primary may still have changes for this copy.
    fn is_needed(&self) -> bool {
        matches!(self.mode, MirrorMode::Secondary { data: FollowingProgress::Ready })
            && self.runner.sequence.is_none()
            && self.summary().is_some_and(|summary| summary.serving)
    }

    /// Puts off an order to stop, if this node is needed. Returns whether it did.
    pub(super) fn stays(
        &mut self,
        now: Instant,
        command: ModuleCommand,
        by: &Actor,
        out: &mut Out<MirrorAction>,
    ) -> bool {
        match command {
            ModuleCommand::Stop | ModuleCommand::Shutdown if self.is_needed() => {}
            ModuleCommand::Stop | ModuleCommand::Shutdown | ModuleCommand::ForceStop => {
                self.leaving = None;
                return false;
            }
            _ => return false,
        }
        if self.leaving.is_none() {
            let text = "stop is ordered: looking whether the primary is being stopped, too";
            self.notify(EventKind::Message(text.to_owned()), out);
        }
        let at = now + (self.settings.pulse / FAREWELL_PARTS).min(FAREWELL_MAX);
        let last = at + self.settings.scripts.nice_stop_timeout;
        let by = by.clone();
        self.leaving.get_or_insert(DelayedStop { command, by, at, last });
        true
    }

    /// When the stop that was put off is carried out, as things stand.
    pub(super) fn leaves_at(&self) -> Option<Instant> {
        let leaving = self.leaving.as_ref()?;
        let stopping = self.summary().is_some_and(|summary| !summary.open);
        Some(if self.is_needed() && stopping { leaving.last } else { leaving.at })
    }

    /// Carries out the stop that was put off, if its time has come or the primary does not need
    /// this node any more. Returns whether it did.
    pub(super) fn stop_if_due(&mut self, now: Instant, out: &mut Out<MirrorAction>) -> bool {
        if self.is_needed() && self.leaves_at().is_none_or(|at| now < at) {
            return false;
        }
        let Some(DelayedStop { command, by, .. }) = self.leaving.take() else { return false };
        // Something else may have begun or ended a stop meanwhile.
        match (self.refusal(command), self.busy()) {
            (Some(_), _) => return false,
            (None, true) => self.obey(now, command, by, out),
            (None, false) => self.obey_now(now, command, by, out),
        }
        true
    }
}
