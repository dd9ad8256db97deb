//! The file-system interface of the data path: operations on open files and directories.
//!
//! Nothing here follows a symbolic link. Callers tell errors apart by [`io::ErrorKind`] only.

use std::{
    any::Any,
    fmt::Debug,
    io::{self, ErrorKind},
    ops::Range,
    sync::Arc,
};

use havre_core::replication::{
    item::ComparedAttributes,
    record::{AllocateMode, FileTime, RenameMode},
};

/// An open file or directory. It stays usable when its names change.
pub type Handle = Arc<dyn FileHandle>;
/// Extended attributes as names and values, sorted by name.
pub type Xattrs = Vec<(Vec<u8>, Vec<u8>)>;

pub const UNCACHED_ALIGNMENT: usize = 4096;
/// In place of an entry's name, this stands for the open file or directory itself.
pub const ITSELF: &[u8] = b"";
/// The extended attribute that holds an entry's access control list.
pub const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
/// The extended attribute that holds the list which new entries of a directory inherit.
pub const DEFAULT_ACL: &[u8] = b"system.posix_acl_default";

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum InodeKind {
    File,
    Directory,
    Symlink,
    Fifo,
    Socket,
    CharacterDevice,
    BlockDevice,
}

/// Names one file, whatever its paths are.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileIdentity {
    pub device: u64,
    pub inode: u64,
    /// Nanoseconds since 1970, which tell the file from a later one with the same inode number; 0
    /// if the file system does not record the time of birth.
    pub birth_ns: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InodeStatus {
    pub kind: InodeKind,
    pub identity: FileIdentity,
    /// The number of hard links.
    pub links: u32,
    pub size: u64,
    /// Bytes that it takes on the disk.
    pub allocated: u64,
    /// The number of a device, encoded as in a `ReplicatedChange`.
    pub device_number: u32,
    pub attributes: ComparedAttributes,
    pub accessed: FileTime,
}

/// What something is opened for. Opening never blocks, even on a named pipe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenFor {
    /// Listing and changing entries; it must be a directory.
    Entries,
    /// Reading, without a change of the access time.
    Reading,
    Writing,
    /// Only reading its status, link target and extended attributes, and further hard links; it may
    /// be of any kind.
    Status,
}

/// An entry without content. Only its owner has access to a new one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewEntry<'a> {
    Directory,
    Symlink(&'a [u8]),
    /// Any other kind, with its device number.
    Node(InodeKind, u32),
}

/// Where a method takes a `name`, that is an entry of this directory, or [`ITSELF`]. Handles that
/// are passed as arguments come from the same implementation.
pub trait FileHandle: Any + Debug + Send + Sync {
    /// Opens `path` below this directory. A path through a symbolic link counts as not found.
    fn open(&self, path: &[u8], purpose: OpenFor) -> io::Result<Handle>;
    /// Opens the directory that holds this directory.
    fn open_parent(&self) -> io::Result<Handle>;
    /// The entries of this directory, sorted by name.
    fn entries(&self) -> io::Result<Vec<(Vec<u8>, InodeKind)>>;
    /// Makes an empty file under a name that is free, and opens it for writing.
    fn create(&self, name: &[u8], mode: u16) -> io::Result<Handle>;
    /// Makes a file without a name, which inherits from this directory.
    fn create_unnamed(&self) -> io::Result<Handle>;
    fn make(&self, name: &[u8], entry: NewEntry<'_>) -> io::Result<()>;
    /// Removes a name of anything but a directory.
    fn unlink(&self, name: &[u8]) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_directory(&self, name: &[u8]) -> io::Result<()>;
    fn rename(&self, name: &[u8], to: EntryOf<'_>, mode: RenameMode) -> io::Result<()>;
    /// Gives `name` another name, which must be free.
    fn link(&self, name: &[u8], to: EntryOf<'_>) -> io::Result<()>;

    fn status(&self, name: &[u8]) -> io::Result<InodeStatus>;
    fn read_link(&self, name: &[u8]) -> io::Result<Vec<u8>>;
    /// Takes set-id bits and file capabilities away too.
    fn set_owner(&self, name: &[u8], uid: Option<u32>, gid: Option<u32>) -> io::Result<()>;
    /// Does nothing to a symbolic link.
    fn set_mode(&self, name: &[u8], mode: u16) -> io::Result<()>;
    fn set_times(
        &self,
        name: &[u8],
        accessed: Option<FileTime>,
        modified: Option<FileTime>,
    ) -> io::Result<()>;
    fn xattrs(&self, name: &[u8]) -> io::Result<Xattrs>;
    fn set_xattr(&self, name: &[u8], key: &[u8], value: &[u8]) -> io::Result<()>;
    /// Succeeds if there is no such attribute.
    fn remove_xattr(&self, name: &[u8], key: &[u8]) -> io::Result<()>;

    /// Fills `buffer`; it reads less only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all bytes.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    fn set_len(&self, size: u64) -> io::Result<()>;
    fn allocate(&self, mode: AllocateMode, range: Range<u64>) -> io::Result<()>;
    /// Copies all of `range` of another file to `offset`.
    fn copy_range(&self, from: &dyn FileHandle, range: Range<u64>, offset: u64) -> io::Result<()>;
    /// Where the next data begin at or after `offset`; `None` if only a hole follows.
    fn next_data(&self, offset: u64) -> io::Result<Option<u64>>;
    /// Where the next hole begins at or after `offset`; the end of the file counts as one.
    fn next_hole(&self, offset: u64) -> io::Result<u64>;
    /// Makes this file or directory durable.
    fn sync(&self) -> io::Result<()>;

    /// As [`read_at`](Self::read_at), but from the disk instead of the page cache if the file
    /// system allows it. Buffer and offset should be aligned to [`UNCACHED_ALIGNMENT`].
    fn read_uncached(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read_at(buffer, offset)
    }

    /// Free space on the file system, if it tells.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Makes this empty file share the blocks of another. Returns whether the file system can.
    fn reflink(&self, _from: &dyn FileHandle) -> bool {
        false
    }

    /// Says that these bytes were written and will be synced, so the disk may begin with them.
    fn expect_sync(&self, _range: Range<u64>) {}

    /// Of a replicated directory: keeps a file without a name under `number`, so that it need not
    /// stay open. It is not found if it once had a name, because it can never get one again.
    fn stash(&self, _file: &dyn FileHandle, _number: u64) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn open_stashed(&self, _number: u64) -> io::Result<Handle> {
        Err(ErrorKind::NotFound.into())
    }

    /// Removes one stashed file, or all.
    fn drop_stashed(&self, _number: Option<u64>) {}
}

/// A directory and a name in it.
pub type EntryOf<'a> = (&'a dyn FileHandle, &'a [u8]);

impl InodeStatus {
    /// Whether it has several hard links.
    pub fn is_linked(&self) -> bool {
        self.links > 1 && self.kind != InodeKind::Directory
    }
}

/// Whether a place could not be reached because a part of its path is missing or of another kind.
pub fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory)
}

/// Turns an absent place into `None`.
pub fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_absent(&error) => Ok(None),
        other => other.map(Some),
    }
}

/// Makes the extended attributes of an entry exactly these.
pub fn set_xattrs(dir: &dyn FileHandle, name: &[u8], wanted: &Xattrs) -> io::Result<()> {
    let have = dir.xattrs(name)?;
    for (key, _) in have.iter().filter(|(key, _)| wanted.iter().all(|(other, _)| other != key)) {
        dir.remove_xattr(name, key)?;
    }
    let mut missing = wanted.iter().filter(|pair| !have.contains(pair));
    missing.try_for_each(|(key, value)| dir.set_xattr(name, key, value))
}
