//! Detect, decide, repair: the checks of one module on one node.
//!
//! ```text
//!  probes, watches -> checkers -> resources -> rules -> failover machine --+
//!                        |  <errd>, <module>: act directly                 v
//!                        +------------------------------------------> loop guard -> call
//! ```
//! A *call* asks the module's mirror or farm to restart, stop, wait and so on. The loop guard
//! counts it, and it is made only when the count is durable. Left to others: whether the module can
//! do it in its present state (if it refuses, it is asked again later).

pub mod checker;
mod command;
mod configure;
pub mod failover;
mod repair;
pub mod restart_limit;
pub mod settings;

use std::collections::{BTreeMap, VecDeque};

use crate::{
    checks_record::{ChecksRecord, ChecksStatus},
    effect::{Effect, Outcome, Record},
    event::{Actor, Event, EventKind, ModuleAction},
    ids::{CheckerId, ModuleId, OpId},
    machine::{Machine, Out, earliest},
    mutant::{self, Mutant},
    probe::Finding,
    resource::{ResourceName, ResourceState, Resources},
    rules::{BoundRules, Evaluation, RuleAction, evaluate},
    status::WaitReason,
    time::Instant,
};

use self::{
    checker::{Checker, RunningClasses, earliest_of},
    failover::{FailoverMachine, FailoverOutput, ModuleActivity},
    repair::{Detection, RepeatedRepairs},
    restart_limit::RestartLimit,
    settings::ChecksSettings,
};

pub use self::{command::ChecksCommand, repair::RefusedRepairs};

/// Set in the [`OpId`] of every order of the checks, clear in those of the module's other parts.
const OP_BIT: u64 = 1 << 46;
/// Most evaluations after one change: rules that set resources may trigger each other for ever.
const ROUNDS_MAX: u32 = 8;

#[derive(Debug, Clone)]
pub enum ChecksInput {
    /// What the module does now: which classes run, and whether it has a role.
    Posture {
        classes: RunningClasses,
        running: bool,
    },
    /// Repairs that the module would refuse now.
    Refused(RefusedRepairs),
    /// Whether a disk of the module does not answer.
    DiskStalls(bool),
    /// A watch reports a change by itself, between two probes.
    Checked(CheckerId, Finding),
    Completed(OpId, Outcome),
    /// Whether heartbeats of the other node arrive on any network.
    PeerHeard(bool),
    /// The other node's states of the exported resources, in the order of [`Checks::exported`].
    PeerResources(Vec<ResourceState>),
    /// Havre sets a resource of its own, such as `rfs.uptodate` or `heartbeat.flow`.
    Component(ResourceName, ResourceState),
    /// Another module on this node: its name, whether it is Ready, and how often it was started.
    Neighbour(String, bool, u64),
    /// An administrator gave the module an order: the loop guard counts from zero again.
    Administered,
    /// A detector outside Havre ordered this action (`-i`); the text is the detector's name.
    Detected(RuleAction, String),
    /// The start script of this name failed.
    StartFailed(&'static str),
    /// An administrator or a script gives an order that concerns the checks.
    Asked(crate::ids::RequestId, ChecksCommand),
}

/// What the module is asked to do.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ModuleCall {
    pub verb: ModuleAction,
    /// Who asks, and why.
    pub by: Actor,
    /// Restart only these services (`restart_services`); `None`: the whole application.
    pub services: Option<String>,
    /// What to show as the reason for waiting; set only if `verb` is `Wait`.
    pub wait: Option<WaitReason>,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ChecksOutput {
    /// For the runtime.
    Effect(Effect),
    /// For the module's mirror or farm.
    Call(ModuleCall),
    /// Stay in WAIT for this reason; `None`: go on.
    Hold(Option<WaitReason>),
    /// An administrator turned the switch `failover` on or off.
    Failover(bool),
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Checks {
    module: ModuleId,
    settings: ChecksSettings,
    /// Number of the last order.
    ops: u64,
    resources: Resources,
    /// Position in `resources` of each checker's resource, in the order of `checkers`.
    places: Vec<usize>,
    /// Positions in `resources` of the states that travel in heartbeats.
    exported: Vec<usize>,
    checkers: Vec<Checker>,
    /// The classes in `record` come from an earlier run of the daemon. A module that starts afresh
    /// drops them; one whose application kept running keeps them.
    inherited: bool,
    failover: FailoverMachine,
    restart_limit: RestartLimit,
    record: ChecksRecord,
    /// Writes of the record that are under way, each with the call to make when it has ended.
    writes: VecDeque<(OpId, Option<ModuleCall>)>,
    /// Repair programs that run, with the index of the checker that each works for.
    handlers: BTreeMap<OpId, usize>,
    /// Recent repairs by a program, by index of the checker.
    tries: BTreeMap<usize, RepeatedRepairs>,
    classes: RunningClasses,
    posture: ModuleActivity,
    peer_heard: bool,
    refused: RefusedRepairs,
    /// The checkers of the application pause meanwhile: a restart would repair nothing, and a few
    /// snapshots would exhaust `maxloop`.
    disk_stalls: bool,
}

/// Who has set a resource, and why.
#[derive(Debug, Clone, Copy)]
pub struct ResourceCause<'a> {
    pub by: &'a str,
    pub detail: &'a str,
}

impl Checks {
    pub fn new(
        module: ModuleId,
        settings: ChecksSettings,
        record: ChecksRecord,
        now: Instant,
    ) -> Self {
        let mut resources = Resources::default();
        let mut place = |name: &ResourceName| {
            resources.place(name, now).expect("the configuration bounds the checkers")
        };
        let places: Vec<usize> = settings.checkers.iter().map(|c| place(&c.resource)).collect();
        let exported = settings.exported.iter().map(&mut place).collect();
        let checkers = settings.checkers.iter().map(|c| Checker::new(module, c.clone())).collect();
        let bound = BoundRules::new(settings.rules.clone(), &resources);
        let failover = FailoverMachine::new(bound, settings.period, settings.handle_time);
        let restart_limit = RestartLimit::new(settings.restart_limit, &record, now);
        let mut checks = Self {
            module,
            settings,
            ops: 0,
            resources,
            places,
            exported,
            checkers,
            inherited: !record.classes.is_empty(),
            failover,
            restart_limit,
            record,
            writes: VecDeque::new(),
            handlers: BTreeMap::new(),
            tries: BTreeMap::new(),
            classes: RunningClasses::NONE,
            posture: ModuleActivity::Off,
            peer_heard: false,
            refused: RefusedRepairs::default(),
            disk_stalls: false,
        };
        checks.show_switches(now);
        checks
    }

    /// Numbers orders from `last` + 1 on, so that none has the number of an earlier order.
    #[must_use]
    pub fn numbered_after(mut self, last: u64) -> Self {
        self.ops = last;
        self
    }

    /// Whether no write of the record is under way.
    pub fn is_durable(&self) -> bool {
        self.writes.is_empty()
    }

    /// Whether the checks gave this order.
    pub fn owns(op: OpId) -> bool {
        op.0 & OP_BIT != 0
    }

    /// The record as it was last written; the write may still be under way.
    pub fn record(&self) -> &ChecksRecord {
        &self.record
    }

    /// Whether a started module stays in WAIT until [`ChecksOutput::Hold`] says `None`.
    pub fn holds(&self) -> bool {
        self.settings.holds()
    }

    /// States of the resources that travel in heartbeats.
    pub fn exported(&self) -> Vec<ResourceState> {
        self.exported.iter().map(|place| self.resources.state(*place)).collect()
    }

    pub fn status(&self, now: Instant) -> ChecksStatus {
        ChecksStatus {
            resources: self.resources.status(),
            rule: self.failover.status(),
            restart_limit: self.restart_limit.status(now),
            switches: self.record.switches,
            never_enabled: self.never_enabled(),
        }
    }

    fn take_op(ops: &mut u64, module: ModuleId) -> OpId {
        *ops += 1;
        OpId(u64::from(module.0) << 48 | OP_BIT | *ops)
    }

    fn notify(&self, kind: EventKind, out: &mut Out<ChecksOutput>) {
        let event = Event { module: Some(self.module), kind };
        out.push(ChecksOutput::Effect(Effect::Notify(event)));
    }

    /// Writes the record, and makes the call when the write has ended.
    fn persist(&mut self, now: Instant, call: Option<ModuleCall>, out: &mut Out<ChecksOutput>) {
        self.restart_limit.save(now, &mut self.record);
        let op = Self::take_op(&mut self.ops, self.module);
        let record = Record::Checks { module: self.module, record: self.record.clone() };
        out.push(ChecksOutput::Effect(Effect::Persist { op, record }));
        if mutant::active(Mutant::CountNotAwaited) {
            return call.into_iter().for_each(|call| out.push(ChecksOutput::Call(call)));
        }
        self.writes.push_back((op, call));
    }

    fn completed(&mut self, now: Instant, op: OpId, outcome: Outcome, out: &mut Out<ChecksOutput>) {
        if let Some(place) = self.writes.iter().position(|(written, _)| *written == op) {
            let call = self.writes.remove(place).and_then(|(_, call)| call);
            if let Outcome::Failed(error) = &outcome {
                let text = format!("state directory: {error}; detections are not counted durably");
                self.notify(EventKind::Failure(text), out);
            }
            // Also after a failed write: a full disk must not keep an application from being
            // repaired.
            if let Some(call) = call {
                self.make(call, out);
            }
            return;
        }
        let finding = match outcome {
            Outcome::Probed(finding) => finding,
            Outcome::Failed(error) => Finding::Unable(error),
            _ => Finding::Unable("the question was not answered".to_owned()),
        };
        if let Some(index) = self.handlers.remove(&op) {
            return self.handled(now, index, &finding, out);
        }
        for index in 0..self.checkers.len() {
            let mut said = Out::new();
            if self.checkers[index].answered(now, op, &finding, &mut said) {
                return self.said(now, index, said, out);
            }
        }
    }

    fn said(
        &mut self,
        now: Instant,
        index: usize,
        mut said: Out<checker::CheckerOutput>,
        out: &mut Out<ChecksOutput>,
    ) {
        let by = self.checkers[index].settings().by;
        for action in said.drain() {
            match action {
                checker::CheckerOutput::Effect(effect) => out.push(ChecksOutput::Effect(effect)),
                checker::CheckerOutput::Report(state, detail) => {
                    self.set(
                        now,
                        self.places[index],
                        state,
                        ResourceCause { by, detail: &detail },
                        out,
                    );
                }
                checker::CheckerOutput::Detected(detail) => self.act(now, index, &detail, out),
            }
        }
    }

    /// Sets a resource, and notifies if its state changed.
    fn set(
        &mut self,
        now: Instant,
        place: usize,
        state: ResourceState,
        ResourceCause { by, detail }: ResourceCause<'_>,
        out: &mut Out<ChecksOutput>,
    ) {
        if self.resources.set(now, place, state, by, detail) {
            let resource = self.resources.cells()[place].name.to_string();
            let (by, detail) = (by.to_owned(), detail.to_owned());
            self.notify(EventKind::ResourceChanged { resource, state, by, detail }, out);
        }
    }

    fn ask(&mut self, now: Instant, out: &mut Out<ChecksOutput>) {
        for index in 0..self.checkers.len() {
            let mut said = Out::new();
            let (ops, module) = (&mut self.ops, self.module);
            self.checkers[index].ask(now, || Self::take_op(ops, module), &mut said);
            self.said(now, index, said, out);
        }
    }

    fn verdicts(&self) -> Evaluation {
        let able = |action| !self.refused.has(action);
        evaluate(&self.failover.bound, &self.resources, self.peer_heard, able)
    }

    /// Evaluates the rules, again as long as they set resources, and carries out what follows.
    fn evaluate(&mut self, now: Instant, out: &mut Out<ChecksOutput>) {
        self.failover.bound.refresh(&self.resources);
        let mut found = self.verdicts();
        for _ in 0..ROUNDS_MAX {
            if found.assignments.is_empty() {
                break;
            }
            for (name, state, rule) in std::mem::take(&mut found.assignments) {
                if let Some(place) = self.resources.place(&name, now) {
                    self.set(
                        now,
                        place,
                        state,
                        ResourceCause { by: &rule, detail: "by a rule" },
                        out,
                    );
                }
            }
            self.failover.bound.refresh(&self.resources);
            found = self.verdicts();
        }
        for say in self.failover.look(now, &found, self.posture) {
            match say {
                FailoverOutput::Hold(reason) => out.push(ChecksOutput::Hold(reason)),
                FailoverOutput::Wakeup(rule) => {
                    let by = Actor::Rule(rule);
                    self.notify(EventKind::ActionCalled { action: ModuleAction::Wakeup, by }, out);
                }
                FailoverOutput::Act(verdict) => {
                    let detection = Detection {
                        action: verdict.action,
                        detector: self.finders(&verdict.resources),
                        rule: Some(verdict.rule.clone()),
                        resources: verdict.resources.clone(),
                        services: None,
                    };
                    self.detected(now, detection, out);
                }
            }
        }
    }
}

impl Machine for Checks {
    type Input = ChecksInput;
    type Action = ChecksOutput;

    fn handle(&mut self, now: Instant, input: ChecksInput, out: &mut Out<ChecksOutput>) {
        match input {
            ChecksInput::Posture { classes, running } => {
                self.posture_changed(now, classes, running, out)
            }
            ChecksInput::Refused(refused) => self.refused = refused,
            ChecksInput::DiskStalls(stalls) => {
                self.disk_stalls = stalls;
                self.switch_checkers(now, out);
            }
            ChecksInput::Checked(id, finding) => {
                let index = usize::from(id.0);
                let mut said = Out::new();
                if let Some(checker) = self.checkers.get_mut(index) {
                    checker.found(now, &finding, &mut said);
                    self.said(now, index, said, out);
                }
            }
            ChecksInput::Completed(op, outcome) => self.completed(now, op, outcome, out),
            ChecksInput::PeerHeard(heard) => {
                self.peer_heard = heard;
                if !heard {
                    self.peer_resources(now, &vec![ResourceState::Unknown; self.exported.len()]);
                }
            }
            ChecksInput::PeerResources(states) => self.peer_resources(now, &states),
            ChecksInput::Component(name, state) => {
                if let Some(place) = self.resources.place(&name, now) {
                    self.set(now, place, state, ResourceCause { by: "heart", detail: "" }, out);
                }
            }
            ChecksInput::Neighbour(name, ready, starts) => {
                self.neighbour(now, &name, ready, starts, out)
            }
            ChecksInput::Administered => {
                if self.restart_limit.reset() {
                    self.persist(now, None, out);
                }
            }
            ChecksInput::Detected(action, detector) => {
                let (rule, resources, services) = (None, Vec::new(), None);
                let found = Detection { action, detector, rule, resources, services };
                self.detected(now, found, out);
            }
            ChecksInput::StartFailed(script) => self.start_failed(now, script, out),
            ChecksInput::Asked(request, command) => self.asked(now, request, command, out),
        }
        self.ask(now, out);
        self.evaluate(now, out);
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<ChecksOutput>) {
        if self.deadline().is_none_or(|at| now < at) {
            return;
        }
        if self.restart_limit.retry(now) {
            let by = Actor::Retry;
            let call = ModuleCall { verb: ModuleAction::Start, by, services: None, wait: None };
            self.persist(now, Some(call), out);
        }
        self.ask(now, out);
        self.evaluate(now, out);
    }

    fn deadline(&self) -> Option<Instant> {
        let checkers = earliest_of(&self.checkers);
        earliest(earliest(checkers, self.failover.deadline()), self.restart_limit.deadline())
    }
}

#[cfg(test)]
mod tests;
