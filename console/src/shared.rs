//! The settings that all nodes share: accounts, alarm receivers and the console's CA.
//!
//! Every node has a full copy, so the settings can be read and changed on a node that is alone. If
//! a key is changed twice, the later change wins, except for [amendments](SharedSettings::amend).
//! [`crate::exchange`] replicates the settings to the other nodes.
//!
//! The settings contain secrets, and are stored as one record with mode 0600 in `STATE/console`.
//! The record is named after the cluster, so a machine that joins another cluster keeps no
//! accounts.

use std::{
    collections::BTreeMap,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use havre_runtime::{
    events::time::now_ms,
    network::cluster::ClusterMembership,
    system::store::{Store, StoreError},
    system::tasks,
};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::Value;
use thiserror::Error;
use tokio::sync::watch;

/// The maximum size of all settings together. A change that would exceed it is refused.
const BYTES_MAX: usize = 512 * 1024;

#[derive(Clone, PartialEq, Serialize, Deserialize, JsonSchema)]
pub(crate) struct SharedEntry {
    /// The wall-clock time of the change. If the clock is behind, the value is raised so that it is
    /// higher than the previous version.
    version: u64,
    /// The node that made the change. If two versions are equal, the node's name breaks the tie.
    node: String,
    /// The value, or null if the key was removed. A removed key keeps its entry. Otherwise a node
    /// that was offline would bring the old value back.
    value: Value,
}

pub(crate) type SharedEntries = BTreeMap<String, SharedEntry>;

/// Why the shared settings could not be read or changed. After such an error, the settings are
/// unchanged.
#[derive(Debug, Error)]
pub(crate) enum SharedError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("the console's settings are damaged ({0}): remove `console` from the state directory")]
    Damaged(#[from] serde_json::Error),
    #[error("the console's settings would exceed {BYTES_MAX} bytes: remove accounts or alarms")]
    Full,
    #[error("the daemon is stopping")]
    Stopping(#[from] tokio::task::JoinError),
}

#[derive(Clone)]
pub(crate) struct SharedSettings {
    node: String,
    record: String,
    store: Arc<Mutex<Store>>,
    /// The entries that are durably stored.
    entries: watch::Sender<SharedEntries>,
    /// Counts the changes.
    changes: watch::Sender<u64>,
}

impl SharedSettings {
    pub(crate) fn open(state_dir: &Path, own: &ClusterMembership) -> Result<Self, SharedError> {
        Self::open_as(state_dir, own.cluster().0, own.name())
    }

    pub(crate) fn open_as(state_dir: &Path, cluster: u64, node: &str) -> Result<Self, SharedError> {
        let store = Store::open(state_dir.join("console"))?;
        let record = record_of(cluster);
        let entries = store.read(&record)?.map(|bytes| serde_json::from_slice(&bytes));
        let entries = watch::Sender::new(entries.transpose()?.unwrap_or_default());
        let (store, changes) = (Arc::new(Mutex::new(store)), watch::Sender::default());
        Ok(Self { node: node.to_owned(), record, store, entries, changes })
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        Option::deserialize(&self.entries.borrow().get(key)?.value).ok()?
    }

    /// Returns the values whose keys begin with `prefix`, indexed by the rest of the key.
    pub(crate) fn under<T: DeserializeOwned>(&self, prefix: &str) -> BTreeMap<String, T> {
        let read = |(key, entry): (&String, &SharedEntry)| {
            Some((key.strip_prefix(prefix)?.to_owned(), Option::deserialize(&entry.value).ok()??))
        };
        self.entries.borrow().iter().filter_map(read).collect()
    }

    /// Returns a number that changes whenever the key changes. A form includes it to detect
    /// concurrent changes.
    pub(crate) fn version(&self, key: &str) -> u64 {
        self.entries.borrow().get(key).map_or(0, |entry| entry.version)
    }

    /// Returns a receiver that is notified after each change, whether local or from another node.
    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.changes.subscribe()
    }

    /// Sets a value, and returns when it is durable on this node.
    pub(crate) async fn set(&self, key: &str, value: &impl Serialize) -> Result<(), SharedError> {
        self.write(key, value, |old| {
            Some(now_ms().max(old.map_or(0, |old| old.version.saturating_add(1))))
        })
        .await
    }

    /// Changes a value that exists, and raises its version by `weight`. If two nodes amend a value
    /// at the same time, the heavier change wins instead of the later one.
    pub(crate) async fn amend(
        &self,
        key: &str,
        value: &impl Serialize,
        weight: u64,
    ) -> Result<(), SharedError> {
        self.write(key, value, move |old| {
            old.filter(|old| !old.value.is_null()).map(|old| old.version.saturating_add(weight))
        })
        .await
    }

    /// Stores the value, unless `version` returns `None` for the old entry.
    async fn write(
        &self,
        key: &str,
        value: &impl Serialize,
        version: impl FnOnce(Option<&SharedEntry>) -> Option<u64> + Send + 'static,
    ) -> Result<(), SharedError> {
        let (key, node, value) = (key.to_owned(), self.node.clone(), serde_json::to_value(value)?);
        self.change(move |entries| {
            let Some(version) = version(entries.get(&key)) else { return Ok(()) };
            let grows = !value.is_null();
            entries.insert(key, SharedEntry { version, node, value });
            let is_full = grows && serde_json::to_vec(entries)?.len() > BYTES_MAX;
            if is_full { Err(SharedError::Full) } else { Ok(()) }
        })
        .await
    }

    pub(crate) async fn remove(&self, key: &str) -> Result<(), SharedError> {
        self.set(key, &Value::Null).await
    }

    /// Merges another node's entries, and keeps the newer version of each key.
    pub(crate) async fn merge(&self, theirs: SharedEntries) -> Result<(), SharedError> {
        self.change(move |entries| {
            for (key, new) in theirs {
                let older = |own: &SharedEntry| (own.version, &own.node) < (new.version, &new.node);
                if entries.get(&key).is_none_or(older) {
                    entries.insert(key, new);
                }
            }
            Ok(())
        })
        .await
    }

    pub(crate) fn all(&self) -> SharedEntries {
        self.entries.borrow().clone()
    }

    /// Applies and stores an edit. It runs to completion even if the caller is cancelled, so that
    /// disk and memory stay consistent.
    async fn change(
        &self,
        edit: impl FnOnce(&mut SharedEntries) -> Result<(), SharedError> + Send + 'static,
    ) -> Result<(), SharedError> {
        let this = self.clone();
        tasks::spawn_blocking(move || {
            let store = this.store.lock().unwrap_or_else(PoisonError::into_inner);
            let mut entries = this.all();
            edit(&mut entries)?;
            if entries != *this.entries.borrow() {
                store.write(&this.record, &serde_json::to_vec(&entries)?)?;
                this.entries.send_replace(entries);
                this.changes.send_modify(|count| *count += 1);
            }
            Ok(())
        })
        .await?
    }
}

/// Copies the settings of the cluster `old` to the cluster `new`, which replaces it on this
/// machine. The console's CA cannot be opened with the new key, so the new cluster creates its own.
///
/// # Errors
/// The record cannot be read or written.
pub fn carry_over(
    state_dir: &Path,
    old: &ClusterMembership,
    new: &ClusterMembership,
) -> Result<(), StoreError> {
    let store = Store::open(state_dir.join("console"))?;
    let settings = store.read(&record_of(old.cluster().0))?;
    settings.map_or(Ok(()), |bytes| store.write(&record_of(new.cluster().0), &bytes))
}

fn record_of(cluster: u64) -> String {
    format!("shared-{cluster:016x}")
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[tokio::test]
    async fn separated_nodes_converge_and_removed_keys_stay_removed() {
        let dirs = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
        let open = |at: usize, cluster| {
            SharedSettings::open_as(dirs[at].path(), cluster, ["a", "b"][at]).expect("opens")
        };
        let (a, b) = (open(0, 1), open(1, 1));
        a.set("people/paul", &1).await.expect("sets");
        b.merge(a.all()).await.expect("merges");
        b.remove("people/paul").await.expect("removes");
        a.set("people/anna", &2).await.expect("sets");
        b.merge(a.all()).await.expect("merges");
        a.merge(b.all()).await.expect("merges");
        for at in [0, 1] {
            assert_eq!(open(at, 1).under::<u8>("people/"), [("anna".to_owned(), 2)].into());
        }
        assert_eq!(open(0, 2).get::<u8>("people/anna"), None, "another cluster");
        assert_matches!(a.set("large", &"x".repeat(BYTES_MAX)).await, Err(SharedError::Full));
        assert_eq!(a.version("large"), 0);
    }
}
