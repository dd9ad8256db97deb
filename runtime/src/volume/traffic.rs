//! The replication counters of this daemon's modules, which the console samples for its graphs.
//!
//! The counters belong to the process, so they keep growing when a module changes its role, and
//! reading them never waits for a data path.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

use havre_core::ids::ModuleId;
pub use havre_replication::driver::{TrafficCounters, TrafficTotals};

/// Returns the counters of a module.
pub fn of(module: ModuleId) -> Arc<TrafficCounters> {
    static ALL: Mutex<BTreeMap<ModuleId, Arc<TrafficCounters>>> = Mutex::new(BTreeMap::new());
    Arc::clone(ALL.lock().unwrap_or_else(PoisonError::into_inner).entry(module).or_default())
}
