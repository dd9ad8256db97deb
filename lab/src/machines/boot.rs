//! One boot of a laboratory machine: the PID namespace and the mount namespace that exist from
//! power-on to power-off.

use std::{
    fs::{self, File},
    io::{self, BufRead, BufReader},
    os::{fd::AsFd, unix::fs::MetadataExt},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use havre_linux::fuse::{MountedFileSystem, is_replicated};
use havre_runtime::system::process_status::ProcessStatus;
use rustix::{
    process::{Pid, Signal, WaitOptions, kill_process, waitpid},
    thread::{LinkNameSpaceType, UnshareFlags},
};

use crate::machines::{
    init,
    namespace::{NetworkNamespace, join, on_own_thread, unshare},
    services,
};

/// How long killed processes may take to exit.
const DEATH_LIMIT: Duration = Duration::from_secs(10);
/// If a killed process still exists after this time, it is assumed to be blocked on a FUSE mount
/// whose daemon is dead.
const ABORT_AFTER: Duration = Duration::from_millis(500);

/// A running machine. Dropping this value kills the machine's init process, and with it all other
/// processes of the machine.
#[derive(Debug)]
pub(super) struct RunningMachine {
    first: Child,
    network: NetworkNamespace,
    mounts: File,
    processes: File,
    /// The control group of the machine's own service manager, if it has one.
    group: Option<PathBuf>,
}

impl RunningMachine {
    /// Starts the init process and waits until it has mounted the disks.
    pub(super) fn start(
        program: &Path,
        network: &NetworkNamespace,
        binds: &[(PathBuf, PathBuf)],
    ) -> io::Result<Self> {
        let mut command = Command::new(program);
        command.arg(init::COMMAND);
        for (from, to) in binds {
            command.arg(from).arg(to);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut first = on_own_thread(|| {
            network.move_in()?;
            unshare(UnshareFlags::NEWPID | UnshareFlags::NEWNS)?;
            command.spawn().map_err(|error| super::start_error(command.get_program(), error))
        })?;
        let mut answer = String::new();
        let output = first.stdout.take().expect("stdout was asked for");
        BufReader::new(output).read_line(&mut answer)?;
        if answer.trim_end() != init::READY {
            let _ = first.kill();
            let _ = first.wait();
            let text = format!("the machine's init process did not start: {}", answer.trim_end());
            return Err(io::Error::other(text));
        }
        let namespaces = PathBuf::from(format!("/proc/{}/ns", first.id()));
        Ok(Self {
            network: network.try_clone()?,
            mounts: File::open(namespaces.join("mnt"))?,
            processes: File::open(namespaces.join("pid"))?,
            group: None,
            first,
        })
    }

    /// Makes all further programs start in the namespaces of the machine's service manager. `group`
    /// is the manager's control group.
    pub(super) fn adopt(&mut self, manager: u32, group: PathBuf) -> io::Result<()> {
        let namespaces = PathBuf::from(format!("/proc/{manager}/ns"));
        self.mounts = File::open(namespaces.join("mnt"))?;
        self.processes = File::open(namespaces.join("pid"))?;
        self.group = Some(group);
        Ok(())
    }

    pub(super) fn pid(&self) -> u32 {
        self.first.id()
    }

    /// Runs `job` on a thread in the machine's network and mount namespaces.
    pub(super) fn enter<T: Send>(
        &self,
        job: impl FnOnce() -> io::Result<T> + Send,
    ) -> io::Result<T> {
        on_own_thread(|| {
            self.move_in()?;
            job()
        })
    }

    /// Starts a program in all of the machine's namespaces.
    pub(super) fn spawn(&self, command: &mut Command) -> io::Result<Child> {
        on_own_thread(|| {
            // After joining another PID namespace, a thread can no longer create threads. This
            // thread therefore only starts the program.
            join(self.processes.as_fd(), LinkNameSpaceType::ProcessID)?;
            self.move_in()?;
            command.spawn()
        })
    }

    fn move_in(&self) -> io::Result<()> {
        self.network.move_in()?;
        // A thread may change its mount namespace only if it does not share its working directory
        // with other threads.
        unshare(UnshareFlags::FS)?;
        join(self.mounts.as_fd(), LinkNameSpaceType::Mount)
    }

    /// Kills the init process, which makes the kernel kill all other processes in the PID
    /// namespace. Returns when none of them is running.
    pub(super) fn kill(mut self) -> io::Result<()> {
        let visitors = self.visitors()?;
        self.first.kill()?;
        let begun = Instant::now();
        while let Some(survivor) = self.living()?.first() {
            resume(&visitors);
            if begun.elapsed() > ABORT_AFTER {
                abort_mounts(*survivor);
            }
            if begun.elapsed() > DEATH_LIMIT {
                return Err(io::Error::other(
                    "some processes of the machine survived its power cut",
                ));
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        resume(&visitors);
        if let Some(group) = &self.group {
            services::forget(group);
        }
        Ok(())
    }

    /// Sends a signal to every process except the init process.
    pub(super) fn signal_all(&self, signal: Signal) -> io::Result<()> {
        for pid in self.living()? {
            // The process may have exited since it was listed.
            let _ = kill_process(pid, signal);
        }
        if signal == Signal::CONT {
            resume(&self.visitors()?);
        }
        Ok(())
    }

    /// Returns the `nsenter` processes whose child runs on this machine. Such a process stops
    /// itself when its child is stopped, and must be resumed before it can reap that child.
    fn visitors(&self) -> io::Result<Vec<Pid>> {
        let visitor = |pid: Pid| {
            let parent = ProcessStatus::read(pid.as_raw_pid())?.parent;
            let name = ProcessStatus::read(parent)?.name;
            Pid::from_raw(parent).filter(|_| name == b"nsenter")
        };
        Ok(self.living()?.into_iter().filter_map(visitor).collect())
    }

    /// Returns the machine's live processes, except the init process.
    fn living(&self) -> io::Result<Vec<Pid>> {
        let own = format!("pid:[{}]", self.processes.metadata()?.ino());
        let mut living = Vec::new();
        for entry in fs::read_dir("/proc")? {
            let name = entry?.file_name();
            let Some(pid) = name.to_str().and_then(|n| n.parse::<i32>().ok()) else { continue };
            let same = fs::read_link(format!("/proc/{pid}/ns/pid"))
                .is_ok_and(|namespace| namespace.as_os_str() == own.as_str());
            let first = u32::try_from(pid).is_ok_and(|pid| pid == self.first.id());
            if same && !first && !has_ended(pid) {
                living.extend(Pid::from_raw(pid));
            }
        }
        Ok(living)
    }
}

/// Aborts the FUSE connections of all replicated directories on one machine. `process` is any
/// process of that machine.
fn abort_mounts(process: Pid) {
    let table = |process: &str| fs::read_to_string(format!("/proc/{process}/mountinfo"));
    let mounts = |process: &str| -> Vec<MountedFileSystem> {
        let all = table(process).unwrap_or_default();
        all.lines().filter_map(MountedFileSystem::parse).collect()
    };
    // The machine also sees the host's mounts, which must not be aborted.
    let host = mounts("self");
    for mount in mounts(&process.as_raw_nonzero().to_string()) {
        if is_replicated(&mount.kind) && !host.contains(&mount) {
            let _ = mount.abort();
        }
    }
}

/// Returns whether a process has exited, whether or not its parent has reaped it.
fn has_ended(pid: i32) -> bool {
    ProcessStatus::read(pid).is_none_or(|it| it.has_ended)
}

fn resume(processes: &[Pid]) {
    // A process may have exited already.
    processes.iter().for_each(|pid| _ = kill_process(*pid, Signal::CONT));
}

impl Drop for RunningMachine {
    fn drop(&mut self) {
        let _ = self.first.kill();
        // Never wait without a limit here, because that could deadlock. The init process exits only
        // after all other processes in its PID namespace have been reaped. Some of them may be
        // children of the caller, which cannot reap them while it waits.
        for _ in 0..100 {
            if !matches!(self.first.try_wait(), Ok(None)) {
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
        let pid = Pid::from_child(&self.first);
        std::thread::spawn(move || waitpid(Some(pid), WaitOptions::empty()));
    }
}
