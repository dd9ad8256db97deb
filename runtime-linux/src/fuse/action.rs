//! What a changing request asks for, in terms of nodes and names.

use havre_core::replication::record::{FileId, FileTime};

/// Owner and mode of an entry that is to be made.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct CreationAccess {
    pub(super) uid: u32,
    pub(super) gid: u32,
    /// Kind and permission bits, before `umask` is applied.
    pub(super) mode: u32,
    pub(super) umask: u32,
}

/// New attributes; `None` leaves as is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct AttributeChange {
    pub(super) size: Option<u64>,
    pub(super) uid: Option<u32>,
    pub(super) gid: Option<u32>,
    pub(super) mode: Option<u32>,
    pub(super) accessed: Option<FileTime>,
    pub(super) modified: Option<FileTime>,
    /// Time of the last change of any kind, as the kernel has it. It cannot be set on the file
    /// beneath.
    pub(super) changed: Option<FileTime>,
    /// Clear set-id bits when the size changes.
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

/// A modification time that the two copies do not have in common yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NotedTime {
    /// The kernel has reported it; the file beneath does not have it yet.
    Told(FileTime),
    /// A write set it on the file beneath; the peer's copy was written at another moment.
    Beneath,
}

/// A changing request. `TellTime` changes nothing here: it gives the peer's copy the modification
/// time of this one.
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
    Sync { node: Option<u64>, data_only: bool },
}

impl FileAction {
    /// Whether paths of other nodes change with it.
    pub(super) const fn moves_names(&self) -> bool {
        matches!(self, Self::Rename { .. })
    }
}
