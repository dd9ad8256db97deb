//! Connects a farm to its checks: reports the farm's state to them and carries out their requests.

use super::{FarmMode, FarmModule};
use crate::{
    checks::{RefusedRepairs, checker::RunningClasses, restart_limit::RetryStage},
    effect::Effect,
    machine::Out,
    module::{
        runner::ModuleKind,
        sequence::Goal,
        watch::{CheckedModule, ChecksRequest, ModuleFacts},
    },
    status::State,
    time::Instant,
};

impl CheckedModule for FarmModule {
    fn facts(&self) -> ModuleFacts {
        ModuleFacts {
            classes: self.classes(),
            running: self.shown().0 == State::Up,
            stage: match self.mode {
                FarmMode::Stopped => RetryStage::Stopped,
                FarmMode::Up if !self.runner.is_giving_up() => RetryStage::HasRole,
                _ => RetryStage::Changing,
            },
            // A farm has no primary, so a switchover is impossible.
            refused: RefusedRepairs { restart: false, swap: true },
            disk_stalls: false,
            peer_heard: self.roster.peers.iter().any(|peer| self.roster.is_alive(peer.slot)),
            up_to_date: None,
            links_up: 0,
            start_failed: self.runner.halted,
        }
    }

    fn on_checks_request(&mut self, now: Instant, request: ChecksRequest, out: &mut Out<Effect>) {
        self.wake(now);
        match request {
            ChecksRequest::Called(call) => self.called(now, call, out),
            ChecksRequest::Held(reason) => self.runner.hold(reason),
            // A farm has no failover, and no secondary.
            ChecksRequest::Failover(_)
            | ChecksRequest::Probation(_)
            | ChecksRequest::Probes(_)
            | ChecksRequest::Depends(_) => {}
            ChecksRequest::Holds(holds) => self.runner.holds = holds,
        }
        self.settle(now, out);
    }
}

impl FarmModule {
    /// Returns which classes of checkers should run. A checker's class says in which phase of the
    /// module the checker runs. Each class begins to run when its start script has finished.
    fn classes(&self) -> RunningClasses {
        let goal = self.runner.sequence.as_ref().map(|sequence| &sequence.goal);
        match self.mode {
            FarmMode::Stopped | FarmMode::Starting => RunningClasses::NONE,
            FarmMode::Stopping if !matches!(goal, Some(Goal::Waiting(_))) => RunningClasses::NONE,
            FarmMode::Up => RunningClasses { both: true, ..RunningClasses::PRE },
            _ => RunningClasses::PRE,
        }
    }
}
