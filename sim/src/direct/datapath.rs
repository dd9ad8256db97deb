//! Drives the data path (the replication code) of each node. This file performs the data path's
//! disk operations, carries its replication stream, and passes it the application's calls.

use havre_core::{
    effect::{NodeInput, Outcome, VolumeEvent, VolumeRequest},
    ids::{NodeId, OpId},
    machine::Out,
    status::StorageTarget,
};

use crate::{
    direct::{
        DirectEngine, MODULE,
        event::{MachineInput, SimulatedEvent},
        machine::Daemon,
    },
    disk::DiskDone,
    fact::Fact,
    net::{
        HostId,
        stream::{BREAK_AFTER_US, ChunkOutcome, StreamId},
    },
    time::SimTime,
    volume::{ApplicationCall, CallId, VolumeAction, VolumeInput},
};

/// The interval at which the kernel retries a connection attempt.
const CONNECT_RETRY_US: u64 = 1_000_000;

/// The control loop learns of a failure in the data path after at most this delay.
const FAILURE_EVENT_US: u64 = 30_000;

impl DirectEngine<'_> {
    /// Passes a request from the node to its data path.
    pub(super) fn volume_command(&mut self, host: HostId, op: OpId, request: VolumeRequest) {
        self.fact(Fact::VolumeCommanded(host, request.clone()));
        let found = self.machines[host.index()].os.found.clone();
        if let Some(outcome) = found.filter(|_| request == VolumeRequest::Prepare) {
            return self.later(host, 1_000, MachineInput::VolumeCompleted { op, outcome });
        }
        if let Some(outcome) = self.refused_by_disk(host, &request) {
            return self.later(host, 1_000, MachineInput::VolumeCompleted { op, outcome });
        }
        if let (VolumeRequest::Serve { .. }, Some(daemon)) =
            (&request, self.machines[host.index()].node_mut())
        {
            daemon.serving = Some(op);
        }
        self.pass_unless_blocked(host, op, request);
    }

    /// Passes a request to the data path, or queues it if the data path's thread is blocked.
    pub(super) fn pass_unless_blocked(&mut self, host: HostId, op: OpId, request: VolumeRequest) {
        let machine = &mut self.machines[host.index()];
        let Daemon::Node(daemon) = &mut machine.daemon else { return };
        let is_blocked = match request {
            VolumeRequest::Probe(probe) if probe.target != StorageTarget::DataPath => false,
            VolumeRequest::Serve { .. } => machine.disk.faults.serving_hangs,
            _ => !daemon.blocked.is_empty(),
        };
        if is_blocked {
            machine.disk.hits.slowed += 1;
            return daemon.blocked.push((op, request));
        }
        self.volume_input(host, VolumeInput::Request { op, request });
    }

    fn refused_by_disk(&mut self, host: HostId, request: &VolumeRequest) -> Option<Outcome> {
        let disk = &mut self.machines[host.index()].disk;
        let refused = disk.faults.cannot_serve && matches!(request, VolumeRequest::Serve { .. });
        disk.hits.errors += u64::from(refused);
        refused.then(|| Outcome::Failed("the data cannot be mounted".into()))
    }

    /// Passes an application call to the data path. If no daemon is running, the call never
    /// completes.
    pub(super) fn volume_call(&mut self, host: HostId, id: CallId, call: ApplicationCall) {
        self.volume_input(host, VolumeInput::Call { id, call });
    }

    pub(super) fn volume_disk_done(&mut self, host: HostId, io: u64, done: DiskDone) {
        self.volume_input(host, VolumeInput::Disk { id: io, done });
    }

    pub(super) fn volume_input(&mut self, host: HostId, input: VolumeInput) {
        let Some(input) = self.hosted_volume(host, input) else { return };
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let local = machine.clock.local(now);
        let Some(daemon) = machine.node_mut() else { return };
        let mut out = std::mem::take(&mut daemon.volume_out);
        daemon.volume.handle(local, input, &mut out);
        self.volume_actions(host, out);
    }

    /// Runs the data path's timeout handler if its deadline has passed.
    pub(super) fn wake_volume(&mut self, host: HostId) {
        if self.hosted_wakes(host, 1) {
            return;
        }
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        let local = machine.clock.local(now);
        let Some(daemon) = machine.node_mut() else { return };
        daemon.volume_wake = None;
        let mut out = std::mem::take(&mut daemon.volume_out);
        if daemon.volume.deadline().is_some_and(|at| local >= at) {
            daemon.volume.handle_timeout(local, &mut out);
        }
        self.volume_actions(host, out);
    }

    fn volume_actions(&mut self, host: HostId, mut out: Out<VolumeAction>) {
        let run = self.machines[host.index()].run;
        for action in out.drain() {
            self.volume_action(host, action);
        }
        let now = self.now;
        let machine = &mut self.machines[host.index()];
        if machine.run != run {
            return;
        }
        let clock = machine.clock;
        let Some(daemon) = machine.node_mut() else { return };
        daemon.volume_out = out;
        let Some(deadline) = daemon.volume.deadline() else { return };
        let at = clock.when(deadline).max(now.plus_micros(1));
        if daemon.volume_wake.is_none_or(|wake| at < wake) {
            daemon.volume_wake = Some(at);
            self.at(at, SimulatedEvent::Host { host, run, work: MachineInput::WakeVolume });
        }
    }

    fn volume_action(&mut self, host: HostId, action: VolumeAction) {
        match action {
            VolumeAction::Disk { id, op } => {
                let now = self.now;
                let machine = &mut self.machines[host.index()];
                let submitted = machine.disk.submit(now, op);
                let Daemon::Node(daemon) = &mut machine.daemon else { return };
                daemon.volume_io.insert(submitted.ticket.0, id);
                self.await_disk(host, Some(submitted));
            }
            VolumeAction::Connect { peer } => self.stream_wanted(host, peer),
            VolumeAction::Send(frame) => {
                let Some(id) = self.machines[host.index()].node_mut().and_then(|d| d.stream) else {
                    return;
                };
                let head = self.streams.send(self.now, id, host, frame, &self.net);
                if let Some((side, at)) = head {
                    self.at(at, SimulatedEvent::Stream { id, side });
                }
            }
            VolumeAction::Disconnect => {
                let Some(daemon) = self.machines[host.index()].node_mut() else { return };
                daemon.connecting = None;
                if let Some(id) = daemon.stream.take() {
                    self.close_stream(host, id, true);
                }
            }
            // Deliver the remaining actions 1 us later, so that no state machine is re-entered
            // during its own call.
            VolumeAction::Answer { id, answer } => {
                self.later(host, 1, MachineInput::Answered { id, answer });
            }
            VolumeAction::Completed { op, outcome } => {
                self.later(host, 1, MachineInput::VolumeCompleted { op, outcome });
            }
            // A failure may also close the stream. Delay the failure event, so that the node
            // sometimes learns of the close first, either directly or from the peer's heartbeat.
            VolumeAction::Event(event @ VolumeEvent::Failed { .. }) => {
                let delay = self.machines[host.index()].draw(1, FAILURE_EVENT_US);
                self.later(host, delay, MachineInput::VolumeEvent(event));
            }
            VolumeAction::Event(event) => self.later(host, 1, MachineInput::VolumeEvent(event)),
        }
    }

    /// Reports to the node that its data path has completed a request.
    pub(super) fn volume_completed(&mut self, host: HostId, op: OpId, outcome: Outcome) {
        let serves = self.machines[host.index()].node().is_some_and(|d| d.serving == Some(op));
        if serves && outcome == Outcome::Done {
            self.resume_application(host);
        }
        self.completed(host, op, outcome);
    }

    /// Passes an event from the data path to its node.
    pub(super) fn volume_event(&mut self, host: HostId, event: VolumeEvent) {
        self.fact(Fact::VolumeTold(host, event.clone()));
        self.node_input(host, NodeInput::Volume { module: MODULE, event });
    }

    fn stream_wanted(&mut self, host: HostId, peer: NodeId) {
        let machine = &mut self.machines[host.index()];
        let run = machine.run;
        let delay = machine.draw(200, 2_000);
        let Some(daemon) = machine.node_mut() else { return };
        daemon.attempts += 1;
        let attempt = daemon.attempts;
        daemon.connecting = Some(attempt);
        let old = daemon.stream.take();
        if let Some(old) = old {
            self.close_stream(host, old, true);
        }
        let Some(to) = self.roster.known_to(host, peer) else {
            return self.later(host, delay, MachineInput::NotConnected { attempt });
        };
        let event = SimulatedEvent::Opening { from: host, run, attempt, to, since: self.now };
        self.at(self.now.plus_micros(delay), event);
    }

    /// Tries to connect a stream. The kernel retries for as long as the network is cut or the
    /// peer's machine is off. If the peer's machine is running without a daemon, or expects another
    /// machine, the connection is refused immediately.
    pub(super) fn stream_opens(
        &mut self,
        from: HostId,
        run: u32,
        attempt: u64,
        to: HostId,
        since: SimTime,
    ) {
        let machine = &self.machines[from.index()];
        let wanted = machine.node().is_some_and(|d| d.connecting == Some(attempt));
        if machine.run != run || !wanted {
            return;
        }
        let open = self.net.segment_arrives(from, to) && self.net.segment_arrives(to, from);
        if !open || !self.machines[to.index()].powered {
            let tried = self.now.since(since).as_micros() as u64;
            if tried >= BREAK_AFTER_US {
                return self.works(from, MachineInput::NotConnected { attempt });
            }
            let event = SimulatedEvent::Opening { from, run, attempt, to, since };
            return self.at(self.now.plus_micros(CONNECT_RETRY_US), event);
        }
        if !self.daemon_runs(to) || self.roster.peer_of(to) != Some(from) {
            return self.works(from, MachineInput::NotConnected { attempt });
        }
        let id = self.streams.open(from, to);
        self.works(to, MachineInput::Incoming { stream: id });
        let delay = self.machines[from.index()].draw(100, 1_000);
        self.later(from, delay, MachineInput::Connected { stream: id, attempt });
    }

    /// Accepts a connection from the peer's data path. The new stream replaces any earlier stream.
    pub(super) fn incoming(&mut self, host: HostId, stream: StreamId) {
        let Some(daemon) = self.machines[host.index()].node_mut() else { return };
        let old = daemon.stream.replace(stream);
        if let Some(old) = old {
            self.close_stream(host, old, true);
        }
        self.volume_input(host, VolumeInput::Connected);
    }

    /// Handles an established connection. Closes the connection immediately if the data path has
    /// abandoned this attempt in the meantime.
    pub(super) fn connected(&mut self, host: HostId, stream: StreamId, attempt: u64) {
        if self.streams.peer(stream, host).is_none() {
            return self.not_connected(host, attempt);
        }
        let Some(daemon) = self.machines[host.index()].node_mut() else { return };
        if daemon.connecting != Some(attempt) {
            return self.close_stream(host, stream, true);
        }
        daemon.connecting = None;
        daemon.stream = Some(stream);
        self.volume_input(host, VolumeInput::Connected);
    }

    pub(super) fn not_connected(&mut self, host: HostId, attempt: u64) {
        let Some(daemon) = self.machines[host.index()].node_mut() else { return };
        if daemon.connecting == Some(attempt) {
            daemon.connecting = None;
            let reason = "cannot connect".into();
            self.volume_input(host, VolumeInput::Disconnected { reason });
        }
    }

    /// Tries to deliver the next chunk in one direction of a stream.
    pub(super) fn stream_step(&mut self, id: StreamId, side: usize) {
        match self.streams.step(self.now, id, side, &mut self.net) {
            ChunkOutcome::Arrived { chunk, to, next } => {
                if let Some(at) = next {
                    self.at(at, SimulatedEvent::Stream { id, side });
                }
                self.works(to, MachineInput::Chunk { stream: id, frame: Box::new(chunk) });
            }
            ChunkOutcome::Blocked(at) => self.at(at, SimulatedEvent::Stream { id, side }),
            ChunkOutcome::Broken => {
                for host in self.plan.setup.mirror_nodes() {
                    self.at(self.now, SimulatedEvent::StreamGone { id, host });
                }
            }
            ChunkOutcome::Idle => {}
        }
    }

    /// Delivers a frame, unless its stream was replaced meanwhile.
    pub(super) fn chunk(
        &mut self,
        host: HostId,
        stream: StreamId,
        frame: crate::volume::VolumeFrame,
    ) {
        if self.machines[host.index()].node().is_some_and(|d| d.stream == Some(stream)) {
            self.volume_input(host, VolumeInput::Frame(frame));
        }
    }

    /// Reports to one end of a stream that the connection is lost.
    pub(super) fn stream_gone(&mut self, id: StreamId, host: HostId) {
        if self.streams.peer(id, host).is_some() {
            self.streams.close(id, host);
            self.works(host, MachineInput::Closed { stream: id });
        }
    }

    pub(super) fn closed(&mut self, host: HostId, stream: StreamId) {
        let Some(daemon) = self.machines[host.index()].node_mut() else { return };
        if daemon.stream == Some(stream) {
            daemon.stream = None;
            let reason = "the connection ended".into();
            self.volume_input(host, VolumeInput::Disconnected { reason });
        }
    }

    /// Closes one end of a stream. If `notifies_peer` is set and the network is not cut, this
    /// machine's kernel notifies the other end. Otherwise the other end notices only when its
    /// keep-alive times out.
    pub(super) fn close_stream(&mut self, host: HostId, id: StreamId, notifies_peer: bool) {
        let Some(other) = self.streams.close(id, host) else { return };
        let passes = notifies_peer && self.net.carries_tcp(host, other);
        let (low, high) = self.net.weather(0, host, other).delay_us;
        let delay = if passes {
            // The peer sees the close only after it has received all earlier data.
            self.streams.drained_after(id, host, self.now)
                + self.machines[host.index()].draw(low, high)
        } else {
            BREAK_AFTER_US + self.machines[host.index()].draw(0, 1_000_000)
        };
        self.at(self.now.plus_micros(delay), SimulatedEvent::StreamGone { id, host: other });
    }
}
