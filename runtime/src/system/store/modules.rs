//! The durable records of a node: the state of each module and of its checks, and the number of the
//! daemon's current run.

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

/// The name prefix of the records of checks.
const CHECKS_PREFIX: &str = "checks-";
const MODULE_PREFIX: &str = "module-";
/// The name of an empty record that is written only to test the store.
const TRIAL: &str = "trial";

/// The durable records of a node's modules, in `STATE/records`.
#[derive(Debug, Clone)]
pub struct ModuleRecords {
    store: Store,
    /// One lock for each module, which is held while a record of that module is written.
    writes: Arc<Mutex<BTreeMap<ModuleId, Arc<Mutex<LastWrite>>>>>,
}

/// The name of the record whose last write failed, if any.
type LastWrite = Option<String>;

impl ModuleRecords {
    /// Opens the records of a state directory.
    ///
    /// # Errors
    /// The directory cannot be created.
    pub fn open(state_dir: &Path) -> Result<Self, StoreError> {
        Ok(Self { store: Store::open(state_dir.join("records"))?, writes: Arc::default() })
    }

    /// Writes a record durably.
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
        self.with_write_lock(*module, |failed| {
            let written = self.store.write(&name, &json.expect("records are plain values"));
            *failed = written.is_err().then_some(name);
            written
        })
    }

    /// Checks that the records of a module can be written. Normally the check writes nothing. If
    /// the last write failed or the store looks unwritable, it rewrites a record with its current
    /// content.
    ///
    /// # Errors
    /// The records cannot be written.
    pub fn prove(&self, module: ModuleId) -> Result<(), StoreError> {
        let writes = self.writes_of(module);
        // Do not wait for a write in progress. It may be slow on a busy disk, which is not a
        // failure.
        let has_failed = writes.try_lock().is_ok_and(|failed| failed.is_some());
        if !has_failed && self.store.looks_writable() {
            return Ok(());
        }
        self.with_write_lock(module, |failed| {
            let own = format!("{MODULE_PREFIX}{}", module.0);
            for name in failed.iter().filter(|name| **name != own).chain([&own]) {
                match self.store.read(name) {
                    Ok(Some(content)) => self.store.write(name, &content)?,
                    // There is nothing to rewrite, so test the store with an empty record. The next
                    // real write creates or replaces the record `name`.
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

    fn with_write_lock<T>(&self, module: ModuleId, act: impl FnOnce(&mut LastWrite) -> T) -> T {
        act(&mut self.writes_of(module).lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Reads all records. Also returns an error message for each damaged record.
    ///
    /// A damaged record of checks is reset: the maintenance switches return to their defaults and
    /// the counters to zero.
    ///
    /// If a module's record is damaged, its copy of the data counts as inconsistent. The copy is
    /// then never considered up to date, and is repaired by a full resync from the other node.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn load(&self) -> Result<(SavedState, Vec<String>), StoreError> {
        let mut saved = SavedState::default();
        let mut errors = Vec::new();
        for name in self.store.names()? {
            if let Some(module) = name.strip_prefix(CHECKS_PREFIX).and_then(|n| n.parse().ok()) {
                let record = self.read(&name).unwrap_or_else(|error| {
                    errors.push(error.to_string());
                    ChecksRecord::default()
                });
                saved.checks.insert(ModuleId(module), record);
                continue;
            }
            let Some(module) = name.strip_prefix(MODULE_PREFIX).and_then(|n| n.parse().ok()) else {
                continue;
            };
            let record = self.read(&name).unwrap_or_else(|error| {
                errors.push(error.to_string());
                let mut record = ModuleRecord::blank();
                record.lineage.copy = CopyState::Inconsistent;
                record
            });
            saved.modules.insert(ModuleId(module), record);
        }
        Ok((saved, errors))
    }

    /// Removes all records of a module.
    ///
    /// # Errors
    /// A record cannot be removed.
    pub fn forget(&self, module: ModuleId) -> Result<(), StoreError> {
        let suffix = format!("-{}", module.0);
        self.with_write_lock(module, |failed| {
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

/// Allocates the number of a new run of this member's daemon, and makes it durable before returning
/// it. The number is greater than all earlier run numbers. It is also at least `floor`, and at
/// least the current time in milliseconds since 1970. The records that the previous run left are
/// made durable too.
///
/// # Errors
/// The record cannot be read or written.
pub fn next_run(state_dir: &Path, floor: u64) -> Result<u64, StoreError> {
    let store = Store::open(state_dir.join("records"))?;
    store.settle()?;
    let last = match store.read("run") {
        Ok(bytes) => bytes.and_then(|b| String::from_utf8(b).ok()).and_then(|t| t.parse().ok()),
        // A damaged counter must not stop the node. The clock still keeps the number increasing.
        Err(StoreError::Damaged(_)) => None,
        Err(error) => return Err(error),
    };
    let clock = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
    let clock = u64::try_from(clock).unwrap_or(u64::MAX);
    let run = clock.max(floor).max(last.unwrap_or(0u64).saturating_add(1));
    store.write("run", run.to_string().as_bytes())?;
    Ok(run)
}
