//! The events in the direct engine's queue, and the inputs that they deliver to hosts.

use havre_core::{
    effect::{AddressRequest, ModuleCommand, Outcome, ScriptCall, ScriptEnd, VolumeEvent},
    filter::FilterRequest,
    ids::{CheckerId, OpId},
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

/// An input that a machine has to process. Inputs are queued while the machine is paused.
#[derive(Debug, Clone)]
pub(super) enum MachineInput {
    /// A datagram has arrived.
    Datagram {
        net: u8,
        from: HostId,
        message: Box<Message>,
    },
    /// The node's timer has expired.
    Wake,
    /// The data path's timer has expired.
    WakeVolume,
    /// A disk operation has completed.
    Disk(DiskTicket),
    /// A script exits.
    ScriptEnds {
        op: OpId,
    },
    /// A script has reached its time limit.
    ScriptLimit {
        op: OpId,
    },
    /// The processes that scripts left behind are killed.
    Killed {
        op: OpId,
    },
    /// A request to change the virtual IP addresses takes effect.
    Address {
        op: OpId,
        request: AddressRequest,
        tries: u32,
    },
    /// A request to change the packet filter takes effect.
    Filter {
        op: OpId,
        request: FilterRequest,
    },
    /// A ping has received a reply or has timed out.
    Pinged {
        op: OpId,
        reached: bool,
    },
    /// A checker's probe has completed.
    Probed {
        op: OpId,
    },
    /// The system reports that something has changed which a checker is watching.
    Watched {
        checker: CheckerId,
    },
    /// An external failure detector sends a command.
    CommandBy(ModuleCommand),
    /// A chunk of a stream has arrived.
    Chunk {
        stream: StreamId,
        frame: Box<VolumeFrame>,
    },
    /// The peer's data path connected.
    Incoming {
        stream: StreamId,
    },
    /// A connection that the data path asked for is established.
    Connected {
        stream: StreamId,
        attempt: u64,
    },
    /// A connection that the data path asked for failed.
    NotConnected {
        attempt: u64,
    },
    /// The data path replies to a call of the application.
    Answered {
        id: CallId,
        answer: CallAnswer,
    },
    /// The data path has completed a request.
    VolumeCompleted {
        op: OpId,
        outcome: Outcome,
    },
    /// The data path reports an event.
    VolumeEvent(VolumeEvent),
    /// A stream was closed or has broken.
    Closed {
        stream: StreamId,
    },
    /// An administrator sends a command.
    Command(ModuleCommand),
    FurtherCommand(crate::plan::FurtherModule, ModuleCommand),
    /// The module is removed from the node and installed again.
    Reinstall,
    /// An input for the driver of membership changes.
    Layout(super::members::LayoutInput),
    /// Network input for a daemon that runs in the turmoil engine.
    Hosted(Inbound),
}

#[derive(Debug, Clone)]
pub(super) enum SimulatedEvent {
    /// An input for a machine. If the daemon restarts before the input is due, the input is
    /// dropped.
    Host {
        host: HostId,
        run: u32,
        work: MachineInput,
    },
    /// A machine processes its next queued input. Inputs queue up on a machine that is slowed or
    /// was paused.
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
    /// The next chunk in one direction of a stream is due for delivery.
    Stream {
        id: StreamId,
        side: usize,
    },
    /// One end of a stream detects that the connection is lost.
    StreamGone {
        id: StreamId,
        host: HostId,
    },
    /// The client begins a transaction, or waits.
    Client,
    /// A step of the plan fires.
    Step(usize),
    /// The duration of a step has elapsed, so its fault ends.
    Undo(usize, HostId),
    /// The conditions of a step are evaluated again.
    Check(usize),
    /// The power fails during a disk operation, as a step requested.
    PowerFails {
        host: HostId,
        run: u32,
        step: usize,
    },
    PowerReturns(HostId),
    /// The service manager starts the daemon again.
    DaemonStarts(HostId),
    /// A paused machine resumes.
    Resume {
        host: HostId,
        pause: u32,
    },
    /// The kernel removes a virtual IP address because the daemon has stopped renewing it.
    AddressExpires {
        host: HostId,
        boot: u32,
    },
    /// The deadline of a watchdog process has expired.
    Watchdog {
        host: HostId,
        until: Instant,
    },
    /// An administrator starts a module that is stopped.
    StartIfStopped(HostId),
    /// An administrator chooses between two diverged copies.
    ChooseIfDiverged,
    /// The periodic work in a cluster whose members can change.
    MembersTurn,
    /// Clients of a farm connect.
    FarmClients,
    /// Clients of a farm send packets on their open connections.
    FarmPackets,
    /// A farm node receives the periodic report about its connections.
    FarmLooks(HostId),
    /// The run is over.
    End,
}

#[derive(Debug, Clone)]
pub(super) struct RunningScript {
    pub(super) op: OpId,
    pub(super) call: ScriptCall,
    pub(super) failure: Option<ScriptEnd>,
}
