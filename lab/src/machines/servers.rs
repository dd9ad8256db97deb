//! Complete servers in the laboratory. Each server boots a real systemd on its own writable overlay
//! of a root file system. Packages, units and modules therefore run as in production, but change
//! nothing on the host.
//!
//! A server has two disks that lose unwritten data in a power cut ([`disks`]). One holds the
//! overlay and the state directory, and the other holds the applications' data. `servers/boot.sh`
//! assembles them.
//!
//! The isolation protects against accidents, not against attacks, because root on a server is root
//! for the host's kernel.

mod data_disk;
mod installation;
pub mod processes;

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use havre_core::status::ModuleStatus;
use havre_runtime::api::client::AdminClient;

pub use self::{data_disk::HangingDisk, installation::cluster_xml};
use super::{
    Lab, SharedPath, disks, output_within,
    services::{self, RunningSystemd},
};

/// A directory that all servers share. This is its path on the servers.
pub const SHARED: &str = "/.lab/shared";
/// A server with this name is not a member of the cluster. It must be the last server.
pub const CLIENT_NAME: &str = "client";
/// The environment of a program that is started on a server.
pub const ENVIRONMENT: [(&str, &str); 3] = [
    ("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"),
    ("HOME", "/root"),
    ("LANG", "C.UTF-8"),
];
const BOOT: &str = include_str!("servers/boot.sh");
/// The subdirectories of the laboratory at which each server mounts its disks.
const DISKS: [&str; 2] = ["system", "data"];
const BALLAST: &str = "data/ballast";
/// How long a command or an orderly shutdown may take.
const COMMAND_LIMIT: Duration = Duration::from_secs(900);
/// How long a daemon may take to reply.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(20);

/// The settings that all servers of a laboratory have in common.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerSpec {
    /// A root file system with systemd installed. It is never written to.
    pub root: PathBuf,
    /// The directories that go on the data disk. Their initial contents are copied from `root`.
    pub data: Vec<PathBuf>,
    /// The names of the networks in `cluster.xml`.
    pub lans: Vec<String>,
    /// The size of each disk. Images are sparse, so only written data takes space.
    pub disk_bytes: u64,
}

impl Default for ServerSpec {
    fn default() -> Self {
        let lans = vec!["default".to_owned()];
        Self { root: "/".into(), data: Vec::new(), lans, disk_bytes: 16 << 30 }
    }
}

/// Booted servers, numbered from 0.
#[derive(Debug)]
pub struct Servers {
    lab: Lab,
    spec: ServerSpec,
    /// The systemd of each server, or `None` while the server is off.
    managers: Vec<Option<RunningSystemd>>,
    runtime: tokio::runtime::Runtime,
}

impl Servers {
    /// Boots a server for each name. The files go under `directory`, which must exist and must not
    /// be used for anything else. `program` is the `havre` executable.
    ///
    /// # Errors
    /// Fails if the caller is not root, or if the root file system does not boot.
    pub fn boot(
        directory: &Path,
        program: &Path,
        names: &[&str],
        spec: &ServerSpec,
    ) -> Result<Self> {
        let root = spec.root.canonicalize().with_context(|| spec.root.display().to_string())?;
        ensure!(
            root.join("lib/systemd/systemd").exists(),
            "the system in {} has no systemd: install it there",
            root.display()
        );
        let mut lab = Lab::new(directory, program, u8::try_from(spec.lans.len())?)?;
        lab.disk_bytes = spec.disk_bytes;
        for folder in DISKS.into_iter().chain(["shared", "bin"]) {
            fs::create_dir_all(directory.join(folder))?;
        }
        let mut hosts = vec!["127.0.0.1 localhost\n::1 localhost\n".to_owned()];
        let disks = DISKS.map(|disk| SharedPath { path: directory.join(disk) });
        for name in names {
            let number = lab.add_machine_with_disks(name, &disks)?;
            hosts.push(format!("{} {name}\n", Lab::machine_v4(0, number)));
        }
        fs::write(directory.join("shared/.hosts"), hosts.concat())?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let spec = ServerSpec { root, ..spec.clone() };
        let mut servers = Self { lab, spec, managers: vec![None; names.len()], runtime };
        (0..names.len()).try_for_each(|number| servers.power_on(number))?;
        Ok(servers)
    }

    pub const fn lab(&self) -> &Lab {
        &self.lab
    }

    pub const fn lab_mut(&mut self) -> &mut Lab {
        &mut self.lab
    }

    pub fn name(&self, number: usize) -> &str {
        self.lab.machine(number).name()
    }

    /// Returns the host's path of the directory that the servers see as [`SHARED`].
    pub fn shared(&self) -> PathBuf {
        self.lab.directory.join("shared")
    }

    /// Returns the directory of *doors*. A door is a script that runs its arguments as a command on
    /// one server. The script is named after that server.
    pub fn doors(&self) -> PathBuf {
        self.lab.directory.join("bin")
    }

    /// Returns a command that runs a program on a server. The command fails if the server is off.
    pub fn command(&self, number: usize, program: impl AsRef<OsStr>) -> Command {
        Self::through(&self.doors().join(self.name(number)), program)
    }

    /// Returns a command that runs a program through one of the [`doors`](Self::doors).
    pub fn through(door: &Path, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("sh");
        command.arg(door).arg(program);
        command.env_clear().envs(ENVIRONMENT).stdin(Stdio::null());
        command
    }

    /// Runs a shell script on a server and returns its standard output. The script stops at the
    /// first command that fails.
    ///
    /// # Errors
    /// Fails if the script fails. The error contains the script's output.
    pub fn shell(&self, number: usize, script: &str) -> Result<String> {
        output_of(self.command(number, "sh").args(["-ec", script]))
            .with_context(|| format!("{}# {script}", self.name(number)))
    }

    /// Translates a path on a server to the path by which this process reaches it. The server must
    /// be on.
    pub fn path(&self, number: usize, path: impl AsRef<Path>) -> PathBuf {
        let (path, pid) = (path.as_ref(), self.managers[number].as_ref().map_or(0, |m| m.pid));
        Path::new(&format!("/proc/{pid}/root")).join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Returns the status of a module on a server, or `None` if the daemon does not report it.
    pub fn status(&self, number: usize, module: &str) -> Option<ModuleStatus> {
        let client = AdminClient::of(&self.path(number, "/var/lib/havre"));
        let request = async { tokio::time::timeout(ANSWER_LIMIT, client.status()).await };
        let snapshot = self.runtime.block_on(request).ok()?.ok()?;
        snapshot.node.modules.into_iter().find(|status| status.name == module)
    }

    /// Returns the control group that contains all processes of a server, or `None` if it is off.
    pub fn group(&self, number: usize) -> Option<&Path> {
        self.managers[number].as_ref().map(|manager| manager.group.as_path())
    }

    /// Boots a server and waits until its enabled units have been started.
    ///
    /// # Errors
    /// Fails if the server does not boot.
    pub fn power_on(&mut self, number: usize) -> Result<()> {
        let name = self.name(number).to_owned();
        let places = [&self.lab.directory, &self.spec.root, &self.lab.program];
        let mut arguments = vec![OsString::from(&name), (number + 1).to_string().into()];
        arguments.extend(places.into_iter().chain(&self.spec.data).map(OsString::from));
        self.each_cable(number, Lab::repair)?;
        let machine = self.lab.machine_mut(number);
        machine.power_on()?;
        let log = machine.directory().join("boot.log");
        let boot = machine.boot.as_mut().expect("it was switched on above");
        let manager = services::launch(boot, BOOT, &arguments, File::create(&log)?.into());
        let printed = || fs::read_to_string(&log).unwrap_or_default();
        let manager = manager.map_err(|error| anyhow!("{name}: {error}: {}", printed().trim()))?;
        let door = self.doors().join(&name);
        let (group, pid) = (manager.group.display(), manager.pid);
        let enter = format!(
            "#!/bin/sh\n[ -d {group} ] || {{ echo '{name} is off' >&2; exit 1; }}\n\
             echo 0 >{group}/init.scope/cgroup.procs && exec nsenter -a -t {pid} -- \"$@\"\n"
        );
        fs::write(&door, enter)?;
        fs::set_permissions(&door, fs::Permissions::from_mode(0o755))?;
        self.managers[number] = Some(manager);
        self.shell(number, "systemctl is-system-running --wait || true").map(drop)
    }

    /// Cuts the power of a server. Data that its disks have not written is lost.
    ///
    /// # Errors
    /// Fails if a system call fails.
    pub fn power_off(&mut self, number: usize) -> Result<()> {
        self.each_cable(number, Lab::unplug)?;
        self.managers[number] = None;
        Ok(self.lab.machine_mut(number).power_off()?)
    }

    /// Shuts a server down cleanly and boots it again. If the server is already shutting down,
    /// waits for that shutdown instead.
    ///
    /// # Errors
    /// Fails if the server does not shut down or does not boot.
    pub fn reboot(&mut self, number: usize) -> Result<()> {
        let pid = self.managers[number].as_ref().context("the server is off")?.pid;
        // Ignore errors, because the shutdown may kill the command.
        let _ = self.shell(number, "systemctl --no-block start reboot.target");
        let begun = Instant::now();
        while services::is_systemd(pid) {
            ensure!(begun.elapsed() < COMMAND_LIMIT, "{} does not shut down", self.name(number));
            std::thread::sleep(POLL);
        }
        self.flush(number)?;
        self.power_off(number)?;
        self.power_on(number)
    }

    /// Replaces a server with a new one that has the same name and address but empty disks.
    ///
    /// # Errors
    /// Fails if the new server does not boot.
    pub fn replace(&mut self, number: usize) -> Result<()> {
        self.power_off(number)?;
        for disk in 0..DISKS.len() {
            disks::format(&self.lab.machine(number).disk(disk), self.spec.disk_bytes)?;
        }
        self.power_on(number)
    }

    /// Makes everything that was written on a server durable. The kernel would do the same within a
    /// few minutes.
    ///
    /// # Errors
    /// Fails if the server is off.
    pub fn flush(&self, number: usize) -> Result<()> {
        for disk in DISKS {
            rustix::fs::syncfs(File::open(self.on_disk(number, disk)?)?)?;
        }
        Ok(())
    }

    /// Like [`flush`](Self::flush), but only for the system disk, which holds the logs.
    ///
    /// # Errors
    /// Fails if the server is off.
    pub fn flush_system_disk(&self, number: usize) -> Result<()> {
        Ok(rustix::fs::syncfs(File::open(self.on_disk(number, DISKS[0])?)?)?)
    }

    /// Fills the data disk of a server with one large file.
    ///
    /// # Errors
    /// Fails if the server is off.
    pub fn fill_disk(&self, number: usize) -> Result<()> {
        Ok(disks::fill(&self.on_disk(number, BALLAST)?)?)
    }

    /// Undoes [`fill_disk`](Self::fill_disk), also after a reboot.
    ///
    /// # Errors
    /// Fails if the server is off.
    pub fn free_disk(&self, number: usize) -> Result<()> {
        let ballast = self.on_disk(number, BALLAST)?;
        match fs::remove_file(&ballast) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(()),
            // Without the sync, a power cut would bring the file back.
            removed => {
                Ok(removed.and_then(|()| File::open(ballast.with_file_name("."))?.sync_all())?)
            }
        }
    }

    /// Freezes or resumes every process of a server. The processes receive no signal.
    ///
    /// # Errors
    /// Fails if the server is off.
    pub fn freeze(&self, number: usize, frozen: bool) -> Result<()> {
        let switch = self.group(number).context("the server is off")?.join("cgroup.freeze");
        Ok(fs::write(switch, if frozen { "1" } else { "0" })?)
    }

    /// Applies an action, such as [`Lab::isolate`], to every cable of a server.
    ///
    /// # Errors
    /// Fails if the action fails.
    pub fn each_cable(
        &self,
        number: usize,
        act: fn(&Lab, usize, u8) -> std::io::Result<()>,
    ) -> Result<()> {
        Ok((0..self.lab.networks).try_for_each(|network| act(&self.lab, number, network))?)
    }

    fn on_disk(&self, number: usize, path: &str) -> Result<PathBuf> {
        Ok(self.lab.machine(number).seen_from_outside(&self.lab.directory.join(path))?)
    }
}

/// Runs a command, waits for it to exit and returns its standard output.
///
/// # Errors
/// Fails if the command fails. The error contains the command's output.
pub fn output_of(command: &mut Command) -> Result<String> {
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let done = output_within(child, COMMAND_LIMIT)?;
    let printed = String::from_utf8_lossy(&done.stdout).into_owned();
    if !done.status.success() {
        bail!("{}\n{printed}{}", done.status, String::from_utf8_lossy(&done.stderr).trim_end());
    }
    Ok(printed)
}

impl Drop for Servers {
    fn drop(&mut self) {
        for number in 0..self.managers.len() {
            // If this fails, the server's processes are killed when this process exits.
            let _ = self.power_off(number);
        }
    }
}
