//! One simulated machine: power, clock, disk, operating system, and the daemon that runs on it.

use std::collections::VecDeque;

use havre_core::{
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
    /// The service manager tried to start the daemon during the pause.
    pub(super) starts_on_resume: bool,
    /// Counts pauses, so that the end of an earlier one does not end a later one.
    pub(super) pauses: u32,
    /// Counts daemons and boots: what was ordered in an earlier run completes no more.
    pub(super) run: u32,
    /// From its next start on, the daemon gets another configuration than those of the other
    /// machines.
    pub(super) is_outsider: bool,
    /// The daemon may run such a configuration now.
    pub(super) strayed: bool,
    /// Extra time that each input takes.
    pub(super) lag_us: u64,
    /// What arrived while it was paused or busy, in order.
    pub(super) inbox: VecDeque<MachineInput>,
    /// The run for which the next turn is scheduled.
    pub(super) turn_due: Option<u32>,
    pub(super) clock: Clock,
    pub(super) disk: SimDisk,
    pub(super) os: SimulatedSystem,
    pub(super) daemon: Daemon,
    /// Durations and choices of the operating system.
    pub(super) chance: Chance,
    pub(super) draws: u64,
}

/// The process of Havre on a machine.
#[derive(Clone)]
pub(super) enum Daemon {
    Off,
    Node(Box<NodeDaemon>),
    Witness(Box<WitnessDaemon>),
    /// It runs in the turmoil engine.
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
    /// Datagrams that wait until a record is durable.
    pub(super) held: Vec<(OpId, NodeId, havre_core::effect::Route, Message)>,
    /// Orders to save a record that have not completed.
    pub(super) unsaved: Vec<OpId>,
    pub(super) wake: Option<SimTime>,
    pub(super) volume_wake: Option<SimTime>,
    pub(super) requests: u64,
    /// The last order to serve: when it completes, an application that waited for the daemon goes
    /// on.
    pub(super) serving: Option<OpId>,
    /// The stream to the peer's data path.
    pub(super) stream: Option<StreamId>,
    /// Number of the attempt to connect that is under way.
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
            strayed: false,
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

    /// Whether an input is handled at once instead of waiting in the inbox.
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
        // The router and the client are no nodes.
        number => NodeId(number as u16 - 3),
    }
}
