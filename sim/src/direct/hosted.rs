//! Connects the direct engine to daemons that run in the turmoil engine. This file is the direct
//! engine's side of the [`DaemonPort`].
//!
//! A daemon that runs in the turmoil engine is called *hosted*. The direct engine still simulates
//! everything around the daemon: power, clocks, disks, scripts, addresses, network faults, the
//! client and the plan. A fault therefore has the same meaning in both engines.

use std::{collections::BTreeMap, net::SocketAddr, rc::Rc};

use havre_core::{
    effect::{Command, ModuleCommand, NodeInput, Outcome, Record},
    ids::{Incarnation, LinkId, OpId},
    status::{NodeStatus, Phase, State},
};
use havre_runtime::node::net::Datagram;

use crate::{
    chance::{Chance, DrawPurpose},
    direct::{
        DirectEngine, MODULE, boot,
        event::{MachineInput, SimulatedEvent},
        machine::Daemon,
        node::record_file,
        store::RecordQueue,
        witness::WITNESS_FILE,
    },
    disk::{DiskDone, DiskTicket},
    fact::Fact,
    net::{Arrivals, HostId, stream::BREAK_AFTER_US},
    pending::NumberedOperations,
    plan::RunPlan,
    port::{DaemonPort, DaemonRequest, DaemonStart, Permit, SavedRecord},
    run::{RunOptions, RunReport},
    time::SimTime,
    turmoil,
    volume::VolumeInput,
};

/// If a stream segment is lost or blocked, it is retransmitted at this interval.
const RETRY_US: u64 = 200_000;
/// The interval at which the kernel retries a connection attempt.
const CONNECT_RETRY_US: u64 = 1_000_000;

/// A daemon that runs in the turmoil engine.
#[derive(Clone)]
pub(super) struct HostedDaemon {
    pub(super) port: Rc<DaemonPort>,
    store: RecordQueue<(OpId, SavedRecord)>,
    volume_io: NumberedOperations<u64>,
    /// When the two timers will fire. Index 0 is the node's timer, and index 1 is the data path's
    /// timer.
    wakes: [Option<SimTime>; 2],
    incoming_streams: BTreeMap<u64, IncomingStream>,
}

/// Delays and blocks the segments of one incoming stream.
#[derive(Clone)]
struct IncomingStream {
    from: HostId,
    delay: Chance,
    segments: u64,
    last: SimTime,
    blocked_since: Option<SimTime>,
}

/// A network event for a hosted daemon.
#[derive(Debug, Clone)]
pub(super) enum Inbound {
    Datagram { net: u8, from: HostId, bytes: Vec<u8> },
    Knock { stream: u64, to: HostId, since: SimTime },
    Segment { stream: u64 },
    Broken { stream: u64 },
}

/// A change that the turmoil engine has to make to one of its hosts.
#[derive(Clone)]
pub(crate) enum HostChange {
    /// The host's daemon starts and uses this port.
    Starts(Rc<DaemonPort>),
    /// The host's daemon dies, but its kernel keeps running.
    Dies,
    PowerFails,
    /// A clone of the host's machine boots on a new host.
    Cloned(Box<turmoil::CloneStart>),
}

/// The extra state that the direct engine keeps when its daemons are hosted.
#[derive(Default)]
pub(super) struct HostedState {
    changes: Vec<(HostId, HostChange)>,
    arrivals_by_datagram: BTreeMap<(u8, HostId, HostId, u64), Arrivals>,
}

/// The simulated environment of the hosted daemons. The turmoil engine drives it through this type.
pub(crate) struct HostedCluster<'p>(DirectEngine<'p>);

impl<'p> HostedCluster<'p> {
    /// Sets up the cluster of a plan and starts its daemons.
    pub(crate) fn new(plan: &'p RunPlan, seed: u64, options: RunOptions) -> Self {
        let mut direct = DirectEngine::new(plan, seed, options);
        direct.hosting = Some(HostedState::default());
        direct.begin();
        Self(direct)
    }

    pub(crate) fn ended(&self) -> bool {
        self.0.ended
    }

    /// Handles all events up to `until`, and updates the clock of each daemon.
    pub(crate) fn advance(&mut self, until: SimTime) {
        let direct = &mut self.0;
        direct.advance(until);
        for machine in &direct.machines {
            if let Daemon::Hosted(daemon) = &machine.daemon {
                daemon.port.set_clock(machine.clock.local(direct.now));
            }
        }
    }

    /// Returns the changes to hosts since the last call.
    pub(crate) fn changes(&mut self) -> Vec<(HostId, HostChange)> {
        self.0.hosting.as_mut().map_or_else(Vec::new, |h| std::mem::take(&mut h.changes))
    }

    fn port(&self, host: HostId) -> Option<Rc<DaemonPort>> {
        match &self.0.machines[host.index()].daemon {
            Daemon::Hosted(daemon) => Some(Rc::clone(&daemon.port)),
            _ => None,
        }
    }

    /// Performs the requests that the daemons made during the last tick, and schedules their
    /// timers.
    pub(crate) fn perform_requests(&mut self) {
        for host in self.0.plan.setup.daemons() {
            let Some(port) = self.port(host) else { continue };
            for daemon_request in port.take_requests() {
                if self.0.machines[host.index()].run == port.run {
                    self.0.perform_request(host, daemon_request);
                }
            }
            self.0.set_alarms(host);
        }
    }

    /// Reports a panic in the code under test as a violation, and ends the run.
    pub(crate) fn panicked(&mut self, text: String) {
        self.0.violated(crate::expect::Property::NoPanic, text);
        self.0.ended = true;
    }

    pub(crate) fn finish(self) -> RunReport {
        self.0.finish()
    }
}

impl DirectEngine<'_> {
    fn hosted(&mut self, host: HostId) -> Option<&mut HostedDaemon> {
        match &mut self.machines[host.index()].daemon {
            Daemon::Hosted(daemon) => Some(daemon),
            _ => None,
        }
    }

    /// Starts a daemon in the turmoil engine.
    pub(super) fn hosted_starts(&mut self, host: HostId, secret: u64) {
        let is_outsider = self.machines[host.index()].is_outsider;
        let config = || boot::daemon_config(self.plan, host, is_outsider);
        let node = (host != HostId::W).then(config);
        let machine = &mut self.machines[host.index()];
        let witness = machine
            .disk
            .peek_file(WITNESS_FILE)
            .and_then(|bytes| serde_json::from_slice(bytes).ok());
        let daemon_start = DaemonStart {
            node,
            secret,
            incarnation: Incarnation(secret | 1),
            saved: boot::saved_state(&self.plan.setup, machine),
            witness,
        };
        let now = machine.clock.local(self.now);
        let port =
            DaemonPort::new(host, machine.run, now, daemon_start, machine.os.distrusts_cache);
        machine.daemon = Daemon::Hosted(Box::new(HostedDaemon {
            port: Rc::clone(&port),
            store: RecordQueue::default(),
            volume_io: NumberedOperations::default(),
            wakes: [None; 2],
            incoming_streams: BTreeMap::new(),
        }));
        self.hosted_changes(host, HostChange::Starts(port));
    }

    /// Queues a host change for the turmoil engine. Does nothing if the daemons are not hosted.
    pub(super) fn hosted_changes(&mut self, host: HostId, change: HostChange) {
        let Some(hosting) = &mut self.hosting else { return };
        let keeps_power = !matches!(change, HostChange::PowerFails);
        hosting.changes.push((host, change));
        if keeps_power {
            return;
        }
        // A power cut does not close the host's streams. Each peer notices the loss only when its
        // keep-alive times out.
        for other in self.plan.setup.nodes().into_iter().filter(|other| *other != host) {
            let streams: Vec<u64> = self.hosted(other).map_or_else(Vec::new, |daemon| {
                let of =
                    daemon.incoming_streams.iter().filter(|(_, incoming)| incoming.from == host);
                of.map(|(stream, _)| *stream).collect()
            });
            for stream in streams {
                let work = MachineInput::Hosted(Inbound::Broken { stream });
                self.later(other, BREAK_AFTER_US, work);
            }
        }
    }

    /// Returns the status of a hosted node.
    pub(super) fn hosted_status(&self, host: HostId) -> Option<NodeStatus> {
        let machine = &self.machines[host.index()];
        let Daemon::Hosted(daemon) = &machine.daemon else { return None };
        let now = machine.clock.local(self.now);
        daemon.port.with_node(|node| node.status(now))
    }

    /// Returns the state and phase of the module on a hosted node.
    pub(super) fn hosted_shows(&self, host: HostId) -> Option<(State, Phase)> {
        let Daemon::Hosted(daemon) = &self.machines[host.index()].daemon else { return None };
        daemon.port.with_node(|node| node.shown(MODULE))?
    }

    /// Passes an input to a hosted node. Returns `false` if the host has no hosted daemon.
    pub(super) fn hosted_input(&mut self, host: HostId, input: &NodeInput) -> bool {
        let Some(daemon) = self.hosted(host) else { return false };
        match input {
            NodeInput::Completed { op, outcome } => daemon.port.completed(*op, outcome.clone()),
            NodeInput::Filter { event, .. } => daemon.port.filter_event(event.clone()),
            _ => {}
        }
        true
    }

    /// Passes an input to a hosted data path. If the host has no hosted daemon, gives the input
    /// back to the caller.
    pub(super) fn hosted_volume(
        &mut self,
        host: HostId,
        input: VolumeInput,
    ) -> Option<VolumeInput> {
        match self.hosted(host) {
            Some(daemon) => {
                daemon.port.volume_input(input);
                None
            }
            None => Some(input),
        }
    }

    /// Fires the timer of a hosted node (`which` is 0) or of its data path (`which` is 1). Returns
    /// `false` if the host has no hosted daemon.
    pub(super) fn hosted_wakes(&mut self, host: HostId, which: usize) -> bool {
        let Some(daemon) = self.hosted(host) else { return false };
        daemon.wakes[which] = None;
        let port = &daemon.port;
        [&port.node_alarm, &port.volume_alarm][which].ring();
        true
    }

    fn set_alarms(&mut self, host: HostId) {
        let now = self.now;
        let machine = &self.machines[host.index()];
        let (run, clock) = (machine.run, machine.clock);
        let Some(daemon) = self.hosted(host) else { return };
        let port = Rc::clone(&daemon.port);
        let deadlines = [port.node_alarm.deadline(), port.volume_alarm.deadline()];
        for (which, deadline) in deadlines.into_iter().enumerate() {
            let Some(at) = deadline.map(|deadline| clock.when(deadline)) else { continue };
            let at = at.max(now.plus_micros(1));
            let Some(daemon) = self.hosted(host) else { return };
            if daemon.wakes[which].is_none_or(|wake| at < wake) {
                daemon.wakes[which] = Some(at);
                let work = if which == 0 { MachineInput::Wake } else { MachineInput::WakeVolume };
                self.at(at, SimulatedEvent::Host { host, run, work });
            }
        }
    }

    /// Passes an administrator's command to a hosted node. Returns `false` if the host has no
    /// hosted daemon.
    pub(super) fn hosted_command(&mut self, host: HostId, command: ModuleCommand) -> bool {
        if self.hosted(host).is_none() {
            return false;
        }
        self.control.refused[host.index()] = false;
        self.fact(Fact::Commanded(host, command));
        if let Some(daemon) = self.hosted(host) {
            daemon.port.command(Command::Module { module: MODULE, command });
        }
        true
    }

    /// Handles the result of a hosted daemon's disk operation.
    pub(super) fn hosted_disk_ready(&mut self, host: HostId, ticket: DiskTicket, done: DiskDone) {
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let disk = &mut machine.disk;
        let Daemon::Hosted(daemon) = &mut machine.daemon else { return };
        if !daemon.store.owns(ticket) {
            if let Some(id) = daemon.volume_io.remove(ticket.0) {
                daemon.port.volume_input(VolumeInput::Disk { id, done });
            }
            return;
        }
        let (next, ended) = daemon.store.done(now, &done, disk);
        self.await_disk(host, next);
        let Some(((op, record), result)) = ended else { return };
        let outcome = match result {
            Ok(()) => {
                self.fact(match record {
                    SavedRecord::Node(Record::Module { record, .. }) => {
                        Fact::Recorded(host, record)
                    }
                    SavedRecord::Node(Record::Checks { .. }) => Fact::ChecksRecorded(host),
                    SavedRecord::Witness(record) => Fact::WitnessRecorded(host, record),
                });
                Outcome::Done
            }
            Err(error) => {
                if let SavedRecord::Node(Record::Checks { .. }) = record {
                    self.fact(Fact::ChecksNotRecorded(host));
                }
                Outcome::Failed(error.to_string())
            }
        };
        self.completed(host, op, outcome);
    }

    fn perform_request(&mut self, host: HostId, daemon_request: DaemonRequest) {
        match daemon_request {
            DaemonRequest::Persist { op, record } => self.hosted_persists(host, op, record),
            DaemonRequest::Script { op, call } => self.run_script(host, op, call),
            DaemonRequest::KillScripts { op } => self.kill_scripts(host, op),
            DaemonRequest::Address { op, request } => self.address(host, op, request),
            DaemonRequest::Filter { op, request } => self.filter(host, op, request),
            DaemonRequest::Ping { op, limit_us } => self.ping(host, op, limit_us),
            DaemonRequest::Probe { op, checker, limit_us } => {
                self.probe(host, op, checker, limit_us)
            }
            DaemonRequest::Watch(checker) => self.watch(host, checker),
            DaemonRequest::Unwatch(checker) => self.unwatch(host, checker),
            DaemonRequest::Reboot => self.reboot(host),
            DaemonRequest::Watchdog(until) => self.watchdog(host, until),
            DaemonRequest::Event(event) => self.fact(Fact::Event(host, event)),
            DaemonRequest::Commanded(request) => self.fact(Fact::VolumeCommanded(host, request)),
            DaemonRequest::Serves => self.resume_application(host),
            DaemonRequest::Told(volume_event) => self.fact(Fact::VolumeTold(host, volume_event)),
            DaemonRequest::Called { id, answer } => self.answered(host, id, answer),
            DaemonRequest::Answered(answer) => self.command_answered(host, &answer),
            DaemonRequest::Disk { id, op } => {
                let submitted = self.machines[host.index()].disk.submit(self.now, op);
                if let Some(daemon) = self.hosted(host) {
                    daemon.volume_io.insert(submitted.ticket.0, id);
                }
                self.await_disk(host, Some(submitted));
            }
            daemon_request => self.perform_network_request(host, daemon_request),
        }
    }

    fn hosted_persists(&mut self, host: HostId, op: OpId, record: SavedRecord) {
        let (name, bytes) = match &record {
            SavedRecord::Node(record) => record_file(record),
            SavedRecord::Witness(record) => {
                let bytes = serde_json::to_vec(record).expect("a record is plain data");
                (WITNESS_FILE.into(), bytes)
            }
        };
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let Daemon::Hosted(daemon) = &mut machine.daemon else { return };
        daemon.store.push((op, record), name, bytes);
        let submitted = daemon.store.begin(now, &mut machine.disk);
        self.await_disk(host, submitted);
    }

    /// Performs a daemon's network request.
    fn perform_network_request(&mut self, host: HostId, daemon_request: DaemonRequest) {
        let now = self.now;
        match daemon_request {
            DaemonRequest::Sent { net, to, number } => {
                let arrivals = self.net.send(now, net, host, to);
                if let Some(hosting) = &mut self.hosting {
                    hosting.arrivals_by_datagram.insert((net, host, to, number), arrivals);
                }
            }
            DaemonRequest::Came { net, from, number, bytes } => {
                let arrivals = self.hosting.as_mut().and_then(|hosting| {
                    hosting.arrivals_by_datagram.remove(&(net, from, host, number))
                });
                let run = self.machines[host.index()].run;
                for at in arrivals.into_iter().flatten().flatten() {
                    let inbound = Inbound::Datagram { net, from, bytes: bytes.clone() };
                    let work = MachineInput::Hosted(inbound);
                    self.at(at, SimulatedEvent::Host { host, run, work });
                }
            }
            DaemonRequest::Knock { stream, to } => {
                let delay = self.machines[host.index()].draw(200, 2_000);
                let work = MachineInput::Hosted(Inbound::Knock { stream, to, since: now });
                self.later(host, delay, work);
            }
            DaemonRequest::Segment { stream, from } => self.segment_came(host, stream, from),
            DaemonRequest::Left { stream } => {
                if let Some(daemon) = self.hosted(host) {
                    daemon.incoming_streams.remove(&stream);
                }
            }
            _ => {}
        }
    }

    fn segment_came(&mut self, host: HostId, stream: u64, from: HostId) {
        let now = self.now;
        let weather = self.net.weather(0, from, host);
        let seed = self.seed;
        let run = self.machines[host.index()].run;
        let which = (u64::from(run) << 32 | stream) * 8 + u64::from(host.0);
        let Some(daemon) = self.hosted(host) else { return };
        let incoming = daemon.incoming_streams.entry(stream).or_insert_with(|| IncomingStream {
            from,
            delay: Chance::new(seed, DrawPurpose::StreamDelay, which),
            segments: 0,
            last: SimTime::ZERO,
            blocked_since: None,
        });
        let number = incoming.segments;
        incoming.segments += 1;
        let (low, high) = weather.delay_us;
        let mut delay = incoming.delay.between(number, low, high).max(1);
        let mut again = 0;
        while again < 5 && incoming.delay.child(number).hits(again, weather.loss_ppm) {
            delay += RETRY_US;
            again += 1;
        }
        incoming.last = incoming.last.max(now.plus_micros(delay));
        let at = incoming.last;
        let work = MachineInput::Hosted(Inbound::Segment { stream });
        self.at(at, SimulatedEvent::Host { host, run, work });
    }

    /// Delivers a network event to a hosted daemon.
    pub(super) fn inbound(&mut self, host: HostId, inbound: Inbound) {
        match inbound {
            Inbound::Datagram { net, from, bytes } => {
                if self.net.arrives(net, from, host)
                    && let Some(daemon) = self.hosted(host)
                {
                    let from = SocketAddr::from((turmoil::ip_of(from), turmoil::port_of(net)));
                    let link = LinkId(u16::from(net));
                    daemon.port.datagram(Datagram { link, from, bytes });
                }
            }
            Inbound::Knock { stream, to, since } => self.try_connect(host, stream, to, since),
            Inbound::Segment { stream } => self.segment_due(host, stream),
            Inbound::Broken { stream } => {
                if let Some(daemon) = self.hosted(host) {
                    daemon.port.permit(stream, Permit::Broken);
                }
            }
        }
    }

    fn try_connect(&mut self, host: HostId, stream: u64, to: HostId, since: SimTime) {
        let open = self.net.segment_arrives(host, to) && self.net.segment_arrives(to, host);
        let given_up = self.now.since(since).as_micros() as u64 >= BREAK_AFTER_US;
        if open && self.machines[to.index()].powered || given_up {
            let permit = if given_up { Permit::Broken } else { Permit::Pass };
            if let Some(daemon) = self.hosted(host) {
                daemon.port.permit(stream, permit);
            }
            return;
        }
        let work = MachineInput::Hosted(Inbound::Knock { stream, to, since });
        self.later(host, CONNECT_RETRY_US, work);
    }

    /// Delivers a segment whose delay has elapsed. While the network is cut, the segment is retried
    /// until the stream times out.
    fn segment_due(&mut self, host: HostId, stream: u64) {
        let now = self.now;
        let Some(incoming) = self.hosted(host).and_then(|d| d.incoming_streams.get(&stream)) else {
            return;
        };
        let from = incoming.from;
        // The reverse direction must be open too, because the sender needs acknowledgements.
        let open = self.net.segment_arrives(from, host) && self.net.carries_tcp(host, from);
        let Some(daemon) = self.hosted(host) else { return };
        let Some(incoming) = daemon.incoming_streams.get_mut(&stream) else { return };
        if open {
            incoming.blocked_since = None;
            return daemon.port.permit(stream, Permit::Pass);
        }
        let since = *incoming.blocked_since.get_or_insert(now);
        if now.since(since).as_micros() as u64 >= BREAK_AFTER_US {
            daemon.port.permit(stream, Permit::Broken);
            // The sender's kernel has retried for just as long, so its side breaks too.
            if let Some(peer) = self.hosted(from) {
                for (stream, _) in
                    peer.incoming_streams.iter().filter(|(_, incoming)| incoming.from == host)
                {
                    peer.port.permit(*stream, Permit::Broken);
                }
            }
            return;
        }
        self.later(host, RETRY_US, MachineInput::Hosted(Inbound::Segment { stream }));
    }
}
