//! Runs a module's scripts and kills what they left behind.
//!
//! A script runs in a session of its own, with `[force] FROM TO ACTION` as arguments and SafeKit's
//! variables in its environment. Programs that it leaves in the background belong to the module:
//! they live on when the script ends and when this daemon is restarted, and end only by the stop
//! script or by [`ModuleScripts::kill`].

mod mount;
mod output;
mod processes;
mod start;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io,
    os::unix::process::{CommandExt, ExitStatusExt},
    path::Path,
    process::{Child, Command, ExitStatus, Stdio},
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use havre_core::effect::{ScriptCall, ScriptEnd, ScriptName};
use havre_runtime::{
    packages::put_commands,
    system::script::{ScriptLineSink, ScriptPlace, ScriptRunner},
};
use output::ModuleOutput;
pub use output::OutputReader;
pub(crate) use output::written;
use processes::ProcessTracker;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, Signal, getpid, kill_process_group, pidfd_open},
};
use tracing::warn;

use crate::process::{open_files, priority};

/// Time between SIGTERM and SIGKILL for a script that exceeded its limit.
const GRACE: Duration = Duration::from_secs(2);

/// Prepares a program of a module, with the priority and the limits of ordinary programs.
pub(crate) fn ordinary_command(place: &ScriptPlace, path: &Path) -> Command {
    let mut command = place.command(path);
    // SAFETY: between fork and exec only plain system calls are made (sched_setscheduler,
    // setpriority, prctl, open, write, close, setrlimit); nothing allocates, no lock is taken.
    unsafe {
        command.pre_exec(|| priority::reset_after_fork().and(open_files::reset_after_fork()))
    };
    command
}

/// A name that no other module of any daemon on this machine has.
fn key(place: &ScriptPlace) -> String {
    key_of(&place.module, &place.user_var)
}

fn key_of(module: &str, user_var: &Path) -> String {
    let place = user_var.as_os_str().as_encoded_bytes();
    format!("havre-{module}-{}", &blake3::hash(place).to_hex()[..12])
}

/// Removes the control group of a module that will run here no more; `user_var` as in
/// [`ScriptPlace`]. Nothing happens while one of its processes runs.
pub fn forget(module: &str, user_var: &Path) {
    ProcessTracker::new(&key_of(module, user_var)).release();
}

/// The scripts of one module.
#[derive(Debug, Clone)]
pub struct ModuleScripts {
    place: ScriptPlace,
    tracker: Arc<ProcessTracker>,
    output: Option<Arc<ModuleOutput>>,
    /// How often [`kill`](ScriptRunner::kill) was called.
    kills: Arc<AtomicU64>,
    _release: Arc<GroupRelease>,
}

/// Removes an empty control group when the last clone of its [`ModuleScripts`] is dropped.
#[derive(Debug)]
struct GroupRelease(Arc<ProcessTracker>);

impl Drop for GroupRelease {
    fn drop(&mut self) {
        self.0.release();
    }
}

/// Makes the files that the scripts of a module need, so that a script can start while the disk of
/// the state directory is frozen. Writes nothing if they are there.
pub(crate) fn make_files(place: &ScriptPlace) -> io::Result<()> {
    if !place.user_var.is_dir() {
        fs::create_dir_all(&place.user_var)?;
    }
    put_commands(&place.safe, &place.safe_bin)?;
    let names = ScriptName::ALL.map(ScriptName::file_name).into_iter();
    for name in names.filter(|name| place.logging && place.user_bin.join(name).exists()) {
        // The start of the script tries again, and reports a failure.
        let _ = output::make_pipe(&place.user_var, name);
    }
    Ok(())
}

/// The processes that the programs of a module have started.
#[derive(Debug, Clone)]
pub(crate) struct ScriptProcesses(Arc<ProcessTracker>);

impl ScriptProcesses {
    /// Its processes, some of which may have ended.
    pub(crate) fn processes(&self) -> io::Result<BTreeSet<i32>> {
        self.0.listed()
    }
}

impl ModuleScripts {
    /// Prepares the scripts of a module; `sink` takes each line that they print, as `reader` reads
    /// it.
    pub fn new(
        place: ScriptPlace,
        reader: Arc<OutputReader>,
        sink: ScriptLineSink,
    ) -> io::Result<Self> {
        make_files(&place)?;
        let output = place.logging.then(|| ModuleOutput::new(&place.user_var, reader, sink));
        Ok(Self { output: output.transpose()?.map(Arc::new), ..Self::unheard(place) })
    }

    /// Prepares programs whose output is dropped, beside the scripts that [`new`](Self::new)
    /// prepared.
    pub(crate) fn unheard(place: ScriptPlace) -> Self {
        let tracker = Arc::new(ProcessTracker::new(&key(&place)));
        let _release = Arc::new(GroupRelease(Arc::clone(&tracker)));
        Self { place, tracker, output: None, kills: Arc::default(), _release }
    }

    pub(crate) fn place(&self) -> &ScriptPlace {
        &self.place
    }

    /// Prepares a program that begins a session of its own. What it starts belongs to the module,
    /// and its lines appear as those of the script `name`. Call [`started`](Self::started) once it
    /// runs.
    pub(crate) fn command(&self, path: &Path, name: &str) -> io::Result<Command> {
        let mut command = ordinary_command(&self.place, path);
        command.env(processes::MARKER, key(&self.place));
        match &self.output {
            Some(output) => {
                let end = output.open(name)?;
                command.stderr(end.try_clone()?).stdout(end);
            }
            None => {
                command.stdout(Stdio::null()).stderr(Stdio::null());
            }
        }
        let membership: Option<Arc<File>> = self.tracker.membership()?.map(Arc::new);
        let prepare = move || {
            rustix::process::setsid()?;
            if let Some(file) = &membership {
                // "0" names the writing process itself (cgroups(7)).
                rustix::io::write(file, b"0")?;
            }
            Ok(())
        };
        // SAFETY: between fork and exec only plain system calls are made (setsid, write); nothing
        // allocates and no lock is taken.
        unsafe { command.pre_exec(prepare) };
        Ok(command)
    }

    /// Notes the session of a program that was started from [`command`](Self::command).
    pub(crate) fn started(&self, pid: u32) {
        self.tracker.started(pid);
    }

    pub(crate) fn account(&self) -> ScriptProcesses {
        ScriptProcesses(Arc::clone(&self.tracker))
    }
}

impl ScriptRunner for ModuleScripts {
    fn run(&self, call: &ScriptCall) -> ScriptEnd {
        let (path, begun) = (self.place.user_bin.join(call.name.file_name()), Instant::now());
        let mut child = match self.start(call, &path) {
            Ok(child) => child,
            Err(end) => return end,
        };
        let rest = call.limit.map(|limit| limit.saturating_sub(begun.elapsed()));
        let end = match wait(&mut child, rest) {
            Ok(Some(status)) => ended(status),
            Ok(None) => {
                kill_group(&mut child);
                ScriptEnd::TimedOut
            }
            Err(error) => {
                kill_group(&mut child);
                ScriptEnd::NotStarted(format!("{}: {error}", path.display()))
            }
        };
        if let Some(output) = &self.output {
            output.finish(call.name.file_name());
        }
        end
    }

    fn kill(&self) -> io::Result<u32> {
        self.kills.fetch_add(1, Ordering::Relaxed);
        self.tracker.kill()
    }

    fn kill_services(&self) {
        let services = havre_runtime::system::watchdog::started_services(&self.place.variables);
        crate::process::watchdog::services::kill(&services);
    }
}

/// Kills every process that the scripts of a module started and that still runs, also those of an
/// earlier daemon; says how many.
pub fn kill_all(place: &ScriptPlace) -> io::Result<u32> {
    ProcessTracker::new(&key(place)).kill()
}

fn ended(status: ExitStatus) -> ScriptEnd {
    match (status.code(), status.signal()) {
        (Some(code), _) => ScriptEnd::Exited(code),
        (None, Some(signal)) => ScriptEnd::Signalled(signal),
        (None, None) => unreachable!("a process that was waited for exited or was signalled"),
    }
}

/// Waits for the end of a process; `None` if it did not come within `limit`.
pub(crate) fn wait(child: &mut Child, limit: Option<Duration>) -> io::Result<Option<ExitStatus>> {
    let begun = Instant::now();
    // One that was waited for before has no number any more.
    if let Some(status) = child.try_wait()? {
        return Ok(Some(status));
    }
    let descriptor = pidfd_open(Pid::from_child(child), PidfdFlags::empty())?;
    loop {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        let rest = limit.map(|limit| limit.saturating_sub(begun.elapsed()));
        if rest == Some(Duration::ZERO) {
            return Ok(None);
        }
        let rest = rest.map(Timespec::try_from).transpose().map_err(io::Error::other)?;
        match poll(&mut [PollFd::new(&descriptor, PollFlags::IN)], rest.as_ref()) {
            Ok(_) | Err(rustix::io::Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

/// Ends a script and the processes of its group: with SIGTERM first, then with SIGKILL.
fn kill_group(child: &mut Child) {
    let group = Pid::from_child(child);
    assert_ne!(group, getpid(), "a script is never the daemon itself");
    for (signal, grace_period) in [(Signal::TERM, GRACE), (Signal::KILL, GRACE)] {
        // An error means that the group has ended.
        let _ = kill_process_group(group, signal);
        match wait(child, Some(grace_period)) {
            // Members that ignored SIGTERM may outlive the script itself.
            Ok(Some(_)) if signal == Signal::TERM => {}
            Ok(Some(_)) => return,
            Ok(None) => {}
            Err(error) => warn!(%error, "a script that exceeded its limit cannot be waited for"),
        }
    }
}

/// Says why a program cannot be started, and what to do about it.
pub(crate) fn remedy(path: &Path, error: &io::Error) -> String {
    let mount = mount::without_programs(path);
    let exists = path.exists();
    let path = path.display();
    match (error.raw_os_error(), mount) {
        (Some(libc::EACCES), Some(mount)) => format!(
            "{path}: no program runs in {mount}, which is mounted with noexec: allow it (`mount -o \
             remount,exec {mount}`, and no noexec in /etc/fstab), or give the daemon a --state-dir \
             elsewhere"
        ),
        (Some(libc::EACCES), None) => {
            format!("{path} is not executable: run `chmod +x {path}` and install the module again")
        }
        (Some(libc::ENOENT), _) if !exists => {
            format!("{path} does not exist: put it into the module's bin and install it again")
        }
        (Some(libc::ENOENT), _) => format!(
            "{path}: the interpreter named in its first line does not exist on this node (a file \
             with Windows line ends looks like this too: convert it with `dos2unix`)"
        ),
        (Some(libc::ENOEXEC), _) => {
            format!(
                "{path} is no program for this machine: its first line must be like `#!/bin/sh`"
            )
        }
        (Some(libc::ETXTBSY), _) => {
            format!("{path} is being written: start again when that is done")
        }
        _ => format!("{path}: {error}"),
    }
}

#[cfg(test)]
pub(crate) mod tests;
