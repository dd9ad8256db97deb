//! Connects a machine of the direct engine with its daemon in the turmoil engine.
//!
//! The machine (power, clock, disk, scripts, addresses, links) stays in the direct engine; the
//! daemon runs as tasks on a turmoil host. The daemon puts its requests on the *desk*, which the
//! direct engine reads after every tick. Answers go through the channels of the port and wake the
//! daemon in the next tick. One port serves one run of one daemon.

use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
};

use havre_core::{
    effect::{
        AddressRequest, Answer, Command, Outcome, Record, SavedState, ScriptCall, VolumeEvent,
        VolumeRequest, WitnessRecord,
    },
    event::Event,
    filter::{FilterEvent, FilterRequest},
    ids::{CheckerId, Incarnation, OpId},
    node::{Node, NodeConfig},
    probe::Finding,
    time::Instant,
};
use havre_runtime::node::net::Datagram;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::{
    disk::DiskOp,
    net::HostId,
    volume::{CallAnswer, CallId, VolumeConfig, VolumeInput},
};

/// A record on its way to the disk.
#[derive(Debug, Clone)]
pub(crate) enum SavedRecord {
    Node(Record),
    Witness(WitnessRecord),
}

/// A request of a daemon to its machine, or news for the direct engine.
#[derive(Debug, Clone)]
pub(crate) enum DaemonRequest {
    /// A datagram left: the network draws whether and when it arrives.
    Sent { net: u8, to: HostId, number: u64 },
    /// The datagram with this number came through turmoil's network, which neither delays nor loses
    /// it.
    Came { net: u8, from: HostId, number: u64, bytes: Vec<u8> },
    /// Make a record durable.
    Persist { op: OpId, record: SavedRecord },
    /// Run a script.
    Script { op: OpId, call: ScriptCall },
    /// Kill what scripts started.
    KillScripts { op: OpId },
    /// An order about addresses.
    Address { op: OpId, request: AddressRequest },
    /// An order about the packet filter.
    Filter { op: OpId, request: FilterRequest },
    /// Ping the router.
    Ping { op: OpId, limit_us: u64 },
    /// Let a checker look once.
    Probe { op: OpId, checker: CheckerId, limit_us: Option<u64> },
    /// Begin to watch for a checker.
    Watch(CheckerId),
    /// End that watch.
    Unwatch(CheckerId),
    /// The machine is to be rebooted.
    Reboot,
    /// Set the deadline of the guard process; `None`: none.
    Watchdog(Option<Instant>),
    /// The node reported an event.
    Event(Event),
    /// The data path was given an order.
    Commanded(VolumeRequest),
    /// The data path serves.
    Serves,
    /// The data path told its node something.
    Told(VolumeEvent),
    /// An operation of the data path on the disk.
    Disk { id: u64, op: DiskOp },
    /// The data path answers the application.
    Called { id: CallId, answer: CallAnswer },
    /// The node answers the administrator.
    Answered(Answer),
    /// Ask whether a stream may be opened.
    Knock { stream: u64, to: HostId },
    /// A segment of a stream, or its end, came over the wire.
    Segment { stream: u64, from: HostId },
    /// The stream is over.
    Left { stream: u64 },
}

/// What the simulated network allows on a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permit {
    /// One segment may pass, or the stream may be opened.
    Pass,
    /// The kernel gives the stream up.
    Broken,
}

/// What a daemon begins with.
#[derive(Debug, Clone)]
pub(crate) struct DaemonStart {
    /// A node's configuration; the witness has none.
    pub(crate) node: Option<(NodeConfig, VolumeConfig)>,
    /// Seed of the daemon.
    pub(crate) secret: u64,
    pub(crate) incarnation: Incarnation,
    /// Durable records of a node.
    pub(crate) saved: SavedState,
    /// Durable record of the witness.
    pub(crate) witness: Option<WitnessRecord>,
}

/// The daemon's ends of the channels; taken once.
pub(crate) struct DaemonChannels {
    pub(crate) datagrams: mpsc::UnboundedReceiver<Datagram>,
    pub(crate) commands: mpsc::UnboundedReceiver<Command>,
    pub(crate) volume: mpsc::UnboundedReceiver<VolumeInput>,
    pub(crate) findings: mpsc::UnboundedReceiver<(CheckerId, Finding)>,
    pub(crate) filter: mpsc::UnboundedReceiver<FilterEvent>,
}

/// Wakes a task at a moment of the machine's clock.
#[derive(Debug, Default)]
pub(crate) struct MachineAlarm {
    deadline: Cell<Option<Instant>>,
    wake: Notify,
}

impl MachineAlarm {
    /// When it is set to.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline.get()
    }

    pub(crate) fn ring(&self) {
        self.deadline.set(None);
        self.wake.notify_one();
    }

    /// Waits until it rings; early is harmless.
    pub(crate) async fn wait(&self, until: Option<Instant>) {
        self.deadline.set(until);
        self.wake.notified().await;
    }
}

/// Connects one run of a daemon with its machine.
pub(crate) struct DaemonPort {
    pub(crate) host: HostId,
    pub(crate) run: u32,
    pub(crate) birth: DaemonStart,
    /// A flush failed since the machine started: outlives the daemon, not the power.
    pub(crate) distrusts_cache: Cell<bool>,
    clock: Cell<Instant>,
    desk: RefCell<Vec<DaemonRequest>>,
    pub(crate) node_alarm: MachineAlarm,
    pub(crate) volume_alarm: MachineAlarm,
    last_op: Cell<u64>,
    waiting: RefCell<BTreeMap<OpId, oneshot::Sender<Outcome>>>,
    streams: RefCell<BTreeMap<u64, mpsc::UnboundedSender<Permit>>>,
    last_stream: Cell<u64>,
    datagrams: mpsc::UnboundedSender<Datagram>,
    commands: mpsc::UnboundedSender<Command>,
    volume: mpsc::UnboundedSender<VolumeInput>,
    findings: mpsc::UnboundedSender<(CheckerId, Finding)>,
    filter: mpsc::UnboundedSender<FilterEvent>,
    ends: RefCell<Option<DaemonChannels>>,
    node: RefCell<Option<Rc<RefCell<Node>>>>,
}

impl DaemonPort {
    /// Makes the port of a daemon that starts now.
    pub(crate) fn new(
        host: HostId,
        run: u32,
        now: Instant,
        birth: DaemonStart,
        distrusts_cache: bool,
    ) -> Rc<Self> {
        let (datagrams, datagrams_end) = mpsc::unbounded_channel();
        let (commands, commands_end) = mpsc::unbounded_channel();
        let (volume, volume_end) = mpsc::unbounded_channel();
        let (findings, findings_end) = mpsc::unbounded_channel();
        let (filter, filter_end) = mpsc::unbounded_channel();
        let ends = DaemonChannels {
            datagrams: datagrams_end,
            commands: commands_end,
            volume: volume_end,
            findings: findings_end,
            filter: filter_end,
        };
        Rc::new(Self {
            host,
            run,
            birth,
            distrusts_cache: Cell::new(distrusts_cache),
            clock: Cell::new(now),
            desk: RefCell::default(),
            node_alarm: MachineAlarm::default(),
            volume_alarm: MachineAlarm::default(),
            last_op: Cell::new(0),
            waiting: RefCell::default(),
            streams: RefCell::default(),
            last_stream: Cell::new(0),
            datagrams,
            commands,
            volume,
            findings,
            filter,
            ends: RefCell::new(Some(ends)),
            node: RefCell::default(),
        })
    }

    // The daemon's side.

    /// The machine's clock.
    pub(crate) fn now(&self) -> Instant {
        self.clock.get()
    }

    /// The daemon's ends of the channels.
    pub(crate) fn take_ends(&self) -> DaemonChannels {
        self.ends.borrow_mut().take().expect("a daemon starts once per port")
    }

    /// Shows the node's state to the oracle.
    pub(crate) fn show(&self, node: Rc<RefCell<Node>>) {
        *self.node.borrow_mut() = Some(node);
    }

    /// Puts a request on the desk.
    pub(crate) fn wish(&self, wish: DaemonRequest) {
        self.desk.borrow_mut().push(wish);
    }

    /// Puts a request on the desk and waits until the machine has carried it out.
    pub(crate) async fn perform(&self, wish: impl FnOnce(OpId) -> DaemonRequest) -> Outcome {
        let (op, ended) = self.expect_end();
        self.wish(wish(op));
        ended.await.unwrap_or_else(|_| Outcome::Failed("the machine is gone".into()))
    }

    /// Numbers a request; its outcome comes through the receiver.
    pub(crate) fn expect_end(&self) -> (OpId, oneshot::Receiver<Outcome>) {
        let op = OpId(self.last_op.get() + 1);
        self.last_op.set(op.0);
        let (tell, ended) = oneshot::channel();
        self.waiting.borrow_mut().insert(op, tell);
        (op, ended)
    }

    /// Numbers a stream; what the network allows on it comes through the receiver.
    pub(crate) fn stream(&self) -> (u64, mpsc::UnboundedReceiver<Permit>) {
        let stream = self.last_stream.get() + 1;
        self.last_stream.set(stream);
        let (tell, permits) = mpsc::unbounded_channel();
        self.streams.borrow_mut().insert(stream, tell);
        (stream, permits)
    }

    /// A stream is over.
    pub(crate) fn leave(&self, stream: u64) {
        self.streams.borrow_mut().remove(&stream);
        self.wish(DaemonRequest::Left { stream });
    }

    // The direct engine's side. An answer for which the daemon does not wait any more is dropped.

    pub(crate) fn set_clock(&self, now: Instant) {
        self.clock.set(now);
    }

    pub(crate) fn take_wishes(&self) -> Vec<DaemonRequest> {
        std::mem::take(&mut self.desk.borrow_mut())
    }

    pub(crate) fn completed(&self, op: OpId, outcome: Outcome) {
        if let Some(tell) = self.waiting.borrow_mut().remove(&op) {
            let _ = tell.send(outcome);
        }
    }

    pub(crate) fn datagram(&self, datagram: Datagram) {
        let _ = self.datagrams.send(datagram);
    }

    pub(crate) fn command(&self, command: Command) {
        let _ = self.commands.send(command);
    }

    pub(crate) fn filter_event(&self, event: FilterEvent) {
        let _ = self.filter.send(event);
    }

    pub(crate) fn volume_input(&self, input: VolumeInput) {
        let _ = self.volume.send(input);
    }

    pub(crate) fn checked(&self, checker: CheckerId, finding: Finding) {
        let _ = self.findings.send((checker, finding));
    }

    pub(crate) fn permit(&self, stream: u64, permit: Permit) {
        if let Some(tell) = self.streams.borrow().get(&stream) {
            let _ = tell.send(permit);
        }
    }

    pub(crate) fn with_node<T>(&self, look: impl FnOnce(&Node) -> T) -> Option<T> {
        let node = self.node.borrow();
        let node = node.as_ref()?.try_borrow().ok()?;
        Some(look(&node))
    }
}
