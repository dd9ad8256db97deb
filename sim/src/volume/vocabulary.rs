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
    /// Digest of the module's configuration.
    pub signature: u64,
    /// `<rfs>`.
    pub rfs: RfsConfig,
    pub regions: u64,
    pub region_blocks: u64,
    /// How often a source clears marks.
    pub checkpoint_period: Duration,
    /// Whether copies have labels, by which one is told from another.
    pub labels: bool,
}

impl VolumeConfig {
    /// Blocks of the store.
    pub const fn blocks(&self) -> u64 {
        self.regions * self.region_blocks
    }
}

/// Names a call of the application until it is answered.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallId(pub u64);

/// A call of the application.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ApplicationCall {
    /// Writes one block; `sync`: as on a file opened with O_SYNC.
    Write {
        block: u64,
        content: Block,
        /// Returns only when the write is safe.
        sync: bool,
    },
    /// Returns when every write that has returned is safe (fsync).
    Barrier,
    /// Reads one block.
    Read { block: u64 },
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CallAnswer {
    /// A write or barrier succeeded.
    Done,
    /// What was read.
    Content(Block),
    /// EIO or ENOSPC.
    Failed,
    /// EROFS: this node does not serve.
    Refused,
}

#[derive(Debug, Clone, PartialEq)]
pub enum VolumeInput {
    /// An order of the control loop.
    Request {
        /// Comes back in [`VolumeAction::Completed`].
        op: OpId,
        request: VolumeRequest,
    },
    /// The application calls.
    Call {
        /// Comes back in [`VolumeAction::Answer`].
        id: CallId,
        call: ApplicationCall,
    },
    /// The stream of [`VolumeAction::Connect`] is established, or the peer's volume has connected.
    Connected,
    /// A frame arrived.
    Frame(VolumeFrame),
    /// The stream ended, or could not be opened. Not told for [`VolumeAction::Disconnect`].
    Disconnected { reason: String },
    /// A disk operation ended.
    Disk {
        /// The number from [`VolumeAction::Disk`].
        id: u64,
        done: DiskDone,
    },
}

#[derive(Debug, Clone, PartialEq)]
pub enum VolumeAction {
    /// Carry out on the node's disk.
    Disk {
        /// Comes back in [`VolumeInput::Disk`].
        id: u64,
        op: DiskOp,
    },
    /// Open a stream to the peer's volume.
    Connect { peer: NodeId },
    /// Send on the stream.
    Send(VolumeFrame),
    /// Close the stream, after what was sent on it.
    Disconnect,
    /// Answer the application.
    Answer { id: CallId, answer: CallAnswer },
    /// An order ended.
    Completed {
        /// The number from [`VolumeInput::Request`].
        op: OpId,
        outcome: Outcome,
    },
    /// Tell the control loop.
    Event(VolumeEvent),
}

/// The role that a volume has now.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum VolumeRole {
    /// Idle, or reading its marks.
    Idle,
    /// The application writes here.
    Source(SourceMode),
    /// This copy follows the peer's.
    Target(TargetState),
}
