//! Counts an application's processes, and counts them again whenever one of them exits.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use havre_core::probe::Finding;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until},
};

use super::ProbeError;
use crate::system::tasks;

/// The maximum number of processes that are watched for their exit. Further processes are only
/// counted.
const WAITED_MAX: usize = 1024;
/// The longest interval between scans while there is no process to wait for.
const EMPTY_PERIOD: Duration = Duration::from_millis(500);
/// The first interval between scans while there is no process to wait for. The interval doubles
/// with each scan. It starts short, so that a starting process is found quickly. Until then, its
/// exit would go unnoticed.
const EMPTY_FIRST: Duration = Duration::from_millis(10);
/// Limits scanning to a quarter of the time, even if many processes start and exit.
const SHARE: u32 = 4;

/// A search for the processes that one checker monitors.
pub trait ProcessSearch: Clone + Send + 'static {
    /// Returns the PIDs of the matching processes. Blocks.
    fn find(&self) -> Result<Vec<u32>, ProbeError>;

    /// Returns a future that completes when the process exits, or `None` if the process cannot be
    /// waited for.
    fn end_of(pid: u32) -> Option<impl Future<Output = ()> + 'static>;
}

/// Distinguishes an application's processes from other users' processes of the same name. If the
/// other users' processes were counted, the application's exit would go unnoticed.
///
/// At first, all matching processes count, because the application may run in a login session of
/// its user. As soon as the module or the service manager has started enough matching processes,
/// those are taken to be the application. From then on, any other process counts only if it belongs
/// to an administrator.
#[derive(Debug, Clone)]
pub struct ProcessOrigin {
    enough: u32,
    known: Arc<AtomicBool>,
}

impl ProcessOrigin {
    pub fn new(enough: u32) -> Self {
        Self { enough, known: Arc::default() }
    }

    /// Filters out other users' processes. Nothing is filtered out until the application's own
    /// processes are known.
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

/// Returns the number of processes that match now.
pub fn count(search: &impl ProcessSearch) -> Finding {
    search
        .find()
        .map_or_else(|error| Finding::Unable(error.to_string()), |found| counted(found.len()))
}

fn counted(number: usize) -> Finding {
    Finding::Count(u32::try_from(number).unwrap_or(u32::MAX))
}

/// Reports the number of matching processes, initially and whenever one of them exits.
pub async fn watch<S: ProcessSearch>(search: S, report: impl Fn(Finding)) {
    let mut reported_count = None;
    let mut pause = EMPTY_FIRST;
    loop {
        let begun = Instant::now();
        let again = search.clone();
        let found = match tasks::spawn_blocking(move || again.find()).await {
            Ok(Ok(found)) => found,
            Ok(Err(error)) => return report(Finding::Unable(error.to_string())),
            Err(_) => return,
        };
        let cost = begun.elapsed();
        if reported_count != Some(found.len()) {
            reported_count = Some(found.len());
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

/// Spawns one task for each process, which completes when that process exits. Returns `None` if no
/// process can be waited for.
fn first_end<S: ProcessSearch>(found: &[u32]) -> Option<JoinSet<()>> {
    let mut ends = JoinSet::new();
    for end in found.iter().take(WAITED_MAX).filter_map(|pid| S::end_of(*pid)) {
        ends.spawn_local(end);
    }
    (!ends.is_empty()).then_some(ends)
}
