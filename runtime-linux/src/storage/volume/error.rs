//! The reasons for which a data path cannot take a role.

use std::{
    io,
    path::{Path, PathBuf},
};

use havre_replication::ReplicationError;

/// Why the replicated directories cannot be used. Each text says what to do.
#[derive(Debug, thiserror::Error)]
pub(super) enum VolumeError {
    #[error(transparent)]
    Replication(#[from] ReplicationError),
    /// A system call has failed. `context` is the path, or what was being done.
    #[error("{context}: {error}")]
    System { context: String, error: io::Error },
    #[error("{0} does not exist on this node: make it, or mount the file system that it is on")]
    Missing(PathBuf),
    #[error("{0} is not a directory: replicate the directory that it is in")]
    NotADirectory(PathBuf),
    #[error(
        "{0} is on a read-only file system: remount it (`mount -o remount,rw`); if the kernel made \
         it read-only after an error, check the disk first"
    )]
    ReadOnly(PathBuf),
    #[error(
        "{0} is on an overlay of several file systems, whose files cannot be told apart by their \
         numbers: mount an ordinary file system there (in a container, a volume)"
    )]
    MixedOverlay(PathBuf),
    #[error(
        "{inside} is a file system of its own inside {directory}, which applications cannot use \
         while {directory} is replicated: unmount it, or mount it elsewhere and replicate it as a \
         directory of its own"
    )]
    NestedMount { directory: PathBuf, inside: String },
    #[error("{path}, which <tocheck> demands: {error}; is the right file system mounted?")]
    ToCheck { path: PathBuf, error: io::Error },
    #[error(
        "this daemon may open only {limit} files, and replication needs {needed}: raise the hard \
         limit (LimitNOFILE= of the service, `ulimit -Hn` of the shell)"
    )]
    OpenFileLimit { limit: u64, needed: u64 },
    #[error("{0}: this kernel cannot give the mount to a new daemon, Linux 6.9 can")]
    OldKernel(PathBuf),
    #[error("more than 256 replicated directories")]
    TooManyDirectories,
    #[error("the local disk cannot be synced")]
    Unsynced,
    /// Another mount covers the directory.
    #[error("{0}")]
    Covered(String),
    /// The label of a directory cannot be read, or belongs to another copy.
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
