//! The inputs, outputs and configuration of a replication target. The inputs come from the data
//! path, which performs the I/O, and from the module's state machine.

use std::time::Duration;

use crate::{
    config::module::BarrierAcknowledgement,
    effect::{Outcome, VolumeEvent},
    generation::Generation,
    ids::{ModuleId, OpId, Seq},
    replication::{
        StoreFailure,
        stream::{ItemKey, StreamElement, ToSource, ToTarget},
    },
};

/// The configuration of a target.
#[derive(Debug, Clone, PartialEq)]
pub struct TargetConfig {
    pub module: ModuleId,
    /// The digest of the module's configuration.
    pub signature: u64,
    /// The source's generation.
    pub generation: Generation,
    /// If the source does not reply within this time, the connection is abandoned.
    pub answer_timeout: Duration,
    pub contract: BarrierAcknowledgement,
}

/// The commands from the module's state machine.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TargetCommand {
    /// Apply all received changes, make them durable, and stop receiving. The next command is
    /// `Serve` or `Close`.
    Settle,
    /// Like `Settle`, and this node then becomes the source.
    Serve,
    /// Like `Settle`, and the data path then becomes idle.
    Close,
}

/// The inputs of a target.
#[derive(Debug, Clone, PartialEq)]
pub enum TargetInput {
    /// [`TargetAction::Connect`] succeeded.
    Connected,
    /// The attempt to connect failed, or the connection ended.
    Disconnected { reason: String },
    /// A message other than an element arrived.
    Message(ToTarget),
    /// An element arrived. The data path keeps the element's content.
    Received {
        /// The element's position in the stream.
        seq: Seq,
        kind: ElementKind,
    },
    /// No more data can be read without waiting, so this is a good time to send an acknowledgement.
    BatchEnd,
    /// [`TargetAction::Apply`] finished. These inputs must arrive in stream order.
    Applied {
        seq: Seq,
        /// `Ok` if the element was applied, and otherwise the operating system's error.
        result: Result<(), StoreFailure>,
    },
    /// [`TargetAction::SyncAll`] finished.
    Synced {
        /// Whether the sync succeeded. If so, all elements applied before the sync was requested
        /// are durable.
        ok: bool,
    },
    /// The copy was changed outside replication, or dirty regions cannot be saved. The target
    /// informs the source, which then resynchronises the copy. The input is ignored before the
    /// first resync has begun.
    Spoiled {
        /// The cause and the remedy.
        error: String,
    },
    /// The module's record now says that acknowledged changes may not be durable.
    AcknowledgeReceipt,
    /// A membership change has given the module this signature, and perhaps other addresses.
    Relink { signature: u64 },
    /// A command from the module's state machine.
    Command {
        /// The id under which [`TargetAction::Finished`] reports the result.
        op: OpId,
        command: TargetCommand,
    },
}

/// The facts about a [`StreamElement`] that the target needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ElementKind {
    /// An element that the data path must apply.
    Work {
        /// Whether the source waits for the element to become durable.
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

/// The actions that a target asks the data path to carry out.
#[derive(Debug, Clone, PartialEq)]
pub enum TargetAction {
    /// Connect to the source's data path.
    Connect,
    Disconnect,
    Send(ToSource),
    /// Send all local dirty regions in [`ToSource::DirtyRegions`] messages, and set `last` in the
    /// final message.
    SendDirtyRegions,
    /// Clear the local write-intent log, because the source has durably recorded the target's dirty
    /// regions.
    ForgetDirtyRegions,
    /// Durably add these items to the local write-intent log before applying any later element.
    Mark(Vec<ItemKey>),
    /// Remove these items from the local write-intent log. The removal may be delayed.
    Unmark(Vec<ItemKey>),
    /// Apply this element after all earlier elements. An element without content must also be
    /// reported as applied, in order.
    Apply {
        /// The element's position in the stream.
        seq: Seq,
    },
    /// Make the applied elements durable. This covers every element that `Applied` has reported.
    SyncAll,
    /// Report an event to the module's state machine.
    Event(VolumeEvent),
    /// A command has finished.
    Finished {
        /// The id from [`TargetInput::Command`].
        op: OpId,
        outcome: Outcome,
    },
}
