//! The data path of replicated directories and block volumes. This crate decides what is dirty (may
//! differ from the peer's copy), what is sent to the secondary, how a change is applied there, and
//! what a resync copies. It makes no system calls, starts no threads and reads no clock, so the
//! simulator runs the same code as the daemon.
//!
//! The *source* is the primary's side of replication, and the *target* is the secondary's side. The
//! state machines in `havre_core::replication` decide when each step happens.
//!
//! | module | job |
//! |---|---|
//! | [`driver`] | changes the role, and executes the actions of the state machines |
//! | [`blocks`] | replicates block volumes |
//! | [`files::source`], [`files::target`] | replicate directories, using the modules below |
//! | [`fs`] | defines the file system operations that a server or the simulator provides |
//! | [`files::directories`] | opens paths below the replicated directories |
//! | [`files::exclusions`] | decides which entries are not replicated |
//! | [`files::housekeeping`] | opens and recovers the folder of Havre's own files |
//! | [`files::selection`] | chooses the dirty regions of an operation |
//! | [`files::dirty_set`] | stores the dirty regions durably in the write-intent log |
//! | [`files::intent_log`] | defines the format of the write-intent log, and recovers it |
//! | [`files::labels`] | detects that this node's copy was replaced or restored |
//! | [`files::history`] | remembers in memory what changed within each dirty region |
//! | [`files::links`] | finds the other names of a file with several hard links |
//! | [`files::encoder`] | converts an operation into the changes that the secondary receives |
//! | [`files::apply`] | applies those changes on the secondary |
//! | [`files::outcome`] | decides what a failed call counts as |
//! | [`files::surplus`] | lists where a resync can free space on the secondary |
//! | [`files::resync`] | makes the dirty regions equal on both nodes |
//! | [`files::quarantine`] | saves the files that a resync would destroy |
//! | [`verify`] | compares the two copies while the application runs |
//! | [`frozen`] | keeps a consistent copy for backup programs, and restores the data |
//!
//! # Where is it decided?
//!
//! | question | file | function |
//! |---|---|---|
//! | What does a write to a file make dirty? | `files/selection.rs` | `add_range` |
//! | What does a write to a disk make dirty? | `blocks/source/requests.rs` | `submit` |
//! | What does a rename make dirty? | `files/selection.rs` | `add_renamed` |
//! | What is sent for a rename to or from an excluded name? | `files/crossing.rs` | `of` |
//! | What does a new hard link make dirty? | `files/selection.rs` | `add_linked` |
//! | How does a resync restore hard links? | `files/resync/target/linked.rs` | `link` |
//! | Is a name excluded from replication? | `files/exclusions.rs` | `contains` |
//! | What does the secondary apply to a directory? | `files/apply.rs` | `perform` |
//! | What does the secondary apply to a disk? | `blocks/target.rs` | `take` |
//! | May a failed call have changed something? | `files/outcome.rs` | `of_failed_call` |
//! | What does a resync free before it copies? | `files/resync/source/pruning.rs` | `prune` |
//! | What does a resync copy of a directory? | `files/resync/source.rs` | `copy` |
//! | What does a resync copy of a disk? | `blocks/source/copying.rs` | `next_read` |
//! | Which overwritten blocks does a resync keep? | `overwritten.rs` | `keep` |
//! | What must a refresh of the frozen copy visit? | `frozen/tracking.rs` | `try_note` |
//! | When is the frozen copy consistent? | `frozen/refresh.rs` | `advance` |

pub mod blocks;
pub mod driver;
mod error;
pub mod files;
pub mod frozen;
pub mod fs;
pub mod overwritten;
pub mod verify;

pub use error::ReplicationError;
