//! Runs the refreshes of a module's frozen copy on a server. The *frozen copy* holds the data as
//! they were at one moment, for backup programs. `havre_replication::frozen` makes the decisions.
//!
//! | module | job |
//! |---|---|
//! | `desk` | the state that the API and the data path share |
//! | `worker` | performs one step on its own thread |
//! | [`restoring`] | keeps a data path away from the directories of an unfinished restore |

mod desk;
pub mod restoring;
mod worker;

use std::{
    io,
    path::{Path, PathBuf},
    sync::{
        Arc,
        atomic::Ordering,
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    task::Waker,
    time::Duration,
};

use havre_core::{effect::VolumeEvent, time::Instant};
use havre_replication::{
    files::directories::ReplicatedDirectories,
    frozen::{
        FrozenScope, folder,
        refresh::{CopyRefresh, LiveData, RefreshEnd, RefreshStep},
    },
    fs::Handle,
};

pub use self::desk::{FrozenMoment, FrozenRequest, FrozenState, request_refresh, state_of};
use self::{
    desk::FrozenDesk,
    worker::{FrozenJob, FrozenWorker},
};
use crate::events::time::now_ms;

/// Opens a folder that holds replicated data.
pub type FolderOpener = fn(&Path) -> io::Result<Handle>;

/// How often the free space is checked while a frozen copy exists and the data path is busy.
const ROOM_PERIOD: Duration = Duration::from_millis(10);
/// How long the data path waits in each turn while the removal of the frozen copy loses the race
/// for the last free space. A slow write is better than a failed one.
const REMOVAL_WAIT: Duration = Duration::from_millis(200);

/// The data of one role of a data path.
pub struct FrozenSetup<'a> {
    /// The module's folder in the state directory.
    pub notes: &'a Path,
    /// The paths of the replicated directories, or of the folders of the images.
    pub directories: Vec<PathBuf>,
    pub places: ReplicatedDirectories,
    /// See [`FrozenScope::top`].
    pub top: &'static [u8],
    pub waker: Waker,
}

/// Dropping this value cancels the refresh without waiting, so that no takeover waits for it.
pub struct FrozenKeeper {
    desk: Arc<FrozenDesk>,
    worker: Arc<FrozenWorker>,
    top: &'static [u8],
    results: (Sender<io::Result<u64>>, Receiver<io::Result<u64>>),
    /// The result of the last step. For a seal, it is the token.
    last_result: io::Result<u64>,
    /// When the frozen copy last equalled the live data, in milliseconds since 1970.
    equal_at_ms: u64,
    /// When to check the free space. It is `None` if there is no frozen copy.
    room_check_at: Option<Instant>,
    /// Reports the end of the removal that is under way.
    removal: Option<Receiver<io::Result<u64>>>,
    pub event: Option<VolumeEvent>,
}

impl FrozenKeeper {
    pub fn new(setup: FrozenSetup<'_>) -> Self {
        let desk = FrozenDesk::open(setup.notes, setup.waker.clone());
        let exists = setup.places.roots().any(folder::exists);
        let discarded = setup.places.roots().filter(|root| folder::discard_staging(*root)).count();
        let (top, worker) = (setup.top, Arc::new(FrozenWorker::new(setup, Arc::clone(&desk))));
        if discarded > 0 {
            worker.start(FrozenJob::RemoveDiscarded, channel().0);
        }
        Self {
            room_check_at: exists.then_some(Instant::ZERO),
            top,
            worker,
            desk,
            results: channel(),
            last_result: Ok(0),
            equal_at_ms: 0,
            removal: None,
            event: None,
        }
    }

    /// Returns whether [`turn`](Self::turn) has anything to do.
    pub fn has_work(&self, refresh: &CopyRefresh, now: Instant) -> bool {
        refresh.is_running()
            || self.desk.has_request.load(Ordering::Acquire)
            || self.room_check_at.is_some_and(|at| at <= now)
    }

    /// Takes the requests and the results. Returns whether there were any.
    pub fn collect(&mut self, refresh: &mut CopyRefresh, now: Instant) -> bool {
        if let Ok(result) = self.results.1.try_recv() {
            refresh.step_ended(now, result.is_ok());
            self.last_result = result;
            self.publish(refresh);
            return true;
        }
        if refresh.is_running() {
            return false;
        }
        let Some(request) = self.desk.take_request() else {
            self.check_room(now);
            return false;
        };
        let all = (0..=u8::MAX).zip(&self.worker.directories);
        let roots = all.filter(|(_, path)| !request.skipped.contains(path)).map(|(root, _)| root);
        refresh.begin(FrozenScope { roots: roots.collect(), top: self.top });
        (self.room_check_at, self.removal) = (Some(now), None);
        true
    }

    /// Starts the next step. Call this after [`collect`](Self::collect).
    pub fn turn(&mut self, refresh: &mut CopyRefresh, now: Instant, live: LiveData) {
        let job = refresh.advance(now, live).map(|step| match step {
            RefreshStep::Pass { changes, urgency } => FrozenJob::Pass { changes, urgency },
            RefreshStep::Seal => {
                self.equal_at_ms = now_ms();
                FrozenJob::Seal
            }
        });
        self.worker.backlog_bytes.store(refresh.changes.backlog_bytes(), Ordering::Relaxed);
        if let Some(job) = job {
            self.worker.start(job, self.results.0.clone());
        }
        self.publish(refresh);
    }

    fn publish(&mut self, refresh: &mut CopyRefresh) {
        let postponed = |reason: &str| FrozenState::Postponed { reason: reason.to_owned() };
        let state = match (refresh.take_end(), &self.last_result) {
            (None, _) => return,
            (Some(RefreshEnd::Sealed { held }), Ok(token)) => {
                let held_ms = held.as_millis().try_into().unwrap_or(u64::MAX);
                FrozenState::Complete(FrozenMoment {
                    token: *token,
                    // Both times were rounded down.
                    time_ms: self.equal_at_ms.saturating_sub(held_ms + 1),
                    held_ms,
                    copied_bytes: self.desk.copied_bytes.load(Ordering::Relaxed),
                })
            }
            (Some(RefreshEnd::Inconsistent), _) => {
                postponed("this node's copy is not in sync: wait until the resync has ended")
            }
            (Some(RefreshEnd::Failed), Err(error)) => {
                FrozenState::Failed { reason: error.to_string() }
            }
            _ => postponed(
                "the data change faster than they can be copied, and Havre does not slow the \
                 application down: choose a quieter time, or skip the busiest directory",
            ),
        };
        self.desk.publish(state);
    }

    fn check_room(&mut self, now: Instant) {
        if self.room_check_at.is_none_or(|at| at > now) {
            return;
        }
        if let Some(removal) = &self.removal {
            let wait = self.worker.short_of_room(75).map_or(Duration::ZERO, |_| REMOVAL_WAIT);
            if !matches!(removal.recv_timeout(wait), Err(RecvTimeoutError::Timeout)) {
                (self.room_check_at, self.removal) = (None, None);
            }
            return;
        }
        self.room_check_at = Some(now + ROOM_PERIOD);
        if let Some(full) = self.worker.short_of_room(100) {
            self.event = Some(VolumeEvent::Warning(format!(
                "{} is nearly full, so the frozen copy for backups was removed: free some space",
                full.display()
            )));
            let (ended, removal) = channel();
            self.worker.start(FrozenJob::Remove, ended);
            (self.room_check_at, self.removal) = (Some(now), Some(removal));
        }
    }
}

impl Drop for FrozenKeeper {
    fn drop(&mut self) {
        self.worker.is_cancelled.store(true, Ordering::Release);
        self.desk.close();
    }
}
