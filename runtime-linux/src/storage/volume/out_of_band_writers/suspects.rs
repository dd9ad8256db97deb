//! Stores the *suspects*: files that another process has written under an outside name, and that
//! may be replicated files. Only a walk of the directories can tell. If the data path stops before
//! that walk has finished, the next data path repeats the walk with the stored suspects.

use std::{
    collections::{BTreeSet, HashSet},
    path::Path,
    sync::Arc,
};

use havre_replication::{files::directories::ReplicatedDirectories, fs::FileIdentity};
use havre_runtime::volume::{helper::HelperThread, quarantine::QuarantineRecords};

use crate::process::waker::Waker;

const RECORD: &str = "suspects";

pub(super) struct StoredSuspects {
    records: QuarantineRecords,
    /// The inode number and birth time of each file. A device number may change with a reboot.
    stored: BTreeSet<(u64, u64)>,
    /// The suspects at the last call of `store_lasting`.
    earlier: HashSet<FileIdentity>,
    /// Writes the record, so that a hanging state disk does not stop the detection.
    writer: HelperThread<()>,
}

impl StoredSuspects {
    pub(super) fn new(state_dir: &Path, waker: &Arc<Waker>) -> Self {
        let writer = HelperThread::new("havre-suspects", Arc::clone(waker));
        let (stored, earlier) = Default::default();
        Self { records: QuarantineRecords::at(state_dir), stored, earlier, writer }
    }

    /// Returns the suspects that the previous data path has left.
    pub(super) fn load(&mut self, places: &ReplicatedDirectories) -> HashSet<FileIdentity> {
        let explain = |error: &_| tracing::warn!(%error, "cannot read the record `{RECORD}`");
        let read = self.records.read(RECORD).inspect_err(explain);
        self.stored = read.ok().flatten().unwrap_or_default();
        let roots = places.roots().filter_map(|root| root.status(b"").ok());
        let on = |device| {
            self.stored.iter().map(move |&(inode, birth_ns)| FileIdentity {
                device,
                inode,
                birth_ns,
            })
        };
        self.earlier = roots.flat_map(|root| on(root.identity.device)).collect();
        self.earlier.clone()
    }

    /// Stores the suspects that already existed at the last call. Most suspects are resolved
    /// sooner. After a crash, the scan for offline changes finds the newer ones by their
    /// timestamps.
    pub(super) fn store_lasting(&mut self, suspects: HashSet<FileIdentity>) {
        self.store(&suspects & &self.earlier);
        self.earlier = suspects;
    }

    pub(super) fn store(&mut self, suspects: HashSet<FileIdentity>) {
        let files: BTreeSet<_> = suspects.into_iter().map(|it| (it.inode, it.birth_ns)).collect();
        if std::mem::replace(&mut self.stored, files.clone()) == files {
            return;
        }
        let records = self.records.clone();
        self.writer.run(move |_| {
            if let Err(error) = records.write(RECORD, &files) {
                tracing::warn!(%error, "cannot save the record `{RECORD}`");
            }
        });
    }
}
