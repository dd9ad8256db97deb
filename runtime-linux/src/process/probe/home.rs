//! Decides whether a process counts as the module's application. The answer depends on who started
//! the process: the module, the service manager, root or another user.

use std::{collections::BTreeSet, fs, io};

use havre_runtime::system::probe::processes::ProcessOrigin;

use crate::process::script::ScriptProcesses;

/// The cgroup of system services. User sessions are in another slice (systemd.special(7)).
const SERVICES: &str = "/system.slice/";

/// Returns the processes in `found` that count as the application.
pub(super) fn own(
    origin: &ProcessOrigin,
    account: Option<&ScriptProcesses>,
    found: Vec<u32>,
) -> io::Result<Vec<u32>> {
    if found.is_empty() {
        return Ok(found);
    }
    let started = account.map_or(Ok(BTreeSet::new()), ScriptProcesses::processes)?;
    let is_started = |pid| i32::try_from(pid).is_ok_and(|pid| started.contains(&pid));
    Ok(origin.own(found, |pid| is_started(pid) || is_service(pid), is_roots))
}

fn is_service(pid: u32) -> bool {
    let groups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
    let mut paths = groups.lines().filter_map(|line| line.splitn(3, ':').nth(2));
    paths.any(|path| path.starts_with(SERVICES))
}

/// Returns whether root started the process. Returns `false` if another user started a set-user-id
/// program.
fn is_roots(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let users = status.lines().find_map(|line| line.strip_prefix("Uid:"));
    users.is_some_and(|users| users.split_whitespace().all(|user| user == "0"))
}
