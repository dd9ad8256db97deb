//! Describes what a FUSE request wants to change, in terms of nodes (FUSE inodes) and names.

use havre_core::replication::record::{FileId, FileTime};

/// The owner and mode of an entry that is to be created.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CreationAccess {
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// The file type and permission bits, before `umask` is applied.
    pub(super) mode: u32,
    pub(super) umask: u32,
}

/// New attributes. A field that is `None` stays unchanged.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct AttributeChange {
    pub(super) size: Option<u64>,
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
    pub(super) mode: Option<u32>,
    pub(super) accessed: Option<FileTime>,
    pub(super) modified: Option<FileTime>,
    /// The kernel's change time (`ctime`). It cannot be set on the backing file.
    pub(super) changed: Option<FileTime>,
    /// Whether to clear the set-id bits when the size changes.
    pub(super) kill: bool,
}

/// An entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct DirectoryEntry {
    pub(super) parent: u64,
    pub(super) name: Box<[u8]>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct FileRange {
    pub(super) node: u64,
    pub(super) offset: u64,
    pub(super) len: u64,
}

/// A deferred modification time, which at least one server's copy of the file still lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NotedTime {
    /// The kernel has reported this time, but it is not yet set on the backing file.
    Told(FileTime),
    /// A write set the time on the backing file. The peer's copy was written at a different time.
    Beneath,
}

/// The change that a request asks for. `TellTime` changes nothing locally. It only sends the local
/// file's modification time to the peer. An `incomplete` sync misses data that wait for disk space.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum FileAction {
    Write { node: u64, offset: u64, kill: bool, cached: bool, direct: bool, data_only: bool },
    SetAttributes { node: u64, attributes: AttributeChange },
    TellTime { node: u64 },
    MakeNode { entry: DirectoryEntry, fresh: CreationAccess, rdev: u32, id: Option<FileId> },
    MakeDirectory { entry: DirectoryEntry, fresh: CreationAccess },
    Symlink { entry: DirectoryEntry, target: Box<[u8]>, fresh: CreationAccess },
    Temporary { parent: u64, fresh: CreationAccess, id: FileId },
    Unlink { entry: DirectoryEntry, directory: bool },
    Rename { from: DirectoryEntry, to: DirectoryEntry, flags: u32 },
    Link { node: u64, entry: DirectoryEntry },
    Allocate { stretch: FileRange, mode: u32, kill: bool },
    CopyRange { from: FileRange, to: FileRange, wide: bool, kill: bool },
    SetXattr { node: u64, name: Box<[u8]>, value: Box<[u8]>, flags: u32, kill: bool },
    RemoveXattr { node: u64, name: Box<[u8]> },
    Sync { node: Option<u64>, data_only: bool, incomplete: bool },
}

impl FileAction {
    /// Returns whether the action changes the paths of other nodes.
    pub(super) const fn moves_names(&self) -> bool {
        matches!(self, Self::Rename { .. })
    }

    /// Returns the entries that the action creates, removes or renames.
    pub(super) fn entries(&self) -> Vec<&DirectoryEntry> {
        match self {
            Self::MakeNode { entry, .. }
            | Self::MakeDirectory { entry, .. }
            | Self::Symlink { entry, .. }
            | Self::Unlink { entry, .. }
            | Self::Link { entry, .. } => vec![entry],
            Self::Rename { from, to, .. } => vec![from, to],
            _ => Vec::new(),
        }
    }
}
