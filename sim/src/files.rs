//! Runs the production code for directory replication, `havre_replication`, on simulated file
//! systems.
//!
//! A [`script::FileScript`] lists the application's file operations and the faults of the mirror
//! pair. Three invariants are checked after each step:
//!
//! 1. Copies that are in sync are equal.
//! 2. A resync would make the copies equal, even if it copied only the items that are durably
//!    marked as dirty.
//! 3. That resync would need no more space on the secondary than its result does.
//!
//! [`search`] enumerates scripts or generates them at random.

mod application;
pub mod fs;
mod pair;
pub mod script;
pub mod search;
pub mod tree;
pub mod workload;

pub use pair::{
    FileFault, FileRunOptions, FileRunTally,
    moving::{MoveTally, run_with_move},
    run,
};
