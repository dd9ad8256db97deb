//! Failback after a failed start: a node that cannot run the application returns the primary role
//! to its peer.
//!
//! The node cannot simply stop. A promotion makes the peer's copy outdated before the application
//! starts, and a failed start script may have changed the data. The node therefore stops the
//! application, resynchronises the peer, and stops the module only when the peer is in sync.
//!
//! ```text
//!   Promoting -- start fails --> FailingBack -- peer in sync, lost or stuck --> Stopping
//! ```
//! If the data path could not even be opened, nothing was written in the new generation. The node
//! then retracts that generation, so that the peer's copy counts as up to date again.

use std::time::Duration;

use super::{
    Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose, RoleSearch, SWAP_LIMIT,
    SecondaryProgress, deferral::DeferredGeneration, health::RESYNC_STALL,
};
use crate::{
    effect::UnfinishedWork,
    event::{Actor, EventKind},
    generation::{CopyState, Lineage, Relation, compare},
    machine::Out,
    module::{
        decide::RequestedRole,
        procedure::{self, StopGoal},
        record::RecordChange,
        runner::ModuleKind,
    },
    mutant::{self, Mutant},
    status::{Phase, State, StateReason, WaitReason},
    time::Instant,
};

/// If a resync makes no progress for this long, the failback stops waiting for it.
const STUCK_LIMIT: Duration = RESYNC_STALL.saturating_mul(2);
/// How long the daemon's exit waits for a failback.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(30);

/// The stage that the last promotion has reached.
#[derive(Debug, Clone, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum PromotionStage {
    #[default]
    None,
    /// The data path is not open yet. `before` is the lineage without the new generation. It is
    /// `None` for a forced promotion, which cannot be retracted.
    Opening { before: Option<Lineage> },
    /// The data path is open, and the application is being started.
    Starting,
    /// The application is being started, and a stop was requested in the meantime, for example by
    /// `safekit stop` in a start script.
    StopRequested,
}

impl PromotionStage {
    pub(super) fn can_retract(&self) -> bool {
        matches!(self, Self::Opening { before: Some(_) })
    }
}

/// What has happened since the last takeover failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) enum FailureSequel {
    Nothing,
    /// Havre is trying again.
    Retry,
    /// An administrator has started the module, and has presumably removed the cause.
    Repair,
}

/// A failback that is in progress, or that is pending because the peer was not available.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct Failback {
    /// What this node does after the failback.
    pub(super) then: StopGoal,
    /// When the failback began.
    since: Instant,
    /// Whether an administrator has started the module since, so that it must not stay in STOP.
    pub(super) is_start_requested: bool,
}

impl Failback {
    const fn new(then: StopGoal, since: Instant) -> Self {
        Self { then, since, is_start_requested: false }
    }

    /// Creates a pending failback that ends in STOP.
    pub(super) fn owed(since: Instant) -> Self {
        Self::new(StopGoal::Stop, since)
    }
}

impl Mirror {
    /// Returns whether the peer is started and healthy, and has the same configuration as this
    /// node.
    pub(super) fn peer_is_available(&self) -> bool {
        self.summary().is_some_and(|summary| {
            // A secondary with another signature has merely applied a layout earlier or later.
            summary.started
                && (summary.signature == self.settings.signature || summary.state == State::Second)
        })
    }

    fn can_fail_back(&self) -> bool {
        self.settings.procedure_options.replicated
            && self.peer_is_available()
            && !self.has_lost_storage()
            && !mutant::active(Mutant::NoFailback)
    }

    /// Begins a failback if a plain stop would leave the peer with an outdated copy. Returns
    /// whether a failback replaces the stop.
    pub(super) fn fails_back(
        &mut self,
        now: Instant,
        then: &StopGoal,
        by: &Actor,
        out: &mut Out<MirrorAction>,
    ) -> bool {
        let detected = matches!(by, Actor::Detected(_) | Actor::MaxLoop(_));
        let start_failed = matches!(self.mode, MirrorMode::Promoting { .. })
            && matches!(self.promotion, PromotionStage::Starting | PromotionStage::StopRequested);
        let link = match self.mode {
            MirrorMode::FailingBack { .. } if detected => return true,
            // Finish the failback before stopping, because otherwise neither node could run the
            // application.
            MirrorMode::FailingBack { .. } if *then == StopGoal::Stop => {
                self.failback = Some(Failback::owed(now));
                return true;
            }
            MirrorMode::FailingBack { .. } if *then == StopGoal::Shutdown => {
                self.failback.get_or_insert(Failback::new(StopGoal::Shutdown, now)).since = now;
                return true;
            }
            MirrorMode::Promoting { link, .. } if start_failed => link,
            MirrorMode::Primary { link } | MirrorMode::Restarting { link }
                if link != SecondaryProgress::InSync
                    && (self.promotion == PromotionStage::StopRequested
                        || detected && *then == StopGoal::Stop) =>
            {
                Some(link)
            }
            _ => return false,
        };
        let failback = Failback::new(then.clone(), now);
        // A peer that has given up too would only be outdated, because it stops before the resync.
        // Without a barrier, it lacks nothing, and a resync could spread what has failed the start.
        let is_untouched =
            start_failed && matches!(self.deferred, Some(DeferredGeneration::Unneeded(_)));
        let is_needless = *then == StopGoal::Stop
            && link.is_none()
            && self.are_both_on_record()
            && (is_untouched || self.peer.shown == Some((State::Wait, Phase::Transient)));
        if is_needless || !self.can_fail_back() {
            let owed = (start_failed || detected) && *then == StopGoal::Stop;
            self.failback = owed.then_some(failback);
            return false;
        }
        self.failback = Some(failback);
        let link = link.unwrap_or_else(|| self.need_generation(now));
        self.begin_failback(now, link, out);
        self.begin(now, procedure::vacate(), out);
        true
    }

    /// Makes a failback pending if the module is stopped while it is starting and the data path is
    /// not open yet. This can happen during `prestart`, for example.
    pub(super) fn owe_failback_if_starting(&mut self, now: Instant) {
        let is_starting = match self.mode {
            MirrorMode::Starting => true,
            MirrorMode::Waiting(_) | MirrorMode::Acquiring { .. } => self.is_second_attempt,
            _ => false,
        };
        if is_starting && self.settings.procedure_options.replicated {
            self.failback = Some(Failback::owed(now));
        }
    }

    /// Makes a failback pending if a forced stop interrupts a promotion or a failback. A forced
    /// stop cannot wait, so the failback runs after the stop.
    pub(super) fn owe_failback_if_promoting(&mut self, now: Instant) {
        let takes_over = matches!(self.mode, MirrorMode::Promoting { .. });
        let is_owed =
            self.settings.procedure_options.replicated && (takes_over || self.failback.is_some());
        self.failback = is_owed.then(|| Failback::owed(now));
        self.promotion = PromotionStage::None;
    }

    /// Returns whether this node starts only to resynchronise the peer, and stops again afterwards.
    pub(super) fn starts_for_failback(&self) -> bool {
        self.failback.as_ref().is_some_and(|failback| failback.then == StopGoal::Stop)
    }

    /// Returns whether this node is up only for a failback, and would go to STOP afterwards.
    pub(super) fn is_up_for_failback(&self) -> bool {
        use MirrorMode::{Acquiring, FailingBack, Promoting, Starting, Waiting};
        self.starts_for_failback()
            && self.runner.pending.is_none()
            && matches!(
                self.mode,
                Starting | Waiting(_) | Acquiring { .. } | Promoting { .. } | FailingBack { .. }
            )
    }

    /// Stops the module after a failback. If `is_owed`, the failback stays pending.
    pub(super) fn end_failback(
        &mut self,
        now: Instant,
        is_owed: bool,
        out: &mut Out<MirrorAction>,
    ) {
        let Some(Failback { mut then, is_start_requested, .. }) = self.failback.clone() else {
            return;
        };
        self.failback.take_if(|_| !is_owed);
        if is_start_requested {
            self.cancel_failback(&Actor::Administrator);
            then = StopGoal::StartAgain;
        }
        self.stop_to(now, &then, true, out);
    }

    pub(super) fn begin_failback(
        &mut self,
        now: Instant,
        link: SecondaryProgress,
        out: &mut Out<MirrorAction>,
    ) {
        let peer = &self.settings.peer_name;
        let text =
            format!("the application cannot run here: resynchronising {peer} for a failback");
        self.notify(EventKind::Warning(text), out);
        self.search = RoleSearch::default();
        (self.outdated, self.unfit) = (false, false);
        self.runner.later.clear();
        self.transition(now, MirrorMode::FailingBack { link }, StateReason::Failback, out);
    }

    /// Returns whether the peer is waiting for data that only this node has.
    fn peer_waits_for_data(&self) -> bool {
        let own = &self.runner.record_writer.durable().lineage;
        self.summary().is_some_and(|summary| {
            (summary.state, summary.phase) == (State::Wait, Phase::NotReady)
                && summary.lineage.current.is_some()
                && own.copy == CopyState::Consistent
                && !self.holds_foreign_data()
                && match compare(own, &summary.lineage) {
                    Relation::Same => summary.lineage.copy != own.copy,
                    relation => relation == Relation::LocalNewer,
                }
        })
    }

    /// Makes a failback pending if the peer is waiting for this node's data. This node can then
    /// resynchronise the peer, even though it cannot add the virtual IP address.
    pub(super) fn offers_data(&mut self, now: Instant, then: StopGoal) {
        if self.failback.is_none() && self.can_fail_back() && self.peer_waits_for_data() {
            self.failback = Some(Failback::new(then, now));
        }
    }

    /// Returns whether this node serves its data only, because a rule holds its application back.
    pub(super) fn offers_data_under_rule(&self) -> bool {
        matches!(self.mode, MirrorMode::Promoting { .. } | MirrorMode::FailingBack { .. })
            && matches!(
                self.failback,
                Some(Failback { then: StopGoal::Wait(WaitReason::Rule { .. }), .. })
            )
    }

    /// Starts, ends or cancels the failback, depending on the current state. This function is
    /// called after every input and every timeout.
    pub(super) fn pursue_failback(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        self.is_second_attempt &=
            !matches!(self.mode, MirrorMode::Joining | MirrorMode::Primary { .. });
        let Some(failback) = &self.failback else { return };
        let idle = self.runner.sequence.is_none();
        match self.mode {
            MirrorMode::Stopped if self.is_shut_down => {}
            MirrorMode::Stopped if idle && self.peer_waits_for_data() && self.can_fail_back() => {
                self.start(now, RequestedRole::None, Actor::Automatic, out);
            }
            MirrorMode::FailingBack { link } if idle => {
                // Each attempt to resynchronise a full disk may look like progress.
                let has_room =
                    self.summary().and_then(|it| it.fitness).is_none_or(|it| it.has_room);
                let moved = self.resync_advanced_at().filter(|_| has_room);
                let moved = moved.unwrap_or(failback.since).max(failback.since);
                let is_released = self.offers_data_under_rule()
                    && self.runner.held.is_none()
                    && self.dependency.is_none();
                // If this node will not try the application again, it waits for the resync without
                // a time limit.
                let tries_again = failback.then != StopGoal::Stop || self.settings.retries;
                let stuck = now.since(moved) >= STUCK_LIMIT && tries_again;
                let is_late = self.is_shut_down && now.since(failback.since) >= SHUTDOWN_LIMIT;
                let is_interrupted = is_late || !self.peer_is_started();
                if link == SecondaryProgress::InSync || stuck || is_released || is_interrupted {
                    // An interrupted failback stays pending until both nodes are back.
                    let is_owed = is_interrupted && failback.then == StopGoal::Stop;
                    self.hands_back = link == SecondaryProgress::InSync;
                    self.end_failback(now, is_owed, out);
                }
            }
            MirrorMode::Joining | MirrorMode::Primary { .. } => self.failback = None,
            _ => {}
        }
    }

    /// Writes failed takeovers and unfinished work to the record, for the next run of the daemon.
    /// This function is called after every input and every timeout.
    pub(super) fn note_reminders(&mut self, out: &mut Out<MirrorAction>) {
        if matches!(self.mode, MirrorMode::Primary { .. }) {
            // With `onstartfailure="ignore"`, a node is primary even if its start script failed.
            self.takeover_failure.script = self.runner.start_failed.map(str::to_owned);
            self.after_failure = FailureSequel::Nothing;
        }
        self.is_second_requested &=
            !matches!(self.mode, MirrorMode::Secondary { .. } | MirrorMode::Promoting { .. });
        let unfinished = UnfinishedWork {
            is_second_requested: self.is_second_requested,
            full_resync: self.full_resync,
            stop: self.has_leftovers(),
            failback: self.starts_for_failback(),
            other_witness: self.reach.other_witness,
        };
        if self.runner.record_writer.remind(&self.takeover_failure, unfinished) {
            self.persist(Vec::new(), MirrorRecordPurpose::Application, out);
        }
    }

    /// Returns the start script that failed in the last takeover. During a new attempt, there is
    /// none yet. A secondary still reports it, because only a successful start proves a repair.
    pub(super) fn failed_takeover_script(&self) -> Option<String> {
        let is_trying = self.after_failure != FailureSequel::Nothing && !self.mode.follows()
            || matches!(self.mode, MirrorMode::Primary { .. });
        self.takeover_failure.script.clone().filter(|_| !is_trying)
    }

    /// Returns whether the application did not start or did not last when this node last tried.
    pub(super) fn has_failure_on_record(&self) -> bool {
        self.takeover_failure != Default::default() || self.is_on_probation
    }

    /// Returns whether such a failure still keeps the application away from this node.
    pub(super) fn has_failed_takeover(&self) -> bool {
        self.has_failure_on_record() && !self.second_chance.is_offered()
    }

    fn peer_is_started(&self) -> bool {
        self.summary().is_some_and(|summary| summary.state != State::Stop)
    }

    /// Restarts the time limit of the failback. This function is called when this node has become
    /// primary only to resynchronise the peer.
    pub(super) fn failback_begins(&mut self, now: Instant) {
        self.failback.iter_mut().for_each(|failback| failback.since = now);
    }

    /// Retracts the new generation if the promotion failed before the data path was open.
    pub(super) fn retract(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let PromotionStage::Opening { before: Some(before) } = std::mem::take(&mut self.promotion)
        else {
            return;
        };
        if !self.settings.procedure_options.replicated || mutant::active(Mutant::NoFailback) {
            return;
        }
        self.persist(vec![RecordChange::Retract(before)], MirrorRecordPurpose::Note, out);
        if self.peer.alive {
            // Delay the next attempt, so that the peer has time to take over. The peer consented to
            // this node's promotion, and must wait one heartbeat timeout after that consent.
            self.prepare_at = now + self.settings.timeout.max(SWAP_LIMIT / 4) * 2;
        }
    }
}
