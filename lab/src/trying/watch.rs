//! Watches where the application runs: never on both nodes of a mirror, and not on a node whose
//! stop script has ended.
//!
//! Havre kills much of what a stop script leaves, a moment later. So the last stop script is
//! wrapped in one that waits until the watch has looked.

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
/// For a process that has reported its end to go.
const GRACE: Duration = Duration::from_secs(1);
const LAST_STOP_SCRIPT: &str = "bin/stop_both";

/// Wraps the last stop script.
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
    /// The control group of each node that is looked at.
    groups: [Option<PathBuf>; 2],
    two_ran: Option<String>,
    left_behind: Option<String>,
}

/// Its thread ends with it.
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

    /// `None`: the node is off or frozen, and what it has does not run.
    pub(super) fn follow(&self, node: usize, group: Option<&Path>) {
        self.watched().groups[node] = group.map(Path::to_owned);
    }

    pub(super) fn two_ran(&self) -> Option<String> {
        self.watched().two_ran.clone()
    }

    /// What a stop script left since the last call.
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
        // The second again: it may have ended before the first began.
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
                    "the stop script ended and left {} running on {}: it must end the \
                     application, and wait until it is gone",
                    names_of(&left),
                    MACHINES[node]
                ));
                break;
            }
            thread::sleep(PERIOD);
        }
        // Else the script waits on, and the service that does not come back is reported.
        let _ = fs::remove_file(note);
    }

    fn watched(&self) -> MutexGuard<'_, Watched> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
