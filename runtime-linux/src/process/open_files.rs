//! The process's open files: raises their limit for replication, restores it for the programs that
//! are started, and hands no descriptor down to them by accident.
//!
//! Programs that call `select` or close every possible descriptor at their start suffer from a high
//! limit. Sources: getrlimit(2), close_range(2).

use std::{
    io,
    sync::atomic::{AtomicU64, Ordering},
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit before [`raise`]; 0 if that was not called.
static BEFORE: AtomicU64 = AtomicU64::new(0);

/// Keeps the descriptors that this process inherited, from a shell perhaps, from the programs that
/// it starts: some of them live for long.
pub fn keep() {
    let all = (3 as libc::c_uint, libc::c_uint::MAX);
    // Linux before 5.11 refuses this: the programs then inherit the descriptors.
    // SAFETY: only numbers are passed, and no descriptor is closed in this process.
    unsafe { libc::syscall(libc::SYS_close_range, all.0, all.1, libc::CLOSE_RANGE_CLOEXEC) };
}

/// Raises the limit as far as the process itself may; returns what is in force now.
pub fn raise() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum {
        // Only the first caller saw what was given from outside.
        let before = current.unwrap_or(u64::MAX);
        let _ = BEFORE.compare_exchange(0, before, Ordering::Relaxed, Ordering::Relaxed);
        // With few descriptors replication is slower, not wrong.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Puts the limit of a started program back; safe between fork and exec.
pub fn reset_after_fork() -> io::Result<()> {
    match BEFORE.load(Ordering::Relaxed) {
        0 => Ok(()),
        before => {
            let maximum = getrlimit(Resource::Nofile).maximum;
            Ok(setrlimit(Resource::Nofile, Rlimit { current: Some(before), maximum })?)
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{os::unix::process::CommandExt as _, process::Command};

    use super::*;

    const GIVEN: u64 = 500;
    const LIMITED: &str = "HAVRE_TEST_LIMITED";

    #[test]
    fn what_the_daemon_was_given_open_is_not_handed_down() {
        let given = rustix::io::dup(std::io::stderr()).expect("a copy");
        keep();
        let flags = rustix::io::fcntl_getfd(&given).expect("it is still open");
        assert!(flags.contains(rustix::io::FdFlags::CLOEXEC));
    }

    /// The test program runs itself again with a lower limit, because a limit holds for a whole
    /// process.
    #[test]
    fn a_started_program_has_the_limit_that_the_daemon_was_given() {
        if std::env::var_os(LIMITED).is_some() {
            assert_eq!(raise(), getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX));
            let mut shell = Command::new("sh");
            shell.args(["-c", "ulimit -n"]);
            // SAFETY: only plain system calls are made between fork and exec.
            unsafe { shell.pre_exec(reset_after_fork) };
            let output = shell.output().expect("sh is installed").stdout;
            return assert_eq!(String::from_utf8_lossy(&output).trim(), GIVEN.to_string());
        }
        let name = "open_files::tests::a_started_program_has_the_limit_that_the_daemon_was_given";
        let mut again = Command::new(std::env::current_exe().expect("a path"));
        again.args(["--exact", name]).env(LIMITED, "1");
        let lower = || {
            let maximum = getrlimit(Resource::Nofile).maximum;
            Ok(setrlimit(Resource::Nofile, Rlimit { current: Some(GIVEN), maximum })?)
        };
        // SAFETY: only plain system calls are made between fork and exec.
        unsafe { again.pre_exec(lower) };
        assert!(again.status().expect("runs").success());
    }
}
