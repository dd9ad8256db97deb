//! The one driver of directories, block volumes and the simulator. It connects the machines of
//! `havre_core::replication` to a store, which keeps the data, and to a link, which carries bytes.
//!
//! ```text
//!   control loop - DataPathDriver -+- SourceDriver - store, SourceLink
//!                                  '- TargetDriver - store, TargetLink
//! ```

mod roles;
mod source;
mod target;

use havre_core::{
    effect::{Outcome, VolumeEvent},
    ids::OpId,
};
pub use roles::{DataPathDriver, DataPathRole, DataPathRoles};
pub use source::{SourceDriver, SourceDriverState, SourceLink};
pub use target::{TargetDriver, TargetDriverState, TargetLink};

/// What a role has to tell the control loop.
#[derive(Debug, Clone, Default)]
pub struct RoleReports {
    pub events: Vec<VolumeEvent>,
    pub finished: Vec<(OpId, Outcome)>,
}
