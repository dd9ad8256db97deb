//! Starts a script within its time limit.
//!
//! Even the start of a script can hang, on the disk of the state directory or in a virus scanner. A
//! separate thread therefore starts the script. The caller can thus give up on a hung start, at the
//! script's time limit or on a forced stop. If the script still starts afterwards, it is killed at
//! once.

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

/// While a start hangs, the time limit is checked at this interval.
const LOOK_PERIOD: Duration = Duration::from_millis(250);

impl ModuleScripts {
    /// Returns the running script, or the reason why it was not started.
    pub(super) fn start(&self, call: &ScriptCall, path: &Path) -> Result<Child, ScriptEnd> {
        let (begun, kills) = (Instant::now(), self.kills.load(Ordering::Relaxed));
        // The channel has no buffer, so the child cannot get lost in it. Either this function
        // receives the child, or the send fails and the starting thread kills the child.
        let (sender, started) = sync_channel(0);
        let waiting = Arc::new(());
        let waiter = Arc::downgrade(&waiting);
        let (scripts, own_call, own_path) = (self.clone(), call.clone(), path.to_owned());
        let work = move || {
            let spawned = scripts.spawn(&own_call, &own_path, &waiter);
            drop(scripts);
            if let Err(SendError(Ok(mut unwanted))) = sender.send(spawned) {
                // Kill without a grace period, because the module may have changed state since the
                // start was abandoned.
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

    /// Spawns the script. This call may block indefinitely. If the caller gives up waiting,
    /// `waiter` has no strong references left.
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
