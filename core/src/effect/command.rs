//! What a module, or its loop guard, can be told to do.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// What can be done with a loop guard.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestartLimitCommand {
    /// Count one detection (`incloop`).
    Increment {
        /// What detected something.
        by: String,
    },
    /// Forget every detection (`resetloop`).
    Reset,
    /// Only show the state (`checkloop`).
    Check,
}

/// Orders to a module. Only mirrors have roles to choose or swap; only farms are drained.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize, JsonSchema)]
pub enum ModuleCommand {
    /// Start; the role follows from the data.
    Start,
    /// Start as primary.
    Prim {
        /// Copy everything to the secondary when it comes.
        full_resync: bool,
        /// Accept a half-copied or outdated copy (`primforce`).
        force: bool,
    },
    /// Start as secondary.
    Second {
        /// Copy everything.
        full_resync: bool,
    },
    /// Stop the application, the address and the replication.
    Stop,
    /// Stop because the daemon ends: what the loop guard has counted stays.
    Shutdown,
    /// Stop even if scripts fail or hang.
    ForceStop,
    /// Stop and start the application in place.
    Restart,
    /// Stop everything, then start again; a primary thereby fails over.
    StopStart,
    /// Exchange roles with the peer.
    Swap,
    /// Farm: take no new clients, and let the connections of the old ones end.
    Drain {
        /// Stop the module when the last connection has ended.
        stop: bool,
    },
    /// Farm: take new clients again.
    Undrain,
}

impl ModuleCommand {
    /// Every order, with every combination of its flags.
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
