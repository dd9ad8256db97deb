//! The errors that prevent a data path from becoming the source or the target of replication.

use std::{
    io,
    path::{Path, PathBuf},
};

use havre_replication::ReplicationError;

/// Why the replicated directories cannot be used. Each message tells the administrator what to do.
#[derive(Debug, thiserror::Error)]
pub(super) enum VolumeError {
    #[error(transparent)]
    Replication(#[from] ReplicationError),
    /// A system call failed. `context` is the path or the operation.
    #[error("{context}: {error}")]
    System { context: String, error: io::Error },
    #[error(
        "{0} does not exist on this node: create it, or mount the file system that contains it"
    )]
    Missing(PathBuf),
    #[error("{0} is not a directory: replicate the directory that contains it")]
    NotADirectory(PathBuf),
    #[error(
        "{0} is on a read-only file system: remount it (`mount -o remount,rw`); if the kernel made \
         it read-only after an error, check the disk first"
    )]
    ReadOnly(PathBuf),
    #[error(
        "{0} is on an overlay of several file systems, where inode numbers do not identify files: \
         mount an ordinary file system there (in a container, a volume)"
    )]
    MixedOverlay(PathBuf),
    #[error(
        "{inside} is a file system of its own inside {directory}, so applications cannot use it \
         while {directory} is replicated: unmount {inside}, or mount that file system \
         elsewhere and replicate it as a separate directory"
    )]
    NestedMount { directory: PathBuf, inside: PathBuf },
    #[error(
        "cannot access {path}, which <tocheck> requires: {error}; is the right file system mounted?"
    )]
    ToCheck { path: PathBuf, error: io::Error },
    #[error(
        "this daemon may open only {limit} files, and replication needs {needed}: raise the hard \
         limit (LimitNOFILE= of the service, `ulimit -Hn` of the shell)"
    )]
    OpenFileLimit { limit: u64, needed: u64 },
    #[error("{0}: this kernel cannot hand the mount over to a new daemon; that needs Linux 6.9")]
    OldKernel(PathBuf),
    #[error(
        "the writes of the previous daemon have not ended: Havre tries again; if this lasts, check \
         the data disk"
    )]
    EarlierWrites,
    #[error("more than 256 replicated directories")]
    TooManyDirectories,
    #[error("the local disk cannot be synced")]
    Unsynced,
    /// Another mount covers the directory.
    #[error("{0}")]
    Covered(String),
    /// The directory's label is unreadable, or belongs to another copy. The label is a file that
    /// identifies which copy of the data the directory holds.
    #[error("{0}")]
    Label(String),
}

impl VolumeError {
    pub(super) fn at(path: &Path, error: impl Into<io::Error>) -> Self {
        Self::System { context: path.display().to_string(), error: error.into() }
    }

    pub(super) fn during(context: &str, error: io::Error) -> Self {
        Self::System { context: context.to_owned(), error }
    }
}
