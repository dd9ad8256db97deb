//! Handles an administrator's commands to a mirror: `start`, `prim`, `second`, `stop`, `restart`,
//! `stopstart`, `swap` and `forcestop`.

use super::{
    FollowingProgress, Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose, RoleSearch,
    SecondaryProgress,
    failback::{FailureSequel, PromotionStage},
    mode::StoppingSecondary,
    primary::KILL_LIMIT,
};
use crate::{
    effect::ModuleCommand,
    event::{Actor, EventKind, ModuleAction},
    generation::CopyState,
    machine::Out,
    module::{
        decide::RequestedRole,
        procedure::{self, StopGoal},
        record::RecordChange,
        runner::{DeferredRequest, ModuleKind},
        script,
        sequence::{Awaited, Goal, RunningProcedure},
    },
    quorum,
    status::{CommandRefusal, Phase, State, StateReason, WaitReason},
    time::Instant,
};

/// A starting module waits this many heartbeat intervals for the peer's first heartbeat. After that
/// time, the peer counts as absent.
const DISCOVERY_PULSES: u32 = 4;

impl Mirror {
    pub(super) fn refusal(&self, command: ModuleCommand) -> Option<CommandRefusal> {
        let stopped = match self.mode {
            MirrorMode::Fencing { .. } => {
                self.runner.start_after_cleaning == Some(false) && self.runner.pending.is_none()
            }
            _ => self.mode == MirrorMode::Stopped,
        };
        let (state, phase) = self.shown();
        let follows = matches!(self.mode, MirrorMode::Secondary { data: FollowingProgress::Ready });
        match command {
            _ if command.is_prim() && self.may_peer_hold_other_lease() => {
                Some(CommandRefusal::WitnessChanging(self.settings.peer_name.clone()))
            }
            ModuleCommand::Start
            | ModuleCommand::Prim { .. }
            | ModuleCommand::PrimRestored { .. }
            | ModuleCommand::Second { .. } => self.refusal_to_start(command, stopped),
            ModuleCommand::Stop | ModuleCommand::Shutdown | ModuleCommand::ForceStop => {
                stopped.then_some(CommandRefusal::StoppedAlready)
            }
            ModuleCommand::StopStart => stopped.then_some(CommandRefusal::Stopped),
            ModuleCommand::Restart => {
                let runs = follows || matches!(self.mode, MirrorMode::Primary { .. });
                (!runs).then_some(CommandRefusal::NotReady(state, phase))
            }
            ModuleCommand::Swap => {
                let pair =
                    follows || self.mode == MirrorMode::Primary { link: SecondaryProgress::InSync };
                (!pair).then_some(CommandRefusal::NoRolesToSwap(state, phase))
            }
            ModuleCommand::Drain { .. } | ModuleCommand::Undrain => Some(CommandRefusal::NotAFarm),
        }
    }

    fn refusal_to_start(&self, command: ModuleCommand, stopped: bool) -> Option<CommandRefusal> {
        // If a stop is in progress, accept the command and run it afterwards. A secondary may also
        // have delayed its stop (see `leaving.rs`). `start` and `second` are then accepted, and
        // cancel the delayed stop.
        let leaves = self.leaving.is_some() && !command.is_prim();
        if self.is_stopping() || leaves {
            return None;
        }
        let started = !stopped && self.runner.start_after_cleaning.is_none();
        let (state, phase) = self.shown();
        let peer = || self.settings.peer_name.clone();
        let copy = self.runner.record_writer.durable().lineage.copy;
        match command {
            ModuleCommand::Start if self.is_up_for_failback() => None,
            ModuleCommand::Start if started && self.mode.runs() => {
                Some(CommandRefusal::Started(state, phase))
            }
            // If the module was started with `second`, `start` is accepted and lets the module
            // choose its own role.
            ModuleCommand::Start if started && self.search.requested != RequestedRole::Second => {
                Some(CommandRefusal::StartedAndWaits)
            }
            ModuleCommand::Start => None,
            _ if started && !matches!(self.mode, MirrorMode::Waiting(_)) => {
                Some(CommandRefusal::StopFirst(state, phase))
            }
            _ if command.is_prim() && self.peer_is_primary() => {
                Some(CommandRefusal::PrimaryElsewhere(peer()))
            }
            ModuleCommand::Prim { force: false, .. } if copy == CopyState::Inconsistent => {
                Some(CommandRefusal::InconsistentCopy)
            }
            // Refuse only if the peer is known to be stopped. A peer that is starting or not
            // responding may still become primary.
            ModuleCommand::Second { .. }
                if self.summary().is_some_and(|b| !b.serving && b.state == State::Stop) =>
            {
                Some(CommandRefusal::NobodyToFollow(peer()))
            }
            _ => None,
        }
    }

    /// Returns whether the peer is primary. A primary with an unhealthy disk counts too, although
    /// it admits no secondary.
    fn peer_is_primary(&self) -> bool {
        self.summary()
            .is_some_and(|summary| summary.open || summary.serving && summary.phase == Phase::Ready)
    }

    pub(super) fn is_prim_pending(&self) -> bool {
        self.search.requested.is_prim()
            || matches!(self.runner.pending, Some(DeferredRequest::Command(it, _)) if it.is_prim())
    }

    /// Cancels a pending `prim` if the peer turns out to be primary. Otherwise the command would
    /// take effect later, when the peer reboots.
    pub(super) fn cancel_obsolete_prim(&mut self, out: &mut Out<MirrorAction>) {
        if self.search.requested.is_prim()
            && matches!(self.mode, MirrorMode::Starting | MirrorMode::Waiting(_))
            && self.peer_is_primary()
        {
            self.search.requested = RequestedRole::None;
            let refusal = CommandRefusal::PrimaryElsewhere(self.settings.peer_name.clone());
            self.notify(EventKind::Warning(refusal.text(&self.settings.name)), out);
        }
    }

    /// Returns whether the module is on its way to the state STOP.
    fn is_stopping(&self) -> bool {
        let stops = |sequence: &RunningProcedure| sequence.goal == Goal::Stopped;
        matches!(self.mode, MirrorMode::Stopping { .. })
            && self.runner.sequence.as_ref().is_some_and(stops)
    }

    /// Notes the part of an administrator's command that must outlast the daemon. A `prim` does
    /// not, because the peer may have run the application by the time that this node returns.
    fn note_requested_role(&mut self, command: ModuleCommand) {
        if command != ModuleCommand::Shutdown {
            self.is_second_requested = matches!(command, ModuleCommand::Second { .. });
            self.full_resync |= command == ModuleCommand::Second { full_resync: true };
        }
    }

    pub(super) fn obey(
        &mut self,
        now: Instant,
        command: ModuleCommand,
        by: Actor,
        out: &mut Out<MirrorAction>,
    ) {
        if by == Actor::Administrator {
            self.note_requested_role(command);
        }
        let stops = matches!(
            command,
            ModuleCommand::Stop | ModuleCommand::Shutdown | ModuleCommand::ForceStop
        );
        if let (MirrorMode::Fencing { .. }, Some(start), true) =
            (&self.mode, &mut self.runner.start_after_cleaning, stops)
        {
            // The module is still cleaning up after an earlier run of the daemon. Let the cleanup
            // continue, but make it end in STOP.
            *start = false;
            self.runner.pending = None;
            return self.persist(
                vec![RecordChange::Started(false)],
                MirrorRecordPurpose::Note,
                out,
            );
        }
        if matches!(command, ModuleCommand::Start | ModuleCommand::Second { .. })
            && self.leaving.take().is_some()
        {
            let text = "a start was requested, so the pending stop is cancelled".to_owned();
            return self.notify(EventKind::Message(text), out);
        }
        self.leaving.take_if(|_| command == ModuleCommand::StopStart && by == Actor::Administrator);
        let starts_later = command == ModuleCommand::Start && self.is_up_for_failback();
        if let Some(failback) = self.failback.as_mut().filter(|_| starts_later || stops) {
            failback.is_start_requested = starts_later;
        }
        if starts_later {
            let text = "the module will be started when its failback has ended".to_owned();
            return self.notify(EventKind::Message(text), out);
        }
        if matches!(command, ModuleCommand::Stop | ModuleCommand::ForceStop) {
            self.owe_failback_if_starting(now);
        }
        let resumes = matches!(self.mode, MirrorMode::Resuming { .. });
        if self.busy() && (command != ModuleCommand::ForceStop || resumes) {
            if script::is_stopped_by(command) && self.promotion == PromotionStage::Starting {
                self.promotion = PromotionStage::StopRequested;
            }
            return self.defer_command(now, command, by);
        }
        if !self.stays(now, command, &by, out) {
            self.obey_now(now, command, by, out);
        }
    }

    /// Carries out a command immediately.
    pub(super) fn obey_now(
        &mut self,
        now: Instant,
        command: ModuleCommand,
        by: Actor,
        out: &mut Out<MirrorAction>,
    ) {
        self.runner.grace_period =
            self.runner.grace_period.filter(|_| self.runner.pending.is_some());
        let was_started = self.runner.record_writer.durable().started
            && self.runner.reason == StateReason::DaemonStarted;
        let is_promoting = matches!(self.mode, MirrorMode::Promoting { .. });
        let is_starting = is_promoting || matches!(self.mode, MirrorMode::Restarting { .. });
        if let Some(script) = self.runner.halted.filter(|_| is_starting) {
            self.takeover_failure.script = Some(script.to_owned());
            self.after_failure = FailureSequel::Nothing;
        }
        match command {
            // The module was already started before the daemon restarted, so keep any pending
            // failback.
            ModuleCommand::Start if was_started && by == Actor::Administrator => {}
            ModuleCommand::Start | ModuleCommand::Second { .. } => self.cancel_failback(&by),
            _ if command.is_prim() => self.cancel_failback(&by),
            ModuleCommand::StopStart if by == Actor::Administrator && !is_promoting => {
                self.cancel_failback(&by);
            }
            ModuleCommand::Shutdown => {
                self.failback = self.failback.take().filter(|f| f.then == StopGoal::Stop);
            }
            _ => {}
        }
        self.is_shut_down = command == ModuleCommand::Shutdown;
        self.clients.obey(command, &by);
        self.abandon_start();
        match command {
            ModuleCommand::Start => self.start(now, RequestedRole::None, by, out),
            ModuleCommand::Prim { full_resync, force } => {
                self.full_resync = full_resync || force;
                self.start(now, RequestedRole::Prim { force }, by, out);
            }
            ModuleCommand::PrimRestored { only_if_latest } => {
                self.full_resync = true;
                self.start(now, RequestedRole::Restored { only_if_latest }, by, out);
            }
            ModuleCommand::Second { full_resync } => {
                self.full_resync = full_resync;
                self.start(now, RequestedRole::Second, by, out);
            }
            ModuleCommand::Stop => {
                self.stop_to_stop(now, StopGoal::Stop, ModuleAction::Stop, by, out)
            }
            ModuleCommand::Shutdown => {
                self.stop_to_stop(now, StopGoal::Shutdown, ModuleAction::Stop, by, out);
            }
            ModuleCommand::StopStart => {
                self.stop_to_stop(now, StopGoal::StartAgain, ModuleAction::StopStart, by, out);
            }
            ModuleCommand::ForceStop => self.force_stop(now, out),
            ModuleCommand::Restart => self.restart(now, by, out),
            ModuleCommand::Swap => match self.mode {
                MirrorMode::Primary { .. } => self.hand_over(now, by, out),
                _ => {
                    self.notify(EventKind::ActionCalled { action: ModuleAction::Swap, by }, out);
                    self.request_swap(now);
                }
            },
            // `refusal` has already refused these commands, because they apply only to farms.
            ModuleCommand::Drain { .. } | ModuleCommand::Undrain => {}
        }
    }

    /// Cancels a pending failback, because this node will try to start the application again.
    pub(super) fn cancel_failback(&mut self, by: &Actor) {
        self.is_second_attempt = self.failback.take().is_some();
        self.after_failure = match by {
            Actor::Administrator => FailureSequel::Repair,
            _ => FailureSequel::Retry,
        };
    }

    pub(super) fn start(
        &mut self,
        now: Instant,
        requested: RequestedRole,
        by: Actor,
        out: &mut Out<MirrorAction>,
    ) {
        let requested = match requested {
            RequestedRole::None if self.is_second_requested => RequestedRole::Second,
            requested => requested,
        };
        let action = match requested {
            RequestedRole::None => ModuleAction::Start,
            RequestedRole::Prim { .. } | RequestedRole::Restored { .. } => ModuleAction::Prim,
            RequestedRole::Second => ModuleAction::Second,
        };
        self.notify(EventKind::ActionCalled { action, by }, out);
        self.search = RoleSearch {
            requested,
            discovering_until: now + self.settings.pulse * DISCOVERY_PULSES,
            lost_primary_in_sync: self.search.lost_primary_in_sync,
            ..RoleSearch::default()
        };
        self.no_address = None;
        self.runner.services = None;
        self.was_primary_at_start = self.runner.record_writer.durable().was_primary;
        if matches!(self.mode, MirrorMode::Waiting(_)) {
            return self.evaluate(now, out);
        }
        // Stay in WAIT until the checks have evaluated their rules.
        self.runner.held = self.runner.holds.then_some(WaitReason::Transition);
        self.transition(now, MirrorMode::Starting, StateReason::Start, out);
        // The first step of the start procedure writes this change to the record.
        self.runner.application_change(false);
        self.begin(now, self.start_procedure(), out);
    }

    pub(super) fn start_procedure(&self) -> RunningProcedure {
        let is_failback = self.starts_for_failback();
        let repeats_stop = self.has_leftovers() && !is_failback;
        procedure::start(
            self.settings.procedure_options,
            procedure::StartOptions { repeats_stop, is_failback },
        )
    }

    fn stop_to_stop(
        &mut self,
        now: Instant,
        after: StopGoal,
        action: ModuleAction,
        by: Actor,
        out: &mut Out<MirrorAction>,
    ) {
        self.runner.ending = StateReason::StoppedBy(by.clone());
        self.notify(EventKind::ActionCalled { action, by: by.clone() }, out);
        self.search.requested = RequestedRole::None;
        if !self.fails_back(now, &after, &by, out) {
            self.stop_to(now, &after, true, out);
        }
        self.promotion = PromotionStage::None;
    }

    pub(super) fn stop_to(
        &mut self,
        now: Instant,
        after: &StopGoal,
        clean: bool,
        out: &mut Out<MirrorAction>,
    ) {
        if matches!(self.mode, MirrorMode::Acquiring { .. }) {
            out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
        }
        let parting = match self.mode {
            MirrorMode::Primary { link }
            | MirrorMode::Restarting { link }
            | MirrorMode::Promoting { link: Some(link), .. }
            | MirrorMode::FailingBack { link } => {
                let hands_over = clean && self.settings.procedure_options.replicated;
                hands_over.then_some(StoppingSecondary { link, ends: None })
            }
            // The stop scripts may issue barriers (such as `fsync`). A barrier cannot complete
            // until the deferred generation is recorded.
            MirrorMode::Promoting { .. } if self.deferred.is_some() => {
                if !self.are_both_on_record() && !self.may_silent_peer_return() {
                    self.need_generation(now);
                }
                self.peer_lost_at = now;
                Some(StoppingSecondary { link: SecondaryProgress::PeerLost, ends: None })
            }
            MirrorMode::Stopping { parting, .. } => {
                parting.map(|parting| StoppingSecondary { ends: None, ..parting })
            }
            _ => None,
        };
        self.runner.sequence = None;
        self.runner.later.clear();
        let from = self.mode.role();
        let sequence = procedure::stop(self.settings.procedure_options, from, after, clean);
        self.transition(now, MirrorMode::Stopping { parting, from }, after.reason(), out);
        self.stop_goal = Some(after.clone());
        self.begin(now, sequence, out);
    }

    fn force_stop(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        self.notify(
            EventKind::ActionCalled { action: ModuleAction::ForceStop, by: Actor::Administrator },
            out,
        );
        if matches!(self.mode, MirrorMode::Acquiring { .. }) {
            out.push(MirrorAction::Quorum(quorum::QuorumInput::Release));
        }
        if matches!(self.mode, MirrorMode::Fencing { .. }) {
            // Fencing already kills everything. It is enough to make the module go to STOP
            // afterwards.
            self.runner.pending =
                Some(DeferredRequest::Command(ModuleCommand::Stop, Actor::Administrator));
            return;
        }
        self.runner.pending = None;
        self.runner.ending = StateReason::StoppedByForce;
        self.runner.later.clear();
        self.owe_failback_if_promoting(now);
        let from = self.mode.role();
        let mode = MirrorMode::Stopping { parting: None, from };
        self.transition(now, mode, StateReason::ForceStop, out);
        (self.stop_goal, self.leaving_is_forced) = (Some(StopGoal::Stop), true);
        let may_run = self.application || self.has_leftovers();
        self.begin(now, procedure::force_stop(self.settings.procedure_options, from, may_run), out);
        if let Some(Awaited::Command(kill)) =
            self.runner.sequence.as_ref().and_then(RunningProcedure::awaited)
        {
            self.blockable.insert(kill, now + KILL_LIMIT);
        }
    }

    fn restart(&mut self, now: Instant, by: Actor, out: &mut Out<MirrorAction>) {
        self.notify(EventKind::ActionCalled { action: ModuleAction::Restart, by }, out);
        let state = self.shown().0;
        if let MirrorMode::Primary { link } = self.mode {
            self.transition(now, MirrorMode::Restarting { link }, StateReason::Restart, out);
            self.suspend_resync(now, out);
        }
        self.begin(now, procedure::restart(state), out);
    }

    /// Enters WAIT after a procedure has stopped everything.
    pub(super) fn stopped_to_wait(
        &mut self,
        now: Instant,
        reason: WaitReason,
        out: &mut Out<MirrorAction>,
    ) {
        self.transition(now, MirrorMode::Waiting(reason.clone()), reason.clone().into(), out);
        self.search.refused = Some(reason).filter(|r| *r != WaitReason::Transition);
    }
}
