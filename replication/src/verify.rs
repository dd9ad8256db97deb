//! The types behind `havre verify`, which compares the two copies while the application runs.
//!
//! Both nodes describe the same [`VerifiedItem`], and the primary compares the two descriptions.
//! There are two kinds of request:
//!
//! | request | when the item is read | if the descriptions differ |
//! |---|---|---|
//! | ordinary | at any time, outside the data path | An exact request follows. |
//! | exact | by the data path, at the same stream position on both nodes | The copies differ. |
//!
//! If the descriptions are equal, the item is fine. Exact requests ensure that the application's
//! writes cause no false alarms. Even an item that keeps changing is compared.
//!
//! | module | job |
//! |---|---|
//! | [`walk`] | chooses the next request, and compares the descriptions |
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

/// The maximum number of blocks in one request, which is two regions.
const QUESTION_BLOCKS_MAX: u64 = 2 * REGION_BYTES / BLOCK_BYTES;

/// An item that both nodes describe. A virtual disk is represented as a file with an empty path.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum VerifiedItem {
    Entry {
        place: Location,
    },
    /// The entries of a directory whose names sort after `after`, in name order.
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
    /// Whether both nodes read the item at the stream position at which the request is sent.
    pub is_exact: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum ItemDescription {
    Absent,
    Unreadable,
    Entry {
        entry: DescribedEntry,
        /// Whether the entry is a directory that holds excluded entries and no replicated file.
        holds_only_excluded: bool,
    },
    Listing {
        /// The listed entries. The list can be empty only if `ends` is true.
        entries: Vec<DescribedEntry>,
        ends: bool,
    },
    Content {
        /// One digest for each block, or `None` if the block cannot be read.
        digests: Vec<Option<Digest>>,
        /// The offset at which data continues after the range. Everything between the end of the
        /// range and this offset is a hole.
        next_data: u64,
    },
    SameFile(bool),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DescribedEntry {
    pub name: Vec<u8>,
    pub shape: EntryShape,
    /// A digest of the entry's kind and content. The content is the link target, the device number,
    /// or the data of a file that fits in one block. It is `None` if the entry cannot be read.
    pub content: Option<Digest>,
    /// A digest of the owner, mode and extended attributes. Times are not compared.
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
    /// The offset of the first block that was found to differ. It is set only for a disk or for a
    /// file with more than one block.
    pub offset: Option<u64>,
}

/// Reads one node's copy for a verification. Several threads use a reader at the same time.
pub trait CopyReader: Send + Sync {
    /// Returns the initial requests of a verification run as a stack, so the last request is sent
    /// first.
    fn beginning(&self) -> Vec<VerifyQuestion>;
    /// Describes an item. Reads bypass the page cache, because the data on the disk is what remains
    /// after a restart.
    fn describe(&self, item: &VerifiedItem) -> ItemDescription;
    /// Returns the number of bytes that a run compares. Returns `None` if `go_on` stopped the count
    /// by returning `false`.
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

    /// Returns whether the paths in a request from the peer stay inside the replicated directories.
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

/// Returns the digest of each block in `range`. `read` must fill the given slice from the given
/// offset and return the number of bytes read. Each slice consists of whole blocks, at most as many
/// as `buffer` holds.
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
