//! What a resynchronisation compares and copies, and the steps in which it does so.
//!
//! A [`DirtyItem`] is what a mark stands for. The source reads it and sends [`ResyncStep`]s; the
//! target carries each out in its turn and gives a [`StepAnswer`] to those that ask. Items cover
//! each other so that few marks suffice:
//!
//! * `Entries` of a directory: names, kinds, attributes of all entries, the first region of each
//!   regular file directly in it. Hence what is created under an active mark of its directory
//!   needs no mark of its own. A target that lacks more marks that itself before it asks for it.
//! * `Tree`: the same for everything below, and all regions of all files.
//! * `Region`: one stretch of [`REGION_BYTES`] of a file, with the file's size and attributes.
//! * `File`: all regions.
//! * `Attributes`: owner, mode, times, extended attributes of one entry.
//!
//! Bytes from the peer are checked like those of a change: no path leads out of the replicated
//! directory.

use serde::{Deserialize, Serialize};

use super::record::{FileTime, LINK_BYTES_MAX, Location, NAME_BYTES_MAX, RecordError, fits};

#[cfg(test)]
mod tests;

pub const REGION_BYTES: u64 = 4 << 20;
/// Length of the blocks that are compared by digest and copied whole.
pub const BLOCK_BYTES: u64 = 64 << 10;
/// Longest encoding of a step or answer.
pub const STEP_BYTES_MAX: usize = 192 << 10;
/// Encoded entries after which a listing is cut into another step.
pub const LISTING_BYTES: usize = 96 << 10;

/// The first half of a BLAKE3 hash.
pub type Digest = [u8; 16];

/// What a mark stands for.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum DirtyItem {
    Region { file: Location, index: u32 },
    File { file: Location },
    Attributes { at: Location },
    Entries { directory: Location },
    Tree { directory: Location },
}

/// Attributes that are compared and set. Access times are not compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparedAttributes {
    /// Permission bits.
    pub mode: u16,
    pub uid: u32,
    pub gid: u32,
    /// Modification time; not compared for directories.
    pub modified: FileTime,
}

/// Kind of an entry, with what cannot be changed in place.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryKind {
    File {
        size: u64,
        /// Equal for all names of one file, if it has several.
        identity: Option<u64>,
        /// Of the whole content, if it is at most [`BLOCK_BYTES`].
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
    /// Empty in [`ResyncStep::Inspect`], which names the place itself.
    #[serde(with = "crate::replication::record::bytes")]
    pub name: Vec<u8>,
    pub kind: EntryKind,
    pub attributes: ComparedAttributes,
    /// Digest of all its extended attributes.
    pub xattrs: Digest,
}

/// One order of the source to the target during a resynchronisation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResyncStep {
    /// A hint, before everything else: if `from` is there and `to` is not, rename it, so that it
    /// need not be copied.
    Renamed {
        /// The old place.
        from: Location,
        /// The new place.
        to: Location,
    },
    /// A hint: if `from` is there and `to` is not, make it another name of it.
    Linked {
        /// A name.
        from: Location,
        /// The new name.
        to: Location,
    },
    /// Entries of a directory in the order of their names, beginning after the name `after`. Asks:
    /// [`StepAnswer::Wanted`] or [`StepAnswer::Absent`].
    List {
        directory: Location,
        /// Last name of the previous list; empty in a directory's first list.
        #[serde(with = "crate::replication::record::bytes")]
        after: Vec<u8>,
        /// Whether this is the directory's last list.
        ends: bool,
        entries: Vec<ListedEntry>,
    },
    /// One entry, to be there with this kind and these attributes. Asks: [`StepAnswer::Wanted`] or
    /// [`StepAnswer::Absent`].
    Inspect {
        at: Location,
        /// What it is; its name is empty.
        entry: ListedEntry,
    },
    /// Digests of a region's blocks. Asks: [`StepAnswer::Blocks`] or [`StepAnswer::Absent`].
    Compare {
        file: Location,
        size: u64,
        index: u32,
        /// Of each block up to the end of region or file.
        digests: Vec<Digest>,
    },
    /// An empty regular file takes this place.
    Create { file: Location },
    /// Writes the payload that travels beside the step.
    Write { file: Location, offset: u64 },
    /// A range reads as zeros.
    Zero {
        file: Location,
        offset: u64,
        /// At most [`REGION_BYTES`].
        len: u64,
    },
    /// The payload holds all extended attributes of an entry.
    Xattrs {
        /// The entry.
        at: Location,
    },
    /// The content is complete: set size and attributes.
    Finish { file: Location, size: u64, attributes: ComparedAttributes },
    /// The source has nothing at this place. This step and the following ones exist from version 4
    /// of the stream on. There the target leaves a listed file with several names alone, and does
    /// not let `Compare` find one.
    Remove { at: Location },
    /// Names that a file with several names has, before the first `Link` of that file.
    Names { identity: u64, names: Vec<Location> },
    /// `at` is a name of that file, which is no directory; the payload holds its extended
    /// attributes. Asks: [`StepAnswer::Wanted`], where a comparison is that of all regions, or
    /// [`StepAnswer::Absent`].
    Link { at: Location, identity: u64, entry: ListedEntry },
    /// As `Compare`, for a name that `Link` has been sent for.
    CompareLinked { file: Location, size: u64, index: u32, digests: Vec<Digest> },
}

/// What the target says to a step that asks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepAnswer {
    /// To [`ResyncStep::List`] and [`ResyncStep::Inspect`]: what to send, by position of the entry.
    Wanted(Vec<(u32, MissingPart)>),
    /// To [`ResyncStep::Compare`]: positions of the blocks that differ.
    Blocks(Vec<u16>),
    /// There is no such directory or file.
    Absent,
}

/// What the target needs of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum MissingPart {
    /// A regular file's whole content: it is not there, or it is another one.
    Content,
    /// A comparison of the file's regions.
    Comparison,
    /// The entries of a directory that was not there.
    Entries,
    /// The extended attributes.
    Xattrs,
}

/// How the two copies differ at a place, as a verification has found.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum DifferenceKind {
    /// Also the length, the kind of the entry, or the target of a symbolic link.
    Content,
    /// Owner, mode, extended attributes or access control lists.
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
    /// The encoding, as an [`ItemKey`](super::stream) or a record of the mark log.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes and checks.
    ///
    /// # Errors
    /// [`RecordError`]: the sender or the log is broken.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        let item: Self = decode(bytes)?;
        item.place().check()?;
        Ok(item)
    }

    /// The same kind of item at another place.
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
    /// The encoding, as the body of an element.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Whether the target must send a [`StepAnswer`].
    pub const fn asks(&self) -> bool {
        matches!(
            self,
            Self::List { .. }
                | Self::Inspect { .. }
                | Self::Compare { .. }
                | Self::Link { .. }
                | Self::CompareLinked { .. }
        )
    }

    /// Decodes and checks.
    ///
    /// # Errors
    /// [`RecordError`]: the sender is broken or hostile; close the connection.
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
            | Self::Xattrs { .. } => {}
        }
        Ok(step)
    }

    pub const fn places(&self) -> [Option<&Location>; 2] {
        match self {
            Self::Renamed { from, to } | Self::Linked { from, to } => [Some(from), Some(to)],
            Self::List { directory, .. } => [Some(directory), None],
            Self::Inspect { at, .. }
            | Self::Xattrs { at }
            | Self::Remove { at }
            | Self::Link { at, .. } => [Some(at), None],
            Self::Names { .. } => [None, None],
            Self::Compare { file, .. }
            | Self::CompareLinked { file, .. }
            | Self::Create { file }
            | Self::Write { file, .. }
            | Self::Zero { file, .. }
            | Self::Finish { file, .. } => [Some(file), None],
        }
    }
}

impl StepAnswer {
    /// The encoding, as the body of an answer.
    pub fn encode(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes. Positions are checked where they are used.
    ///
    /// # Errors
    /// [`RecordError`]: the sender is broken or hostile; close the connection.
    pub fn decode(bytes: &[u8]) -> Result<Self, RecordError> {
        decode(bytes)
    }
}

impl ListedEntry {
    /// Bytes of the encoding, at most.
    pub fn encoded_len_max(&self) -> usize {
        let target = if let EntryKind::Symlink { target } = &self.kind { target.len() } else { 0 };
        self.name.len() + target + 128
    }

    fn check(&self, named: bool) -> Result<(), RecordError> {
        let name = &self.name;
        let good = name.len() <= NAME_BYTES_MAX
            && !name.contains(&b'/')
            && !name.contains(&0)
            && name != b"."
            && name != b".."
            && name.is_empty() != named;
        if !good {
            return Err(RecordError::Range { field: "name" });
        }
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
