//! A cluster in the laboratory: real daemons on any number of nodes, an optional witness, and
//! machines without a daemon (clients, a router). Tests use it to inject faults and to read status.

use std::{
    cmp::Ordering,
    collections::BTreeSet,
    fs::{self, File},
    io,
    net::IpAddr,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::{Child, Command, ExitStatus, Stdio},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use anyhow::{Context, Result, bail};
use havre_core::{
    effect::ModuleCommand,
    status::{ModuleStatus, Phase, State},
};
use havre_linux::network::filter::FilterChoice;
use havre_linux::process::script;
use havre_runtime::{
    api::{NodeSnapshot, client::AdminClient, command::word_of},
    network::cluster::{self, ClusterMembership},
    node::witness::disk,
    packages::ModuleFolders,
};
use rustix::process::{Pid, Signal, kill_process};

use super::{
    ClientNamespace, Lab, LaboratoryMachine, SharedPath, holder_probe::HolderProbe, output_within,
};

pub const WITNESS_NAME: &str = "witness";
/// How long a daemon may take to reply.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// How long a command may take.
const COMMAND_LIMIT: Duration = Duration::from_secs(300);
/// The pause between two status requests. At 10 ms they would take most of a test's CPU time.
const POLL: Duration = Duration::from_millis(50);

/// A module that is installed on every node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModuleSpec {
    pub name: String,
    /// The text of the module's `userconfig.xml`.
    pub userconfig: String,
    /// The name and the text of each script.
    pub scripts: Vec<(String, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterSpec {
    /// The names of the nodes. Their machines are numbered from 0.
    pub nodes: Vec<String>,
    /// Whether there is a witness. Its machine comes after those of the nodes.
    pub witness: bool,
    /// The names of the machines without a daemon. They come after the nodes and the witness.
    pub others: Vec<String>,
    /// The number of networks. `cluster.xml` names them `net0`, `net1` and so on.
    pub networks: u8,
    /// Existing directories that have the same path on every node but separate contents.
    pub own_directories: Vec<PathBuf>,
    /// Modules, numbered from 1.
    pub modules: Vec<ModuleSpec>,
}

/// A cluster whose machines have been built.
#[derive(Debug)]
pub struct Cluster {
    lab: Lab,
    /// The `havre` executable of each node, and then of the witness.
    programs: Vec<PathBuf>,
    spec: ClusterSpec,
    /// If the state directories are on disks, this is the entry of `own_directories` that holds
    /// them.
    state_on: Option<PathBuf>,
    daemons: Vec<Option<Child>>,
    /// Where the daemons run their packet filters. With `None`, they inherit the choice.
    pub filter_choice: Option<FilterChoice>,
    runtime: tokio::runtime::Runtime,
}

impl Cluster {
    /// Builds the machines and installs everything, but starts no daemon. The files go under
    /// `directory`, which must exist and must not be used for anything else.
    ///
    /// # Errors
    /// Fails if the laboratory cannot be built (it needs root), or if a module is invalid.
    pub fn build(directory: &Path, program: &Path, spec: ClusterSpec) -> Result<Self> {
        let cluster = Self::prepare(directory, program, spec, None)?;
        cluster.install().context("cannot install the cluster and its modules")?;
        Ok(cluster)
    }

    /// Builds the machines and installs nothing on them.
    ///
    /// If `state_on` names one of the spec's `own_directories`, that directory holds the state
    /// directories of the nodes and of the witness. All `own_directories` are then on disks that
    /// lose unwritten data in a power cut.
    ///
    /// # Errors
    /// See [`build`](Self::build).
    pub fn prepare(
        directory: &Path,
        program: &Path,
        spec: ClusterSpec,
        state_on: Option<PathBuf>,
    ) -> Result<Self> {
        let mut lab = Lab::new(directory, program, spec.networks)?;
        let shared: Vec<SharedPath> =
            spec.own_directories.iter().map(|path| SharedPath { path: path.clone() }).collect();
        let witness = spec.witness.then(|| WITNESS_NAME.to_owned());
        let names = spec.nodes.iter().chain(&witness).chain(&spec.others);
        let member_disk: Vec<SharedPath> =
            state_on.iter().map(|path| SharedPath { path: path.clone() }).collect();
        for (number, name) in names.enumerate() {
            let own = match number.cmp(&spec.nodes.len()) {
                Ordering::Less => &shared,
                Ordering::Equal if spec.witness => &member_disk,
                _ => &Vec::new(),
            };
            let added = if state_on.is_some() && !own.is_empty() {
                lab.add_machine_with_disks(name, own)
            } else {
                lab.add_machine(name, own)
            };
            added.with_context(|| format!("machine {name}"))?;
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let members = spec.nodes.len() + usize::from(spec.witness);
        let daemons = (0..members).map(|_| None).collect();
        let programs = vec![program.to_owned(); members];
        Ok(Self { lab, programs, spec, state_on, daemons, filter_choice: None, runtime })
    }

    /// Makes the nodes and the witness members of the cluster, and installs the modules.
    ///
    /// # Errors
    /// Fails if a module is invalid.
    pub fn install(&self) -> Result<()> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let first = self.spec.nodes.first().context("the cluster has no nodes")?;
        let made = cluster::create(Path::new("cluster.xml"), &self.cluster_xml(), first, now_ms)?;
        let others =
            made.others.into_iter().map(ClusterMembership::of).collect::<Result<Vec<_>, _>>()?;
        for member in std::iter::once(made.own).chain(others) {
            if Some(member.name()) == self.witness().map(|_| WITNESS_NAME) {
                disk::install(&self.state_dir(self.spec.nodes.len()), &member)?;
                continue;
            }
            let number = self.spec.nodes.iter().position(|name| *name == member.name());
            let state = self.state_dir(number.context("a member of the cluster has no machine")?);
            member.install(&state, false)?;
            let modules = ModuleFolders::of(&state);
            for (index, module) in self.spec.modules.iter().enumerate() {
                let folder = self.lab.directory.join(format!("module-{}", module.name));
                write_module(&folder, module)?;
                let id = u16::try_from(index + 1).context("too many modules")?;
                modules.install(&module.name, &folder, Some(id), member.config())?;
                modules.apply(&module.name, member.config())?;
            }
        }
        Ok(())
    }

    /// Like [`install`](Self::install), but runs the commands that an administrator would run.
    ///
    /// # Errors
    /// Fails if one of the commands fails.
    pub fn install_by_commands(&self) -> Result<()> {
        let folder = &self.lab.directory;
        let place = |name: &str| folder.join(name).display().to_string();
        let xml = place("cluster.xml");
        fs::write(&xml, self.cluster_xml())?;
        let first = self.machine(0).name();
        let out = folder.display().to_string();
        self.havre(0, &["cluster", "init", "--config", &xml, "--node", first, "--out", &out])?;
        for number in 1..self.daemons.len() {
            let bundle = place(&format!("havre-{}.bundle", self.machine(number).name()));
            self.havre(number, &["cluster", "join", &bundle])?;
        }
        for (index, module) in self.spec.modules.iter().enumerate() {
            let (name, id) = (&module.name, (index + 1).to_string());
            let from = place(&format!("module-{name}"));
            write_module(Path::new(&from), module)?;
            for number in 0..self.nodes() {
                self.havre(number, &["module", "install", "-m", name, "--id", &id, &from])?;
                self.havre(number, &["module", "config", "-m", name, "--local"])?;
            }
        }
        Ok(())
    }

    fn cluster_xml(&self) -> String {
        let names: Vec<&str> = (0..self.daemons.len()).map(|n| self.machine(n).name()).collect();
        let lans: Vec<String> = (0..self.spec.networks).map(|n| format!("net{n}")).collect();
        super::servers::cluster_xml(&names, &lans)
    }

    /// Returns the number of nodes. Their machines are numbered from 0.
    pub fn nodes(&self) -> usize {
        self.spec.nodes.len()
    }

    /// Returns the number of the witness's machine.
    pub fn witness(&self) -> Option<usize> {
        self.spec.witness.then_some(self.spec.nodes.len())
    }

    pub fn machine_named(&self, name: &str) -> Option<usize> {
        (0..self.lab.machines.len()).find(|number| self.lab.machine(*number).name() == name)
    }

    pub const fn lab(&self) -> &Lab {
        &self.lab
    }

    /// Returns the laboratory mutably, so that machines can be added.
    pub const fn lab_mut(&mut self) -> &mut Lab {
        &mut self.lab
    }

    /// Returns the path by which this process reaches the state directory of a node or of the
    /// witness. If the directory is on a disk, the path works only while the machine is on.
    pub fn state_dir(&self, number: usize) -> PathBuf {
        let own = self.own_state_dir(number);
        let outside = self.machine(number).seen_from_outside(&own);
        if self.is_on_disk(number) { outside.unwrap_or(own) } else { own }
    }

    /// Returns the state directory of a node or of the witness, as programs on that machine see it.
    pub fn own_state_dir(&self, number: usize) -> PathBuf {
        match &self.state_on {
            // Each machine needs a different path, because the names of the modules' control groups
            // are derived from the path.
            Some(disk) if self.is_on_disk(number) => disk.join(self.machine(number).name()),
            _ => self.machine(number).directory().to_owned(),
        }
        .join("state")
    }

    fn is_on_disk(&self, number: usize) -> bool {
        self.state_on.is_some() && number < self.daemons.len()
    }

    fn program(&self, number: usize) -> &Path {
        // Machines without a daemon use the first node's executable.
        self.programs.get(number).unwrap_or(&self.programs[0])
    }

    /// Sets the `havre` executable of a node or of the witness. Commands use it immediately, and
    /// the daemon uses it from its next start.
    pub fn set_program(&mut self, number: usize, program: &Path) {
        program.clone_into(&mut self.programs[number]);
    }

    /// Returns the file to which the daemon of a node writes its trace.
    pub fn trace_file(&self, number: usize) -> PathBuf {
        self.machine(number).directory().join("trace.log")
    }

    fn machine(&self, number: usize) -> &LaboratoryMachine {
        self.lab.machine(number)
    }

    /// Starts the daemon of a node, or the witness.
    ///
    /// # Errors
    /// Fails if the machine is off, or if the program cannot be started.
    pub fn start(&mut self, number: usize) -> Result<()> {
        let trace = File::options().create(true).append(true).open(self.trace_file(number))?;
        let mut command = Command::new(self.program(number));
        command.arg("--state-dir").arg(self.own_state_dir(number));
        command.arg(if Some(number) == self.witness() { "witness" } else { "daemon" });
        command.envs(self.filter_choice.map(|choice| (FilterChoice::VARIABLE, choice.name())));
        command.stdin(Stdio::null()).stdout(trace.try_clone()?).stderr(trace);
        self.daemons[number] = Some(self.machine(number).spawn(&mut command)?);
        Ok(())
    }

    /// Adds a machine that belongs to no cluster, and starts its daemon. Returns its number.
    ///
    /// # Errors
    /// Fails if the machine cannot be built, or if the daemon cannot be started.
    pub fn add_fresh_machine(&mut self, name: &str) -> Result<usize> {
        let own = self.spec.own_directories.iter().map(|path| SharedPath { path: path.clone() });
        let number = self.lab.add_machine(name, &own.collect::<Vec<_>>())?;
        self.daemons.resize_with(number + 1, || None);
        self.start(number)?;
        Ok(number)
    }

    /// Starts a program on a machine.
    ///
    /// # Errors
    /// Fails if the machine is off, or if the program cannot be started.
    pub fn spawn(&self, number: usize, command: &mut Command) -> io::Result<Child> {
        self.machine(number).spawn(command)
    }

    /// Runs a `havre` command on a node, as an administrator would, and returns its output.
    ///
    /// # Errors
    /// Fails if the command fails. The error contains the command's output.
    pub fn havre(&self, number: usize, words: &[&str]) -> Result<String> {
        let mut command = Command::new(self.program(number));
        command.arg("--state-dir").arg(self.own_state_dir(number)).args(words);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let done = output_within(self.spawn(number, &mut command)?, COMMAND_LIMIT)
            .with_context(|| format!("havre {}", words.join(" ")))?;
        let printed = String::from_utf8_lossy(&done.stdout).into_owned();
        if !done.status.success() {
            let errors = String::from_utf8_lossy(&done.stderr);
            bail!("havre {}: {}: {printed}{errors}", words.join(" "), done.status);
        }
        Ok(printed)
    }

    /// Creates a console account and returns its password.
    ///
    /// # Errors
    /// Fails if the first node's daemon refuses or does not reply.
    pub fn add_account(&self, name: &str, role: &str) -> Result<String> {
        let printed = self.havre(0, &["console", "add", name, "--role", role, "--generate"])?;
        printed.split_whitespace().last().map(str::to_owned).context("no password was printed")
    }

    /// If the daemon has exited, returns its exit status. The status is returned only once.
    pub fn ended(&mut self, number: usize) -> Option<ExitStatus> {
        let status = self.daemons[number].as_mut()?.try_wait().ok()??;
        self.daemons[number] = None;
        Some(status)
    }

    /// Returns whether a node's daemon has been started and has not been reaped yet. The daemon may
    /// be frozen.
    pub fn runs(&self, number: usize) -> bool {
        self.daemons[number].is_some()
    }

    /// Returns the status that a node's daemon reports, or `None` if the daemon does not reply.
    pub fn snapshot(&self, number: usize) -> Option<NodeSnapshot> {
        let client = AdminClient::of(&self.state_dir(number));
        let request = async { tokio::time::timeout(ANSWER_LIMIT, client.status()).await };
        self.runtime.block_on(request).ok()?.ok()
    }

    /// Returns the status of a module on a node, or `None` if the daemon does not report it.
    pub fn status(&self, number: usize, module: &str) -> Option<ModuleStatus> {
        let snapshot = self.snapshot(number)?;
        snapshot.node.modules.into_iter().find(|status| status.name == module)
    }

    /// Sends a command to a module on a node.
    ///
    /// # Errors
    /// Fails if the daemon refuses or does not reply.
    pub fn command(&self, number: usize, module: &str, command: ModuleCommand) -> Result<()> {
        self.ask(number, async |client| client.give(module, command, None).await)
            .with_context(|| format!("{} on {}", word_of(command), self.machine(number).name()))
    }

    /// Runs an arbitrary API exchange with the daemon of a node.
    ///
    /// # Errors
    /// Fails if the daemon refuses or does not reply.
    pub fn ask<T, E>(
        &self,
        number: usize,
        exchange: impl AsyncFnOnce(AdminClient) -> Result<T, E>,
    ) -> Result<T>
    where
        E: std::error::Error + Send + Sync + 'static,
    {
        let client = AdminClient::of(&self.state_dir(number));
        Ok(self.runtime.block_on(exchange(client))?)
    }

    /// Waits until a module on a node is in one of these states and is Ready. In STOP the module
    /// need not be Ready.
    ///
    /// # Errors
    /// Fails if that takes longer than `limit`. The error gives the module's actual state.
    pub fn wait_for(
        &self,
        number: usize,
        module: &str,
        states: &[State],
        limit: Duration,
    ) -> Result<State> {
        let begun = Instant::now();
        loop {
            let status = self.status(number, module);
            if let Some(status) = &status
                && states.contains(&status.state)
                && (status.phase == Phase::Ready || status.state == State::Stop)
            {
                return Ok(status.state);
            }
            if begun.elapsed() > limit {
                let words = status.map_or_else(
                    || format!("no answer; see {}", self.trace_file(number).display()),
                    |s| {
                        format!(
                            "{} {} {:?} ({}) {:?}",
                            s.state, s.phase, s.wait, s.reason, s.problem
                        )
                    },
                );
                let name = self.machine(number).name();
                bail!("{name} is not {states:?} after {limit:?}: {words}");
            }
            std::thread::sleep(POLL);
        }
    }

    /// Waits until a mirror has a primary and a secondary, and returns the primary.
    ///
    /// # Errors
    /// Fails if that takes longer than `limit`. The error gives the nodes' actual states.
    pub fn wait_until_whole(&self, module: &str, limit: Duration) -> Result<usize> {
        let begun = Instant::now();
        loop {
            let shown: Vec<Option<(State, Phase)>> = (0..self.nodes())
                .map(|number| self.status(number, module).map(|s| (s.state, s.phase)))
                .collect();
            let at = |state| shown.iter().position(|seen| *seen == Some((state, Phase::Ready)));
            if let (Some(primary), Some(_)) = (at(State::Prim), at(State::Second)) {
                return Ok(primary);
            }
            if begun.elapsed() > limit {
                bail!("module {module} is not PRIM and SECOND after {limit:?}: {shown:?}");
            }
            std::thread::sleep(POLL);
        }
    }

    /// Returns a probe that checks whether a node holds an address. The probe works from any
    /// thread, even while the node is off.
    ///
    /// # Errors
    /// Fails if this process has no file descriptors left.
    pub fn holder_probe(&self, number: usize, addr: IpAddr) -> Result<HolderProbe> {
        Ok(HolderProbe::new(self.machine(number), addr)?)
    }

    /// Returns a handle with which any thread can enter a machine's network namespace.
    ///
    /// # Errors
    /// Fails if this process has no file descriptors left.
    pub fn place(&self, number: usize) -> io::Result<ClientNamespace> {
        Ok(ClientNamespace(self.machine(number).namespace.try_clone()?))
    }

    /// Performs the first part of a power cut: unplugs the machine's cables and stops its disks.
    ///
    /// # Errors
    /// Fails if a system call fails.
    pub fn lose_power(&self, number: usize) -> Result<()> {
        for network in 0..self.spec.networks {
            self.lab.unplug(number, network)?;
        }
        Ok(self.machine(number).stop_disks()?)
    }

    /// Unplugs a machine's cables and kills all its processes at the same time.
    ///
    /// # Errors
    /// Fails if a system call fails.
    pub fn power_off(&mut self, number: usize) -> Result<()> {
        self.lose_power(number)?;
        self.lab.machine_mut(number).power_off()?;
        self.reap(number);
        Ok(())
    }

    /// Powers a machine on and reconnects its cables, but does not start its daemon.
    ///
    /// # Errors
    /// Fails if a system call fails.
    pub fn power_on(&mut self, number: usize) -> Result<()> {
        self.lab.machine_mut(number).power_on()?;
        for network in 0..self.spec.networks {
            self.lab.repair(number, network)?;
        }
        Ok(())
    }

    /// Powers a machine on and starts its daemon.
    ///
    /// # Errors
    /// Fails if a system call fails, or if the daemon cannot be started.
    pub fn revive(&mut self, number: usize) -> Result<()> {
        self.power_on(number)?;
        self.start(number)
    }

    /// Kills only the daemon of a node, with SIGKILL.
    ///
    /// # Errors
    /// Fails if the daemon is not running.
    pub fn kill_daemon(&mut self, number: usize) -> Result<()> {
        let daemon =
            self.daemons[number].as_mut().context("no daemon is running on that machine")?;
        daemon.kill()?;
        self.reap(number);
        Ok(())
    }

    /// Stops the daemon of a node, or the witness, with SIGTERM, as the service manager does.
    ///
    /// # Errors
    /// Fails if the daemon is not running, or if it does not exit within `limit`.
    pub fn stop(&mut self, number: usize, limit: Duration) -> Result<()> {
        let daemon =
            self.daemons[number].as_ref().context("no daemon is running on that machine")?;
        kill_process(Pid::from_child(daemon), Signal::TERM)?;
        let begun = Instant::now();
        while self.ended(number).is_none() {
            if begun.elapsed() > limit {
                bail!(
                    "the daemon of {} did not exit within {limit:?}",
                    self.machine(number).name()
                );
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    /// Freezes (SIGSTOP) or resumes only the daemon of a node.
    ///
    /// # Errors
    /// Fails if the daemon is not running.
    pub fn freeze_daemon(&self, number: usize, frozen: bool) -> Result<()> {
        let daemon =
            self.daemons[number].as_ref().context("no daemon is running on that machine")?;
        let signal = if frozen { Signal::STOP } else { Signal::CONT };
        kill_process(Pid::from_child(daemon), signal)?;
        Ok(())
    }

    /// Returns the PID of a node's daemon, or of the witness, as the host sees it.
    pub fn daemon_pid(&self, number: usize) -> Option<u32> {
        self.daemons.get(number)?.as_ref().map(Child::id)
    }

    fn reap(&mut self, number: usize) {
        if let Some(mut daemon) = self.daemons.get_mut(number).and_then(Option::take) {
            let _ = daemon.wait();
        }
    }
}

pub(crate) fn write_module(folder: &Path, module: &ModuleSpec) -> io::Result<()> {
    fs::create_dir_all(folder.join("conf"))?;
    fs::create_dir_all(folder.join("bin"))?;
    fs::write(folder.join("conf/userconfig.xml"), &module.userconfig)?;
    for (name, text) in &module.scripts {
        let path = folder.join("bin").join(name);
        fs::write(&path, text)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    }
    Ok(())
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for number in 0..self.lab.machines.len() {
            // Kill every process on the machine, so that nothing writes into the directory.
            let _ = self.lab.machine_mut(number).power_off();
            self.reap(number);
        }
        for number in 0..self.nodes() {
            // A killed daemon leaves its control groups behind for the next daemon. No daemon will
            // follow, so remove them.
            let var = self.own_state_dir(number).join("var");
            let found = fs::read_dir(&var).into_iter().flatten().flatten();
            let found = found.map(|place| place.file_name().to_string_lossy().into_owned());
            let own = self.spec.modules.iter().map(|module| module.name.clone());
            for module in found.chain(own).collect::<BTreeSet<_>>() {
                script::forget(&module, &var.join(&module));
            }
        }
    }
}
