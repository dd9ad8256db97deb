//! What the checkers of a scenario find on real machines, and how steps make it fail: a process is
//! killed, a service ends, a cable is pulled, an address vanishes, a script fails. Nothing of it
//! goes through the daemon; what an administrator does is done with the command line.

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

/// What the checkers look at, and what of it fails now.
#[derive(Debug, Default)]
pub(super) struct CheckerSubjects {
    watching: CheckerSetup,
    target: OutsideMachine,
    /// What fails until a step repairs it.
    failing: BTreeSet<(HostId, String)>,
}

impl CheckerSubjects {
    /// Prepares the machine outside of the cluster, if a checker needs it.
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
    /// Makes something that a checker looks at fail, or work again.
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
                self.skip(index, "there is no program nft (package nftables)");
                return Ok(HitCounter::Fixed(1));
            }
            Some(subject) => subject.clone(),
            None => {
                self.skip(index, "no checker of the file looks at that");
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

    /// Repairs everything that steps have made fail.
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

    /// Changes something on one node; false if it was already so.
    fn change(
        &mut self,
        host: HostId,
        what: &str,
        subject: &CheckerSubject,
        to: CheckStep,
    ) -> Result<bool> {
        if let Some(changed) = self.change_for_a_moment(host, subject, to)? {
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
                let number = self.stage.cluster.machine_named(TARGET).context("no target")?;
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
            // `change_for_a_moment` has dealt with all others.
            _ => {}
        }
        if fails {
            self.subjects.failing.insert(key);
        } else {
            self.subjects.failing.remove(&key);
        }
        Ok(true)
    }

    /// Makes something fail that the start scripts or the daemon repair by themselves. `None`: the
    /// subject is not of that kind.
    fn change_for_a_moment(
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
            (_, CheckStep::Fails | CheckStep::Works) => None,
        })
    }

    /// Gives the checks a command, as an administrator or a script does.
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

    /// Gives an order in the name of an external detector.
    pub(super) fn command_by(
        &mut self,
        who: Selector,
        command: ModuleCommand,
    ) -> Result<HitCounter> {
        let words = [word_of(command), "-m", self.stage.module, "-i", "detector"];
        self.run_havre(who, &words.map(str::to_owned))
    }

    /// Gives a command on each selected node that is live; counts those that accept it.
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
    /// Runs a program on a node to its end; whether it succeeded.
    pub(super) fn runs(&self, host: HostId, words: &[&str]) -> io::Result<bool> {
        let mut command = Command::new(words[0]);
        command.args(&words[1..]).stdin(Stdio::null());
        command.stdout(Stdio::null()).stderr(Stdio::null());
        let machine = self.cluster.lab().machine(self.node(host));
        Ok(machine.spawn(&mut command)?.wait()?.success())
    }

    /// A node's own address on the first network.
    fn v4(&self, host: HostId) -> std::net::Ipv4Addr {
        self.cluster.lab().machine(self.node(host)).v4(0)
    }
}
