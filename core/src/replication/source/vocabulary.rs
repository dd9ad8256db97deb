//! The inputs, outputs and configuration of a replication source. The inputs come from the data
//! path, which performs the I/O, and from the module's state machine.

use std::time::Duration;

use crate::{
    config::module::{BarrierAcknowledgement, RfsConfig, WriteMode},
    effect::{Outcome, VolumeEvent},
    generation::Generation,
    ids::{ModuleId, OpId, Seq},
    replication::{
        StoreFailure,
        intent::{BatchId, DirtyRegionId, DirtyRegionSet},
        stream::{StreamHello, ToTarget},
    },
};

/// The maximum number of the application's requests that may be open at the same time.
pub const TICKETS_MAX: u32 = 16_384;

/// Identifies an open request. The data path chooses a number below [`TICKETS_MAX`], and may reuse
/// the number after [`SourceAction::Complete`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestTicket(pub u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SourceRequestKind {
    /// Changes data, names or attributes.
    Change,
    /// Changes nothing, and completes when every earlier completed change is safe (`fsync`,
    /// `syncfs`).
    Barrier,
    /// A change that will probably be followed immediately by a barrier. The target may therefore
    /// sync early.
    ChangeBeforeBarrier,
    /// A change that is also a barrier, such as a write to a file opened with `O_SYNC`, or a rename
    /// that must be durable.
    ChangeAndBarrier,
}

/// One request of the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceRequest {
    pub kind: SourceRequestKind,
    /// The number of payload bytes that the request adds to the stream. It is 0 for a barrier.
    pub bytes: u32,
    /// The regions that the request changes. The set is empty for a barrier.
    pub dirty_regions: DirtyRegionSet,
    /// Whether the request changes only file content or times. If so, it may overtake requests that
    /// are waiting for space in the window of unacknowledged data. Those requests must have
    /// `commutes` set too.
    pub commutes: bool,
}

/// The result of applying a change to the local copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ApplyOutcome {
    /// The copy was changed exactly as described in the change's record, which is sent to the
    /// target. After a short write, the record must describe only the bytes that were written.
    Changed,
    /// The disk ran out of space part-way through, but the record describes the result exactly.
    Incomplete,
    /// The change was refused and modified nothing (`EEXIST`, `ENOENT`, or `ENOSPC` before the
    /// first byte).
    Refused,
    /// The change failed, and may have had effects that its record does not describe (`ENOSPC`
    /// part-way through).
    Unsure,
    /// The disk failed (`EIO`). The source stops, and the target can still take over.
    DiskFailed,
}

/// The result that the application receives for a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RequestDisposition {
    /// Return the result of the local operation, whether success or error. For a barrier, return
    /// success.
    AsApplied,
    /// Return `EROFS` or `EIO`, because the node has been fenced or the data path is closed.
    Fenced,
    /// Return `EIO`, because the local disk or the write-intent log failed.
    LocalFailure,
}

/// The commands from the module's state machine. See [`crate::effect::VolumeRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceCommand {
    /// Accept changes under this generation. This command also lifts a fence.
    Serve {
        generation: Generation,
        /// Whether all barriers must wait for the command `Standalone`.
        held: bool,
    },
    /// Allow the target to connect.
    Admit {
        /// Whether to resynchronise everything instead of only the dirty regions.
        full: bool,
    },
    /// Stop making barriers wait for the target.
    Standalone(Generation),
    /// Report the application's next request, and begin no resync until `Standalone`.
    Dismiss,
    /// Unless barriers wait for the target, end the resync and begin none until `Admit`.
    Suspend,
    /// Make all further requests fail.
    Fence,
    /// Close the source.
    Close {
        /// Whether to wait until the target has all data.
        clean: bool,
    },
}

/// The inputs of a source.
#[derive(Debug, Clone, PartialEq)]
pub enum SourceInput {
    /// The application made a request.
    Submit {
        /// A ticket that is not in use.
        ticket: RequestTicket,
        change: SourceRequest,
    },
    /// [`SourceAction::Apply`] finished. The order of these inputs defines the order of the stream.
    Applied {
        /// The ticket of the change.
        ticket: RequestTicket,
        applied: ApplyOutcome,
    },
    /// [`SourceAction::Flush`] finished.
    Flushed {
        ticket: RequestTicket,
        /// Whether the flush succeeded. If so, all changes applied before the flush was requested
        /// are on the disk.
        ok: bool,
    },
    /// [`SourceAction::PersistDirtyRegions`] finished.
    DirtyRegionsPersisted {
        batch: BatchId,
        /// `Ok` if the dirty regions are durable, and otherwise the operating system's error.
        result: Result<(), StoreFailure>,
    },
    /// [`SourceAction::SyncAll`] finished.
    Synced {
        /// Whether the sync succeeded. If so, all changes applied before the sync was requested are
        /// durable.
        ok: bool,
    },
    /// These regions were changed outside replication, for example by an out-of-band writer. A
    /// connected target is disconnected, and is resynchronised when it reconnects.
    Marked {
        dirty_regions: Vec<DirtyRegionId>,
        /// A description of what changed the regions.
        reason: String,
    },
    /// A membership change has given the module this signature.
    Signature(u64),
    /// Refuse targets for now, because the data could change unnoticed after a resync has compared
    /// them. A `reason` of `None` lifts the restriction.
    Barred {
        /// The reason, which is shown on both nodes.
        reason: Option<String>,
    },
    /// The source is about to close while changes are blocked by a lost target (see
    /// [`is_held_up`](super::ReplicationSource::is_held_up)). Those changes come from the kernel's
    /// cache, so no application would notice if they failed. They are therefore applied without the
    /// target.
    Part,
    /// Ship these bytes as a
    /// [`StreamElement::Verify`](crate::replication::stream::StreamElement::Verify) if the target
    /// is in sync.
    Verify(Vec<u8>),
    /// Ship these encoded changes if the target is in sync. They only close files, so they need no
    /// dirty region.
    FilesClosed(Vec<u8>),
    /// A message from the target, or a change of the connection.
    Peer(PeerInput),
    /// A report on the progress of the resync.
    Resync(ResyncInput),
    /// A command from the module's state machine.
    Command {
        /// The id under which [`SourceAction::Finished`] reports the result.
        op: OpId,
        command: SourceCommand,
    },
}

/// Identifies a connection over which the target is in sync. A later connection has a different
/// value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SynchronisedStream {
    pub generation: Generation,
    pub protocol: u16,
    /// The stream position at which the target last became in sync.
    pub since: Seq,
}

/// The inputs that concern the target.
#[derive(Debug, Clone, PartialEq)]
pub enum PeerInput {
    /// A target connected and sent this greeting. Any earlier connection has been closed.
    Connected(StreamHello),
    /// The regions of the target's copy that may differ. The data path translates them from the
    /// stream message `DirtyRegions`.
    DirtyRegions {
        /// The regions, or [`DirtyRegionId::EVERYTHING`] if the whole copy may differ.
        dirty_regions: Vec<DirtyRegionId>,
        /// Whether this is the last list.
        last: bool,
    },
    /// A cumulative acknowledgement.
    Ack {
        /// The position up to which the target has received the stream.
        received: Seq,
        /// The position up to which the stream is durable on the target.
        durable: Seq,
    },
    /// The connection ended, or the target failed or violated the protocol.
    Gone { reason: String },
}

/// The inputs that concern the resync.
#[derive(Debug, Clone, PartialEq)]
pub enum ResyncInput {
    /// A step of comparing or copying `item` is ready to be sent. The source replies with
    /// [`SourceAction::ShipItem`] in the same call.
    Step {
        item: DirtyRegionId,
        /// The number of payload bytes in the step.
        bytes: u32,
    },
    /// [`SourceAction::CopyItem`] finished, and all its steps were shipped. An item that no longer
    /// exists is reported with zero bytes.
    Done {
        item: DirtyRegionId,
        bytes_compared: u64,
        /// The number of bytes that were sent because they differed.
        bytes_copied: u64,
    },
    /// A local item could not be read, so the resync is abandoned.
    Failed {
        /// The operating system's error message.
        error: String,
    },
    /// The next items of the copy, in reply to [`SourceAction::Enumerate`].
    Items {
        /// Up to [`ENUMERATE_MAX`] items, in any order.
        items: Vec<DirtyRegionId>,
        /// Whether these are the last items.
        last: bool,
    },
}

/// The maximum number of items in one reply to [`SourceAction::Enumerate`].
pub const ENUMERATE_MAX: usize = 1_024;

/// The actions that a source asks the data path to carry out.
#[derive(Debug, Clone, PartialEq)]
pub enum SourceAction {
    /// Durably add these regions to the write-intent log. Actions on that log take effect in order.
    PersistDirtyRegions {
        /// The id under which [`SourceInput::DirtyRegionsPersisted`] reports the result.
        batch: BatchId,
        dirty_regions: Vec<DirtyRegionId>,
    },
    /// Remove these regions from the write-intent log. The removal may be delayed.
    ClearDirtyRegions { dirty_regions: Vec<DirtyRegionId> },
    /// Send these dirty regions to the target, which may have missed them while the stream was
    /// disconnected.
    TellDirtyRegions { dirty_regions: Vec<DirtyRegionId> },
    /// Apply a change to the local copy.
    Apply {
        /// The ticket under which [`SourceInput::Applied`] reports the result.
        ticket: RequestTicket,
    },
    /// Make the data that this barrier covers durable on the local disk.
    Flush {
        /// The ticket under which [`SourceInput::Flushed`] reports the result.
        ticket: RequestTicket,
    },
    /// Immediately put the change into the stream at the position `seq`. Keep the frame until the
    /// target has received it or until [`SourceAction::Discard`]. If there is no connection, only
    /// keep the frame.
    Ship {
        ticket: RequestTicket,
        seq: Seq,
        /// See [`StreamElement::Change`](crate::replication::stream::StreamElement::Change).
        sync: bool,
    },
    /// Reply to the application.
    Complete {
        /// The request's ticket, which may be reused from now on.
        ticket: RequestTicket,
        verdict: RequestDisposition,
    },
    /// Make everything applied so far durable on the local disk.
    SyncAll,
    /// Send a message on the stream. If the message is an element, keep its frame in the same way
    /// as for [`SourceAction::Ship`].
    Send(ToTarget),
    /// Put the step from [`ResyncInput::Step`] into the stream.
    ShipItem {
        item: DirtyRegionId,
        /// The step's position in the stream.
        seq: Seq,
    },
    /// Retransmit, in order, the kept frames that follow the position `after`.
    Resend {
        /// The last position that the target has received.
        after: Seq,
    },
    /// Drop the kept frames, and cancel every [`SourceAction::CopyItem`] without reporting a
    /// result.
    Discard,
    /// Compare this item with the target's copy, and send the data that differ. The data path must
    /// not use data that it read before this action.
    CopyItem { item: DirtyRegionId },
    /// List more items of the whole copy.
    Enumerate {
        /// Whether to start from the beginning instead of continuing after the last list.
        restart: bool,
    },
    /// Close the connection after the queued messages have been sent.
    Disconnect,
    /// Report an event to the module's state machine.
    Event(VolumeEvent),
    /// A command has finished.
    Finished {
        /// The id from [`SourceInput::Command`].
        op: OpId,
        outcome: Outcome,
    },
}

/// The configuration of a source.
#[derive(Debug, Clone, PartialEq)]
pub struct SourceConfig {
    pub module: ModuleId,
    /// The digest of the module's configuration. A target with a different digest is refused.
    pub signature: u64,
    /// The acknowledgement that a barrier waits for (the attribute `async` of `<rfs>`).
    pub contract: BarrierAcknowledgement,
    /// The point at which a change completes (the attribute `write` of `<rfs>`).
    pub mode: WriteMode,
    /// If the target leaves a request unanswered for this long, the target counts as lost.
    pub lock_timeout: Duration,
    /// If data are waiting and the target receives nothing for this long, the target counts as
    /// lost.
    pub send_timeout: Duration,
    /// The bandwidth limit of a resync. `None` or 0 means no limit.
    pub resync_bytes_per_second_max: Option<u64>,
    /// The size of the largest item, which is used to estimate the remaining work.
    pub item_bytes_max: u64,
    /// The interval between checks for dirty regions that can be cleared. The default is
    /// [`CHECKPOINT_PERIOD`].
    pub checkpoint_period: Duration,
    /// Whether a successful sync proves that all data are on the local disk. The default is true.
    ///
    /// The value is false if a sync has failed since the last boot. After a failed sync, the kernel
    /// treats pages as clean although they never reached the disk. No dirty region is then cleared
    /// until this copy has been rewritten.
    pub syncs_prove: bool,
}

/// The default of [`SourceConfig::checkpoint_period`]. A module that stays idle for two periods has
/// no dirty regions left.
pub const CHECKPOINT_PERIOD: Duration = Duration::from_secs(10);

impl SourceConfig {
    /// Creates the configuration from the module's `<rfs>` element.
    pub fn new(module: ModuleId, signature: u64, rfs: &RfsConfig, item_bytes_max: u64) -> Self {
        Self {
            module,
            signature,
            contract: rfs.contract,
            mode: rfs.write,
            lock_timeout: rfs.lock_timeout,
            send_timeout: rfs.send_timeout,
            resync_bytes_per_second_max: rfs.resync_bytes_per_second_max,
            item_bytes_max,
            checkpoint_period: CHECKPOINT_PERIOD,
            syncs_prove: true,
        }
    }
}
