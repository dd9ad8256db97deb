//! Scans the processes, loop devices and mounts of the machine for ways to bypass replication.

use std::{path::PathBuf, sync::Arc, time::Duration};

use super::{BlockingCheck, ForeignWriterSearch, blocking_checks::BlockingChecks};
use crate::storage::volume::{
    detached::{HiddenAccess, HiddenAccessScan},
    kernel_writers::{KernelFinding, KernelObject, KernelTables, KernelWriter, KernelWriterSearch},
    users::{ForeignProcess, ProcessScan},
    ways::{jailed_last, processes},
};

/// How long a scan waits for one process. Its result otherwise counts from the next scan on.
pub(super) const PROCESS_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a change of role waits for one loop device or mount.
pub(super) const LAST_SCAN_TIMEOUT: Duration = Duration::from_secs(2);

/// `None` stands for one of Havre's own processes.
type ProcessFinding = Option<(Option<ForeignProcess>, HiddenAccess)>;

pub(super) struct MachineScans {
    kernel: BlockingChecks<KernelObject, KernelFinding>,
    processes: BlockingChecks<PathBuf, ProcessFinding>,
    pub(super) kernel_writers: Vec<KernelWriter>,
    /// Whether the last scan of the processes has ended without the result for one of them.
    pub(super) lacks_process: bool,
    /// A check that takes longer than this is reported as blocked.
    pub(super) duration_max: Duration,
}

impl MachineScans {
    pub(super) fn new(period: Duration) -> Self {
        let (kernel, processes) = (BlockingChecks::new(), BlockingChecks::new());
        Self {
            kernel,
            processes,
            kernel_writers: Vec::new(),
            lacks_process: false,
            duration_max: period * 6,
        }
    }

    pub(super) fn has_blocked_mount(&self) -> bool {
        self.kernel.blocked_for(self.duration_max).is_some()
    }

    pub(super) fn blocked_process(&self) -> Option<PathBuf> {
        self.processes.blocked_for(self.duration_max)
    }

    pub(super) fn update_kernel_writers(&mut self, timeout: Duration) {
        self.kernel.wait(timeout);
        self.kernel_writers =
            self.kernel.results().into_values().filter_map(|it| it.writer).collect();
    }
}

impl ForeignWriterSearch {
    pub(super) fn scan_kernel(&mut self, tables: Arc<KernelTables>, timeout: Duration) {
        let (places, located) = (self.places.clone(), self.located.clone());
        let search =
            KernelWriterSearch { tables, places, located, directories: self.directories.clone() };
        self.scans.kernel.begin(search.checks(self.scans.kernel.results()));
        self.scans.update_kernel_writers(timeout);
    }

    /// Returns the visible processes that can write to a backing directory. Reading the mappings of
    /// a process can block while that process waits for a hung file system.
    pub(super) fn find_users(&mut self) -> Vec<ForeignProcess> {
        let hidden = HiddenAccessScan::new(&self.places, &self.located);
        let open = ProcessScan::new(self.located.clone());
        let shared = Arc::new((open, hidden, self.own.clone(), Arc::clone(&self.halt)));
        let check = |process: PathBuf| -> BlockingCheck<ProcessFinding> {
            let shared = Arc::clone(&shared);
            Box::new(move || {
                let (open, hidden, own, halt) = &*shared;
                let is_wanted = !halt.is_halted() && !own.has(&process);
                is_wanted.then(|| (open.user(&process), hidden.access_of(process)))
            })
        };
        let checks = &mut self.scans.processes;
        checks.begin(jailed_last(processes()).map(|it| (it.clone(), check(it))).collect());
        checks.wait(PROCESS_TIMEOUT);
        self.scans.lacks_process = checks.blocked_for(Duration::ZERO).is_some();
        let users = checks.results().into_values().flatten().flat_map(|(open, hidden)| {
            [open, hidden.user(&self.places, self.links.watch.as_mut())]
        });
        users.flatten().collect()
    }
}
