//! Kills the parts of an application that run outside the module's job object: its services, and
//! its Hyper-V guest. Both the daemon and the watchdog do this when they fence the module.
//!
//! Each running guest has one worker process, `vmwp.exe`, whose first argument is the guest's id.
//! Killing that process turns the guest off at once, whereas `Stop-VM` needs seconds to start and
//! depends on Hyper-V's management service. Source: Microsoft, "Hyper-V WMI: Configuring Automatic
//! Startup/Shutdown/Recovery Actions For Virtual Machines".

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::Duration,
};

use tracing::warn;

use crate::process::{self, ProcessHandle, manager};

/// The file in `SAFEUSERVAR` in which a start script names its guest, by the guest's id.
const GUEST_NOTE: &str = "havre.guest";
const WORKER: &str = "vmwp.exe";

/// Kills the services, and the guest that the note names. No kill waits for another,
/// because the service manager may be slow to respond.
pub(super) fn kill(services: &[String], guest: Option<&GuestNote>) {
    thread::scope(|threads| {
        for service in services {
            let kill = move || {
                process::raise_thread();
                if let Err(error) = manager::kill(service) {
                    warn!(service, %error, "cannot kill a service, so it may still be running");
                }
            };
            if thread::Builder::new().spawn_scoped(threads, kill).is_err() {
                kill();
            }
        }
        let Some(note) = guest else { return };
        // The remembered id comes first, because reading the note may wait for a disk that hangs.
        let remembered = note.last_id().clone();
        let first = kill_guest(&remembered);
        let second =
            note.read().and_then(|id| if id == remembered { Ok(()) } else { kill_guest(&id) });
        if let Err(error) = first.and(second) {
            warn!(%error, "cannot turn off the Hyper-V guest: run Stop-VM -TurnOff");
        }
    });
}

/// The file that names a module's guest, and the id that it held lately.
#[derive(Debug)]
pub(super) struct GuestNote {
    path: PathBuf,
    last_id: Mutex<String>,
}

impl GuestNote {
    pub(super) fn of(user_var: &Path) -> Self {
        Self { path: user_var.join(GUEST_NOTE), last_id: Mutex::default() }
    }

    /// Starts a thread that reads the note each second, for as long as the result exists.
    pub(super) fn followed(self) -> io::Result<Arc<Self>> {
        let note = Arc::new(self);
        let followed = Arc::downgrade(&note);
        thread::Builder::new().name("guest-note".to_owned()).spawn(move || {
            while let Some(note) = followed.upgrade() {
                if let Ok(id) = note.read() {
                    *note.last_id() = id;
                }
                thread::sleep(Duration::from_secs(1));
            }
        })?;
        Ok(note)
    }

    fn last_id(&self) -> MutexGuard<'_, String> {
        self.last_id.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns an empty text if no guest is named.
    fn read(&self) -> io::Result<String> {
        match fs::read_to_string(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            noted => noted,
        }
    }
}

fn kill_guest(id: &str) -> io::Result<()> {
    if id.trim().is_empty() {
        return Ok(());
    }
    let is_noted = |line: &str| {
        let mut words = line.split(|it: char| !it.is_ascii_hexdigit() && it != '-');
        words.any(|word| !word.is_empty() && word.eq_ignore_ascii_case(id.trim()))
    };
    let workers = process::list()?.into_iter().filter(|it| it.name.eq_ignore_ascii_case(WORKER));
    let mut unread = Ok(());
    for pid in workers.map(|it| it.pid) {
        let worker = ProcessHandle::open(pid).ok();
        match worker.and_then(|worker| Some((worker.command_line()?, worker))) {
            Some((line, worker)) if is_noted(&line) => return worker.kill(),
            Some(_) => {}
            None => unread = Err(io::Error::other(format!("cannot inspect {WORKER} (PID {pid})"))),
        }
    }
    unread
}

#[cfg(test)]
pub(super) mod tests {
    use std::process::{Command, Stdio};

    use super::*;
    use crate::{process::job::Job, testing::mark};

    /// Runs stand-ins for the workers of two guests, and notes one guest in `user_var`. Asserts
    /// that `fence` kills that guest's worker, and no other.
    #[track_caller]
    pub(crate) fn assert_turns_off_its_guest(user_var: &Path, fence: impl Fn()) {
        const IDS: [&str; 2] =
            ["0C5F3A52-7B1E-4D0A-9C11-2F6D8E4B7A01", "0C5F3A52-7B1E-4D0A-9C11-2F6D8E4B7A02"];
        let (program, job) = (user_var.join(WORKER), Job::new().expect("a job"));
        fs::copy(std::env::current_exe().expect("a path"), &program).expect("copied");
        let [own, other] = IDS.map(|id| {
            let mut worker = Command::new(&program);
            worker.args([id, "--ignored", "testing::sleeps", &mark("guest")]);
            job.spawn(worker.stdout(Stdio::null()), None).expect("it starts")
        });
        let is_off = |worker, ms| process::ends_within(worker, Some(Duration::from_millis(ms)));
        let mut seen = Vec::new();
        // PowerShell writes the id in lower case, and ends the line.
        for (note, ms) in [(String::new(), 200), (IDS[0].to_lowercase() + "\r\n", 10_000)] {
            fs::write(user_var.join(GUEST_NOTE), note).expect("written");
            fence();
            seen.push([is_off(&own, ms), is_off(&other, 0)]);
        }
        job.kill().expect("killed");
        assert_eq!(seen, [[false, false], [true, false]]);
    }
}
