//! A change of keys. A member that installs new keys of its cluster keeps the old ones, and uses
//! them with members that do not have the new ones yet. The change lasts until an administrator
//! finishes it on each machine; a running daemon learns of that from the membership's file.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Once, Weak,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use tracing::warn;

use super::{Bundle, ClusterError, read_bundle};
use crate::{
    network::{redacted::Redacted, seal::ClusterKey},
    system::store::write_private,
};

/// Pause between two reads of the file.
pub(super) const LOOK_PERIOD: Duration = Duration::from_secs(1);

/// What a member used before its keys were changed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EarlierKeys {
    /// The cluster's key; for the witness, the key of traffic with the witness.
    pub key: ClusterKey,
    /// Certificate of the cluster's authority, PEM.
    pub authority: String,
    /// Certificate of the member, PEM.
    pub certificate: String,
    /// Its private key, PEM.
    pub private_key: Redacted<String>,
}

/// Tells all users of the keys in one process whether the change is still under way.
#[derive(Debug)]
pub struct KeyChange {
    file: PathBuf,
    finished: Arc<AtomicBool>,
    watched: Once,
}

impl KeyChange {
    /// The change that the membership in `file` records.
    pub(super) fn told_in(file: &Path) -> Arc<Self> {
        let finished = Arc::default();
        Arc::new(Self { file: file.to_owned(), finished, watched: Once::new() })
    }

    /// Whether the old keys are still valid.
    pub fn under_way(&self) -> bool {
        self.watched.call_once(|| watch(self.file.clone(), Arc::downgrade(&self.finished)));
        !self.finished.load(Ordering::Relaxed)
    }
}

/// Looks into the file until the change is finished or nobody asks any more. It has a thread of its
/// own because the agent asks, and a slow disk must not hold up heartbeats.
fn watch(file: PathBuf, finished: Weak<AtomicBool>) {
    let look = move || {
        while let Some(finished) = finished.upgrade() {
            // If the file cannot be read, the change counts as still under way.
            if read_bundle(&file).is_ok_and(|bundle| bundle.earlier.is_none()) {
                return finished.store(true, Ordering::Relaxed);
            }
            drop(finished);
            thread::sleep(LOOK_PERIOD);
        }
    };
    if let Err(error) = thread::Builder::new().name("keys".to_owned()).spawn(look) {
        warn!(%error, "old keys are accepted until this process is started again");
    }
}

impl Bundle {
    /// This bundle as it replaces `installed`: with the old keys, so that members that do not have
    /// the new ones yet are understood.
    pub(super) fn after(mut self, installed: &Self) -> Self {
        let same_keys = (&self.key, &self.authority) == (&installed.key, &installed.authority);
        if same_keys {
            self.earlier.clone_from(&installed.earlier);
        } else if self.cluster == installed.cluster && self.name == installed.name {
            let Self { key, authority, certificate, private_key, .. } = installed.clone();
            let earlier = EarlierKeys { key, authority, certificate, private_key };
            self.earlier = Some(Box::new(earlier));
        }
        self
    }
}

/// Removes the old keys and certificates from the membership in `file`; returns whether there were
/// any.
///
/// # Errors
/// The file cannot be read or written.
pub(crate) fn finish(file: &Path) -> Result<bool, ClusterError> {
    let mut bundle = read_bundle(file)?;
    let changed = bundle.earlier.take().is_some();
    if changed {
        let failed = |source| ClusterError::Io { path: file.to_owned(), source };
        write_private(file, bundle.text().expose().as_bytes()).map_err(failed)?;
    }
    Ok(changed)
}
