//! Lists the processes of a server from the host, by reading the server's control groups. This also
//! finds processes in containers, and starts nothing on the server.

use std::{fs, path::Path};

use rustix::process::Pid;

/// The length to which the kernel truncates a process's name.
const NAME_BYTES_MAX: usize = 15;

/// Selects some of a server's processes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ProcessSelection {
    Named(Vec<String>),
    OfServices(Vec<String>),
}

/// A process that has not exited.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerProcess {
    /// The PID as the host sees it.
    pub pid: Pid,
    pub name: String,
}

impl ProcessSelection {
    /// Returns the selected processes in a control group and its descendants.
    pub fn within(&self, group: &Path) -> Vec<ServerProcess> {
        let (mut found, mut groups) = (Vec::new(), vec![group.to_owned()]);
        while let Some(group) = groups.pop() {
            let entries = fs::read_dir(&group).into_iter().flatten().flatten();
            let below = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
            groups.extend(below.map(|entry| entry.path()));
            let members = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
            found.extend(members.lines().filter_map(process).filter(|one| self.has(one, &group)));
        }
        found
    }

    fn has(&self, process: &ServerProcess, group: &Path) -> bool {
        match self {
            Self::Named(names) => {
                names.iter().any(|name| name.bytes().take(NAME_BYTES_MAX).eq(process.name.bytes()))
                    && !process.only_reports()
            }
            Self::OfServices(services) => services.iter().any(|service| {
                let unit = format!("{}.service", service.trim_end_matches(".service"));
                group.iter().any(|part| part == unit.as_str())
            }),
        }
    }
}

impl ServerProcess {
    /// Returns whether the program was started only to print its version or settings, as a
    /// module's `confcheck` does on both nodes.
    fn only_reports(&self) -> bool {
        let line = fs::read(format!("/proc/{}/cmdline", self.pid.as_raw_nonzero()));
        let line = line.unwrap_or_default();
        let reports = |word: &[u8]| {
            matches!(
                (self.name.as_str(), word),
                (_, b"--version" | b"--print-defaults")
                    | ("postgres", b"-C")
                    | ("nginx", b"-v" | b"-t" | b"-T")
            )
        };
        // A program that is being loaded has its name, but no arguments yet.
        line.is_empty() || line.split(|byte| *byte == 0).any(reports)
    }

    /// Returns whether the process has exited or has been killed. A killed process continues to
    /// exist while it waits for a hanging disk, but no longer runs its own code. Source:
    /// proc_pid_stat(5), proc_pid_status(5).
    pub fn is_dying(&self) -> bool {
        const PF_EXITING: u64 = 0x4;
        const SIGKILL: u64 = 1 << 8;
        let read = |file| fs::read_to_string(format!("/proc/{}/{file}", self.pid.as_raw_nonzero()));
        let (Ok(stat), Ok(status)) = (read("stat"), read("status")) else { return true };
        let flags = stat.rsplit_once(") ").and_then(|(_, rest)| rest.split(' ').nth(6));
        let mut pending = status.lines().filter_map(|line| {
            let mask = line.strip_prefix("SigPnd:").or_else(|| line.strip_prefix("ShdPnd:"))?;
            u64::from_str_radix(mask.trim(), 16).ok()
        });
        flags.and_then(|flags| flags.parse::<u64>().ok()).is_some_and(|it| it & PF_EXITING != 0)
            || pending.any(|mask| mask & SIGKILL != 0)
    }
}

fn process(pid: &str) -> Option<ServerProcess> {
    let name = fs::read_to_string(format!("/proc/{pid}/comm")).ok()?.trim_end().to_owned();
    Some(ServerProcess { pid: Pid::from_raw(pid.parse().ok()?)?, name })
}

/// Returns the distinct names of the processes, separated by commas.
pub fn names_of(processes: &[ServerProcess]) -> String {
    let mut names: Vec<&str> = processes.iter().map(|process| process.name.as_str()).collect();
    names.sort_unstable();
    names.dedup();
    names.join(", ")
}

#[cfg(test)]
mod tests {
    use std::{
        io::Read as _,
        process::{Command, Stdio},
    };

    use super::*;

    #[test]
    fn a_program_that_prints_its_version_is_not_the_application() {
        let group = tempfile::tempdir().expect("a directory");
        for (argument, count) in [("--daemon", 1), ("--version", 0)] {
            let mut command = Command::new("sh");
            command.args(["-c", "echo; read -r line", "sh", argument]);
            let mut child = command
                .stdin(Stdio::piped())
                .stdout(Stdio::piped())
                .spawn()
                .expect("the system allows it");
            child
                .stdout
                .take()
                .expect("the system allows it")
                .read_exact(&mut [0])
                .expect("it runs");
            fs::write(group.path().join("cgroup.procs"), child.id().to_string())
                .expect("the system allows it");
            let found = ProcessSelection::Named(vec!["sh".to_owned()]).within(group.path());
            child.wait().expect("it ends with its input");
            assert_eq!(found.len(), count, "{argument}");
        }
    }
}
