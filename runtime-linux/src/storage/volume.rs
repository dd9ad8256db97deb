//! The data path of one module: everything between the application's directory and the peer's.
//!
//! One thread per module owns the FUSE sessions, the stream to the peer's data path and the disk
//! ring. It carries out [`VolumeRequest`](havre_core::effect::VolumeRequest)s and reports
//! [`VolumeEvent`](havre_core::effect::VolumeEvent). What it must mark, ship and wait for is decided
//! by the machines of `havre_core::replication`, and what happens to files by `havre_replication`.

mod detached;
mod elsewhere;
mod error;
pub mod fs;
mod handles;
pub mod intent_log;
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
mod target;
#[cfg(any(test, feature = "testkit"))]
pub mod testkit;
#[cfg(test)]
mod tests;
mod thread;
mod trust;
pub mod unnamed;
pub mod uring;
mod usable;
mod users;
mod verification;
mod watch;
mod ways;

pub use havre_runtime::volume::stream::ConnectionSecurity;
pub use mounting::{end_mount, let_go};
pub use settings::VolumeSettings;
pub use thread::{VolumeHandle, start};
pub use trust::SyncTrust;
