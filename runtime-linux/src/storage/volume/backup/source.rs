//! The source of a restore, and the check that it is still whole.
//!
//! A restore runs while the module is stopped, so no mount hides the housekeeping folder. A job of
//! root's, such as `find -mtime +30 -delete`, can then remove the files that are to be restored.

use std::{
    collections::BTreeMap,
    io,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

use havre_core::replication::record::Location;
use havre_replication::{
    files::{directories::ReplicatedDirectories, exclusions::ExcludedEntries, housekeeping},
    frozen::folder::{self, STAGING},
    fs::{FileHandle, Handle, InodeKind, OpenFor},
};

use crate::storage::volume::offline_changes::{KnownCopyState, entries_changed_since};

/// Where the data of a restore come from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestoreSource {
    /// Each directory was unpacked, with its whole path, below its
    /// [`StagingFolder`](super::StagingFolder). The point has this many entries in each directory.
    Staging(BTreeMap<PathBuf, u64>),
    FrozenCopy,
}

impl RestoreSource {
    /// Opens the data for the replicated directory `root`, which is at `path`.
    pub(super) fn open(&self, path: &Path, root: &dyn FileHandle) -> io::Result<Handle> {
        match self {
            Self::FrozenCopy => folder::open_data(root),
            Self::Staging(_) => {
                let inside = [STAGING.as_bytes(), path.as_os_str().as_bytes()].concat();
                housekeeping::open(root)?.open(&inside, OpenFor::Entries)
            }
        }
    }

    /// Fails if another program has damaged the data that [`open`](Self::open) returns.
    pub(super) fn check(&self, path: &Path, root: &dyn FileHandle) -> io::Result<()> {
        let (data, place) = (self.open(path, root)?, path.display());
        let damage = match self {
            Self::Staging(entries) => {
                let (found, expected) = (count(&*data)?, entries.get(path).copied().unwrap_or(0));
                (found < expected).then(|| {
                    format!(
                        "only {found} of the {expected} unpacked entries are left: stop the \
                         program that deletes files in {place}, and repeat the restore"
                    )
                })
            }
            Self::FrozenCopy => {
                let data = ReplicatedDirectories::new([(data, ExcludedEntries::default())]);
                let changed_since = |time| entries_changed_since(&data, time, || true).len();
                let changed = changed_since(folder::completed_at(root)?);
                // A time in the future shows only that the clock was set back.
                (changed > 0 && changed > changed_since(KnownCopyState::present())).then(|| {
                    format!(
                        "another program has changed the frozen copy in {place} while the module \
                         was stopped: use the other node's frozen copy, or a restore point"
                    )
                })
            }
        };
        damage.map_or(Ok(()), |text| Err(io::Error::other(text)))
    }
}

/// Counts the entries below `top`.
fn count(top: &dyn FileHandle) -> io::Result<u64> {
    let (mut due, mut count) = (vec![Location::new(0, *b"")], 0);
    while let Some(place) = due.pop() {
        for (name, kind) in top.open(&place.path, OpenFor::Entries)?.entries()? {
            due.extend((kind == InodeKind::Directory).then(|| place.join(&name)));
            count += 1;
        }
    }
    Ok(count)
}
