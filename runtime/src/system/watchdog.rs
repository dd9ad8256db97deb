//! The watchdog: a separate process that fences a module on this node when the daemon stops
//! renewing the module's deadline.
//!
//! A daemon that hangs, is stopped by a debugger or is killed cannot fence itself. After each step
//! of its state machine, the daemon therefore writes a *deadline* for each module: the time until
//! which the module may run its application (`Effect::Watchdog`). If a deadline passes without
//! renewal, the watchdog removes the module's virtual IP addresses and kills its application. This
//! happens before the peer is allowed to take over. The watchdog needs only the kernel to do this.
//!
//! ```text
//!  daemon --(deadlines)--> memory --(read at each deadline)--> watchdog: VIP off, scripts killed
//!     |---- a thread copies the deadlines to STATE/guard, for the next daemon ([`handover`])
//!     \---- the watchdog's standard input: closed when the daemon exits; a byte on it asks
//!           the watchdog to reload the list of modules, which it confirms with one line
//! ```
//!
//! The deadlines are kept in memory, so that neither process waits for the disk of the state
//! directory. A snapshot may freeze that disk for longer than a lease lasts. If the system
//! refuses the memory, both processes use `STATE/guard` directly.

mod file;
mod handover;
mod process;
mod services;

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    path::Path,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::{Arc, Mutex, PoisonError},
    thread::JoinHandle,
    time::Duration,
};

use havre_core::{ids::ModuleId, time::Instant};

pub(crate) use self::file::in_memory;
pub use self::{
    file::{DEADLINES_BYTES_MAX, DeadlineMemory, DeadlineStore, Deadlines, PublishedDeadlines},
    process::{WatchdogModule, run},
    services::{services_of, started_services},
};
use self::{
    file::{WatchdogFile, left_by_earlier_run},
    handover::HandoverWriter,
};

/// The hidden subcommand that runs the watchdog.
pub const COMMAND: &str = "guard";
/// The line that the watchdog prints when it is ready.
const READY: &str = "ready";
/// The pause before a watchdog that has died is started again.
const RESTART_PAUSE: Duration = Duration::from_millis(200);

/// The daemon's handle to a running watchdog, with the deadlines that were sent to it.
#[derive(Debug)]
pub struct Watchdog {
    file: WatchdogFile,
    /// Copies the deadlines to the state directory. It is `None` if `file` itself is in the state
    /// directory.
    handover: Option<HandoverWriter>,
    deadlines: Deadlines,
    /// The thread that replaces the process if it dies. It ends with the last process.
    keeper: JoinHandle<()>,
    pipes: WatchdogPipes,
}

/// The pipes to the watchdog process. The value is `None` after they have been closed.
#[derive(Debug, Clone)]
pub struct WatchdogPipes(Arc<Mutex<Option<PipeEnds>>>);

/// The standard input and output of the process.
type PipeEnds = (ChildStdin, BufReader<ChildStdout>);

impl WatchdogPipes {
    fn close(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    fn are_closed(&self) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).is_none()
    }

    /// Starts a new watchdog whenever the last one has died, until the pipes are closed.
    fn keep_running(&self, mut process: Child, mut program: Command) {
        loop {
            let status = process.wait();
            if self.are_closed() {
                return;
            }
            tracing::warn!(?status, "the watchdog has exited, and is started again");
            let mut pause = RESTART_PAUSE;
            process = loop {
                std::thread::sleep(pause);
                match spawn(&mut program) {
                    Ok((process, ends)) => {
                        let mut pipes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
                        *pipes = pipes.is_some().then_some(ends);
                        break process;
                    }
                    Err(_) if self.are_closed() => return,
                    Err(error) => tracing::error!(%error, "the watchdog cannot be started"),
                }
                pause = RESTART_PAUSE * 25;
            };
        }
    }

    /// Makes the watchdog reload the modules, and waits until it has done so.
    ///
    /// # Errors
    /// The watchdog cannot read the modules, or has exited.
    pub fn read_modules(&self) -> io::Result<()> {
        let mut pipes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (to, from) = pipes.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        to.write_all(b"r")?;
        wait_until_ready(from)
    }
}

/// Starts a watchdog process, and waits until it is ready.
fn spawn(program: &mut Command) -> io::Result<(Child, PipeEnds)> {
    let mut process = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    let to = process.stdin.take().expect("a pipe was asked for");
    let mut from = BufReader::new(process.stdout.take().expect("a pipe was asked for"));
    if let Err(error) = wait_until_ready(&mut from) {
        // The process may have ended already.
        let _ = (process.kill(), process.wait());
        return Err(error);
    }
    Ok((process, (to, from)))
}

/// Waits until the watchdog reports that it is ready.
fn wait_until_ready(from: &mut BufReader<ChildStdout>) -> io::Result<()> {
    let mut line = String::new();
    from.read_line(&mut line)?;
    match line.trim_end() {
        READY => Ok(()),
        "" => Err(io::Error::other("the process has exited: see its output above")),
        text => Err(io::Error::other(text.to_owned())),
    }
}

impl Watchdog {
    /// Starts the watchdog process. `owner` identifies this run of the daemon. If the previous
    /// run's watchdog still enforces deadlines, the new watchdog takes them over. See
    /// [`deadlines`](Self::deadlines).
    ///
    /// # Errors
    /// The file cannot be created, or the process cannot be started.
    pub fn start(
        mut program: Command,
        state_dir: &Path,
        owner: u64,
        clock: fn() -> Instant,
        memory: Option<DeadlineMemory>,
    ) -> io::Result<Self> {
        let mut on_disk = WatchdogFile::create(state_dir, owner)?;
        let deadlines = left_by_earlier_run(state_dir, clock)?;
        program.arg(COMMAND).arg(state_dir).arg(owner.to_string());
        program.args(memory.iter().map(|(_, path)| path));
        // The new watchdog must be ready first, because the previous run's watchdog exits as soon
        // as it reads the new owner.
        let (process, ends) = spawn(&mut program)?;
        let mut memory = memory.map(|(file, _)| WatchdogFile::new(file, owner));
        memory.iter_mut().try_for_each(|file| file.publish(&deadlines))?;
        // This write makes the previous watchdog exit, so it must finish before any deadline is
        // renewed. If the previous watchdog kept running, it would miss the renewal and fence the
        // module.
        on_disk.publish(&deadlines)?;
        let (file, handover) = match memory {
            Some(file) => (file, Some(HandoverWriter::start(on_disk)?)),
            None => (on_disk, None),
        };
        let pipes = WatchdogPipes(Arc::new(Mutex::new(Some(ends))));
        let (kept, thread) = (pipes.clone(), std::thread::Builder::new());
        let keeper = thread.spawn(move || kept.keep_running(process, program))?;
        Ok(Self { file, handover, deadlines, keeper, pipes })
    }

    pub fn pipes(&self) -> WatchdogPipes {
        self.pipes.clone()
    }

    /// Returns the deadlines that were last sent to the watchdog. Initially, these are the
    /// unexpired deadlines of the previous run's watchdog.
    pub const fn deadlines(&self) -> &Deadlines {
        &self.deadlines
    }

    /// Returns a live view of the deadlines in the watchdog's file.
    pub fn written(&self) -> PublishedDeadlines {
        self.file.written.clone()
    }

    /// Updates the deadlines of the listed modules. `None` means that the module does not run its
    /// application.
    ///
    /// # Errors
    /// The file cannot be written. The previous deadlines then stay in force.
    pub fn set_deadlines(&mut self, changes: &[(ModuleId, Option<Instant>)]) -> io::Result<()> {
        for (module, until) in changes {
            match until {
                Some(until) => self.deadlines.insert(*module, *until),
                None => self.deadlines.remove(module),
            };
        }
        self.file.publish(&self.deadlines)?;
        self.handover.iter().for_each(|handover| handover.copy(&self.deadlines));
        Ok(())
    }
}

impl Drop for Watchdog {
    /// Closes the pipes. The watchdog then exits as soon as no deadlines are left. If there are
    /// none now, waits up to 100 ms for it to exit.
    fn drop(&mut self) {
        self.pipes.close();
        for _ in 0..100 {
            if !self.deadlines.is_empty() || self.keeper.is_finished() {
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
