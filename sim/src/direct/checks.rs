//! What the checkers of a node find: simulated processes, ports, hosts, programs and modules.
//!
//! A *subject* is named like the resource of the checker that looks at it. Steps make it fail,
//! work, or (another module) start again. What belongs to the application is repaired by its start
//! scripts; other subjects are not.

use std::collections::{BTreeMap, BTreeSet};

use havre_core::{
    checks::{checker::CheckerSettings, settings::ChecksSettings},
    config::module::CheckerClass,
    effect::{Command, ModuleCommand, NodeInput, Outcome, ScriptName},
    ids::{CheckerId, OpId, RequestId},
    probe::{Finding, Probe},
};

use crate::{
    direct::{
        DirectEngine, MODULE, boot,
        event::{MachineInput, SimulatedEvent},
        machine::Daemon,
    },
    fact::Fact,
    net::HostId,
    plan::{CheckCommand, CheckStep, ClusterSetup},
};

/// Least and most time that a probe takes, in microseconds.
const ANSWER_US: (u64, u64) = (150, 3_000);
/// How long a machine takes to come back after a reboot that its daemon ordered.
const REBOOT_US: u64 = 1_000_000;
/// Least and most time before the system reports a watched change, in microseconds.
const TELL_US: (u64, u64) = (50, 2_000);

/// What checkers look at on one machine.
#[derive(Debug, Clone, Default)]
pub(super) struct CheckedSubjects {
    failing: BTreeSet<String>,
    /// Subjects about which nothing can be found out, as if the service manager hung.
    silent: BTreeSet<String>,
    starts: BTreeMap<String, u64>,
    watched: BTreeSet<CheckerId>,
    /// Probes that have not answered yet.
    asked: BTreeMap<OpId, CheckerId>,
    /// Probes that reported a failure.
    pub(super) hits: u64,
}

impl CheckedSubjects {
    pub(super) fn all_work(&self) -> bool {
        self.failing.is_empty() && self.silent.is_empty()
    }

    /// Forgets watches and probes, which died with the daemon.
    pub(super) fn lose_daemon(&mut self) {
        self.watched.clear();
        self.asked.clear();
    }
}

pub(crate) fn checkers(setup: &ClusterSetup) -> Vec<CheckerSettings> {
    ChecksSettings::new(boot::MODULE_NAME, &boot::module_config(setup)).checkers
}

impl DirectEngine<'_> {
    fn checker(&self, id: CheckerId) -> Option<&CheckerSettings> {
        self.checkers.get(usize::from(id.0))
    }

    /// What a checker finds now.
    fn finding(&mut self, host: HostId, id: CheckerId) -> Finding {
        let Some(checker) = self.checker(id) else { return Finding::Unable("unknown".into()) };
        let (name, probe) = (checker.resource.to_string(), checker.probe.clone());
        let subjects = &mut self.machines[host.index()].os.subjects;
        if subjects.silent.contains(&name) {
            subjects.hits += 1;
            return Finding::Unable("the service manager does not answer".into());
        }
        let fails = subjects.failing.contains(&name);
        subjects.hits += u64::from(fails);
        match probe {
            Probe::Processes { .. } => Finding::Count(u32::from(!fails)),
            Probe::Module { .. } => {
                let starts = 1 + subjects.starts.get(&name).copied().unwrap_or(0);
                Finding::Module { ready: !fails, starts }
            }
            _ if fails => Finding::Down("simulated".into()),
            _ => Finding::Up,
        }
    }

    /// Starts a probe of a checker; `limit_us` is its time limit.
    pub(super) fn probe(&mut self, host: HostId, op: OpId, id: CheckerId, limit_us: Option<u64>) {
        let Some(checker) = self.checker(id) else { return };
        let (name, silent) = (checker.resource.to_string(), is_remote(&checker.probe));
        let machine = &mut self.machines[host.index()];
        machine.os.subjects.asked.insert(op, id);
        let answer = machine.draw(ANSWER_US.0, ANSWER_US.1);
        // A dead host never answers, so the probe lasts until its time limit.
        let dead = silent && machine.os.subjects.failing.contains(&name);
        let micros = if dead { limit_us.unwrap_or(answer) } else { answer };
        self.later(host, micros, MachineInput::Probed { op });
    }

    /// Completes a probe, unless its checker was removed meanwhile.
    pub(super) fn probed(&mut self, host: HostId, op: OpId) {
        let asked = self.machines[host.index()].os.subjects.asked.remove(&op);
        if let Some(id) = asked {
            let finding = self.finding(host, id);
            self.completed(host, op, Outcome::Probed(finding));
        }
    }

    /// Begins to watch for a checker, and reports the present state.
    pub(super) fn watch(&mut self, host: HostId, id: CheckerId) {
        self.machines[host.index()].os.subjects.watched.insert(id);
        self.tell_watcher(host, id);
    }

    /// Ends the watch and the probes of a checker.
    pub(super) fn unwatch(&mut self, host: HostId, id: CheckerId) {
        let subjects = &mut self.machines[host.index()].os.subjects;
        subjects.watched.remove(&id);
        subjects.asked.retain(|_, asking| *asking != id);
    }

    fn tell_watcher(&mut self, host: HostId, id: CheckerId) {
        let micros = self.machines[host.index()].draw(TELL_US.0, TELL_US.1);
        self.later(host, micros, MachineInput::Watched { checker: id });
    }

    /// Tells the node what a watching checker finds now.
    pub(super) fn watched(&mut self, host: HostId, checker: CheckerId) {
        if !self.machines[host.index()].os.subjects.watched.contains(&checker) {
            return;
        }
        let finding = self.finding(host, checker);
        if let Daemon::Hosted(daemon) = &self.machines[host.index()].daemon {
            return daemon.port.checked(checker, finding);
        }
        self.node_input(host, NodeInput::Checked { module: MODULE, checker, finding });
    }

    /// Makes a subject fail, work or start again. Returns whether that changed anything.
    pub(super) fn subject_changes(&mut self, host: HostId, what: &str, to: CheckStep) -> bool {
        let subjects = &mut self.machines[host.index()].os.subjects;
        let changed = match to {
            CheckStep::Fails => subjects.failing.insert(what.to_owned()),
            // `|`, not `||`: a subject may be in both sets, and must leave both.
            CheckStep::Works => subjects.failing.remove(what) | subjects.silent.remove(what),
            CheckStep::Silent => subjects.silent.insert(what.to_owned()),
            CheckStep::Again => {
                *subjects.starts.entry(what.to_owned()).or_default() += 1;
                true
            }
        };
        if changed {
            if to != CheckStep::Again {
                self.fact(Fact::Subject(host, what.to_owned(), to == CheckStep::Works));
            }
            self.tell_watchers(host, what);
        }
        changed
    }

    fn tell_watchers(&mut self, host: HostId, what: &str) {
        let watched = self.machines[host.index()].os.subjects.watched.clone();
        for id in watched {
            if self.checker(id).is_some_and(|c| c.resource.as_str() == what) {
                self.tell_watcher(host, id);
            }
        }
    }

    /// A start script has ended: everything that belongs to the application works again.
    pub(super) fn application_started(&mut self, host: HostId, script: ScriptName) {
        if matches!(script, ScriptName::StartPrim | ScriptName::StartSecond | ScriptName::StartBoth)
        {
            self.repair(host, |class| *class != CheckerClass::Pre);
        }
    }

    /// Repairs every subject, except those whose checker has a class that `of` rejects.
    pub(super) fn repair(&mut self, host: HostId, of: impl Fn(&CheckerClass) -> bool) {
        let own = |name: &&String| {
            let named = |c: &&CheckerSettings| c.resource.as_str() == *name;
            self.checkers.iter().find(named).is_none_or(|c| of(&c.class))
        };
        let subjects = &self.machines[host.index()].os.subjects;
        let all = subjects.failing.iter().chain(&subjects.silent);
        let repaired: Vec<String> = all.filter(own).cloned().collect();
        for name in repaired {
            self.subject_changes(host, &name, CheckStep::Works);
        }
    }

    /// Gives an order in the name of an external failure detector.
    pub(super) fn command_by(&mut self, host: HostId, module_command: ModuleCommand) {
        let detector = "detector".to_owned();
        let command = Command::ModuleBy { module: MODULE, command: module_command, detector };
        self.ask_node(host, command);
    }

    /// Sets a resource or switches checks on a node, as an administrator would.
    pub(super) fn ask_about_checks(&mut self, host: HostId, what: &CheckCommand) {
        let command = match what {
            CheckCommand::Set(resource, state) => Command::SetResource {
                module: MODULE,
                resource: resource.clone(),
                state: *state,
                by: "administrator".to_owned(),
                history: true,
            },
            CheckCommand::Switch(switch, on) => {
                Command::Switch { module: MODULE, switch: *switch, on: *on }
            }
        };
        self.ask_node(host, command);
    }

    /// Reboots a machine on its daemon's order: its power fails and returns.
    pub(super) fn reboot(&mut self, host: HostId) {
        self.power_fails(host);
        self.at(self.now.plus_micros(REBOOT_US), SimulatedEvent::PowerReturns(host));
    }

    /// Sends a command to the daemon of a node; it is lost if none runs.
    pub(super) fn ask_node(&mut self, host: HostId, command: Command) {
        match &mut self.machines[host.index()].daemon {
            Daemon::Hosted(daemon) => daemon.port.command(command),
            Daemon::Node(daemon) => {
                daemon.requests += 1;
                let request = RequestId(daemon.requests);
                self.node_input(host, NodeInput::Asked { request, command });
            }
            _ => {}
        }
    }
}

/// Whether a failure shows as silence, which lasts until the probe's time limit.
const fn is_remote(probe: &Probe) -> bool {
    matches!(probe, Probe::Ping { .. } | Probe::Module { .. })
}
