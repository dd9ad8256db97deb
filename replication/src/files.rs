//! Replication of directories, file by file. The crate's documentation in `lib.rs` describes each
//! submodule.

pub mod apply;
pub mod bindings;
mod crossing;
pub mod directories;
pub mod dirty_set;
pub mod encoder;
pub mod exclusions;
pub mod geometry;
pub mod history;
pub mod housekeeping;
pub mod intent_log;
pub mod labels;
pub mod links;
mod new_names;
pub mod operation;
pub mod outcome;
pub mod precopy;
pub mod quarantine;
pub mod removal;
pub mod resync;
pub mod selection;
pub mod source;
pub mod surplus;
pub mod target;
mod unflushed;
