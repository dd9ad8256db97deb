//! Orders of administrators: start, stop, restart, stopstart, forcestop, drain, undrain.

use super::{FarmMode, FarmModule, procedure};
use crate::{
    effect::{Effect, ModuleOrder},
    event::{Actor, EventKind, ModuleAction},
    machine::Out,
    module::{procedure::StopGoal, runner::ModuleKind},
    status::{DrainState, OrderRefusal, StateReason, WaitReason},
    time::Instant,
};

impl FarmModule {
    pub(super) fn refusal(&self, order: ModuleOrder) -> Option<OrderRefusal> {
        let stopped = self.mode == FarmMode::Stopped || self.runner.start_after_cleaning.is_some();
        let (state, phase) = self.shown();
        match order {
            ModuleOrder::Start if self.settings.own.is_none() => Some(OrderRefusal::NotAMember),
            ModuleOrder::Start if !stopped => Some(OrderRefusal::Started(state, phase)),
            ModuleOrder::Prim { .. } | ModuleOrder::Second { .. } | ModuleOrder::Swap => {
                Some(OrderRefusal::NoPrimary)
            }
            ModuleOrder::Stop | ModuleOrder::Shutdown | ModuleOrder::ForceStop if stopped => {
                Some(OrderRefusal::StoppedAlready)
            }
            ModuleOrder::StopStart if stopped => Some(OrderRefusal::Stopped),
            ModuleOrder::Restart | ModuleOrder::Drain { .. } | ModuleOrder::Undrain
                if self.mode != FarmMode::Up =>
            {
                Some(OrderRefusal::NotUp(state, phase))
            }
            ModuleOrder::Drain { .. } if !self.settings.filtered() => {
                Some(OrderRefusal::NoSharedAddress)
            }
            ModuleOrder::Drain { .. } if self.drain != DrainState::No => {
                Some(OrderRefusal::DrainedAlready)
            }
            ModuleOrder::Drain { .. } if !self.others_share() => Some(OrderRefusal::NobodyElse),
            ModuleOrder::Undrain if self.drain == DrainState::No => Some(OrderRefusal::NotDrained),
            _ => None,
        }
    }

    fn others_share(&self) -> bool {
        let others = self.settings.own.map(|own| self.view.sharing.without(own));
        others.is_some_and(|others| !others.is_empty())
    }

    pub(super) fn obey(
        &mut self,
        now: Instant,
        order: ModuleOrder,
        by: Actor,
        out: &mut Out<Effect>,
    ) {
        if self.busy() && order != ModuleOrder::ForceStop {
            return self.put_off(now, order, by);
        }
        self.runner.patience = self.runner.patience.filter(|_| self.runner.pending.is_some());
        self.abandon_start();
        let action = match order {
            ModuleOrder::Stop | ModuleOrder::Shutdown => ModuleAction::Stop,
            ModuleOrder::ForceStop => ModuleAction::ForceStop,
            ModuleOrder::Restart => ModuleAction::Restart,
            ModuleOrder::StopStart => ModuleAction::StopStart,
            ModuleOrder::Drain { .. } => ModuleAction::Drain,
            ModuleOrder::Undrain => ModuleAction::Undrain,
            // Start: orders that a farm does not know are refused before.
            _ => ModuleAction::Start,
        };
        self.runner.ending = StateReason::StoppedBy(by.clone());
        self.notify(EventKind::ActionCalled { action, by }, out);
        match order {
            ModuleOrder::Stop => self.stop_to(now, &StopGoal::Stop, out),
            ModuleOrder::Shutdown => self.stop_to(now, &StopGoal::Shutdown, out),
            ModuleOrder::StopStart => self.stop_to(now, &StopGoal::StartAgain, out),
            ModuleOrder::ForceStop => self.force_stop(now, out),
            ModuleOrder::Restart => {
                self.transition(now, FarmMode::Restarting, StateReason::Restart, out);
                self.begin(now, procedure::restart(self.shape()), out);
            }
            ModuleOrder::Drain { stop } => {
                self.drain = DrainState::Under;
                self.drain_stops = stop;
                self.stale = true;
            }
            ModuleOrder::Undrain => {
                self.drain = DrainState::No;
                self.drain_stops = false;
                self.stale = true;
            }
            _ => self.start(now, out),
        }
    }

    fn start(&mut self, now: Instant, out: &mut Out<Effect>) {
        if self.mode != FarmMode::Stopped || self.settings.own.is_none() {
            return;
        }
        // Stay in WAIT until the checks have looked.
        self.runner.held = self.runner.holds.then_some(WaitReason::Transition);
        self.runner.services = None;
        self.transition(now, FarmMode::Starting, StateReason::Start, out);
        // The first step of the start carries this change.
        self.runner.application_change(false);
        self.begin(now, procedure::start(), out);
    }

    fn force_stop(&mut self, now: Instant, out: &mut Out<Effect>) {
        self.runner.pending = None;
        self.runner.start_after_cleaning = None;
        self.open = false;
        let from = self.shown().0;
        if self.mode == FarmMode::Stopped {
            return;
        }
        self.transition(now, FarmMode::Stopping, StateReason::ForceStop, out);
        self.begin(now, procedure::force_stop(from), out);
    }
}
