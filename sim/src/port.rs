//! Connects a machine of the direct engine to its daemon in the turmoil engine.
//!
//! The direct engine simulates the machine (power, clock, disk, scripts, addresses and links),
//! while the daemon runs as async tasks on a turmoil host. The daemon queues its requests in a
//! [`DaemonPort`], and the direct engine reads that queue after every tick. Replies travel through
//! the port's channels and wake the daemon in the next tick. Each start of a daemon gets a new
//! port.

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

/// A record that is waiting to be written to the disk.
#[derive(Debug, Clone)]
pub(crate) enum SavedRecord {
    Node(Record),
    Witness(WitnessRecord),
}

/// A request from a daemon to its machine, or an event that the daemon reports to the direct
/// engine.
#[derive(Debug, Clone)]
pub(crate) enum DaemonRequest {
    /// The daemon sent a datagram. The simulated network decides whether and when it arrives.
    Sent { net: u8, to: HostId, number: u64 },
    /// The datagram with this number has arrived through turmoil's own network, which neither
    /// delays nor loses datagrams.
    Came { net: u8, from: HostId, number: u64, bytes: Vec<u8> },
    /// Make a record durable.
    Persist { op: OpId, record: SavedRecord },
    /// Run a script.
    Script { op: OpId, call: ScriptCall },
    /// Kill the processes that scripts started.
    KillScripts { op: OpId },
    /// Change the virtual IP addresses.
    Address { op: OpId, request: AddressRequest },
    /// Change the packet filter.
    Filter { op: OpId, request: FilterRequest },
    /// Ping the router.
    Ping { op: OpId, limit_us: u64 },
    /// Run one probe for a checker.
    Probe { op: OpId, checker: CheckerId, limit_us: Option<u64> },
    /// Start watching the subject of a checker.
    Watch(CheckerId),
    /// Stop watching the subject of a checker.
    Unwatch(CheckerId),
    /// Reboot the machine.
    Reboot,
    /// Set the deadline of the watchdog process, or clear it with `None`.
    Watchdog(Option<Instant>),
    /// The node reported an event.
    Event(Event),
    /// The node sent a request to its data path.
    Commanded(VolumeRequest),
    /// The data path has started to serve the application.
    Serves,
    /// The data path reported an event to its node.
    Told(VolumeEvent),
    /// Perform a disk operation for the data path.
    Disk { id: u64, op: DiskOp },
    /// The data path replied to a call of the application.
    Called { id: CallId, answer: CallAnswer },
    /// The node replied to an administrator's command.
    Answered(Answer),
    /// Request permission to open a stream to the host `to`.
    Knock { stream: u64, to: HostId },
    /// A segment of a stream, or the end of the stream, has arrived through turmoil's network.
    Segment { stream: u64, from: HostId },
    /// The daemon has closed the stream.
    Left { stream: u64 },
}

/// The simulated network's decision about a stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Permit {
    /// One segment may pass, or the stream may be opened.
    Pass,
    /// The kernel abandons the stream.
    Broken,
}

/// The initial state of a daemon.
#[derive(Debug, Clone)]
pub(crate) struct DaemonStart {
    /// The configuration of a node, or `None` for the witness.
    pub(crate) node: Option<(NodeConfig, VolumeConfig)>,
    /// The seed of the daemon's random numbers.
    pub(crate) secret: u64,
    pub(crate) incarnation: Incarnation,
    /// The durable records of a node.
    pub(crate) saved: SavedState,
    /// The durable record of the witness.
    pub(crate) witness: Option<WitnessRecord>,
}

/// The daemon's ends of the port's channels.
pub(crate) struct DaemonChannels {
    pub(crate) datagrams: mpsc::UnboundedReceiver<Datagram>,
    pub(crate) commands: mpsc::UnboundedReceiver<Command>,
    pub(crate) volume: mpsc::UnboundedReceiver<VolumeInput>,
    pub(crate) findings: mpsc::UnboundedReceiver<(CheckerId, Finding)>,
    pub(crate) filter: mpsc::UnboundedReceiver<FilterEvent>,
}

/// A timer that wakes a task at a given time of the machine's clock.
#[derive(Debug, Default)]
pub(crate) struct MachineAlarm {
    deadline: Cell<Option<Instant>>,
    wake: Notify,
}

impl MachineAlarm {
    /// Returns the deadline of the timer, if it is set.
    pub(crate) fn deadline(&self) -> Option<Instant> {
        self.deadline.get()
    }

    pub(crate) fn ring(&self) {
        self.deadline.set(None);
        self.wake.notify_one();
    }

    /// Sets the deadline and waits until the timer fires. The caller must tolerate an early
    /// wake-up.
    pub(crate) async fn wait(&self, until: Option<Instant>) {
        self.deadline.set(until);
        self.wake.notified().await;
    }
}

/// Connects one daemon process with its machine.
pub(crate) struct DaemonPort {
    pub(crate) host: HostId,
    pub(crate) run: u32,
    pub(crate) birth: DaemonStart,
    /// Whether a flush has failed since boot. The flag survives a daemon restart, but not a power
    /// cut.
    pub(crate) distrusts_cache: Cell<bool>,
    clock: Cell<Instant>,
    pending_requests: RefCell<Vec<DaemonRequest>>,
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
    /// Creates the port for a daemon that starts now.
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
            pending_requests: RefCell::default(),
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

    // The following methods are called by the daemon.

    /// Returns the time of the machine's clock.
    pub(crate) fn now(&self) -> Instant {
        self.clock.get()
    }

    /// Takes the daemon's ends of the channels. This may be called only once.
    pub(crate) fn take_ends(&self) -> DaemonChannels {
        self.ends.borrow_mut().take().expect("a daemon starts once per port")
    }

    /// Makes the node's state available to the oracle.
    pub(crate) fn show(&self, node: Rc<RefCell<Node>>) {
        *self.node.borrow_mut() = Some(node);
    }

    /// Queues a request for the direct engine.
    pub(crate) fn queue_request(&self, request: DaemonRequest) {
        self.pending_requests.borrow_mut().push(request);
    }

    /// Queues a request, and waits until the machine has performed it.
    pub(crate) async fn perform(&self, request: impl FnOnce(OpId) -> DaemonRequest) -> Outcome {
        let (op, ended) = self.register_request();
        self.queue_request(request(op));
        ended.await.unwrap_or_else(|_| Outcome::Failed("the machine is gone".into()))
    }

    /// Allocates an ID for a request, and returns it with a receiver for the request's outcome.
    pub(crate) fn register_request(&self) -> (OpId, oneshot::Receiver<Outcome>) {
        let op = OpId(self.last_op.get() + 1);
        self.last_op.set(op.0);
        let (sender, ended) = oneshot::channel();
        self.waiting.borrow_mut().insert(op, sender);
        (op, ended)
    }

    /// Allocates an ID for a stream, and returns it with a receiver for the network's decisions
    /// about that stream.
    pub(crate) fn stream(&self) -> (u64, mpsc::UnboundedReceiver<Permit>) {
        let stream = self.last_stream.get() + 1;
        self.last_stream.set(stream);
        let (sender, permits) = mpsc::unbounded_channel();
        self.streams.borrow_mut().insert(stream, sender);
        (stream, permits)
    }

    /// Unregisters a stream that the daemon has closed.
    pub(crate) fn leave(&self, stream: u64) {
        self.streams.borrow_mut().remove(&stream);
        self.queue_request(DaemonRequest::Left { stream });
    }

    // The following methods are called by the direct engine. If the daemon is no longer waiting for
    // a reply, they drop that reply.

    pub(crate) fn set_clock(&self, now: Instant) {
        self.clock.set(now);
    }

    pub(crate) fn take_requests(&self) -> Vec<DaemonRequest> {
        std::mem::take(&mut self.pending_requests.borrow_mut())
    }

    pub(crate) fn completed(&self, op: OpId, outcome: Outcome) {
        if let Some(sender) = self.waiting.borrow_mut().remove(&op) {
            let _ = sender.send(outcome);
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
        if let Some(sender) = self.streams.borrow().get(&stream) {
            let _ = sender.send(permit);
        }
    }

    pub(crate) fn with_node<T>(&self, look: impl FnOnce(&Node) -> T) -> Option<T> {
        let node = self.node.borrow();
        let node = node.as_ref()?.try_borrow().ok()?;
        Some(look(&node))
    }
}
