//! The *desk* is the state that the API and a module's data path share for the frozen copy. The API
//! leaves a request there, and the data path leaves the result.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    task::Waker,
    time::Duration,
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

/// How long a question about a running refresh waits for its end. Frequent polling would cost as
/// much CPU time as the refresh itself.
const END_WAIT: Duration = Duration::from_secs(2);
/// The desk of each module, by the module's folder in the state directory.
static DESKS: Mutex<BTreeMap<PathBuf, Arc<FrozenDesk>>> = Mutex::new(BTreeMap::new());

#[derive(Debug, Clone, Default, Serialize, Deserialize, JsonSchema)]
pub struct FrozenRequest {
    /// The replicated directories that get no frozen copy.
    #[serde(default)]
    pub skipped: Vec<PathBuf>,
}

/// The facts about a complete frozen copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct FrozenMoment {
    /// The token that stands on the disk for as long as the copy stays unchanged.
    pub token: u64,
    /// The copy holds every change that this node had received by this time.
    pub time_ms: u64,
    /// How long changes were held back.
    pub held_ms: u64,
    pub copied_bytes: u64,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "state", rename_all = "snake_case")]
pub enum FrozenState {
    /// No refresh was requested since the node's role last changed.
    #[default]
    Idle,
    Refreshing {
        copied_bytes: u64,
    },
    Complete(FrozenMoment),
    /// The same request may succeed a little later.
    Postponed {
        reason: String,
    },
    Failed {
        reason: String,
    },
}

#[derive(Debug, Default)]
struct DeskContent {
    /// Wakes the data path. It is `None` while the node is neither primary nor secondary.
    waker: Option<Waker>,
    request: Option<FrozenRequest>,
    state: FrozenState,
}

#[derive(Debug, Default)]
pub(super) struct FrozenDesk {
    content: Mutex<DeskContent>,
    ended: Notify,
    pub(super) has_request: AtomicBool,
    pub(super) copied_bytes: AtomicU64,
    /// Is held during each step. The cancelled step of an earlier role may still be running.
    pub(super) disk: Mutex<()>,
}

pub(super) fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl FrozenDesk {
    pub(super) fn open(notes: &Path, waker: Waker) -> Arc<Self> {
        let desk = Arc::clone(lock(&DESKS).entry(notes.to_owned()).or_default());
        lock(&desk.content).waker = Some(waker);
        desk
    }

    pub(super) fn close(&self) {
        *lock(&self.content) = DeskContent::default();
        self.ended.notify_waiters();
    }

    pub(super) fn take_request(&self) -> Option<FrozenRequest> {
        let mut content = lock(&self.content);
        self.has_request.store(false, Ordering::Release);
        content.request.take().inspect(|_| self.copied_bytes.store(0, Ordering::Relaxed))
    }

    /// Publishes a result, unless a later request is waiting. That request needs later data.
    pub(super) fn publish(&self, state: FrozenState) {
        let mut content = lock(&self.content);
        if content.request.is_none() {
            content.state = state;
            self.ended.notify_waiters();
        }
    }
}

/// Asks a module's data path to refresh the frozen copy. Returns `false` if no data path is there
/// to do that. `notes` is the module's folder in the state directory.
pub fn request_refresh(notes: &Path, request: FrozenRequest) -> bool {
    let Some(desk) = lock(&DESKS).get(notes).cloned() else { return false };
    let mut content = lock(&desk.content);
    let Some(waker) = content.waker.clone() else { return false };
    (content.request, content.state) = (Some(request), FrozenState::Refreshing { copied_bytes: 0 });
    desk.has_request.store(true, Ordering::Release);
    waker.wake();
    true
}

/// Returns the state of the frozen copy. During a refresh, it first waits a while for the end.
pub async fn state_of(notes: &Path) -> FrozenState {
    let Some(desk) = lock(&DESKS).get(notes).cloned() else { return FrozenState::Idle };
    let ended = desk.ended.notified();
    if matches!(lock(&desk.content).state, FrozenState::Refreshing { .. }) {
        let _ = tokio::time::timeout(END_WAIT, ended).await;
    }
    match lock(&desk.content).state.clone() {
        FrozenState::Refreshing { .. } => {
            FrozenState::Refreshing { copied_bytes: desk.copied_bytes.load(Ordering::Relaxed) }
        }
        other => other,
    }
}
