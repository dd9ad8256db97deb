//! The format in which one change to a replicated directory is sent from the source to the target.
//!
//! The source turns each operation of the application into [`ReplicatedChange`]s. All changes of a
//! module have a single order, and the target applies them in that order. An encoded change is
//! called a *record*. The data of a write are sent unencoded next to the record. Everything else is
//! inside the record.
//!
//! # A change may be applied twice
//!
//! The target may apply a change again after a lost connection, or after a resync has already
//! copied a newer state. Every change therefore describes a *resulting state*. It gives an absolute
//! offset, size, owner or time, and never says "append" or "now". The target follows these rules:
//!
//! - If `Create`, `MakeDirectory`, `MakeNode` or `Symlink` finds an entry of the same kind, the
//!   target gives that entry the recorded owner and mode (or link target) and succeeds. An entry of
//!   another kind must stem from a later state of the source, so the target removes that entry and
//!   creates the new one.
//! - `Unlink`, `RemoveDirectory` and `RemoveXattr` succeed if there is nothing to remove.
//! - `Rename` succeeds if `from` does not exist, because the entry must then have been renamed
//!   already.
//! - An exchange (a rename that swaps two names) must not be repeated, because a second exchange
//!   undoes the first. Records are therefore numbered, and the target skips the numbers that it has
//!   already applied. A resync never replays an exchange. It compares the two resulting trees
//!   instead.
//! - If an entry with the new name already exists, `Link` and `LinkOpen` replace that entry.
//! - `Open` *binds* a [`FileId`] to a file, so that later changes can refer to the file by that id.
//!   It succeeds even if the id is already bound. `Close` ignores an id that is not bound.
//! - An id cannot be bound if its file has been removed in the meantime. The target then ignores
//!   the changes with that id, including their payloads, because no name leads to that file any
//!   more.
//!
//! # Validation during decoding
//!
//! The paths in a decoded record never lead outside a replicated directory. They are relative, have
//! no empty, `.` or `..` components, contain no NUL, and are within the limits of Linux. The target
//! must still not follow symbolic links when it resolves a path.
//!
//! Related code: `stream` numbers and frames the records, `intent` tracks dirty regions, and
//! `source::resync` controls resyncs. The crate `replication` and the crates for the operating
//! systems apply the changes.

use std::fmt;

use serde::{Deserialize, Serialize};

#[cfg(test)]
mod tests;

/// The maximum length of a path inside a replicated directory, in bytes.
///
/// It exceeds `PATH_MAX` because Linux limits only the path in a single system call, and deeper
/// directories can be created one level at a time.
pub const PATH_BYTES_MAX: usize = 32 << 10;
/// The maximum length of a path, in bytes, if the peer uses version 1 of the stream.
pub const PATH_BYTES_MAX_BEFORE: usize = 4096;
/// The maximum length of a symbolic link's target, in bytes (`PATH_MAX` on Linux).
pub const LINK_BYTES_MAX: usize = 4096;
/// The maximum length of a file name or of an extended attribute's name, in bytes (`NAME_MAX`).
pub const NAME_BYTES_MAX: usize = 255;
/// The maximum length of an extended attribute's value, in bytes (`XATTR_SIZE_MAX`).
pub const XATTR_BYTES_MAX: usize = 65_536;
/// The maximum encoded size of a change, excluding the payload of a write, in bytes.
pub const CHANGE_BYTES_MAX: usize = 112 << 10;
/// The maximum payload of one [`ReplicatedChange::Write`], in bytes.
pub const PAYLOAD_BYTES_MAX: u32 = 16 << 20;

/// Identifies an open file within one connection of the data stream.
///
/// [`ReplicatedChange::Open`], [`ReplicatedChange::Create`] and [`ReplicatedChange::Temporary`]
/// bind an id to a file, and [`ReplicatedChange::Close`] releases the id. The source never binds
/// the same id to two files within one connection.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
)]
pub struct FileId(pub u64);

impl fmt::Display for FileId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "f{}", self.0)
    }
}

/// A path inside one of the module's replicated directories.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Location {
    /// The index of the replicated directory in the module's configuration.
    pub root: u8,
    /// The path relative to the replicated directory, without a leading or trailing slash. It is
    /// empty for the replicated directory itself.
    #[serde(with = "bytes")]
    pub path: Vec<u8>,
}

impl Location {
    pub fn new(root: u8, path: impl Into<Vec<u8>>) -> Self {
        Self { root, path: path.into() }
    }

    /// Returns the location of the entry `name` in the directory at this location.
    #[must_use]
    pub fn join(&self, name: &[u8]) -> Self {
        let mut path = Vec::with_capacity(self.path.len() + 1 + name.len());
        path.extend_from_slice(&self.path);
        if !path.is_empty() {
            path.push(b'/');
        }
        path.extend_from_slice(name);
        Self { root: self.root, path }
    }

    /// Returns the parent directory and the name of this entry, or `None` for the root.
    pub fn split(&self) -> Option<(Self, &[u8])> {
        if self.path.is_empty() {
            return None;
        }
        let cut = self.path.iter().rposition(|byte| *byte == b'/');
        let (parent, name) = match cut {
            Some(at) => (&self.path[..at], &self.path[at + 1..]),
            None => (&self.path[..0], &self.path[..]),
        };
        Some((Self::new(self.root, parent), name))
    }

    /// Returns an error if the path is too long or could lead outside its replicated directory.
    pub fn check(&self) -> Result<(), RecordError> {
        if self.path.is_empty() {
            return Ok(());
        }
        let well_formed = |part: &[u8]| {
            !part.is_empty() && part != b"." && part != b".." && part.len() <= NAME_BYTES_MAX
        };
        if self.path.len() > PATH_BYTES_MAX
            || self.path.contains(&0)
            || !self.path.split(|byte| *byte == b'/').all(well_formed)
        {
            return Err(RecordError::Path { path: self.clone() });
        }
        Ok(())
    }
}

impl fmt::Debug for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.root, self.path.escape_ascii())
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.root, self.path.escape_ascii())
    }
}

/// The file whose attributes are set by a change. Symbolic links are never followed.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AttributeTarget {
    /// The entry at this path.
    Path(Location),
    /// An open file, which may no longer have a name.
    Id(FileId),
}

/// The owner, group and permission bits of a file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct AccessRights {
    /// The permission bits from 0 to 0o7777, including set-user-id, set-group-id and sticky.
    pub mode: u16,
    pub uid: u32,
    pub gid: u32,
}

/// A timestamp in a file system.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct FileTime {
    /// The seconds since 1970. The value is negative for earlier times.
    pub seconds: i64,
    /// Nanoseconds within the second: 0 to 999 999 999.
    pub nanoseconds: u32,
}

/// What `fallocate` does to a range.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum AllocateMode {
    /// Reserve blocks, and extend the file if the range ends beyond its size.
    Reserve,
    /// Reserve blocks without changing the size.
    ReserveKeepSize,
    /// Free the blocks so that the range reads as zeros, without changing the size.
    PunchHole,
    /// Fill the range with zeros, and extend the file if the range ends beyond its size.
    ZeroRange,
    /// Fill the range with zeros without changing the size.
    ZeroRangeKeepSize,
}

/// What a rename does if an entry with the new name already exists.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum RenameMode {
    Replace,
    /// The source has made sure that no entry has the new name (`RENAME_NOREPLACE`).
    NoReplace,
    /// The two entries swap names (`RENAME_EXCHANGE`).
    Exchange,
}

/// The kind of node that [`ReplicatedChange::MakeNode`] creates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum NodeKind {
    /// A regular file that was created with `mknod`.
    File,
    /// A named pipe.
    Fifo,
    /// A Unix domain socket.
    Socket,
    /// A character device with this number (encoded as by the kernel's `new_encode_dev`).
    CharacterDevice(u32),
    /// A block device with this number.
    BlockDevice(u32),
}

/// One change. The order of the variants is part of the wire format, so add new variants at the
/// end.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum ReplicatedChange {
    /// Binds `id` to the regular file at `location`.
    Open {
        id: FileId,
        location: Location,
    },
    /// Releases `id`. If the file has no name, it is thereby deleted.
    Close {
        id: FileId,
    },
    /// Writes the `len` bytes of payload that accompany this record.
    Write {
        id: FileId,
        offset: u64,
        len: u32,
    },
    Truncate {
        id: FileId,
        size: u64,
    },
    /// Performs `fallocate` on a range of the file.
    Allocate {
        id: FileId,
        mode: AllocateMode,
        offset: u64,
        len: u64,
    },
    /// Copies `len` bytes from one open file to another, using the content at this point in the
    /// stream. The two files may be the same, but the ranges never overlap.
    CopyRange {
        from: FileId,
        from_offset: u64,
        to: FileId,
        to_offset: u64,
        len: u64,
    },
    /// Creates an empty regular file and binds `id` to it.
    Create {
        location: Location,
        id: FileId,
        access: AccessRights,
    },
    /// Creates an unnamed regular file in the file system of `directory` (`O_TMPFILE`), and binds
    /// `id` to the file.
    Temporary {
        directory: Location,
        id: FileId,
        access: AccessRights,
    },
    /// Links an open file, which may have no name, at `location`.
    LinkOpen {
        id: FileId,
        location: Location,
    },
    MakeDirectory {
        location: Location,
        access: AccessRights,
    },
    /// Creates a device, a named pipe, a socket or a regular file.
    MakeNode {
        location: Location,
        kind: NodeKind,
        access: AccessRights,
    },
    /// Creates a symbolic link. There is no mode, because permission bits mean nothing on a link.
    Symlink {
        location: Location,
        #[serde(with = "bytes")]
        target: Vec<u8>,
        uid: u32,
        gid: u32,
    },
    /// Removes a name. The entry may be of any kind except a directory.
    Unlink {
        location: Location,
    },
    /// Removes an empty directory.
    RemoveDirectory {
        location: Location,
    },
    Rename {
        from: Location,
        to: Location,
        mode: RenameMode,
    },
    /// Creates a hard link to the file at `from`.
    Link {
        from: Location,
        to: Location,
    },
    SetMode {
        target: AttributeTarget,
        mode: u16,
    },
    /// Sets the owner and the group. `None` leaves a value unchanged. If set-id bits must be
    /// restored afterwards, a `SetMode` follows.
    SetOwner {
        target: AttributeTarget,
        uid: Option<u32>,
        gid: Option<u32>,
    },
    /// Sets the access and modification times. `None` leaves a value unchanged.
    SetTimes {
        target: AttributeTarget,
        accessed: Option<FileTime>,
        modified: Option<FileTime>,
    },
    /// Sets an extended attribute. Access control lists are also set in this way.
    SetXattr {
        target: AttributeTarget,
        #[serde(with = "bytes")]
        name: Vec<u8>,
        #[serde(with = "bytes")]
        value: Vec<u8>,
    },
    RemoveXattr {
        target: AttributeTarget,
        #[serde(with = "bytes")]
        name: Vec<u8>,
    },
    /// A barrier (`fsync`, `fdatasync` or `syncfs`). The application waits here until all earlier
    /// changes are safe. `target` is the file or directory that the application synced, or `None`
    /// for the whole file system.
    Sync {
        target: Option<AttributeTarget>,
    },
}

/// The reason why received bytes are not a valid change. Nothing has been applied, and the
/// connection can no longer be trusted.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The bytes do not encode a change, or are longer than [`CHANGE_BYTES_MAX`].
    #[error("the bytes are not a change record")]
    Malformed,
    /// A path that is absolute, too long, or has empty, `.` or `..` components.
    #[error("{path} is not a path inside a replicated directory")]
    Path {
        /// The invalid path.
        path: Location,
    },
    /// A name, value, mode, time or length is out of range.
    #[error("a change record has a field out of range: {field}")]
    Range { field: &'static str },
}

impl ReplicatedChange {
    /// Appends the encoded change to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        bincode::serde::encode_into_std_write(self, out, format())
            .expect("a change has no type that bincode refuses, and a Vec takes every byte");
    }

    /// Decodes and validates the change at the start of `bytes`. Returns the change and its encoded
    /// length.
    ///
    /// # Errors
    /// Returns a [`RecordError`] if the bytes are invalid. The sender is then faulty or hostile,
    /// and the caller must close the connection.
    pub fn decode(bytes: &[u8]) -> Result<(Self, usize), RecordError> {
        let (change, len) = bincode::serde::decode_from_slice::<Self, _>(bytes, format())
            .map_err(|_| RecordError::Malformed)?;
        change.check()?;
        Ok((change, len))
    }

    /// Returns the size of the payload that accompanies this record.
    pub const fn payload_len(&self) -> u32 {
        match self {
            Self::Write { len, .. } => *len,
            _ => 0,
        }
    }

    /// Returns whether the application waits at this change until all earlier changes are safe.
    pub const fn is_barrier(&self) -> bool {
        matches!(self, Self::Sync { .. })
    }

    /// Returns the file whose attributes this change modifies, or `None` for other changes.
    pub const fn attribute_target(&self) -> Option<&AttributeTarget> {
        match self {
            Self::SetMode { target, .. }
            | Self::SetOwner { target, .. }
            | Self::SetTimes { target, .. }
            | Self::SetXattr { target, .. }
            | Self::RemoveXattr { target, .. } => Some(target),
            _ => None,
        }
    }

    fn check(&self) -> Result<(), RecordError> {
        for location in self.locations().into_iter().flatten() {
            location.check()?;
        }
        if self.names_an_entry()
            && self.locations().into_iter().flatten().any(|l| l.path.is_empty())
        {
            return Err(RecordError::Range { field: "location" });
        }
        let in_range =
            |good: bool, field| if good { Ok(()) } else { Err(RecordError::Range { field }) };
        match self {
            Self::Write { offset, len, .. } => {
                in_range(*len <= PAYLOAD_BYTES_MAX, "len")?;
                in_range(fits(*offset, u64::from(*len)), "offset")
            }
            Self::Truncate { size, .. } => in_range(fits(*size, 0), "size"),
            Self::Allocate { offset, len, .. } => in_range(*len > 0 && fits(*offset, *len), "len"),
            Self::CopyRange { from_offset, to_offset, len, .. } => {
                in_range(fits(*from_offset, *len) && fits(*to_offset, *len), "len")
            }
            Self::Create { access, .. }
            | Self::Temporary { access, .. }
            | Self::MakeDirectory { access, .. }
            | Self::MakeNode { access, .. } => in_range(access.mode <= 0o7777, "mode"),
            Self::Symlink { target, .. } => in_range(
                !target.is_empty() && target.len() <= LINK_BYTES_MAX && !target.contains(&0),
                "target",
            ),
            Self::SetMode { mode, .. } => in_range(*mode <= 0o7777, "mode"),
            Self::SetTimes { accessed, modified, .. } => in_range(
                [accessed, modified].into_iter().flatten().all(|t| t.nanoseconds < 1_000_000_000),
                "nanoseconds",
            ),
            Self::SetXattr { name, value, .. } => {
                in_range(is_xattr_name(name), "name")?;
                in_range(value.len() <= XATTR_BYTES_MAX, "value")
            }
            Self::RemoveXattr { name, .. } => in_range(is_xattr_name(name), "name"),
            _ => Ok(()),
        }
    }

    /// Returns every path that the change refers to.
    pub fn locations(&self) -> [Option<&Location>; 2] {
        match self {
            Self::Open { location, .. }
            | Self::Create { location, .. }
            | Self::Temporary { directory: location, .. }
            | Self::LinkOpen { location, .. }
            | Self::MakeDirectory { location, .. }
            | Self::MakeNode { location, .. }
            | Self::Symlink { location, .. }
            | Self::Unlink { location }
            | Self::RemoveDirectory { location } => [Some(location), None],
            Self::Rename { from, to, .. } | Self::Link { from, to } => [Some(from), Some(to)],
            Self::SetMode { target, .. }
            | Self::SetOwner { target, .. }
            | Self::SetTimes { target, .. }
            | Self::SetXattr { target, .. }
            | Self::RemoveXattr { target, .. }
            | Self::Sync { target: Some(target) } => match target {
                AttributeTarget::Path(location) => [Some(location), None],
                AttributeTarget::Id(_) => [None, None],
            },
            Self::Close { .. }
            | Self::Write { .. }
            | Self::Truncate { .. }
            | Self::Allocate { .. }
            | Self::CopyRange { .. }
            | Self::Sync { target: None } => [None, None],
        }
    }

    /// Returns the file ids that must already be bound before this change is applied. Ids that this
    /// change binds are not included.
    pub const fn ids(&self) -> [Option<FileId>; 2] {
        match self {
            Self::Write { id, .. }
            | Self::Truncate { id, .. }
            | Self::Allocate { id, .. }
            | Self::LinkOpen { id, .. } => [Some(*id), None],
            Self::CopyRange { from, to, .. } => [Some(*from), Some(*to)],
            Self::SetMode { target: AttributeTarget::Id(id), .. }
            | Self::SetOwner { target: AttributeTarget::Id(id), .. }
            | Self::SetTimes { target: AttributeTarget::Id(id), .. }
            | Self::SetXattr { target: AttributeTarget::Id(id), .. }
            | Self::RemoveXattr { target: AttributeTarget::Id(id), .. }
            | Self::Sync { target: Some(AttributeTarget::Id(id)) } => [Some(*id), None],
            _ => [None, None],
        }
    }

    /// Returns whether the change needs a named entry. Such a change cannot apply to the replicated
    /// directory itself.
    const fn names_an_entry(&self) -> bool {
        matches!(
            self,
            Self::Open { .. }
                | Self::Create { .. }
                | Self::LinkOpen { .. }
                | Self::MakeDirectory { .. }
                | Self::MakeNode { .. }
                | Self::Symlink { .. }
                | Self::Unlink { .. }
                | Self::RemoveDirectory { .. }
                | Self::Rename { .. }
                | Self::Link { .. }
        )
    }
}

/// Returns whether a range lies within the largest file offset that Linux supports.
pub(super) const fn fits(offset: u64, len: u64) -> bool {
    match offset.checked_add(len) {
        Some(end) => end <= i64::MAX as u64,
        None => false,
    }
}

fn is_xattr_name(name: &[u8]) -> bool {
    !name.is_empty() && name.len() <= NAME_BYTES_MAX && !name.contains(&0)
}

fn format() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<CHANGE_BYTES_MAX>()
}

/// Serialises bytes as one block. By default, serde encodes a `Vec<u8>` element by element.
pub(crate) mod bytes {
    use std::fmt;

    use serde::{Deserializer, Serializer, de};

    pub(crate) fn serialize<S: Serializer>(bytes: &[u8], to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(bytes)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<u8>, D::Error> {
        struct Bytes;
        impl<'de> de::Visitor<'de> for Bytes {
            type Value = Vec<u8>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E: de::Error>(self, bytes: &[u8]) -> Result<Vec<u8>, E> {
                Ok(bytes.to_vec())
            }

            fn visit_byte_buf<E: de::Error>(self, bytes: Vec<u8>) -> Result<Vec<u8>, E> {
                Ok(bytes)
            }

            /// Accepts a list of numbers, which is how JSON represents bytes.
            fn visit_seq<A: de::SeqAccess<'de>>(self, mut list: A) -> Result<Vec<u8>, A::Error> {
                std::iter::from_fn(|| list.next_element().transpose()).collect()
            }
        }
        from.deserialize_byte_buf(Bytes)
    }
}
