//! The vocabulary of a source: what the data path and the control loop tell it, what it orders.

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

/// Changes of the application that may be open at once.
pub const TICKETS_MAX: u32 = 16_384;

/// Names an open change: a small number, chosen by the data path, free again after
/// [`SourceAction::Complete`]. Below [`TICKETS_MAX`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestTicket(pub u32);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum SourceRequestKind {
    /// Changes data, names or attributes.
    Change,
    /// Changes nothing; completes when every earlier completed change is safe (fsync, syncfs).
    Barrier,
    /// As `SourceRequest`, and a barrier is expected to follow at once: the target may sync early.
    ChangeBeforeBarrier,
    /// Both in one: a write on a file opened with O_SYNC, a rename that must be durable.
    ChangeAndBarrier,
}

/// One request of the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SourceRequest {
    pub kind: SourceRequestKind,
    /// Payload bytes it will put into the stream; 0 for a barrier.
    pub bytes: u32,
    /// What it changes; empty for a barrier.
    pub dirty_regions: DirtyRegionSet,
    /// It changes only bytes or times, so it may overtake others of its kind that wait for room.
    pub commutes: bool,
}

/// How the local application of a change ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum ApplyOutcome {
    /// It changed the copy as recorded (a short write: record what was written).
    Changed,
    /// It was refused and changed nothing (EEXIST, ENOENT, ENOSPC before the first byte).
    Refused,
    /// It failed and may have changed something that the record does not say (ENOSPC halfway).
    Unsure,
    /// The disk failed it (EIO). The source ends, and its target stays fit to take over.
    DiskFailed,
}

/// What the application is told.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum RequestDisposition {
    /// The result of the local application, good or bad; a barrier succeeded.
    AsApplied,
    /// EROFS or EIO: the right to complete changes was taken away, or the data path is closed.
    Fenced,
    /// EIO: the local disk or mark log failed.
    LocalFailure,
}

/// Orders of the control loop, see [`crate::effect::VolumeRequest`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceCommand {
    /// Changes are made under this generation; takes a fence away.
    Serve {
        generation: Generation,
        /// Nothing is acknowledged before `Standalone`.
        held: bool,
    },
    /// The target may connect; `full`: copy everything.
    Admit {
        /// Copy everything, whatever is marked.
        full: bool,
    },
    /// Barriers no longer wait for the target.
    Standalone(Generation),
    /// Nothing completes as successful any more.
    Fence,
    /// End: `clean` waits for the target to hold everything.
    Close {
        /// Whether to wait for the target.
        clean: bool,
    },
}

/// Facts that a source takes.
#[derive(Debug, Clone, PartialEq)]
pub enum SourceInput {
    /// The application asks for something.
    Submit {
        /// Must not be open.
        ticket: RequestTicket,
        change: SourceRequest,
    },
    /// [`SourceAction::Apply`] ended. The order of these facts is the order of the log.
    Applied {
        /// The change.
        ticket: RequestTicket,
        applied: ApplyOutcome,
    },
    /// [`SourceAction::Flush`] ended.
    Flushed {
        ticket: RequestTicket,
        /// Whether the disk holds everything that was applied before it was ordered.
        ok: bool,
    },
    /// [`SourceAction::PersistDirtyRegions`] ended.
    DirtyRegionsPersisted {
        batch: BatchId,
        /// `Ok`: the marks are durable. Otherwise what the operating system said.
        result: Result<(), StoreFailure>,
    },
    /// [`SourceAction::SyncAll`] ended.
    Synced {
        /// Whether everything that was applied before it was ordered is durable.
        ok: bool,
    },
    /// Something else than the application's requests changed these parts. A target that is
    /// connected is given up, and compared anew when it comes back.
    Marked {
        dirty_regions: Vec<DirtyRegionId>,
        /// What changed them, in words.
        reason: String,
    },
    /// No target is admitted for now, because what was compared would change again unseen. `None`
    /// ends that.
    Barred {
        /// Why, in words for both nodes.
        reason: Option<String>,
    },
    /// The source is about to end while changes are [held
    /// up](super::ReplicationSource::is_held_up). They come from the kernel's cache: no application
    /// can be told that they failed, so they are applied without the target.
    Part,
    /// Ships this as a [`StreamElement::Verify`](crate::replication::stream::StreamElement::Verify)
    /// if the target is in sync.
    Verify(Vec<u8>),
    /// The target or the connection says something.
    Peer(PeerInput),
    /// A resynchronisation order was carried out.
    Resync(ResyncInput),
    /// An order of the control loop.
    Command {
        /// Comes back in [`SourceAction::Finished`].
        op: OpId,
        command: SourceCommand,
    },
}

/// A connection over which the target is in sync. A later connection has another value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SynchronisedStream {
    pub generation: Generation,
    pub protocol: u16,
    /// The position at which the target was last caught up.
    pub since: Seq,
}

/// Facts about the target.
#[derive(Debug, Clone, PartialEq)]
pub enum PeerInput {
    /// A target connected and said this; an earlier connection is gone.
    Connected(StreamHello),
    /// Parts of its copy that may differ, translated from the message of that name.
    DirtyRegions {
        /// The parts; [`DirtyRegionId::EVERYTHING`] if the whole copy may differ.
        dirty_regions: Vec<DirtyRegionId>,
        /// No further ones follow.
        last: bool,
    },
    /// Cumulative acknowledgement.
    Ack {
        /// Everything up to here was received.
        received: Seq,
        /// Everything up to here is durable.
        durable: Seq,
    },
    /// The connection ended, the target failed, or it broke the protocol.
    Gone { reason: String },
}

/// Facts about the resynchronisation.
#[derive(Debug, Clone, PartialEq)]
pub enum ResyncInput {
    /// A step of comparing or copying `item` is ready to be sent. The answer, within the same
    /// call, is [`SourceAction::ShipItem`].
    Step {
        item: DirtyRegionId,
        /// Payload bytes of the step.
        bytes: u32,
    },
    /// [`SourceAction::CopyItem`] ended: all its steps were shipped. An item that no longer
    /// exists is done with zero bytes.
    Done {
        item: DirtyRegionId,
        bytes_compared: u64,
        /// Bytes sent because they differed.
        bytes_copied: u64,
    },
    /// An item could not be read here; the resynchronisation is given up.
    Failed {
        /// What the operating system said.
        error: String,
    },
    /// More items of the whole copy, as asked by [`SourceAction::Enumerate`].
    Items {
        /// The items, in any order, at most [`ENUMERATE_MAX`].
        items: Vec<DirtyRegionId>,
        /// There are no more.
        last: bool,
    },
}

/// Items in one answer to [`SourceAction::Enumerate`].
pub const ENUMERATE_MAX: usize = 1_024;

/// Orders that a source gives.
#[derive(Debug, Clone, PartialEq)]
pub enum SourceAction {
    /// Make these marks durable in the mark log. Orders to the mark log take effect in sequence.
    PersistDirtyRegions {
        /// Comes back in [`SourceInput::DirtyRegionsPersisted`].
        batch: BatchId,
        dirty_regions: Vec<DirtyRegionId>,
    },
    /// Take these marks out of the mark log, at leisure.
    ClearDirtyRegions { dirty_regions: Vec<DirtyRegionId> },
    /// Tell the target of these marks, which it may have missed while the stream was cut.
    TellDirtyRegions { dirty_regions: Vec<DirtyRegionId> },
    /// Apply a change to the local copy.
    Apply {
        /// Comes back in [`SourceInput::Applied`].
        ticket: RequestTicket,
    },
    /// Make what this barrier covers durable on the local disk.
    Flush {
        /// Comes back in [`SourceInput::Flushed`].
        ticket: RequestTicket,
    },
    /// Put the change into the stream under this number, now, and keep the frame until the
    /// target has received it or until [`SourceAction::Discard`]. Without a connection: keep it.
    Ship {
        ticket: RequestTicket,
        seq: Seq,
        /// See [`StreamElement::Change`](crate::replication::stream::StreamElement::Change).
        sync: bool,
    },
    /// Answer the application.
    Complete {
        /// May be given to another change from now on.
        ticket: RequestTicket,
        verdict: RequestDisposition,
    },
    /// Make everything applied so far durable on the local disk.
    SyncAll,
    /// Send a message on the stream. An element is kept as in [`SourceAction::Ship`].
    Send(ToTarget),
    /// Put the step of [`ResyncInput::Step`] into the stream under this number.
    ShipItem {
        item: DirtyRegionId,
        /// The step's place in the stream.
        seq: Seq,
    },
    /// Send the kept frames after this number again, in order.
    Resend {
        /// The last one that the target has.
        after: Seq,
    },
    /// Drop the kept frames, and stop every [`SourceAction::CopyItem`] without a report.
    Discard,
    /// Compare this item with the target's and copy what differs. What is read must be read
    /// after this order.
    CopyItem { item: DirtyRegionId },
    /// List items of the whole copy, from the beginning or from where the last list ended.
    Enumerate {
        /// `false`: go on where the last list ended.
        restart: bool,
    },
    /// Close the connection (after what was sent on it).
    Disconnect,
    /// Tell the control loop.
    Event(VolumeEvent),
    /// An order ended.
    Finished {
        /// The name that [`SourceInput::Command`] gave it.
        op: OpId,
        outcome: Outcome,
    },
}

/// What a source needs to know beforehand.
#[derive(Debug, Clone, PartialEq)]
pub struct SourceConfig {
    pub module: ModuleId,
    /// Digest of the module's configuration; a target with another one is refused.
    pub signature: u64,
    /// What a barrier waits for; `async=` of `<rfs>`.
    pub contract: BarrierAcknowledgement,
    /// When a change completes; `write=` of `<rfs>`.
    pub mode: WriteMode,
    /// Longest silence on a request before the source goes on alone.
    pub lock_timeout: Duration,
    /// Longest time in which the target takes nothing off the stream.
    pub send_timeout: Duration,
    /// Cap of what a resynchronisation sends; `None` or 0: no cap.
    pub resync_bytes_per_second_max: Option<u64>,
    /// Largest item, for estimates of what remains.
    pub item_bytes_max: u64,
    /// How often marks are looked at for clearing. Default [`CHECKPOINT_PERIOD`].
    pub checkpoint_period: Duration,
    /// Whether a successful sync proves that the local disk holds everything. False after a sync
    /// failed since the machine started: the system then counts as clean what the disk never got,
    /// and no mark is cleared until this copy has been rewritten. Default true.
    pub syncs_prove: bool,
}

/// Default of [`SourceConfig::checkpoint_period`]: twice this after the last change, an idle
/// module has no marks.
pub const CHECKPOINT_PERIOD: Duration = Duration::from_secs(10);

impl SourceConfig {
    /// The configuration that `<rfs>` says.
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
