//! The data path of replicated directories and block volumes: it decides what is dirty, what is
//! shipped, how a change is applied and what a resync copies. It makes no system call, starts no
//! thread and reads no clock, so the simulator runs the same code as the daemon.
//!
//! | module | job |
//! |---|---|
//! | [`driver`] | changes the role, and carries out what the machines of the core decide |
//! | [`blocks`] | the store of block volumes |
//! | [`files::source`], [`files::target`] | the store of directories, made of the modules below |
//! | [`fs`] | what an operating system or the simulator must supply |
//! | [`files::directories`] | reaches places below the replicated directories; exclusions |
//! | [`files::selection`] | chooses the dirty regions of an operation |
//! | [`files::dirty_set`] | keeps them durable in the write-intent log |
//! | [`files::intent_log`] | the format of that log, and its recovery |
//! | [`files::labels`] | tells this node's copy from a replaced or restored one |
//! | [`files::history`] | remembers in memory what changed under each |
//! | [`files::links`] | finds the other names of a file with several hard links |
//! | [`files::encoder`] | turns an operation into the changes that the secondary gets |
//! | [`files::apply`] | performs those changes on the secondary |
//! | [`files::resync`] | makes the dirty regions equal |
//! | [`files::quarantine`] | saves what a resync would destroy |
//! | [`verify`] | compares the copies of directories or disks while the application runs |
//!
//! When each of these happens is decided by `havre_core::replication`.

pub mod blocks;
pub mod driver;
mod error;
pub mod files;
pub mod fs;
pub mod verify;

pub use error::ReplicationError;
