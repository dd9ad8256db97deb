//! Finds running processes by name and command line, and detects when they exit.
//!
//! `/proc` lists the running processes. A pidfd (pidfd_open(2)) reports a process's exit
//! immediately, even if the daemon is not its parent. Patterns use the `regex` crate, which matches
//! in linear time.

use std::{
    fs, io,
    time::{Duration, Instant},
};

use havre_core::config::pattern;
use havre_runtime::system::{
    probe::{
        KillLevel, ProbeError,
        processes::{ProcessOrigin, ProcessSearch},
    },
    process_status::ProcessStatus,
};
use regex::bytes::Regex;
use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use super::home;
use crate::process::{memory, script::ScriptProcesses, waker::awaitable};

/// The length to which the kernel truncates a command name.
const NAME_BYTES: usize = 15;
/// The maximum number of bytes of a command line that are matched.
const LINE_BYTES_MAX: usize = 64 * 1024;
/// How long to wait for the command line of a process that is replacing its program.
const EXEC_LIMIT: Duration = Duration::from_secs(1);

/// A pattern that selects processes.
#[derive(Debug, Clone)]
pub(super) struct ProcessPattern {
    name: Vec<u8>,
    name_regex: Option<Regex>,
    arg_regex: Option<Regex>,
}

impl ProcessPattern {
    /// Compiles the regular expressions. The error names the one that is invalid.
    pub(super) fn new(
        name: &str,
        name_regex: Option<&str>,
        arg_regex: Option<&str>,
    ) -> Result<Self, ProbeError> {
        let compile = |text: &str| {
            pattern::compile(text)
                .map_err(|error| ProbeError::Pattern { expression: text.to_owned(), error })
        };
        let name = name.as_bytes();
        Ok(Self {
            name: name[..name.len().min(NAME_BYTES)].to_vec(),
            name_regex: name_regex.map(compile).transpose()?,
            arg_regex: arg_regex.map(compile).transpose()?,
        })
    }

    fn matches_name(&self, name: &[u8]) -> bool {
        match &self.name_regex {
            Some(regex) => regex.is_match(name),
            None => name == self.name,
        }
    }

    /// Returns whether the process is running and matches the pattern. A command line that does not
    /// arrive in time matches, because the application may be the process that waits for a disk.
    fn matches(&self, pid: u32) -> bool {
        if !ProcessStatus::read(pid).is_some_and(|it| !it.has_ended && self.matches_name(&it.name))
        {
            return false;
        }
        let Some(regex) = &self.arg_regex else { return true };
        match command_line(pid) {
            Ok(line) => regex.is_match(&line),
            Err(error) => error.kind() == io::ErrorKind::TimedOut,
        }
    }

    /// Returns the matching processes, except this process.
    fn scan(&self) -> io::Result<Vec<u32>> {
        let own = std::process::id();
        let mut found = Vec::new();
        for entry in fs::read_dir("/proc")? {
            let pid = entry?.file_name().to_str().and_then(|name| name.parse().ok());
            if let Some(pid) = pid.filter(|pid| *pid != own && self.matches(*pid)) {
                found.push(pid);
            }
        }
        Ok(found)
    }
}

/// Sends a signal to the processes that a `<proc name argregex>` checker would find. The calling
/// process is skipped. Returns the PIDs and command lines of those processes.
///
/// # Errors
/// Fails if the expression is invalid, or if processes cannot be listed or signalled.
pub fn signal(
    name: &str,
    arg_regex: Option<&str>,
    level: KillLevel,
) -> Result<Vec<(u32, String)>, ProbeError> {
    let pattern = ProcessPattern::new(name, None, arg_regex)?;
    let signal = match level {
        KillLevel::Test => None,
        KillLevel::Terminate => Some(Signal::TERM),
        KillLevel::Kill => Some(Signal::KILL),
    };
    let mut done = Vec::new();
    for number in pattern.scan().map_err(|error| ProbeError::system("/proc", error))? {
        let Some(pid) = i32::try_from(number).ok().and_then(Pid::from_raw) else { continue };
        // Check again after opening the pidfd, because the PID may have been reused since the scan.
        let Ok(descriptor) = pidfd_open(pid, PidfdFlags::empty()) else { continue };
        if !pattern.matches(number) {
            continue;
        }
        let line = match command_line(number) {
            Err(error) if error.kind() == io::ErrorKind::TimedOut && arg_regex.is_some() => {
                continue;
            }
            line => line.unwrap_or_default(),
        };
        match signal.map_or(Ok(()), |signal| pidfd_send_signal(&descriptor, signal)) {
            // The process has already exited.
            Err(rustix::io::Errno::SRCH) => {}
            Err(error) => return Err(ProbeError::system(format!("process {number}"), error)),
            Ok(()) => done.push((number, String::from_utf8_lossy(&line).into_owned())),
        }
    }
    Ok(done)
}

/// Returns the command line of a process, with spaces between its arguments.
fn command_line(pid: u32) -> io::Result<Vec<u8>> {
    let end = Instant::now() + EXEC_LIMIT;
    // The line is empty during `execve`. Kernel threads and exiting processes have no line either,
    // but they also have no program.
    let mut line = loop {
        let line = memory::read(pid, "cmdline", LINE_BYTES_MAX)?;
        let has_program = || fs::read_link(format!("/proc/{pid}/exe")).is_ok();
        if !line.is_empty() || Instant::now() >= end || !has_program() {
            break line;
        }
        std::thread::sleep(Duration::from_millis(1));
    };
    while line.last() == Some(&0) {
        line.pop();
    }
    line.iter_mut().filter(|byte| **byte == 0).for_each(|byte| *byte = b' ');
    Ok(line)
}

/// The processes of one checker.
#[derive(Debug, Clone)]
pub struct LinuxProcesses {
    pub(super) pattern: ProcessPattern,
    pub(super) origin: ProcessOrigin,
    pub(super) account: Option<ScriptProcesses>,
}

impl ProcessSearch for LinuxProcesses {
    fn find(&self) -> Result<Vec<u32>, ProbeError> {
        let own = |found| home::own(&self.origin, self.account.as_ref(), found);
        self.pattern.scan().and_then(own).map_err(|error| ProbeError::system("/proc", error))
    }

    fn end_of(pid: u32) -> Option<impl Future<Output = ()> + 'static> {
        let pid = Pid::from_raw(i32::try_from(pid).ok()?)?;
        let descriptor = match pidfd_open(pid, PidfdFlags::NONBLOCK) {
            Ok(descriptor) => Some(awaitable(descriptor).ok()?),
            // The process has exited since the scan.
            Err(rustix::io::Errno::SRCH) => None,
            Err(_) => return None,
        };
        Some(async move {
            if let Some(descriptor) = descriptor {
                let _ = descriptor.readable().await;
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{
        process::{Child, Command},
        time::Duration,
    };

    use havre_core::probe::Finding;
    use havre_runtime::system::probe::processes::{self, watch};
    use tokio::{runtime::Builder, sync::mpsc, task::LocalSet, time::timeout};

    use super::*;

    fn count(pattern: &ProcessPattern) -> Finding {
        processes::count(&anywhere(pattern.clone()))
    }

    fn anywhere(pattern: ProcessPattern) -> LinuxProcesses {
        LinuxProcesses { pattern, origin: ProcessOrigin::new(1), account: None }
    }

    /// Starts a process that can be recognised by its argument.
    fn sleeper(mark: &str) -> Child {
        let script = format!("exec sleep 60.{mark}");
        Command::new("sh").args(["-c", &script]).spawn().expect("sh is installed")
    }

    fn mark(number: u32) -> String {
        format!("{}{number}", std::process::id())
    }

    fn pattern(mark: &str) -> ProcessPattern {
        ProcessPattern::new("sleep", None, Some(&format!("60\\.{mark}$")))
            .expect("a good expression")
    }

    /// Waits until `sh` has become `sleep`.
    fn until_counted(pattern: &ProcessPattern, expected: u32) {
        for _ in 0..500 {
            if count(pattern) == Finding::Count(expected) {
                return;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        panic!("{expected} processes are not seen: {:?}", count(pattern));
    }

    #[test]
    fn a_process_with_locked_memory_is_counted_but_not_signalled() {
        havre_harness::need::root();
        // Other tests count the processes that are called `sleep`.
        let mut child =
            Command::new("tac").stdin(std::process::Stdio::piped()).spawn().expect("it runs");
        let pattern = ProcessPattern::new("tac", None, Some("^tac$")).expect("a good expression");
        until_counted(&pattern, 1);
        memory::while_blocked(child.id(), "cmdline", || {
            assert_eq!(count(&pattern), Finding::Count(1));
            assert_eq!(signal("tac", Some("other"), KillLevel::Test).expect("it lists them"), []);
        });
        child.wait().expect("the end of its input ends it");
    }

    #[test]
    fn processes_are_counted_by_name_and_command_line() {
        let mark = mark(1);
        let pattern = pattern(&mark);
        let mut sleepers = [sleeper(&mark), sleeper(&mark)];
        until_counted(&pattern, 2);
        let by_regex = ProcessPattern::new("x", Some("^sl.ep$"), Some(&mark)).expect("good");
        assert_eq!(count(&by_regex), Finding::Count(2));
        // A zombie does not count.
        sleepers[0].kill().expect("it runs");
        until_counted(&pattern, 1);
        for sleeper in &mut sleepers {
            let _ = sleeper.kill();
            sleeper.wait().expect("it is ours");
        }
        assert_eq!(count(&pattern), Finding::Count(0));
    }

    #[test]
    fn processes_are_killed_by_name_and_command_line() {
        let mark = mark(3);
        let mut sleeper = sleeper(&mark);
        until_counted(&pattern(&mark), 1);
        let expression = format!("60\\.{mark}$");
        let kill = |name: &str, level| signal(name, Some(&expression), level).expect("allowed");
        let listed = kill("sleep", KillLevel::Test);
        assert_eq!(listed, [(sleeper.id(), format!("sleep 60.{mark}"))]);
        assert_eq!(kill("slee", KillLevel::Kill), []);
        assert_eq!(sleeper.try_wait().expect("it is ours"), None, "it runs");
        assert_eq!(kill("sleep", KillLevel::Terminate).len(), 1);
        sleeper.wait().expect("it is ours");
        assert_eq!(kill("sleep", KillLevel::Test), []);
    }

    #[test]
    fn the_exit_of_a_watched_process_is_reported() {
        let mark = mark(2);
        let mut sleeper = sleeper(&mark);
        until_counted(&pattern(&mark), 1);
        let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
        let (sender, mut findings) = mpsc::unbounded_channel();
        let report = move |finding| drop(sender.send(finding));
        let watching = async {
            let watch = tokio::task::spawn_local(watch(anywhere(pattern(&mark)), report));
            let limit = Duration::from_secs(20);
            let first = timeout(limit, findings.recv()).await.expect("in time");
            sleeper.kill().expect("it runs");
            let second = timeout(limit, findings.recv()).await.expect("in time");
            watch.abort();
            (first, second)
        };
        let found = LocalSet::new().block_on(&runtime, watching);
        sleeper.wait().expect("it is ours");
        assert_eq!(found, (Some(Finding::Count(1)), Some(Finding::Count(0))));
    }

    #[test]
    fn an_invalid_or_oversized_expression_is_refused() {
        assert!(ProcessPattern::new("x", Some("("), None).is_err());
        assert!(ProcessPattern::new("x", None, Some("(a{1000}){1000}")).is_err());
    }

    #[test]
    fn a_process_is_found_while_it_replaces_its_program() {
        let script = r#"exec sh -c "$0" "$0" restless"#;
        let child = std::process::Command::new("sh").args(["-c", script, script]).spawn();
        let mut child = child.expect("sh is there");
        let pattern = ProcessPattern::new("", Some("."), Some("restless")).expect("it is valid");
        let finds = || pattern.matches(child.id());
        crate::storage::volume::testkit::until("the shell", finds);
        let misses = (0..2_000).filter(|_| !finds()).count();
        child.kill().and_then(|()| child.wait()).expect("it runs");
        assert_eq!(misses, 0);
    }
}
