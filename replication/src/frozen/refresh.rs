//! Decides how the frozen copy is refreshed.
//!
//! A worker copies the change set in *passes* while the live data keep changing. Whatever changes
//! during a pass is noted for the next pass. The frozen copy therefore equals the live data exactly
//! when a pass has ended, the change set is empty, and no write is in progress. It is then
//! *sealed*.
//!
//! To get there under load, the data path takes no new changes during the last pass. This *hold*
//! begins when the passes have become short, and it ends after [`HOLD_MAX`] at the latest.

use std::time::Duration;

use havre_core::{
    mutant::{self, Mutant},
    time::Instant,
};

use super::{FrozenScope, changes::FrozenChanges};

/// The longest hold. The rest of the promised 250 ms is left for working off the backlog.
pub const HOLD_MAX: Duration = Duration::from_millis(200);
/// The hold begins when a pass has taken less than this time multiplied by the number of passes so
/// far. A refresh that converges slowly thereby accepts a longer hold.
const SHORT_PASS: Duration = Duration::from_millis(10);
const PASSES_MAX: u32 = 50;
const RESTING_PASSES_MAX: u32 = 15;

/// The state of the live data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LiveData {
    /// The data are at no position of the stream, for example during a resync.
    Inconsistent,
    /// A write is in progress. It will be noted when it has ended.
    Changing,
    Quiet,
}

/// Work for the worker. The data path reports its end with [`CopyRefresh::step_ended`].
#[derive(Debug)]
pub enum RefreshStep {
    Pass { changes: FrozenChanges, urgency: PassUrgency },
    Seal,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PassUrgency {
    /// The pass may be long, and nothing waits for it. It may rest, and has a low CPU priority.
    First,
    MayRest,
    /// The application is held, or the passes converge slowly.
    Urgent,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RefreshEnd {
    Sealed {
        held: Duration,
    },
    Inconsistent,
    /// The data change faster than they can be copied.
    TooBusy,
    /// A step has failed.
    Failed,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum WorkerActivity {
    Idle,
    Copying { since: Instant },
    Sealing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Hold {
    NotYet,
    Since(Instant),
    Over(Duration),
}

#[derive(Debug, Clone, Copy)]
struct RefreshAttempt {
    worker: WorkerActivity,
    passes: u32,
    last_pass: Duration,
    hold: Hold,
}

#[derive(Debug, Clone, Default)]
pub struct CopyRefresh {
    /// Changes are noted only after the first refresh, so other modules pay nothing.
    pub changes: FrozenChanges,
    attempt: Option<RefreshAttempt>,
    end: Option<RefreshEnd>,
}

impl CopyRefresh {
    /// Begins a refresh. The previous refresh must have ended.
    pub fn begin(&mut self, scope: FrozenScope) {
        assert!(self.attempt.is_none(), "one refresh runs at a time");
        if self.changes.scope != scope {
            self.changes = FrozenChanges::of(scope);
            self.changes.note_everything();
        }
        let (worker, hold) = (WorkerActivity::Idle, Hold::NotYet);
        self.attempt = Some(RefreshAttempt { worker, passes: 0, last_pass: Duration::MAX, hold });
    }

    pub const fn is_running(&self) -> bool {
        self.attempt.is_some()
    }

    /// Returns whether the next call of [`advance`](Self::advance) may begin a step.
    pub fn is_between_steps(&self) -> bool {
        self.attempt.is_some_and(|attempt| attempt.worker == WorkerActivity::Idle)
    }

    /// Returns whether the data path must not begin further changes.
    pub fn holds(&self) -> bool {
        self.deadline().is_some()
    }

    pub fn deadline(&self) -> Option<Instant> {
        match self.attempt?.hold {
            Hold::Since(since) => Some(since + HOLD_MAX),
            Hold::NotYet | Hold::Over(_) => None,
        }
    }

    pub const fn take_end(&mut self) -> Option<RefreshEnd> {
        self.end.take()
    }

    /// Returns the next step. Call this after every event, and at the deadline.
    pub fn advance(&mut self, now: Instant, live: LiveData) -> Option<RefreshStep> {
        let attempt = self.attempt.as_mut()?;
        if let Hold::Since(since) = attempt.hold
            && (live == LiveData::Inconsistent || now >= since + HOLD_MAX)
            && !mutant::active(Mutant::FrozenHoldOutlastsTakeover)
        {
            attempt.hold = Hold::Over(now.since(since));
        }
        if attempt.worker != WorkerActivity::Idle {
            return None;
        }
        if live == LiveData::Inconsistent {
            return self.finish(RefreshEnd::Inconsistent);
        }
        let is_copied = attempt.passes > 0 && self.changes.is_empty();
        if is_copied && live == LiveData::Quiet {
            if let Hold::Since(since) = attempt.hold {
                attempt.hold = Hold::Over(now.since(since));
            }
            attempt.worker = WorkerActivity::Sealing;
            return Some(RefreshStep::Seal);
        }
        let is_short = attempt.last_pass <= (SHORT_PASS * attempt.passes).min(HOLD_MAX * 3 / 4);
        match attempt.hold {
            Hold::NotYet if is_copied || is_short && !self.changes.is_everything => {
                attempt.hold = Hold::Since(now);
            }
            Hold::Over(_) => return self.finish(RefreshEnd::TooBusy),
            _ if attempt.passes >= PASSES_MAX => return self.finish(RefreshEnd::TooBusy),
            _ => {}
        }
        if attempt.hold != Hold::NotYet && live == LiveData::Changing {
            return None;
        }
        attempt.passes += 1;
        attempt.worker = WorkerActivity::Copying { since: now };
        let next = FrozenChanges::of(self.changes.scope.clone());
        let changes = std::mem::replace(&mut self.changes, next);
        let urgency = match (attempt.hold, attempt.passes) {
            (Hold::NotYet, 1) => PassUrgency::First,
            (Hold::NotYet, ..=RESTING_PASSES_MAX) => PassUrgency::MayRest,
            _ => PassUrgency::Urgent,
        };
        Some(RefreshStep::Pass { changes, urgency })
    }

    pub fn step_ended(&mut self, now: Instant, has_succeeded: bool) {
        let attempt = self.attempt.as_mut().expect("a step belongs to a refresh");
        let end = match (attempt.worker, attempt.hold) {
            _ if !has_succeeded => RefreshEnd::Failed,
            (WorkerActivity::Copying { since }, _) => {
                (attempt.worker, attempt.last_pass) = (WorkerActivity::Idle, now.since(since));
                return;
            }
            (_, Hold::Over(held)) => RefreshEnd::Sealed { held },
            _ => RefreshEnd::Sealed { held: Duration::ZERO },
        };
        self.finish(end);
    }

    const fn finish(&mut self, end: RefreshEnd) -> Option<RefreshStep> {
        (self.attempt, self.end) = (None, Some(end));
        None
    }
}
