//! Performs a scenario file of the simulator on real daemons in a [`Cluster`]: the same steps, the
//! same conditions, the same judge ([`Oracle`]), in real time.
//!
//! Facts come from kernels (addresses, listening sockets), from processes, from the modules' logs
//! and from the client; what a daemon says of itself is used only where a condition is about a
//! state. What cannot be done to real machines is named, and the verdict is never better than
//! inconclusive then.
//!
//! ```text
//!  every 2 ms:  senses -> facts -> oracle, triggers      due steps -> actions -> cluster, firewall
//!  every 20 ms: conditions of the steps that wait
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
    plan::{PlanAction, RunPlan, Trigger, When},
    run::RunReport,
    scenario::step_text,
    time::SimTime,
};
use load::ScenarioLoad;
use senses::MachineObserver;
use stage::ScenarioCluster;

use crate::machines::firewall::LinkFaults;

/// Pause between two looks at kernels, processes and logs.
const LOOK_EVERY: Duration = Duration::from_millis(2);
/// Pause between two looks at a condition, in the scenario's time.
const CHECK_EVERY: Duration = Duration::from_millis(20);
/// How long daemons may take to answer and to hear each other before the scenario begins.
const START_LIMIT: Duration = Duration::from_secs(60);

/// What one run on real daemons has shown.
#[derive(Debug)]
pub struct ScenarioOutcome {
    /// The verdict; never `Passed` if something was not possible.
    pub verdict: ScenarioResult,
    /// What the file demands and real machines cannot do.
    pub skipped: Vec<String>,
    /// Properties of the file that only the simulator can judge.
    pub not_judged: Vec<Property>,
    /// Records that the client saw acknowledged; of a farm, requests that were answered.
    pub acknowledged: u64,
    /// What was seen, in the time of the plan.
    pub timeline: Vec<(SimTime, Fact)>,
}

/// Runs a plan once. Files are kept under `directory`, which must exist and belong to this run
/// alone; `scale` stretches every span of the plan and the module's time-outs, for machines that
/// are too busy; `tell` is called with each fact as it is seen.
///
/// # Errors
/// The cluster cannot be built or does not come up; a fault cannot be made although it should.
pub fn run(
    plan: &RunPlan,
    directory: &Path,
    program: &Path,
    scale: f64,
    tell: &mut dyn FnMut(SimTime, &str),
) -> Result<ScenarioOutcome> {
    if let Some(why) = farm::too_large(&plan.setup) {
        return Ok(ScenarioOutcome {
            verdict: ScenarioResult::Inconclusive(why.clone()),
            skipped: vec![why],
            not_judged: Vec::new(),
            acknowledged: 0,
            timeline: Vec::new(),
        });
    }
    let stage = ScenarioCluster::build(&plan.setup, directory, program, scale)?;
    let mut run = ScenarioRun::new(plan, stage, program, scale, tell)?;
    run.begin().context("the cluster does not come up")?;
    while !run.ended {
        run.turn()?;
        std::thread::sleep(LOOK_EVERY);
    }
    run.finish()
}

/// A run under way.
struct ScenarioRun<'a> {
    plan: &'a RunPlan,
    stage: ScenarioCluster,
    program: PathBuf,
    subjects: CheckerSubjects,
    firewall: LinkFaults,
    senses: MachineObserver,
    load: ScenarioLoad,
    /// Present if the module is a farm.
    farm: Option<FarmObserver>,
    oracle: Oracle,
    scale: f64,
    began: Instant,
    due: Vec<(SimTime, DueAction)>,
    /// The step that waits for an event, and how many occurrences it has seen.
    armed: Option<(usize, Trigger, u64)>,
    /// Steps whose conditions are looked at, and since when.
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
    tell: &'a mut dyn FnMut(SimTime, &str),
}

impl<'a> ScenarioRun<'a> {
    fn new(
        plan: &'a RunPlan,
        stage: ScenarioCluster,
        program: &Path,
        scale: f64,
        tell: &'a mut dyn FnMut(SimTime, &str),
    ) -> Result<Self> {
        let senses = MachineObserver::open(&stage).context("looking at the machines")?;
        let subjects = CheckerSubjects::open(&stage, program).context("what checkers look at")?;
        let load = ScenarioLoad::new(&plan.setup.load, scale);
        let farm = plan.setup.farm.as_ref().map(|share| FarmObserver::new(&stage, share, scale));
        let farm = farm.transpose().context("the clients")?;
        let oracle = Oracle::new(&plan.setup, &judging::by_oracle(plan));
        let skipped = stage::impossible(&plan.setup).map(|text| (None, text)).into_iter().collect();
        Ok(Self {
            plan,
            stage,
            program: program.to_owned(),
            subjects,
            firewall: LinkFaults::default(),
            senses,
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
            tell,
        })
    }

    /// Starts the daemons and waits until they hear each other; then the plan's time begins.
    fn begin(&mut self) -> Result<()> {
        self.stage.start_all()?;
        let begun = Instant::now();
        while !self.stage.all_hear() {
            if begun.elapsed() > START_LIMIT {
                bail!("the daemons do not hear each other; see {}", self.stage.traces());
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

    /// Time since the plan began, in the plan's own time: `scale` is taken out.
    fn now(&self) -> SimTime {
        let elapsed = self.began.elapsed().as_secs_f64() / self.scale;
        SimTime::ZERO + Duration::from_secs_f64(elapsed)
    }

    fn turn(&mut self) -> Result<()> {
        self.look()?;
        let now = self.now();
        if now >= self.plan.ends {
            let text = "the plan did not come to its end in time".to_owned();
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

    /// Reports everything that has happened since the last look.
    fn look(&mut self) -> Result<()> {
        let facts = self.senses.look(&mut self.stage)?;
        for fact in facts {
            self.fact(&fact);
        }
        self.look_at_farm()?;
        for _ in 0..self.load.new_acknowledgements() {
            self.triggered(Trigger::Ack);
        }
        if let Some((host, how)) = self.stage.ended_by_itself() {
            let text = format!("the daemon of {host} ended by itself: {how}");
            self.oracle.report(Violation::new(self.now(), Property::NoPanic, text));
        }
        Ok(())
    }

    fn fact(&mut self, fact: &Fact) {
        let now = self.now();
        (self.tell)(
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

    /// Called when the step before this one is done: schedules a step that follows it after a time,
    /// or begins to count the events that the step waits for.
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
                // Before the step is performed: it may cause the event for which the next step
                // waits.
                self.prepare_step(index + 1);
                let line = step.line.map_or_else(String::new, |line| format!(" (line {line})"));
                let probe = self.act(index, action).with_context(|| step_text(step) + &line)?;
                self.probes[index] = Some(probe);
            }
        }
        Ok(())
    }

    /// Notes that a step, or the setup, demands what cannot be done to real machines.
    fn skip(&mut self, index: usize, why: &str) {
        let step = &self.plan.steps[index];
        let line = step.line.map_or_else(String::new, |line| format!("line {line}: "));
        let text = format!("{line}{} not possible here: {why}", step_text(step));
        let now = self.now();
        (self.tell)(now, &text);
        self.skipped.insert(Some(index), text);
    }

    fn finish(mut self) -> Result<ScenarioOutcome> {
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
        let report = RunReport {
            violations: self.oracle.violations().to_vec(),
            seen: self.seen.clone(),
            idle_steps: self.idle_steps()?,
            acked: acknowledged,
            ended: now,
            ..RunReport::empty()
        };
        let skipped: Vec<String> = self.skipped.into_values().collect();
        let mut verdict = fuzz::judge(self.plan, [report]);
        // An expectation that fails after a fault which could not be made proves nothing.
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
