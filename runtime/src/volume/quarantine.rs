//! The durable records of a module's quarantine. The quarantine saves the files that a resync would
//! otherwise destroy. Replicated directories, block volumes and the API all use these records.
//!
//! | record in `STATE/volume/AM` | written by | holds |
//! |---|---|---|
//! | `quarantine-duty` | data path | [`QuarantineDuty`], from before a resync until its end |
//! | `quarantine-consent` | API | [`QuarantineConsent`], until the data path has used it |
//! | `quarantine-folders` | both | the quarantine folders, and how much of each is acknowledged |
//!
//! `AM` stands for the module's name. The data paths move the files, and
//! `havre_core::replication::quarantine` decides when an administrator must confirm.

mod client;
mod listing;
mod question;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
};

use havre_core::{replication::quarantine::CopyReplacement, status::QuarantinedFiles};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

pub use self::{
    listing::{QuarantineFolder, QuarantineReport, QuarantinedFile},
    question::QuarantineQuestion,
};
use crate::system::store::Store;

const DUTY: &str = "quarantine-duty";
const CONSENT: &str = "quarantine-consent";
const FOLDERS: &str = "quarantine-folders";

/// Serialises updates of the `quarantine-folders` record, which both the API and a data path
/// modify.
static FOLDERS_LOCK: Mutex<()> = Mutex::new(());

/// The modules whose resync waits for an administrator's answer, each identified by the folder of
/// its records. See [`QuarantineRecords::has_question`].
static WITH_QUESTION: Mutex<BTreeSet<PathBuf>> = Mutex::new(BTreeSet::new());

/// The obligation to quarantine the files that a resync overwrites or deletes. It survives
/// interruptions and restarts, and ends when the resync is complete or this node becomes primary.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuarantineDuty {
    /// The name of the quarantine folder. The folder is named after a generation of the data.
    pub name: String,
    /// The replicated directories to which the duty applies, each with the known sizes of both
    /// nodes' copies.
    pub directories: BTreeMap<PathBuf, CopyReplacement>,
    /// Whether the reason for the quarantine applies to all directories, as a split brain does.
    pub covers_history: bool,
    /// Whether the resync may proceed. It may if the sizes of the copies raised no concern, or if
    /// an administrator has confirmed the resync.
    pub is_cleared: bool,
    /// If this is set, the resync is paused until an administrator answers the question.
    pub question: Option<QuarantineQuestion>,
}

/// An administrator's answer to a [`QuarantineQuestion`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuarantineConsent {
    /// Replace the copy, and quarantine the files that differ.
    Quarantine,
    /// Replace the copy without quarantining any more of its files.
    Discard,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct FolderRecord {
    place: String,
    entries: u64,
    /// The number of entries that the folder had when it was acknowledged.
    acknowledged: u64,
}

/// Access to the records of one module.
#[derive(Debug, Clone)]
pub struct QuarantineRecords {
    folder: PathBuf,
}

impl QuarantineRecords {
    /// Opens the records in `folder`, which is the state directory of the module's volume.
    pub fn at(folder: &Path) -> Self {
        Self { folder: folder.to_owned() }
    }

    pub fn of_module(state_dir: &Path, module: &str) -> Self {
        Self { folder: state_dir.join("volume").join(module) }
    }

    /// Returns the name of the module, for use in the commands that messages suggest.
    pub fn module(&self) -> String {
        self.folder.file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    pub fn duty(&self) -> io::Result<Option<QuarantineDuty>> {
        let duty = self.read(DUTY)?;
        self.remember_question(duty.as_ref());
        Ok(duty)
    }

    pub fn save_duty(&self, duty: &QuarantineDuty) -> io::Result<()> {
        self.remember_question(Some(duty));
        self.write(DUTY, duty)
    }

    /// Removes the duty and any unused consent. This needs no free space.
    pub fn end_duty(&self) -> io::Result<()> {
        self.withdraw_consent()?;
        self.remember_question(None);
        self.remove(DUTY)
    }

    /// Returns whether the duty had a question when this process last read or saved it. This does
    /// not access the disk, so the node can report its status while the disk hangs.
    pub fn has_question(&self) -> bool {
        WITH_QUESTION.lock().unwrap_or_else(PoisonError::into_inner).contains(&self.folder)
    }

    fn remember_question(&self, duty: Option<&QuarantineDuty>) {
        let mut folders = WITH_QUESTION.lock().unwrap_or_else(PoisonError::into_inner);
        match duty.is_some_and(|duty| duty.question.is_some()) {
            true => folders.insert(self.folder.clone()),
            false => folders.remove(&self.folder),
        };
    }

    /// Returns the administrator's consent. A consent that cannot be read counts as not given.
    pub fn consent(&self) -> Option<QuarantineConsent> {
        self.read(CONSENT).ok().flatten()
    }

    pub fn give_consent(&self, consent: QuarantineConsent) -> io::Result<()> {
        self.write(CONSENT, &consent)
    }

    pub fn withdraw_consent(&self) -> io::Result<()> {
        self.remove(CONSENT)
    }

    /// Returns the question that is waiting for an administrator's answer, if there is one.
    pub fn open_question(&self) -> Option<QuarantineQuestion> {
        self.duty().ok()??.question.filter(|_| self.consent().is_none())
    }

    /// Records the quarantine folders that exist now, and returns those that are not acknowledged.
    pub fn note_folders(&self, found: Vec<QuarantinedFiles>) -> Vec<QuarantinedFiles> {
        let _alone = FOLDERS_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.folders();
        let record = |QuarantinedFiles { place, entries }| {
            let known = before.iter().find(|folder| folder.place == place);
            let acknowledged = known.map_or(0, |folder| folder.acknowledged.min(entries));
            FolderRecord { place, entries, acknowledged }
        };
        let folders: Vec<_> = found.into_iter().map(record).collect();
        if folders != before
            && let Err(error) = self.write(FOLDERS, &folders)
        {
            tracing::warn!(%error, "the list of quarantine folders cannot be saved");
        }
        unacknowledged(folders)
    }

    /// Returns the folders that had unacknowledged entries when their entries were last counted.
    pub fn unacknowledged(&self) -> Vec<QuarantinedFiles> {
        unacknowledged(self.folders())
    }

    /// Acknowledges these folders up to the given counts, and returns what is still unacknowledged.
    pub fn acknowledge(&self, seen: &[QuarantinedFiles]) -> io::Result<Vec<QuarantinedFiles>> {
        let _alone = FOLDERS_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
        let mut folders = self.folders();
        for QuarantinedFiles { place, entries } in seen.iter().cloned() {
            match folders.iter_mut().find(|folder| folder.place == place) {
                Some(folder) => folder.acknowledged = entries,
                None => folders.push(FolderRecord { place, entries, acknowledged: entries }),
            }
        }
        if !seen.is_empty() {
            self.write(FOLDERS, &folders)?;
        }
        Ok(unacknowledged(folders))
    }

    /// Returns the recorded folders. If the record is damaged, only the acknowledgements are lost,
    /// and the folders are reported again.
    fn folders(&self) -> Vec<FolderRecord> {
        self.read(FOLDERS).ok().flatten().unwrap_or_default()
    }

    /// Reads a JSON record in the volume's state directory.
    pub fn read<T: DeserializeOwned>(&self, name: &str) -> io::Result<Option<T>> {
        let text = self.store()?.read(name).map_err(io::Error::other)?;
        Ok(text.map(|text| serde_json::from_slice(&text)).transpose()?)
    }

    /// Durably replaces a JSON record in the volume's state directory.
    pub fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        self.store()?.write(name, &serde_json::to_vec(value)?).map_err(io::Error::other)
    }

    /// Removes a record. In most failovers the record does not exist. The disk is then only read,
    /// so the failover does not wait for a write.
    pub fn remove(&self, name: &str) -> io::Result<()> {
        let store = self.store()?;
        if matches!(store.read(name), Ok(None)) {
            return Ok(());
        }
        store.remove(name).map_err(io::Error::other)
    }

    fn store(&self) -> io::Result<Store> {
        Store::open(&self.folder).map_err(io::Error::other)
    }
}

fn unacknowledged(folders: Vec<FolderRecord>) -> Vec<QuarantinedFiles> {
    let open = folders.into_iter().filter(|folder| folder.entries > folder.acknowledged);
    open.map(|FolderRecord { place, entries, .. }| QuarantinedFiles { place, entries }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_acknowledgement_holds_until_the_folder_gets_more_files() {
        let state = tempfile::tempdir().expect("a temporary directory");
        let records = QuarantineRecords::at(state.path());
        let folder =
            |entries| vec![QuarantinedFiles { place: "/data/.havre/diverged/g1".into(), entries }];
        assert_eq!(records.note_folders(folder(5)), folder(5));
        assert_eq!(records.unacknowledged(), folder(5));
        assert_eq!(records.acknowledge(&folder(5)).expect("it is saved"), []);
        assert_eq!(records.note_folders(folder(5)), []);
        assert_eq!(records.note_folders(folder(2)), [], "three files were deleted");
        assert_eq!(records.note_folders(folder(3)), folder(3));
        assert_eq!(records.acknowledge(&folder(2)).expect("it is saved"), folder(3));
    }
}
