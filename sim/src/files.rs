//! Runs the shipped data path of directories, `havre_replication`, on simulated file systems.
//!
//! A [`script::FileScript`] says what the application does and what happens to the pair. After each
//! step two things must hold: copies that are in sync are equal, and a resync of exactly the
//! durable dirty sets would make them equal. [`search`] enumerates scripts or draws them.

mod application;
pub mod fs;
mod pair;
pub mod script;
pub mod search;
pub mod tree;

pub use pair::{FileFault, FileRunOptions, FileRunTally, run};
