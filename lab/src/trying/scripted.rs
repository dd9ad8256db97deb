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
    conditions::{CheckResult, ScenarioMachines},
    disk::{DiskArea, DiskFaults},
    expect::{Condition, Occurrence, Property},
    net::{HostId, LinkConditions},
    plan::{ClusterSetup, DiskStep, PlanAction, PlanStep, Policy, RunPlan, Selector, Start, When},
    scenario,
    time::SimTime,
};

use super::{
    description::ClientKind,
    driving::{InjectedFaults, ServerFault, ServerName, WITNESS},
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
    let is_checked = |property| match property {
        Property::OnePrimary | Property::Expected => true,
        Property::AckedSurvive => module.client == ClientKind::Write,
        _ => plan.has_step_for(property),
    };
    let why = if setup.farm.is_some() || module.is_farm() {
        "only mirrors can be tried with a scenario".to_owned()
    } else if setup.start != Start::Pair || setup.policy != Policy::Lease {
        "the laboratory starts a pair with a witness".to_owned()
    } else if !plan.expect.violated.is_empty() || setup.needs_simulator() {
        "`violated`, `count`, `files`, `replicated` and `new_machines` need the simulator"
            .to_owned()
    } else if let Some(why) = plan.expect.unchecked(is_checked) {
        why
    } else {
        let step = plan.steps.iter().find(|step| !is_possible(step))?;
        format!("{step} is not possible with a real application")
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
    plan: &'s RunPlan,
    faults: InjectedFaults,
    /// The number of the node `a`.
    first: usize,
    stretch: f64,
    ends: Vec<(Instant, FaultEnd)>,
    /// The links on which the current step drops frames, and how many they had dropped before it.
    lossy: Option<(Vec<(usize, usize)>, u64)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum StepProgress {
    /// The previous step has not finished.
    Waiting,
    Due(Instant),
    /// The step's conditions have been evaluated since this time.
    Open(Instant),
    Done,
}

/// Says why the scenario has not tested what it claims to test.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct Inconclusive(String);

/// Runs a scenario that has no [`obstacle`]. Afterwards, both nodes are back in service.
pub(super) fn play(site: &mut TriedSite<'_>, plan: &RunPlan) -> Result<()> {
    let faults = InjectedFaults::default();
    let first = faults.primary(site).context("there is no primary")?;
    let stretch = site.module.timeout.as_secs_f64() / plan.setup.timeout.as_secs_f64();
    let mut run = ScriptedRun { site, plan, faults, first, stretch, ends: Vec::new(), lossy: None };
    run.play()
}

impl ScriptedRun<'_, '_> {
    fn after(&self, span: Duration) -> Instant {
        Instant::now() + span.mul_f64(self.stretch)
    }

    /// A step with `at` is due at its time, even while an earlier `expect` or `hold` is open.
    fn play(&mut self) -> Result<()> {
        let steps = &self.plan.steps[scenario::first_steps(Start::Pair).len()..];
        let fixed = |step: &PlanStep| match step.when {
            When::At(at) => StepProgress::Due(self.after(at.since(SimTime::ZERO))),
            _ => StepProgress::Waiting,
        };
        let (mut progress, mut link_faults) = (Vec::from_iter(steps.iter().map(fixed)), Vec::new());
        let mut awaited = self.plan.expect.sometimes.clone();
        'run: loop {
            awaited.retain(|it| !self.is_happening(*it));
            let mut is_next = true;
            for (step, progress) in steps.iter().zip(&mut progress) {
                self.watch()?;
                if let (StepProgress::Waiting, When::After(span), true) =
                    (*progress, &step.when, is_next)
                {
                    *progress = StepProgress::Due(self.after(*span));
                }
                *progress =
                    self.advance(&step.action, *progress).with_context(|| step.to_string())?;
                link_faults.extend(self.lossy.take().map(|it| (step, it)));
                is_next = *progress == StepProgress::Done;
                if is_next && step.action == PlanAction::End {
                    break 'run;
                }
            }
            std::thread::sleep(POLL);
        }
        self.faults.inject(self.site, ServerFault::Repair)?;
        for (step, progress) in steps.iter().zip(progress) {
            ensure!(progress == StepProgress::Done, Inconclusive(step.unfinished()));
        }
        for (step, (pairs, before)) in link_faults {
            let has_hit = self.faults.dropped(self.site, &pairs)? > before;
            ensure!(has_hit, Inconclusive(format!("{step} had no effect")));
        }
        match awaited.first() {
            Some(it) => bail!(Inconclusive(format!("`{}` was not observed", it.name()))),
            None => Ok(()),
        }
    }

    /// Only the occurrences that show in a module's state can be observed.
    fn is_happening(&self, occurrence: Occurrence) -> bool {
        let shows =
            |state, phase| HostId::DATA.iter().any(|it| self.shows(*it, state, Some(phase)));
        match occurrence {
            Occurrence::Failover => self.runs(HostId::B),
            Occurrence::Standalone => shows(State::Alone, Phase::Ready),
            Occurrence::Wait => shows(State::Wait, Phase::NotReady),
            // As in the simulator, the resync that has formed the pair counts.
            Occurrence::Resync => !self.site.module.servers.data.is_empty(),
            _ => false,
        }
    }

    fn advance(&mut self, action: &PlanAction, progress: StepProgress) -> Result<StepProgress> {
        let since = match progress {
            StepProgress::Due(at) if at <= Instant::now() => {
                self.act(action).map(|()| Instant::now())?
            }
            StepProgress::Open(since) => since,
            _ => return Ok(progress),
        };
        match self.check(action, since.elapsed().div_f64(self.stretch)) {
            CheckResult::Open => Ok(StepProgress::Open(since)),
            CheckResult::Met => Ok(StepProgress::Done),
            CheckResult::Failed(_, text) => {
                let first = self.site.servers.name(self.first);
                bail!("{text}, with a as {first}\n{}", self.site.situation())
            }
        }
    }

    /// Ends the faults that are due, and fails if the application has run twice.
    fn watch(&mut self) -> Result<()> {
        while let Some(due) = self.ends.iter().position(|(at, _)| *at <= Instant::now()) {
            match self.ends.remove(due).1 {
                FaultEnd::Fault(fault) => self.faults.inject(self.site, fault)?,
                FaultEnd::Loss(pairs) => self.faults.lose(self.site, &pairs, 0)?,
            }
        }
        if let Some(two) = self.site.watch.two_ran() {
            bail!("{two}");
        }
        Ok(())
    }

    fn server(&self, host: HostId) -> Option<usize> {
        match host {
            HostId::A => Some(self.first),
            HostId::B => Some(1 - self.first),
            HostId::W => Some(WITNESS),
            HostId::C => Some(CLIENT),
            _ => None,
        }
    }

    fn servers(&self, who: Selector) -> Vec<usize> {
        self.hosts(who, &[]).into_iter().filter_map(|host| self.server(host)).collect()
    }

    fn links(&self, from: Selector, to: Selector, both: bool) -> Result<Vec<(usize, usize)>> {
        let hosts = self.pairs(from, to, both).into_iter();
        let pairs = Vec::from_iter(hosts.filter_map(|(a, b)| self.server(a).zip(self.server(b))));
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
                self.lose(self.links(from, to, both)?, 1_000_000)
            }
            PlanAction::Heal { from, to, both } => {
                self.faults.lose(self.site, &self.links(from, to, both)?, 0)
            }
            PlanAction::Weather { from, to, both, weather, span, .. } => {
                let pairs = self.links(from, to, both)?;
                self.lose(pairs.clone(), weather.loss_ppm)?;
                self.ends.extend(span.map(|span| (self.after(span), FaultEnd::Loss(pairs))));
                Ok(())
            }
            PlanAction::HealAll => self.faults.inject(self.site, ServerFault::Heal),
            PlanAction::Isolate(who) => self.lose(self.links(who, Selector::All, true)?, 1_000_000),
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
            _ => Ok(()),
        }
    }
}

impl ScenarioMachines for ScriptedRun<'_, '_> {
    fn setup(&self) -> &ClusterSetup {
        &self.plan.setup
    }

    fn status(&self, node: HostId) -> Option<ModuleStatus> {
        let node = self.server(node).filter(|it| self.faults.is_live(*it))?;
        self.site.servers.status(node, &self.site.module.name)
    }

    fn runs(&self, node: HostId) -> bool {
        let node = self.server(node).filter(|it| self.faults.is_live(*it));
        node.is_some_and(|node| !self.site.processes(node).is_empty())
    }

    fn holds_address(&self, node: HostId) -> bool {
        self.status(node).is_some_and(|it| it.address_held)
    }

    fn acknowledges(&self, _node: HostId) -> bool {
        let record = self.site.record();
        record.calls.acknowledged.last().is_some_and(|(_, at)| at.elapsed() < SILENCE_MAX)
    }

    fn has_identical_copies(&self) -> bool {
        self.site.module.servers.data.is_empty()
            || self.site.is_whole() && self.site.havre(0, "verify").is_ok()
    }

    fn holds_on(&self, _node: HostId, condition: Condition) -> bool {
        unreachable!("`obstacle` refuses `{condition}`")
    }
}
