//! Describes the application's file operations. A front end, such as FUSE, passes these
//! descriptions to the data path.

use std::ops::Range;

use havre_core::replication::record::{FileId, Location, ReplicatedChange};

/// An operation that has not been applied yet.
#[derive(Debug, Clone, Copy)]
pub struct FileOperation<'a> {
    /// The position of the operation's replicated directory in the configuration.
    pub root: u8,
    /// The operation's changes, as far as they are known before it is applied.
    pub changes: &'a [ReplicatedChange],
    /// The regular file whose bytes or attributes change.
    pub file: Option<&'a FileReference>,
    /// The bytes of that file that may change.
    pub range: Option<&'a Range<u64>>,
    /// A file that loses its last known name while the application may still use it.
    pub last_name_of: Option<FileId>,
    /// The regular file whose name is removed, or is taken over by another file in a rename.
    pub unlinked: Option<&'a UnlinkedFile>,
}

/// The file whose bytes or attributes an operation changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileReference {
    /// The id by which changes refer to the file.
    pub id: FileId,
    pub inode: u64,
    /// The file's path, or `None` if the file has no known name.
    pub location: Option<Location>,
}

/// A regular file that loses a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnlinkedFile {
    /// The file's size in bytes.
    pub size: u64,
    /// Whether the file still has other names.
    pub stays: bool,
    /// Another name of the file, if one is known.
    pub other: Option<Location>,
}

/// The files that the application uses in one replicated directory. A front end knows only the
/// names through which the application has reached a file.
pub trait ApplicationFiles {
    /// Returns a known name of the file. If several are known, a replicated name is preferred.
    fn location(&self, id: FileId) -> Option<Location>;
    /// Returns the file's link count. It includes the names that the front end does not know.
    fn links(&mut self, id: FileId) -> u32;
}
