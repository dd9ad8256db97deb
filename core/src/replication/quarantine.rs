//! A pure function that decides whether an administrator must confirm before one copy replaces
//! another.
//!
//! The copy that a resync replaces may contain data that Havre did not replicate. In that case the
//! resync *quarantines* each file: it saves the file in a separate folder before overwriting or
//! deleting it. No data are lost that way, but two cases still need an administrator. In the first,
//! the incoming copy is so small that the wrong node is probably primary. In the second, the
//! quarantine would fill the disk. The data paths and the set-up wizard all use this rule.
//!
//! Source: docs/user/copies.md

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// If a copy is below both of these limits, it is quarantined without confirmation.
const SUBSTANTIAL_BYTES: u64 = 1 << 20;
const SUBSTANTIAL_FILES: u64 = 20;
/// A copy is "much smaller" if the other copy is more than this many times its size.
const MUCH_SMALLER_FACTOR: u64 = 4;
/// The free space that a quarantine must leave on its file system.
const RESERVE_BYTES: u64 = 16 << 20;

/// The size of one node's copy of a replicated directory.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CopySize {
    /// The number of entries other than directories.
    pub files: u64,
    pub bytes: u64,
    /// Whether counting was cut short, so that both numbers are lower bounds.
    pub is_partial: bool,
}

impl CopySize {
    /// Returns whether the copy is known to hold no files.
    pub const fn is_empty(self) -> bool {
        self.files == 0 && !self.is_partial
    }
}

/// The sizes of both copies in a resync that replaces a copy.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CopyReplacement {
    /// The secondary's copy, which is replaced.
    pub replaced: CopySize,
    /// The primary's copy, or `None` if the primary's release does not report its size.
    pub incoming: Option<CopySize>,
    /// The free space on the file system of the replaced copy, or `None` if it is unknown.
    pub free_bytes: Option<u64>,
    /// Whether the copies have a common history. If so, most files are probably equal and need no
    /// extra space.
    pub is_related: bool,
}

/// The reason why a replacement needs a confirmation.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum ReplacementConcern {
    /// An empty or much smaller copy would replace a substantial copy.
    MuchSmaller,
    /// The quarantined files and the incoming copy may not both fit on the disk.
    TooLittleRoom,
}

impl CopyReplacement {
    /// Returns the reason to ask for a confirmation, or `None` if the resync may start without one.
    pub fn concern(&self) -> Option<ReplacementConcern> {
        let (replaced, incoming) = (self.replaced, self.incoming?);
        let dwarfs = |large: u64, small: u64| large > small.saturating_mul(MUCH_SMALLER_FACTOR);
        let by_bytes =
            replaced.bytes >= SUBSTANTIAL_BYTES && dwarfs(replaced.bytes, incoming.bytes);
        let by_files = replaced.files >= SUBSTANTIAL_FILES
            && dwarfs(replaced.files, incoming.files)
            && replaced.bytes >= incoming.bytes;
        if !incoming.is_partial && (by_bytes || by_files) {
            return Some(ReplacementConcern::MuchSmaller);
        }
        let lacks_space = |free| is_room_short(replaced.bytes, incoming.bytes, free);
        (!self.is_related && self.free_bytes.is_some_and(lacks_space))
            .then_some(ReplacementConcern::TooLittleRoom)
    }
}

/// Returns whether too little space would remain after writing `needed_bytes` in addition to the
/// quarantine. Returns `false` if the quarantine is tiny, because such a quarantine cannot be the
/// cause of a full disk.
pub const fn is_room_short(quarantined_bytes: u64, needed_bytes: u64, free_bytes: u64) -> bool {
    quarantined_bytes >= SUBSTANTIAL_BYTES
        && needed_bytes.saturating_add(RESERVE_BYTES) > free_bytes
}

#[cfg(test)]
mod tests {
    use super::{ReplacementConcern::*, *};

    const MIB: u64 = 1 << 20;

    fn sides(replaced: (u64, u64), incoming: (u64, u64)) -> CopyReplacement {
        let size = |(files, bytes)| CopySize { files, bytes, is_partial: false };
        CopyReplacement {
            replaced: size(replaced),
            incoming: Some(size(incoming)),
            free_bytes: Some(1_000 * MIB),
            is_related: false,
        }
    }

    #[test]
    fn an_empty_or_much_smaller_copy_needs_a_confirmation() {
        assert_eq!(sides((50, 800), (0, 0)).concern(), Some(MuchSmaller));
        assert_eq!(sides((4, 7 * MIB), (3, 177)).concern(), Some(MuchSmaller));
    }

    #[test]
    fn everyday_replacements_need_no_confirmation() {
        assert_eq!(sides((0, 0), (0, 0)).concern(), None);
        assert_eq!(sides((5, 9_000), (0, 0)).concern(), None);
        assert_eq!(sides((900, 40 * MIB), (950, 41 * MIB)).concern(), None);
        assert_eq!(sides((50, 800), (1, 100 * MIB)).concern(), None);
        assert_eq!(sides((5, 9_000), (1, 5_000 * MIB)).concern(), None);
    }

    #[test]
    fn a_size_that_is_unknown_or_a_lower_bound_is_never_called_much_smaller() {
        let full = sides((500, 100 * MIB), (1, 1));
        assert_eq!(CopyReplacement { incoming: None, ..full }.concern(), None);
        let incoming = Some(CopySize { files: 1, bytes: 1, is_partial: true });
        assert_eq!(CopyReplacement { incoming, ..full }.concern(), None);
    }

    #[test]
    fn unrelated_copies_must_both_fit_on_the_disk() {
        let tight = sides((9, 900 * MIB), (9, 990 * MIB));
        assert_eq!(tight.concern(), Some(TooLittleRoom));
        assert_eq!(CopyReplacement { is_related: true, ..tight }.concern(), None);
        assert_eq!(CopyReplacement { free_bytes: None, ..tight }.concern(), None);
    }
}
