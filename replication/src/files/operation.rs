//! What a front end, such as FUSE, tells the data path about the application's operations.

use std::ops::Range;

use havre_core::replication::record::{FileId, Location, ReplicatedChange};

/// An operation that has not been applied yet.
#[derive(Debug, Clone, Copy)]
pub struct FileOperation<'a> {
    /// Position of its replicated directory in the configuration.
    pub root: u8,
    /// Its changes, as far as they are known beforehand.
    pub changes: &'a [ReplicatedChange],
    /// The regular file whose bytes or attributes change.
    pub file: Option<&'a FileReference>,
    /// The bytes of that file that may change.
    pub range: Option<&'a Range<u64>>,
    /// A file that loses its last known name while the application may still use it.
    pub last_name_of: Option<FileId>,
    /// The regular file whose name is removed, or given to another file by a rename.
    pub unlinked: Option<&'a UnlinkedFile>,
}

/// The file whose bytes or attributes an operation changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileReference {
    /// Names the file in changes.
    pub id: FileId,
    pub inode: u64,
    /// Where it is; `None` if it has no name, or none that is known.
    pub location: Option<Location>,
}

/// A regular file that loses a name.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnlinkedFile {
    /// Its length in bytes.
    pub size: u64,
    /// Whether it keeps other names.
    pub stays: bool,
    /// Another name of it, if one is known.
    pub other: Option<Location>,
}

/// The files that the application uses in one replicated directory. A front end knows only those
/// names of a file by which the application has reached it.
pub trait ApplicationFiles {
    /// A known name of the file: a replicated one, if there is any.
    fn location(&self, id: FileId) -> Option<Location>;
    /// How many names the file has, known or not.
    fn links(&mut self, id: FileId) -> u32;
}
