//! Compares the two copies while the application runs: the vocabulary of `havre verify`.
//!
//! Both nodes describe the same [`VerifiedItem`], and the primary compares the descriptions.
//!
//! | question | when it is read | equal | different |
//! |---|---|---|---|
//! | ordinary | at any time, beside the data path | the item is fine | asked again, exactly |
//! | exact | by the data path, at one position of the stream | the item is fine | a difference |
//!
//! So activity causes no false alarm, and no part is left out because it keeps changing.
//!
//! | module | job |
//! |---|---|
//! | [`walk`] | decides what is asked next, and judges the descriptions |
//! | [`reader`] | describes the items of replicated directories |
//! | [`repair`] | prepares the secondary's directories for the resync that repairs them |
//!
//! Source: docs/adr/0019-online-verification.md

pub mod reader;
pub mod repair;
pub mod walk;

use std::ops::Range;

pub use havre_core::replication::item::DifferenceKind;
use havre_core::replication::{
    item::{BLOCK_BYTES, Digest, REGION_BYTES},
    record::Location,
};
use serde::{Deserialize, Serialize};

/// A question covers two regions at most.
const QUESTION_BLOCKS_MAX: u64 = 2 * REGION_BYTES / BLOCK_BYTES;

/// A virtual disk is the file whose place has an empty path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerifiedItem {
    Entry {
        place: Location,
    },
    /// The next entries of a directory, in the order of their names.
    Listing {
        directory: Location,
        after: Vec<u8>,
    },
    Content {
        file: Location,
        range: Range<u64>,
    },
    /// Whether two names are hard links of one file.
    SameFile {
        place: Location,
        other: Location,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerifyQuestion {
    pub item: VerifiedItem,
    /// Both nodes read it at the position of the stream at which it is sent.
    pub is_exact: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemDescription {
    Absent,
    Unreadable,
    Entry {
        entry: DescribedEntry,
        /// It is a directory that holds excluded entries and no replicated file.
        holds_only_excluded: bool,
    },
    Listing {
        /// Not empty unless the listing ends.
        entries: Vec<DescribedEntry>,
        ends: bool,
    },
    Content {
        /// One for each block; `None` if the block cannot be read.
        digests: Vec<Option<Digest>>,
        /// Between the end of the range and this offset there is only a hole.
        next_data: u64,
    },
    SameFile(bool),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribedEntry {
    pub name: Vec<u8>,
    pub shape: EntryShape,
    /// Of its kind, and of a link's target, a device's number or the content of a file that has one
    /// block. `None` if the entry cannot be read.
    pub content: Option<Digest>,
    /// Of owner, mode and extended attributes. Times are not compared.
    pub attributes: Digest,
    pub inode: u64,
    pub is_linked: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryShape {
    Directory,
    File { size: u64 },
    Other,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CopySide {
    Primary,
    Secondary,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyDifference {
    pub place: Location,
    pub kind: DifferenceKind,
    /// The first block that was found to differ, if it is one of a larger file or of a disk.
    pub offset: Option<u64>,
}

/// What one node reads of its copy. Several threads use it at once.
pub trait CopyReader: Send + Sync {
    /// The questions with which a run begins, the first one last.
    fn beginning(&self) -> Vec<VerifyQuestion>;
    /// Reads past the page cache, because the disk is what a restart finds.
    fn describe(&self, item: &VerifiedItem) -> ItemDescription;
    /// The bytes that a run compares; `None` if `go_on` has ended the count.
    fn size(&self, go_on: &dyn Fn() -> bool) -> Option<u64>;
}

impl VerifiedItem {
    pub const fn place(&self) -> &Location {
        match self {
            Self::Entry { place } | Self::SameFile { place, .. } => place,
            Self::Listing { directory, .. } => directory,
            Self::Content { file, .. } => file,
        }
    }

    /// Whether a question from the peer stays inside the replicated directories.
    pub fn is_well_formed(&self) -> bool {
        let other = if let Self::SameFile { other, .. } = self { other } else { self.place() };
        self.place().check().and(other.check()).is_ok()
    }

    pub const fn exactly(self) -> VerifyQuestion {
        VerifyQuestion { item: self, is_exact: true }
    }

    pub const fn at_any_time(self) -> VerifyQuestion {
        VerifyQuestion { item: self, is_exact: false }
    }
}

/// The digests of the blocks of `range`. `read` fills its argument from an offset on, and returns
/// how many bytes there were; it gets whole blocks, as many as `buffer` holds.
pub fn block_digests(
    range: &Range<u64>,
    (buffer, block_bytes): (&mut [u8], u64),
    mut read: impl FnMut(&mut [u8], u64) -> std::io::Result<usize>,
) -> Vec<Option<Digest>> {
    let blocks = range.end.saturating_sub(range.start).div_ceil(block_bytes);
    let (count, block) = (blocks.min(QUESTION_BLOCKS_MAX) as usize, block_bytes as usize);
    let mut digests = Vec::with_capacity(count);
    while digests.len() < count {
        let offset = range.start.saturating_add(digests.len() as u64 * block_bytes);
        let wanted = ((count - digests.len()) * block).min(buffer.len());
        let len = read(&mut buffer[..wanted], offset).ok();
        digests.extend((0..wanted).step_by(block).map(|at| {
            let end = len?.min(at + block);
            Some(crate::files::resync::scan::digest(&buffer[at.min(end)..end]))
        }));
    }
    digests
}
