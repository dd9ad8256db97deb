//! The direct engine: a discrete-event simulation of a whole cluster, with a resolution of 1 us.
//!
//! The engine calls the state machines of `havre_core` directly, without sockets, threads or real
//! clocks. It therefore simulates ten minutes of cluster time in a few hundredths of a second. A
//! run depends only on its plan (the cluster setup and the faults) and its seed. Framing, sessions
//! and async tasks are not simulated here, because the [turmoil engine](crate::turmoil) covers
//! them.

use std::time::Duration;

use havre_core::{
    checks::checker::CheckerSettings,
    effect::{ModuleRecord, VolumeRequest},
    ids::{ModuleId, NodeId},
    members::BucketSet,
    rng::mix,
    status::ModuleStatus,
};

use crate::{
    conditions::ScenarioMachines,
    disk::Block,
    expect::Property,
    fact::Fact,
    net::{HostId, Network, stream::Streams},
    oracle::{ObservedCluster, Oracle, Violation, ViolationSubject},
    plan::RunPlan,
    run::{RunOptions, RunReport},
    time::SimTime,
    volume::VolumeFrame,
};

mod abandonment;
mod boot;
mod checks;
mod lone_fault;
pub(crate) use checks::{HUNG_APPLICATION, checkers};
mod client;
mod clock;
mod clone;
mod conditions;
mod control;
mod datapath;
mod event;
pub(crate) mod extension;
mod farm;
mod further;
pub mod guided;
pub(crate) mod hosted;
mod machine;
mod members;
mod node;
mod os;
mod queue;
pub(crate) mod rehearsal;
pub mod restores;
mod service;
mod store;
mod timely;
mod trial;
mod waits;
mod witness;

use client::SimulatedClient;
use control::PlanProgress;
use event::{MachineInput, SimulatedEvent};
use farm::FarmClients;
use machine::{Daemon, SimulatedMachine};
use queue::EventQueue;

/// The ID of the module (the protected application) that a simulated cluster runs.
pub const MODULE: ModuleId = ModuleId(1);
/// The maximum number of events in one run. A run that reaches this limit is in a livelock.
const EVENTS_MAX: u64 = 50_000_000;
/// When a machine's input queue reaches this length, its kernel starts to drop datagrams.
const INBOX_MAX: usize = 4_096;
/// The time that a machine takes per queued input, unless a step of the plan has slowed it down.
const TURN_US: u64 = 3;

/// A run in progress: the cluster, its network, and the progress of the plan.
struct DirectEngine<'p> {
    plan: &'p RunPlan,
    seed: u64,
    options: RunOptions,
    now: SimTime,
    queue: EventQueue,
    events: u64,
    hash: u64,
    machines: Vec<SimulatedMachine>,
    roster: members::MachineRoster,
    net: Network,
    streams: Streams<VolumeFrame>,
    /// The oracle, which checks the invariants. The field is `None` while the oracle observes a
    /// fact, because the oracle then borrows the rest of the engine.
    oracle: Option<Box<Oracle>>,
    client: SimulatedClient,
    farm: FarmClients,
    control: PlanProgress,
    timeline: Vec<(SimTime, Fact)>,
    ended: bool,
    checkers: Vec<CheckerSettings>,
    /// Present if the daemons run in the turmoil engine.
    hosting: Option<hosted::HostedState>,
    /// Present if the plan tests the cluster's verdict ("is the module protected?") by simulating
    /// failures.
    trials: Option<trial::VerdictTrials>,
    timely: Option<timely::TimelyVerdict>,
    service: service::ServiceMeter,
    /// Present if a user of the library has added a workload or invariants.
    extension: Option<Box<dyn extension::RunExtension + 'p>>,
}

/// Runs `plan`. The `seed` decides delays, losses and all other random draws.
pub fn run(plan: &RunPlan, seed: u64, options: RunOptions) -> RunReport {
    DirectEngine::new(plan, seed, options).run()
}

impl<'p> DirectEngine<'p> {
    fn new(plan: &'p RunPlan, seed: u64, options: RunOptions) -> Self {
        let setup = &plan.setup;
        let everybody = setup.everybody();
        // A mirror needs machines only for its two nodes and the witness, because the router and
        // the client run no daemon.
        let has_more = setup.farm.is_some() || setup.new_machines.is_some();
        let machines = if has_more { &everybody[..] } else { &everybody[..3] };
        let machines = machines
            .iter()
            .map(|id| SimulatedMachine::new(seed, *id, setup.disk, setup.drift_of(*id)))
            .collect();
        Self {
            plan,
            seed,
            options,
            now: SimTime::ZERO,
            queue: EventQueue::new(),
            events: 0,
            hash: seed,
            machines,
            roster: members::MachineRoster::default(),
            net: Network::new(seed, setup.weather, everybody.len()),
            streams: Streams::new(seed),
            oracle: Some(Box::new(Oracle::new(setup, &plan.expect.judged()))),
            client: SimulatedClient::new(seed),
            farm: FarmClients::new(seed),
            control: PlanProgress::new(plan),
            timeline: Vec::new(),
            ended: false,
            checkers: checks::checkers(setup),
            hosting: None,
            trials: None,
            timely: None,
            service: service::ServiceMeter::default(),
            extension: None,
        }
    }

    fn run(mut self) -> RunReport {
        self.trials = trial::VerdictTrials::of(self.plan);
        self.timely = timely::TimelyVerdict::of(self.plan);
        let mut abandonments = abandonment::Abandonments::of(self.plan);
        self.begin();
        while !self.ended && self.step() {
            self.check_verdict_timeliness();
            abandonments.iter_mut().for_each(|it| it.try_if_due(&mut self));
            self.try_verdict();
        }
        self.try_last_verdict();
        self.finish()
    }

    fn begin(&mut self) {
        self.begin_members();
        for host in self.plan.setup.daemons() {
            self.daemon_starts(host);
        }
        self.begin_steps();
        if self.plan.setup.farm.is_none() {
            self.at(SimTime::from_millis(100), SimulatedEvent::Client);
        }
        self.begin_farm();
        self.at(self.plan.ends, SimulatedEvent::End);
    }

    /// Handles the next event. Returns false if there is none.
    fn step(&mut self) -> bool {
        let Some((at, seq, event)) = self.queue.pop() else { return false };
        assert!(at >= self.now, "time goes forward");
        self.now = at;
        self.events += 1;
        assert!(self.events < EVENTS_MAX, "a run ends");
        self.hash = mix(self.hash ^ at.as_micros() ^ seq.rotate_left(32));
        self.handle_event(event);
        true
    }

    /// Handles all events up to and including the time `until`.
    fn advance(&mut self, until: SimTime) {
        while !self.ended && self.queue.next_at().is_some_and(|at| at <= until) {
            self.step();
        }
        self.now = self.now.max(until);
    }

    fn handle_event(&mut self, event: SimulatedEvent) {
        match event {
            SimulatedEvent::Host { host, run, work } => self.host_event(host, run, work),
            SimulatedEvent::Turn { host, run } => self.turn(host, run),
            SimulatedEvent::Datagram { net, from, to, message } => {
                if self.net.arrives(net, from, to) {
                    self.works(to, MachineInput::Datagram { net, from, message });
                }
            }
            SimulatedEvent::Opening { from, run, attempt, to, since } => {
                self.stream_opens(from, run, attempt, to, since);
            }
            SimulatedEvent::Stream { id, side } => self.stream_step(id, side),
            SimulatedEvent::StreamGone { id, host } => self.stream_gone(id, host),
            SimulatedEvent::Client => self.client_turn(),
            SimulatedEvent::Step(index) => self.perform_step(index),
            SimulatedEvent::Undo(index, host) => self.undo_step(index, host),
            SimulatedEvent::Check(index) => self.check_step(index),
            SimulatedEvent::PowerFails { host, run, step } => {
                self.power_fails_in_write(host, run, step)
            }
            SimulatedEvent::PowerReturns(host) => {
                self.power_returns(host);
            }
            SimulatedEvent::DaemonStarts(host) => self.daemon_starts(host),
            SimulatedEvent::Resume { host, pause } => self.resume(host, Some(pause)),
            SimulatedEvent::AddressExpires { host, boot } => {
                if self.machines[host.index()].os.address_sets == boot {
                    self.address_removed(host);
                }
            }
            SimulatedEvent::Watchdog { host, until } => self.watchdog_acts(host, until),
            SimulatedEvent::StartIfStopped(host) => self.start_if_stopped(host),
            SimulatedEvent::ChooseIfDiverged => self.choose_if_diverged(),
            SimulatedEvent::MembersTurn => self.members_turn(),
            SimulatedEvent::FarmClients => self.farm_clients(),
            SimulatedEvent::FarmPackets => self.farm_packets(),
            SimulatedEvent::FarmLooks(host) => self.report_connections(host),
            SimulatedEvent::End => self.ended = true,
        }
    }

    /// Schedules an event for the time `at`, or for now if that time has passed.
    fn at(&mut self, at: SimTime, event: SimulatedEvent) {
        self.queue.push(at.max(self.now), event);
    }

    /// Schedules an input for a machine. The input is dropped if the daemon has restarted by then.
    fn later(&mut self, host: HostId, micros: u64, work: MachineInput) {
        let run = self.machines[host.index()].run;
        let event = SimulatedEvent::Host { host, run, work };
        self.at(self.now.plus_micros(micros), event);
    }

    fn works(&mut self, host: HostId, work: MachineInput) {
        let run = self.machines[host.index()].run;
        self.host_event(host, run, work);
    }

    fn host_event(&mut self, host: HostId, run: u32, work: MachineInput) {
        let machine = &mut self.machines[host.index()];
        if machine.run != run || !machine.powered {
            return;
        }
        if machine.is_prompt() {
            return self.process_input(host, work);
        }
        // Queue the input so that it does not overtake inputs that are already waiting.
        let is_datagram = matches!(work, MachineInput::Datagram { .. });
        if !is_datagram || machine.inbox.len() < INBOX_MAX {
            machine.inbox.push_back(work);
            self.control.slowed += u64::from(machine.lag_us > 0);
            self.turn_later(host);
        }
    }

    /// Schedules the processing of a machine's next queued input. Does nothing if the machine is
    /// paused or if the processing is already scheduled.
    fn turn_later(&mut self, host: HostId) {
        let machine = &mut self.machines[host.index()];
        let run = machine.run;
        if machine.paused || machine.inbox.is_empty() || machine.turn_due == Some(run) {
            return;
        }
        machine.turn_due = Some(run);
        let at = self.now.plus_micros(machine.lag_us.max(TURN_US));
        self.at(at, SimulatedEvent::Turn { host, run });
    }

    fn turn(&mut self, host: HostId, run: u32) {
        let machine = &mut self.machines[host.index()];
        if machine.run != run {
            return;
        }
        machine.turn_due = None;
        if !machine.is_live() {
            return;
        }
        if let Some(work) = machine.inbox.pop_front() {
            self.process_input(host, work);
        }
        self.turn_later(host);
    }

    fn process_input(&mut self, host: HostId, work: MachineInput) {
        match work {
            MachineInput::Datagram { net, from, message } => {
                self.receive(host, net, from, *message)
            }
            MachineInput::Wake => self.wake(host),
            MachineInput::WakeVolume => self.wake_volume(host),
            MachineInput::Disk(ticket) => self.disk_ready(host, ticket),
            MachineInput::ScriptEnds { op } => self.script_ends(host, op),
            MachineInput::ScriptLimit { op } => self.script_limit(host, op),
            MachineInput::Killed { op } => self.killed(host, op),
            MachineInput::Address { op, request, tries } => {
                self.address_now(host, op, request, tries)
            }
            MachineInput::Filter { op, request } => self.filter_now(host, op, request),
            MachineInput::Pinged { op, reached } => self.pinged(host, op, reached),
            MachineInput::Chunk { stream, frame } => self.chunk(host, stream, *frame),
            MachineInput::Incoming { stream } => self.incoming(host, stream),
            MachineInput::Connected { stream, attempt } => self.connected(host, stream, attempt),
            MachineInput::NotConnected { attempt } => self.not_connected(host, attempt),
            MachineInput::Answered { id, answer } => self.answered(host, id, answer),
            MachineInput::VolumeCompleted { op, outcome } => {
                self.volume_completed(host, op, outcome)
            }
            MachineInput::VolumeEvent(event) => self.volume_event(host, event),
            MachineInput::Closed { stream } => self.closed(host, stream),
            MachineInput::Probed { op } => self.probed(host, op),
            MachineInput::Watched { checker } => self.watched(host, checker),
            MachineInput::CommandBy(command) => self.command_by(host, command),
            MachineInput::Command(command) => self.command(host, command),
            MachineInput::FurtherCommand(of, command) => self.command_further(host, of, command),
            MachineInput::Layout(input) => self.layout_input(host, input),
            MachineInput::Reinstall => self.reinstall(host),
            MachineInput::Hosted(inbound) => self.inbound(host, inbound),
        }
    }

    fn take_oracle(&mut self) -> Box<Oracle> {
        self.oracle.take().expect("the oracle observes one fact at a time")
    }

    fn oracle(&self) -> &Oracle {
        self.oracle.as_deref().expect("the oracle is not queried while it observes a fact")
    }

    /// Reports a fact. The oracle checks the fact and the timeline records it. If a step of the
    /// plan is waiting for this fact, the step may fire.
    fn fact(&mut self, fact: Fact) {
        if let Fact::VolumeCommanded(_, VolumeRequest::Probe(_)) = fact {
            return;
        }
        let mut oracle = self.take_oracle();
        oracle.observe(self.now, &fact, self);
        let violated = !oracle.violations().is_empty();
        self.oracle = Some(oracle);
        self.show_to_extension(&fact);
        self.triggered(&fact);
        if let Some(trials) = &mut self.trials {
            trials.observe(self.now, &fact);
        }
        if self.options.record {
            self.timeline.push((self.now, fact));
        }
        if self.options.stop_at_violation && violated {
            self.ended = true;
        }
    }

    /// Reports that an expectation of the plan was not met.
    fn violated(&mut self, property: Property, text: String) {
        self.violated_by(None, property, text);
    }

    fn violated_by(&mut self, subject: Option<ViolationSubject>, property: Property, text: String) {
        let now = self.now;
        if let Some(oracle) = &mut self.oracle {
            oracle.report(Violation { at: now, property, text, subject });
        }
        if self.options.stop_at_violation {
            self.ended = true;
        }
    }

    fn finish(mut self) -> RunReport {
        let settled = self.control.settled;
        let mut oracle = self.take_oracle();
        oracle.finish(self.now, settled, &self);
        RunReport {
            seed: self.seed,
            violations: oracle.violations().to_vec(),
            seen: oracle.seen().to_vec(),
            idle_steps: self.idle_steps(),
            acked: oracle.ledger().acked_count(),
            outage: self.service.outage(self.now),
            events: self.events,
            hash: self.hash,
            ended: self.now,
            timeline: std::mem::take(&mut self.timeline),
            obstacle: self.unchecked(),
        }
    }
}

impl ObservedCluster for DirectEngine<'_> {
    fn content(&self, host: HostId, block: u64) -> Block {
        self.machines[host.index()].disk.peek(block)
    }

    fn is_live(&self, host: HostId) -> bool {
        self.machines[host.index()].is_live()
    }

    fn disk_lags(&self, host: HostId) -> bool {
        self.machines[host.index()].disk.lags()
    }

    fn is_prompt(&self, host: HostId) -> bool {
        self.machines[host.index()].is_prompt()
    }

    fn module(&self, host: HostId) -> Option<ModuleStatus> {
        let machine = &self.machines[host.index()];
        if self.hosting.is_some() {
            return self.hosted_status(host)?.modules.into_iter().next();
        }
        let now = machine.clock.local(self.now);
        machine.node()?.node.status(now).modules.into_iter().find(|it| it.module == MODULE)
    }

    fn pair(&self) -> [HostId; 2] {
        if self.roster.is_fixed() {
            return HostId::DATA;
        }
        let mut nodes = self.primary().into_iter().chain(self.members());
        let pair = nodes.find_map(|host| Some((host, self.roster.peer_of(host)?)));
        pair.map_or(HostId::DATA, |(one, other)| [one.min(other), one.max(other)])
    }

    fn witness_of(&self, host: HostId) -> Option<HostId> {
        self.roster.known_to(host, NodeId::WITNESS)
    }

    fn taken(&self, host: HostId) -> BucketSet {
        self.taken_by(host)
    }

    fn joined_for(&self, one: HostId, other: HostId) -> Duration {
        self.joined_since(one, other)
    }

    fn record(&self, host: HostId) -> Option<ModuleRecord> {
        let bytes = self.machines[host.index()].disk.peek_file(&node::record_name(MODULE))?;
        serde_json::from_slice(bytes).ok()
    }
}

impl DirectEngine<'_> {
    fn daemon_runs(&self, host: HostId) -> bool {
        let machine = &self.machines[host.index()];
        machine.powered && !matches!(machine.daemon, Daemon::Off)
    }
}
