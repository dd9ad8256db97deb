//! Raises the open-file limit for replication, and restores it for child programs. Also keeps those
//! programs from inheriting descriptors by accident.
//!
//! The limit is restored because a high limit harms some programs: those that call `select`, and
//! those that close every possible descriptor on start-up.
//!
//! Sources: getrlimit(2), close_range(2).

use std::{
    io,
    sync::atomic::{AtomicU64, Ordering},
};

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// The limit before [`raise`] changed it, or 0 if it has not been changed.
static BEFORE: AtomicU64 = AtomicU64::new(0);

/// Sets close-on-exec on the descriptors that this process inherited, for example from a shell.
/// Otherwise long-lived child programs would keep them open.
pub fn keep() {
    let all = (3 as libc::c_uint, libc::c_uint::MAX);
    // Linux before 5.11 refuses this call, and child programs then inherit the descriptors.
    // SAFETY: only integers are passed, and no descriptor is closed in this process.
    unsafe { libc::syscall(libc::SYS_close_range, all.0, all.1, libc::CLOSE_RANGE_CLOEXEC) };
}

/// Raises the soft limit to the hard limit. Returns the resulting limit.
pub fn raise() -> u64 {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    if current != maximum {
        // Store only the first value, which is the limit that the process was started with.
        let before = current.unwrap_or(u64::MAX);
        let _ = BEFORE.compare_exchange(0, before, Ordering::Relaxed, Ordering::Relaxed);
        // Ignore errors, because a low limit only makes replication slower.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum });
    }
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// Restores the original limit for a child program. Safe to call between fork and exec.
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
    fn inherited_descriptors_are_not_passed_to_child_programs() {
        let given = rustix::io::dup(std::io::stderr()).expect("a copy");
        keep();
        let flags = rustix::io::fcntl_getfd(&given).expect("it is still open");
        assert!(flags.contains(rustix::io::FdFlags::CLOEXEC));
    }

    /// The test binary runs itself again with a lower limit, because a limit applies to a whole
    /// process.
    #[test]
    fn a_started_program_has_the_daemons_original_limit() {
        if std::env::var_os(LIMITED).is_some() {
            assert_eq!(raise(), getrlimit(Resource::Nofile).maximum.unwrap_or(u64::MAX));
            let mut shell = Command::new("sh");
            shell.args(["-c", "ulimit -n"]);
            // SAFETY: only plain system calls are made between fork and exec.
            unsafe { shell.pre_exec(reset_after_fork) };
            let output = shell.output().expect("sh is installed").stdout;
            return assert_eq!(String::from_utf8_lossy(&output).trim(), GIVEN.to_string());
        }
        let name = "process::open_files::tests::a_started_program_has_the_daemons_original_limit";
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
