//! The driver of the data path, which is shared by directories, block volumes and the simulator. It
//! connects the state machines of `havre_core::replication` to a *store*, which holds the data, and
//! to a *link*, which carries bytes between the two nodes.
//!
//! ```text
//!   control loop - DataPathDriver -+- SourceDriver - store, SourceLink
//!                                  '- TargetDriver - store, TargetLink
//! ```

mod meter;
mod precopy;
mod roles;
mod source;
mod target;

use havre_core::{
    effect::{Outcome, VolumeEvent},
    ids::OpId,
};
pub use meter::{SourceMeter, TrafficCounters, TrafficTotals};
pub use precopy::{PassLink, PrecopyPass, PrecopySender};
pub use roles::{DataPathDriver, DataPathRole, DataPathRoles};
pub use source::{SourceDriver, SourceDriverState, SourceLink};
pub use target::{TargetDriver, TargetDriverState, TargetLink};

/// The events and command results that a role has not yet passed to the control loop.
#[derive(Debug, Clone, Default)]
pub struct RoleReports {
    pub events: Vec<VolumeEvent>,
    pub finished: Vec<(OpId, Outcome)>,
}
