//! The messages for a resync of directories, and the units in which the data are compared and
//! copied.
//!
//! A [`DirtyItem`] is the data that a dirty region stands for. The source reads each dirty item and
//! sends [`ResyncStep`]s. The target carries the steps out in order, and replies with a
//! [`StepAnswer`] to the steps that need a reply. Larger items include smaller items, so that few
//! dirty regions are needed:
//!
//! - `Entries` covers the names, kinds and attributes of all entries of a directory, and the first
//!   region of each regular file directly in that directory. A small file that is created in a
//!   dirty directory therefore needs no dirty region of its own. The target may also need data that
//!   the item does not cover, such as the rest of a large file. It marks those data as dirty before
//!   it requests them.
//! - `Tree` covers the entries of a directory and of all its subdirectories, and all regions of all
//!   their files.
//! - `Region` covers [`REGION_BYTES`] of a file, and the file's size and attributes.
//! - `File` covers all regions of a file.
//! - `Attributes` covers the owner, mode, times and extended attributes of one entry.
//!
//! Messages from the peer are validated in the same way as replicated changes, so that no path can
//! lead outside the replicated directory.

use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::record::{FileTime, LINK_BYTES_MAX, Location, NAME_BYTES_MAX, RecordError, fits};

#[cfg(test)]
mod tests;

pub const REGION_BYTES: u64 = 4 << 20;
/// The size of the blocks that are compared by digest and copied as a whole.
pub const BLOCK_BYTES: u64 = 64 << 10;
/// The maximum encoded size of a step or a reply.
pub const STEP_BYTES_MAX: usize = 192 << 10;
/// When the encoded entries of a directory listing reach this size, the listing continues in
/// another step.
pub const LISTING_BYTES: usize = 96 << 10;

/// The first half of a BLAKE3 hash.
pub type Digest = [u8; 16];

/// The data that a dirty region stands for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DirtyItem {
    Region { file: Location, index: u32 },
    File { file: Location },
    Attributes { at: Location },
    Entries { directory: Location },
    Tree { directory: Location },
}

/// The attributes that a resync compares and sets. Access times are not compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparedAttributes {
    /// The permission bits.
    pub mode: u16,
    pub uid: u32,
    pub gid: u32,
    /// The modification time, which is not compared for directories.
    pub modified: FileTime,
}

/// The kind of a directory entry, with the details that are specific to that kind.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryKind {
    File {
        size: u64,
        /// If the file has several hard links, a number that is the same for all of them.
        identity: Option<u64>,
        /// The digest of the whole content, if the file has at most [`BLOCK_BYTES`] bytes.
        digest: Option<Digest>,
    },
    Directory,
    Symlink {
        #[serde(with = "crate::replication::record::bytes")]
        target: Vec<u8>,
    },
    Fifo,
    Socket,
    CharacterDevice(u32),
    BlockDevice(u32),
}

/// One entry of a directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedEntry {
    /// The entry's name. It is empty in [`ResyncStep::Inspect`], because that step contains the
    /// full path.
    #[serde(with = "crate::replication::record::bytes")]
    pub name: Vec<u8>,
    pub kind: EntryKind,
    pub attributes: ComparedAttributes,
    /// The digest of all the entry's extended attributes.
    pub xattrs: Digest,
}

/// The space that a regular file occupies on the source.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileFootprint {
    pub size: u64,
    pub allocated: u64,
    pub links: u32,
}

/// An entry in [`ResyncStep::Outline`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OutlinedEntry {
    #[serde(with = "crate::replication::record::bytes")]
    pub name: Vec<u8>,
    pub kind: OutlinedKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum OutlinedKind {
    Directory,
    File(FileFootprint),
    Other { links: u32 },
}

/// The content of [`ResyncStep::Shrink`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShrunkFile {
    pub file: Location,
    /// The file's other names on the source.
    pub others: Vec<Location>,
    pub footprint: FileFootprint,
    pub holes: Vec<Range<u64>>,
    /// Whether the target may remove the name if its hard links are wrong. The source then promises
    /// to compare the name later in this resync.
    pub may_unlink: bool,
}

/// One command from the source to the target during a resync.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResyncStep {
    /// A hint that is sent before all other steps. If `from` exists and `to` does not, the target
    /// renames the entry, so that its data need not be copied.
    Renamed {
        /// The old path.
        from: Location,
        /// The new path.
        to: Location,
    },
    /// A hint. If `from` exists and `to` does not, the target creates `to` as a hard link to
    /// `from`.
    Linked {
        /// An existing name of the file.
        from: Location,
        /// The new name.
        to: Location,
    },
    /// Lists entries of a directory in name order, starting after the name `after`. The reply is
    /// [`StepAnswer::Wanted`] or [`StepAnswer::Absent`].
    List {
        directory: Location,
        /// The last name of the previous list. It is empty in a directory's first list.
        #[serde(with = "crate::replication::record::bytes")]
        after: Vec<u8>,
        /// Whether this is the directory's last list.
        ends: bool,
        entries: Vec<ListedEntry>,
    },
    /// Describes one entry. The target must make its own entry match in kind and attributes. The
    /// reply is [`StepAnswer::Wanted`] or [`StepAnswer::Absent`].
    Inspect {
        at: Location,
        /// The description of the entry, with an empty name.
        entry: ListedEntry,
    },
    /// Sends the digests of a region's blocks. The reply is [`StepAnswer::Blocks`] or
    /// [`StepAnswer::Absent`].
    Compare {
        file: Location,
        size: u64,
        index: u32,
        /// The digest of each block, up to the end of the region or of the file.
        digests: Vec<Digest>,
    },
    /// Creates an empty regular file at this path, replacing any existing entry.
    Create { file: Location },
    /// Writes the payload that accompanies the step.
    Write { file: Location, offset: u64 },
    /// Makes a range of the file read as zeros.
    Zero {
        file: Location,
        offset: u64,
        /// The length of the range, which is at most [`REGION_BYTES`].
        len: u64,
    },
    /// Sets all extended attributes of an entry from the payload.
    Xattrs {
        /// The entry.
        at: Location,
    },
    /// Sets the size and the attributes of a file whose content is complete.
    Finish { file: Location, size: u64, attributes: ComparedAttributes },
    /// Removes an entry that does not exist on the source.
    ///
    /// `Remove`, `Names`, `Link` and `CompareLinked` were added in version 4 of the stream. From
    /// that version on, only these four steps handle a file with several hard links. `List` leaves
    /// a hard-linked file unchanged, and `Compare` reports it as absent.
    Remove { at: Location },
    /// Lists the names of a file with several hard links. It is sent before the first `Link` for
    /// that file.
    Names { identity: u64, names: Vec<Location> },
    /// Declares that `at` is a name of the hard-linked file `identity`. The file may be of any kind
    /// except a directory. The payload holds the file's extended attributes. The reply is
    /// [`StepAnswer::Wanted`] or [`StepAnswer::Absent`]. If the target asks for a comparison, all
    /// regions of the file are compared.
    Link { at: Location, identity: u64, entry: ListedEntry },
    /// Like `Compare`, but for a hard-linked file. `Link` must already have been sent for this
    /// name.
    CompareLinked { file: Location, size: u64, index: u32, digests: Vec<Digest> },
    /// Like `List`, but only removes entries: those that are not listed or are of another kind. The
    /// reply asks for the `Entries` of each directory that the target has, and for the `Content` of
    /// each file that may shrink. If either copy has hard links, it asks for a `Comparison`.
    ///
    /// `Outline`, `Shrink` and `Vacate` were added in version 6 of the stream. They *prune* the
    /// target's copy: they free space, and never use any.
    Outline {
        directory: Location,
        #[serde(with = "crate::replication::record::bytes")]
        after: Vec<u8>,
        ends: bool,
        entries: Vec<OutlinedEntry>,
    },
    /// Frees the parts of a file that are holes on the source or lie beyond its end there.
    Shrink(ShrunkFile),
    /// Like `Remove`, but leaves the directories, which the source may be in the middle of copying.
    Vacate { at: Location },
}

/// The target's reply to a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepAnswer {
    /// The parts that the source must send, each with the index of its entry. This is the reply to
    /// [`ResyncStep::List`] and [`ResyncStep::Inspect`].
    Wanted(Vec<(u32, MissingPart)>),
    /// The indices of the blocks that differ. This is the reply to [`ResyncStep::Compare`].
    Blocks(Vec<u16>),
    /// The directory or file does not exist on the target.
    Absent,
}

/// The part of an entry that the target needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MissingPart {
    /// The whole content of a regular file, because the target lacks the file or has a different
    /// file.
    Content,
    /// A comparison of the file's regions.
    Comparison,
    /// The entries of a directory that did not exist on the target.
    Entries,
    /// The extended attributes.
    Xattrs,
}

/// How the two copies of an entry differ, according to a verification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// The content, the length, the kind of the entry or the target of a symbolic link differs.
    Content,
    /// The owner, mode, extended attributes or access control lists differ.
    Attributes,
    HardLinks,
    OnlyOnPrimary,
    OnlyOnSecondary,
    UnreadableOnPrimary,
    UnreadableOnSecondary,
}

impl std::fmt::Display for DifferenceKind {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Content => "the content differs",
            Self::Attributes => "owner, mode or extended attributes differ",
            Self::HardLinks => "the hard links differ",
            Self::OnlyOnPrimary => "exists only on the primary",
            Self::OnlyOnSecondary => "exists only on the secondary",
            Self::UnreadableOnPrimary => "the primary cannot read it",
            Self::UnreadableOnSecondary => "the secondary cannot read it",
        })
    }
}

impl DirtyItem {
    /// Encodes the item, for use as an [`ItemKey`](super::stream) or as a record of the
    /// write-intent log.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes and validates an item.
    ///
    /// # Errors
    /// Returns a [`RecordError`] if the bytes are invalid, which means that the sender is faulty or
    /// the log is corrupt.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let item: Self = decode(bytes)?;
        item.place().check()?;
        Ok(item)
    }

    /// Returns the same kind of item for another path.
    #[must_use]
    pub const fn at(&self, place: Location) -> Self {
        match *self {
            Self::Region { index, .. } => Self::Region { file: place, index },
            Self::File { .. } => Self::File { file: place },
            Self::Attributes { .. } => Self::Attributes { at: place },
            Self::Entries { .. } => Self::Entries { directory: place },
            Self::Tree { .. } => Self::Tree { directory: place },
        }
    }

    pub const fn place(&self) -> &Location {
        match self {
            Self::Region { file, .. } | Self::File { file } => file,
            Self::Attributes { at } => at,
            Self::Entries { directory } | Self::Tree { directory } => directory,
        }
    }
}

impl ResyncStep {
    /// Encodes the step as the body of a stream element.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Returns whether the target must reply with a [`StepAnswer`].
    pub const fn asks(&self) -> bool {
        matches!(
            self,
            Self::List { .. }
                | Self::Inspect { .. }
                | Self::Outline { .. }
                | Self::Compare { .. }
                | Self::Link { .. }
                | Self::CompareLinked { .. }
        )
    }

    /// Decodes and validates a step.
    ///
    /// # Errors
    /// Returns a [`RecordError`] if the bytes are invalid. The sender is then faulty or hostile,
    /// and the caller must close the connection.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let step: Self = decode(bytes)?;
        for place in step.places().into_iter().flatten() {
            place.check()?;
        }
        match &step {
            Self::List { entries, .. } => {
                if !entries.windows(2).all(|pair| pair[0].name < pair[1].name) {
                    return Err(RecordError::Range { field: "entries" });
                }
                entries.iter().try_for_each(|entry| entry.check(true))?;
            }
            Self::Outline { entries, .. } => {
                if !entries.is_sorted_by(|one, next| one.name < next.name) {
                    return Err(RecordError::Range { field: "entries" });
                }
                entries.iter().try_for_each(|entry| check_name(&entry.name, true))?;
            }
            Self::Shrink(ShrunkFile { others, footprint, holes, .. }) => {
                others.iter().try_for_each(Location::check)?;
                check_range(footprint.size, 0)?;
                if holes.iter().any(|hole| hole.is_empty() || hole.end > footprint.size) {
                    return Err(RecordError::Range { field: "holes" });
                }
            }
            Self::Inspect { entry, .. } | Self::Link { entry, .. } => entry.check(false)?,
            Self::Names { names, .. } => names.iter().try_for_each(Location::check)?,
            Self::Zero { len, .. } if *len > REGION_BYTES => {
                return Err(RecordError::Range { field: "len" });
            }
            Self::Zero { offset, len, .. } => check_range(*offset, *len)?,
            Self::Write { offset, .. } => check_range(*offset, 0)?,
            Self::Finish { size, attributes, .. } => {
                check_range(*size, 0)?;
                attributes.check()?;
            }
            Self::Compare { digests, .. } | Self::CompareLinked { digests, .. } => {
                if digests.len() as u64 > REGION_BYTES / BLOCK_BYTES {
                    return Err(RecordError::Range { field: "digests" });
                }
            }
            Self::Renamed { .. }
            | Self::Linked { .. }
            | Self::Create { .. }
            | Self::Remove { .. }
            | Self::Vacate { .. }
            | Self::Xattrs { .. } => {}
        }
        Ok(step)
    }

    pub const fn places(&self) -> [Option<&Location>; 2] {
        match self {
            Self::Renamed { from, to } | Self::Linked { from, to } => [Some(from), Some(to)],
            Self::List { directory, .. } | Self::Outline { directory, .. } => {
                [Some(directory), None]
            }
            Self::Inspect { at, .. }
            | Self::Xattrs { at }
            | Self::Remove { at }
            | Self::Vacate { at }
            | Self::Link { at, .. } => [Some(at), None],
            Self::Names { .. } => [None, None],
            Self::Compare { file, .. }
            | Self::CompareLinked { file, .. }
            | Self::Create { file }
            | Self::Shrink(ShrunkFile { file, .. })
            | Self::Write { file, .. }
            | Self::Zero { file, .. }
            | Self::Finish { file, .. } => [Some(file), None],
        }
    }
}

impl StepAnswer {
    /// Encodes the reply as the body of a message to the source.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes a reply. The indices are validated where they are used.
    ///
    /// # Errors
    /// Returns a [`RecordError`] if the bytes are invalid. The sender is then faulty or hostile,
    /// and the caller must close the connection.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        decode(bytes)
    }
}

impl ListedEntry {
    /// Returns an upper bound on the encoded size of the entry.
    pub fn encoded_len_max(&self) -> usize {
        let target = if let EntryKind::Symlink { target } = &self.kind { target.len() } else { 0 };
        self.name.len() + target + 128
    }

    fn check(&self, named: bool) -> Result<(), RecordError> {
        check_name(&self.name, named)?;
        self.attributes.check()?;
        match &self.kind {
            EntryKind::File { size, .. } => check_range(*size, 0),
            EntryKind::Symlink { target } => {
                let good =
                    !target.is_empty() && target.len() <= LINK_BYTES_MAX && !target.contains(&0);
                if good { Ok(()) } else { Err(RecordError::Range { field: "target" }) }
            }
            _ => Ok(()),
        }
    }
}

impl ComparedAttributes {
    fn check(&self) -> Result<(), RecordError> {
        if self.mode > 0o7777 || self.modified.nanoseconds >= 1_000_000_000 {
            return Err(RecordError::Range { field: "attributes" });
        }
        Ok(())
    }
}

fn check_name(name: &[u8], named: bool) -> Result<(), RecordError> {
    let good = name.len() <= NAME_BYTES_MAX
        && !name.contains(&b'/')
        && !name.contains(&0)
        && name != b"."
        && name != b".."
        && name.is_empty() != named;
    if good { Ok(()) } else { Err(RecordError::Range { field: "name" }) }
}

fn check_range(offset: u64, len: u64) -> Result<(), RecordError> {
    if fits(offset, len) { Ok(()) } else { Err(RecordError::Range { field: "offset" }) }
}

fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    bincode::serde::encode_to_vec(value, format()).expect("steps have no type that bincode refuses")
}

fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<T, RecordError> {
    let (value, used) =
        bincode::serde::decode_from_slice(bytes, format()).map_err(|_| RecordError::Malformed)?;
    if used == bytes.len() { Ok(value) } else { Err(RecordError::Malformed) }
}

fn format() -> impl bincode::config::Config {
    bincode::config::standard().with_limit::<STEP_BYTES_MAX>()
}
