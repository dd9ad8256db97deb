//! Tracks what the target (the secondary) must flush: either a few open files, or the whole file
//! systems.

use havre_core::replication::record::{AttributeTarget, FileId, ReplicatedChange};

/// The maximum number of files that are flushed individually. If more files have changed, or if any
/// name has changed, the whole file systems are synced.
const FLUSHED_FEW: usize = 4;

/// The changes since the last sync.
#[derive(Debug, Default)]
pub(super) struct UnflushedChanges {
    pub(super) files: Vec<ChangedFile>,
    /// Whether flushing `files` is not enough, because names have changed or some files cannot be
    /// flushed individually.
    pub(super) everything: bool,
}

/// An open file that changed.
#[derive(Debug)]
pub(super) struct ChangedFile {
    pub(super) id: FileId,
    /// Whether only the file's data has changed, and not its attributes.
    pub(super) only_data: bool,
}

impl UnflushedChanges {
    /// Records a change that was applied.
    pub(super) fn note(&mut self, change: &ReplicatedChange) {
        match change {
            ReplicatedChange::Write { id, .. } => self.note_file(*id, true),
            ReplicatedChange::CopyRange { to, .. } => self.note_file(*to, true),
            ReplicatedChange::Truncate { id, .. }
            | ReplicatedChange::Allocate { id, .. }
            | ReplicatedChange::SetMode { target: AttributeTarget::Id(id), .. }
            | ReplicatedChange::SetOwner { target: AttributeTarget::Id(id), .. }
            | ReplicatedChange::SetXattr { target: AttributeTarget::Id(id), .. }
            | ReplicatedChange::RemoveXattr { target: AttributeTarget::Id(id), .. } => {
                self.note_file(*id, false)
            }
            // A changed timestamp alone does not justify a full sync. It becomes durable with the
            // next sync.
            ReplicatedChange::Open { .. }
            | ReplicatedChange::Sync { .. }
            | ReplicatedChange::SetTimes { .. } => {}
            // A file that is closed before it is flushed can no longer be flushed individually.
            ReplicatedChange::Close { id } => {
                self.everything |= self.files.iter().any(|f| f.id == *id)
            }
            _ => self.everything = true,
        }
        if self.everything {
            self.files.clear();
        }
    }

    fn note_file(&mut self, id: FileId, only_data: bool) {
        match self.files.iter_mut().find(|file| file.id == id) {
            Some(file) => file.only_data &= only_data,
            None => {
                self.files.push(ChangedFile { id, only_data });
                self.everything |= self.files.len() > FLUSHED_FEW;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use havre_core::replication::record::Location;

    use super::*;

    fn after(changes: &[ReplicatedChange]) -> UnflushedChanges {
        let mut dirty = UnflushedChanges::default();
        changes.iter().for_each(|change| dirty.note(change));
        dirty
    }

    #[test]
    fn changes_of_an_open_file_flush_that_file_alone() {
        let id = FileId(7);
        let write = ReplicatedChange::Write { id, offset: 0, len: 4 };
        let dirty = after(&[write.clone(), write.clone()]);
        assert!(!dirty.everything && dirty.files.len() == 1 && dirty.files[0].only_data);
        let dirty = after(&[
            write,
            ReplicatedChange::SetMode { target: AttributeTarget::Id(id), mode: 0o600 },
        ]);
        assert!(!dirty.everything && dirty.files.len() == 1 && !dirty.files[0].only_data);
    }

    #[test]
    fn names_and_files_that_are_not_open_make_everything_dirty() {
        let place = Location { root: 0, path: b"a".to_vec() };
        let named =
            ReplicatedChange::SetMode { target: AttributeTarget::Path(place.clone()), mode: 0o600 };
        assert!(after(&[named]).everything);
        assert!(after(&[ReplicatedChange::Unlink { location: place }]).everything);
        let write = ReplicatedChange::Write { id: FileId(7), offset: 0, len: 4 };
        assert!(after(&[write, ReplicatedChange::Close { id: FileId(7) }]).everything);
    }
}
