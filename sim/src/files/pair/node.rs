//! What a node keeps over a restart: its file system and its write-intent log.

use std::sync::{Arc, LazyLock, Mutex, MutexGuard, PoisonError};

use havre_core::{config::module::ReplicatedConfig, rng::Rng};
use havre_replication::files::{
    directories::ReplicatedDirectories,
    dirty_set::{AppendError, DirtySet, IntentLog},
    exclusions::ExcludedEntries,
    geometry::FileGeometry,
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

#[derive(Debug, Clone, Default)]
struct MemoryLog(Arc<Mutex<Vec<Vec<u8>>>>);

impl MemoryLog {
    fn records(&self) -> MutexGuard<'_, Vec<Vec<u8>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn fork(&self) -> Self {
        Self(Arc::new(Mutex::new(self.records().clone())))
    }
}

impl IntentLog for MemoryLog {
    fn append(&mut self, records: &[Vec<u8>]) -> Result<(), AppendError> {
        self.records().extend_from_slice(records);
        Ok(())
    }

    fn replace(&mut self, records: &[Vec<u8>]) -> Result<(), AppendError> {
        *self.records() = records.to_vec();
        Ok(())
    }
}

/// Clones are the same node.
#[derive(Debug, Clone)]
pub(super) struct FileNode {
    pub(super) fs: SimulatedFileSystem,
    log: MemoryLog,
}

impl FileNode {
    pub(super) fn new(clock: i64) -> Self {
        Self { fs: SimulatedFileSystem::new(clock), log: MemoryLog::default() }
    }

    pub(super) fn fork(&self) -> Self {
        Self { fs: self.fs.fork(), log: self.log.fork() }
    }

    pub(super) fn after_power_cut(&self, rng: &mut Rng) -> Self {
        Self { fs: self.fs.after_power_cut(rng), log: self.log.fork() }
    }

    pub(super) fn places(&self) -> ReplicatedDirectories {
        ReplicatedDirectories::new([(self.fs.root(), EXCLUDED.clone())]).with_geometry(GEOMETRY)
    }

    pub(super) fn dirty_set(&self) -> DirtySet {
        let records = self.log.records().clone();
        DirtySet::recovered(Box::new(self.log.clone()), &records, false).expect("it is whole")
    }
}
