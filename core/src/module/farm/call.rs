//! Connects a farm to its checks: reports the farm's state to them and carries out their requests.

use super::{FarmMode, FarmModule};
use crate::{
    checks::{RefusedRepairs, checker::RunningClasses, restart_limit::RetryStage},
    effect::Effect,
    machine::Out,
    members::{MemberSet, MemberSlot},
    module::{
        runner::ModuleKind,
        sequence::Goal,
        watch::{CheckedModule, ChecksRequest, ModuleFacts},
    },
    status::State,
    time::Instant,
    wire::message::ApplicationHealth,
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
            is_recording: self.runner.is_recording(),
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
            | ChecksRequest::Depends(_) => {}
            ChecksRequest::Health(health) => self.health = health,
            ChecksRequest::Holds(holds) => self.runner.holds = holds,
        }
        self.settle(now, out);
    }
}

impl FarmModule {
    pub(super) fn members_no_worse_than(&self, limit: ApplicationHealth) -> MemberSet {
        let others = self.roster.counted().map(|(slot, summary)| (slot, summary.health));
        let all = others.chain(self.settings.own.map(|own| (own, self.health)));
        all.filter(|(_, health)| *health <= limit).map(|(slot, _)| slot).collect()
    }

    /// Chooses among the `willing` members. Drained members stand in only if they are all better.
    pub(super) fn choose_sharing(&self, own: MemberSlot, willing: MemberSet) -> MemberSet {
        let others = self.roster.counted();
        let able = others.filter(|(_, it)| it.ready && !it.listening && it.hears.contains(own));
        let best = self.healthiest(able.map(|(slot, _)| slot).chain([own]).collect());
        if best.intersection(willing).is_empty() { best } else { self.healthiest(willing) }
    }

    /// Leaves out each member whose application fails or could die unnoticed, if all of its groups
    /// have a better member. A glitch on the better members neither removes nor readmits one.
    fn healthiest(&self, sharing: MemberSet) -> MemberSet {
        use ApplicationHealth::{BrieflyUnknown, Good, Unknown};
        let is_replaceable = |slot: &MemberSlot| {
            let limit = match self.members_no_worse_than(Unknown).contains(*slot) {
                false => Unknown,
                true if self.view.sharing.contains(*slot) => Good,
                true => BrieflyUnknown,
            };
            let better = sharing.intersection(self.members_no_worse_than(limit));
            let mut groups = self.settings.groups.iter().map(|(_, plan)| plan.hosts());
            !better.is_empty()
                && groups.all(|it| !it.contains(*slot) || !it.intersection(better).is_empty())
        };
        let doubtful = sharing.minus(self.members_no_worse_than(BrieflyUnknown));
        sharing.minus(doubtful.iter().filter(is_replaceable).collect())
    }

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
