//! Counts an application's processes, and again whenever one of them ends.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use havre_core::probe::Finding;
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{Instant, sleep, sleep_until},
};

use super::ProbeError;

/// Processes that are waited for; more are only counted.
const WAITED_MAX: usize = 1024;
/// Longest pause between two scans while there is no process to wait for.
const EMPTY_PERIOD: Duration = Duration::from_millis(500);
/// The first such pause, doubled from scan to scan: a process that its start script has just begun
/// appears within milliseconds, and its death is missed until it was seen.
const EMPTY_FIRST: Duration = Duration::from_millis(10);
/// Scans take at most one part in so many of the time, however many processes come and go.
const SHARE: u32 = 4;

/// The processes that one checker means.
pub trait ProcessSearch: Clone + Send + 'static {
    /// Their numbers. Blocks.
    fn find(&self) -> Result<Vec<u32>, ProbeError>;

    /// Completes when a process has ended; `None` if it cannot be waited for.
    fn end_of(pid: u32) -> Option<impl Future<Output = ()> + 'static>;
}

/// Tells an application's processes from those of other users that have the same name and would
/// hide its death.
///
/// Once enough matching processes were started by the module or by the service manager, those are
/// taken for the application, and others count only if they are an administrator's. Until then all
/// of them count: an application may end up in a session of its own user.
#[derive(Debug, Clone)]
pub struct ProcessOrigin {
    enough: u32,
    known: Arc<AtomicBool>,
}

impl ProcessOrigin {
    pub fn new(enough: u32) -> Self {
        Self { enough, known: Arc::default() }
    }

    /// Leaves out processes of other users, once the application's own are known.
    pub fn own(
        &self,
        found: Vec<u32>,
        is_own: impl Fn(u32) -> bool,
        is_administrators: impl Fn(u32) -> bool,
    ) -> Vec<u32> {
        let (mut own, others): (Vec<u32>, Vec<u32>) =
            found.into_iter().partition(|pid| is_own(*pid));
        if own.len() >= usize::try_from(self.enough).unwrap_or(usize::MAX) {
            self.known.store(true, Ordering::Relaxed);
        }
        let known = self.known.load(Ordering::Relaxed);
        own.extend(others.into_iter().filter(|pid| !known || is_administrators(*pid)));
        own
    }
}

/// How many processes match now.
pub fn count(search: &impl ProcessSearch) -> Finding {
    search
        .find()
        .map_or_else(|error| Finding::Unable(error.to_string()), |found| counted(found.len()))
}

fn counted(number: usize) -> Finding {
    Finding::Count(u32::try_from(number).unwrap_or(u32::MAX))
}

/// Reports how many processes match, at first and whenever one of them ends.
pub async fn watch<S: ProcessSearch>(search: S, report: impl Fn(Finding)) {
    let mut told = None;
    let mut pause = EMPTY_FIRST;
    loop {
        let begun = Instant::now();
        let again = search.clone();
        let found = match spawn_blocking(move || again.find()).await {
            Ok(Ok(found)) => found,
            Ok(Err(error)) => return report(Finding::Unable(error.to_string())),
            Err(_) => return,
        };
        let cost = begun.elapsed();
        if told != Some(found.len()) {
            told = Some(found.len());
            report(counted(found.len()));
        }
        let ended = first_end::<S>(&found);
        match ended {
            Some(mut ends) => {
                pause = EMPTY_FIRST;
                ends.join_next().await;
            }
            None => {
                sleep(pause).await;
                pause = (pause * 2).min(EMPTY_PERIOD);
            }
        }
        sleep_until(begun + cost * SHARE).await;
    }
}

/// Tasks that each end with one of the processes; `None` if none can be waited for.
fn first_end<S: ProcessSearch>(found: &[u32]) -> Option<JoinSet<()>> {
    let mut ends = JoinSet::new();
    for end in found.iter().take(WAITED_MAX).filter_map(|pid| S::end_of(*pid)) {
        ends.spawn_local(end);
    }
    (!ends.is_empty()).then_some(ends)
}
