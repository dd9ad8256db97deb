//! The commands to a module and to its restart limit.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The commands to a module's restart limit, which counts detected failures and stops the module
/// after too many.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartLimitCommand {
    /// Count one detected failure (`incloop`).
    Increment {
        /// The name of the detector.
        by: String,
    },
    /// Reset the count to zero (`resetloop`).
    Reset,
    /// Only show the state (`checkloop`).
    Check,
}

/// The commands to a module. `Prim`, `Second` and `Swap` apply only to mirrors. `Drain` and
/// `Undrain` apply only to farms.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum ModuleCommand {
    /// Start the module. In a mirror, the state of the two copies determines the role.
    Start,
    /// Start as primary.
    Prim {
        /// Whether to run a full resync when the secondary connects.
        full_resync: bool,
        /// Whether to accept an inconsistent or outdated local copy (`primforce`).
        force: bool,
    },
    /// Start as secondary.
    Second {
        /// Whether to run a full resync.
        full_resync: bool,
    },
    /// Stop the application, remove the virtual IP address and stop replication.
    Stop,
    /// Stop the module because the daemon is exiting. The count of the restart limit is kept.
    Shutdown,
    /// Stop even if scripts fail or hang.
    ForceStop,
    /// Stop the application and start it again on the same node.
    Restart,
    /// Stop everything and then start again. On a primary, this causes a failover.
    StopStart,
    /// Exchange roles with the peer (a switchover).
    Swap,
    /// In a farm, accept no new clients and let the existing connections finish.
    Drain {
        /// Whether to stop the module when the last connection has closed.
        stop: bool,
    },
    /// In a farm, accept new clients again.
    Undrain,
    /// Start as primary on the data that a restore has just written.
    PrimRestored {
        /// Whether to wait unless the restored data have replaced the latest copy. The command then
        /// never discards what the peer has acknowledged in the meantime.
        only_if_latest: bool,
    },
}

impl ModuleCommand {
    /// Returns whether the command asks for the primary role, whatever the state of the copies.
    pub const fn is_prim(self) -> bool {
        matches!(self, Self::Prim { .. } | Self::PrimRestored { .. })
    }

    /// Every command of an administrator, with every combination of its flags.
    pub const ALL: [Self; 16] = [
        Self::Start,
        Self::Prim { full_resync: false, force: false },
        Self::Prim { full_resync: false, force: true },
        Self::Prim { full_resync: true, force: false },
        Self::Prim { full_resync: true, force: true },
        Self::Second { full_resync: false },
        Self::Second { full_resync: true },
        Self::Stop,
        Self::Shutdown,
        Self::ForceStop,
        Self::Restart,
        Self::StopStart,
        Self::Swap,
        Self::Drain { stop: false },
        Self::Drain { stop: true },
        Self::Undrain,
    ];
}
