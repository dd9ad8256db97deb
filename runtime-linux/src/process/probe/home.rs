//! Who started a process: the module, the service manager, root, or another user.

use std::{collections::BTreeSet, fs, io};

use havre_runtime::system::probe::processes::ProcessOrigin;

use crate::process::script::ScriptProcesses;

/// Control groups of services of the machine; users' sessions are elsewhere (systemd.special(7)).
const SERVICES: &str = "/system.slice/";

/// Those of `found` that count as the application.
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

/// Whether root started it: a program that takes root's rights for a user is the user's.
fn is_roots(pid: u32) -> bool {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let users = status.lines().find_map(|line| line.strip_prefix("Uid:"));
    users.is_some_and(|users| users.split_whitespace().all(|user| user == "0"))
}
