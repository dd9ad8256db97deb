//! Stores and advances the labels of a module's directories, and this node's notes about them.
//!
//! A *label* is a file in a replicated directory. It holds a random id for this copy of the data
//! and a counter, the *edition*. A *note* is this node's record of the label that it wrote last.
//! Comparing the two reveals a directory that was replaced or restored. See
//! [`havre_core::replication::label`] for details.

use std::path::Path;

use havre_core::{
    replication::{
        label::{CopyIdentity, FoundLabel, LabelFileId, standing},
        record::FileTime,
    },
    rng::Rng,
};

mod line;

pub use line::LINE_BYTES;
use line::LabelNote;

/// The content and id of a directory's `.havre/label` file.
#[derive(Debug, Clone, Copy)]
pub struct LabelFile<'a> {
    pub content: &'a [u8],
    pub id: LabelFileId,
}

/// This node's notes about the labels of one module.
#[derive(Debug, Default)]
pub struct LabelNotes {
    notes: Vec<LabelNote>,
    /// The indices of the notes whose directories are in use, in the order of the calls to
    /// [`begin`](Self::begin).
    in_use: Vec<usize>,
}

/// The data to store for a new edition. The labels must be durable before the notes are written.
#[derive(Debug)]
pub struct LabelEdition {
    /// One label for each directory in use.
    pub labels: Vec<Vec<u8>>,
    pub notes: Vec<u8>,
}

impl LabelNotes {
    /// Decodes stored notes, and skips damaged notes.
    pub fn decode(stored: &[u8]) -> Self {
        let notes = stored.chunks(LINE_BYTES).filter_map(LabelNote::decode).collect();
        Self { notes, in_use: Vec::new() }
    }

    /// Replaces the notes in memory with the stored notes. The stored notes are older if a write
    /// has failed.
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

    /// Compares a directory's label with the note, and returns which copy the directory holds.
    pub fn judge(&self, directory: &Path, file: Option<LabelFile<'_>>) -> CopyIdentity {
        let Some(at) = self.position(directory) else { return CopyIdentity::Unlabelled };
        let note = &self.notes[at];
        let found = file.and_then(|file| {
            let in_place = file.id.is_noted_as(note.inode);
            Some(FoundLabel { label: line::decode(file.content)?, in_place })
        });
        standing(Some(note.noted()), found)
    }

    /// Returns whether `id` is the very file that this node last wrote as the directory's label.
    pub fn is_original(&self, directory: &Path, id: LabelFileId) -> bool {
        self.position(directory).is_some_and(|at| self.notes[at].inode == id.current)
    }

    /// Returns whether the directory was a mount point when it was last used.
    pub fn was_mount_point(&self, directory: &Path) -> bool {
        self.position(directory).is_some_and(|at| self.notes[at].mounted)
    }

    /// If the data path was killed, returns the time at which it wrote its last edition. Returns
    /// `None` after a clean shutdown.
    pub fn killed_after(&self) -> Option<FileTime> {
        self.notes.iter().filter(|note| !note.at_rest).map(|note| note.until).max()
    }

    /// Starts using a directory. The copy keeps its random id only if the label in `file` and this
    /// node's note contain the same id. To give the copy a new id, pass a `file` with empty
    /// content.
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
        (note.inode, note.mounted) = (file.id.current, mounted);
        self.in_use.push(at);
    }

    /// Notes that the label of a directory has a new file. `number` counts the directories in use.
    pub fn relabel(&mut self, number: usize, id: LabelFileId) {
        self.notes[self.in_use[number]].inode = id.current;
    }

    /// Stops using all directories.
    pub fn end(&mut self) {
        self.in_use.clear();
    }

    /// Advances the edition of each directory in use. `at_rest` says whether the data path has shut
    /// down cleanly.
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
