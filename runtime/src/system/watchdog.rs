//! The guard: a separate process that ends a module's service on this node when the daemon no
//! longer says that it may go on.
//!
//! A daemon that hangs, is stopped by a debugger or is killed cannot fence itself. It therefore
//! writes after each step until when each module may serve (`Effect::Watchdog`); the guard removes the
//! virtual addresses and kills the application when that moment passes without renewal, which is
//! before the peer may take over. It speaks to nothing but the kernel.
//!
//! ```text
//!  daemon --(deadlines)--> memory --(read at each deadline)--> guard: VIP off, scripts killed
//!     |---- a thread copies them to STATE/guard, for the next daemon ([`handover`])
//!     \---- standard input of the guard: closed when the daemon is gone; a byte in it asks the
//!           guard to read again which modules there are, which it confirms with one line
//! ```
//!
//! The deadlines are in memory so that neither process waits for the disk of the state directory,
//! which a snapshot may freeze for longer than a lease. Where there are no files in memory, as on
//! Windows, both use `STATE/guard` itself.

mod file;
mod handover;
mod process;
mod services;

use std::{
    io::{self, BufRead as _, BufReader, Write as _},
    path::Path,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use havre_core::{ids::ModuleId, time::Instant};

pub use self::{
    file::{Deadlines, PublishedDeadlines},
    process::{WatchdogModule, run},
    services::{services_of, started_services},
};
use self::{
    file::{WatchdogFile, in_memory, left_by_earlier_run},
    handover::HandoverWriter,
};

/// The hidden command that runs the guard.
pub const COMMAND: &str = "guard";
/// The line that the process writes once it is at work.
const READY: &str = "ready";

/// The daemon's side: a running guard, and the deadlines that it was told.
#[derive(Debug)]
pub struct Watchdog {
    file: WatchdogFile,
    /// `None` if `file` is the one in the state directory.
    handover: Option<HandoverWriter>,
    deadlines: Deadlines,
    process: Child,
    pipes: WatchdogPipes,
}

/// The pipes to a guard's process; empty once they are closed.
#[derive(Debug, Clone)]
pub struct WatchdogPipes(Arc<Mutex<Option<PipeEnds>>>);

/// The standard input and output of the process.
type PipeEnds = (ChildStdin, BufReader<ChildStdout>);

impl WatchdogPipes {
    fn close(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
    }

    /// Makes the guard read the modules again; returns when it knows them.
    ///
    /// # Errors
    /// It cannot read them, or there is no guard any more.
    pub fn read_modules(&self) -> io::Result<()> {
        let mut pipes = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let (to, from) = pipes.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        to.write_all(b"r")?;
        answer(from)
    }
}

/// Waits until a guard says that it is ready.
fn answer(from: &mut BufReader<ChildStdout>) -> io::Result<()> {
    let mut answer = String::new();
    from.read_line(&mut answer)?;
    match answer.trim_end() {
        READY => Ok(()),
        "" => Err(io::Error::other("it has ended: see what it has written above")),
        text => Err(io::Error::other(text.to_owned())),
    }
}

impl Watchdog {
    /// Starts a guard for the run of the daemon named `owner`, as a process of its own. It takes
    /// over what an earlier run's guard still watches; see [`told`](Self::told).
    ///
    /// # Errors
    /// The file cannot be created, or the process cannot be started.
    pub fn start(
        mut program: Command,
        state_dir: &Path,
        owner: u64,
        clock: fn() -> Instant,
    ) -> io::Result<Self> {
        let mut on_disk = WatchdogFile::create(state_dir, owner)?;
        let deadlines = left_by_earlier_run(state_dir, clock)?;
        let memory = in_memory();
        program.arg(COMMAND).arg(state_dir).arg(owner.to_string());
        program.args(memory.iter().map(|(_, path)| path));
        let mut process = program.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
        // The earlier run's guard ends when it reads the new owner's name: this one must be at work
        // then.
        let to = process.stdin.take().expect("a pipe was asked for");
        let mut from = BufReader::new(process.stdout.take().expect("a pipe was asked for"));
        answer(&mut from)?;
        let mut memory = memory.map(|(file, _)| WatchdogFile::new(file, owner));
        memory.iter_mut().try_for_each(|file| file.publish(&deadlines))?;
        // This one write must have ended before a deadline is renewed, because it relieves the
        // earlier guard, which would not learn of the renewal.
        on_disk.publish(&deadlines)?;
        let (file, handover) = match memory {
            Some(file) => (file, Some(HandoverWriter::start(on_disk)?)),
            None => (on_disk, None),
        };
        let pipes = WatchdogPipes(Arc::new(Mutex::new(Some((to, from)))));
        Ok(Self { file, handover, deadlines, process, pipes })
    }

    pub fn pipes(&self) -> WatchdogPipes {
        self.pipes.clone()
    }

    /// Until when each module may serve, as the guard was told last; at first, what the earlier
    /// run's guard watched and had not ended.
    pub const fn told(&self) -> &Deadlines {
        &self.deadlines
    }

    /// A view of what its file says, which follows every change.
    pub fn written(&self) -> PublishedDeadlines {
        self.file.written.clone()
    }

    /// Sets until when some modules may serve; one with `None` serves nothing.
    ///
    /// # Errors
    /// The file cannot be written. What it said before stands.
    pub fn tell(&mut self, changes: &[(ModuleId, Option<Instant>)]) -> io::Result<()> {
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
    /// Closes the pipes. The guard then ends as soon as nothing is left to guard; if that is now,
    /// waits up to 100 ms for it.
    fn drop(&mut self) {
        self.pipes.close();
        for _ in 0..100 {
            if !self.deadlines.is_empty() || !matches!(self.process.try_wait(), Ok(None)) {
                return;
            }
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}
