//! The labels of a module's directories, and this node's notes of them: their stored form, and how
//! names and editions advance. [`havre_core::replication::label`] explains what they are for.

use std::path::Path;

use havre_core::{
    replication::{
        label::{CopyIdentity, FoundLabel, standing},
        record::FileTime,
    },
    rng::Rng,
};

mod line;

pub use line::LINE_BYTES;
use line::LabelNote;

/// The file `.havre/label` of a directory, as it is found.
#[derive(Debug, Clone, Copy)]
pub struct LabelFile<'a> {
    pub content: &'a [u8],
    pub inode: u64,
}

/// What this node has noted of the labels of one module.
#[derive(Debug, Default)]
pub struct LabelNotes {
    notes: Vec<LabelNote>,
    /// Positions of the notes whose directories are in use, in the order of
    /// [`begin`](Self::begin).
    in_use: Vec<usize>,
}

/// What to store for a new edition. The labels must be durable before the notes are written.
#[derive(Debug)]
pub struct LabelEdition {
    /// One for each directory in use.
    pub labels: Vec<Vec<u8>>,
    pub notes: Vec<u8>,
}

impl LabelNotes {
    /// Reads stored notes, and leaves damaged ones out.
    pub fn decode(stored: &[u8]) -> Self {
        let notes = stored.chunks(LINE_BYTES).filter_map(LabelNote::decode).collect();
        Self { notes, in_use: Vec::new() }
    }

    /// Replaces the notes by the stored ones, which are older if writing has failed.
    pub fn replace(&mut self, stored: Self) {
        if self.in_use.is_empty() {
            self.notes.clear();
        }
        for note in stored.notes {
            match self.notes.iter_mut().find(|known| known.place == note.place) {
                Some(known) => *known = note,
                None => self.notes.push(note),
            }
        }
    }

    fn position(&self, directory: &Path) -> Option<usize> {
        let place = line::digest(directory);
        self.notes.iter().position(|note| note.place == place)
    }

    /// Says which copy a directory holds.
    pub fn judge(&self, directory: &Path, file: Option<LabelFile<'_>>) -> CopyIdentity {
        let Some(at) = self.position(directory) else { return CopyIdentity::Unlabelled };
        let note = &self.notes[at];
        let found = file.and_then(|file| {
            let in_place = file.inode == note.inode;
            Some(FoundLabel { label: line::decode(file.content)?, in_place })
        });
        standing(Some(note.noted()), found)
    }

    /// Whether a file system began at the directory when it was last used.
    pub fn was_mount_point(&self, directory: &Path) -> bool {
        self.position(directory).is_some_and(|at| self.notes[at].mounted)
    }

    /// The time of the last edition, if the data path was killed after it.
    pub fn killed_after(&self) -> Option<FileTime> {
        self.notes.iter().filter(|note| !note.at_rest).map(|note| note.until).max()
    }

    /// Takes a directory into use. Its copy keeps its name only if `file` has the noted one; leave
    /// the content out to give it a new name.
    pub fn begin(&mut self, directory: &Path, file: LabelFile<'_>, mounted: bool, rng: &mut Rng) {
        let at = self.position(directory).unwrap_or_else(|| {
            self.notes.push(LabelNote::blank(line::digest(directory)));
            self.notes.len() - 1
        });
        let note = &mut self.notes[at];
        match line::decode(file.content).filter(|there| there.copy == note.label.copy) {
            Some(there) => note.label.edition = note.label.edition.max(there.edition),
            None => note.label.copy = rng.next_u64().max(1),
        }
        (note.inode, note.mounted) = (file.inode, mounted);
        self.in_use.push(at);
    }

    /// Takes all directories out of use.
    pub fn end(&mut self) {
        self.in_use.clear();
    }

    /// Advances the edition of each directory in use. `at_rest`: the data path has ended in order.
    pub fn next_edition(&mut self, now: FileTime, at_rest: bool) -> LabelEdition {
        let advance = |at: &usize| {
            let note = &mut self.notes[*at];
            note.label.edition += 1;
            (note.at_rest, note.until) = (at_rest, now);
            line::encode(note.label)
        };
        let labels = self.in_use.iter().map(advance).collect();
        LabelEdition { labels, notes: self.notes.iter().flat_map(LabelNote::encode).collect() }
    }
}
