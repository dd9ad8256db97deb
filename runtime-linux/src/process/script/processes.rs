//! Finds and kills the processes that a module's scripts have started, even if they have
//! daemonised.
//!
//! With cgroup v2, the kernel tracks the processes, even across restarts of this daemon. Every
//! systemd distribution has used cgroup v2 since 2021. Without cgroup v2, three clues identify a
//! process: its session, a variable in its initial environment, and its parent. A process that
//! loses all three is not found.
//!
//! Sources: cgroups(7); Linux 6.1 `Documentation/admin-guide/cgroup-v2.rst`; proc(5).

use std::{
    collections::BTreeSet,
    fs::{self, File, OpenOptions},
    io,
    path::{Path, PathBuf},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use havre_runtime::system::process_status::ProcessStatus;
use rustix::process::{Pid, Signal, kill_process};
use tracing::info;

use super::mount::mount_point;
use crate::process::memory;

/// The environment variable that identifies the processes of a module's scripts.
pub(super) const MARKER: &str = "HAVRE_SCRIPTS";
/// The marker is not searched for beyond this length of an environment.
const ENVIRONMENT_BYTES_MAX: usize = 256 * 1024;
/// How long killed processes may take to exit.
const DEATH_LIMIT: Duration = Duration::from_secs(10);
/// The processes are killed this often even after the time limit, because a listing waits a while
/// for each process of the machine whose memory is locked.
const ROUNDS_MIN: u32 = 3;
const POLL: Duration = Duration::from_millis(2);

/// Tracks the processes that a module's scripts have started.
#[derive(Debug)]
pub(super) enum ProcessTracker {
    /// Tracking by a version 2 control group. The kernel keeps the list of its members.
    Group(PathBuf),
    /// Tracking by the sessions, environment markers and parents that `/proc` shows.
    Sessions { key: String, sessions: Mutex<BTreeSet<i32>> },
}

impl ProcessTracker {
    /// Prepares to track processes under a name that is unique on this machine.
    pub(super) fn new(key: &str) -> Self {
        match own_group().and_then(|own| make_group(&own.join(key))) {
            Ok(group) => Self::Group(group),
            Err(error) => {
                info!(%error, "no control group: processes are tracked by session");
                Self::without_group(key)
            }
        }
    }

    pub(super) fn without_group(key: &str) -> Self {
        Self::Sessions { key: key.to_owned(), sessions: Mutex::default() }
    }

    /// Opens the control group's membership file. A new process joins the group by writing "0" to
    /// this file. Returns `None` if there is no control group.
    pub(super) fn membership(&self) -> io::Result<Option<File>> {
        match self {
            Self::Group(path) => {
                // Another process may have removed the group while it was empty.
                make_group(path)?;
                OpenOptions::new().write(true).open(path.join("cgroup.procs")).map(Some)
            }
            Self::Sessions { .. } => Ok(None),
        }
    }

    /// Records a script that was started as a session leader.
    pub(super) fn started(&self, pid: u32) {
        if let Self::Sessions { sessions, .. } = self
            && let Ok(pid) = i32::try_from(pid)
        {
            sessions.lock().unwrap_or_else(PoisonError::into_inner).insert(pid);
        }
    }

    /// Kills all tracked processes and waits for them to exit. Returns how many there were.
    ///
    /// If a process is blocked on a hung disk, it exits only when the disk responds. New scripts,
    /// such as `stop_prim force`, may start during that wait. They are not killed.
    pub(super) fn kill(&self) -> io::Result<u32> {
        self.kill_within(DEATH_LIMIT)
    }

    pub(super) fn kill_within(&self, limit: Duration) -> io::Result<u32> {
        let (mut killed, mut rounds, begun) = (BTreeSet::new(), 0..ROUNDS_MIN, Instant::now());
        // Repeat, because a process may fork while the list is being read. A process that has
        // received SIGKILL can no longer fork.
        while let living = self.living()?
            && !living.is_subset(&killed)
        {
            if rounds.next().is_none() && begun.elapsed() > limit {
                return Err(io::Error::other(format!("processes {living:?} keep forking")));
            }
            if let Self::Group(path) = self {
                let _ = fs::write(path.join("cgroup.kill"), "1");
            }
            for pid in living.iter().copied().filter_map(Pid::from_raw) {
                // The process may have exited since it was listed.
                let _ = kill_process(pid, Signal::KILL);
            }
            killed.extend(living);
        }
        let count = u32::try_from(killed.len()).unwrap_or(u32::MAX);
        let begun = Instant::now();
        loop {
            killed
                .retain(|pid| ProcessStatus::read(*pid).is_some_and(|process| !process.has_ended));
            if killed.is_empty() {
                return Ok(count);
            } else if begun.elapsed() > limit {
                let text =
                    format!("processes {killed:?} cannot be killed: inspect them with `ps -l`");
                return Err(io::Error::other(text));
            }
            std::thread::sleep(POLL);
        }
    }

    /// Returns the tracked processes. Some of them may have exited.
    pub(super) fn listed(&self) -> io::Result<BTreeSet<i32>> {
        match self {
            Self::Group(path) => counted(path),
            Self::Sessions { .. } => self.living(),
        }
    }

    fn living(&self) -> io::Result<BTreeSet<i32>> {
        match self {
            Self::Group(path) => members(path),
            Self::Sessions { key, sessions } => {
                let sessions = sessions.lock().unwrap_or_else(PoisonError::into_inner);
                of_sessions(key, &sessions)
            }
        }
    }

    /// Removes the control group if it is empty.
    pub(super) fn release(&self) {
        if let Self::Group(path) = self {
            // The kernel refuses this while the group has members, which is the intended behaviour.
            let _ = fs::remove_dir(path);
        }
    }
}

/// Returns the control group of this process.
fn own_group() -> io::Result<PathBuf> {
    let missing = || io::Error::other("no version 2 control groups are mounted");
    let mount = mount_point(|line| line.contains(" - cgroup2 ")).ok_or_else(missing)?;
    let groups = fs::read_to_string("/proc/self/cgroup")?;
    let own = groups.lines().find_map(|line| line.strip_prefix("0::")).ok_or_else(missing)?;
    Ok(Path::new(&mount).join(own.trim_start_matches('/')))
}

fn make_group(path: &Path) -> io::Result<PathBuf> {
    match fs::create_dir(path) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(path.to_owned()),
    }
}

/// Returns the members of a group that have not exited.
fn members(path: &Path) -> io::Result<BTreeSet<i32>> {
    let mut members = counted(path)?;
    members.retain(|pid| !ProcessStatus::read(*pid).is_none_or(|process| process.has_ended));
    Ok(members)
}

fn counted(path: &Path) -> io::Result<BTreeSet<i32>> {
    match fs::read_to_string(path.join("cgroup.procs")) {
        // Skip zeros, which stand for processes in other PID namespaces.
        Ok(text) => {
            Ok(text.lines().filter_map(|line| line.parse().ok()).filter(|pid| *pid > 0).collect())
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(error),
    }
}

fn of_sessions(key: &str, sessions: &BTreeSet<i32>) -> io::Result<BTreeSet<i32>> {
    let marker = format!("{MARKER}={key}");
    let marked = |pid: i32| {
        memory::read(pid.cast_unsigned(), "environ", ENVIRONMENT_BYTES_MAX)
            .is_ok_and(|all| all.split(|b| *b == 0).any(|v| v == marker.as_bytes()))
    };
    let mut all = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name();
        if let Some(pid) = name.to_str().and_then(|n| n.parse().ok())
            && let Some(process) = ProcessStatus::read(pid)
            && !process.has_ended
        {
            all.push((pid, process));
        }
    }
    let own = i32::try_from(std::process::id()).unwrap_or(i32::MAX);
    let mut found: BTreeSet<i32> = all
        .iter()
        .filter(|(pid, p)| *pid != own && (sessions.contains(&p.session) || marked(*pid)))
        .map(|(pid, _)| *pid)
        .collect();
    // Add descendants too, one generation in each pass.
    loop {
        let before = found.len();
        let children = all.iter().filter(|(_, p)| found.contains(&p.parent)).map(|(pid, _)| *pid);
        let children: Vec<i32> = children.collect();
        found.extend(children);
        if found.len() == before {
            return Ok(found);
        }
    }
}
