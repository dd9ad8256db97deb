//! The requests to a module's data path, and the events that the data path reports.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::PrecopyRequest;
use crate::{
    generation::Generation,
    ids::{NodeId, Seq},
    status::{QuarantinedFiles, ResyncProgress, StorageTarget},
};

/// The requests to a module's data path, which is the component that replicates the files.
///
/// A data path is idle, a *source* (the application writes on this node) or a *target* (it
/// replicates a source). The two data paths resynchronise and ship changes directly, without
/// involving the node's state machine. A *barrier* is a request such as `fsync`, with which the
/// application waits until its writes are safe.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeRequest {
    /// Check the directories and load the dirty regions. The result is `Outcome::Foreign` if the
    /// directories no longer hold the copy that was last on this node.
    Prepare,
    /// Become the source: apply all received changes, make them durable, and then give the
    /// application access.
    ///
    /// Until `Admit`, nothing is sent to the peer. Before each change is made, its region is
    /// durably marked as dirty.
    Serve {
        /// The generation under which changes are made.
        generation: Generation,
        /// Whether the peer may still take over. If so, nothing is acknowledged to the application
        /// until the data path receives `Standalone` or the peer is in sync.
        /// [`VolumeEvent::BarrierHeld`] reports when the application starts to wait.
        held: bool,
    },
    /// On a source: let the peer's data path connect, resynchronise the peer, and then ship changes
    /// to it. The data path reports `CaughtUp` when barriers start to wait for the peer.
    Admit {
        peer: NodeId,
        /// Whether to resynchronise everything instead of only the dirty regions.
        full: bool,
    },
    /// On a source: continue without the peer. Barriers no longer wait for the peer, and changes
    /// are tracked as dirty regions. This request is sent only after every required record of the
    /// new generation is durable.
    #[serde(rename = "Solo")]
    Standalone { generation: Generation },
    /// Become the target: block local writers from the directories, connect to the source and
    /// resynchronise.
    Follow {
        source: NodeId,
        /// The source's generation.
        generation: Generation,
        /// If set, local files that differ from the source's files are quarantined, and the
        /// quarantine is named after this value. After a split brain, the value is the generation
        /// that this node abandons. It equals `generation` if the local copy has no history of its
        /// own to give up.
        #[serde(rename = "keep_aside")]
        quarantine_as: Option<Generation>,
        /// Whether to compare everything, because the dirty regions do not cover all differences.
        full: bool,
        overwrites: OverwriteRight,
    },
    /// From now on, do not report any of the application's writes or other changes as successful.
    Fence,
    /// Become idle: make everything durable and unmount.
    Close {
        /// Whether a source first waits until the peer has all data. The data path's own timeouts
        /// limit the wait.
        clean: bool,
    },
    /// On a target: stop receiving, apply the received changes and make them durable. The next
    /// request is `Serve` or `Close`.
    Settle,
    /// Test the storage immediately, in parallel with all other requests. The result is
    /// `Outcome::Failed` if the disk is broken, and no result arrives while the disk hangs. A
    /// disk that is merely full does not fail the test.
    Probe(StorageProbe),
    /// On a target that has reported [`VolumeEvent::Receiving`]: acknowledge changes on receipt
    /// again.
    AcknowledgeReceipt,
    /// On a source that has lost its target: report [`VolumeEvent::BarrierHeld`] as soon as the
    /// application writes or syncs, or at once if the target may lack a change. Until
    /// `Standalone`, also begin no resync. It would make the peer current again after the peer has
    /// consented to being left out.
    Dismiss,
    /// Adopt the addresses and the signature of the latest membership change. A target reconnects
    /// and resumes its stream, so the source must get this request first. It runs immediately.
    Relink,
    /// A step of the copy that precedes a move. It runs immediately, like `Fence`.
    Precopy(PrecopyRequest),
    /// On a source whose barriers do not wait for the target: end the resync, and begin none until
    /// `Admit`.
    Suspend,
}

/// When a resync may change a target's copy. A copy that may take over must not be changed that
/// way, because an unfinished resync leaves a mixture of old and new data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OverwriteRight {
    /// The copy never takes over, as during a pre-copy.
    Always,
    UntilCaughtUp,
    /// The target gets in sync only if nothing has to be compared.
    Never,
}

/// One test of the storage. A disk is tested with a small write and a sync. The data path is tested
/// with a request, to which a source replies with `Outcome::Source`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageProbe {
    pub target: StorageTarget,
    /// The result of another module's probe of the same disk may be reused if it is no older than
    /// this.
    pub max_age: Duration,
}

/// The state of the replication stream, which a source reports when it is probed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct SourceActivity {
    /// The latest position in the stream. It advances whenever the data change.
    pub position: Seq,
    /// How long the application's requests have been waiting without any message from the target.
    pub waited: Duration,
    /// Whether the requests are waiting for the target to receive data, rather than for the
    /// target's disk.
    pub unreceived: bool,
    /// Whether the target is connected and receives every change.
    pub is_streaming: bool,
    /// How long changes have kept failing, without a successful write between them.
    pub failing: Duration,
}

/// An event that a data path reports on its own initiative.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeEvent {
    /// The resync has made progress.
    Progress(ResyncProgress),
    /// The resync has finished. On a source: all data are durable on the peer, and barriers wait
    /// for the peer from now on. On a target: the copy is durable, and matches a state that the
    /// source had after the `Follow` request.
    CaughtUp {
        /// The source's generation.
        generation: Generation,
        /// The number of bytes that were sent because they differed.
        bytes_copied: u64,
    },
    /// The peer's data path is gone, refuses the connection, or is too slow. If the peer was in
    /// sync, the source completes no barrier until it receives `Standalone` or the peer is in sync
    /// again.
    PeerLost { reason: String },
    /// A barrier of the application is blocked, because the generation is not recorded yet (see
    /// `held` in [`VolumeRequest::Serve`]). Only the first blocked request is reported. The event
    /// also answers [`VolumeRequest::Dismiss`].
    BarrierHeld,
    /// The local disk or mount failed. The local copy is unreliable until it has been
    /// resynchronised.
    Failed { error: String },
    /// All quarantine folders on this node that have not been acknowledged by an administrator.
    /// This list replaces the previous list.
    #[serde(rename = "KeptAside")]
    QuarantinedFiles(Vec<QuarantinedFiles>),
    /// The two data paths cannot connect or cannot resynchronise, and keep retrying.
    Trouble {
        /// The reason and the remedy.
        reason: String,
    },
    /// A problem may occur later. The text describes the problem and the remedy.
    Warning(String),
    /// The current result of the verification of the copies. It replaces the previous result.
    Verification {
        differences: u32,
        /// A line for the log.
        note: Option<String>,
    },
    /// The stream has been idle for a while, and everything that the target has acknowledged is
    /// durable. That stays true until the target gets [`VolumeRequest::AcknowledgeReceipt`].
    Flushed,
    /// A change has arrived after [`Flushed`](Self::Flushed).
    Receiving,
    /// A target that was to be resynchronised is closing, and its source has never accepted it.
    Untouched,
}
