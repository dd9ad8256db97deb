//! Serves a directory through Havre's FUSE file system without replication, until the directory is
//! unmounted: `fuse_plain DIRECTORY [back|through]`. Used for benchmarks (docs/performance.md).

use std::{
    path::PathBuf,
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use havre_core::config::module::WriteMode;
use havre_linux::fuse::{FuseSession, MountOptions, PassThrough, TurnOutcome};
use rustix::event::{PollFd, PollFlags, Timespec};

/// How long the loop spins while waiting for the next request, before it sleeps. Sleeping and
/// waking up would cost more than this.
const SPIN: Duration = Duration::from_micros(50);

fn main() -> Result<()> {
    let mut arguments = std::env::args_os().skip(1);
    let directory = PathBuf::from(arguments.next().context("name a directory")?);
    let through = arguments.next().is_some_and(|word| word == "through");
    let write = if through { WriteMode::Through } else { WriteMode::Back };
    let mut session =
        FuseSession::mount(&directory, MountOptions::new(0, write)).context("mount")?;
    let second = Timespec { tv_sec: 1, tv_nsec: 0 };
    let mut settled = Instant::now();
    let mut busy = Instant::now();
    loop {
        match session.turn(&mut PassThrough) {
            TurnOutcome::Ended => return Ok(()),
            TurnOutcome::Handled(_) | TurnOutcome::Full => busy = Instant::now(),
            TurnOutcome::Idle if busy.elapsed() < SPIN => std::hint::spin_loop(),
            TurnOutcome::Idle => {
                let fd = session.fd();
                let mut fds = [PollFd::new(&fd, PollFlags::IN)];
                rustix::event::poll(&mut fds, Some(&second)).context("poll")?;
            }
        }
        if settled.elapsed().as_secs() >= 1 {
            session.settle(&mut PassThrough);
            settled = Instant::now();
        }
    }
}
