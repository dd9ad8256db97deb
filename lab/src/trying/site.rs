//! The *site* of `havre lab try`: two nodes and a witness that run the module under test.
//!
//! This file installs the module and waits for expected states. If a wait times out, the error
//! shows what the servers and the client report instead.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail, ensure};
use havre_core::{
    resource::{ResourceState, ResourceStatus},
    status::{Phase, State},
};
use havre_runtime::{outln, system::host::quoted, terminal};

use super::{
    client::{ClientCaller, ClientCommand, ClientRecord, ReadBack, RunningClient},
    description::{CLIENT, PREPARE},
    fitting::FittedModule,
    watch::ProcessWatch,
};
use crate::machines::{
    cluster::WITNESS_NAME,
    servers::{CLIENT_NAME, SHARED, Servers, output_of, processes::ServerProcess},
};

pub(super) const MACHINES: [&str; 3] = ["node1", "node2", WITNESS_NAME];
pub(super) const NODES: [usize; 2] = [0, 1];
/// The machines of a site whose witness may get faults, so that the client needs its own machine.
pub(super) const MACHINES_AND_CLIENT: [&str; 4] = ["node1", "node2", WITNESS_NAME, CLIENT_NAME];
/// The service counts as available after this many successful calls.
const CALLS: usize = 10;
/// After a wait has lasted this long, the current state is printed. It is printed again each time
/// the waiting time has doubled.
const REMARK_PERIOD: Duration = Duration::from_secs(20);
const VOLUME_SIZE: &str = "1G";
const POLL: Duration = Duration::from_millis(100);

#[derive(Debug)]
pub(super) struct TriedSite<'m> {
    // Declared before the servers, so that the client is stopped first.
    client: Option<RunningClient>,
    /// The last machine, which no fault affects.
    client_machine: usize,
    pub(super) watch: ProcessWatch,
    pub(super) servers: Servers,
    pub(super) module: &'m FittedModule,
    /// Observations about the current fault. They are worth reporting, but are not failures.
    pub(super) remarks: Vec<String>,
    /// The time from which the timestamps of progress messages are counted. `None` if progress is
    /// not printed.
    verbose: Option<Instant>,
}

impl<'m> TriedSite<'m> {
    /// Boots `machines`, with their files in `directory`, and forms a cluster.
    pub(super) fn boot(
        directory: &Path,
        program: &Path,
        machines: &[&str],
        module: &'m FittedModule,
        verbose: bool,
    ) -> Result<Self> {
        let mut servers = Servers::boot(directory, program, machines, &module.servers)?;
        if module.is_farm() {
            servers.lab_mut().carry_whole_frames()?;
        }
        servers.form_cluster()?;
        module.package.write_into(&servers.shared().join(".module"))?;
        let watch = ProcessWatch::start(module, servers.shared());
        let verbose = verbose.then(Instant::now);
        let (client_machine, remarks) = (machines.len() - 1, Vec::new());
        Ok(Self { client: None, client_machine, watch, servers, module, remarks, verbose })
    }

    pub(super) fn log_progress(&self, text: &str) {
        let Some(begun) = self.verbose else { return };
        for line in text.lines() {
            outln!("    {:6.1} {}", begun.elapsed().as_secs_f64(), terminal::line(line));
        }
    }

    /// Installs and starts the module as an administrator would, then starts the client.
    pub(super) fn install(&mut self) -> Result<()> {
        let addresses = self.module.addresses();
        if self.module.package.files.contains_key(PREPARE) {
            for (node, turn) in NODES.into_iter().zip(["first", "second"]) {
                let what = format!("{}# {PREPARE} {turn}", MACHINES[node]);
                self.log_progress(&what);
                let mut command = self.program(node, &[&in_module(PREPARE), turn])(addresses[0]);
                self.log_progress(&output_of(&mut command).context(what)?);
            }
        }
        self.havre(0, &format!("module install {SHARED}/.module"))?;
        self.havre(0, "module config")?;
        self.create_volumes()?;
        let commands = if self.module.is_farm() { ["start", "start"] } else { ["prim", "second"] };
        for (node, first_command) in NODES.into_iter().zip(commands) {
            self.servers.flush(node)?;
            self.havre(node, first_command)?;
        }
        self.until("the module does not start", |site| {
            let stopped = NODES.into_iter().any(|node| site.state(node) == Some(State::Stop));
            ensure!(
                !stopped,
                "the module does not start\n{}\n{}",
                site.situation(),
                site.recent_service_output()
            );
            Ok(site.is_whole())
        })?;
        NODES.into_iter().for_each(|node| self.watch.follow(node, self.servers.group(node)));
        if !self.module.package.files.contains_key(CLIENT) {
            return Ok(());
        }
        let command = self.program(self.client_machine, &[&in_module(CLIENT)]);
        let folder = self.servers.lab().machine(self.client_machine).directory().to_owned();
        let kind = self.module.client;
        self.client = Some(ClientCaller { command, kind, addresses, folder }.start());
        self.is_served("the client is not served")?;
        ensure!(
            !self.processes(0).is_empty(),
            "the client is served, but node1 runs no process of the application: correct \
             `processes` in try/try.toml (names as `ps -e` shows them)"
        );
        let mut silent = Vec::new();
        let waited = self.until("a checker reports no state", |site| {
            silent.clear();
            silent = site.silent_checkers()?;
            Ok(silent.is_empty())
        });
        match waited {
            Err(error) if !silent.is_empty() => bail!("{}: {error:#}", silent.join(", ")),
            waited => waited,
        }
    }

    /// Creates the block volumes that the script `prepare` has not created.
    fn create_volumes(&self) -> Result<()> {
        let size = quoted(self.module.case.volume.as_deref().unwrap_or(VOLUME_SIZE));
        for directory in self.module.volumes() {
            if !self.servers.path(0, directory).join("disk.img").exists() {
                let directory = quoted(&directory.to_string_lossy());
                self.havre(0, &format!("volume create --size {size} {directory}"))?;
            }
        }
        Ok(())
    }

    /// Returns the checkers that have not detected the application yet. Fails if a checker reports
    /// the healthy application as down, because that checker would eventually stop the application.
    fn silent_checkers(&self) -> Result<Vec<String>> {
        let nodes =
            NODES.into_iter().filter_map(|node| self.servers.status(node, &self.module.name));
        let checks = Vec::from_iter(nodes.map(|status| status.checks));
        let all = || checks.iter().flat_map(|node| &node.resources);
        let is_up = |name| all().any(|one| one.name == name && one.state == ResourceState::Up);
        let of_application =
            all().filter(|one| ["proc", "tcp", "custom"].contains(&one.name.class()));
        if checks.iter().any(|node| node.restart_limit.count > 0) {
            let was_down = |one: &&ResourceStatus| {
                one.history.iter().any(|change| change.state == ResourceState::Down)
            };
            let names =
                Vec::from_iter(of_application.filter(was_down).map(|one| one.name.to_string()));
            bail!(
                "a checker fails without any fault ({}): correct the checker's configuration",
                names.join(", ")
            );
        }
        // Skip custom checkers. A custom checker that runs in a loop may report nothing until
        // something is wrong.
        let reporting = of_application.filter(|one| one.name.class() != "custom");
        let described = reporting.filter(|one| !is_up(one.name.clone())).map(|one| {
            let name = one.name.to_string();
            let mut idle = checks.iter().flat_map(|node| &node.never_enabled);
            match idle.find(|idle| idle.resource == name) {
                Some(idle) => format!("{name} (its class \"{}\" was never enabled)", idle.class),
                None => name,
            }
        });
        Ok(Vec::from_iter(described.collect::<BTreeSet<_>>()))
    }

    /// Returns a function that builds the command for a program. The program runs in the folder
    /// `try`, with the environment variables that the programs in that folder expect.
    fn program(&self, machine: usize, words: &[&str]) -> ClientCommand {
        let door = self.servers.doors().join(self.servers.name(machine));
        let mut all = vec![format!("--chdir={}", in_module("try")), format!("TRY_SHARED={SHARED}")];
        all.push(format!("TRY_CASE={}", self.module.case.name));
        all.extend(self.module.macros.iter().map(|(name, value)| format!("{name}={value}")));
        let words: Vec<String> = words.iter().map(|word| (*word).to_owned()).collect();
        Box::new(move |address: IpAddr| -> Command {
            let mut command = Servers::through(&door, "env");
            command.args(&all).arg(format!("VIRTUAL_IP={address}")).args(&words);
            command
        })
    }

    pub(super) fn version(&self) -> Option<String> {
        let command = self.program(0, &["sh", "-c", self.module.case.version.as_ref()?]);
        let printed = output_of(&mut command(self.module.addresses()[0])).ok()?;
        Some(printed.trim().lines().next()?.to_owned())
    }

    /// Runs a `havre` command for the module on a node.
    pub(super) fn havre(&self, node: usize, words: &str) -> Result<()> {
        let command = format!("havre {words} -m {}", self.module.name);
        self.log_progress(&format!("{}# {command}", MACHINES[node]));
        self.log_progress(&self.servers.shell(node, &command)?);
        Ok(())
    }

    pub(super) fn processes(&self, node: usize) -> Vec<ServerProcess> {
        let group = self.servers.group(node);
        group.map(|group| self.module.processes.within(group)).unwrap_or_default()
    }

    /// Returns the module's state on a node. Returns `None` if the node does not respond or its
    /// state is Transient.
    pub(super) fn state(&self, node: usize) -> Option<State> {
        let status = self.servers.status(node, &self.module.name)?;
        (status.phase != Phase::Transient).then_some(status.state)
    }

    pub(super) fn is_whole(&self) -> bool {
        use State::{Prim, Second, Up};
        let states = NODES.map(|node| self.state(node).unwrap_or_default());
        matches!(states, [Prim, Second] | [Second, Prim] | [Up, Up])
    }

    pub(super) const fn has_client(&self) -> bool {
        self.client.is_some()
    }

    pub(super) fn record(&self) -> ClientRecord {
        self.client.as_ref().map(|client| client.record().clone()).unwrap_or_default()
    }

    /// Waits for a condition, for at most the case's grace period. `otherwise` is the error message
    /// for a timeout.
    pub(super) fn until(
        &mut self,
        otherwise: &str,
        mut done: impl FnMut(&mut Self) -> Result<bool>,
    ) -> Result<()> {
        let (begun, grace_period) = (Instant::now(), self.module.grace_period);
        let mut remark_at = REMARK_PERIOD;
        loop {
            let is_done = done(self)?;
            if let Some(two) = self.watch.two_ran() {
                bail!("{two}");
            }
            if is_done {
                return Ok(());
            }
            let seconds = grace_period.as_secs();
            ensure!(
                begun.elapsed() < grace_period,
                "{otherwise} within {seconds} s\n{}",
                self.situation()
            );
            if begun.elapsed() > remark_at {
                remark_at *= 2;
                eprintln!("    waiting; {}", terminal::line(&self.situation().replace('\n', "; ")));
            }
            std::thread::sleep(POLL);
        }
    }

    /// Waits until [`CALLS`] calls of the client have succeeded. Calls that have already started do
    /// not count.
    pub(super) fn is_served(&mut self, otherwise: &str) -> Result<()> {
        let before = self.record().calls.last;
        self.until(otherwise, |site| {
            if !site.has_client() {
                return Ok(true);
            }
            let calls = site.record().calls.acknowledged;
            Ok(calls.iter().filter(|(number, _)| *number > before).count() >= CALLS)
        })
    }

    /// Waits until the module runs on both nodes again and the client is served. If a node stays
    /// stopped, starts it as an operator would.
    pub(super) fn recover(&mut self) -> Result<()> {
        let mut busy = [Instant::now(); 2];
        let rest = self.module.timeout + self.module.config.service.boot_delay;
        self.until("the module is still not running on both nodes: it did not recover", |site| {
            for node in NODES {
                let remark = format!("{} needed `havre start`", MACHINES[node]);
                let needs_start = site
                    .servers
                    .status(node, &site.module.name)
                    .is_some_and(|it| it.stays_stopped());
                if !needs_start {
                    busy[node] = Instant::now();
                } else if busy[node].elapsed() > rest {
                    let again = site.remarks.contains(&remark);
                    ensure!(
                        !again,
                        "{} does not start again\n{}",
                        MACHINES[node],
                        site.situation()
                    );
                    site.havre(node, "start")?;
                    site.remarks.push(remark);
                    busy[node] = Instant::now();
                }
            }
            Ok(site.is_whole())
        })?;
        self.is_served("the service did not come back")
    }

    /// Reads all numbers from the application, and compares them with the client's writes.
    pub(super) fn read_back(&self) -> Result<ReadBack> {
        let record = self.record();
        let seconds = self.module.grace_period.as_secs().to_string();
        let read =
            self.program(self.client_machine, &["timeout", &seconds, &in_module(CLIENT), "read"]);
        let mut failure = anyhow!("no address");
        for address in self.module.addresses().repeat(3) {
            match output_of(&mut read(address)) {
                Ok(numbers) => return Ok(record.compare(&numbers, self.record().calls.last)),
                Err(error) => failure = error,
            }
            std::thread::sleep(self.module.timeout / 2);
        }
        Err(failure.context("the data cannot be read: try/client read"))
    }

    /// Returns the latest journal lines of the module's services on the first node.
    fn recent_service_output(&self) -> String {
        let services = havre_runtime::system::watchdog::services_of(&self.module.config);
        let printed = services.iter().map(|service| {
            let mut journal = self.servers.command(0, "journalctl");
            journal.args(["-q", "-n", "8", "-o", "cat", "-u", service]);
            output_of(&mut journal).unwrap_or_default()
        });
        printed.collect()
    }

    /// Describes the state of both nodes and the client's latest error.
    pub(super) fn situation(&self) -> String {
        let node = |node| {
            let status = self.servers.status(node, &self.module.name);
            let words = status.map_or("no answer".to_owned(), |status| {
                let cause = status.failed_script.or(status.problem);
                let cause = cause.unwrap_or_else(|| status.reason.to_string());
                format!("{} {} ({cause})", status.state, status.phase)
            });
            format!("{}: {words}", MACHINES[node])
        };
        let complaint = Some(self.record().complaint).filter(|printed| !printed.is_empty());
        let client = complaint.map(|printed| format!("\nclient: {printed}")).unwrap_or_default();
        NODES.map(node).join("\n") + &client
    }
}

fn in_module(path: &str) -> String {
    format!("{SHARED}/.module/{path}")
}
