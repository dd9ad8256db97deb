//! The packet filters, which decide which clients of a farm this node accepts.
//!
//! - [`binding`] defines what the filters need from an operating system.
//! - [`filters`] gives each network interface its filter, and `keeper` watches over them.
//! - [`plan`] merges the tables of all modules on an interface.
//! - [`user`] is the filter in user mode. `flows` and [`offload`] serve it.
//!
//! This file has the filters' counters, which are read for each status request. They are not part
//! of `core`, because no decision depends on them.

pub mod binding;
pub mod filters;
mod flows;
mod keeper;
pub mod offload;
pub mod plan;
pub mod user;

use std::{collections::BTreeMap, fmt, sync::Arc};

use havre_core::ids::ModuleId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The packet filter on one network interface.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FilterStatus {
    pub interface: String,
    /// How the filter is attached: `native` (in the driver), `generic` (in the kernel),
    /// `inherited` (by an earlier daemon) or `user` (in the daemon). It is absent if the filter is
    /// not attached.
    pub mode: Option<String>,
    pub groups: Vec<GroupPackets>,
}

/// Counts the packets sent to virtual IP addresses since the filter was attached. There is one
/// count for each decision that the filter can make about a packet.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupPackets {
    /// The load-balancing group. If it is absent, the counts cover the packets that no rule assigns
    /// to a group. Those counts are summed over all modules on this network interface.
    pub group: Option<String>,
    /// The number of packets for each decision (`accepted`, `foreign`, `denied` and so on). Counts
    /// of 0 are included.
    pub packets: BTreeMap<String, u64>,
}

type FilterRead = dyn Fn(ModuleId) -> anyhow::Result<Vec<FilterStatus>> + Send + Sync;

/// Reads the counters of a module's packet filters.
#[derive(Clone)]
pub struct FilterReader(Arc<FilterRead>);

impl FilterReader {
    /// Wraps the function `read`, which may block for a few milliseconds while a filter is being
    /// changed.
    pub fn new(
        read: impl Fn(ModuleId) -> anyhow::Result<Vec<FilterStatus>> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(read))
    }

    /// Returns a reader for systems that have no packet filters.
    pub fn none() -> Self {
        Self::new(|_| Ok(Vec::new()))
    }

    /// Returns the status of a module's filters, one for each network interface. The list is empty
    /// if the module has no filters.
    ///
    /// # Errors
    /// The kernel does not return the counters. The message says why.
    pub fn read(&self, module: ModuleId) -> anyhow::Result<Vec<FilterStatus>> {
        (self.0)(module)
    }
}

impl fmt::Debug for FilterReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FilterReader")
    }
}
