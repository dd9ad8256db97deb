//! What the engine's queue holds.

use havre_core::{
    effect::{AddressRequest, ModuleCommand, Outcome, ScriptCall, VolumeEvent},
    filter::FilterRequest,
    ids::{CheckerId, NodeId, OpId},
    time::Instant,
    wire::message::Message,
};

use crate::{
    direct::hosted::Inbound,
    disk::DiskTicket,
    net::{HostId, stream::StreamId},
    time::SimTime,
    volume::{CallAnswer, CallId, VolumeFrame},
};

/// Something that a machine has to deal with; waits while the machine is paused.
#[derive(Debug, Clone)]
pub(super) enum MachineInput {
    /// A datagram came in.
    Datagram { net: u8, from: NodeId, message: Box<Message> },
    /// The deadline of the node has come.
    Wake,
    /// The deadline of the data path has come.
    WakeVolume,
    /// A disk operation is ready.
    Disk(DiskTicket),
    /// A script ends by itself.
    ScriptEnds { op: OpId },
    /// A script has run for as long as it may.
    ScriptLimit { op: OpId },
    /// The processes that scripts left behind are killed.
    Killed { op: OpId },
    /// An order about addresses takes effect.
    Address { op: OpId, request: AddressRequest, tries: u32 },
    /// An order about the packet filter takes effect.
    Filter { op: OpId, request: FilterRequest },
    /// A ping was answered, or not.
    Pinged { op: OpId, reached: bool },
    /// A question of a checker is answered.
    Probed { op: OpId },
    /// The system reports a change that a checker watches.
    Watched { checker: CheckerId },
    /// A detector outside gives an order.
    CommandBy(ModuleCommand),
    /// A chunk of a stream came in.
    Chunk { stream: StreamId, frame: Box<VolumeFrame> },
    /// The peer's data path connected.
    Incoming { stream: StreamId },
    /// A connection that the data path asked for is established.
    Connected { stream: StreamId, attempt: u64 },
    /// A connection that the data path asked for failed.
    NotConnected { attempt: u64 },
    /// The data path answers the application.
    Answered { id: CallId, answer: CallAnswer },
    /// The data path has carried out an order.
    VolumeCompleted { op: OpId, outcome: Outcome },
    /// The data path has news.
    VolumeEvent(VolumeEvent),
    /// A stream is gone.
    Closed { stream: StreamId },
    /// An administrator gives an order.
    Command(ModuleCommand),
    /// The module leaves the node and joins it again.
    Reinstall,
    /// Something for a daemon that runs in the turmoil engine.
    Hosted(Inbound),
}

#[derive(Debug, Clone)]
pub(super) enum SimulatedEvent {
    /// Work for a machine; dropped if its daemon has restarted since.
    Host {
        host: HostId,
        run: u32,
        work: MachineInput,
    },
    /// A machine that was paused or is slow takes the next input that waits.
    Turn {
        host: HostId,
        run: u32,
    },
    /// A datagram arrives.
    Datagram {
        net: u8,
        from: HostId,
        to: HostId,
        message: Box<Message>,
    },
    /// A data path tries to open a stream.
    Opening {
        from: HostId,
        run: u32,
        attempt: u64,
        to: HostId,
        since: SimTime,
    },
    /// The first chunk in one direction of a stream is due.
    Stream {
        id: StreamId,
        side: usize,
    },
    /// One end of a stream learns that it is gone.
    StreamGone {
        id: StreamId,
        host: HostId,
    },
    /// The client begins a transaction, or waits.
    Client,
    /// A step of the plan fires.
    Step(usize),
    /// The span of a step is over.
    Undo(usize, HostId),
    /// The condition of a step is looked at again.
    Check(usize),
    /// The power fails inside a disk operation, as a step ordered.
    PowerFails {
        host: HostId,
        run: u32,
        step: usize,
    },
    PowerReturns(HostId),
    /// The service manager starts the daemon again.
    DaemonStarts(HostId),
    /// A paused machine goes on.
    Resume {
        host: HostId,
        pause: u32,
    },
    /// The kernel removes an address that nobody renews.
    AddressExpires {
        host: HostId,
        boot: u32,
    },
    /// The deadline that a guard process was given has come.
    Watchdog {
        host: HostId,
        until: Instant,
    },
    /// An administrator starts a module that is stopped.
    StartIfStopped(HostId),
    /// An administrator decides between two copies that went on separately.
    ChooseIfDiverged,
    /// Clients of a farm connect.
    FarmClients,
    /// Clients of a farm send.
    FarmPackets,
    /// A node of a farm is told its connections.
    FarmLooks(HostId),
    /// The run is over.
    End,
}

#[derive(Debug, Clone)]
pub(super) struct RunningScript {
    pub(super) op: OpId,
    pub(super) call: ScriptCall,
    pub(super) fails: bool,
}
