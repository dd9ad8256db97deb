//! The *frozen copy*: a second copy of a module's data on one node, which holds the data as they
//! were at one position of the replication stream. Backup programs read it while replication
//! continues. docs/internals/restore-points.md explains the design.
//!
//! | module | job |
//! |---|---|
//! | [`changes`] | remembers what has changed since the frozen copy was last refreshed |
//! | `tracking` | converts the operations on replicated directories into such changes |
//! | [`refresh`] | decides when to copy, when to hold changes back, and when to seal the copy |
//! | [`pace`] | decides when a pass rests for a busy application |
//! | [`folder`] | keeps the frozen copy on the disk, and says whether it is complete |
//! | `copier`, `content` | make the changed entries of one tree equal to those of another |
//! | [`restore`] | replaces the live data with the data of a restore point |

pub mod changes;
mod content;
mod copier;
pub mod folder;
pub mod pace;
pub mod refresh;
pub mod restore;
pub(crate) mod tracking;

use std::io;

/// Is called between small units of work, with the number of bytes written since the last call. An
/// error stops the work.
pub type CopyProgress<'a> = &'a mut dyn FnMut(u64) -> io::Result<()>;

/// The part of a module's data that is copied.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FrozenScope {
    /// The numbers of the replicated directories.
    pub roots: Vec<u8>,
    /// The path that is copied in each of them. It is empty for directories. For a block volume, it
    /// is the name of the image.
    pub top: &'static [u8],
}
