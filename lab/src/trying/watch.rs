//! Watches where the application's processes run. They must never run on both nodes of a mirror,
//! and must not run on a node whose stop script has finished.
//!
//! Shortly after a stop script finishes, Havre kills most processes that the script left running.
//! That would hide a faulty script. The stop script that runs last (`stop_both`) therefore gets a
//! wrapper, which waits until [`ProcessWatch`] has checked the node.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError, Weak},
    thread,
    time::{Duration, Instant},
};

use havre_runtime::packages::archive::Package;

use super::{fitting::FittedModule, site::MACHINES, wrapping};
use crate::machines::servers::{
    SHARED,
    processes::{ProcessSelection, names_of},
};

const PERIOD: Duration = Duration::from_millis(40);
/// How long a process that has reported its shutdown may take to exit.
const GRACE: Duration = Duration::from_secs(1);
const LAST_STOP_SCRIPT: &str = "bin/stop_both";

/// Wraps the module's last stop script, so that it reports when it has finished.
pub(super) fn report_stops(package: &mut Package) {
    let lines = format!(
        r#"note={SHARED}/.stopped-$(uname -n) status=0
[ ! -e "$own" ] || "$own" "$@" || status=$?
case $1 in PRIM | ALONE | UP) : >"$note" ;; esac
while [ -e "$note" ]; do sleep 0.01; done
exit $status
"#
    );
    wrapping::wrap(package, LAST_STOP_SCRIPT, &lines);
}

#[derive(Debug, Default)]
struct Watched {
    /// The control group of each node that is being watched.
    groups: [Option<PathBuf>; 2],
    two_ran: Option<String>,
    left_behind: Option<String>,
}

/// Watches the processes on a background thread, which exits when this value is dropped.
#[derive(Debug)]
pub(super) struct ProcessWatch(Arc<Mutex<Watched>>);

impl ProcessWatch {
    pub(super) fn start(module: &FittedModule, shared: PathBuf) -> Self {
        let watched = Arc::default();
        let weak = Arc::downgrade(&watched);
        let (processes, exclusive) = (module.processes.clone(), !module.is_farm());
        thread::spawn(move || {
            while let Some(watch) = Weak::upgrade(&weak).map(Self) {
                (0..2).for_each(|node| watch.look_after_stop(&processes, node, &shared));
                if exclusive {
                    watch.look_for_two(&processes);
                }
                drop(watch);
                thread::sleep(PERIOD);
            }
        });
        Self(watched)
    }

    /// Sets the control group to watch for a node. Pass `None` while the node is off or frozen,
    /// because its processes do not run then.
    pub(super) fn follow(&self, node: usize, group: Option<&Path>) {
        self.watched().groups[node] = group.map(Path::to_owned);
    }

    pub(super) fn two_ran(&self) -> Option<String> {
        self.watched().two_ran.clone()
    }

    /// Returns a message if a stop script has left processes running since the previous call.
    pub(super) fn take_left_behind(&self) -> Option<String> {
        self.watched().left_behind.take()
    }

    fn look_for_two(&self, processes: &ProcessSelection) {
        let mut watched = self.watched();
        let [Some(first), Some(second)] = &watched.groups else { return };
        let other = processes.within(second);
        if other.is_empty() {
            return;
        }
        let mut one = processes.within(first);
        one.retain(|process| !process.is_dying());
        // Check that the second node's processes are still alive. They were listed first, so they
        // may have exited before the first node's processes started.
        if !one.is_empty() && other.iter().any(|process| !process.is_dying()) {
            let (one, other) = (names_of(&one), names_of(&other));
            watched.two_ran = Some(format!("two ran at once: {one} on node1, {other} on node2"));
        }
    }

    fn look_after_stop(&self, processes: &ProcessSelection, node: usize, shared: &Path) {
        let note = shared.join(format!(".stopped-{}", MACHINES[node]));
        if !note.exists() {
            return;
        }
        let (group, begun) = (self.watched().groups[node].clone(), Instant::now());
        let look = || group.as_ref().map(|group| processes.within(group));
        while let Some(left) = look().filter(|left| !left.is_empty()) {
            if begun.elapsed() > GRACE {
                self.watched().left_behind = Some(format!(
                    "the stop script ended and left {} running on {}: the script must stop the \
                     application and wait until its processes have exited",
                    names_of(&left),
                    MACHINES[node]
                ));
                break;
            }
            thread::sleep(PERIOD);
        }
        // If the removal fails, the script keeps waiting, and the case fails because the service
        // does not come back.
        let _ = fs::remove_file(note);
    }

    fn watched(&self) -> MutexGuard<'_, Watched> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
