//! Runs a scenario file on the servers of `havre lab try`, with the module's real application.
//!
//! The host `a` is the node that runs the application when the scenario begins. Every duration is
//! stretched by the ratio of the laboratory's heartbeat timeout to the scenario's.

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use havre_core::status::{ModuleStatus, Phase, State};
use havre_sim::{
    disk::{DiskArea, DiskFaults},
    expect::Condition,
    net::{HostId, LinkConditions},
    plan::{DiskStep, PlanAction, PlanStep, Policy, RunPlan, Selector, Start, When},
    scenario::{self, step_text},
    time::SimTime,
};

use super::{
    driving::{InjectedFaults, LastingFault, ServerFault, ServerName, WITNESS},
    fitting::FittedModule,
    site::{NODES, TriedSite},
};

const CLIENT: usize = 3;
const POLL: Duration = Duration::from_millis(50);
/// `primary serves` needs a successful call of the client within this time.
const SILENCE_MAX: Duration = Duration::from_secs(2);

pub(super) fn load(files: &[PathBuf]) -> Result<Vec<RunPlan>> {
    files.iter().map(|file| Ok(scenario::load(file)?.plan)).collect()
}

/// Returns why the scenario cannot run against the module, or `None` if it can.
pub(super) fn obstacle(plan: &RunPlan, module: &FittedModule) -> Option<String> {
    let setup = &plan.setup;
    let why = if setup.farm.is_some() || module.is_farm() {
        "only mirrors can be tried with a scenario".to_owned()
    } else if setup.start != Start::Pair || setup.policy != Policy::Lease {
        "the laboratory starts a pair with a witness".to_owned()
    } else if !plan.expect.violated.is_empty() || setup.needs_simulator() {
        "`violated`, `count`, `files`, `replicated` and `new_machines` need the simulator"
            .to_owned()
    } else {
        let step = plan.steps.iter().find(|step| !is_possible(step))?;
        let line = step.line.map_or_else(String::new, |line| format!("line {line}: "));
        format!("{line}{} is not possible with a real application", step_text(step))
    };
    Some(format!("{}: {why}", plan.name))
}

fn is_possible(step: &PlanStep) -> bool {
    use Condition::{
        CopiesIdentical, HoldsAddress, Idle, InSync, NobodyServes, PrimaryServes, Runs, State,
        Waits,
    };
    let is_known = |it: &Condition| {
        matches!(it, HoldsAddress(_) | State(..) | Runs(_) | Idle(_) | Waits(..))
            || matches!(it, PrimaryServes | NobodyServes | InSync | CopiesIdentical)
    };
    let is_action_possible = match &step.action {
        PlanAction::Cut { net, .. } => net.is_none(),
        PlanAction::Weather { weather, net, .. } => {
            let lossy = LinkConditions { loss_ppm: weather.loss_ppm, ..LinkConditions::default() };
            net.is_none() && *weather == lossy
        }
        PlanAction::PowerCut { in_write, .. } => !in_write,
        // systemd restarts a daemon after a second.
        PlanAction::Crash { back_after, .. } => back_after.is_some_and(|it| it.as_secs() <= 1),
        PlanAction::Disk { fault, .. } => disk_fault(*fault, ServerName::Node1).is_some(),
        PlanAction::Expect { conditions, .. } | PlanAction::Hold { conditions, .. } => {
            conditions.iter().all(is_known)
        }
        PlanAction::Load(_) => step.line.is_none(),
        PlanAction::Heal { .. } | PlanAction::HealAll | PlanAction::Isolate(_) => true,
        PlanAction::PowerOn(_) | PlanAction::Pause { .. } | PlanAction::Resume(_) => true,
        PlanAction::Command { .. } | PlanAction::Calm | PlanAction::Settled | PlanAction::End => {
            true
        }
        _ => false,
    };
    is_action_possible && !matches!(step.when, When::Event { .. })
}

fn disk_fault(step: DiskStep, server: ServerName) -> Option<ServerFault> {
    let DiskStep::Faults(faults) = step else { return None };
    let data = DiskFaults { area: DiskArea::Data, ..DiskFaults::default() };
    let known = [
        (DiskFaults::default(), ServerFault::HealDisk { server }),
        (data.failing(), ServerFault::FailedDisk { server }),
        (DiskFaults { hangs: true, ..data }, ServerFault::HangingDisk { server }),
        (DiskFaults { full: true, ..data }, ServerFault::FullDisk { server }),
    ];
    known.into_iter().find(|(known, _)| *known == faults).map(|(_, fault)| fault)
}

/// What ends a fault that has a duration.
enum FaultEnd {
    Fault(ServerFault),
    Loss(Vec<(usize, usize)>),
}

struct ScriptedRun<'s, 'm> {
    site: &'s mut TriedSite<'m>,
    faults: InjectedFaults,
    /// The number of the node `a`.
    first: usize,
    stretch: f64,
    ends: Vec<(Instant, FaultEnd)>,
    /// The links on which the current step drops frames, and how many they had dropped before it.
    lossy: Option<(Vec<(usize, usize)>, u64)>,
}

/// A fault that has done nothing, so that the scenario has not tested what it claims to test.
#[derive(Debug, thiserror::Error)]
#[error("{0} had no effect")]
pub(super) struct IneffectiveStep(String);

/// Runs a scenario that has no [`obstacle`]. Afterwards, both nodes are back in service.
pub(super) fn play(site: &mut TriedSite<'_>, plan: &RunPlan) -> Result<()> {
    let faults = InjectedFaults::default();
    let first = faults.primary(site).context("there is no primary")?;
    let stretch = site.module.timeout.as_secs_f64() / plan.setup.timeout.as_secs_f64();
    if !plan.expect.sometimes.is_empty() {
        site.remarks.push("`sometimes` was not checked".to_owned());
    }
    let mut run = ScriptedRun { site, faults, first, stretch, ends: Vec::new(), lossy: None };
    let mut link_faults = Vec::new();
    let begun = Instant::now();
    for step in &plan.steps[scenario::first_steps(Start::Pair).len()..] {
        let due = match step.when {
            When::At(at) => begun + at.since(SimTime::ZERO).mul_f64(stretch),
            When::After(span) | When::Event { delay: span, .. } => run.after(span),
        };
        let line = step.line.map_or_else(String::new, |line| format!("line {line}: "));
        let done = run.wait(due, |_| Ok(false)).and_then(|_| run.act(&step.action));
        done.with_context(|| format!("{line}{}", step_text(step)))?;
        link_faults.extend(run.lossy.take().map(|it| (format!("{line}{}", step_text(step)), it)));
    }
    run.faults.inject(run.site, ServerFault::Repair)?;
    for (step, (pairs, before)) in link_faults {
        ensure!(run.faults.dropped(run.site, &pairs)? > before, IneffectiveStep(step));
    }
    Ok(())
}

impl ScriptedRun<'_, '_> {
    fn after(&self, span: Duration) -> Instant {
        Instant::now() + span.mul_f64(self.stretch)
    }

    /// Ends the faults that are due, until `is_done` or `end`. Returns whether `is_done`.
    fn wait(&mut self, end: Instant, is_done: impl Fn(&Self) -> Result<bool>) -> Result<bool> {
        loop {
            while let Some(due) = self.ends.iter().position(|(at, _)| *at <= Instant::now()) {
                match self.ends.remove(due).1 {
                    FaultEnd::Fault(fault) => self.faults.inject(self.site, fault)?,
                    FaultEnd::Loss(pairs) => self.faults.lose(self.site, &pairs, 0)?,
                }
            }
            if let Some(two) = self.site.watch.two_ran() {
                bail!("{two}");
            }
            let (is_late, is_done) = (Instant::now() >= end, is_done(self)?);
            if is_done || is_late {
                return Ok(is_done);
            }
            std::thread::sleep(POLL);
        }
    }

    fn servers(&self, who: Selector) -> Vec<usize> {
        let primary = || self.faults.primary(self.site);
        match who {
            Selector::Host(HostId::A) => vec![self.first],
            Selector::Host(HostId::B) => vec![1 - self.first],
            Selector::Host(HostId::W) | Selector::CurrentWitness => vec![WITNESS],
            Selector::Host(HostId::C) => vec![CLIENT],
            Selector::Host(_) | Selector::Spare => Vec::new(),
            Selector::Group(bits) => {
                Selector::members(bits).flat_map(|it| self.servers(Selector::Host(it))).collect()
            }
            Selector::Primary => primary().into_iter().collect(),
            Selector::Secondary => primary().map(|node| 1 - node).into_iter().collect(),
            Selector::SyncTarget => {
                let syncs = |node: &usize| self.shows(*node, State::Second, Some(Phase::Transient));
                NODES.into_iter().filter(syncs).collect()
            }
            Selector::Nodes => NODES.into(),
            Selector::Others => (0..=WITNESS).collect(),
            Selector::All => (0..=CLIENT).collect(),
        }
    }

    fn pairs(&self, from: Selector, to: Selector, both: bool) -> Result<Vec<(usize, usize)>> {
        let (from, mut to) = (self.servers(from), self.servers(to));
        to.retain(|it| !from.contains(it));
        let pairs = from.iter().flat_map(|from| to.iter().map(move |to| (*from, *to)));
        let pairs: Vec<_> =
            pairs.flat_map(|(a, b)| [(a, b), if both { (b, a) } else { (a, b) }]).collect();
        ensure!(!pairs.is_empty(), "the step names no link that exists now");
        Ok(pairs)
    }

    /// Injects a fault into each selected server, and schedules `end` after `span`.
    fn each(
        &mut self,
        who: Selector,
        fault: impl Fn(ServerName) -> ServerFault,
        (span, end): (Option<Duration>, fn(ServerName) -> ServerFault),
    ) -> Result<()> {
        let servers = self.servers(who);
        ensure!(!servers.is_empty(), "the step names no server that exists now");
        for server in servers.into_iter().filter(|it| *it != CLIENT).map(ServerName::of) {
            self.faults.inject(self.site, fault(server))?;
            let end = span.map(|span| (self.after(span), FaultEnd::Fault(end(server))));
            self.ends.extend(end);
        }
        Ok(())
    }

    /// Drops frames on links. A step without loss only ends an earlier fault, if there is one.
    fn lose(&mut self, pairs: Vec<(usize, usize)>, ppm: u32) -> Result<()> {
        let before = self.faults.dropped(self.site, &pairs)?;
        self.faults.lose(self.site, &pairs, ppm)?;
        self.lossy = (ppm > 0 || before == 0).then_some((pairs, before));
        Ok(())
    }

    fn act(&mut self, action: &PlanAction) -> Result<()> {
        let power_on: fn(_) -> _ = |server| ServerFault::PowerOn { server };
        let resume: fn(_) -> _ = |server| ServerFault::Resume { server };
        let lasting = (None, resume);
        match *action {
            PlanAction::Cut { from, to, both, .. } => {
                self.lose(self.pairs(from, to, both)?, 1_000_000)
            }
            PlanAction::Heal { from, to, both } => {
                self.faults.lose(self.site, &self.pairs(from, to, both)?, 0)
            }
            PlanAction::Weather { from, to, both, weather, span, .. } => {
                let pairs = self.pairs(from, to, both)?;
                self.lose(pairs.clone(), weather.loss_ppm)?;
                self.ends.extend(span.map(|span| (self.after(span), FaultEnd::Loss(pairs))));
                Ok(())
            }
            PlanAction::HealAll => self.faults.inject(self.site, ServerFault::Heal),
            PlanAction::Isolate(who) => self.lose(self.pairs(who, Selector::All, true)?, 1_000_000),
            PlanAction::PowerCut { who, back_after, .. } => {
                self.each(who, |server| ServerFault::PowerCut { server }, (back_after, power_on))
            }
            PlanAction::PowerOn(who) => self.each(who, power_on, lasting),
            PlanAction::Crash { who, .. } => {
                self.each(who, |server| ServerFault::KillDaemon { server }, lasting)
            }
            PlanAction::Pause { who, span } => {
                self.each(who, |server| ServerFault::Freeze { server }, (span, resume))
            }
            PlanAction::Resume(who) => self.each(who, resume, lasting),
            PlanAction::Disk { who, fault, span } => {
                let fault = |server| disk_fault(fault, server).expect("`obstacle` has checked it");
                self.each(who, fault, (span, |server| ServerFault::HealDisk { server }))
            }
            PlanAction::Command { who, command } => {
                let nodes = self.servers(who);
                let is_up = |node: &usize| NODES.contains(node) && self.faults.is_live(*node);
                ensure!(!nodes.is_empty() && nodes.iter().all(is_up), "no such node is up");
                let words = scenario::command_word(command).replacen(' ', " --", 1);
                nodes.into_iter().try_for_each(|node| self.site.havre(node, &words))
            }
            PlanAction::Calm => {
                self.ends.clear();
                self.faults.inject(self.site, ServerFault::Repair)
            }
            _ => self.judge(action),
        }
    }

    fn judge(&mut self, action: &PlanAction) -> Result<()> {
        let wrong = |run: &Self, all: &[Condition]| all.iter().copied().find(|it| !run.holds(*it));
        let (conditions, has_failed) = match action {
            PlanAction::Expect { conditions, within, .. } => {
                let is_done = |run: &Self| Ok(wrong(run, conditions).is_none());
                (conditions, !self.wait(self.after(*within), is_done)?)
            }
            PlanAction::Hold { conditions, span } => {
                let is_broken = |run: &Self| Ok(wrong(run, conditions).is_some());
                (conditions, self.wait(self.after(*span), is_broken)?)
            }
            _ => return Ok(()),
        };
        ensure!(
            !has_failed,
            "{} false, with a as {}\n{}",
            wrong(self, conditions).map_or("a condition was".to_owned(), |it| format!("`{it}` is")),
            self.site.servers.name(self.first),
            self.site.situation()
        );
        Ok(())
    }

    fn status(&self, node: usize) -> Option<ModuleStatus> {
        let is_live = NODES.contains(&node) && self.faults.is_live(node);
        is_live.then(|| self.site.servers.status(node, &self.site.module.name))?
    }

    fn shows(&self, node: usize, state: State, phase: Option<Phase>) -> bool {
        let status = self.status(node);
        status.is_some_and(|it| it.state == state && phase.is_none_or(|phase| it.phase == phase))
    }

    fn runs(&self, node: usize) -> bool {
        !self.faults.has(node, LastingFault::Frozen) && !self.site.processes(node).is_empty()
    }

    fn holds(&self, condition: Condition) -> bool {
        let every = |who, test: &dyn Fn(usize) -> bool| {
            let servers = self.servers(who);
            !servers.is_empty() && servers.into_iter().all(test)
        };
        let is_ready = |node| self.status(node).is_some_and(|it| it.phase == Phase::Ready);
        match condition {
            Condition::State(who, state, phase) => every(who, &|it| self.shows(it, state, phase)),
            Condition::Runs(who) => every(who, &|node| self.runs(node)),
            Condition::Idle(who) => every(who, &|node| !self.runs(node)),
            Condition::HoldsAddress(who) => {
                every(who, &|node| self.status(node).is_some_and(|it| it.address_held))
            }
            Condition::Waits(who, word) => every(who, &|node| {
                let status = self.status(node).filter(|it| it.state == State::Wait);
                status.and_then(|it| it.wait).is_some_and(|reason| word.is_for(&reason))
            }),
            Condition::PrimaryServes => {
                let last = self.site.record().calls.acknowledged.last().map(|(_, at)| *at);
                self.faults.primary(self.site).is_some_and(is_ready)
                    && last.is_some_and(|at| at.elapsed() < SILENCE_MAX)
            }
            Condition::NobodyServes => !NODES.into_iter().any(|node| self.runs(node)),
            Condition::InSync => self.site.is_whole(),
            Condition::CopiesIdentical => {
                self.site.module.servers.data.is_empty()
                    || self.site.is_whole() && self.site.havre(0, "verify").is_ok()
            }
            _ => false,
        }
    }
}
