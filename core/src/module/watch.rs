//! Connects a module (mirror or farm) with its checks, and decides nothing itself.
//!
//! After each step the state of the module is read ([`CheckedModule::facts`]), and the checks are
//! told what has changed. What they ask for goes back to the module ([`ChecksRequest`]). The loop
//! between the two is bounded.

use super::{ModuleSetup, ModuleStart};
use crate::{
    checks::{
        self, Checks, ChecksCommand, ModuleCall, RefusedRepairs, checker::RunningClasses,
        settings::ChecksSettings,
    },
    effect::{Answer, Effect, ModuleCommand, Outcome},
    ids::{CheckerId, OpId, RequestId},
    machine::{Machine, Out},
    module::NumberedModule,
    resource::{ResourceName, ResourceState},
    rules::RuleAction,
    status::{ModuleStatus, Refusal, RefusalCode, WaitReason},
    time::Instant,
};

/// Rounds of facts and calls that one step may cause before it is a bug of ours.
const ROUNDS_MAX: u32 = 100;
/// Heartbeat networks that have a resource.
pub const LINKS_MAX: usize = 64;

/// What the checks must know of a module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub struct ModuleFacts {
    /// Which classes run.
    pub classes: RunningClasses,
    /// Whether it has a role: anything but STOP and WAIT.
    pub running: bool,
    /// Repairs that it would refuse now.
    pub refused: RefusedRepairs,
    /// Whether a disk does not answer, so that the application cannot answer its checkers either.
    pub disk_stalls: bool,
    /// Whether another node is heard.
    pub peer_heard: bool,
    /// Whether the copy is up to date; `None` if nothing is replicated.
    pub up_to_date: Option<bool>,
    /// Which heartbeat networks carry heartbeats, a bit each.
    pub links_up: u64,
    /// The start script that failed, until it is decided what follows.
    #[serde(deserialize_with = "crate::image::words")]
    pub start_failed: Option<crate::image::StaticText>,
}

/// What the checks tell a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ChecksRequest {
    /// Do this, unless it makes no sense now.
    Called(ModuleCall),
    /// Stay in WAIT for this reason; `None`: the checks do not object to leaving it.
    Held(Option<WaitReason>),
    /// Position of the switch `failover`.
    Failover(bool),
    /// Whether a started module stays in WAIT until the checks release it.
    Holds(bool),
}

/// A module whose application is checked.
pub trait CheckedModule {
    fn facts(&self) -> ModuleFacts;
    fn told(&mut self, now: Instant, told: ChecksRequest, out: &mut Out<Effect>);
}

/// What reaches the checks from outside.
#[derive(Debug, Clone)]
pub enum ModuleChecksInput {
    /// A checker reports.
    Checked(CheckerId, crate::probe::Finding),
    /// An administrator or a script asks for something about checks.
    Asked(RequestId, ChecksCommand),
    /// A detector outside of Havre orders something; the text is its name.
    Detected(RequestId, ModuleCommand, String),
    /// Another module on this node: its name, whether it serves, and how often it was started.
    Neighbour(String, bool, u64),
}

/// The checks of a module, and what they were last told of it.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct ModuleChecks {
    checks: Checks,
    links: Vec<ResourceName>,
    told: ModuleFacts,
    starts: u64,
}

impl ModuleChecks {
    /// Makes the checks of a module; `links` are the labels of its heartbeat networks.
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
        Self { checks, links, told: ModuleFacts::default(), starts: 0 }
    }

    /// Tells a module with new settings what the checks remember beyond them, such as a switch that
    /// an administrator has set.
    pub fn introduce(&self, now: Instant, kind: &mut impl CheckedModule, out: &mut Out<Effect>) {
        kind.told(now, ChecksRequest::Holds(self.checks.holds()), out);
        if let Some(on) = self.checks.record().switches.failover {
            kind.told(now, ChecksRequest::Failover(on), out);
        }
    }

    /// Whether everything that the checks remember is durable.
    pub fn is_durable(&self) -> bool {
        self.checks.is_durable()
    }

    /// Takes new settings while the module runs.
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
        // The new checks are told the whole state again, but the application was not started again.
        let starts = self.starts;
        self.told = ModuleFacts::default();
        self.settle(now, kind, out);
        self.starts = starts;
    }

    /// States of the resources that heartbeats carry to the peer.
    pub fn exported(&self) -> Vec<ResourceState> {
        self.checks.exported()
    }

    /// Names of the modules on this node that a checker watches.
    pub fn neighbours(&self) -> impl Iterator<Item = &str> {
        self.checks.neighbours()
    }

    /// How often the application was started in this run of the daemon.
    pub fn starts(&self) -> u64 {
        self.starts
    }

    pub fn complete(&self, now: Instant, status: &mut ModuleStatus) {
        status.starts = self.starts;
        status.checks = self.checks.status(now);
    }

    /// Whether an order was given by the checks.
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
            ModuleChecksInput::Neighbour(name, ready, starts) => {
                checks::ChecksInput::Neighbour(name, ready, starts)
            }
            ModuleChecksInput::Detected(request, command, detector) => {
                let accepted = detected(command).and_then(|action| {
                    let refused = kind.facts().refused.has(action);
                    let text =
                        format!("{action} is not possible: no synchronised secondary is there");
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
        self.tell(now, input, kind, out);
        self.settle(now, kind, out);
    }

    /// An order of the checks was carried out.
    pub fn completed(
        &mut self,
        now: Instant,
        op: OpId,
        outcome: Outcome,
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        self.tell(now, checks::ChecksInput::Completed(op, outcome), kind, out);
        self.settle(now, kind, out);
    }

    /// Takes the states of resources that the peer sent.
    pub fn peer_says(
        &mut self,
        now: Instant,
        states: Vec<ResourceState>,
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        if !states.is_empty() {
            self.tell(now, checks::ChecksInput::PeerResources(states), kind, out);
        }
    }

    /// An administrator ordered something.
    pub fn administered(
        &mut self,
        now: Instant,
        kind: &mut impl CheckedModule,
        out: &mut Out<Effect>,
    ) {
        self.tell(now, checks::ChecksInput::Administered, kind, out);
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

    /// Tells the checks what has changed in the module, until nothing changes any more.
    pub fn settle(&mut self, now: Instant, kind: &mut impl CheckedModule, out: &mut Out<Effect>) {
        let mut rounds = 0;
        loop {
            let facts = kind.facts();
            let told = std::mem::replace(&mut self.told, facts);
            if facts == told {
                return;
            }
            rounds += 1;
            assert!(rounds <= ROUNDS_MAX, "a module and its checks settle after few rounds");
            for input in self.event(told, facts) {
                self.tell(now, input, kind, out);
            }
        }
    }

    fn event(&mut self, before: ModuleFacts, after: ModuleFacts) -> Vec<checks::ChecksInput> {
        let mut event = Vec::new();
        let state = |up: bool| if up { ResourceState::Up } else { ResourceState::Down };
        if before.refused != after.refused {
            event.push(checks::ChecksInput::Refused(after.refused));
        }
        if before.disk_stalls != after.disk_stalls {
            event.push(checks::ChecksInput::DiskStalls(after.disk_stalls));
        }
        if before.peer_heard != after.peer_heard {
            event.push(checks::ChecksInput::PeerHeard(after.peer_heard));
        }
        for (bit, name) in self.links.iter().enumerate() {
            let up = |facts: ModuleFacts| facts.links_up >> bit & 1 == 1;
            if up(before) != up(after) {
                event.push(checks::ChecksInput::Component(name.clone(), state(up(after))));
            }
        }
        if let Some(up) = after.up_to_date.filter(|_| before.up_to_date != after.up_to_date) {
            let name = ResourceName::new("rfs", "uptodate");
            event.push(checks::ChecksInput::Component(name, state(up)));
        }
        let started = |classes: RunningClasses| classes.prim || classes.both;
        if started(after.classes) && !started(before.classes) {
            self.starts += 1;
        }
        if (before.classes, before.running) != (after.classes, after.running) {
            let (classes, running) = (after.classes, after.running);
            event.push(checks::ChecksInput::Posture { classes, running });
        }
        if let Some(script) = after.start_failed.filter(|_| before.start_failed.is_none()) {
            event.push(checks::ChecksInput::StartFailed(script));
        }
        event
    }

    fn tell(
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
        for action in actions.drain() {
            match action {
                checks::ChecksOutput::Effect(effect) => out.push(effect),
                checks::ChecksOutput::Call(call) => {
                    kind.told(now, ChecksRequest::Called(call), out)
                }
                checks::ChecksOutput::Hold(reason) => {
                    kind.told(now, ChecksRequest::Held(reason), out)
                }
                checks::ChecksOutput::Failover(on) => {
                    kind.told(now, ChecksRequest::Failover(on), out)
                }
            }
        }
    }
}

/// The orders that a detector outside of Havre may give.
fn detected(command: ModuleCommand) -> Result<RuleAction, Refusal> {
    match command {
        ModuleCommand::Restart => Ok(RuleAction::Restart),
        ModuleCommand::StopStart => Ok(RuleAction::StopStart),
        ModuleCommand::Stop => Ok(RuleAction::Stop),
        ModuleCommand::Swap => Ok(RuleAction::Swap),
        _ => Err(Refusal::new(
            RefusalCode::InvalidRequest,
            "-i goes with restart, stopstart, stop and swap",
        )),
    }
}
