//! Drives the state machine of a node and carries out its effects.

use std::time::Duration;

use havre_core::{
    effect::{Answer, Command, Effect, ModuleCommand, NodeInput, Outcome, Record, Route},
    ids::{LinkId, ModuleId, NodeId, OpId, RequestId},
    machine::Machine as _,
    module::ModuleSetup,
    wire::message::Message,
};

use crate::{
    direct::{
        DirectEngine, MODULE,
        boot::{daemon_config, saved_state},
        event::{MachineInput, SimulatedEvent},
        machine::host_of,
        members::DRIVER_REQUEST,
    },
    disk::{DiskDone, DiskFaults, DiskTicket, Submitted},
    fact::Fact,
    net::HostId,
    time::micros,
};

/// Returns the file name of a module's record.
pub(super) fn record_name(module: ModuleId) -> String {
    format!("{module}")
}

/// Returns the name of the file that stores the state of a module's checks.
pub(super) fn checks_name(module: ModuleId) -> String {
    format!("checks-{module}")
}

/// Returns the file name and the serialised contents of a record.
pub(super) fn record_file(record: &Record) -> (String, Vec<u8>) {
    let (name, bytes) = match record {
        Record::Module { module, record } => (record_name(*module), serde_json::to_vec(record)),
        Record::Checks { module, record } => (checks_name(*module), serde_json::to_vec(record)),
    };
    (name, bytes.expect("a record is plain data"))
}

const fn module_of(effect: &Effect) -> Option<ModuleId> {
    match effect {
        Effect::Volume { module, .. }
        | Effect::RunScript { module, .. }
        | Effect::KillScripts { module, .. }
        | Effect::Address { module, .. }
        | Effect::Watchdog { module, .. } => Some(*module),
        Effect::Notify(event) => event.module,
        _ => None,
    }
}

/// The interval between the echo requests of one ping. Source: runtime-linux/src/network/ping.rs.
const ECHO_PERIOD_US: usize = 250_000;

impl DirectEngine<'_> {
    pub(super) fn node_input(&mut self, host: HostId, input: NodeInput) {
        if self.hosted_input(host, &input) {
            return;
        }
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let local = machine.clock.local(now);
        let Some(daemon) = machine.node_mut() else { return };
        let mut out = std::mem::take(&mut daemon.out);
        daemon.node.handle(local, input, &mut out);
        self.perform_effects(host, out);
    }

    /// Runs the timeout handler of the node or the witness if its deadline has passed.
    pub(super) fn wake(&mut self, host: HostId) {
        if self.hosted_wakes(host, 0) {
            return;
        }
        if self.roster.is_witness(host) {
            return self.wake_witness(host);
        }
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let local = machine.clock.local(now);
        let Some(daemon) = machine.node_mut() else { return };
        daemon.wake = None;
        let mut out = std::mem::take(&mut daemon.out);
        if daemon.node.deadline().is_some_and(|at| local >= at) {
            daemon.node.handle_timeout(local, &mut out);
        }
        self.perform_effects(host, out);
    }

    fn perform_effects(&mut self, host: HostId, mut out: havre_core::machine::Out<Effect>) {
        let run = self.machines[host.index()].run;
        for effect in out.drain() {
            self.carry_out(host, effect);
        }
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        if machine.run != run {
            return;
        }
        let clock = machine.clock;
        let Some(daemon) = machine.node_mut() else { return };
        daemon.out = out;
        let Some(deadline) = daemon.node.deadline() else { return };
        let at = clock.when(deadline).max(now.plus_micros(1));
        if daemon.wake.is_none_or(|wake| at < wake) {
            daemon.wake = Some(at);
            self.at(at, SimulatedEvent::Host { host, run, work: MachineInput::Wake });
        }
    }

    fn carry_out(&mut self, host: HostId, effect: Effect) {
        if let Some(module) = module_of(&effect)
            && module != MODULE
        {
            return self.carry_out_further(host, module, &effect);
        }
        match effect {
            Effect::Send { to, route, message, after } => {
                self.send(host, to, route, message, after)
            }
            Effect::Persist { op, record } => self.persist(host, op, record),
            Effect::Volume { op, module: _, request } => self.volume_command(host, op, request),
            Effect::RunScript { op, module: _, call } => self.run_script(host, op, call),
            Effect::KillScripts { op, module: _ } => self.kill_scripts(host, op),
            Effect::Address { op, module: _, request } => self.address(host, op, request),
            Effect::Filter { op, module: _, request } => self.filter(host, op, request),
            Effect::Ping { op, targets: _, limit } => self.ping(host, op, micros(limit)),
            Effect::Answer { request: DRIVER_REQUEST, answer } => {
                self.roster.is_accepted = answer == Answer::Accepted;
            }
            Effect::Answer { request: _, answer } => self.command_answered(host, &answer),
            Effect::Probe { op, module: _, checker, what, limit } => {
                self.note_asked_hosts(host, what);
                self.probe(host, op, checker, limit.map(micros));
            }
            Effect::Watch { module: _, checker, what: _ } => self.watch(host, checker),
            Effect::Unwatch { module: _, checker } => self.unwatch(host, checker),
            Effect::Reboot { module: _ } => self.reboot(host),
            Effect::Watchdog { module: _, until } => self.watchdog(host, until),
            Effect::Notify(event) => {
                self.note_switchover(&event);
                self.fact(Fact::Event(host, event));
            }
        }
    }

    pub(super) fn send(
        &mut self,
        host: HostId,
        to: NodeId,
        route: Route,
        message: Message,
        after: Option<OpId>,
    ) {
        if let Some(op) = after
            && let Some(daemon) = self.machines[host.index()].node_mut()
            && daemon.unsaved.contains(&op)
        {
            daemon.held.push((op, to, route, message));
            return;
        }
        let nets = self.plan.setup.nets.clamp(1, 2);
        match route {
            // The witness has one address.
            Route::All if to == NodeId::WITNESS => self.transmit(0, host, to, message),
            Route::All => {
                for net in 1..nets {
                    self.transmit(net, host, to, message.clone());
                }
                self.transmit(0, host, to, message);
            }
            Route::Link(LinkId(net)) => self.transmit(net as u8, host, to, message),
        }
    }

    /// Sends a datagram over the simulated network, which may lose or duplicate it.
    pub(super) fn transmit(&mut self, net: u8, from: HostId, to: NodeId, message: Message) {
        if self.roster.is_fixed() {
            return self.transmit_to(net, from, host_of(to), message);
        }
        for to in self.roster.recipients(net, from, to, &message) {
            self.transmit_to(net, from, to, message.clone());
        }
    }

    fn transmit_to(&mut self, net: u8, from: HostId, to: HostId, message: Message) {
        let [first, second] = self.net.send(self.now, net, from, to);
        let message = Box::new(message);
        if let Some(at) = second {
            self.at(at, SimulatedEvent::Datagram { net, from, to, message: message.clone() });
        }
        if let Some(at) = first {
            self.at(at, SimulatedEvent::Datagram { net, from, to, message });
        }
    }

    pub(super) fn receive(&mut self, host: HostId, net: u8, from: HostId, message: Message) {
        let Some(from) = self.roster.admit(host, net, from, &message) else { return };
        if let Message::Reconfiguration(message) = message {
            return self.layout_message(host, from, message);
        }
        if self.roster.is_witness(host) {
            return self.witness_receive(host, from, message);
        }
        let link = LinkId(u16::from(net));
        self.node_input(host, NodeInput::Received { from, link, message });
    }

    fn persist(&mut self, host: HostId, op: OpId, record: Record) {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let (name, bytes) = record_file(&record);
        let disk = &mut machine.disk;
        let crate::direct::machine::Daemon::Node(daemon) = &mut machine.daemon else { return };
        daemon.unsaved.push(op);
        daemon.store.push((op, record), name, bytes);
        let submitted = daemon.store.begin(now, disk);
        self.await_disk(host, submitted);
    }

    /// Schedules the completion of a disk operation.
    pub(super) fn await_disk(&mut self, host: HostId, submitted: Option<Submitted>) {
        if let Some(Submitted { ticket, ready }) = submitted {
            let run = self.machines[host.index()].run;
            self.at(ready, SimulatedEvent::Host { host, run, work: MachineInput::Disk(ticket) });
            if !self.machines[host.index()].disk.is_probe(ticket) {
                self.disk_used(host, ready);
            }
        }
    }

    /// Changes the faults of a disk, and completes the operations that the old faults were
    /// blocking.
    pub(super) fn set_disk_faults(&mut self, host: HostId, faults: DiskFaults) {
        for ticket in self.machines[host.index()].disk.set_faults(faults) {
            self.later(host, 0, MachineInput::Disk(ticket));
        }
        let blocked =
            self.machines[host.index()].node_mut().map(|it| std::mem::take(&mut it.blocked));
        for (op, request) in blocked.unwrap_or_default() {
            self.pass_unless_blocked(host, op, request);
        }
    }

    /// Passes the result of a disk operation to the component that submitted it.
    pub(super) fn disk_ready(&mut self, host: HostId, ticket: DiskTicket) {
        if self.layout_disk_ready(host, ticket) {
            return;
        }
        if self.roster.is_witness(host) && self.hosting.is_none() {
            return self.witness_disk_ready(host, ticket);
        }
        let machine = &mut self.machines[host.index()];
        let Some(done) = machine.disk.complete(ticket) else { return };
        if self.hosting.is_some() {
            return self.hosted_disk_ready(host, ticket, done);
        }
        let machine = &mut self.machines[host.index()];
        let Some(daemon) = machine.node_mut() else { return };
        if daemon.store.owns(ticket) {
            self.record_step(host, &done);
        } else if let Some(io) = daemon.volume_io.remove(ticket.0) {
            self.volume_disk_done(host, io, done);
        }
    }

    fn record_step(&mut self, host: HostId, done: &DiskDone) {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let disk = &mut machine.disk;
        let crate::direct::machine::Daemon::Node(daemon) = &mut machine.daemon else { return };
        let (next, ended) = daemon.store.done(now, done, disk);
        self.await_disk(host, next);
        let Some(((op, record), result)) = ended else { return };
        let Some(daemon) = self.machines[host.index()].node_mut() else { return };
        daemon.unsaved.retain(|unsaved| *unsaved != op);
        let (released, held) =
            std::mem::take(&mut daemon.held).into_iter().partition(|(after, ..)| *after == op);
        daemon.held = held;
        let released: Vec<_> = released;
        match result {
            Ok(()) => {
                self.fact(match record {
                    Record::Module { record, module: MODULE } => Fact::Recorded(host, record),
                    _ => Fact::ChecksRecorded(host),
                });
                for (_, to, route, message) in released {
                    self.send(host, to, route, message, None);
                }
                self.completed(host, op, Outcome::Done);
            }
            // The record is not durable, so the datagrams that waited for it are never sent.
            Err(error) => {
                if let Record::Checks { .. } = record {
                    self.fact(Fact::ChecksNotRecorded(host));
                }
                self.completed(host, op, Outcome::Failed(error.to_string()));
            }
        }
    }

    /// Reports the outcome of an operation to the node that requested it.
    pub(super) fn completed(&mut self, host: HostId, op: OpId, outcome: Outcome) {
        self.node_input(host, NodeInput::Completed { op, outcome });
    }

    pub(super) fn ping(&mut self, host: HostId, op: OpId, limit_us: u64) {
        let mut sendings = (0..limit_us).step_by(ECHO_PERIOD_US).map(Duration::from_micros);
        let back = sendings.find_map(|later| {
            let there = self.net.send(self.now + later, 0, host, HostId::R)[0]?;
            self.net.send(there, 0, HostId::R, host)[0]
        });
        let (micros, reached) = match back {
            Some(at) if micros(at - self.now) <= limit_us => (micros(at - self.now), true),
            _ => (limit_us, false),
        };
        self.later(host, micros, MachineInput::Pinged { op, reached });
    }

    pub(super) fn pinged(&mut self, host: HostId, op: OpId, reached: bool) {
        self.completed(host, op, Outcome::Reached(reached));
    }

    /// Sends an administrator's command to the module of a node.
    pub(super) fn command(&mut self, host: HostId, module_command: ModuleCommand) {
        if self.hosted_command(host, module_command) {
            return;
        }
        let Some(daemon) = self.machines[host.index()].node_mut() else { return };
        daemon.requests += 1;
        let request = RequestId(daemon.requests);
        self.control.refused[host.index()] = false;
        self.fact(Fact::Commanded(host, module_command));
        let command = Command::Module { module: MODULE, command: module_command };
        self.node_input(host, NodeInput::Asked { request, command });
    }

    /// Removes the module from a running node and installs it again, with the machine's current
    /// configuration. The node refuses both commands unless the module is stopped.
    pub(super) fn reinstall(&mut self, host: HostId) {
        let machine = &mut self.machines[host.index()];
        machine.may_run_outsider_config |= machine.is_outsider;
        machine.configurations_read += 1;
        let (config, _) = daemon_config(self.plan, host, machine.is_outsider);
        let saved = Box::new(saved_state(&self.plan.setup, machine).of(MODULE));
        let setup = self.apply_layout(host).unwrap_or(config).modules.remove(&MODULE);
        let Some(ModuleSetup { name, signature, config }) = setup else { return };
        self.ask_node(host, Command::Remove { module: MODULE });
        let config = Box::new(config);
        self.ask_node(host, Command::Install { module: MODULE, name, signature, config, saved });
    }
}
