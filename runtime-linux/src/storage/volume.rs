//! The data path of one module: the code that replicates the application's directories to the peer.
//!
//! Each module has one thread. This thread owns the FUSE sessions, the stream to the peer's data
//! path, and the `io_uring` for disk I/O. The thread executes
//! [`VolumeRequest`](havre_core::effect::VolumeRequest)s and reports
//! [`VolumeEvent`](havre_core::effect::VolumeEvent)s. The state machines in
//! `havre_core::replication` decide what to mark as dirty, what to send and what to wait for.
//! `havre_replication` decides what happens to files.

pub mod backup;
mod detached;
mod direct;
mod elsewhere;
mod entries;
mod error;
mod frozen;
pub mod fs;
pub(super) mod handles;
pub mod intent_log;
mod kernel_writers;
mod label;
mod mounting;
mod offline_changes;
pub mod opening;
mod out_of_band_writers;
mod probe;
mod quarantined;
mod readonly;
mod restrict;
mod settings;
mod source;
pub(crate) mod system_mounts;
mod target;
#[cfg(any(test, feature = "testkit"))]
pub mod testkit;
#[cfg(test)]
mod tests;
mod thread;
mod trust;
pub mod uncovering;
pub mod unnamed;
pub mod uring;
mod usable;
mod users;
mod verification;
mod watch;
mod ways;
mod written_files;

pub use havre_runtime::volume::stream::ConnectionSecurity;
pub use mounting::{end_mount, let_go};
pub use settings::{DetectionTiming, VolumeSettings};
pub use thread::{VolumeHandle, start};
pub use trust::SyncTrust;
