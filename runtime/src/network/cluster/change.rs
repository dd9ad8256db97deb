//! Changes the keys of a cluster without interrupting it.
//!
//! A member that installs new keys keeps the old keys, and uses them with members that do not have
//! the new keys yet. The key change lasts until an administrator finishes it on each machine. A
//! running daemon or witness detects the beginning and the end by polling the membership file.

use std::{
    path::{Path, PathBuf},
    sync::{
        Arc, Once, Weak,
        atomic::{AtomicBool, Ordering},
    },
    thread,
    time::Duration,
};

use tokio::sync::mpsc;
use tracing::warn;

use super::{Bundle, ClusterError, ClusterMembership, read_bundle};
use crate::{
    network::{redacted::Redacted, seal::ClusterKey},
    system::store::{sync_dir, write_private},
};

/// The interval at which the membership file is polled.
pub(super) const POLL_PERIOD: Duration = Duration::from_secs(1);

/// A member keeps the old keys of this many unfinished renewals.
pub(super) const EARLIER_KEYS_MAX: usize = 8;

/// The keys and certificates that a member used before the key change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EarlierKeys {
    /// The cluster's key. The witness instead has the derived key for witness traffic.
    pub key: ClusterKey,
    /// The certificate of the cluster's CA, in PEM format.
    pub authority: String,
    /// The member's certificate, in PEM format.
    pub certificate: String,
    /// The member's private key, in PEM format.
    pub private_key: Redacted<String>,
}

/// Tracks whether a key change is still in progress. Within a process, all code that uses the keys
/// shares one instance.
#[derive(Debug)]
pub struct KeyChange {
    file: PathBuf,
    finished: Arc<AtomicBool>,
    watched: Once,
}

impl KeyChange {
    /// Tracks the key change that is recorded in the membership `file`.
    pub(super) fn recorded_in(file: &Path) -> Arc<Self> {
        let finished = Arc::default();
        Arc::new(Self { file: file.to_owned(), finished, watched: Once::new() })
    }

    /// Returns whether the old keys are still valid.
    pub fn under_way(&self) -> bool {
        self.watched.call_once(|| watch(self.file.clone(), Arc::downgrade(&self.finished)));
        !self.finished.load(Ordering::Relaxed)
    }
}

/// Polls the membership file until the key change is finished or the [`KeyChange`] is dropped.
/// Polling has its own thread, so that a slow disk cannot delay the node's heartbeats.
fn watch(file: PathBuf, finished: Weak<AtomicBool>) {
    let look = move || {
        while let Some(finished) = finished.upgrade() {
            // If the file cannot be read, assume that the key change is still in progress.
            if read_bundle(&file).is_ok_and(|bundle| bundle.earlier.is_empty()) {
                return finished.store(true, Ordering::Relaxed);
            }
            drop(finished);
            thread::sleep(POLL_PERIOD);
        }
    };
    if let Err(error) = thread::Builder::new().name("keys".to_owned()).spawn(look) {
        warn!(%error, "cannot start the thread that waits for the end of the key change: the old \
            keys stay valid until this process restarts");
    }
}

/// Reports the membership in each of `files`, once at the start and then after each renewal, until
/// the receiver is dropped.
pub(crate) fn renewals(files: Vec<PathBuf>) -> mpsc::UnboundedReceiver<ClusterMembership> {
    let (sender, receiver) = mpsc::unbounded_channel();
    let mut files = Vec::from_iter(files.into_iter().map(|file| (file, String::new())));
    let look = move || {
        while !sender.is_closed() {
            for (file, reported) in &mut files {
                // Every renewal replaces the certificate.
                if read_bundle(file).is_ok_and(|bundle| bundle.certificate != *reported)
                    && let Ok(installed) = ClusterMembership::read(file)
                    // A peer that has seen the new key rejects the old one, so a power cut must not
                    // undo the renewal. The command that renamed the file may not have synced yet.
                    && file.parent().is_none_or(|dir| sync_dir(dir).is_ok())
                {
                    reported.clone_from(&installed.bundle.certificate);
                    let _ = sender.send(installed);
                }
            }
            thread::sleep(POLL_PERIOD);
        }
    };
    if let Err(error) = thread::Builder::new().name("renewals".to_owned()).spawn(look) {
        warn!(%error, "cannot start the thread that waits for new keys: restart this process \
            after a renewal");
    }
    receiver
}

impl ClusterMembership {
    /// Returns this membership with the keys and certificates of `installed`. Returns `None` if
    /// they are the same, or if `installed` belongs to another member or cluster.
    pub(crate) fn renewed_by(&self, installed: Self) -> Option<Self> {
        let is_renewal = installed.is_other_bundle_of(self);
        // The layout stays, because only a membership change may switch it.
        let Bundle { cluster_xml, layout, .. } = self.bundle.clone();
        let bundle = Bundle { cluster_xml, layout, ..installed.bundle };
        is_renewal.then(|| Self { bundle, change: installed.change, ..self.clone() })
    }
}

impl Bundle {
    /// Prepares this bundle to replace `installed`. The old keys are carried over, so that this
    /// member can still communicate with members that do not have the new keys yet.
    pub(super) fn after(mut self, installed: &Self) -> Self {
        // A bundle from before a membership change must not undo that change.
        let id = |bundle: &Self| bundle.layout.as_ref().map(|record| record.newest().id());
        if self.cluster == installed.cluster && id(installed) >= id(&self) {
            self.layout.clone_from(&installed.layout);
        }
        let same_keys = (&self.key, &self.authority) == (&installed.key, &installed.authority);
        if same_keys {
            self.earlier.clone_from(&installed.earlier);
        } else if self.cluster == installed.cluster && self.name == installed.name {
            let Self { key, authority, certificate, private_key, .. } = installed.clone();
            let earlier = EarlierKeys { key, authority, certificate, private_key };
            // If a renewal is not finished, some members may still depend on its old keys.
            let all = [earlier].into_iter().chain(installed.earlier.iter().cloned());
            self.earlier = all.collect();
            if self.earlier.len() > EARLIER_KEYS_MAX {
                // The oldest keys stay, because the nodes use them until one of them finishes.
                self.earlier.drain(EARLIER_KEYS_MAX - 1..self.earlier.len() - 1);
            }
        }
        self
    }
}

/// Removes the old keys and certificates from the membership in `file`. Returns whether the file
/// contained any.
///
/// # Errors
/// The file cannot be read or written.
pub(crate) fn finish(file: &Path) -> Result<bool, ClusterError> {
    let mut bundle = read_bundle(file)?;
    let changed = !std::mem::take(&mut bundle.earlier).is_empty();
    if changed {
        let failed = |source| ClusterError::Io { path: file.to_owned(), source };
        write_private(file, bundle.text().expose().as_bytes()).map_err(failed)?;
    }
    Ok(changed)
}
