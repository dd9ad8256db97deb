//! Replicated storage on Linux.
//!
//! - [`descriptor_store`]: the helper process that keeps FUSE mounts alive while the daemon
//!   restarts.
//! - [`image`]: the sparse image files that back block volumes.
//! - `leases`: tests whether other processes have a file open.
//! - `origin`: tells a file from its copies and snapshots.
//! - [`volume`]: the data path that replicates a module's directories to the other node.

pub mod descriptor_store;
pub(crate) mod huge_pages;
pub mod image;
pub(crate) mod leases;
mod origin;
pub mod volume;
