//! A cluster in a laboratory: real daemons on any number of nodes, a witness, and further machines
//! without a daemon (clients, a router); what can be done to them, and what can be seen.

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
/// How long a daemon may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);
/// How long a command may take.
const COMMAND_LIMIT: Duration = Duration::from_secs(300);
const POLL: Duration = Duration::from_millis(10);

/// A module that is installed on every node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ModuleSpec {
    pub name: String,
    /// Text of its `userconfig.xml`.
    pub userconfig: String,
    /// Its scripts: name and text.
    pub scripts: Vec<(String, String)>,
}

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ClusterSpec {
    /// Names of the nodes; machines 0 and up.
    pub nodes: Vec<String>,
    /// Whether there is a witness; its machine has the number after the last node's.
    pub witness: bool,
    /// Names of machines without a daemon; their numbers follow.
    pub others: Vec<String>,
    /// Networks, named `net0` and up in `cluster.xml`.
    pub networks: u8,
    /// Existing directories that are each node's own at the same path.
    pub own_directories: Vec<PathBuf>,
    /// Modules, numbered from 1.
    pub modules: Vec<ModuleSpec>,
}

/// A built cluster.
#[derive(Debug)]
pub struct Cluster {
    lab: Lab,
    /// The `havre` executable of each node, and then of the witness.
    programs: Vec<PathBuf>,
    spec: ClusterSpec,
    /// The one of the nodes' own directories that holds the state directories, if they are on
    /// disks.
    state_on: Option<PathBuf>,
    daemons: Vec<Option<Child>>,
    runtime: tokio::runtime::Runtime,
}

impl Cluster {
    /// Builds the machines and installs everything; no daemon runs yet. Files are kept under
    /// `directory`, which must exist and belong to this cluster alone.
    ///
    /// # Errors
    /// The laboratory cannot be built (needs root), or a module is wrong.
    pub fn build(directory: &Path, program: &Path, spec: ClusterSpec) -> Result<Self> {
        let cluster = Self::prepare(directory, program, spec, None)?;
        cluster.install().context("installing the cluster and its modules")?;
        Ok(cluster)
    }

    /// Builds the machines and installs nothing on them.
    ///
    /// `state_on`: one of the nodes' own directories, which then holds the state directories, the
    /// witness's too. All of these directories are then on disks that lose in a power cut what they
    /// have not written.
    ///
    /// # Errors
    /// As [`build`](Self::build).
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
        Ok(Self { lab, programs, spec, state_on, daemons, runtime })
    }

    /// Makes every machine a member, and installs the modules.
    ///
    /// # Errors
    /// A module is wrong.
    pub fn install(&self) -> Result<()> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now_ms = u64::try_from(now.as_millis()).unwrap_or(u64::MAX);
        let first = self.spec.nodes.first().context("a cluster has nodes")?;
        let made = cluster::create(Path::new("cluster.xml"), &self.cluster_xml(), first, now_ms)?;
        let others =
            made.others.into_iter().map(ClusterMembership::of).collect::<Result<Vec<_>, _>>()?;
        for member in std::iter::once(made.own).chain(others) {
            if Some(member.name()) == self.witness().map(|_| WITNESS_NAME) {
                disk::install(&self.state_dir(self.spec.nodes.len()), &member)?;
                continue;
            }
            let number = self.spec.nodes.iter().position(|name| *name == member.name());
            let state = self.state_dir(number.context("a member without a machine")?);
            member.install(&state, false)?;
            let modules = ModuleFolders::of(&state);
            for (index, module) in self.spec.modules.iter().enumerate() {
                let folder = self.lab.directory.join(format!("module-{}", module.name));
                write_module(&folder, module)?;
                let id = u16::try_from(index + 1).context("few modules")?;
                modules.install(&module.name, &folder, Some(id), member.config())?;
                modules.apply(&module.name, member.config())?;
            }
        }
        Ok(())
    }

    /// As [`install`](Self::install), by the commands that an administrator gives on each machine.
    ///
    /// # Errors
    /// One of them fails.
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

    /// Number of nodes; they are machines 0 and up.
    pub fn nodes(&self) -> usize {
        self.spec.nodes.len()
    }

    /// Number of the witness's machine.
    pub fn witness(&self) -> Option<usize> {
        self.spec.witness.then_some(self.spec.nodes.len())
    }

    pub fn machine_named(&self, name: &str) -> Option<usize> {
        (0..self.lab.machines.len()).find(|number| self.lab.machine(*number).name() == name)
    }

    pub const fn lab(&self) -> &Lab {
        &self.lab
    }

    /// The laboratory, to add machines.
    pub const fn lab_mut(&mut self) -> &mut Lab {
        &mut self.lab
    }

    /// The state directory of a node or of the witness, as this process reaches it. On a disk it
    /// can be reached only while the machine is on.
    pub fn state_dir(&self, number: usize) -> PathBuf {
        let own = self.own_state_dir(number);
        let outside = self.machine(number).seen_from_outside(&own);
        if self.is_on_disk(number) { outside.unwrap_or(own) } else { own }
    }

    /// The state directory of a node or of the witness, as the machine's own programs see it.
    pub fn own_state_dir(&self, number: usize) -> PathBuf {
        match &self.state_on {
            // A path of its own for each machine: the names of the modules' control groups depend
            // on it.
            Some(disk) if self.is_on_disk(number) => disk.join(self.machine(number).name()),
            _ => self.machine(number).directory().to_owned(),
        }
        .join("state")
    }

    fn is_on_disk(&self, number: usize) -> bool {
        self.state_on.is_some() && number < self.daemons.len()
    }

    fn program(&self, number: usize) -> &Path {
        // Machines without a daemon have the first node's commands.
        self.programs.get(number).unwrap_or(&self.programs[0])
    }

    /// Sets the `havre` executable of a node or of the witness: for commands at once, for the
    /// daemon from its next start on.
    pub fn set_program(&mut self, number: usize, program: &Path) {
        program.clone_into(&mut self.programs[number]);
    }

    /// Where the daemon of a node writes its trace.
    pub fn trace_file(&self, number: usize) -> PathBuf {
        self.machine(number).directory().join("trace.log")
    }

    fn machine(&self, number: usize) -> &LaboratoryMachine {
        self.lab.machine(number)
    }

    /// Starts the daemon of a node, or the witness.
    ///
    /// # Errors
    /// The machine is off, or the program cannot be started.
    pub fn start(&mut self, number: usize) -> Result<()> {
        let trace = File::options().create(true).append(true).open(self.trace_file(number))?;
        let mut command = Command::new(self.program(number));
        command.arg("--state-dir").arg(self.own_state_dir(number));
        command.arg(if Some(number) == self.witness() { "witness" } else { "daemon" });
        command.stdin(Stdio::null()).stdout(trace.try_clone()?).stderr(trace);
        self.daemons[number] = Some(self.machine(number).spawn(&mut command)?);
        Ok(())
    }

    /// Starts a program on a machine.
    ///
    /// # Errors
    /// The machine is off, or the program cannot be started.
    pub fn spawn(&self, number: usize, command: &mut Command) -> io::Result<Child> {
        self.machine(number).spawn(command)
    }

    /// Gives a command of `havre` on a node, as an administrator there would; returns what it
    /// printed.
    ///
    /// # Errors
    /// It fails; the text is what it said.
    pub fn havre(&self, number: usize, words: &[&str]) -> Result<String> {
        let mut command = Command::new(self.program(number));
        command.arg("--state-dir").arg(self.own_state_dir(number)).args(words);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let done = output_within(self.spawn(number, &mut command)?, COMMAND_LIMIT)
            .with_context(|| format!("havre {}", words.join(" ")))?;
        let said = String::from_utf8_lossy(&done.stdout).into_owned();
        if !done.status.success() {
            let errors = String::from_utf8_lossy(&done.stderr);
            bail!("havre {}: {}: {said}{errors}", words.join(" "), done.status);
        }
        Ok(said)
    }

    /// Makes an account of the console; returns its password.
    ///
    /// # Errors
    /// The first node's daemon refuses, or does not answer.
    pub fn add_account(&self, name: &str, role: &str) -> Result<String> {
        let said = self.havre(0, &["console", "add", name, "--role", role, "--generate"])?;
        said.split_whitespace().last().map(str::to_owned).context("no password was printed")
    }

    /// Exit status of a daemon that has ended by itself. Returned once; then no daemon runs there.
    pub fn ended(&mut self, number: usize) -> Option<ExitStatus> {
        let status = self.daemons[number].as_mut()?.try_wait().ok()??;
        self.daemons[number] = None;
        Some(status)
    }

    /// Whether the daemon of a node was started and has not ended; it may be stopped (SIGSTOP).
    pub fn runs(&self, number: usize) -> bool {
        self.daemons[number].is_some()
    }

    /// The status of a node as its daemon reports it; `None` if it does not answer.
    pub fn snapshot(&self, number: usize) -> Option<NodeSnapshot> {
        let client = AdminClient::of(&self.state_dir(number));
        let asked = async { tokio::time::timeout(ANSWER_LIMIT, client.status()).await };
        self.runtime.block_on(asked).ok()?.ok()
    }

    /// A module on a node, as its daemon says; `None` if it does not answer.
    pub fn status(&self, number: usize, module: &str) -> Option<ModuleStatus> {
        let snapshot = self.snapshot(number)?;
        snapshot.node.modules.into_iter().find(|status| status.name == module)
    }

    /// Gives an order to a module on a node.
    ///
    /// # Errors
    /// The daemon refuses, or does not answer.
    pub fn command(&self, number: usize, module: &str, command: ModuleCommand) -> Result<()> {
        self.ask(number, async |client| client.give(module, command, None).await)
            .with_context(|| format!("{} on {}", word_of(command), self.machine(number).name()))
    }

    /// Asks the daemon of a node anything.
    ///
    /// # Errors
    /// The daemon refuses, or does not answer.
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

    /// Waits until a module on a node is in one of these states and ready; in STOP it need not be
    /// ready.
    ///
    /// # Errors
    /// It is not within `limit`; the text says what it is instead.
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
                    |s| format!("{} {} {:?} ({})", s.state, s.phase, s.wait, s.reason),
                );
                let name = self.machine(number).name();
                bail!("{name} is not {states:?} after {limit:?}: {words}");
            }
            std::thread::sleep(POLL);
        }
    }

    /// Waits until a mirror has a primary and a secondary; returns the primary.
    ///
    /// # Errors
    /// It takes longer than `limit`; the text says what the nodes are instead.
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
                bail!("module {module} is not whole after {limit:?}: {shown:?}");
            }
            std::thread::sleep(POLL);
        }
    }

    /// A probe that tells from any thread whether a node holds an address, even while the node is
    /// off.
    ///
    /// # Errors
    /// This process has no descriptors left.
    pub fn holder_probe(&self, number: usize, addr: IpAddr) -> Result<HolderProbe> {
        Ok(HolderProbe::new(self.machine(number), addr)?)
    }

    /// A handle with which threads of any lifetime can act from a machine's network.
    ///
    /// # Errors
    /// This process has no descriptors left.
    pub fn place(&self, number: usize) -> io::Result<ClientNamespace> {
        Ok(ClientNamespace(self.machine(number).namespace.try_clone()?))
    }

    /// The first moment of a power cut: cables are cut and disks stop.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn lose_power(&self, number: usize) -> Result<()> {
        for network in 0..self.spec.networks {
            self.lab.unplug(number, network)?;
        }
        Ok(self.machine(number).stop_disks()?)
    }

    /// Kills every process on a machine at once and cuts its cables.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn power_off(&mut self, number: usize) -> Result<()> {
        self.lose_power(number)?;
        self.lab.machine_mut(number).power_off()?;
        self.reap(number);
        Ok(())
    }

    /// Brings a machine back: power and cables, no daemon.
    ///
    /// # Errors
    /// The kernel refuses.
    pub fn power_on(&mut self, number: usize) -> Result<()> {
        self.lab.machine_mut(number).power_on()?;
        for network in 0..self.spec.networks {
            self.lab.repair(number, network)?;
        }
        Ok(())
    }

    /// Brings a machine back with its daemon.
    ///
    /// # Errors
    /// The kernel refuses, or the daemon cannot be started.
    pub fn revive(&mut self, number: usize) -> Result<()> {
        self.power_on(number)?;
        self.start(number)
    }

    /// Kills the daemon of a node alone, with SIGKILL.
    ///
    /// # Errors
    /// It does not run.
    pub fn kill_daemon(&mut self, number: usize) -> Result<()> {
        let daemon = self.daemons[number].as_mut().context("no daemon runs there")?;
        daemon.kill()?;
        self.reap(number);
        Ok(())
    }

    /// Ends the daemon of a node, or the witness, as the service manager does (SIGTERM).
    ///
    /// # Errors
    /// It does not run, or not end within `limit`.
    pub fn stop(&mut self, number: usize, limit: Duration) -> Result<()> {
        let daemon = self.daemons[number].as_ref().context("no daemon runs there")?;
        kill_process(Pid::from_child(daemon), Signal::TERM)?;
        let begun = Instant::now();
        while self.ended(number).is_none() {
            if begun.elapsed() > limit {
                bail!("{} does not end within {limit:?}", self.machine(number).name());
            }
            std::thread::sleep(POLL);
        }
        Ok(())
    }

    /// Stops (SIGSTOP) or continues the daemon of a node alone.
    ///
    /// # Errors
    /// It does not run.
    pub fn freeze_daemon(&self, number: usize, frozen: bool) -> Result<()> {
        let daemon = self.daemons[number].as_ref().context("no daemon runs there")?;
        let signal = if frozen { Signal::STOP } else { Signal::CONT };
        kill_process(Pid::from_child(daemon), signal)?;
        Ok(())
    }

    /// The daemon's process of a node or of the witness, as seen from outside.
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
            // Every process on the machine, so that nothing writes into the directory any more.
            let _ = self.lab.machine_mut(number).power_off();
            self.reap(number);
        }
        for number in 0..self.nodes() {
            // A killed daemon leaves its control groups behind, for the next one to find.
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
