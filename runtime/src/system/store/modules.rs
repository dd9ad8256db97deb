//! The records of a node: one per module, and the number of the daemon's run.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
    time::{SystemTime, UNIX_EPOCH},
};

use havre_core::{
    checks_record::ChecksRecord,
    effect::{ModuleRecord, Record, SavedState},
    generation::CopyState,
    ids::ModuleId,
};

use serde::de::DeserializeOwned;

use super::{Store, StoreError};

/// What the names of records of checks begin with.
const CHECKS_PREFIX: &str = "checks-";
const MODULE_PREFIX: &str = "module-";
/// An empty record that only shows that records can be written.
const TRIAL: &str = "trial";

/// Durable records of a node's modules, in `STATE/records`.
#[derive(Debug, Clone)]
pub struct ModuleRecords {
    store: Store,
    /// Each lock is held while a record of its module is written.
    writes: Arc<Mutex<BTreeMap<ModuleId, Arc<Mutex<LastWrite>>>>>,
}

/// The name of the record whose last write has failed, if there is one.
type LastWrite = Option<String>;

impl ModuleRecords {
    /// Opens the records of a state directory.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open(state_dir: &Path) -> Result<Self, StoreError> {
        Ok(Self { store: Store::open(state_dir.join("records"))?, writes: Arc::default() })
    }

    /// Makes a record durable.
    ///
    /// # Errors
    /// The disk is full or failing.
    pub fn save(&self, record: &Record) -> Result<(), StoreError> {
        let (module, prefix, json) = match record {
            Record::Module { module, record } => {
                (module, MODULE_PREFIX, serde_json::to_vec_pretty(record))
            }
            Record::Checks { module, record } => {
                (module, CHECKS_PREFIX, serde_json::to_vec_pretty(record))
            }
        };
        let name = format!("{prefix}{}", module.0);
        self.alone(*module, |failed| {
            let written = self.store.write(&name, &json.expect("records are plain values"));
            *failed = written.is_err().then_some(name);
            written
        })
    }

    /// Finds out whether the records of a module can be written. After a write that has failed, or
    /// without room in reserve, it writes a record again as it is.
    ///
    /// # Errors
    /// Why they cannot.
    pub fn prove(&self, module: ModuleId) -> Result<(), StoreError> {
        let writes = self.writes_of(module);
        // A write that is under way may be slow on a busy disk, which is no failure.
        let has_failed = writes.try_lock().is_ok_and(|failed| failed.is_some());
        if !has_failed && self.store.looks_writable() {
            return Ok(());
        }
        self.alone(module, |failed| {
            let own = format!("{MODULE_PREFIX}{}", module.0);
            for name in failed.iter().filter(|name| **name != own).chain([&own]) {
                match self.store.read(name) {
                    Ok(Some(content)) => self.store.write(name, &content)?,
                    // The next write creates or replaces it.
                    Ok(None) | Err(StoreError::Damaged(_)) => self.store.write(TRIAL, &[])?,
                    Err(error) => return Err(error),
                }
            }
            *failed = None;
            Ok(())
        })
    }

    fn writes_of(&self, module: ModuleId) -> Arc<Mutex<LastWrite>> {
        let mut writes = self.writes.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(writes.entry(module).or_default())
    }

    fn alone<T>(&self, module: ModuleId, act: impl FnOnce(&mut LastWrite) -> T) -> T {
        act(&mut self.writes_of(module).lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads every record, and says which were damaged.
    ///
    /// A damaged record of checks begins anew: switches in their first position, nothing counted.
    ///
    /// The copy of a module with a damaged record counts as half copied: it is never taken for
    /// up to date, and is repaired by a full resynchronisation from the other node.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn load(&self) -> Result<(SavedState, Vec<String>), StoreError> {
        let mut saved = SavedState::default();
        let mut complaints = Vec::new();
        for name in self.store.names()? {
            if let Some(module) = name.strip_prefix(CHECKS_PREFIX).and_then(|n| n.parse().ok()) {
                let record = self.read(&name).unwrap_or_else(|error| {
                    complaints.push(error.to_string());
                    ChecksRecord::default()
                });
                saved.checks.insert(ModuleId(module), record);
                continue;
            }
            let Some(module) = name.strip_prefix(MODULE_PREFIX).and_then(|n| n.parse().ok()) else {
                continue;
            };
            let record = self.read(&name).unwrap_or_else(|error| {
                complaints.push(error.to_string());
                let mut record = ModuleRecord::blank();
                record.lineage.copy = CopyState::Inconsistent;
                record
            });
            saved.modules.insert(ModuleId(module), record);
        }
        Ok((saved, complaints))
    }

    /// Removes everything that is noted about a module.
    ///
    /// # Errors
    /// The operating system refuses.
    pub fn forget(&self, module: ModuleId) -> Result<(), StoreError> {
        let suffix = format!("-{}", module.0);
        self.alone(module, |failed| {
            *failed = None;
            let names = self.store.names()?;
            let mut own = names.iter().filter(|name| name.ends_with(&suffix));
            own.try_for_each(|name| self.store.remove(name))
        })
    }

    fn read<T: DeserializeOwned>(&self, name: &str) -> Result<T, StoreError> {
        let damaged = || StoreError::Damaged(self.store.path(name));
        let bytes = self.store.read(name)?.ok_or_else(damaged)?;
        serde_json::from_slice(&bytes).map_err(|_| damaged())
    }
}

/// The number of a new run of this member, durable before it is returned: larger than all before,
/// not below `floor`, and not below the milliseconds since 1970 that the clock shows. The records
/// that the last run left are durable then, too.
///
/// # Errors
/// The record is damaged or cannot be written.
pub fn next_run(state_dir: &Path, floor: u64) -> Result<u64, StoreError> {
    let store = Store::open(state_dir.join("records"))?;
    store.settle()?;
    let last = match store.read("run") {
        Ok(bytes) => bytes.and_then(|b| String::from_utf8(b).ok()).and_then(|t| t.parse().ok()),
        // A damaged counter must not stop the node: the clock keeps the number growing.
        Err(StoreError::Damaged(_)) => None,
        Err(error) => return Err(error),
    };
    let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let clock = u64::try_from(clock).unwrap_or(u64::MAX);
    let run = clock.max(floor).max(last.unwrap_or(0u64).saturating_add(1));
    store.write("run", run.to_string().as_bytes())?;
    Ok(run)
}
