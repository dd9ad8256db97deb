//! The file system interface of the data path: operations on open files and directories.
//!
//! No operation follows a symbolic link. Callers distinguish errors only by their
//! [`io::ErrorKind`].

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
/// A special name that refers to the open file or directory itself. It can be passed wherever a
/// method expects the name of an entry.
pub const ITSELF: &[u8] = b"";
/// The extended attribute that holds an entry's access control list.
pub const ACCESS_ACL: &[u8] = b"system.posix_acl_access";
/// The extended attribute that holds a directory's default access control list. New entries of the
/// directory inherit that list.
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

/// Identifies a file independently of its paths.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FileIdentity {
    pub device: u64,
    pub inode: u64,
    /// The file's birth time in nanoseconds since 1970, or 0 if the file system does not record it.
    /// It distinguishes the file from a later file with the same inode number.
    pub birth_ns: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InodeStatus {
    pub kind: InodeKind,
    pub identity: FileIdentity,
    /// The number of hard links.
    pub links: u32,
    pub size: u64,
    /// The number of bytes that the file occupies on the disk.
    pub allocated: u64,
    /// The device number of a device node, encoded as in a `ReplicatedChange`.
    pub device_number: u32,
    pub attributes: ComparedAttributes,
    pub accessed: FileTime,
}

/// The purpose for which an entry is opened. Opening never blocks, even on a named pipe.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OpenFor {
    /// For listing and changing the entries of a directory.
    Entries,
    /// For reading without updating the access time.
    Reading,
    Writing,
    /// For reading the status, link target and extended attributes, and for creating hard links.
    /// The entry may be of any kind.
    Status,
}

/// Describes an entry to create, of a kind that has no content. Initially only its owner has access
/// to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NewEntry<'a> {
    Directory,
    Symlink(&'a [u8]),
    /// Any other kind, with its device number.
    Node(InodeKind, u32),
}

/// An open file or directory. A `name` parameter is either an entry of this directory or
/// [`ITSELF`]. Handles that are passed as arguments must come from the same implementation of this
/// trait.
pub trait FileHandle: Any + Debug + Send + Sync {
    /// Opens `path` below this directory. A path through a symbolic link counts as not found.
    fn open(&self, path: &[u8], purpose: OpenFor) -> io::Result<Handle>;
    /// Opens the parent of this directory.
    fn open_parent(&self) -> io::Result<Handle>;
    /// Returns the entries of this directory, sorted by name.
    fn entries(&self) -> io::Result<Vec<(Vec<u8>, InodeKind)>>;
    /// Creates an empty file and opens it for writing. The name must not exist yet.
    fn create(&self, name: &[u8], mode: u16) -> io::Result<Handle>;
    /// Creates a file without a name. It inherits attributes from this directory like any new file.
    fn create_unnamed(&self) -> io::Result<Handle>;
    fn make(&self, name: &[u8], entry: NewEntry<'_>) -> io::Result<()>;
    /// Removes an entry that is not a directory.
    fn unlink(&self, name: &[u8]) -> io::Result<()>;
    /// Removes an empty directory.
    fn remove_directory(&self, name: &[u8]) -> io::Result<()>;
    fn rename(&self, name: &[u8], to: EntryOf<'_>, mode: RenameMode) -> io::Result<()>;
    /// Creates `to` as a hard link to `name`. `to` must not exist yet.
    fn link(&self, name: &[u8], to: EntryOf<'_>) -> io::Result<()>;

    fn status(&self, name: &[u8]) -> io::Result<InodeStatus>;
    fn read_link(&self, name: &[u8]) -> io::Result<Vec<u8>>;
    /// Sets the owner and group. This also clears the set-id bits and file capabilities.
    fn set_owner(&self, name: &[u8], uid: Option<u32>, gid: Option<u32>) -> io::Result<()>;
    /// Sets the mode. It has no effect on a symbolic link.
    fn set_mode(&self, name: &[u8], mode: u16) -> io::Result<()>;
    fn set_times(
        &self,
        name: &[u8],
        accessed: Option<FileTime>,
        modified: Option<FileTime>,
    ) -> io::Result<()>;
    fn xattrs(&self, name: &[u8]) -> io::Result<Xattrs>;
    fn set_xattr(&self, name: &[u8], key: &[u8], value: &[u8]) -> io::Result<()>;
    /// Removes an extended attribute. It also succeeds if the attribute does not exist.
    fn remove_xattr(&self, name: &[u8], key: &[u8]) -> io::Result<()>;

    /// Fills `buffer`. It reads fewer bytes only at the end of the file.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Writes all bytes.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    fn set_len(&self, size: u64) -> io::Result<()>;
    fn allocate(&self, mode: AllocateMode, range: Range<u64>) -> io::Result<()>;
    /// Copies the whole `range` of the file `from` to `offset` in this file.
    fn copy_range(&self, from: &dyn FileHandle, range: Range<u64>, offset: u64) -> io::Result<()>;
    /// Returns the offset of the next data at or after `offset`, or `None` if only a hole follows.
    fn next_data(&self, offset: u64) -> io::Result<Option<u64>>;
    /// Returns the offset of the next hole at or after `offset`. The end of the file counts as a
    /// hole.
    fn next_hole(&self, offset: u64) -> io::Result<u64>;
    /// Makes this file or directory durable.
    fn sync(&self) -> io::Result<()>;
    /// Makes everything on the file system of this directory durable.
    fn sync_file_system(&self) -> io::Result<()>;

    /// Works like [`read_at`](Self::read_at), but bypasses the page cache if the file system allows
    /// that. The buffer and the offset should be aligned to [`UNCACHED_ALIGNMENT`].
    fn read_uncached(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.read_at(buffer, offset)
    }

    /// Returns the user who owns the entries that this process creates.
    fn own_user(&self) -> u32 {
        0
    }

    /// Returns the free space on the file system, or `None` if it is unknown.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns the size of the file system, or `None` if it is unknown.
    fn total_bytes(&self) -> Option<u64> {
        None
    }

    /// Makes this empty file share the blocks of another file. Returns `false` if the file system
    /// cannot do that.
    fn reflink(&self, _from: &dyn FileHandle) -> bool {
        false
    }

    /// Announces that this range was written and will be synced, so that the system can start to
    /// write it back.
    fn expect_sync(&self, _range: Range<u64>) {}

    /// Returns whether overwriting or cutting off a part of this file may free none of its space.
    /// Btrfs keeps an extent of up to 128 MiB for as long as any of its bytes is in use.
    fn keeps_replaced_data(&self) -> bool {
        false
    }

    /// Keeps a nameless file on disk under `number`, so that the file need not stay open. `self`
    /// must be a replicated directory. Only a file that never had a name can be stashed. A file
    /// that has lost its last name can never be linked again, so the call fails with `NotFound`.
    fn stash(&self, _file: &dyn FileHandle, _number: u64) -> io::Result<()> {
        Err(ErrorKind::Unsupported.into())
    }

    fn open_stashed(&self, _number: u64) -> io::Result<Handle> {
        Err(ErrorKind::NotFound.into())
    }

    /// Removes the stashed file with the given number, or all stashed files if there is no number.
    fn drop_stashed(&self, _number: Option<u64>) {}
}

/// A directory and a name in it.
pub type EntryOf<'a> = (&'a dyn FileHandle, &'a [u8]);

impl InodeStatus {
    /// Returns whether the entry is not a directory and has several hard links.
    pub fn is_linked(&self) -> bool {
        self.links > 1 && self.kind != InodeKind::Directory
    }
}

/// Returns whether an error means that part of a path is missing or is the wrong kind of entry.
pub fn is_absent(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::IsADirectory)
}

/// Converts an error for which [`is_absent`] is true into `Ok(None)`.
pub fn found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if is_absent(&error) => Ok(None),
        other => other.map(Some),
    }
}

/// Sets the extended attributes of an entry to `wanted`, and removes all others.
pub fn set_xattrs(dir: &dyn FileHandle, name: &[u8], wanted: &Xattrs) -> io::Result<()> {
    let have = dir.xattrs(name)?;
    for (key, _) in have.iter().filter(|(key, _)| wanted.iter().all(|(other, _)| other != key)) {
        dir.remove_xattr(name, key)?;
    }
    // The attributes of an entry share a limited space, so those that shrink come first.
    let old_len = |key: &[u8]| have.iter().find(|it| it.0 == *key).map_or(0, |it| it.1.len());
    let mut missing = Vec::from_iter(wanted.iter().filter(|pair| !have.contains(pair)));
    missing.sort_by_key(|(key, value)| value.len() >= old_len(key));
    let set = |(key, value): &(Vec<u8>, Vec<u8>)| dir.set_xattr(name, key, value);
    match missing.into_iter().try_for_each(set) {
        Err(error) if error.kind() == ErrorKind::StorageFull => {}
        done => return done,
    }
    // ext4 divides them between the inode and one block, and never moves one to make room. Begin
    // again with the largest. The attributes that control access stay in place meanwhile.
    let mut all = Vec::from_iter(wanted);
    all.sort_by_key(|(key, value)| std::cmp::Reverse(key.len() + value.len()));
    for (key, _) in all.iter().filter(|(key, _)| key.starts_with(b"user.")) {
        dir.remove_xattr(name, key)?;
    }
    all.into_iter().try_for_each(set)
}
