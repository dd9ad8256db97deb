//! Orders of administrators: start, prim, second, stop, restart, stopstart, swap, forcestop.

use super::{
    FollowingProgress, Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose, RoleSearch,
    SWAP_LIMIT, SecondaryProgress, failback::PromotionStage, mode::StoppingSecondary,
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

/// Silence, in pulses, after which a peer that was never heard counts as absent at start.
const DISCOVERY_PULSES: u32 = 4;

impl Mirror {
    pub(super) fn refusal(&self, command: ModuleCommand) -> Option<CommandRefusal> {
        let stopped = match self.mode {
            MirrorMode::Fencing { .. } => self.runner.start_after_cleaning == Some(false),
            _ => self.mode == MirrorMode::Stopped,
        };
        let (state, phase) = self.shown();
        let follows = matches!(self.mode, MirrorMode::Secondary { data: FollowingProgress::Ready });
        match command {
            ModuleCommand::Start | ModuleCommand::Prim { .. } | ModuleCommand::Second { .. } => {
                self.refusal_to_start(command, stopped)
            }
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
        // Carried out after the stop that is under way, or in its place.
        let leaves = self.leaving.is_some() && !matches!(command, ModuleCommand::Prim { .. });
        if self.is_stopping() || leaves {
            return None;
        }
        let started = !stopped && self.runner.start_after_cleaning.is_none();
        let (state, phase) = self.shown();
        let peer = || self.settings.peer_name.clone();
        let copy = self.runner.record_writer.durable().lineage.copy;
        match command {
            ModuleCommand::Start if started && self.mode.runs() => {
                Some(CommandRefusal::Started(state, phase))
            }
            // A module that was started with `second` may be told to choose its role itself.
            ModuleCommand::Start if started && self.search.requested != RequestedRole::Second => {
                Some(CommandRefusal::StartedAndWaits)
            }
            ModuleCommand::Start => None,
            _ if started && !matches!(self.mode, MirrorMode::Waiting(_)) => {
                Some(CommandRefusal::StopFirst(state, phase))
            }
            ModuleCommand::Prim { .. } if self.peer_is_primary() => {
                Some(CommandRefusal::PrimaryElsewhere(peer()))
            }
            ModuleCommand::Prim { force: false, .. } if copy == CopyState::Inconsistent => {
                Some(CommandRefusal::InconsistentCopy)
            }
            // A peer that is starting, or is not heard, may still become primary.
            ModuleCommand::Second { .. }
                if self.summary().is_some_and(|b| !b.serving && b.state == State::Stop) =>
            {
                Some(CommandRefusal::NobodyToFollow(peer()))
            }
            _ => None,
        }
    }

    /// A primary with a sick disk lets no secondary in, but is primary all the same.
    fn peer_is_primary(&self) -> bool {
        self.summary()
            .is_some_and(|summary| summary.open || summary.serving && summary.phase == Phase::Ready)
    }

    /// A `prim` that was given before the primary was heard must not strike when that one reboots.
    pub(super) fn drop_overtaken_command(&mut self, out: &mut Out<MirrorAction>) {
        if matches!(self.search.requested, RequestedRole::Prim { .. })
            && matches!(self.mode, MirrorMode::Starting | MirrorMode::Waiting(_))
            && self.peer_is_primary()
        {
            self.search.requested = RequestedRole::None;
            let refusal = CommandRefusal::PrimaryElsewhere(self.settings.peer_name.clone());
            self.notify(EventKind::Warning(refusal.text(&self.settings.name)), out);
        }
    }

    /// Whether a stop is under way that ends in STOP.
    fn is_stopping(&self) -> bool {
        let stops = |sequence: &RunningProcedure| sequence.goal == Goal::Stopped;
        matches!(self.mode, MirrorMode::Stopping { .. })
            && self.runner.sequence.as_ref().is_some_and(stops)
    }

    pub(super) fn obey(
        &mut self,
        now: Instant,
        command: ModuleCommand,
        by: Actor,
        out: &mut Out<MirrorAction>,
    ) {
        let stops = matches!(
            command,
            ModuleCommand::Stop | ModuleCommand::Shutdown | ModuleCommand::ForceStop
        );
        if let (MirrorMode::Fencing { .. }, Some(start), true) =
            (&self.mode, &mut self.runner.start_after_cleaning, stops)
        {
            // Cleaning up after an earlier run goes on, and now ends in STOP.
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
            let text = "start is ordered: this node stays".to_owned();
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
            return self.put_off(now, command, by);
        }
        if !self.stays(now, command, &by, out) {
            self.obey_now(now, command, by, out);
        }
    }

    /// Carries out an order at once.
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
        if is_promoting {
            self.takeover_failure.script = self.runner.halted.map(str::to_owned);
        }
        match command {
            // The daemon has been restarted, and goes on where it was.
            ModuleCommand::Start if was_started && by == Actor::Administrator => {}
            ModuleCommand::Start | ModuleCommand::Prim { .. } | ModuleCommand::Second { .. } => {
                self.start_anew(&by);
            }
            ModuleCommand::StopStart if by == Actor::Administrator && !is_promoting => {
                self.start_anew(&by);
            }
            ModuleCommand::Shutdown => {
                self.failback = self.failback.take().filter(|f| f.then == StopGoal::Stop);
            }
            _ => {}
        }
        self.is_shut_down = command == ModuleCommand::Shutdown;
        self.abandon_start();
        match command {
            ModuleCommand::Start => self.start(now, RequestedRole::None, by, out),
            ModuleCommand::Prim { full_resync, force } => {
                self.full_resync = full_resync || force;
                self.start(now, RequestedRole::Prim { force }, by, out);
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
                    self.following.swap_until = Some(now + SWAP_LIMIT);
                }
            },
            // Refused above: a mirror has nothing to share.
            ModuleCommand::Drain { .. } | ModuleCommand::Undrain => {}
        }
    }

    /// The application is tried again, in place of a failback. An administrator who orders that has
    /// looked at the failure.
    pub(super) fn start_anew(&mut self, by: &Actor) {
        self.is_second_attempt = self.failback.take().is_some();
        if *by == Actor::Administrator {
            self.takeover_failure = Default::default();
        }
    }

    pub(super) fn start(
        &mut self,
        now: Instant,
        requested: RequestedRole,
        by: Actor,
        out: &mut Out<MirrorAction>,
    ) {
        let action = match requested {
            RequestedRole::None => ModuleAction::Start,
            RequestedRole::Prim { .. } => ModuleAction::Prim,
            RequestedRole::Second => ModuleAction::Second,
        };
        self.notify(EventKind::ActionCalled { action, by }, out);
        self.search = RoleSearch {
            requested,
            discovering_until: now + self.settings.pulse * DISCOVERY_PULSES,
            heir: self.search.heir,
            ..RoleSearch::default()
        };
        self.no_address = None;
        self.runner.services = None;
        self.was_primary_at_start = self.runner.record_writer.durable().was_primary;
        if matches!(self.mode, MirrorMode::Waiting(_)) {
            return self.evaluate(now, out);
        }
        // Stay in WAIT until the checks have looked.
        self.runner.held = self.runner.holds.then_some(WaitReason::Transition);
        self.transition(now, MirrorMode::Starting, StateReason::Start, out);
        // The first step of the start carries this change.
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
            | MirrorMode::FailingBack { link } => {
                let hands_over = clean && self.settings.procedure_options.replicated;
                hands_over.then_some(StoppingSecondary { link, ends: None })
            }
            // The stop scripts may need barriers.
            MirrorMode::Promoting { .. } if self.deferred.is_some() => {
                Some(StoppingSecondary { link: self.need_generation(now), ends: None })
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
            // Fencing kills everything already: only end in STOP.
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
        }
        self.begin(now, procedure::restart(state), out);
    }

    /// A sequence that stopped everything has ended.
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
