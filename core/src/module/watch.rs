//! Connects a mirror or a farm to its checks, which monitor the application and request repairs.
//!
//! After each input, the state of the module is read ([`CheckedModule::facts`]) and the changes are
//! passed to the checks. The requests of the checks are passed back to the module
//! ([`ChecksRequest`]). This exchange repeats until nothing changes, up to a fixed limit.

use super::{ModuleSetup, ModuleStart};
use crate::{
    checks::{
        self, Checks, ChecksCommand, ModuleCall, NeighbourRole, RefusedRepairs,
        checker::RunningClasses, restart_limit::RetryStage, settings::ChecksSettings,
    },
    effect::{Answer, Effect, ModuleCommand, Outcome},
    ids::{CheckerId, OpId, RequestId},
    machine::{Machine, Out},
    module::NumberedModule,
    resource::{ResourceName, ResourceState},
    rules::RuleAction,
    status::{ModuleStatus, Refusal, RefusalCode, WaitReason},
    time::Instant,
    wire::message::ApplicationHealth,
};

/// The maximum number of exchanges between a module and its checks for one input. Exceeding it
/// indicates a bug in Havre.
const ROUNDS_MAX: u32 = 100;
/// The maximum number of heartbeat networks whose state the failover rules can test.
pub const LINKS_MAX: usize = 64;

/// The facts about a module that its checks need.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub struct ModuleFacts {
    /// The classes of checkers that should run.
    pub classes: RunningClasses,
    /// Whether the module has a role, which is true in every state except STOP and WAIT.
    pub running: bool,
    pub stage: RetryStage,
    /// The repairs that the module would refuse now.
    pub refused: RefusedRepairs,
    /// Whether a disk is not responding. If so, the application cannot respond to its checkers
    /// either.
    pub disk_stalls: bool,
    /// Whether heartbeats arrive from another node.
    pub peer_heard: bool,
    /// Whether the local copy is up to date, or `None` if nothing is replicated.
    pub up_to_date: Option<bool>,
    /// One bit for each heartbeat network. A bit is set while heartbeats arrive on its network.
    pub links_up: u64,
    /// The start script that failed. The field stays set until the checks have decided how to
    /// react.
    #[serde(deserialize_with = "crate::image::words")]
    pub start_failed: Option<crate::image::StaticText>,
    /// Whether a change to the record is not durable yet.
    pub is_recording: bool,
}

/// A request from the checks to their module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChecksRequest {
    /// Carry out this action, if it is possible now.
    Called(ModuleCall),
    /// Stay in WAIT for this reason. `None` allows the module to leave WAIT.
    Held(Option<WaitReason>),
    /// Do not start the application for this reason, but be secondary if the peer is primary.
    Depends(Option<WaitReason>),
    /// Enable or disable automatic failover.
    Failover(bool),
    /// Set whether a started module stays in WAIT until the checks release it.
    Holds(bool),
    /// Set whether the last start on this node has failed to last.
    Probation(bool),
    /// Set what the checkers know about the application.
    Health(ApplicationHealth),
}

/// A module whose application is checked.
pub trait CheckedModule {
    fn facts(&self) -> ModuleFacts;
    fn on_checks_request(&mut self, now: Instant, request: ChecksRequest, out: &mut Out<Effect>);
}

/// The inputs that reach the checks from outside their own module.
#[derive(Debug, Clone)]
pub enum ModuleChecksInput {
    /// A checker reported a result.
    Checked(CheckerId, crate::probe::Finding),
    /// An administrator or a script sent a command to the checks.
    Asked(RequestId, ChecksCommand),
    /// A detector outside Havre sent a command. The text is the detector's name.
    Detected(RequestId, ModuleCommand, String),
    /// The state of another module on this node: its name, its role, and how many times its
    /// application was started.
    Neighbour(String, NeighbourRole, u64),
}

/// The checks of a module, together with the facts that were last passed to them.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct ModuleChecks {
    checks: Checks,
    links: Vec<ResourceName>,
    reported: ModuleFacts,
    /// The last [`ChecksRequest::Depends`].
    dependency: Option<WaitReason>,
    starts: u64,
    /// The last [`ChecksRequest::Probation`].
    is_on_probation: bool,
    /// The last [`ChecksRequest::Health`].
    health: ApplicationHealth,
}

impl ModuleChecks {
    /// Creates the checks of a module. `links` holds the labels of the module's heartbeat networks.
    pub fn new(
        NumberedModule { id, setup }: NumberedModule<'_>,
        links: &[String],
        beginning: &ModuleStart,
        now: Instant,
    ) -> Self {
        let ModuleStart { saved, last_number, .. } = beginning;
        let record = saved.checks.clone();
        let checks = Checks::new(id, ChecksSettings::new(&setup.name, &setup.config), record, now);
        let checks = checks.numbered_after(*last_number);
        let links = links.iter().take(LINKS_MAX);
        let links = links.map(|link| ResourceName::new("heartbeat", link)).collect();
        Self {
            is_on_probation: checks.is_on_probation(),
            health: ApplicationHealth::Good,
            checks,
            links,
            reported: ModuleFacts::default(),
            dependency: None,
            starts: 0,
        }
    }

    /// Passes settings from the checks to a module that was just created or reconfigured. An
    /// example is the `failover` switch, which an administrator may have set to override the
    /// configuration.
    pub fn introduce(&self, now: Instant, kind: &mut impl CheckedModule, out: &mut Out<Effect>) {
        kind.on_checks_request(now, ChecksRequest::Holds(self.checks.holds()), out);
        if let Some(on) = self.checks.record().switches.failover {
            kind.on_checks_request(now, ChecksRequest::Failover(on), out);
        }
    }

    /// Returns whether the record of the checks is fully durable.
    pub fn is_durable(&self) -> bool {
        self.checks.is_durable() && !self.checks.owes_reply()
    }

    /// Applies new settings while the module runs.
    pub fn configure(
        &mut self,
        now: Instant,
        setup: &ModuleSetup,
        links: &[String],
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        let mut actions = Out::new();
        self.checks.configure(now, ChecksSettings::new(&setup.name, &setup.config), &mut actions);
        self.carry_out(now, actions, kind, out);
        let links = links.iter().take(LINKS_MAX);
        self.links = links.map(|link| ResourceName::new("heartbeat", link)).collect();
        self.introduce(now, kind, out);
        // Pass the whole state to the reconfigured checks, without counting that as another start
        // of the application.
        let starts = self.starts;
        self.reported = ModuleFacts::default();
        self.settle(now, kind, out);
        self.starts = starts;
    }

    /// Returns the resource states to send to the peer in heartbeats.
    pub fn exported(&self) -> Vec<ResourceState> {
        self.checks.exported()
    }

    /// Returns the names of the other local modules that are watched by a checker.
    pub fn neighbours(&self) -> impl Iterator<Item = &str> {
        self.checks.neighbours()
    }

    /// Returns how many times the application was started in this run of the daemon.
    pub fn starts(&self) -> u64 {
        self.starts
    }

    pub fn chance_of_dependencies(&self) -> checks::TakeoverChance {
        self.checks.chance_of_dependencies()
    }

    pub fn complete(&self, now: Instant, status: &mut ModuleStatus) {
        status.starts = self.starts;
        status.checks = self.checks.status(now);
        if let Some(safeguards) = &mut status.safeguards {
            safeguards.dependencies = match status.state {
                crate::status::State::Stop => self.checks.neighbours().map(str::to_owned).collect(),
                _ => self.checks.dependencies().map(str::to_owned).collect(),
            };
        }
        for it in status.commands.iter_mut().filter(|it| self.only_cancels_retry(it.command)) {
            it.refusal = None;
        }
    }

    /// Returns whether the command stops a module that is stopped already, but would otherwise be
    /// started automatically.
    pub fn only_cancels_retry(&self, command: ModuleCommand) -> bool {
        use ModuleCommand::{ForceStop, Shutdown, Stop};
        matches!(command, Stop | ForceStop | Shutdown) && self.checks.awaits_retry()
    }

    /// Returns whether the command `op` was issued by the checks.
    pub fn owns(op: OpId) -> bool {
        Checks::owns(op)
    }

    pub fn handle(
        &mut self,
        now: Instant,
        input: ModuleChecksInput,
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        let input = match input {
            ModuleChecksInput::Checked(id, finding) => checks::ChecksInput::Checked(id, finding),
            ModuleChecksInput::Asked(request, command) => {
                checks::ChecksInput::Asked(request, command)
            }
            ModuleChecksInput::Neighbour(name, role, starts) => {
                checks::ChecksInput::Neighbour(name, role, starts)
            }
            ModuleChecksInput::Detected(request, command, detector) => {
                let accepted = detected(command).and_then(|action| {
                    let refused = kind.facts().refused.has(action);
                    let text =
                        format!("{action} is not possible: there is no synchronised secondary");
                    if refused {
                        Err(Refusal::new(RefusalCode::SecondaryNotInSync, text))
                    } else {
                        Ok(action)
                    }
                });
                let answer = accepted.clone().map_or_else(Answer::Refused, |_| Answer::Accepted);
                out.push(Effect::Answer { request, answer });
                let Ok(action) = accepted else { return };
                checks::ChecksInput::Detected(action, detector)
            }
        };
        self.feed_checks(now, input, kind, out);
        self.settle(now, kind, out);
    }

    /// Handles the completion of a command that the checks issued.
    pub fn completed(
        &mut self,
        now: Instant,
        op: OpId,
        outcome: Outcome,
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        self.feed_checks(now, checks::ChecksInput::Completed(op, outcome), kind, out);
        self.settle(now, kind, out);
    }

    /// Processes the resource states that the peer sent.
    pub fn peer_resources_received(
        &mut self,
        now: Instant,
        states: Vec<ResourceState>,
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        if !states.is_empty() {
            self.feed_checks(now, checks::ChecksInput::PeerResources(states), kind, out);
        }
    }

    /// Informs the checks that an administrator gave a command to the module.
    pub fn administered(
        &mut self,
        now: Instant,
        command: ModuleCommand,
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        self.feed_checks(now, checks::ChecksInput::Administered(command), kind, out);
    }

    /// Accepts a command that concerns only the checks, as soon as its effect is durable.
    pub fn fulfilled(
        &mut self,
        now: Instant,
        request: RequestId,
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        self.feed_checks(now, checks::ChecksInput::Fulfilled(request), kind, out);
    }

    pub fn handle_timeout(
        &mut self,
        now: Instant,
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        if self.deadline().is_some_and(|at| now >= at) {
            let mut actions = Out::new();
            self.checks.handle_timeout(now, &mut actions);
            self.carry_out(now, actions, kind, out);
            self.settle(now, kind, out);
        }
    }

    pub fn deadline(&self) -> Option<Instant> {
        self.checks.deadline()
    }

    /// Passes the changes in the module's state to the checks, until nothing changes any more.
    pub fn settle(&mut self, now: Instant, kind: &mut impl CheckedModule, out: &mut Out<Effect>) {
        let mut rounds = 0;
        loop {
            let facts = kind.facts();
            let reported = std::mem::replace(&mut self.reported, facts);
            if facts == reported {
                break;
            }
            rounds += 1;
            assert!(
                rounds <= ROUNDS_MAX,
                "a module and its checks did not settle within the limit of rounds"
            );
            for input in self.changes(reported, facts) {
                self.feed_checks(now, input, kind, out);
            }
        }
    }

    fn changes(&mut self, before: ModuleFacts, after: ModuleFacts) -> Vec<checks::ChecksInput> {
        let mut changes = Vec::new();
        let state = |up: bool| if up { ResourceState::Up } else { ResourceState::Down };
        if before.refused != after.refused {
            changes.push(checks::ChecksInput::Refused(after.refused));
        }
        if before.stage != after.stage {
            changes.push(checks::ChecksInput::Stage(after.stage));
        }
        if before.is_recording != after.is_recording {
            changes.push(checks::ChecksInput::ModuleRecording(after.is_recording));
        }
        if before.disk_stalls != after.disk_stalls {
            changes.push(checks::ChecksInput::DiskStalls(after.disk_stalls));
        }
        if before.peer_heard != after.peer_heard {
            changes.push(checks::ChecksInput::PeerHeard(after.peer_heard));
        }
        for (bit, name) in self.links.iter().enumerate() {
            let up = |facts: ModuleFacts| facts.links_up >> bit & 1 == 1;
            if up(before) != up(after) {
                changes.push(checks::ChecksInput::Component(name.clone(), state(up(after))));
            }
        }
        if let Some(up) = after.up_to_date.filter(|_| before.up_to_date != after.up_to_date) {
            let name = ResourceName::new("rfs", "uptodate");
            changes.push(checks::ChecksInput::Component(name, state(up)));
        }
        let started = |classes: RunningClasses| classes.prim || classes.both;
        if started(after.classes) && !started(before.classes) {
            self.starts += 1;
        }
        if (before.classes, before.running) != (after.classes, after.running) {
            let (classes, running) = (after.classes, after.running);
            changes.push(checks::ChecksInput::Posture { classes, running });
        }
        if let Some(script) = after.start_failed.filter(|_| before.start_failed.is_none()) {
            changes.push(checks::ChecksInput::StartFailed(script));
        }
        changes
    }

    fn feed_checks(
        &mut self,
        now: Instant,
        input: checks::ChecksInput,
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        let mut actions = Out::new();
        self.checks.handle(now, input, &mut actions);
        self.carry_out(now, actions, kind, out);
    }

    fn carry_out(
        &mut self,
        now: Instant,
        mut actions: Out<checks::ChecksOutput>,
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        let dependency = self.checks.dependency();
        if dependency != self.dependency {
            self.dependency.clone_from(&dependency);
            kind.on_checks_request(now, ChecksRequest::Depends(dependency), out);
        }
        if self.checks.is_on_probation() != self.is_on_probation {
            self.is_on_probation ^= true;
            kind.on_checks_request(now, ChecksRequest::Probation(self.is_on_probation), out);
        }
        let health = self.checks.application_health();
        if std::mem::replace(&mut self.health, health) != health {
            kind.on_checks_request(now, ChecksRequest::Health(health), out);
        }
        for action in actions.drain() {
            match action {
                checks::ChecksOutput::Effect(effect) => out.push(effect),
                checks::ChecksOutput::Call(call) => {
                    kind.on_checks_request(now, ChecksRequest::Called(call), out)
                }
                checks::ChecksOutput::Hold(reason) => {
                    kind.on_checks_request(now, ChecksRequest::Held(reason), out)
                }
                checks::ChecksOutput::Failover(on) => {
                    kind.on_checks_request(now, ChecksRequest::Failover(on), out)
                }
            }
        }
    }
}

/// Converts a command from a detector outside Havre into an action, or refuses the command if
/// detectors may not use it.
fn detected(command: ModuleCommand) -> Result<RuleAction, Refusal> {
    match command {
        ModuleCommand::Restart => Ok(RuleAction::Restart),
        ModuleCommand::StopStart => Ok(RuleAction::StopStart),
        ModuleCommand::Stop => Ok(RuleAction::Stop),
        ModuleCommand::Swap => Ok(RuleAction::Swap),
        _ => Err(Refusal::new(
            RefusalCode::InvalidRequest,
            "-i can be used only with restart, stopstart, stop and swap",
        )),
    }
}
