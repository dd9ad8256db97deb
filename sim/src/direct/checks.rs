//! Simulates the things that a node's checkers monitor: processes, ports, hosts, programs and other
//! modules.
//!
//! Such a monitored thing is called a *subject*. A subject is named after its checker's resource. A
//! step of the plan can make a subject fail or work again. If the subject is another module, a step
//! can also restart it. The application's start scripts repair only the subjects that belong to the
//! application.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
};

use havre_core::{
    checks::{checker::CheckerSettings, settings::ChecksSettings},
    config::module::CheckerClass,
    effect::{Command, ModuleCommand, NodeInput, Outcome, ScriptName},
    ids::{CheckerId, OpId, RequestId},
    module::client_network,
    probe::{
        AskedHosts, AskedPaths, ClientHandshakes, Finding, PathFinding, PingResult, Probe,
        Repliers, ReplyDelay,
    },
    wire::message::PortKnock,
};

use crate::{
    direct::{
        DirectEngine, MODULE, boot,
        event::{MachineInput, SimulatedEvent},
        machine::Daemon,
        os::ApplicationState,
    },
    fact::Fact,
    net::{HostId, LinkProtocol},
    plan::{CheckCommand, CheckStep, ClusterSetup},
    turmoil::ip_of,
};

/// The minimum and maximum duration of a probe, in microseconds.
const PROBE_US: (u64, u64) = (150, 3_000);
/// From this share of lost frames on, the first request of a probe gets no reply.
const LATE_REPLY_PPM: u32 = 300_000;
const APPLICATION_PORT: u16 = 80;
/// How long a machine stays powered off when its daemon reboots it.
const REBOOT_US: u64 = 1_000_000;
/// The minimum and maximum delay before the system reports a watched change, in microseconds.
const NOTIFY_US: (u64, u64) = (50, 2_000);

/// While this subject fails, the application of a real site hangs, and its checkers wait for it.
pub(crate) const HUNG_APPLICATION: &str = "hung application";

/// The state of the subjects that checkers monitor on one machine.
#[derive(Debug, Clone, Default)]
pub(super) struct CheckedSubjects {
    failing: BTreeSet<String>,
    /// The failing subjects that no start script repairs.
    broken: BTreeSet<String>,
    /// The subjects whose state cannot be determined, as if the service manager hung.
    silent: BTreeSet<String>,
    starts: BTreeMap<String, u64>,
    watched: BTreeSet<CheckerId>,
    /// The probes that have not completed yet.
    pending_probes: BTreeMap<OpId, CheckerId>,
    /// Whom the last probe of the clients' network has asked.
    asked: Option<AskedHosts>,
    /// The number of probes that reported a failure.
    pub(super) hits: u64,
}

impl CheckedSubjects {
    pub(super) fn all_work(&self) -> bool {
        self.failing.is_empty() && self.silent.is_empty()
    }

    /// Forgets all watches and probes, because they end when the daemon dies.
    pub(super) fn lose_daemon(&mut self) {
        self.watched.clear();
        self.pending_probes.clear();
    }
}

pub(crate) fn checkers(setup: &ClusterSetup) -> Vec<CheckerSettings> {
    ChecksSettings::new(boot::MODULE_NAME, &boot::module_config(setup)).checkers
}

impl DirectEngine<'_> {
    fn checker(&self, id: CheckerId) -> Option<&CheckerSettings> {
        self.checkers.get(usize::from(id.0))
    }

    /// Returns whether a checker probes something outside the cluster, which the node cannot reach
    /// now. The router stands for all such hosts.
    fn is_cut_off(&self, host: HostId, checker: &CheckerSettings) -> bool {
        let protocol = match checker.probe {
            Probe::Ping { .. } => LinkProtocol::Udp,
            Probe::Tcp { .. } if checker.class == CheckerClass::Pre => LinkProtocol::Tcp,
            _ => return false,
        };
        !self.net.connects(protocol, host, HostId::R)
    }

    /// Returns whether everything that the application needs from outside is there.
    pub(super) fn has_prerequisites(&self, host: HostId) -> bool {
        let failing = &self.machines[host.index()].os.subjects.failing;
        let mut outside = self.checkers.iter().filter(|it| it.class == CheckerClass::Pre);
        !outside.any(|it| self.is_cut_off(host, it) || failing.contains(it.resource.as_str()))
    }

    /// A node knows the client only if it runs the application, or if the probe names the client.
    fn ask_client_network(&mut self, host: HostId) -> Finding {
        let asked = self.machines[host.index()].os.subjects.asked.as_ref();
        let replies = |other: HostId| {
            other != host
                && ([HostId::R, HostId::C].contains(&other)
                    || self.machines[other.index()].is_live())
                && self.net.is_open(0, host, other)
                && self.net.is_open(0, other, host)
        };
        let knows_client = self.has_clients(host)
            || asked.is_none_or(|it| it.third_hosts.iter().any(|it| *it == ip_of(HostId::C)));
        let mut third_hosts = vec![HostId::C, HostId::R];
        third_hosts.retain(|it| knows_client || *it != HostId::C);
        let nodes = self.plan.setup.nodes();
        let is_partner = |node: HostId| asked.is_some_and(|it| it.partner.contains(&ip_of(node)));
        let repliers = Repliers {
            has_node: nodes.iter().any(|it| replies(*it)),
            has_witness: replies(HostId::W),
            third_host: match third_hosts.iter().copied().find(|it| replies(*it)).map(ip_of) {
                Some(IpAddr::V4(replier)) => Some(replier),
                _ => None,
            },
            is_late: self.is_lossy(host, HostId::R),
            lacks_partner: nodes.iter().any(|it| is_partner(*it) && !replies(*it)),
            expects_gateway: true,
            paths: asked.map(|it| self.find_paths(host, it, replies)).unwrap_or_default(),
        };
        let is_pinging = asked.is_some_and(|it| it.paths.pinged.is_some());
        for node in nodes {
            if node != host && self.has_firewall(node) {
                // Count the lost knock as a hit of the fault.
                self.net.count_blocked_tcp(HostId::C, node);
            }
        }
        if is_pinging && !self.net.carries_tcp(host, HostId::C) {
            // Count the lost ping as a hit of the fault.
            self.net.count_blocked_tcp(host, HostId::C);
        }
        if is_pinging && !self.gets_echoes(host) {
            self.net.send(self.now, 0, HostId::C, host);
        }
        for other in third_hosts.into_iter().chain([HostId::W]) {
            if !self.net.is_open(0, host, other) || self.is_lossy(host, other) {
                // Count the lost request as a hit of the fault.
                self.net.send(self.now, 0, host, other);
            }
        }
        Finding::Repliers(repliers)
    }

    fn is_lossy(&self, host: HostId, other: HostId) -> bool {
        self.net.weather(0, host, other).loss_ppm >= LATE_REPLY_PPM
    }

    fn has_clients(&self, host: HostId) -> bool {
        self.machines[host.index()].os.app == ApplicationState::Runs && self.application_works(host)
    }

    /// A link that drops the client's datagrams stands for a network that ignores pings.
    fn gets_echoes(&self, host: HostId) -> bool {
        self.net.weather(0, HostId::C, host).drops != Some(LinkProtocol::Udp)
    }

    /// A link that drops the client's TCP stands for a firewall rule on the node.
    fn has_firewall(&self, host: HostId) -> bool {
        self.net.weather(0, HostId::C, host).drops == Some(LinkProtocol::Tcp)
    }

    fn find_paths(
        &self,
        host: HostId,
        AskedHosts { paths, .. }: &AskedHosts,
        replies: impl Fn(HostId) -> bool,
    ) -> PathFinding {
        // A second client lies behind the router while a node has a wrong route to the first.
        let is_misrouted =
            |node| self.net.is_open(0, HostId::C, node) && !self.net.is_open(0, node, HostId::C);
        let has_second = self.plan.setup.nodes().into_iter().any(is_misrouted);
        let [first, second] = [HostId::C, HostId::R].map(|it| match ip_of(it) {
            IpAddr::V4(client) => client,
            IpAddr::V6(_) => unreachable!("the simulated hosts have IPv4 addresses"),
        });
        let reaches = |client: &Ipv4Addr| match *client == first {
            true => replies(HostId::C),
            false => has_second && replies(HostId::R),
        };
        let serves = self.has_clients(host);
        // A firewall that has been there since the daemons' start has let them learn no client.
        let knows_nobody = paths.clients.is_empty() && self.has_firewall(host);
        let connected = [first, second].into_iter().filter(|_| serves && !knows_nobody);
        let client = paths.clients.iter().copied().chain(connected).find(reaches);
        let is_asked = serves && replies(HostId::C);
        let is_lost =
            is_asked && !self.has_firewall(host) && !self.net.carries_tcp(host, HostId::C);
        let is_connected =
            self.net.carries_tcp(HostId::C, host) && self.net.carries_tcp(host, HostId::C);
        let is_refusing = is_asked && !is_connected && !knows_nobody;
        // A farm's node remembers clients that have moved to other nodes.
        let has_lost_share = self.plan.setup.farm.is_some() && self.has_firewall(host);
        let knock = paths.knocked.iter().find_map(|&(node, addr)| {
            let other = self.plan.setup.nodes().into_iter().find(|it| ip_of(*it) == addr)?;
            replies(other).then_some(PortKnock { node, open: (!self.has_firewall(other)).into() })
        });
        PathFinding {
            client,
            lacks_named_client: paths.named_client.is_some_and(|it| !reaches(&it)),
            stranded_client: (serves && is_misrouted(host)).then_some(first),
            port: Some(APPLICATION_PORT),
            knock,
            handshakes: ClientHandshakes {
                has_accepted: is_asked && is_connected,
                former: usize::from(!knows_nobody) + usize::from(is_refusing && has_lost_share),
                refused: is_refusing.into(),
                is_refusing,
                // With every third seed, a neighbour of the nodes keeps its connection.
                serves_others: is_lost && self.seed.is_multiple_of(3),
                lost: is_lost.into(),
                lost_client: is_lost.then_some(first),
                refused_newcomers: usize::from(is_asked && knows_nobody),
            },
            is_overloaded: false,
            settings: paths.seeks_repair.then_some(self.has_firewall(host).into()),
            ping: match paths.pinged == Some(first) && is_connected && self.gets_echoes(host) {
                // With every other seed, the client ignores pings, and only its router replies.
                true if self.seed.is_multiple_of(2) => PingResult::NearEcho,
                true => PingResult::Echo,
                false => PingResult::Silent,
            },
            connection: self.try_connection(paths, first, is_connected),
            // The link to the first client stands for an uplink, which the third hosts do not use.
            gateway: (client == Some(first)).then(|| match self.is_lossy(host, HostId::C) {
                true => ReplyDelay::Late,
                false => ReplyDelay::Prompt,
            }),
        }
    }

    /// With every fourth seed, the client refuses connections, and so does its router.
    fn try_connection(&self, asked: &AskedPaths, client: Ipv4Addr, has_path: bool) -> PingResult {
        match asked.seeks_repair && asked.pinged == Some(client) && self.seed % 4 == 1 {
            true if has_path => PingResult::Echo,
            true => PingResult::NearEcho,
            false => PingResult::Silent,
        }
    }

    pub(super) fn note_asked_hosts(&mut self, host: HostId, what: Probe) {
        if let Probe::ClientNetwork(asked) = what {
            self.machines[host.index()].os.subjects.asked = Some(*asked);
        }
    }

    /// Returns what the checker `id` finds now.
    fn finding(&mut self, host: HostId, id: CheckerId) -> Finding {
        if id == client_network::CHECKER {
            return self.ask_client_network(host);
        }
        let Some(checker) = self.checker(id) else { return Finding::Unable("unknown".into()) };
        let (name, probe) = (checker.resource.to_string(), checker.probe.clone());
        let is_cut_off = self.is_cut_off(host, checker);
        let (is_ready, starts) = match &probe {
            Probe::Module { name, .. } => self.observe_further(host, name),
            _ => None,
        }
        .unwrap_or((true, 1));
        if is_cut_off {
            // Count the lost request or reply as a hit of the fault.
            self.net.send(self.now, 0, host, HostId::R);
            self.net.send(self.now, 0, HostId::R, host);
        }
        let subjects = &mut self.machines[host.index()].os.subjects;
        if subjects.silent.contains(&name) {
            subjects.hits += 1;
            return Finding::Unable("the service manager does not answer".into());
        }
        let fails = is_cut_off || subjects.failing.contains(&name);
        subjects.hits += u64::from(fails);
        match probe {
            Probe::Processes { .. } => Finding::Count(u32::from(!fails)),
            Probe::Module { .. } => {
                let starts = starts + subjects.starts.get(&name).copied().unwrap_or(0);
                Finding::Module { ready: is_ready && !fails, starts }
            }
            _ if fails => Finding::Down("simulated".into()),
            _ => Finding::Up,
        }
    }

    /// Starts a probe for a checker. `limit_us` is the probe's timeout.
    pub(super) fn probe(&mut self, host: HostId, op: OpId, id: CheckerId, limit_us: Option<u64>) {
        // Other plans stand for systems without this probe, as the scenarios of release 0.3.0 do.
        if id == client_network::CHECKER
            && (self.plan.setup.unattended || self.plan.setup.site.is_some())
        {
            self.machines[host.index()].os.subjects.pending_probes.insert(op, id);
            return self.later(host, PROBE_US.1, MachineInput::Probed { op });
        }
        let Some(checker) = self.checker(id) else { return };
        let (name, silent) = (checker.resource.to_string(), is_remote(&checker.probe));
        let is_cut_off = self.is_cut_off(host, checker);
        let is_program = matches!(checker.probe, Probe::Program { .. });
        let machine = &mut self.machines[host.index()];
        machine.os.subjects.pending_probes.insert(op, id);
        let answer = machine.draw(PROBE_US.0, PROBE_US.1);
        // A dead host never replies, so the probe lasts until its timeout.
        let dead = is_cut_off || silent && machine.os.subjects.failing.contains(&name);
        let failing = &machine.os.subjects.failing;
        let waits = is_program && failing.contains(&name) && failing.contains(HUNG_APPLICATION);
        let micros = match &self.plan.setup.site {
            Some(site) if waits => site.answer_us.min(limit_us.unwrap_or(u64::MAX)),
            _ if dead => limit_us.unwrap_or(answer),
            _ => answer,
        };
        self.later(host, micros, MachineInput::Probed { op });
    }

    /// Completes a probe, unless its checker was removed meanwhile.
    pub(super) fn probed(&mut self, host: HostId, op: OpId) {
        let checker = self.machines[host.index()].os.subjects.pending_probes.remove(&op);
        if let Some(id) = checker {
            let finding = self.finding(host, id);
            self.completed(host, op, Outcome::Probed(finding));
        }
    }

    /// Starts watching a checker's subject, and reports the subject's current state.
    pub(super) fn watch(&mut self, host: HostId, id: CheckerId) {
        self.machines[host.index()].os.subjects.watched.insert(id);
        self.notify_watcher(host, id);
    }

    /// Cancels the watch and the pending probes of a checker.
    pub(super) fn unwatch(&mut self, host: HostId, id: CheckerId) {
        let subjects = &mut self.machines[host.index()].os.subjects;
        subjects.watched.remove(&id);
        subjects.pending_probes.retain(|_, asking| *asking != id);
    }

    fn notify_watcher(&mut self, host: HostId, id: CheckerId) {
        let micros = self.machines[host.index()].draw(NOTIFY_US.0, NOTIFY_US.1);
        self.later(host, micros, MachineInput::Watched { checker: id });
    }

    /// Reports the current state of a watched subject to the node.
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

    /// Makes a subject fail, work, stop responding or restart. Returns whether its state changed.
    pub(super) fn subject_changes(&mut self, host: HostId, what: &str, to: CheckStep) -> bool {
        let subjects = &mut self.machines[host.index()].os.subjects;
        let changed = match to {
            CheckStep::Fails => subjects.failing.insert(what.to_owned()),
            // Use `|` and not `||`, because every set must change.
            CheckStep::Breaks => {
                subjects.failing.insert(what.to_owned()) | subjects.broken.insert(what.to_owned())
            }
            CheckStep::Works => {
                subjects.broken.remove(what);
                subjects.failing.remove(what) | subjects.silent.remove(what)
            }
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
            self.notify_watchers(host, what);
        }
        changed
    }

    fn notify_watchers(&mut self, host: HostId, what: &str) {
        let watched = self.machines[host.index()].os.subjects.watched.clone();
        for id in watched {
            if self.checker(id).is_some_and(|c| c.resource.as_str() == what) {
                self.notify_watcher(host, id);
            }
        }
    }

    /// Repairs the subjects that belong to the application, if `script` is a start script.
    pub(super) fn application_started(&mut self, host: HostId, script: ScriptName) {
        if matches!(script, ScriptName::StartPrim | ScriptName::StartSecond | ScriptName::StartBoth)
        {
            let broken = self.machines[host.index()].os.subjects.broken.clone();
            let is_outside = |it: &CheckerSettings| it.class == CheckerClass::Pre;
            self.repair(host, |it| !is_outside(it) && !broken.contains(it.resource.as_str()));
        }
    }

    /// Returns the subjects through which the checkers see the application.
    pub(super) fn application_subjects(&self) -> Vec<String> {
        let watching = self.checkers.iter().filter(|it| it.watches_application());
        watching.map(|it| it.resource.to_string()).collect()
    }

    /// Returns whether a start could make the application work on this machine.
    pub(super) fn can_start(&self, host: HostId) -> bool {
        let os = &self.machines[host.index()].os;
        os.subjects.broken.is_empty() && !os.fails_every_start()
    }

    /// Returns whether no subject that belongs to the application has failed.
    pub(super) fn application_works(&self, host: HostId) -> bool {
        self.machines[host.index()].os.subjects.failing.iter().all(|name| {
            let checker = self.checkers.iter().find(|it| it.resource.as_str() == name);
            checker.is_some_and(|it| it.class == CheckerClass::Pre)
        })
    }

    /// Repairs the failed subjects whose checker the predicate `of` selects. A subject without a
    /// checker is always repaired.
    pub(super) fn repair(&mut self, host: HostId, of: impl Fn(&CheckerSettings) -> bool) {
        let own = |name: &&String| {
            let named = |c: &&CheckerSettings| c.resource.as_str() == *name;
            self.checkers.iter().find(named).is_none_or(&of)
        };
        let subjects = &self.machines[host.index()].os.subjects;
        let all = subjects.failing.iter().chain(&subjects.silent);
        let repaired: Vec<String> = all.filter(own).cloned().collect();
        for name in repaired {
            self.subject_changes(host, &name, CheckStep::Works);
        }
    }

    /// Sends a command on behalf of an external failure detector.
    pub(super) fn command_by(&mut self, host: HostId, module_command: ModuleCommand) {
        let detector = "detector".to_owned();
        let command = Command::ModuleBy { module: MODULE, command: module_command, detector };
        self.ask_node(host, command);
    }

    /// Sets a resource, or switches checks on or off, as an administrator would.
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

    /// Reboots a machine at its daemon's request, by cutting the power and restoring it later.
    pub(super) fn reboot(&mut self, host: HostId) {
        self.power_fails(host);
        self.at(self.now.plus_micros(REBOOT_US), SimulatedEvent::PowerReturns(host));
    }

    /// Sends a command to the daemon of a node. The command is lost if the daemon is not running.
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

/// Returns whether the probe's subject is remote. The failure of a remote subject shows only as a
/// timeout.
const fn is_remote(probe: &Probe) -> bool {
    matches!(probe, Probe::Ping { .. } | Probe::Module { .. })
}
