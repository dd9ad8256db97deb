//! Delays the stop of an in-sync secondary while its primary is also stopping, so that an
//! administrator may stop the two nodes in either order.
//!
//! The secondary keeps running until the primary has sent all its changes. This has three benefits:
//! - The application's last writes need not wait for a stopped secondary to time out.
//! - Both copies end up equal.
//! - No failover starts an application that is about to be stopped.
//!
//! If the witness is silent, a secondary whose daemon exits also waits until the primary has begun
//! a generation without it. Only with its consent can the primary become the last man standing.

use std::time::Duration;

use super::{FollowingProgress, Mirror, MirrorAction, MirrorMode};
use crate::{
    effect::ModuleCommand,
    event::{Actor, EventKind},
    machine::Out,
    module::runner::ModuleKind,
    quorum::policy::PolicyKind,
    status::StateReason,
    time::Instant,
};

/// A script that stops both nodes reaches one node slightly before the other. The secondary
/// therefore waits briefly to see whether its primary stops too. The wait is the heartbeat interval
/// divided by this number.
const STOP_DELAY_DIVISOR: u32 = 3;
/// The longest time that the secondary waits to see whether its primary stops too.
const STOP_DELAY_MAX: Duration = Duration::from_secs(1);
/// A UPS shuts two machines down within seconds of each other. The application's last writes would
/// outdate a secondary that had left, although only that machine may boot again. A secondary that
/// could then take over waits for one heartbeat timeout, but no longer than this.
const SHUTDOWN_DELAY_MAX: Duration = Duration::from_secs(5);
/// The longest wait for the primary's claim, which follows a probe of its disks.
const CLAIM_LIMIT: Duration = Duration::from_secs(5);

/// A stop command whose execution has been delayed.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct DelayedStop {
    command: ModuleCommand,
    by: Actor,
    /// If the primary keeps running, the secondary stops at this time.
    at: Instant,
    /// If the primary is stopping too, the secondary waits for it at most until this time.
    last: Instant,
    /// Whether the secondary has left replication, and waits for the primary's claim until `at`.
    awaits_claim: bool,
}

impl Mirror {
    /// Returns whether the primary may still send changes to this node.
    fn is_needed(&self) -> bool {
        matches!(self.mode, MirrorMode::Secondary { data: FollowingProgress::Ready })
            && self.runner.sequence.is_none()
            && self.summary().is_some_and(|summary| summary.serving)
    }

    /// Returns how long the secondary waits to see whether its primary stops too.
    fn stop_delay(&self, command: ModuleCommand) -> Duration {
        match command {
            ModuleCommand::Shutdown
                if self.settings.procedure_options.replicated && self.are_both_on_record() =>
            {
                self.settings.timeout.min(SHUTDOWN_DELAY_MAX)
            }
            _ => (self.settings.pulse / STOP_DELAY_DIVISOR).min(STOP_DELAY_MAX),
        }
    }

    /// Delays a stop command if the primary still needs this node. Returns whether the command was
    /// delayed.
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
            let text = "stop requested: checking whether the primary is stopping too";
            self.notify(EventKind::Message(text.to_owned()), out);
        }
        let at = now + self.stop_delay(command);
        let last = at + self.settings.scripts.nice_stop_timeout;
        let by = by.clone();
        self.leaving.get_or_insert(DelayedStop { command, by, at, last, awaits_claim: false });
        true
    }

    /// Returns the time at which the delayed stop will run, given the current state of the primary.
    pub(super) fn leaves_at(&self) -> Option<Instant> {
        let leaving = self.leaving.as_ref()?;
        let stopping = self.summary().is_some_and(|summary| !summary.open);
        Some(if self.is_needed() && stopping { leaving.last } else { leaving.at })
    }

    /// Returns whether the stop must wait because the primary needs this node's consent. The first
    /// call leaves replication, which causes the primary's claim.
    fn awaits_claim(&mut self, now: Instant, out: &mut Out<MirrorAction>) -> bool {
        let counts_on_peer = self.summary().is_some_and(|it| it.serving && it.lineage.peer_in_sync);
        let is_last_voter = self.is_needed()
            && self.summary().is_some_and(|it| it.open)
            && self.settings.policy == PolicyKind::Lease
            && self.settings.procedure_options.replicated
            && !self.reach.witness;
        let Some(leaving) = self.leaving.as_mut().filter(|_| counts_on_peer) else { return false };
        if !leaving.awaits_claim && is_last_voter && leaving.command == ModuleCommand::Shutdown {
            (leaving.awaits_claim, leaving.at) = (true, now + CLAIM_LIMIT);
            let detached = MirrorMode::Secondary { data: FollowingProgress::Detached };
            self.transition(now, detached, StateReason::Stop, out);
            return true;
        }
        leaving.awaits_claim && now < leaving.at
    }

    /// Runs the delayed stop if its time has come or the primary no longer needs this node. Returns
    /// whether the caller has nothing left to do.
    pub(super) fn stop_if_due(&mut self, now: Instant, out: &mut Out<MirrorAction>) -> bool {
        if self.is_needed() && self.leaves_at().is_none_or(|at| now < at) {
            return false;
        }
        if self.awaits_claim(now, out) {
            return true;
        }
        let Some(DelayedStop { command, by, .. }) = self.leaving.take() else { return false };
        // Another stop may have begun or finished in the meantime.
        match (self.refusal(command), self.busy()) {
            (Some(_), _) => return false,
            (None, true) => self.obey(now, command, by, out),
            (None, false) => self.obey_now(now, command, by, out),
        }
        true
    }
}
