//! The vocabulary of a target: what the data path and the control loop tell it, what it orders.

use std::time::Duration;

use crate::{
    effect::{Outcome, VolumeEvent},
    generation::Generation,
    ids::{ModuleId, OpId, Seq},
    replication::{
        StoreFailure,
        stream::{ItemKey, StreamElement, ToSource, ToTarget},
    },
};

/// What a target needs to know beforehand.
#[derive(Debug, Clone, PartialEq)]
pub struct TargetConfig {
    pub module: ModuleId,
    /// Digest of the module's configuration.
    pub signature: u64,
    /// The source's generation.
    pub generation: Generation,
    /// Silence of a source that owes an answer before the connection is given up.
    pub answer_timeout: Duration,
}

/// Orders of the control loop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetCommand {
    /// Carry out what was received, make it durable, end: `Serve` or `Close` follows.
    Settle,
    /// The same, and this node becomes source.
    Serve,
    /// The same, and this node becomes idle.
    Close,
}

/// Facts that a target takes.
#[derive(Debug, Clone, PartialEq)]
pub enum TargetInput {
    /// [`TargetAction::Connect`] succeeded.
    Connected,
    /// It failed, or the connection ended.
    Disconnected { reason: String },
    /// A message that is not an element arrived.
    Message(ToTarget),
    /// An element arrived; its content stays with the data path.
    Received {
        /// Its place in the stream.
        seq: Seq,
        kind: ElementKind,
    },
    /// Nothing more can be read at once: a good moment for an acknowledgement.
    BatchEnd,
    /// [`TargetAction::Apply`] ended. Reported in the order of the numbers.
    Applied {
        seq: Seq,
        /// Whether the copy now is as the element says; otherwise the system's message.
        result: Result<(), StoreFailure>,
    },
    /// [`TargetAction::SyncAll`] ended.
    Synced {
        /// Whether everything carried out before the order is durable.
        ok: bool,
    },
    /// Something else than the data path has changed the copy, or marks cannot be saved. The source
    /// is told, and compares the copy anew. Before the first comparison there is nothing to do.
    Spoiled {
        /// Who, and what to do.
        error: String,
    },
    /// An order of the control loop.
    Command {
        /// Comes back in [`TargetAction::Finished`].
        op: OpId,
        command: TargetCommand,
    },
}

/// What the target must know of a [`StreamElement`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElementKind {
    /// To be carried out by the data path.
    Work {
        /// Somebody waits until it is durable.
        sync: bool,
    },
    /// [`StreamElement::SyncPoint`].
    SyncPoint,
    /// [`StreamElement::CaughtUp`].
    CaughtUp {
        /// The source's generation.
        generation: Generation,
        bytes_copied: u64,
    },
}

impl From<&StreamElement> for ElementKind {
    fn from(element: &StreamElement) -> Self {
        match element {
            StreamElement::Change { sync, .. } => Self::Work { sync: *sync },
            StreamElement::Item { .. } | StreamElement::Verify(_) => Self::Work { sync: false },
            StreamElement::SyncPoint => Self::SyncPoint,
            StreamElement::CaughtUp { generation, bytes_copied } => {
                Self::CaughtUp { generation: *generation, bytes_copied: *bytes_copied }
            }
        }
    }
}

/// Orders that a target gives.
#[derive(Debug, Clone, PartialEq)]
pub enum TargetAction {
    /// Connect to the source's data path.
    Connect,
    Disconnect,
    Send(ToSource),
    /// Send all local marks as [`ToSource::DirtyRegions`], the last message with `last: true`.
    SendDirtyRegions,
    /// The source holds these marks durably: take them all out of the local mark log.
    ForgetDirtyRegions,
    /// Make these marks durable in the local mark log, before any later element is carried out.
    Mark(Vec<ItemKey>),
    /// Take these marks out of the local mark log, at leisure.
    Unmark(Vec<ItemKey>),
    /// Carry this element out, after all earlier ones. One without content is reported as
    /// applied in its turn.
    Apply {
        /// Its place in the stream.
        seq: Seq,
    },
    /// Make everything carried out so far durable (what was reported by `Applied`).
    SyncAll,
    /// Tell the control loop.
    Event(VolumeEvent),
    /// An order ended.
    Finished {
        /// The name that [`TargetInput::Command`] gave it.
        op: OpId,
        outcome: Outcome,
    },
}
