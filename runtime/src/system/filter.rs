//! What the packet filters of farms counted, read from the operating system when somebody asks for
//! a node's state. No decision depends on it, so `core` does not know it.

use std::{collections::BTreeMap, fmt, sync::Arc};

use havre_core::ids::ModuleId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The packet filter of one network card.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FilterStatus {
    pub interface: String,
    /// `native` (in the driver), `generic` (in the kernel), `inherited` (as an earlier daemon
    /// attached it); `None`: not attached.
    pub mode: Option<String>,
    pub groups: Vec<GroupPackets>,
}

/// Packets to virtual addresses since the filter was attached, by verdict.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct GroupPackets {
    /// The load-balancing group; `None`: packets that no rule gives to a group, of all modules on
    /// this card.
    pub group: Option<String>,
    /// Packets by verdict: `accepted`, `foreign`, `denied` and so on, all of them, also those
    /// that are 0.
    pub packets: BTreeMap<String, u64>,
}

type FilterRead = dyn Fn(ModuleId) -> anyhow::Result<Vec<FilterStatus>> + Send + Sync;

/// Reads what the filters of a module counted.
#[derive(Clone)]
pub struct FilterReader(Arc<FilterRead>);

impl FilterReader {
    /// `read` may block for some milliseconds, while a filter is being changed.
    pub fn new(
        read: impl Fn(ModuleId) -> anyhow::Result<Vec<FilterStatus>> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(read))
    }

    /// For systems without packet filters.
    pub fn none() -> Self {
        Self::new(|_| Ok(Vec::new()))
    }

    /// The filters of a module, one per network card; empty if it has none.
    ///
    /// # Errors
    /// The kernel does not give the numbers; the text says why.
    pub fn read(&self, module: ModuleId) -> anyhow::Result<Vec<FilterStatus>> {
        (self.0)(module)
    }
}

impl fmt::Debug for FilterReader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("FilterReader")
    }
}
