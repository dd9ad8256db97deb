//! Configuration, inputs and actions of a simulated volume.

use std::time::Duration;

use havre_core::{
    config::module::RfsConfig,
    effect::{Outcome, VolumeEvent, VolumeRequest},
    ids::{ModuleId, NodeId, OpId},
    replication::{source::SourceMode, target::TargetState},
};

use super::VolumeFrame;
use crate::disk::{Block, DiskDone, DiskOp};

#[derive(Debug, Clone, PartialEq)]
pub struct VolumeConfig {
    pub module: ModuleId,
    /// The digest of the module's configuration.
    pub signature: u64,
    /// The replication settings from `<rfs>`.
    pub rfs: RfsConfig,
    pub regions: u64,
    pub region_blocks: u64,
    /// The interval at which a source clears dirty regions.
    pub checkpoint_period: Duration,
    /// Whether each copy has a label, which distinguishes it from other copies.
    pub labels: bool,
}

impl VolumeConfig {
    /// Returns the size of the volume in blocks.
    pub const fn blocks(&self) -> u64 {
        self.regions * self.region_blocks
    }
}

/// Identifies an application call until the call completes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// A call of the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApplicationCall {
    /// Writes one block.
    Write {
        block: u64,
        content: Block,
        /// If set, the call returns only when the write is safe, as with `O_SYNC`.
        sync: bool,
    },
    /// Returns when all completed writes are safe, like `fsync`.
    Barrier,
    /// Reads one block.
    Read { block: u64 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallAnswer {
    /// A write or barrier succeeded.
    Done,
    /// The block that was read.
    Content(Block),
    /// The call failed with EIO or ENOSPC.
    Failed,
    /// The call failed with EROFS, because this node is not serving.
    Refused,
}

#[derive(Debug, Clone, PartialEq)]
pub enum VolumeInput {
    /// A request from the control loop.
    Request {
        /// The ID that [`VolumeAction::Completed`] returns.
        op: OpId,
        request: VolumeRequest,
    },
    /// A call from the application.
    Call {
        /// The ID that [`VolumeAction::Answer`] returns.
        id: CallId,
        call: ApplicationCall,
    },
    /// The stream requested by [`VolumeAction::Connect`] is established, or the peer's volume has
    /// connected.
    Connected,
    /// A frame arrived.
    Frame(VolumeFrame),
    /// The stream was lost or could not be opened. This input is not sent if the volume itself
    /// closed the stream with [`VolumeAction::Disconnect`].
    Disconnected { reason: String },
    /// A disk operation has completed.
    Disk {
        /// The ID from [`VolumeAction::Disk`].
        id: u64,
        done: DiskDone,
    },
}

#[derive(Debug, Clone, PartialEq)]
pub enum VolumeAction {
    /// Perform an operation on the node's disk.
    Disk {
        /// The ID that [`VolumeInput::Disk`] returns.
        id: u64,
        op: DiskOp,
    },
    /// Open a stream to the peer's volume.
    Connect { peer: NodeId },
    /// Send a frame on the stream.
    Send(VolumeFrame),
    /// Close the stream after the frames that were already sent.
    Disconnect,
    /// Reply to a call from the application.
    Answer { id: CallId, answer: CallAnswer },
    /// A request from the control loop has completed.
    Completed {
        /// The ID from [`VolumeInput::Request`].
        op: OpId,
        outcome: Outcome,
    },
    /// Report an event to the control loop.
    Event(VolumeEvent),
}

/// The current replication role of a volume.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum VolumeRole {
    /// The volume has no role, or is still reading its write-intent log.
    Idle,
    /// The application writes to this copy.
    Source(SourceMode),
    /// This copy receives the peer's changes.
    Target(TargetState),
}
