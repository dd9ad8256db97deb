//! Performs the steps of a refresh, each on a thread of its own. It stops before the frozen copy
//! takes the space that replication needs.

use std::{
    io::{self, ErrorKind},
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, Ordering},
        mpsc::Sender,
    },
    task::Waker,
};

use havre_replication::{
    files::directories::ReplicatedDirectories,
    frozen::{
        changes::FrozenChanges,
        folder::{self, FrozenCopy},
    },
    fs::FileHandle,
};

use super::{
    FrozenSetup,
    desk::{FrozenDesk, lock},
};
use crate::network::cluster::random;

/// The free space is checked after this much work. Each entry counts as [`ENTRY_BYTES`].
const UNCHECKED_BYTES_MAX: u64 = 2 << 20;
const ENTRY_BYTES: u64 = 4096;

pub(super) enum FrozenJob {
    Pass {
        changes: FrozenChanges,
        is_first: bool,
    },
    Seal,
    Remove,
    /// Removes what an interrupted restore has unpacked.
    RemoveDiscarded,
}

pub(super) struct FrozenWorker {
    pub(super) directories: Vec<PathBuf>,
    pub(super) is_cancelled: AtomicBool,
    places: ReplicatedDirectories,
    copy: Mutex<FrozenCopy>,
    desk: Arc<FrozenDesk>,
    waker: Waker,
}

impl FrozenWorker {
    pub(super) fn new(setup: FrozenSetup<'_>, desk: Arc<FrozenDesk>) -> Self {
        let FrozenSetup { directories, places, waker, .. } = setup;
        let copy = Mutex::new(FrozenCopy::new(places.clone()));
        Self { directories, is_cancelled: false.into(), places, copy, desk, waker }
    }

    /// Returns a directory that has a frozen copy and less free space than this share of its
    /// reserve.
    pub(super) fn short_of_room(&self, percent: u64) -> Option<&PathBuf> {
        let is_short = |root: &dyn FileHandle| {
            root.free_bytes().is_some_and(|free| free < folder::reserve_bytes(root) / 100 * percent)
                && folder::exists(root)
        };
        self.directories.get(self.places.roots().position(is_short)?)
    }

    pub(super) fn start(self: &Arc<Self>, job: FrozenJob, results: Sender<io::Result<u64>>) {
        let (worker, own_results) = (Arc::clone(self), results.clone());
        // The role may have ended before a result is sent.
        let started = std::thread::Builder::new().name("havre-frozen".into()).spawn(move || {
            let _ = own_results.send(worker.perform(job));
            worker.waker.wake_by_ref();
        });
        if let Err(error) = started {
            let _ = results.send(Err(error));
            self.waker.wake_by_ref();
        }
    }

    fn perform(&self, job: FrozenJob) -> io::Result<u64> {
        let (_disk, mut copy) = (lock(&self.desk.disk), lock(&self.copy));
        let mut unchecked_bytes = 0;
        let mut progress = |written_bytes: u64| {
            self.desk.copied_bytes.fetch_add(written_bytes, Ordering::Relaxed);
            unchecked_bytes += written_bytes.max(ENTRY_BYTES);
            if self.is_cancelled.load(Ordering::Acquire) {
                return Err(ErrorKind::Interrupted.into());
            }
            if unchecked_bytes > UNCHECKED_BYTES_MAX {
                unchecked_bytes = 0;
                if let Some(full) = self.short_of_room(200) {
                    let text = format!("{} is nearly full", full.display());
                    return Err(io::Error::new(ErrorKind::StorageFull, text));
                }
            }
            Ok(())
        };
        let done = progress(0).and_then(|()| match job {
            FrozenJob::Pass { changes, is_first } => {
                // The first pass may be long, and nothing waits for it.
                #[cfg(target_os = "linux")]
                if is_first {
                    let _ = rustix::process::nice(10);
                }
                #[cfg(not(target_os = "linux"))]
                let _ = is_first;
                copy.copy(changes, &mut progress).map(|()| 0)
            }
            FrozenJob::Seal => {
                // JSON numbers are exact only up to 53 bits.
                let token = u64::from_le_bytes(random().map_err(io::Error::other)?) >> 11;
                copy.seal(token).map(|()| token)
            }
            FrozenJob::Remove => copy.remove().map(|()| 0),
            FrozenJob::RemoveDiscarded => {
                let remove = |root| folder::remove_own(root, folder::DISCARDED);
                self.places.roots().try_for_each(remove).map(|()| 0)
            }
        });
        match done {
            Err(error)
                if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) =>
            {
                copy.remove()?;
                Err(io::Error::other(format!(
                    "there is too little room for the frozen copy ({error}): free some space \
                     beside the replicated data, or skip a large directory"
                )))
            }
            other => other,
        }
    }
}
