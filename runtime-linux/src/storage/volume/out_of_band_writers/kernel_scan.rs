//! Runs the search for loop devices, overlays and nested mounts on a separate thread. That search
//! resolves paths of other programs, so any hung mount can block it.

use std::{
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, channel},
    },
    time::{Duration, Instant},
};

use super::{ForeignWriterSearch, SCAN_PERIOD};
use crate::storage::volume::kernel_writers::{
    KernelTables, KernelWriter, KernelWriterSearch, nested_mounts,
};

/// A search that takes longer than this is reported as blocked.
pub(super) const DURATION_MAX: Duration = SCAN_PERIOD.saturating_mul(6);

#[derive(Debug, Default)]
pub(super) struct KernelScan {
    /// The result of the last search that has ended.
    pub(super) writers: Vec<KernelWriter>,
    search: KernelWriterSearch,
    running: Option<RunningScan>,
}

#[derive(Debug)]
struct RunningScan {
    result: Receiver<(KernelWriterSearch, Vec<KernelWriter>)>,
    begun: Instant,
}

impl KernelScan {
    pub(super) fn is_blocked(&self) -> bool {
        self.running.as_ref().is_some_and(|scan| scan.begun.elapsed() > DURATION_MAX)
    }

    /// Waits up to `limit` for the result of the running search.
    pub(super) fn wait(&mut self, limit: Duration) {
        match self.running.as_ref().map(|scan| scan.result.recv_timeout(limit)) {
            None | Some(Err(RecvTimeoutError::Timeout)) => {}
            // The thread could not be started, so the next scan tries again.
            Some(Err(RecvTimeoutError::Disconnected)) => self.running = None,
            Some(Ok(result)) => ((self.search, self.writers), self.running) = (result, None),
        }
    }
}

impl ForeignWriterSearch {
    /// Starts a search, unless the last one is still running.
    pub(super) fn begin_kernel_scan(&mut self, tables: Arc<KernelTables>) {
        if self.kernel.running.is_some() {
            return;
        }
        let (mut search, (found, result)) = (std::mem::take(&mut self.kernel.search), channel());
        let (places, located) = (self.places.clone(), self.located.clone());
        let directories = self.directories.clone();
        let scan = move || {
            let mut writers = search.scan(&tables, &places, &located);
            let nested =
                tables.namespaces.iter().map(|it| nested_mounts(it, &directories, &places));
            writers.extend(nested.flatten());
            // A send fails only if the detection thread has exited.
            drop(found.send((search, writers)));
        };
        if let Err(error) = std::thread::Builder::new().name("havre-mounts".into()).spawn(scan) {
            tracing::warn!(%error, "cannot start the search for loop devices and overlays");
        }
        self.kernel.running = Some(RunningScan { result, begun: Instant::now() });
    }
}
