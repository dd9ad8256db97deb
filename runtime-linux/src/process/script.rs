//! Runs a module's scripts, and kills the processes that they leave behind.
//!
//! A script runs in its own session, with the arguments `[force] FROM TO ACTION` and with SafeKit's
//! variables in its environment. Programs that a script leaves in the background belong to the
//! module. They survive the script's exit and a restart of this daemon. Only the stop script or
//! [`ModuleScripts::kill`] stops them.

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
    packages::{put_commands, vhost},
    system::script::{ScriptLineSink, ScriptPlace, ScriptRunner},
};
use output::ModuleOutput;
pub use output::OutputReader;
pub(crate) use output::written;
use processes::ProcessTracker;
use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, Signal, getpid, kill_process_group, pidfd_open},
    thread::UnshareFlags,
};
use tracing::warn;

use crate::process::{namespace, open_files, priority};

/// If a script exceeds its time limit, it gets SIGTERM, and SIGKILL this much later.
const GRACE: Duration = Duration::from_secs(2);

/// Builds the command for a module's program, with the priority and limits of an ordinary process.
pub(crate) fn ordinary_command(place: &ScriptPlace, path: &Path) -> Command {
    let mut command = place.command(path);
    // SAFETY: between fork and exec only plain system calls are made (sched_setscheduler,
    // setpriority, prctl, open, write, close, setrlimit); nothing allocates, no lock is taken.
    unsafe {
        command.pre_exec(|| priority::reset_after_fork().and(open_files::reset_after_fork()))
    };
    // A module that an earlier release has applied has no generated file. Its scripts may rely on
    // the machine's namespace.
    if place.envfiles.iter().any(|file| vhost::is_generated(file)) {
        command.env(
            vhost::NAMESPACE_VARIABLE,
            std::fs::read_link("/proc/self/ns/uts").unwrap_or_default(),
        );
        // SAFETY: between fork and exec only the system call unshare is made.
        unsafe { command.pre_exec(|| namespace::unshare(UnshareFlags::NEWUTS)) };
    }
    command
}

/// Returns a name that is unique among the modules of all daemons on this machine.
fn key(place: &ScriptPlace) -> String {
    key_of(&place.module, &place.user_var)
}

fn key_of(module: &str, user_var: &Path) -> String {
    let place = user_var.as_os_str().as_encoded_bytes();
    format!("havre-{module}-{}", &blake3::hash(place).to_hex()[..12])
}

/// Removes a module's control group. Call this when the module will no longer run on this node.
/// `user_var` is as in [`ScriptPlace`]. Does nothing if one of the module's processes is still
/// running.
pub fn forget(module: &str, user_var: &Path) {
    ProcessTracker::new(&key_of(module, user_var)).release();
}

/// The scripts of one module.
#[derive(Debug, Clone)]
pub struct ModuleScripts {
    place: ScriptPlace,
    tracker: Arc<ProcessTracker>,
    output: Option<Arc<ModuleOutput>>,
    /// How many times [`kill`](ScriptRunner::kill) has been called.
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

/// Creates the files that a module's scripts need. This is done in advance, so that a script can
/// start even while the disk of the state directory is frozen. Writes nothing if the files exist.
pub(crate) fn make_files(place: &ScriptPlace) -> io::Result<()> {
    if !place.user_var.is_dir() {
        fs::create_dir_all(&place.user_var)?;
    }
    put_commands(&place.safe, &place.safe_bin)?;
    let names = ScriptName::ALL.map(ScriptName::file_name).into_iter();
    for name in names.filter(|name| place.logging && place.user_bin.join(name).exists()) {
        // Ignore a failure here. The pipe is tried again when the script starts, and any failure is
        // reported then.
        let _ = output::make_pipe(&place.user_var, name);
    }
    Ok(())
}

/// The processes that a module's programs have started.
#[derive(Debug, Clone)]
pub(crate) struct ScriptProcesses(Arc<ProcessTracker>);

impl ScriptProcesses {
    /// Returns the PIDs of the processes. Some of them may have exited.
    pub(crate) fn processes(&self) -> io::Result<BTreeSet<i32>> {
        self.0.listed()
    }
}

impl ModuleScripts {
    /// Prepares the scripts of a module. `reader` reads their output and passes each line to
    /// `sink`.
    pub fn new(
        place: ScriptPlace,
        reader: Arc<OutputReader>,
        sink: ScriptLineSink,
    ) -> io::Result<Self> {
        make_files(&place)?;
        let output = place.logging.then(|| ModuleOutput::new(&place.user_var, reader, sink));
        Ok(Self { output: output.transpose()?.map(Arc::new), ..Self::without_output(place) })
    }

    /// Prepares to run programs whose output is discarded. Their processes are tracked together
    /// with those of the module's scripts (see [`new`](Self::new)).
    pub(crate) fn without_output(place: ScriptPlace) -> Self {
        let tracker = Arc::new(ProcessTracker::new(&key(&place)));
        let _release = Arc::new(GroupRelease(Arc::clone(&tracker)));
        Self { place, tracker, output: None, kills: Arc::default(), _release }
    }

    pub(crate) fn place(&self) -> &ScriptPlace {
        &self.place
    }

    /// Builds the command for a program that runs in its own session. Any processes that the
    /// program starts belong to the module. Its output is logged under the script name `name`. Call
    /// [`started`](Self::started) after starting the program.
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

    /// Records the session of a program that was started from [`command`](Self::command).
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

/// Kills every running process that a module's scripts started, including those started under an
/// earlier daemon. Returns how many were killed.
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

/// Waits for a process to exit. Returns `None` if it does not exit within `limit`.
pub(crate) fn wait(child: &mut Child, limit: Option<Duration>) -> io::Result<Option<ExitStatus>> {
    let begun = Instant::now();
    // A child that has already been reaped has no PID to open.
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

/// Stops a script and its process group, first with SIGTERM and then with SIGKILL.
fn kill_group(child: &mut Child) {
    let group = Pid::from_child(child);
    assert_ne!(group, getpid(), "a script is never the daemon itself");
    for (signal, grace_period) in [(Signal::TERM, GRACE), (Signal::KILL, GRACE)] {
        // An error means that the group has already exited.
        let _ = kill_process_group(group, signal);
        match wait(child, Some(grace_period)) {
            // Send SIGKILL even though the script has exited, because other members of its group
            // may have ignored SIGTERM.
            Ok(Some(_)) if signal == Signal::TERM => {}
            Ok(Some(_)) => return,
            Ok(None) => {}
            Err(error) => warn!(%error, "cannot wait for a script that exceeded its time limit"),
        }
    }
}

/// Explains why a program cannot be started, and what to do about it.
pub(crate) fn remedy(path: &Path, error: &io::Error) -> String {
    let mount = mount::noexec_mount(path);
    let exists = path.exists();
    let path = path.display();
    match (error.raw_os_error(), mount) {
        (Some(libc::EACCES), Some(mount)) => format!(
            "{path} cannot run from {mount}, which is mounted with noexec: run `mount -o \
             remount,exec {mount}` and remove noexec from /etc/fstab, or give the daemon a \
             --state-dir elsewhere"
        ),
        (Some(libc::EACCES), None) => {
            format!("{path} is not executable: run `chmod +x {path}` and install the module again")
        }
        (Some(libc::ENOENT), _) if !exists => {
            format!(
                "{path} does not exist: put the file into the module's bin folder and install \
                the module again"
            )
        }
        (Some(libc::ENOENT), _) => format!(
            "{path}: the interpreter named in its first line does not exist on this node (Windows \
             line endings also cause this error: convert the file with `dos2unix`)"
        ),
        (Some(libc::ENOEXEC), _) => {
            format!(
                "{path} is not a program that this machine can run: the first line of a script \
                 must look like `#!/bin/sh`"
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
