//! The state that a node keeps across a restart: its file system, its write-intent log, and its
//! label (the file that identifies a copy of the data).

use std::{
    io,
    path::Path,
    sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError},
};

use havre_core::{config::module::ReplicatedConfig, replication::record::FileTime, rng::Rng};
use havre_replication::files::{
    directories::ReplicatedDirectories,
    dirty_set::DirtySet,
    exclusions::ExcludedEntries,
    geometry::FileGeometry,
    intent_log::{IntentLog, IntentLogFile, IntentLogFiles},
    labels::{LabelFile, LabelNotes},
};

use crate::files::fs::SimulatedFileSystem;

pub(super) const GEOMETRY: FileGeometry = FileGeometry { region_bytes: 4, block_bytes: 2 };

static EXCLUDED: LazyLock<ExcludedEntries> = LazyLock::new(|| {
    let config = ReplicatedConfig {
        excluded_paths: vec!["x".into(), "d/x".into()],
        excluded_names: vec!["[.]tmp$".into()],
        ..ReplicatedConfig::default()
    };
    ExcludedEntries::new(&config).expect("the expression is valid")
});

/// The write-intent log is kept small, so that it is compacted even during a short script.
const LOG_BLOCK_BYTES: usize = 64;
const LOG_BLOCKS: usize = 48;

#[derive(Debug, Clone)]
struct MemoryFile(Arc<Mutex<Vec<u8>>>);

impl MemoryFile {
    fn of(bytes: Vec<u8>) -> Self {
        Self(Arc::new(Mutex::new(bytes)))
    }

    fn bytes(&self) -> MutexGuard<'_, Vec<u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl IntentLogFile for MemoryFile {
    fn read(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        buffer.copy_from_slice(&self.bytes()[offset as usize..][..buffer.len()]);
        Ok(())
    }

    fn write(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.bytes()[offset as usize..][..bytes.len()].copy_from_slice(bytes);
        Ok(())
    }
}

/// The durable state of a node. Clones share the file system and the write-intent log.
#[derive(Debug, Clone)]
pub(super) struct FileNode {
    pub(super) fs: SimulatedFileSystem,
    log: [MemoryFile; 2],
    label: Vec<u8>,
    notes: Vec<u8>,
}

impl FileNode {
    pub(super) fn new(clock: i64) -> Self {
        let log = [(); 2].map(|()| MemoryFile::of(vec![0; LOG_BLOCKS * LOG_BLOCK_BYTES]));
        Self { fs: SimulatedFileSystem::new(clock), log, label: Vec::new(), notes: Vec::new() }
    }

    fn fork_log(&self) -> [MemoryFile; 2] {
        self.log.each_ref().map(|file| MemoryFile::of(file.bytes().clone()))
    }

    pub(super) fn fork(&self) -> Self {
        Self { fs: self.fs.fork(), log: self.fork_log(), ..self.clone() }
    }

    pub(super) fn after_power_cut(&self, rng: &mut Rng) -> Self {
        Self { fs: self.fs.after_power_cut(rng), log: self.fork_log(), ..self.clone() }
    }

    /// Checks the label and writes a new version of it, as a daemon does at each start. The node
    /// also records that version in `notes`. One call in four simulates a crash before `notes` is
    /// saved.
    ///
    /// Returns `false` if the node mistakes its own copy for a foreign copy, or if it would mistake
    /// a backup for its current copy.
    pub(super) fn renew_label(&mut self, rng: &mut Rng) -> bool {
        let (directory, backup) = (Path::new("/data"), self.label.clone());
        let file = LabelFile {
            content: &backup,
            id: havre_core::replication::label::LabelFileId::plain(1),
        };
        let mut notes = LabelNotes::decode(&self.notes);
        let is_own = !notes.judge(directory, Some(file)).is_foreign();
        notes.begin(directory, file, false, rng);
        let edition = notes.next_edition(FileTime { seconds: 0, nanoseconds: 0 }, false);
        self.label = edition.labels.concat();
        if rng.next_u64().is_multiple_of(4) {
            return is_own;
        }
        self.notes = edition.notes;
        is_own && LabelNotes::decode(&self.notes).judge(directory, Some(file)).is_foreign()
    }

    pub(super) fn places(&self) -> ReplicatedDirectories {
        ReplicatedDirectories::new([(self.fs.root(), EXCLUDED.clone())]).with_geometry(GEOMETRY)
    }

    pub(super) fn dirty_set(&self) -> DirtySet {
        let place = IntentLogFiles {
            files: self.log.clone().map(|file| Box::new(file) as _),
            lacks_one: false,
            block_bytes: LOG_BLOCK_BYTES,
            capacity_blocks: LOG_BLOCKS,
        };
        // Derive the seed from the nonces in the two log headers, so that the log gets new nonces
        // each time it is opened.
        let nonce = |file: &MemoryFile| u64::from_le_bytes(file.bytes().as_chunks().0[2]);
        let seed = nonce(&self.log[0]) ^ nonce(&self.log[1]).rotate_left(1);
        let loaded = IntentLog::open(place, Rng::new(seed)).expect("it can be read");
        assert!(!loaded.rotten, "nothing damages the log here");
        DirtySet::recovered(loaded).expect("it can be written")
    }
}
