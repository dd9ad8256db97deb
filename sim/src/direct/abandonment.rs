//! Checks the property `comes-back`: at a site without staff, the application stays down only if no
//! node could run it, or if the wait is [unavoidable](super::waits).
//!
//! The faults of a plan end, which would hide a wait for a repair. An *abandonment* therefore
//! copies the simulation at a random moment, perhaps adds a [`LastingFault`], and never repairs
//! anything in the copy. The original run is not affected.

use std::time::Duration;

use havre_core::{
    effect::{ModuleCommand, ScriptName},
    status::{Phase, State},
};

use super::{
    DirectEngine, MODULE, event::MachineInput, lone_fault::LoneFault, service::ServiceMeter,
    waits::UnavoidableWait,
};
use crate::{
    chance::{Chance, DrawPurpose},
    conditions::ScenarioMachines,
    disk::DiskFaults,
    expect::{Condition, Property},
    net::HostId,
    oracle::ObservedCluster,
    plan::{CheckStep, PlanAction, Policy, RunPlan, ScriptFault, ScriptKind},
    time::SimTime,
};

/// The longest outage without a reason. It covers the longest pause between two retries.
const OUTAGE_MAX: Duration = Duration::from_mins(12);
/// After this time and two heartbeat timeouts, every fault has had its effect on the service.
const SETTLING: Duration = Duration::from_secs(8);
/// An abandonment follows one in this many faults and changes of state.
const RARITY: u64 = 16;
/// During a membership change, one also follows one in this many events of any kind.
const RARITY_IN_CHANGE: u64 = 64;
const ABANDONMENTS_MAX: u32 = 6;
/// A farm has come back when working nodes have had all of its clients for this long.
const FARM_STEADY: Duration = Duration::from_secs(20);
const LOOK_PERIOD: Duration = Duration::from_secs(2);

/// The fault that hits one machine when it is abandoned.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LastingFault {
    Death,
    /// The application dies, and every start script fails.
    FailingStarts,
    /// The application dies, and never appears again although its start script succeeds.
    BrokenApplication,
    /// The application dies for good, and its checkers cannot probe it.
    UnnoticedDeath,
}

impl LastingFault {
    const OF_APPLICATION: [Self; 3] =
        [Self::FailingStarts, Self::BrokenApplication, Self::UnnoticedDeath];

    fn describe(self, host: HostId) -> String {
        match self {
            Self::Death => format!("{host} dies"),
            Self::FailingStarts => format!("every start fails on {host}"),
            Self::BrokenApplication => format!("the application breaks on {host}"),
            Self::UnnoticedDeath => format!("the application and its checkers break on {host}"),
        }
    }
}

pub(super) struct Abandonments {
    shown: [Option<(State, Phase)>; 2],
    has_formed: bool,
    count: u32,
    lone_fault: Option<LoneFault>,
    heir: Option<HostId>,
}

impl Abandonments {
    /// Returns `None` unless the plan has an unattended farm, or an unattended mirror with a
    /// witness, which nobody stops.
    pub(super) fn of(plan: &RunPlan) -> Option<Self> {
        use ModuleCommand::{Drain, ForceStop, Stop};
        let setup = &plan.setup;
        let mut actions = plan.steps.iter().map(|step| &step.action);
        let applies = setup.unattended
            && (setup.farm.is_some() || setup.policy == Policy::Lease && setup.failover)
            && plan.expect.judged().contains(&Property::ComesBack)
            && !actions.any(|it| {
                matches!(
                    it,
                    PlanAction::Command { command: Stop | ForceStop | Drain { stop: true }, .. }
                )
            });
        applies.then_some(Self {
            shown: [None; 2],
            has_formed: false,
            count: 0,
            lone_fault: None,
            heir: None,
        })
    }

    /// Call this between two events, and after the last.
    pub(super) fn try_if_due(&mut self, direct: &mut DirectEngine<'_>) {
        let shown =
            HostId::DATA.map(|host| direct.machines[host.index()].node()?.node.shown(MODULE));
        let is_occasion = std::mem::replace(&mut self.shown, shown) != shown
            || direct.queue.peek().is_some_and(|(_, next)| direct.disturbs(next));
        if direct.plan.setup.farm.is_none() {
            self.try_heir(direct, is_occasion);
        }
        self.has_formed = self.has_formed || direct.has_formed();
        let chance = Chance::new(direct.seed, DrawPurpose::Fault, direct.events);
        let is_drawn = self.count < ABANDONMENTS_MAX
            && (is_occasion && chance.below(0, RARITY) == 0
                || direct.roster.is_changing() && chance.below(0, RARITY_IN_CHANGE) == 0);
        let is_last = direct.ended && !direct.control.settled;
        if !(self.has_formed && (is_drawn || is_last) && direct.oracle().violations().is_empty()) {
            return;
        }
        self.count += 1;
        let victim = direct.draw_lasting_fault(chance).filter(|_| !is_last);
        if let Err(harm) = direct.copy_without_plan().comes_back(victim, None) {
            let fault = victim.map(|(host, it)| it.describe(host) + " and ").unwrap_or_default();
            direct.violated(Property::ComesBack, format!("if {fault}nothing is repaired, {harm}"));
        }
    }

    /// After a [`LoneFault`], kills the heir's peer on every occasion.
    fn try_heir(&mut self, direct: &mut DirectEngine<'_>, is_occasion: bool) {
        let heir = self.lone_fault.and_then(|it| it.heir(direct));
        let has_changed = std::mem::replace(&mut self.heir, heir) != heir;
        let needs_death = self.lone_fault.is_some_and(LoneFault::needs_death);
        if let Some(heir) = heir.filter(|_| is_occasion && needs_death || has_changed)
            && !self.lone_fault.is_some_and(|it| it.must_outdate_heir(direct))
        {
            let (peer, fate) = (heir.other(), if needs_death { "dies" } else { "is cut off" });
            let victim = needs_death.then_some((peer, LastingFault::Death));
            if let Err(harm) = direct.copy_without_plan().comes_back(victim, Some(heir)) {
                let text = format!("if {peer} {fate} before it has written alone, {harm}");
                direct.violated(Property::ComesBack, text);
            }
        }
        self.lone_fault.take_if(|_| has_changed && heir.is_none());
        if let Some((_, next)) = direct.queue.peek().filter(|(_, next)| direct.disturbs(next))
            && !self.lone_fault.is_some_and(|it| it.outlasts(direct, next))
        {
            (self.lone_fault, self.heir) = (LoneFault::of(direct, next), None);
        }
    }
}

impl DirectEngine<'_> {
    fn has_formed(&self) -> bool {
        match self.plan.setup.farm {
            Some(_) => self.service.last.is_some(),
            None => {
                self.holds(Condition::InSync)
                    && self.witness_record().is_some_and(|it| it.generation.is_some())
            }
        }
    }

    fn draw_lasting_fault(&self, chance: Chance) -> Option<(HostId, LastingFault)> {
        if let Some(host) = self.members().get(chance.below(1, 5) as usize) {
            return Some((*host, LastingFault::Death));
        }
        // Only a checker can notice these faults, and only retries outlast them.
        let is_handled = !self.application_subjects().is_empty()
            && self.plan.setup.restart_limit.retry.is_some()
            && self.roster.is_fixed();
        let nodes = self.plan.setup.nodes();
        let host = nodes[chance.below(2, nodes.len() as u64) as usize];
        let fault = LastingFault::OF_APPLICATION.get(chance.below(3, 5) as usize)?;
        (is_handled && self.is_live(host)).then_some((host, *fault))
    }

    fn break_application(&mut self, host: HostId, fault: LastingFault) {
        let steps: &[CheckStep] = match fault {
            LastingFault::Death => &[],
            LastingFault::FailingStarts => {
                let endless = (ScriptKind::Start, ScriptFault::Fail, u32::MAX);
                self.machines[host.index()].os.faults.push(endless);
                &[CheckStep::Breaks]
            }
            LastingFault::BrokenApplication => &[CheckStep::Breaks],
            LastingFault::UnnoticedDeath => &[CheckStep::Silent, CheckStep::Breaks],
        };
        // Nothing could tell a working node that cannot be probed from a dead one.
        if fault != LastingFault::Death {
            let nodes = self.plan.setup.nodes();
            nodes.into_iter().for_each(|it| self.application_started(it, ScriptName::StartBoth));
        }
        for subject in self.application_subjects() {
            steps.iter().for_each(|step| _ = self.subject_changes(host, &subject, *step));
        }
    }

    /// Ends the faults that need no repair. Dead machines, cuts, failed checks, and disks that are
    /// full or broken for good remain.
    fn end_passing_faults(&mut self) {
        self.end_weather();
        self.client.on = true;
        for host in self.plan.setup.daemons() {
            let machine = &mut self.machines[host.index()];
            machine.lag_us = 0;
            machine.os.faults.clear();
            let faults = machine.disk.faults;
            for op in Vec::from_iter(machine.os.scripts.iter().map(|script| script.op)) {
                self.later(host, 500_000, MachineInput::ScriptEnds { op });
            }
            if !faults.full && !faults.is_broken() {
                self.set_disk_faults(host, DiskFaults::default());
            }
            self.daemon_starts(host);
        }
    }

    fn farm_comes_back(mut self, limit: SimTime) -> anyhow::Result<()> {
        let mut served_since = self.now;
        while self.now.since(served_since) < FARM_STEADY {
            self.service = ServiceMeter::from(self.now);
            self.advance(self.now + LOOK_PERIOD);
            if self.service.outage(self.now) < LOOK_PERIOD / 2 {
                continue;
            }
            served_since = self.now;
            let mut nodes = self.plan.setup.nodes().into_iter();
            let Some(host) = nodes.find(|it| self.is_fit(*it)) else { return Ok(()) };
            anyhow::ensure!(
                self.now < limit,
                "{host} is healthy, but some clients have no working node: {}",
                self.cluster_status(),
            );
        }
        Ok(())
    }

    fn comes_back(
        mut self,
        victim: Option<(HostId, LastingFault)>,
        heir: Option<HostId>,
    ) -> anyhow::Result<()> {
        if let Some((host, LastingFault::Death)) = victim {
            self.power_fails(host);
        }
        heir.inspect(|host| _ = self.power_returns(*host));
        self.end_passing_faults();
        victim.inspect(|(host, fault)| self.break_application(*host, *fault));
        let (settled, limit) =
            (self.now + SETTLING + self.plan.setup.timeout * 2, self.now + OUTAGE_MAX);
        if self.plan.setup.farm.is_some() {
            return self.farm_comes_back(limit);
        }
        // A further module replicates nothing, so it cannot run without a vote.
        let needs_vote = self.has_dependency();
        let last_man =
            self.plan.setup.mirror_nodes().find(|host| !needs_vote && self.is_last_man(*host));
        self.advance(settled);
        loop {
            self.advance(self.now + LOOK_PERIOD);
            let acknowledged = self.oracle().ledger().last_ack();
            if acknowledged.is_some_and(|(at, host)| at >= settled && self.serves_clients(host)) {
                let loss = (0..self.plan.setup.load.blocks).find_map(|block| self.loss(block));
                return loss.map_or(Ok(()), |wrong| Err(wrong.into()));
            }
            let should_serve = |host: &HostId| {
                let excuses = |wait| heir != Some(*host) || wait == UnavoidableWait::NoVote;
                // A primary that has lost its clients had no reason to write without its heir.
                let is_owed = heir == Some(*host) && victim.is_none() && self.is_fit(*host);
                (is_owed || self.could_serve(*host) || self.could_catch_up(*host))
                    && !self.awaits_settings(*host)
                    && !self.awaits_unheard_dependency(*host)
                    && (last_man == Some(*host)
                        || !self.unavoidable_wait(*host).is_some_and(excuses))
            };
            let mut holders = self
                .plan
                .setup
                .mirror_nodes()
                .filter(|it| self.roster.is_fixed() || self.module(*it).is_some());
            let Some(host) = holders.find(should_serve) else { return Ok(()) };
            anyhow::ensure!(
                self.now < limit,
                "{host} is healthy and has or could get all data, but no node serves: {}",
                self.cluster_status(),
            );
        }
    }
}
