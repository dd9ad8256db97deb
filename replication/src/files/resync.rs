//! Carries out a resync: compares items with the peer and copies what differs.
//!
//! The primary's half ([`ResyncSource`]) blocks while it reads and waits for answers, so a server
//! runs it on a helper thread. The secondary's half ([`ResyncTarget`]) runs where changes are
//! applied, in the order of the stream. What is compared when, and that a copy never overwrites
//! something newer, is decided by `havre_core::replication::source`; steps and items are described
//! in `havre_core::replication::item`.

mod content;
mod link;
pub(crate) mod scan;
mod source;
mod target;

pub use link::{CopyStop, CopyTally, StepLink};
pub use scan::{copy_size, tree_size};
pub use source::ResyncSource;
pub use target::ResyncTarget;
pub(super) use target::set_attributes;
