//! Keeps the threads that failure detection depends on running under load and shortages of memory,
//! and makes the programs that the daemon starts ordinary ones again.
//!
//! Sources: sched(7), setpriority(2), proc_pid_oom_score_adj(5), PR_SET_IO_FLUSHER(2const).

use std::io;

use rustix::{
    fs::{Mode, OFlags},
    process::configure_io_flusher_behavior,
};
use tracing::debug;

/// The lowest real-time priority: ahead of every ordinary process, behind everything that an
/// administrator made real-time on purpose.
const REALTIME_PRIORITY: i32 = 1;
/// What is tried where real-time scheduling is not permitted.
const NICE: i32 = -20;

/// How the calling thread is scheduled now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ThreadScheduling {
    /// Real-time, round robin.
    RealTime,
    /// Ordinary, with the highest weight.
    Nice,
    /// As before: neither was permitted.
    No,
}

/// Raises the calling thread as far as permitted; its children and new threads do not inherit it.
pub fn raise_thread() -> ThreadScheduling {
    let raised = if set_real_time().is_ok() {
        ThreadScheduling::RealTime
    } else if set_nice(NICE).is_ok() {
        ThreadScheduling::Nice
    } else {
        ThreadScheduling::No
    };
    debug!(?raised, "thread priority");
    raised
}

fn set_real_time() -> io::Result<()> {
    let parameter = libc::sched_param { sched_priority: REALTIME_PRIORITY };
    let policy = libc::SCHED_RR | libc::SCHED_RESET_ON_FORK;
    // SAFETY: `parameter` is a complete sched_param that lives across the call; 0 names the
    // calling thread.
    let result = unsafe { libc::sched_setscheduler(0, policy, &raw const parameter) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn set_nice(nice: i32) -> io::Result<()> {
    let thread = rustix::thread::gettid();
    rustix::process::setpriority_process(Some(thread), nice)?;
    Ok(())
}

/// Tells the kernel that this process serves a file system: it must not wait for memory that is
/// freed only by writing to that file system. Threads and programs that are started from now on
/// inherit this.
pub fn serve_file_systems() {
    if let Err(error) = configure_io_flusher_behavior(true) {
        debug!(%error, "memory may be waited for that only this daemon can free");
    }
}

/// Makes the calling process count like any other when memory is short.
fn set_ordinary_oom_score() -> rustix::io::Result<()> {
    let path = c"/proc/self/oom_score_adj";
    let file = rustix::fs::open(path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
    rustix::io::write(&file, b"0").map(drop)
}

/// Makes the calling process ordinary: scheduling, and what it may expect when memory is short.
/// Safe between fork and exec.
pub fn reset_after_fork() -> io::Result<()> {
    // Fails without the privilege, and then the setting was never made, or on an old kernel.
    let _ = configure_io_flusher_behavior(false);
    // Fails if the process may not lower its score: somebody has raised it on purpose then.
    let _ = set_ordinary_oom_score();
    let parameter = libc::sched_param { sched_priority: 0 };
    // SAFETY: `parameter` is a complete sched_param that lives across the call; 0 names the
    // calling thread. Both calls are plain system calls, allowed between fork and exec.
    let result = unsafe {
        libc::sched_setscheduler(0, libc::SCHED_OTHER, &raw const parameter)
            | libc::setpriority(libc::PRIO_PROCESS, 0, 0)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn scheduling() -> i32 {
        // SAFETY: 0 names the calling thread; nothing is passed by reference.
        unsafe { libc::sched_getscheduler(0) & !libc::SCHED_RESET_ON_FORK }
    }

    #[test]
    fn a_raised_thread_is_scheduled_as_said_and_can_be_put_back() {
        std::thread::spawn(|| {
            match raise_thread() {
                ThreadScheduling::RealTime => assert_eq!(scheduling(), libc::SCHED_RR),
                ThreadScheduling::Nice | ThreadScheduling::No => {
                    assert_eq!(scheduling(), libc::SCHED_OTHER)
                }
            }
            reset_after_fork().expect("lowering is always permitted");
            assert_eq!(scheduling(), libc::SCHED_OTHER);
        })
        .join()
        .expect("the thread's assertions hold");
    }
}
