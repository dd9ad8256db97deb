//! Starts a script within its time limit.
//!
//! Finding and executing a script needs the disk of the state directory and the consent of a virus
//! scanner, and either may hang. A thread of its own waits for them, so that the script's limit and
//! a forced stop apply from the beginning. A start that was given up does not take place later.

use std::{
    path::Path,
    process::Child,
    sync::{
        Arc, Weak,
        atomic::Ordering,
        mpsc::{SendError, sync_channel},
    },
    time::{Duration, Instant},
};

use havre_core::effect::{ScriptCall, ScriptEnd};
use havre_runtime::system::script::arguments;
use rustix::process::{Pid, Signal, kill_process_group};

use super::{ModuleScripts, remedy};

/// How often a start that hangs is checked against its limit.
const LOOK_PERIOD: Duration = Duration::from_millis(250);

impl ModuleScripts {
    /// Returns the running script, or the reason why there is none.
    pub(super) fn start(&self, call: &ScriptCall, path: &Path) -> Result<Child, ScriptEnd> {
        let (begun, kills) = (Instant::now(), self.kills.load(Ordering::Relaxed));
        // The channel has no buffer, so exactly one side is responsible for the child.
        let (sender, started) = sync_channel(0);
        let waiting = Arc::new(());
        let waiter = Arc::downgrade(&waiting);
        let (scripts, own_call, own_path) = (self.clone(), call.clone(), path.to_owned());
        let work = move || {
            let spawned = scripts.spawn(&own_call, &own_path, &waiter);
            drop(scripts);
            if let Err(SendError(Ok(mut unwanted))) = sender.send(spawned) {
                // No grace: it was given up long ago, and the module may be in another state now.
                let _ = kill_process_group(Pid::from_child(&unwanted), Signal::KILL);
                let _ = unwanted.wait();
            }
        };
        let thread = std::thread::Builder::new().name("script-start".to_owned()).spawn(work);
        let thread = thread
            .map_err(|error| ScriptEnd::NotStarted(format!("{}: {error}", path.display())))?;
        loop {
            if let Ok(spawned) = started.recv_timeout(LOOK_PERIOD) {
                return spawned;
            }
            assert!(!thread.is_finished(), "the start of a script does not panic");
            if self.kills.load(Ordering::Relaxed) != kills {
                return Err(ScriptEnd::Signalled(libc::SIGKILL));
            }
            if call.limit.is_some_and(|limit| begun.elapsed() >= limit) {
                return Err(ScriptEnd::TimedOut);
            }
        }
    }

    /// May block for any time. `waiter` is gone once the caller has given up.
    fn spawn(&self, call: &ScriptCall, path: &Path, waiter: &Weak<()>) -> Result<Child, ScriptEnd> {
        if !path.exists() {
            return Err(ScriptEnd::Absent);
        }
        let not_started = |error| ScriptEnd::NotStarted(remedy(path, &error));
        let mut command = self.command(path, call.name.file_name()).map_err(not_started)?;
        if waiter.strong_count() == 0 {
            return Err(ScriptEnd::TimedOut);
        }
        let child = command.args(arguments(call)).spawn().map_err(not_started)?;
        self.started(child.id());
        Ok(child)
    }
}
