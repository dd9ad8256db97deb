//! Encodes labels and notes as text lines of a fixed length, so that each line can be overwritten
//! in place within one disk sector.

use std::path::Path;

use havre_core::replication::{
    label::{CopyLabel, NotedLabel},
    record::FileTime,
};

/// The length of a line, including the newline.
pub const LINE_BYTES: usize = 256;
const LABEL: &str = "havre-label 1";
const NOTE: &str = "havre-note 1";

/// This node's record of a directory's label.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct LabelNote {
    /// Digest of the directory's path.
    pub(super) place: u64,
    /// The label that was written last.
    pub(super) label: CopyLabel,
    /// The id of the label file. A copy or snapshot of the file has a different id.
    pub(super) inode: u64,
    /// Whether the directory was a mount point.
    pub(super) mounted: bool,
    /// Whether the data path shut down cleanly and nothing has been written since.
    pub(super) at_rest: bool,
    /// When the edition was written.
    pub(super) until: FileTime,
}

pub(super) fn encode(label: CopyLabel) -> Vec<u8> {
    line(format!("{LABEL} copy {:016x} edition {}", label.copy, label.edition))
}

/// Decodes a label. Returns `None` if the label is missing or damaged.
pub(super) fn decode(bytes: &[u8]) -> Option<CopyLabel> {
    let mut words = words(bytes, LABEL)?;
    let copy = u64::from_str_radix(words.nth(1)?, 16).ok()?;
    let edition = words.nth(1)?.parse().ok()?;
    Some(CopyLabel { copy, edition })
}

impl LabelNote {
    /// Returns the note for a directory about which nothing is known.
    pub(super) fn blank(place: u64) -> Self {
        let until = FileTime { seconds: 0, nanoseconds: 0 };
        let label = CopyLabel { copy: 0, edition: 0 };
        Self { place, label, inode: 0, mounted: false, at_rest: false, until }
    }

    /// Returns the fields that are needed to decide which copy the directory holds.
    pub(super) fn noted(&self) -> NotedLabel {
        NotedLabel { label: self.label, at_rest: self.at_rest }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let Self { place, label: CopyLabel { copy, edition }, inode, mounted, at_rest, until } =
            self;
        let FileTime { seconds, nanoseconds } = until;
        line(format!(
            "{NOTE} place {place:016x} copy {copy:016x} edition {edition} inode {inode} \
             mounted {mounted} rest {at_rest} until {seconds} {nanoseconds}"
        ))
    }

    pub(super) fn decode(bytes: &[u8]) -> Option<Self> {
        let mut words = words(bytes, NOTE)?;
        Some(Self {
            place: u64::from_str_radix(words.nth(1)?, 16).ok()?,
            label: CopyLabel {
                copy: u64::from_str_radix(words.nth(1)?, 16).ok()?,
                edition: words.nth(1)?.parse().ok()?,
            },
            inode: words.nth(1)?.parse().ok()?,
            mounted: words.nth(1)?.parse().ok()?,
            at_rest: words.nth(1)?.parse().ok()?,
            until: FileTime {
                seconds: words.nth(1)?.parse().ok()?,
                nanoseconds: words.next()?.parse().ok()?,
            },
        })
    }
}

/// Appends a digest to `text` and pads the result to the length of a line.
fn line(text: String) -> Vec<u8> {
    let text = format!("{text} # {:016x}", short(text.as_bytes()));
    assert!(text.len() < LINE_BYTES, "every field has a maximum length");
    format!("{text:<width$}\n", width = LINE_BYTES - 1).into_bytes()
}

/// Returns the words after the heading, or `None` if the line is damaged or has another heading.
fn words<'a>(bytes: &'a [u8], heading: &str) -> Option<impl Iterator<Item = &'a str>> {
    let text = std::str::from_utf8(bytes).ok()?;
    let (text, digest) = text.trim_end().rsplit_once(" # ")?;
    let whole = digest == format!("{:016x}", short(text.as_bytes()));
    text.strip_prefix(heading).filter(|_| whole).map(str::split_ascii_whitespace)
}

fn short(bytes: &[u8]) -> u64 {
    let hash = blake3::hash(bytes);
    u64::from_be_bytes(*hash.as_bytes().first_chunk().expect("a hash has 32 bytes"))
}

pub(super) fn digest(path: &Path) -> u64 {
    short(path.as_os_str().as_encoded_bytes())
}
