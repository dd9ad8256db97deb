//! A service manager for a machine of the laboratory: a real systemd, the first process of process,
//! mount and control group namespaces of its own within the machine's. It manages nothing but the
//! units that it is given.
//!
//! Sources: systemd(1), "CONTAINER_INTERFACE"; cgroup_namespaces(7); unshare(1).

use std::{
    ffi::OsString,
    fs, io,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::{Duration, Instant},
};

use super::boot::RunningMachine;

const SYSTEMD: &str = "/lib/systemd/systemd";
/// Prefix of the name of a machine's control group; the ID of the machine's first process follows.
const GROUP: &str = "havre-lab-";
/// How long it may take to answer; a server copies its data before its first start.
const START_LIMIT: Duration = Duration::from_secs(300);
/// How long killed processes may keep a control group.
const END_LIMIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// Prepares the namespaces and becomes systemd. `$1`: directory with units. systemd sees control
/// groups of version 2 only, from its own downwards.
const INSIDE: &str = "set -e\n\
    mount -t proc proc /proc\n\
    mount -t tmpfs -o mode=755 tmpfs /run\n\
    mkdir -p /run/systemd/system /run/lock\n\
    cp \"$1\"/* /run/systemd/system\n\
    mount -t cgroup2 cgroup2 /sys/fs/cgroup\n\
    exec env -i container=havre-lab PATH=\"$PATH\" /lib/systemd/systemd --system \
    --unit=lab.target --log-target=null --show-status=no\n";
const TARGET: &str = "[Unit]\nDescription=Laboratory\nDefaultDependencies=no\nAllowIsolate=yes\n";

/// Whether a service manager can be started here, or why not.
pub(crate) fn is_possible() -> Result<(), &'static str> {
    if !Path::new(SYSTEMD).exists() {
        return Err("systemd is not installed");
    }
    groups().map(drop).ok_or("there are no version 2 control groups")
}

/// Where version 2 control groups are mounted.
fn groups() -> Option<PathBuf> {
    let roots = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].map(PathBuf::from);
    roots.into_iter().find(|root| root.join("cgroup.controllers").exists())
}

/// Starts the service manager with these units (name and text); the machine's programs run beside
/// it from then on. `directory`: where files may be put.
pub(super) fn start(
    boot: &mut RunningMachine,
    directory: &Path,
    units: &[(String, String)],
) -> io::Result<()> {
    let folder = directory.join("units");
    fs::create_dir_all(&folder)?;
    fs::write(folder.join("lab.target"), TARGET)?;
    for (name, text) in units {
        fs::write(folder.join(name), text)?;
    }
    launch(boot, INSIDE, &[folder.into()], Stdio::inherit()).map(drop)
}

/// A systemd that runs in a machine.
#[derive(Debug, Clone)]
pub(super) struct RunningSystemd {
    /// As seen from outside its namespaces.
    pub(super) pid: u32,
    /// The control group of it and of all its services.
    pub(super) group: PathBuf,
}

/// Runs a script that becomes systemd, as the first process of new namespaces.
pub(super) fn launch(
    boot: &mut RunningMachine,
    script: &str,
    arguments: &[OsString],
    errors: Stdio,
) -> io::Result<RunningSystemd> {
    let groups = groups().ok_or_else(|| io::Error::other("no version 2 control groups"))?;
    forget_the_dead(&groups);
    let group = groups.join(format!("{GROUP}{}", boot.pid()));
    fs::create_dir(&group)?;
    let join = r#"echo 0 >"$0/cgroup.procs" && exec unshare --cgroup sh -c "$@""#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "--pid", "--uts", "--ipc", "--fork", "sh", "-c", join]).arg(&group);
    command.args([script, "sh"]).args(arguments);
    let mut child =
        boot.spawn(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(errors))?;
    let pid = first_child(&mut child)?;
    std::thread::spawn(move || child.wait());
    boot.adopt(pid, group.clone())?;
    until(|| answers(boot), "systemd does not answer")?;
    Ok(RunningSystemd { pid, group })
}

/// The process ID of systemd, as seen from outside its namespaces.
fn first_child(parent: &mut Child) -> io::Result<u32> {
    let list = format!("/proc/{0}/task/{0}/children", parent.id());
    let mut found = None;
    until(
        || {
            if parent.try_wait()?.is_some() {
                return Err(io::Error::other("systemd does not start"));
            }
            let text = fs::read_to_string(&list).unwrap_or_default();
            let first = text.split_whitespace().next().and_then(|word| word.parse::<u32>().ok());
            // Until it has become systemd, it may still be making the mounts.
            found = first.filter(|pid| is_systemd(*pid));
            Ok(found.is_some())
        },
        "systemd does not start",
    )?;
    found.ok_or_else(|| io::Error::other("systemd does not start"))
}

pub(super) fn is_systemd(pid: u32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/comm")).is_ok_and(|name| name.trim() == "systemd")
}

fn answers(boot: &RunningMachine) -> io::Result<bool> {
    let mut command = Command::new("systemctl");
    command.args(["show", "--property=Version"]).stdin(Stdio::null());
    let mut child = boot.spawn(command.stdout(Stdio::null()).stderr(Stdio::null()))?;
    Ok(child.wait()?.success())
}

fn until(mut done: impl FnMut() -> io::Result<bool>, why: &str) -> io::Result<()> {
    let begun = Instant::now();
    while !done()? {
        if begun.elapsed() > START_LIMIT {
            return Err(io::Error::other(why.to_owned()));
        }
        std::thread::sleep(POLL);
    }
    Ok(())
}

/// Removes the control groups of a service manager that was killed with all its services.
pub(super) fn forget(group: &Path) {
    let begun = Instant::now();
    while group.exists() && begun.elapsed() < END_LIMIT {
        remove(group);
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Removes the control groups of machines whose laboratory ended before they were empty.
fn forget_the_dead(groups: &Path) {
    for entry in fs::read_dir(groups).into_iter().flatten().flatten() {
        let name = entry.file_name();
        let first = name.to_str().and_then(|name| name.strip_prefix(GROUP));
        if first.is_some_and(|first| !Path::new("/proc").join(first).exists()) {
            remove(&entry.path());
        }
    }
}

fn remove(group: &Path) {
    for entry in fs::read_dir(group).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove(&entry.path());
        }
    }
    // The last killed processes may still be ending.
    let _ = fs::remove_dir(group);
}
