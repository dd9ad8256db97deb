//! Runs one of the simulator's scenario files on real daemons in a [`Cluster`], in real time. The
//! steps and the conditions are the same as in the simulator. The simulator's [`Oracle`] checks the
//! properties that must hold, such as having only one primary.
//!
//! The oracle receives *facts*. They come from the kernel (addresses, listening sockets), from
//! processes, from the modules' logs and from the client. A daemon's own status report is used only
//! to evaluate conditions about a module's state.
//!
//! If a step is impossible on real machines, the outcome is inconclusive and names that step. Most
//! such steps are recognised before any machine boots.
//!
//! ```text
//!  every 2 ms:  observer -> facts -> oracle, triggers    due steps -> actions -> cluster, firewall
//!  every 20 ms: conditions of the waiting steps
//! ```

mod actions;
mod checks;
mod conditions;
mod farm;
mod judging;
mod load;
mod senses;
mod stage;

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

use actions::{DueAction, HitCounter};
use anyhow::{Context, Result, bail};
use checks::CheckerSubjects;
use farm::FarmObserver;
use havre_sim::{
    expect::{Occurrence, Property},
    fact::Fact,
    fuzz::{self, ScenarioResult},
    net::HostId,
    oracle::{Oracle, Violation},
    plan::{PlanAction, PlanStep, RunPlan, Trigger, When},
    run::RunReport,
    scenario::step_text,
    time::SimTime,
};
use load::ScenarioLoad;
use senses::MachineObserver;
use stage::ScenarioCluster;

use crate::machines::firewall::LinkFaults;

/// The interval at which the kernel, the processes and the logs are polled.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// The interval at which conditions are evaluated, in the scenario's time.
const CHECK_EVERY: Duration = Duration::from_millis(20);
/// How long the daemons may take to respond and to exchange heartbeats before the scenario begins.
const START_LIMIT: Duration = Duration::from_secs(60);

/// The result of one run on real daemons.
#[derive(Debug)]
pub struct ScenarioOutcome {
    /// The verdict. It is never `Passed` if anything was skipped.
    pub verdict: ScenarioResult,
    /// The scenario's steps and settings that are impossible on real machines.
    pub skipped: Vec<String>,
    /// The scenario's properties that only the simulator can check.
    pub not_judged: Vec<Property>,
    /// The number of records that were acknowledged to the client. For a farm, the number of
    /// requests that were answered.
    pub acknowledged: u64,
    /// The observed facts, with their times on the plan's clock.
    pub timeline: Vec<(SimTime, Fact)>,
}

/// Runs a plan once.
///
/// The files go under `directory`, which must exist and must not be used for anything else. `scale`
/// multiplies every duration of the plan and the module's timeouts, which helps on a busy host.
/// `log` is called with each fact when it is observed.
///
/// # Errors
/// Fails if the cluster cannot be built or does not start, or if injecting a supported fault fails.
pub fn run(
    plan: &RunPlan,
    directory: &Path,
    program: &Path,
    scale: f64,
    log: &mut dyn FnMut(SimTime, &str),
) -> Result<ScenarioOutcome> {
    let steps = plan.steps.iter();
    let steps = steps.filter_map(|step| Some(not_possible(step, actions::obstacle(&step.action)?)));
    let why = "only the simulator has `count`, `files`, `replicated` and `new_machines`";
    let simulated = plan.setup.needs_simulator().then(|| why.to_owned());
    let skipped =
        Vec::from_iter(farm::too_large(&plan.setup).into_iter().chain(simulated).chain(steps));
    if let Some(why) = skipped.first() {
        return Ok(ScenarioOutcome {
            verdict: ScenarioResult::Inconclusive(why.clone()),
            skipped,
            not_judged: Vec::new(),
            acknowledged: 0,
            timeline: Vec::new(),
        });
    }
    let stage = ScenarioCluster::build(&plan.setup, directory, program, scale)?;
    let mut run = ScenarioRun::new(plan, stage, program, scale, log)?;
    run.begin().context("the cluster does not come up")?;
    while !run.ended {
        run.turn()?;
        std::thread::sleep(LOOK_EVERY);
    }
    run.finish()
}

fn not_possible(step: &PlanStep, why: &str) -> String {
    format!("{step} not possible here: {why}")
}

/// A run in progress.
struct ScenarioRun<'a> {
    plan: &'a RunPlan,
    stage: ScenarioCluster,
    program: PathBuf,
    subjects: CheckerSubjects,
    firewall: LinkFaults,
    observer: MachineObserver,
    load: ScenarioLoad,
    /// Present if the module is a farm.
    farm: Option<FarmObserver>,
    oracle: Oracle,
    scale: f64,
    began: Instant,
    due: Vec<(SimTime, DueAction)>,
    /// The index of the step that waits for a trigger, the trigger, and how often the trigger has
    /// occurred so far.
    armed: Option<(usize, Trigger, u64)>,
    /// The steps that wait for their conditions, each with the time at which it began to wait.
    waiting: Vec<(usize, SimTime)>,
    checked: SimTime,
    probes: Vec<Option<HitCounter>>,
    skipped: BTreeMap<Option<usize>, String>,
    seen: Vec<Occurrence>,
    timeline: Vec<(SimTime, Fact)>,
    refused: BTreeMap<HostId, bool>,
    wrote: BTreeMap<HostId, bool>,
    app_starts: BTreeMap<HostId, u32>,
    settled: bool,
    calmed: bool,
    ended: bool,
    log: &'a mut dyn FnMut(SimTime, &str),
}

impl<'a> ScenarioRun<'a> {
    fn new(
        plan: &'a RunPlan,
        stage: ScenarioCluster,
        program: &Path,
        scale: f64,
        log: &'a mut dyn FnMut(SimTime, &str),
    ) -> Result<Self> {
        let observer = MachineObserver::open(&stage).context("cannot observe the machines")?;
        let subjects = CheckerSubjects::open(&stage, program)
            .context("cannot set up what the checkers monitor")?;
        let load = ScenarioLoad::new(&plan.setup.load, scale);
        let farm = plan.setup.farm.as_ref().map(|share| FarmObserver::new(&stage, share, scale));
        let farm = farm.transpose().context("cannot start the clients")?;
        let oracle = Oracle::new(&plan.setup, &judging::by_oracle(plan));
        let skipped = stage::impossible(&plan.setup).map(|text| (None, text)).into_iter().collect();
        Ok(Self {
            plan,
            stage,
            program: program.to_owned(),
            subjects,
            firewall: LinkFaults::default(),
            observer,
            load,
            farm,
            oracle,
            scale,
            began: Instant::now(),
            due: Vec::new(),
            armed: None,
            waiting: Vec::new(),
            checked: SimTime::ZERO,
            probes: vec![None; plan.steps.len()],
            skipped,
            seen: Vec::new(),
            timeline: Vec::new(),
            refused: BTreeMap::new(),
            wrote: BTreeMap::new(),
            app_starts: BTreeMap::new(),
            settled: false,
            calmed: false,
            ended: false,
            log,
        })
    }

    /// Starts the daemons, waits until they receive each other's heartbeats, and starts the plan's
    /// clock.
    fn begin(&mut self) -> Result<()> {
        self.stage.start_all()?;
        let begun = Instant::now();
        while !self.stage.all_hear() {
            if begun.elapsed() > START_LIMIT {
                bail!(
                    "the daemons do not receive each other's heartbeats; see {}",
                    self.stage.traces()
                );
            }
            std::thread::sleep(CHECK_EVERY);
        }
        self.began = Instant::now();
        if self.plan.setup.weather.loss_ppm > 0 {
            let links = self.every_link();
            self.lose(&links, self.plan.setup.weather.loss_ppm)?;
        }
        self.switch_load(true)?;
        for (index, step) in self.plan.steps.iter().enumerate() {
            if let When::At(at) = step.when {
                self.due.push((at, DueAction::Step(index)));
            }
        }
        self.prepare_step(0);
        Ok(())
    }

    /// Starts or stops the clients.
    fn switch_load(&mut self, on: bool) -> Result<()> {
        match &mut self.farm {
            Some(farm) => {
                farm.switch(on);
                Ok(())
            }
            None => self.load.switch(&self.stage, on),
        }
    }

    fn acknowledged(&self) -> u64 {
        self.farm.as_ref().map_or_else(|| self.load.acknowledged(), FarmObserver::answered)
    }

    /// Returns the time on the plan's clock: the real time since the plan began, divided by
    /// `scale`.
    fn now(&self) -> SimTime {
        let elapsed = self.began.elapsed().as_secs_f64() / self.scale;
        SimTime::ZERO + Duration::from_secs_f64(elapsed)
    }

    fn turn(&mut self) -> Result<()> {
        self.look()?;
        let now = self.now();
        if now >= self.plan.ends {
            let text = "the plan did not finish in time".to_owned();
            self.oracle.report(Violation::new(now, Property::WaitsEnd, text));
            self.ended = true;
        }
        let (due, later) =
            std::mem::take(&mut self.due).into_iter().partition(|(at, _)| *at <= now);
        self.due = later;
        let mut due: Vec<(SimTime, DueAction)> = due;
        due.sort_by_key(|(at, _)| *at);
        for (_, due) in due {
            self.perform(due)?;
        }
        if now.since(self.checked) >= CHECK_EVERY && !self.waiting.is_empty() {
            self.checked = now;
            self.check_all();
        }
        Ok(())
    }

    /// Polls the machines and reports everything that has happened since the previous poll.
    fn look(&mut self) -> Result<()> {
        let facts = self.observer.look(&mut self.stage)?;
        for fact in facts {
            self.fact(&fact);
        }
        self.look_at_farm()?;
        for _ in 0..self.load.new_acknowledgements() {
            self.triggered(Trigger::Ack);
        }
        if let Some((host, how)) = self.stage.ended_by_itself() {
            let text = format!("the daemon of {host} exited unexpectedly: {how}");
            self.oracle.report(Violation::new(self.now(), Property::NoPanic, text));
        }
        Ok(())
    }

    fn fact(&mut self, fact: &Fact) {
        let now = self.now();
        (self.log)(
            now,
            &match fact.host() {
                Some(host) => format!("{host} {fact}"),
                None => fact.to_string(),
            },
        );
        self.timeline.push((now, fact.clone()));
        if let Fact::AppRuns(host) = fact {
            *self.app_starts.entry(*host).or_default() += 1;
        }
        if let Some(seen) = judging::seen(fact)
            && !self.seen.contains(&seen)
        {
            self.seen.push(seen);
        }
        if let Some(farm) = &mut self.farm {
            farm.note(now, fact);
        }
        let machines =
            judging::ObservedMachines { stage: &self.stage, farm: self.farm.as_ref(), now };
        self.oracle.observe(now, fact, &machines);
        if let Some(trigger) = judging::trigger(fact) {
            self.triggered(trigger);
        }
    }

    fn triggered(&mut self, trigger: Trigger) {
        let Some((index, awaited, seen)) = self.armed else { return };
        let When::Event { nth, delay, .. } = self.plan.steps[index].when else { return };
        if trigger != awaited {
            return;
        }
        let seen = seen + 1;
        self.armed = (seen < nth).then_some((index, trigger, seen));
        if seen == nth {
            self.due.push((self.now() + delay, DueAction::Step(index)));
        }
    }

    /// Prepares a step after the previous step has finished. If the step has a delay, schedules the
    /// step. If the step waits for a trigger, begins to count the occurrences of that trigger.
    fn prepare_step(&mut self, index: usize) {
        match self.plan.steps.get(index).map(|step| &step.when) {
            Some(When::After(span)) => self.due.push((self.now() + *span, DueAction::Step(index))),
            Some(When::Event { trigger, .. }) => self.armed = Some((index, *trigger, 0)),
            Some(When::At(_)) | None => {}
        }
    }

    fn perform_step(&mut self, index: usize) -> Result<()> {
        let plan = self.plan;
        let step = &plan.steps[index];
        self.fact(&Fact::Step { index, text: step_text(step) });
        match &step.action {
            PlanAction::Expect { .. } | PlanAction::Hold { .. } => {
                self.probes[index] = Some(HitCounter::Fixed(1));
                self.waiting.push((index, self.now()));
                self.check_all();
            }
            PlanAction::End => {
                self.probes[index] = Some(HitCounter::Fixed(1));
                self.ended = true;
            }
            action => {
                // Prepare the next step first. It may wait for a trigger that this step causes.
                self.prepare_step(index + 1);
                let line = step.line.map_or_else(String::new, |line| format!(" (line {line})"));
                let probe = self.act(index, action).with_context(|| step_text(step) + &line)?;
                self.probes[index] = Some(probe);
            }
        }
        Ok(())
    }

    /// Records that a step is impossible on real machines.
    fn skip(&mut self, index: usize, why: &str) {
        let text = not_possible(&self.plan.steps[index], why);
        let now = self.now();
        (self.log)(now, &text);
        self.skipped.insert(Some(index), text);
    }

    fn finish(mut self) -> Result<ScenarioOutcome> {
        if self.settled && self.farm.is_some() {
            self.await_reported_shares()?;
        }
        let now = self.now();
        self.judge_data(now);
        let machines =
            judging::ObservedMachines { stage: &self.stage, farm: self.farm.as_ref(), now };
        self.oracle.finish(now, self.settled, &machines);
        for seen in self.oracle.seen() {
            if !self.seen.contains(seen) {
                self.seen.push(*seen);
            }
        }
        let acknowledged = self.acknowledged();
        let open = self.waiting.first().map(|(index, _)| self.plan.steps[*index].unfinished());
        let report = RunReport {
            violations: self.oracle.violations().to_vec(),
            seen: self.seen.clone(),
            idle_steps: self.idle_steps()?,
            acked: acknowledged,
            ended: now,
            obstacle: open.or_else(|| self.plan.expect.unchecked(|it| self.has_checked(it))),
            ..RunReport::empty()
        };
        let skipped: Vec<String> = self.skipped.into_values().collect();
        let mut verdict = fuzz::judge(self.plan, [report]);
        // If a fault could not be injected, a failed expectation proves nothing.
        let unconvincing = match &verdict {
            ScenarioResult::Passed | ScenarioResult::Inconclusive(_) => true,
            ScenarioResult::Violated { violation, .. } => violation.property == Property::Expected,
        };
        if let (true, Some(first)) = (unconvincing, skipped.first()) {
            verdict = ScenarioResult::Inconclusive(first.clone());
        }
        Ok(ScenarioOutcome {
            verdict,
            skipped,
            not_judged: judging::not_judged(self.plan),
            acknowledged,
            timeline: self.timeline,
        })
    }
}
