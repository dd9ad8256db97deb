//! The data path of one module: everything between the application's directory and the peer's.
//!
//! One thread per module owns the FUSE sessions, the stream to the peer's data path and the disk
//! ring. It carries out [`VolumeRequest`](havre_core::effect::VolumeRequest)s and reports
//! [`VolumeNews`](havre_core::effect::VolumeNews). What it must mark, ship and wait for is decided
//! by the machines of `havre_core::replication`, and what happens to files by `havre_replication`.

mod detached;
mod elsewhere;
pub mod fs;
mod handles;
mod label;
pub mod marklog;
mod mounting;
pub mod opening;
mod probe;
mod quarantined;
mod readonly;
mod restrict;
mod settings;
mod source;
mod strangers;
mod target;
#[cfg(any(test, feature = "testkit"))]
pub mod testkit;
#[cfg(test)]
mod tests;
mod thread;
mod trust;
pub mod unnamed;
mod unseen;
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
