//! Performs the steps of a refresh, each on a thread of its own. It stops before the frozen copy
//! takes the space that replication needs.

use std::{
    io::{self, ErrorKind},
    path::PathBuf,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
        mpsc::Sender,
    },
    task::Waker,
    time::{Duration, Instant},
};

use havre_replication::{
    files::directories::ReplicatedDirectories,
    frozen::{
        changes::{ENTRY_WORK_BYTES, FrozenChanges},
        folder::{self, FrozenCopy},
        pace::CopyPace,
        refresh::PassUrgency,
    },
    fs::FileHandle,
};

use super::{
    FrozenSetup,
    desk::{FrozenDesk, lock},
};
use crate::network::cluster::random;

/// The free space is checked after this much work.
const UNCHECKED_BYTES_MAX: u64 = 2 << 20;
/// A resting pass checks this often whether it must continue or end.
const REST_STEP: Duration = Duration::from_millis(10);

pub(super) enum FrozenJob {
    Pass {
        changes: FrozenChanges,
        urgency: PassUrgency,
    },
    Seal,
    Remove,
    /// Removes what an interrupted restore has unpacked.
    RemoveDiscarded,
}

pub(super) struct FrozenWorker {
    pub(super) directories: Vec<PathBuf>,
    pub(super) is_cancelled: AtomicBool,
    /// See [`FrozenChanges::backlog_bytes`].
    pub(super) backlog_bytes: AtomicU64,
    places: ReplicatedDirectories,
    copy: Mutex<FrozenCopy>,
    desk: Arc<FrozenDesk>,
    waker: Waker,
}

impl FrozenWorker {
    pub(super) fn new(setup: FrozenSetup<'_>, desk: Arc<FrozenDesk>) -> Self {
        let FrozenSetup { directories, places, waker, .. } = setup;
        let copy = Mutex::new(FrozenCopy::new(places.clone()));
        let (is_cancelled, backlog_bytes) = Default::default();
        Self { directories, is_cancelled, backlog_bytes, places, copy, desk, waker }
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

    fn check_cancellation(&self) -> io::Result<()> {
        match self.is_cancelled.load(Ordering::Acquire) {
            true => Err(ErrorKind::Interrupted.into()),
            false => Ok(()),
        }
    }

    fn check_room(&self) -> io::Result<()> {
        let Some(full) = self.short_of_room(200) else { return Ok(()) };
        Err(io::Error::new(ErrorKind::StorageFull, format!("{} is nearly full", full.display())))
    }

    fn pass(
        &self,
        copy: &mut FrozenCopy,
        changes: FrozenChanges,
        urgency: PassUrgency,
    ) -> io::Result<()> {
        #[cfg(target_os = "linux")]
        if urgency == PassUrgency::First {
            let _ = rustix::process::nice(10);
        }
        let (begun, mut pace, mut checked_bytes) = (Instant::now(), CopyPace::default(), 0);
        copy.copy(changes, &mut |written_bytes| {
            self.desk.copied_bytes.fetch_add(written_bytes, Ordering::Relaxed);
            pace.copied_bytes += written_bytes.max(ENTRY_WORK_BYTES);
            if pace.copied_bytes - checked_bytes > UNCHECKED_BYTES_MAX {
                checked_bytes = pace.copied_bytes;
                self.check_room()?;
            }
            while urgency != PassUrgency::Urgent
                && pace.rests(begun.elapsed(), self.backlog_bytes.load(Ordering::Relaxed))
            {
                std::thread::sleep(REST_STEP);
                self.check_cancellation().and_then(|()| self.check_room())?;
            }
            self.check_cancellation()
        })
    }

    fn perform(&self, job: FrozenJob) -> io::Result<u64> {
        let (_disk, mut copy) = (lock(&self.desk.disk), lock(&self.copy));
        let done = self.check_cancellation().and_then(|()| match job {
            FrozenJob::Pass { changes, urgency } => {
                self.pass(&mut copy, changes, urgency).map(|()| 0)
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
