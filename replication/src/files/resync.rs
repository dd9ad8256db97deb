//! Performs a resync of directories: compares items with the peer and copies the differences.
//!
//! The primary's half ([`ResyncSource`]) blocks while it reads files and waits for replies, so a
//! server runs it on a helper thread. The secondary's half ([`ResyncTarget`]) runs on the thread
//! that applies changes, in stream order.
//!
//! `havre_core::replication::source` decides when each item is compared, and ensures that a copy
//! never overwrites newer data. `havre_core::replication::item` describes the items and the steps
//! of a resync.

mod content;
mod link;
pub(crate) mod scan;
mod source;
mod target;

pub use link::{CopyStop, CopyTally, StepLink};
pub use scan::{copy_size, tree_size};
pub use source::ResyncSource;
pub(super) use target::set_attributes;
pub use target::{OVERWRITTEN, ResyncTarget, delete_archives};
