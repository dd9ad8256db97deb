//! Orders of administrators: start, prim, second, stop, restart, stopstart, swap, forcestop.

use super::{
    FollowingProgress, Mirror, MirrorAction, MirrorMode, MirrorRecordPurpose, RoleSearch,
    SWAP_LIMIT, SecondaryProgress, handback::PromotionStage, mode::StoppingSecondary,
    primary::KILL_LIMIT,
};
use crate::{
    effect::ModuleOrder,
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
    status::{OrderRefusal, Phase, State, StateReason, WaitReason},
    time::Instant,
};

/// Silence, in pulses, after which a peer that was never heard counts as absent at start.
const DISCOVERY_PULSES: u32 = 4;

impl Mirror {
    pub(super) fn refusal(&self, order: ModuleOrder) -> Option<OrderRefusal> {
        let stopped = match self.mode {
            MirrorMode::Fencing { .. } => self.runner.start_after_cleaning == Some(false),
            _ => self.mode == MirrorMode::Stopped,
        };
        let (state, phase) = self.shown();
        let follows = matches!(self.mode, MirrorMode::Secondary { data: FollowingProgress::Ready });
        match order {
            ModuleOrder::Start | ModuleOrder::Prim { .. } | ModuleOrder::Second { .. } => {
                self.refusal_to_start(order, stopped)
            }
            ModuleOrder::Stop | ModuleOrder::Shutdown | ModuleOrder::ForceStop => {
                stopped.then_some(OrderRefusal::StoppedAlready)
            }
            ModuleOrder::StopStart => stopped.then_some(OrderRefusal::Stopped),
            ModuleOrder::Restart => {
                let runs = follows || matches!(self.mode, MirrorMode::Primary { .. });
                (!runs).then_some(OrderRefusal::NotReady(state, phase))
            }
            ModuleOrder::Swap => {
                let pair =
                    follows || self.mode == MirrorMode::Primary { link: SecondaryProgress::InSync };
                (!pair).then_some(OrderRefusal::NoRolesToSwap(state, phase))
            }
            ModuleOrder::Drain { .. } | ModuleOrder::Undrain => Some(OrderRefusal::NotAFarm),
        }
    }

    fn refusal_to_start(&self, order: ModuleOrder, stopped: bool) -> Option<OrderRefusal> {
        // Carried out after the stop that is under way, or in its place.
        let leaves = self.leaving.is_some() && !matches!(order, ModuleOrder::Prim { .. });
        if self.is_stopping() || leaves {
            return None;
        }
        let started = !stopped && self.runner.start_after_cleaning.is_none();
        let (state, phase) = self.shown();
        let peer = || self.settings.peer_name.clone();
        let copy = self.runner.keeper.durable().lineage.copy;
        match order {
            ModuleOrder::Start if started && self.mode.runs() => {
                Some(OrderRefusal::Started(state, phase))
            }
            // A module that was started with `second` may be told to choose its role itself.
            ModuleOrder::Start if started && self.search.requested != RequestedRole::Second => {
                Some(OrderRefusal::StartedAndWaits)
            }
            ModuleOrder::Start => None,
            _ if started && !matches!(self.mode, MirrorMode::Waiting(_)) => {
                Some(OrderRefusal::StopFirst(state, phase))
            }
            ModuleOrder::Prim { .. } if self.peer_is_primary() => {
                Some(OrderRefusal::PrimaryElsewhere(peer()))
            }
            ModuleOrder::Prim { force: false, .. } if copy == CopyState::Inconsistent => {
                Some(OrderRefusal::HalfCopied)
            }
            // A peer that is starting, or is not heard, may still become primary.
            ModuleOrder::Second { .. }
                if self.beat().is_some_and(|b| !b.serving && b.state == State::Stop) =>
            {
                Some(OrderRefusal::NobodyToFollow(peer()))
            }
            _ => None,
        }
    }

    /// A primary with a sick disk lets no secondary in, but is primary all the same.
    fn peer_is_primary(&self) -> bool {
        self.beat().is_some_and(|beat| beat.open || beat.serving && beat.phase == Phase::Ready)
    }

    /// A `prim` that was given before the primary was heard must not strike when that one reboots.
    pub(super) fn drop_overtaken_order(&mut self, out: &mut Out<MirrorAction>) {
        if matches!(self.search.requested, RequestedRole::Prim { .. })
            && matches!(self.mode, MirrorMode::Starting | MirrorMode::Waiting(_))
            && self.peer_is_primary()
        {
            self.search.requested = RequestedRole::None;
            let refusal = OrderRefusal::PrimaryElsewhere(self.settings.peer_name.clone());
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
        order: ModuleOrder,
        by: Actor,
        out: &mut Out<MirrorAction>,
    ) {
        let stops =
            matches!(order, ModuleOrder::Stop | ModuleOrder::Shutdown | ModuleOrder::ForceStop);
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
        if matches!(order, ModuleOrder::Start | ModuleOrder::Second { .. })
            && self.leaving.take().is_some()
        {
            let text = "start is ordered: this node stays".to_owned();
            return self.notify(EventKind::Message(text), out);
        }
        if matches!(order, ModuleOrder::Stop | ModuleOrder::ForceStop) {
            self.owe_failback_if_starting(now);
        }
        let resumes = matches!(self.mode, MirrorMode::Resuming { .. });
        if self.busy() && (order != ModuleOrder::ForceStop || resumes) {
            if script::is_stopped_by(order) && self.promotion == PromotionStage::Starting {
                self.promotion = PromotionStage::StopOrdered;
            }
            return self.put_off(now, order, by);
        }
        if !self.stays(now, order, &by, out) {
            self.obey_now(now, order, by, out);
        }
    }

    /// Carries out an order at once.
    pub(super) fn obey_now(
        &mut self,
        now: Instant,
        order: ModuleOrder,
        by: Actor,
        out: &mut Out<MirrorAction>,
    ) {
        self.runner.patience = self.runner.patience.filter(|_| self.runner.pending.is_some());
        let was_started = self.runner.keeper.durable().started
            && self.runner.reason == StateReason::DaemonStarted;
        let is_promoting = matches!(self.mode, MirrorMode::Promoting { .. });
        if is_promoting {
            self.takeover_failure.script = self.runner.halted.map(str::to_owned);
        }
        match order {
            // The daemon has been restarted, and goes on where it was.
            ModuleOrder::Start if was_started && by == Actor::Administrator => {}
            ModuleOrder::Start | ModuleOrder::Prim { .. } | ModuleOrder::Second { .. } => {
                self.start_anew(&by);
            }
            ModuleOrder::StopStart if by == Actor::Administrator && !is_promoting => {
                self.start_anew(&by);
            }
            ModuleOrder::Shutdown => {
                self.failback = self.failback.take().filter(|f| f.then == StopGoal::Stop);
            }
            _ => {}
        }
        self.is_shut_down = order == ModuleOrder::Shutdown;
        self.abandon_start();
        match order {
            ModuleOrder::Start => self.start(now, RequestedRole::None, by, out),
            ModuleOrder::Prim { full_resync, force } => {
                self.full_resync = full_resync || force;
                self.start(now, RequestedRole::Prim { force }, by, out);
            }
            ModuleOrder::Second { full_resync } => {
                self.full_resync = full_resync;
                self.start(now, RequestedRole::Second, by, out);
            }
            ModuleOrder::Stop => {
                self.stop_to_stop(now, StopGoal::Stop, (ModuleAction::Stop, by), out)
            }
            ModuleOrder::Shutdown => {
                self.stop_to_stop(now, StopGoal::Shutdown, (ModuleAction::Stop, by), out);
            }
            ModuleOrder::StopStart => {
                self.stop_to_stop(now, StopGoal::StartAgain, (ModuleAction::StopStart, by), out);
            }
            ModuleOrder::ForceStop => self.force_stop(now, out),
            ModuleOrder::Restart => self.restart(now, by, out),
            ModuleOrder::Swap => match self.mode {
                MirrorMode::Primary { .. } => self.hand_over(now, by, out),
                _ => {
                    self.notify(EventKind::ActionCalled { action: ModuleAction::Swap, by }, out);
                    self.following.swap_until = Some(now + SWAP_LIMIT);
                }
            },
            // Refused above: a mirror has nothing to share.
            ModuleOrder::Drain { .. } | ModuleOrder::Undrain => {}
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
        self.was_primary_at_start = self.runner.keeper.durable().was_primary;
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
        procedure::start(self.settings.shape, procedure::StartOptions { repeats_stop, is_failback })
    }

    fn stop_to_stop(
        &mut self,
        now: Instant,
        after: StopGoal,
        (action, by): (ModuleAction, Actor),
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
            | MirrorMode::Returning { link } => {
                let hands_over = clean && self.settings.shape.replicated;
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
        let sequence = procedure::stop(self.settings.shape, from, after, clean);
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
                Some(DeferredRequest::Order(ModuleOrder::Stop, Actor::Administrator));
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
        self.begin(now, procedure::force_stop(self.settings.shape, from, may_run), out);
        if let Some(Awaited::Order(kill)) =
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
