//! Makes the *subjects* of a scenario's checkers fail on real machines. A subject is whatever a
//! checker monitors.
//!
//! A step can kill a process, stop a service, unplug a cable, remove an address or make a script
//! fail. These faults bypass the daemon. In contrast, a step that imitates an administrator uses
//! the `havre` command line.

mod subject;
mod target;

use std::{
    collections::BTreeSet,
    fs, io,
    path::Path,
    process::{Command, Stdio},
};

use anyhow::{Context, Result};
use havre_core::effect::ModuleCommand;
use havre_runtime::api::command::word_of;
use havre_sim::{
    conditions::ScenarioMachines,
    fact::Fact,
    net::HostId,
    plan::{CheckCommand, CheckStep, Selector},
};
use subject::CheckerSubject;
pub(super) use subject::{CheckerSetup, SUBJECTS_MAX};
use target::OutsideMachine;
pub(super) use target::TARGET;

use super::{ScenarioRun, actions::HitCounter, stage::ScenarioCluster};
use crate::machines::firewall::LinkFaults;

/// The subjects that the checkers monitor, and which of them are failing now.
#[derive(Debug, Default)]
pub(super) struct CheckerSubjects {
    watching: CheckerSetup,
    target: OutsideMachine,
    /// The subjects that keep failing until a step repairs them.
    failing: BTreeSet<(HostId, String)>,
}

impl CheckerSubjects {
    /// Prepares the machine outside the cluster, if a checker needs it.
    pub(super) fn open(stage: &ScenarioCluster, program: &Path) -> Result<Self> {
        let watching = stage.watching.clone();
        let target = match stage.cluster.machine_named(TARGET) {
            Some(number) => {
                OutsideMachine::open(stage.cluster.lab().machine(number), &watching, program)?
            }
            None => OutsideMachine::default(),
        };
        Ok(Self { watching, target, failing: BTreeSet::new() })
    }
}

impl ScenarioRun<'_> {
    /// Makes the subject of a checker fail or work again.
    pub(super) fn change_subject(
        &mut self,
        index: usize,
        who: Selector,
        what: &str,
        to: CheckStep,
    ) -> Result<HitCounter> {
        let subject = match self.subjects.watching.subjects.get(what) {
            Some(CheckerSubject::Nothing(why)) => {
                self.skip(index, why);
                return Ok(HitCounter::Fixed(1));
            }
            Some(CheckerSubject::Outside { .. }) if !LinkFaults::is_possible() => {
                self.skip(index, "the program nft is not installed (package nftables)");
                return Ok(HitCounter::Fixed(1));
            }
            Some(_) if to == CheckStep::Breaks => {
                self.skip(index, "the laboratory's start scripts always repair the application");
                return Ok(HitCounter::Fixed(1));
            }
            Some(subject) => subject.clone(),
            None => {
                self.skip(index, "no checker in the file monitors that resource");
                return Ok(HitCounter::Fixed(1));
            }
        };
        let nodes = self.stage.nodes().to_vec();
        let mut hits = 0;
        for host in self.hosts(who, &[]).into_iter().filter(|host| nodes.contains(host)) {
            if !self.stage.is_live(host) {
                continue;
            }
            let changed = self.change(host, what, &subject, to).with_context(|| what.to_owned())?;
            hits += u64::from(changed);
            if changed && to != CheckStep::Again {
                self.fact(&Fact::Subject(host, what.to_owned(), to == CheckStep::Works));
            }
        }
        Ok(HitCounter::Fixed(hits))
    }

    /// Repairs every subject that a step has made fail.
    pub(super) fn repair_subjects(&mut self) -> Result<()> {
        for (host, what) in self.subjects.failing.clone() {
            let Some(subject) = self.subjects.watching.subjects.get(&what).cloned() else {
                continue;
            };
            self.change(host, &what, &subject, CheckStep::Works)?;
            self.fact(&Fact::Subject(host, what, true));
        }
        Ok(())
    }

    /// Changes a subject on one node. Returns false if the subject was already in that state.
    fn change(
        &mut self,
        host: HostId,
        what: &str,
        subject: &CheckerSubject,
        to: CheckStep,
    ) -> Result<bool> {
        if let Some(changed) = self.change_transiently(host, subject, to)? {
            return Ok(changed);
        }
        let key = (host, what.to_owned());
        let fails = to != CheckStep::Works;
        if self.subjects.failing.contains(&key) == fails {
            return Ok(false);
        }
        match subject {
            CheckerSubject::Outside { .. } => {
                let nodes: Vec<_> = self.stage.nodes().iter().map(|h| self.stage.v4(*h)).collect();
                let node = self.stage.v4(host);
                let number = self
                    .stage
                    .cluster
                    .machine_named(TARGET)
                    .context("there is no machine outside the cluster")?;
                let machine = self.stage.cluster.lab().machine(number);
                self.subjects.target.change(machine, what, node, fails, &nodes)?;
            }
            CheckerSubject::Cable(network) => {
                let (lab, machine) = (self.stage.cluster.lab(), self.stage.node(host));
                if fails {
                    lab.unplug(machine, *network)?;
                } else {
                    lab.repair(machine, *network)?;
                }
            }
            CheckerSubject::Program => {
                let file = self.stage.user_var(host).join(format!("fails-{what}"));
                if fails {
                    fs::write(&file, "")?;
                } else {
                    fs::remove_file(&file)?;
                }
            }
            CheckerSubject::Neighbour(name) => {
                let command = if fails { ModuleCommand::Stop } else { ModuleCommand::Start };
                self.stage.cluster.command(self.stage.node(host), name, command)?;
            }
            // `change_transiently` has handled all other subjects.
            _ => {}
        }
        if fails {
            self.subjects.failing.insert(key);
        } else {
            self.subjects.failing.remove(&key);
        }
        Ok(true)
    }

    /// Injects a transient fault, which the start scripts or the daemon repair automatically.
    /// Returns whether anything changed. Returns `None` if faults of this subject are not
    /// transient, so that a later step must repair them.
    fn change_transiently(
        &mut self,
        host: HostId,
        subject: &CheckerSubject,
        to: CheckStep,
    ) -> Result<Option<bool>> {
        let killed = |stage: &ScenarioCluster, file: &str| {
            let path = stage.user_var(host).join(file);
            let script = format!("kill -9 \"$(cat '{}')\"", path.display());
            stage.runs(host, &["sh", "-c", &script])
        };
        Ok(match (subject, to) {
            (CheckerSubject::Application, CheckStep::Fails) => Some(killed(&self.stage, "pid")?),
            (CheckerSubject::Helper(name), CheckStep::Fails) => {
                Some(killed(&self.stage, &format!("{name}.pid"))?)
            }
            (CheckerSubject::Service(name), CheckStep::Fails) => {
                Some(self.stage.runs(host, &["systemctl", "stop", name])?)
            }
            (
                CheckerSubject::Application
                | CheckerSubject::Helper(_)
                | CheckerSubject::Service(_),
                _,
            ) => Some(false),
            (CheckerSubject::VirtualAddress, CheckStep::Fails) => {
                let machine = self.stage.cluster.lab().machine(self.stage.node(host));
                let gone =
                    machine.in_network(|| target::take_away(ScenarioCluster::virtual_address()))?;
                Some(gone)
            }
            (CheckerSubject::Neighbour(name), CheckStep::Again) => {
                self.stage.cluster.command(self.stage.node(host), name, ModuleCommand::Restart)?;
                Some(true)
            }
            (CheckerSubject::VirtualAddress, _) | (_, CheckStep::Again | CheckStep::Silent) => {
                Some(false)
            }
            (_, CheckStep::Fails | CheckStep::Breaks | CheckStep::Works) => None,
        })
    }

    /// Sets a resource's state, or switches one kind of check on or off, as an administrator or a
    /// script would.
    pub(super) fn ask(&mut self, who: Selector, what: &CheckCommand) -> Result<HitCounter> {
        let module = self.stage.module;
        let words = match what {
            CheckCommand::Set(resource, state) => {
                let (resource, state) = (resource.to_string(), state.to_string());
                vec![
                    "set".into(),
                    "-m".into(),
                    module.into(),
                    "-r".into(),
                    resource,
                    "-v".into(),
                    state,
                ]
            }
            CheckCommand::Switch(switch, on) => {
                let position = if *on { "on" } else { "off" };
                vec![switch.word().to_owned(), position.into(), "-m".into(), module.into()]
            }
        };
        self.run_havre(who, &words)
    }

    /// Sends a module command in the name of an external failure detector (`-i detector`).
    pub(super) fn command_by(
        &mut self,
        who: Selector,
        command: ModuleCommand,
    ) -> Result<HitCounter> {
        let words = [word_of(command), "-m", self.stage.module, "-i", "detector"];
        self.run_havre(who, &words.map(str::to_owned))
    }

    /// Runs `havre` with these arguments on each selected node, unless the node is off or frozen.
    /// Counts the nodes on which the command succeeds.
    fn run_havre(&mut self, who: Selector, words: &[String]) -> Result<HitCounter> {
        let nodes = self.stage.nodes().to_vec();
        let mut hits = 0;
        for host in self.hosts(who, &[]).into_iter().filter(|host| nodes.contains(host)) {
            if !self.stage.is_live(host) {
                continue;
            }
            let program = self.program.display().to_string();
            let state = self.stage.cluster.state_dir(self.stage.node(host)).display().to_string();
            let mut all = vec![program.as_str(), "--state-dir", &state];
            all.extend(words.iter().map(String::as_str));
            let accepted = self.stage.runs(host, &all)?;
            self.refused.insert(host, !accepted);
            hits += u64::from(accepted);
        }
        Ok(HitCounter::Fixed(hits))
    }
}

impl ScenarioCluster {
    /// Runs a program on a node, waits for it to exit, and returns whether it succeeded.
    pub(super) fn runs(&self, host: HostId, words: &[&str]) -> io::Result<bool> {
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).stdin(Stdio::null());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let machine = self.cluster.lab().machine(self.node(host));
        Ok(machine.spawn(&mut command)?.wait()?.success())
    }

    /// Returns a node's own address on the first network.
    fn v4(&self, host: HostId) -> std::net::Ipv4Addr {
        self.cluster.lab().machine(self.node(host)).v4(0)
    }
}
