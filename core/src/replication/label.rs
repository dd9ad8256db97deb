//! A pure function that decides whether a replicated directory still holds the copy of the data
//! that this node expects.
//!
//! Each node stores a record of a module's state. The record describes *this node's* copy, but
//! cannot show whether that copy is still present. The disk may have been unmounted, replaced,
//! formatted or restored from a backup. Each copy therefore stores a *label* next to its data. The
//! label has a random id and an *edition*. The edition increases whenever the data path starts or
//! stops, and every few seconds while data are written.
//!
//! The node also stores the label's last value next to the module's record. That stored value is
//! the *note*. The label is always written before the note. If the label is older than the note,
//! the copy must therefore have been restored from a backup.

use crate::mutant::{self, Mutant};

/// The label that is stored next to a copy's data.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CopyLabel {
    /// The id of the copy, chosen at random when the copy is first labelled. It is never 0.
    pub copy: u64,
    /// A counter that is higher for newer states of the copy.
    pub edition: u64,
}

/// The node's note of the label that its copy last had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NotedLabel {
    pub label: CopyLabel,
    /// Whether the data path shut down cleanly and nothing was written since. If so, the copy may
    /// safely be moved to another disk together with its label.
    pub at_rest: bool,
}

/// The numbers that tell the file which holds a label from its copies and snapshots. They survive
/// reboots and renames.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LabelFileId {
    /// The number that the node stores in its note.
    pub current: u64,
    /// The number that release de88f15 stored. A snapshot of the file may have the same number.
    pub released: u64,
}

impl LabelFileId {
    /// Returns the id of a file for which all releases store the same number.
    pub const fn plain(number: u64) -> Self {
        Self { current: number, released: number }
    }

    /// Returns whether a note with the given number was written for this file.
    pub const fn is_noted_as(self, noted: u64) -> bool {
        noted == self.current || noted == self.released
    }
}

/// A label that was read from a replicated directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FoundLabel {
    pub label: CopyLabel,
    /// Whether the label was found where this node last wrote it. If not, someone has copied the
    /// label and the data to a new place.
    pub in_place: bool,
}

/// The content of a replicated directory, compared with this node's record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum CopyIdentity {
    /// The copy that the record describes.
    Known,
    /// The node has no note of a label. Either the module is starting for the first time, or Havre
    /// has just been updated.
    Unlabelled,
    /// A different copy.
    Other,
    /// An earlier state of the expected copy.
    Older,
    /// A duplicate of the expected copy. The duplicate was made while the copy was in use.
    Moved,
    /// No labelled copy. The directory is empty or has never been labelled.
    Missing,
}

impl CopyIdentity {
    /// Returns whether the directory holds something other than the copy that the record describes.
    pub const fn is_foreign(self) -> bool {
        matches!(self, Self::Other | Self::Older | Self::Moved | Self::Missing)
    }
}

/// Compares the label that was found in the directory with the noted label.
pub fn standing(noted: Option<NotedLabel>, found: Option<FoundLabel>) -> CopyIdentity {
    if mutant::active(Mutant::LabelIgnored) {
        return CopyIdentity::Known;
    }
    match (noted, found) {
        (None, _) => CopyIdentity::Unlabelled,
        (Some(_), None) => CopyIdentity::Missing,
        (Some(noted), Some(found)) if found.label.copy != noted.label.copy => CopyIdentity::Other,
        (Some(noted), Some(found)) if found.label.edition < noted.label.edition => {
            CopyIdentity::Older
        }
        (Some(noted), Some(found)) if !found.in_place && !noted.at_rest => CopyIdentity::Moved,
        (Some(_), Some(_)) => CopyIdentity::Known,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LABEL: CopyLabel = CopyLabel { copy: 7, edition: 5 };

    fn judged(at_rest: bool, copy: u64, edition: u64, in_place: bool) -> CopyIdentity {
        let found = FoundLabel { label: CopyLabel { copy, edition }, in_place };
        standing(Some(NotedLabel { label: LABEL, at_rest }), Some(found))
    }

    #[test]
    fn a_copy_is_known_by_its_label_also_after_a_crash_between_label_and_note() {
        for at_rest in [false, true] {
            assert_eq!(judged(at_rest, 7, 5, true), CopyIdentity::Known);
            assert_eq!(judged(at_rest, 7, 6, true), CopyIdentity::Known);
        }
        assert_eq!(
            judged(true, 7, 5, false),
            CopyIdentity::Known,
            "the copy was moved after a clean shutdown"
        );
    }

    #[test]
    fn any_other_content_is_foreign() {
        let noted = Some(NotedLabel { label: LABEL, at_rest: true });
        assert_eq!(standing(noted, None), CopyIdentity::Missing);
        assert_eq!(judged(true, 8, 5, true), CopyIdentity::Other);
        assert_eq!(judged(true, 7, 4, true), CopyIdentity::Older);
        assert_eq!(judged(false, 7, 5, false), CopyIdentity::Moved);
        for found in
            [CopyIdentity::Missing, CopyIdentity::Other, CopyIdentity::Older, CopyIdentity::Moved]
        {
            assert!(found.is_foreign());
        }
    }

    #[test]
    fn a_node_without_a_note_accepts_any_content() {
        let found = FoundLabel { label: LABEL, in_place: false };
        assert_eq!(standing(None, None), CopyIdentity::Unlabelled);
        assert_eq!(standing(None, Some(found)), CopyIdentity::Unlabelled);
        assert!(!CopyIdentity::Unlabelled.is_foreign() && !CopyIdentity::Known.is_foreign());
    }
}
