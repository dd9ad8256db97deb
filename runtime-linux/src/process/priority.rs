//! Protects the threads that failure detection needs, so that they keep running when CPU or memory
//! is short. Also restores normal settings for the programs that the daemon starts.
//!
//! Sources: sched(7), setpriority(2), mlockall(2), proc_pid_oom_score_adj(5),
//! PR_SET_IO_FLUSHER(2const).

use std::io;

use rustix::{
    fs::{Mode, OFlags},
    mm::{MlockAllFlags, mlockall},
    process::configure_io_flusher_behavior,
};
use tracing::debug;

/// The lowest real-time priority. It is above every ordinary process, and does not outrank anything
/// that an administrator has made real-time.
const REALTIME_PRIORITY: i32 = 1;
/// The nice value to use if real-time scheduling is not permitted.
const NICE: i32 = -20;

/// How the calling thread is scheduled now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ThreadScheduling {
    /// Real-time, round robin.
    RealTime,
    /// Ordinary, with the highest weight.
    Nice,
    /// Unchanged, because neither real-time scheduling nor a higher weight was permitted.
    No,
}

/// Raises the calling thread's priority as far as permitted. If the thread gets real-time
/// scheduling, its child processes and new threads do not inherit the priority.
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
    set_scheduler(libc::SCHED_RR | libc::SCHED_RESET_ON_FORK, REALTIME_PRIORITY)
}

/// Makes the system call directly, because musl's `sched_setscheduler` always fails.
fn set_scheduler(policy: i32, priority: i32) -> io::Result<()> {
    // SAFETY: the kernel's sched_param is one int, which lives across the call; 0 names the
    // calling thread.
    let result =
        unsafe { libc::syscall(libc::SYS_sched_setscheduler, 0, policy, &raw const priority) };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

fn set_nice(nice: i32) -> io::Result<()> {
    let thread = rustix::thread::gettid();
    rustix::process::setpriority_process(Some(thread), nice)?;
    Ok(())
}

/// Tells the kernel that this process serves a file system. To free memory, the kernel may write
/// cached data to that file system. If this process had to wait for that memory, it would wait for
/// itself. Threads and programs that start later inherit this setting.
pub fn serve_file_systems() {
    if let Err(error) = configure_io_flusher_behavior(true) {
        debug!(%error, "cannot set PR_SET_IO_FLUSHER: the daemon may stall when memory is short");
    }
}

/// Keeps the pages of this program in memory once they have been used. When memory is short, the
/// kernel would otherwise drop them, and a heartbeat would wait until a busy disk has read them.
pub fn keep_program_in_memory() {
    // Later mappings stay unlocked, so that no allocation can fail at `RLIMIT_MEMLOCK`.
    if let Err(error) = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::ONFAULT) {
        debug!(%error, "cannot lock the program in memory: it may stall when memory is short");
    }
}

/// Gives the calling process the default score for the out-of-memory killer.
fn set_ordinary_oom_score() -> rustix::io::Result<()> {
    let path = c"/proc/self/oom_score_adj";
    let file = rustix::fs::open(path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
    rustix::io::write(&file, b"0").map(drop)
}

/// Resets the calling process to normal scheduling and normal treatment when memory is short. Safe
/// to call between fork and exec.
pub fn reset_after_fork() -> io::Result<()> {
    // Undo `serve_file_systems`. This fails on an old kernel or without the privilege, but in both
    // cases there is nothing to undo.
    let _ = configure_io_flusher_behavior(false);
    // This fails if the process may not lower its out-of-memory score. In that case someone has
    // raised the score on purpose, so it should stay.
    let _ = set_ordinary_oom_score();
    set_scheduler(libc::SCHED_OTHER, 0)?;
    // SAFETY: the call takes only integers, and is allowed between fork and exec.
    let result = unsafe { libc::setpriority(libc::PRIO_PROCESS, 0, 0) };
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
    fn a_raised_thread_has_the_reported_scheduling_and_can_be_reset() {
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
