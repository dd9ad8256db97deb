//! One simulated machine: power, clock, disk, operating system, and the daemon that runs on it.

use std::collections::VecDeque;

use havre_core::{
    effect::VolumeRequest,
    effect::{Effect, Record, WitnessRecord},
    ids::{ModuleId, NodeId, OpId},
    machine::Out,
    node::Node,
    quorum::witness::{self, Witness},
    wire::message::Message,
};

use crate::{
    chance::{Chance, DrawPurpose},
    direct::{
        clock::Clock, event::MachineInput, hosted::HostedDaemon, os::SimulatedSystem,
        store::RecordQueue,
    },
    disk::{DiskTiming, SimDisk},
    net::{HostId, stream::StreamId},
    pending::NumberedOperations,
    time::SimTime,
    volume::{SimVolume, VolumeAction},
};

#[derive(Clone)]
pub(super) struct SimulatedMachine {
    pub(super) powered: bool,
    pub(super) paused: bool,
    /// Whether the service manager tried to start the daemon while the machine was paused.
    pub(super) starts_on_resume: bool,
    /// The number of pauses so far, which serves as the ID of the current pause. The ID prevents
    /// the timer of an earlier pause from ending a later pause.
    pub(super) pauses: u32,
    /// Identifies the current daemon process. The number increases whenever the daemon starts or
    /// dies. Operations of an earlier process never complete.
    pub(super) run: u32,
    /// Whether the daemon will be an outsider when it next starts. An outsider's configuration
    /// differs from that of the other nodes.
    pub(super) is_outsider: bool,
    /// Whether the daemon may currently be running with an outsider's configuration.
    pub(super) may_run_outsider_config: bool,
    pub(super) configurations_read: u64,
    /// The extra time that the machine takes to process each input.
    pub(super) lag_us: u64,
    /// The inputs that arrived while the machine was paused or busy, oldest first.
    pub(super) inbox: VecDeque<MachineInput>,
    /// Set if the next queued input is already scheduled for processing. The value is a copy of the
    /// field `run` from the time of scheduling.
    pub(super) turn_due: Option<u32>,
    pub(super) clock: Clock,
    pub(super) disk: SimDisk,
    pub(super) os: SimulatedSystem,
    pub(super) daemon: Daemon,
    /// The generator from which the simulated operating system draws its delays and choices.
    pub(super) chance: Chance,
    pub(super) draws: u64,
}

/// The Havre daemon on a machine.
#[derive(Clone)]
pub(super) enum Daemon {
    Off,
    Node(Box<NodeDaemon>),
    Witness(Box<WitnessDaemon>),
    /// A daemon that runs in the turmoil engine.
    Hosted(Box<HostedDaemon>),
}

#[derive(Clone)]
pub(super) struct NodeDaemon {
    pub(super) node: Node,
    pub(super) out: Out<Effect>,
    pub(super) volume: SimVolume,
    pub(super) volume_out: Out<VolumeAction>,
    /// The data path's disk operations, by ticket.
    pub(super) volume_io: NumberedOperations<u64>,
    pub(super) store: RecordQueue<(OpId, Record)>,
    /// The datagrams that must not be sent until a record is durable.
    pub(super) held: Vec<(OpId, NodeId, havre_core::effect::Route, Message)>,
    /// The pending requests to save a record.
    pub(super) unsaved: Vec<OpId>,
    pub(super) wake: Option<SimTime>,
    pub(super) volume_wake: Option<SimTime>,
    pub(super) requests: u64,
    /// The last `Serve` request to the data path. An application that outlived the previous daemon
    /// stays blocked until this request completes.
    pub(super) serving: Option<OpId>,
    /// The requests that wait because the data path's thread is blocked.
    pub(super) blocked: Vec<(OpId, VolumeRequest)>,
    /// The stream to the peer's data path.
    pub(super) stream: Option<StreamId>,
    /// The ID of the connection attempt in progress.
    pub(super) connecting: Option<u64>,
    pub(super) attempts: u64,
}

#[derive(Clone)]
pub(super) struct WitnessDaemon {
    pub(super) witness: Witness<ModuleId>,
    pub(super) out: Out<witness::WitnessAction<ModuleId>>,
    pub(super) store: RecordQueue<(OpId, ModuleId, WitnessRecord)>,
    pub(super) wake: Option<SimTime>,
}

impl SimulatedMachine {
    pub(super) fn new(seed: u64, id: HostId, timing: DiskTiming, ppm: i32) -> Self {
        let which = u64::from(id.0);
        Self {
            powered: true,
            paused: false,
            starts_on_resume: false,
            pauses: 0,
            run: 0,
            is_outsider: false,
            may_run_outsider_config: false,
            configurations_read: 0,
            lag_us: 0,
            inbox: VecDeque::new(),
            turn_due: None,
            clock: Clock::new(
                SimTime::ZERO,
                Chance::new(seed, DrawPurpose::Clock, which).between(0, 1, 100_000_000_000_000),
                ppm,
            ),
            disk: SimDisk::new(seed, which, timing),
            os: SimulatedSystem::default(),
            daemon: Daemon::Off,
            chance: Chance::new(seed, DrawPurpose::Os, which),
            draws: 0,
        }
    }

    /// Draws a duration or a choice in `low..=high`.
    pub(super) fn draw(&mut self, low: u64, high: u64) -> u64 {
        self.draws += 1;
        self.chance.between(self.draws, low, high)
    }

    pub(super) const fn is_live(&self) -> bool {
        self.powered && !self.paused
    }

    /// Returns whether the machine handles an input immediately instead of queueing it.
    pub(super) fn is_prompt(&self) -> bool {
        self.is_live() && self.lag_us == 0 && self.inbox.is_empty()
    }

    pub(super) fn node(&self) -> Option<&NodeDaemon> {
        match &self.daemon {
            Daemon::Node(node) => Some(node),
            _ => None,
        }
    }

    pub(super) fn node_mut(&mut self) -> Option<&mut NodeDaemon> {
        match &mut self.daemon {
            Daemon::Node(node) => Some(node),
            _ => None,
        }
    }
}

pub(super) const fn host_of(node: NodeId) -> HostId {
    if node.0 == NodeId::WITNESS.0 { HostId::W } else { HostId::node(node.0 as u8) }
}

pub(super) const fn node_of(host: HostId) -> NodeId {
    match host.0 {
        0 | 1 => NodeId(host.0 as u16),
        2 => NodeId::WITNESS,
        // Skip the host numbers of the witness, the router and the client.
        number => NodeId(number as u16 - 3),
    }
}
