//! Finds the processes that a checker or `havre kill` refers to. Names match regardless of case,
//! and with or without the extension `.exe`.

use havre_core::config::pattern;
use havre_runtime::system::probe::{
    KillLevel, ProbeError,
    processes::{ProcessOrigin, ProcessSearch},
};
use regex::bytes::Regex;
use windows_sys::Win32::Security::{TOKEN_INFORMATION_CLASS, TokenElevation, TokenSessionId};

use crate::process::{self, ProcessEnd, ProcessHandle};

/// The session in which services run. All processes that Havre's scripts start run there too.
const SERVICE_SESSION: usize = 0;

#[derive(Debug, Clone)]
pub struct WindowsProcesses {
    name: String,
    name_regex: Option<Regex>,
    arg_regex: Option<Regex>,
    origin: ProcessOrigin,
}

impl WindowsProcesses {
    pub(super) fn new(
        name: &str,
        name_regex: Option<&str>,
        arg_regex: Option<&str>,
        origin: ProcessOrigin,
    ) -> Result<Self, ProbeError> {
        let compile = |text: &str| {
            let compiled = pattern::compile(&format!("(?i){text}"));
            compiled.map_err(|error| ProbeError::Pattern { expression: text.to_owned(), error })
        };
        let name_regex = name_regex.map(compile).transpose()?;
        let arg_regex = arg_regex.map(compile).transpose()?;
        Ok(Self { name: name.to_lowercase(), name_regex, arg_regex, origin })
    }

    fn matches_name(&self, name: &str) -> bool {
        let name = name.to_lowercase();
        let mut forms = [name.as_str()].into_iter().chain(name.strip_suffix(".exe"));
        forms.any(|name| match &self.name_regex {
            Some(regex) => regex.is_match(name.as_bytes()),
            None => name == self.name,
        })
    }

    /// Returns whether a process is alive and its command line matches. If the process cannot be
    /// opened, it matches only a search without a command-line pattern.
    fn matches_process(&self, pid: u32) -> bool {
        let Ok(process) = ProcessHandle::open(pid) else { return self.arg_regex.is_none() };
        let fits = |regex: &Regex| {
            process.command_line().is_some_and(|line| regex.is_match(line.as_bytes()))
        };
        !process.has_ended() && self.arg_regex.as_ref().is_none_or(fits)
    }

    /// Returns the PIDs of all matching processes except this process, regardless of who started
    /// them.
    fn scan(&self) -> Result<Vec<u32>, ProbeError> {
        let all =
            process::list().map_err(|error| ProbeError::system("list of processes", error))?;
        let named = all.iter().filter(|process| self.matches_name(&process.name));
        let others = named.map(|process| process.pid).filter(|pid| *pid != std::process::id());
        Ok(others.filter(|pid| self.matches_process(*pid)).collect())
    }
}

fn account_fact(pid: u32, fact: TOKEN_INFORMATION_CLASS) -> Option<usize> {
    ProcessHandle::open(pid).ok()?.token(fact).ok()?.first().copied()
}

impl ProcessSearch for WindowsProcesses {
    fn find(&self) -> Result<Vec<u32>, ProbeError> {
        let is_service = |pid| account_fact(pid, TokenSessionId) == Some(SERVICE_SESSION);
        let is_elevated = |pid| account_fact(pid, TokenElevation).is_some_and(|yes| yes != 0);
        Ok(self.origin.own(self.scan()?, is_service, is_elevated))
    }

    fn end_of(pid: u32) -> Option<impl Future<Output = ()> + 'static> {
        ProcessEnd::of(pid).ok().map(ProcessEnd::comes)
    }
}

/// Implements `havre kill`. Returns the PID and the command line of each matching process. Windows
/// has no signal that asks a process to exit, so every level except `Test` kills the process.
pub fn kill(
    name: &str,
    argregex: Option<&str>,
    level: KillLevel,
) -> Result<Vec<(u32, String)>, ProbeError> {
    let search = WindowsProcesses::new(name, None, argregex, ProcessOrigin::new(0))?;
    let opened =
        Vec::from_iter(search.scan()?.into_iter().map(|pid| (pid, ProcessHandle::open(pid))));
    // Scan again now that the processes are open, because a PID may have been reused in between.
    let still = search.scan()?;
    let mut done = Vec::new();
    for (pid, process) in opened.into_iter().filter(|(pid, _)| still.contains(pid)) {
        let line = process.as_ref().ok().and_then(ProcessHandle::command_line);
        if level != KillLevel::Test {
            let killed = process.and_then(|process| process.kill());
            killed.map_err(|error| ProbeError::system(format!("process {pid}"), error))?;
        }
        done.push((pid, line.unwrap_or_else(|| name.to_owned())));
    }
    Ok(done)
}

#[cfg(test)]
mod tests {
    use havre_core::probe::Finding;
    use havre_runtime::system::probe::processes::{count, watch};

    use super::*;
    use crate::testing::{block_on, mark, sleeper, until};

    #[test]
    fn a_process_is_found_in_any_case_and_killed_and_its_exit_is_reported() {
        let mut child = sleeper("watched").spawn().expect("it starts");
        let program = std::env::current_exe().expect("a path");
        let name = program.file_stem().expect("a name").to_string_lossy().to_uppercase();
        let argregex = Some(mark("WATCHED") + "$");
        let search = |name: &str, regex| {
            WindowsProcesses::new(name, regex, argregex.as_deref(), ProcessOrigin::new(1))
                .expect("good")
        };
        until("it is seen", || count(&search(&name, None)) == Finding::Count(1));
        assert_eq!(count(&search("x", Some(r"^HAVRE.*\.exe$"))), Finding::Count(1));
        assert_eq!(count(&search("havre", None)), Finding::Count(0));
        let kill_at = |level| kill(&format!("{name}.exe"), argregex.as_deref(), level);
        assert_eq!(kill_at(KillLevel::Test).expect("listed")[0].0, child.id());
        block_on(async {
            let (sender, mut receiver) = tokio::sync::mpsc::unbounded_channel();
            let report = move |finding| drop(sender.send(finding));
            tokio::task::spawn_local(watch(search(&name, None), report));
            assert_eq!(receiver.recv().await, Some(Finding::Count(1)));
            assert_eq!(kill_at(KillLevel::Terminate).expect("killed").len(), 1);
            assert_eq!(receiver.recv().await, Some(Finding::Count(0)));
        });
        assert!(!child.wait().expect("it is ours").success());
    }
}
