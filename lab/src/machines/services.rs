//! Runs a real systemd on a laboratory machine. The systemd is PID 1 in new PID, mount and control
//! group namespaces, which are nested inside the machine's namespaces. The systemd manages only the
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
/// The name of a machine's control group is this prefix, followed by the PID of the machine's init
/// process.
const GROUP: &str = "havre-lab-";
/// How long systemd may take to respond. The limit is long because a server copies its data before
/// its first start.
const START_LIMIT: Duration = Duration::from_secs(300);
/// How long to keep trying to remove a control group while its killed processes exit.
const END_LIMIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// A script that prepares the namespaces and then executes systemd. `$1` is the directory with the
/// units. systemd sees only version 2 control groups, with its own group as the root.
const INSIDE: &str = "set -e\n\
    mount -t proc proc /proc\n\
    mount -t tmpfs -o mode=755 tmpfs /run\n\
    mkdir -p /run/systemd/system /run/lock\n\
    cp \"$1\"/* /run/systemd/system\n\
    mount -t cgroup2 cgroup2 /sys/fs/cgroup\n\
    exec env -i container=havre-lab PATH=\"$PATH\" /lib/systemd/systemd --system \
    --unit=lab.target --log-target=null --show-status=no\n";
const TARGET: &str = "[Unit]\nDescription=Laboratory\nDefaultDependencies=no\nAllowIsolate=yes\n";

/// Checks whether systemd can be started on this host. The error gives the reason if it cannot.
pub(crate) fn is_possible() -> Result<(), &'static str> {
    if !Path::new(SYSTEMD).exists() {
        return Err("systemd is not installed");
    }
    groups().map(drop).ok_or("there are no version 2 control groups")
}

/// Returns where version 2 control groups are mounted.
fn groups() -> Option<PathBuf> {
    let roots = ["/sys/fs/cgroup/unified", "/sys/fs/cgroup"].map(PathBuf::from);
    roots.into_iter().find(|root| root.join("cgroup.controllers").exists())
}

/// Starts systemd with these units, each given as a name and a text. From then on, the machine's
/// programs run in systemd's namespaces. The unit files are written under `directory`.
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

/// A systemd that runs on a machine.
#[derive(Debug, Clone)]
pub(super) struct RunningSystemd {
    /// The PID as the host sees it.
    pub(super) pid: u32,
    /// The control group that contains systemd and all its services.
    pub(super) group: PathBuf,
}

/// Runs a script as PID 1 of new namespaces. The script must end by executing systemd.
pub(super) fn launch(
    boot: &mut RunningMachine,
    script: &str,
    arguments: &[OsString],
    errors: Stdio,
) -> io::Result<RunningSystemd> {
    let groups = groups().ok_or_else(|| io::Error::other("no version 2 control groups"))?;
    remove_stale_groups(&groups);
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

/// Waits until the child of `parent` has become systemd, and returns its PID as the host sees it.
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
            // Until the script has executed systemd, it may still be creating the mounts.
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

/// Removes the control groups of a systemd that was killed together with its services.
pub(super) fn forget(group: &Path) {
    let begun = Instant::now();
    while group.exists() && begun.elapsed() < END_LIMIT {
        remove(group);
        std::thread::sleep(Duration::from_millis(1));
    }
}

/// Removes the control groups of earlier laboratories. A laboratory leaves a group behind if it
/// exits before the group is empty.
fn remove_stale_groups(groups: &Path) {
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
    // This may fail while the last killed processes are still exiting.
    let _ = fs::remove_dir(group);
}
