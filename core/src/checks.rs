//! The health checks of one module (a protected application) on one node: they detect failures,
//! decide on an action and request the repair.
//!
//! ```text
//!  probes, watches -> checkers -> resources -> rules -> failover machine --+
//!                        |  <errd>, <module>: act directly                 v
//!                        +---------------------------------------> restart limit -> call
//! ```
//! A *checker* monitors one thing, such as a process or a port, and reports the result as the state
//! of a *resource*. Each checker has a *class*, which says in which states of the module it runs.
//!
//! A *call* asks the module's mirror or farm state machine to restart, stop, wait and so on. The
//! restart limit counts each call. The count is saved in a file, the *record*, before the call is
//! made. The module itself decides whether it can perform the action in its current state. If the
//! module refuses, the call is repeated later.

pub mod checker;
mod command;
mod configure;
pub mod failover;
mod neighbours;
mod probation;
mod repair;
pub mod restart_limit;
pub mod settings;

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use crate::{
    checks_record::{ChecksRecord, ChecksStatus},
    effect::{Effect, ModuleCommand, Outcome, Record},
    event::{Actor, Event, EventKind, ModuleAction},
    ids::{CheckerId, ModuleId, OpId, RequestId},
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
    probation::StartProgress,
    repair::{Detection, FailureOrigin, RepeatedRepairs},
    restart_limit::{RestartLimit, RetryStage},
    settings::ChecksSettings,
};

pub use self::{
    command::ChecksCommand,
    neighbours::{NeighbourRole, TakeoverChance},
    probation::DRILL_DETECTOR,
    repair::RefusedRepairs,
};

/// This bit is set in the [`OpId`] of every operation that the checks start. It is clear for the
/// operations of the module's other parts.
const OP_BIT: u64 = 1 << 46;
/// The maximum number of rule evaluations after one change. The limit is needed because rules that
/// set resources could trigger each other for ever.
const ROUNDS_MAX: u32 = 8;
/// A failed write of the record is repeated at this interval, because an automatic start that the
/// record lacks would not survive a reboot.
const REWRITE_PERIOD: Duration = Duration::from_secs(1);
/// The longest time that a reply waits for the record. It is below the timeout of the API's client.
const REPLY_LIMIT: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
pub enum ChecksInput {
    /// The module's current activity: which classes of checkers should run, and whether the module
    /// has a role such as primary.
    Posture {
        classes: RunningClasses,
        running: bool,
    },
    /// The repairs that the module would refuse in its current state.
    Refused(RefusedRepairs),
    /// Whether one of the module's disks is not responding.
    DiskStalls(bool),
    /// The operating system has reported a change in the thing that this checker monitors, without
    /// waiting for the next probe.
    Checked(CheckerId, Finding),
    Completed(OpId, Outcome),
    /// Whether heartbeats from the peer arrive on any network.
    PeerHeard(bool),
    /// The peer's states of the resources that are sent in heartbeats, in the order of
    /// [`Checks::exported`].
    PeerResources(Vec<ResourceState>),
    /// Havre sets one of its built-in resources, such as `rfs.uptodate` or `heartbeat.flow`.
    Component(ResourceName, ResourceState),
    /// The state of another module on this node: its name, its role, and how many times it has been
    /// started.
    Neighbour(String, NeighbourRole, u64),
    Stage(RetryStage),
    /// An administrator has sent this command to the module.
    Administered(ModuleCommand),
    /// A detector outside Havre has requested this action (option `-i`). The string is the
    /// detector's name.
    Detected(RuleAction, String),
    /// The start script with this name has failed.
    StartFailed(&'static str),
    /// A command for the checks, from an administrator or a script.
    Asked(RequestId, ChecksCommand),
    /// The checks alone have carried out this request. It is accepted when their record is durable.
    Fulfilled(RequestId),
    /// Whether a change to the module's own record is not durable yet.
    ModuleRecording(bool),
}

/// An action that the checks request from the module.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct ModuleCall {
    pub verb: ModuleAction,
    /// The origin of the request and its cause.
    pub by: Actor,
    /// The services to restart (`restart_services`), or `None` to restart the whole application.
    pub services: Option<String>,
    /// The reason to show while the module waits. It is set only if `verb` is `Wait`.
    pub wait: Option<WaitReason>,
    /// Whether the application has not worked since its start, or has failed a drill here too.
    pub is_node_suspect: bool,
}

#[derive(Debug, Clone, PartialEq)]
pub enum ChecksOutput {
    /// An effect for the runtime to perform.
    Effect(Effect),
    /// A request to the module's mirror or farm state machine.
    Call(ModuleCall),
    /// The module must stay in WAIT for this reason. With `None`, the module may continue.
    Hold(Option<WaitReason>),
    /// An administrator has turned the `failover` switch on or off.
    Failover(bool),
}

/// A reply that waits until the record is durable.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
struct PendingReply {
    request: RequestId,
    until: Instant,
    change: SavedChange,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
enum SavedChange {
    Stop,
    Probation,
    Any,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Checks {
    module: ModuleId,
    settings: ChecksSettings,
    /// The sequence number of the most recently started operation.
    ops: u64,
    resources: Resources,
    /// The index in `resources` of each checker's resource, in the order of `checkers`.
    places: Vec<usize>,
    /// The indices in `resources` of the resources whose states are sent in heartbeats.
    exported: Vec<usize>,
    checkers: Vec<Checker>,
    /// Whether `record` contains classes of checkers that were switched on or off manually before
    /// the daemon restarted. These manual settings are dropped if the module starts from scratch.
    /// They are kept if the application is still running.
    inherited: bool,
    failover: FailoverMachine,
    restart_limit: RestartLimit,
    record: ChecksRecord,
    /// The unfinished writes of `record` to disk. Each may have a call that must wait for that
    /// write.
    writes: VecDeque<(OpId, Option<ModuleCall>)>,
    /// Set if the last write of `record` has failed. The value is the time of the next attempt.
    rewrite_at: Option<Instant>,
    /// The requests whose replies wait for `writes`, oldest first.
    fulfilled: Vec<PendingReply>,
    is_module_recording: bool,
    /// The running repair programs, each with the index of the checker that started it.
    handlers: BTreeMap<OpId, usize>,
    /// The recent repairs by repair programs, keyed by checker index.
    tries: BTreeMap<usize, RepeatedRepairs>,
    /// The monitored mirrors that have been secondary on this node since they last served here, and
    /// whether each could take over.
    following: BTreeMap<String, TakeoverChance>,
    classes: RunningClasses,
    posture: ModuleActivity,
    peer_heard: bool,
    refused: RefusedRepairs,
    /// Whether a disk is not responding. The application's checkers pause while this is set,
    /// because restarting the application would not help. Without the pause, a few snapshots that
    /// stall the disk would be enough to exceed the restart limit (`maxloop`).
    disk_stalls: bool,
    /// Since when the checkers have found the application working without a break.
    works_since: Option<Instant>,
    /// Whether they have done so for as long as a drill demands, and were then asked once more.
    has_had_last_look: bool,
    /// Until then, a checker that has become unable to probe may only have a glitch.
    glitch_until: Option<Instant>,
    start: StartProgress,
}

/// Says who set a resource (a checker, a rule or a user) and why.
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
            rewrite_at: None,
            fulfilled: Vec::new(),
            is_module_recording: false,
            handlers: BTreeMap::new(),
            tries: BTreeMap::new(),
            following: BTreeMap::new(),
            classes: RunningClasses::NONE,
            posture: ModuleActivity::Off,
            peer_heard: false,
            refused: RefusedRepairs::default(),
            disk_stalls: false,
            works_since: None,
            has_had_last_look: false,
            glitch_until: None,
            start: StartProgress::Pending,
        };
        checks.show_switches(now);
        checks
    }

    /// Numbers new operations from `last` + 1, so that no number of an earlier operation is reused.
    #[must_use]
    pub fn numbered_after(mut self, last: u64) -> Self {
        self.ops = last;
        self
    }

    /// Returns whether the module is stopped, and will be started automatically.
    pub fn awaits_retry(&self) -> bool {
        self.restart_limit.deadline().is_some()
    }

    /// Returns whether all writes of the record have finished.
    pub fn is_durable(&self) -> bool {
        self.writes.is_empty()
    }

    pub fn owes_reply(&self) -> bool {
        !self.fulfilled.is_empty()
    }

    /// Returns whether the disk holds the latest record.
    fn is_saved(&self) -> bool {
        self.is_durable() && self.rewrite_at.is_none()
    }

    /// Returns whether the checks started the operation `op`.
    pub fn owns(op: OpId) -> bool {
        op.0 & OP_BIT != 0
    }

    /// Returns the most recent record. Its write to disk may still be in progress.
    pub fn record(&self) -> &ChecksRecord {
        &self.record
    }

    /// Returns whether a newly started module must stay in WAIT until the checks emit
    /// [`ChecksOutput::Hold`] with `None`.
    pub fn holds(&self) -> bool {
        self.settings.holds()
    }

    /// Returns the states of the resources that are sent to the peer in heartbeats.
    pub fn exported(&self) -> Vec<ResourceState> {
        self.exported.iter().map(|place| self.resources.state(*place)).collect()
    }

    pub fn status(&self, now: Instant) -> ChecksStatus {
        let late = self.checkers.iter().filter(|it| it.is_late());
        ChecksStatus {
            resources: self.resources.status(),
            rule: self.failover.status(),
            restart_limit: self.restart_limit.status(now),
            switches: self.record.switches,
            never_enabled: self.never_enabled(),
            late: late.map(|it| it.settings().resource.to_string()).collect(),
            proof_time: self.proof_time(),
            is_unproven: self.is_unproven(),
            awaits_first_finding: self.awaits_first_finding(),
            unprobed: self.unprobed().map(|it| it.settings().resource.to_string()).collect(),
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

    /// Writes the record to disk. If there is a `call`, it is made once the write has finished.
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
            let has_failed = matches!(outcome, Outcome::Failed(_));
            let earlier =
                std::mem::replace(&mut self.rewrite_at, has_failed.then_some(now + REWRITE_PERIOD));
            if let (Outcome::Failed(error), None) = (&outcome, earlier) {
                let text = format!(
                    "cannot write to the state directory: {error}; the count of detected failures \
                     is not saved"
                );
                self.notify(EventKind::Failure(text), out);
            }
            // Make the call even if the write failed, because a full disk must not prevent the
            // repair of an application.
            if let Some(call) = call {
                self.make(call, out);
            }
            return;
        }
        let finding = match outcome {
            Outcome::Probed(finding) => finding,
            Outcome::Failed(error) => Finding::Unable(error),
            _ => Finding::Unable("the probe returned no result".to_owned()),
        };
        if let Some(index) = self.handlers.remove(&op) {
            return self.handled(now, index, &finding, out);
        }
        for index in 0..self.checkers.len() {
            let mut outputs = Out::new();
            if self.checkers[index].answered(now, op, &finding, &mut outputs) {
                return self.apply_checker_output(now, index, outputs, out);
            }
        }
    }

    fn apply_checker_output(
        &mut self,
        now: Instant,
        index: usize,
        mut outputs: Out<checker::CheckerOutput>,
        out: &mut Out<ChecksOutput>,
    ) {
        let by = self.checkers[index].settings().by;
        for action in outputs.drain() {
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

    /// Sets the state of a resource, and emits an event if the state changed.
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

    fn send_due_probes(&mut self, now: Instant, out: &mut Out<ChecksOutput>) {
        for index in 0..self.checkers.len() {
            let mut outputs = Out::new();
            let (ops, module) = (&mut self.ops, self.module);
            self.checkers[index].probe_if_due(now, || Self::take_op(ops, module), &mut outputs);
            self.apply_checker_output(now, index, outputs, out);
        }
    }

    fn verdicts(&self) -> Evaluation {
        let able = |action| !self.refused.has(action);
        evaluate(&self.failover.bound, &self.resources, self.peer_heard, able)
    }

    /// Evaluates the rules and carries out the resulting action. The evaluation is repeated while
    /// rules keep setting resources, up to [`ROUNDS_MAX`] times.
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
        self.failover.certain = self.settled_dependencies();
        for output in self.failover.decide(now, &found, self.posture) {
            match output {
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
                        origin: match verdict.action {
                            RuleAction::Wait => FailureOrigin::Outside,
                            _ => FailureOrigin::Application,
                        },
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
                let mut outputs = Out::new();
                if let Some(checker) = self.checkers.get_mut(index) {
                    checker.found(now, &finding, &mut outputs);
                    self.apply_checker_output(now, index, outputs, out);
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
            ChecksInput::Neighbour(name, role, starts) => {
                self.neighbour(now, &name, role, starts, out)
            }
            ChecksInput::Stage(stage) => self.stage_changed(now, stage, out),
            ChecksInput::Administered(command) => self.administered(now, command, out),
            ChecksInput::Detected(action, detector) => {
                let (rule, resources, services) = (None, Vec::new(), None);
                let origin = FailureOrigin::Application;
                let found = Detection { action, detector, rule, resources, services, origin };
                self.detected(now, found, out);
            }
            ChecksInput::StartFailed(script) => self.start_failed(now, script, out),
            ChecksInput::Asked(request, command) => self.asked(now, request, command, out),
            ChecksInput::ModuleRecording(is_recording) => {
                self.is_module_recording = is_recording;
                return self.reply_to_fulfilled(now, out);
            }
            ChecksInput::Fulfilled(request) => {
                self.reply_when_saved(now, request, SavedChange::Stop)
            }
        }
        self.reply_to_fulfilled(now, out);
        self.send_due_probes(now, out);
        self.evaluate(now, out);
        self.watch_start(now, out);
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<ChecksOutput>) {
        if self.deadline().is_none_or(|at| now < at) {
            return;
        }
        if let Some(at) = self.rewrite_at.as_mut().filter(|at| now >= **at) {
            *at = now + REWRITE_PERIOD;
            if self.is_durable() {
                self.persist(now, None, out);
            }
        }
        if self.restart_limit.retry(now) {
            let by = Actor::Retry;
            let call = ModuleCall {
                verb: ModuleAction::Start,
                by,
                services: None,
                wait: None,
                is_node_suspect: false,
            };
            self.persist(now, Some(call), out);
        }
        self.reply_to_fulfilled(now, out);
        self.send_due_probes(now, out);
        self.evaluate(now, out);
        self.watch_start(now, out);
    }

    fn deadline(&self) -> Option<Instant> {
        let record = earliest(self.rewrite_at, self.fulfilled.first().map(|it| it.until));
        let record = earliest(record, self.start_deadline());
        let checkers = earliest(earliest_of(&self.checkers), record);
        earliest(earliest(checkers, self.failover.deadline()), self.restart_limit.deadline())
    }
}

#[cfg(test)]
mod tests;
