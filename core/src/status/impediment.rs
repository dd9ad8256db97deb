//! The problems that prevent a live node from doing its job in a mirror.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The part of the storage that a probe tests.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum StorageTarget {
    /// The disks of the replicated directories or images.
    DataDisk,
    /// The disk of the state directory.
    StateDisk,
    /// The thread that carries out the I/O requests of the application and of the peer.
    DataPath,
}

impl fmt::Display for StorageTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DataDisk => "the data disk",
            Self::StateDisk => "the disk of the state directory",
            Self::DataPath => "access to the replicated data",
        })
    }
}

/// A problem that a node has detected in its own storage or in replication.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Impediment {
    /// A write or a sync failed. `error` is the operating system's message.
    DiskFailed { target: StorageTarget, error: String },
    /// A probe has not been answered for several seconds.
    DiskStalled {
        target: StorageTarget,
        /// Whether the probe has also been unanswered for longer than `disktimeout`.
        hung: bool,
    },
    /// The file system of this replicated directory or image has no free space or inodes.
    DiskFull { place: String },
    /// The application's synchronous writes (commits) have been waiting for the secondary for
    /// several seconds.
    CommitsHeld,
    /// The secondary is lost. The primary cannot record the loss, because the disk of its state
    /// directory is not working.
    CannotGoOnAlone,
    /// The secondary is lost, and neither the secondary nor the witness has confirmed that the
    /// primary may continue standalone.
    AwaitsWitness,
    /// No heartbeats arrive on the network that carries replication.
    ReplicationNetworkDown { network: String },
    /// A resync has copied nothing for half a minute.
    ResyncStalled,
    /// When this secondary last tried to become primary, it could not open the replicated data.
    TakeoverFailed { error: String },
    /// A verification found `count` differences between the copies.
    CopiesDiffer { count: u32 },
    /// `stop_prim` has not succeeded on this secondary since the application last ran there.
    StopFailed,
}

impl Impediment {
    /// Returns whether this problem prevents the application on a primary from saving data.
    pub const fn stops_application(&self) -> bool {
        matches!(
            self,
            Self::DiskFailed { target: StorageTarget::DataDisk | StorageTarget::DataPath, .. }
                | Self::DiskStalled {
                    target: StorageTarget::DataDisk | StorageTarget::DataPath,
                    hung: true
                }
                | Self::CannotGoOnAlone
                | Self::AwaitsWitness
        )
    }
}

impl fmt::Display for Impediment {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::DiskFailed { target, error } => {
                write!(
                    f,
                    "{target} has failed ({error}): repair the disk, or replace it if the other \
                     node runs the application"
                )
            }
            Self::DiskStalled { target, .. } => write!(
                f,
                "{target} does not respond: check the disk and its controller, and whether a file \
                 system freeze or a virus scanner is blocking access"
            ),
            Self::DiskFull { place } => {
                write!(f, "the data disk is full ({place}): free up space on it, or enlarge it")
            }
            Self::CommitsHeld => f.write_str("commits are waiting for the other node"),
            Self::CannotGoOnAlone => f.write_str(
                "commits are held, because the loss of the secondary cannot be recorded: repair \
                 the disk of the state directory",
            ),
            Self::AwaitsWitness => f.write_str(
                "commits are held, because neither the secondary nor the witness has confirmed \
                 that this node may continue standalone: make the witness reachable again",
            ),
            Self::ReplicationNetworkDown { network } => {
                write!(f, "the replication network {network} is down: check its cables")
            }
            Self::TakeoverFailed { error } => write!(f, "the last takeover has failed ({error})"),
            Self::StopFailed => f.write_str(
                "stop_prim has failed, so the application may still run here: fix the cause, then \
                 run `havre stopstart`",
            ),
            Self::CopiesDiffer { count } => {
                write!(f, "the copies differ in {count} place(s): see `havre verify --status`")
            }
            Self::ResyncStalled => f.write_str(
                "the resync makes no progress: check the replication network (firewall, MTU) and \
                 the disks of both nodes",
            ),
        }
    }
}
