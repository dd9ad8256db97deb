//! Simulates the further modules of a cluster, `m2` to `m32`.
//!
//! A further module is a mirror without replicated data and without a virtual IP. The nodes and the
//! witness run their real state machines for it. Its application is only a flag, which the scripts
//! set and clear, and which the watchdog overrides.

use std::time::Duration;

use havre_core::{
    config::module::{BootPolicy, ChecksConfig, ModuleConfig},
    effect::{Command, Effect, ModuleCommand, Outcome, ScriptEnd, ScriptName},
    ids::ModuleId,
    module::ModuleSetup,
    status::{Phase, State},
    time::Instant,
};

use crate::{
    direct::{DirectEngine, boot::module_config, event::MachineInput},
    expect::Property,
    fact::Fact,
    net::{HostId, LinkProtocol},
    plan::{ClusterSetup, FurtherModule},
    time::micros,
};

/// How long an operation of a further module takes, unless it is a start or stop script.
const OPERATION: Duration = Duration::from_millis(1);

/// The application of a further module on one node. It outlives the daemon.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct FurtherApplication {
    is_started: bool,
    watchdog: Option<Instant>,
}

impl FurtherApplication {
    fn runs(self, now: Instant) -> bool {
        self.is_started && self.watchdog.is_none_or(|until| now < until)
    }

    /// Returns the watchdog's deadline, if a starting daemon must take care of the application.
    pub(super) fn deadline(self) -> Option<Instant> {
        self.watchdog.filter(|_| self.is_started)
    }
}

/// Returns the further modules. They have the timeouts and the quorum policy of the first module.
pub(super) fn setups(setup: &ClusterSetup) -> impl Iterator<Item = (ModuleId, ModuleSetup)> {
    setup.further_modules().map(|module| {
        let first = module_config(setup);
        let mut config = ModuleConfig { rfs: None, checks: ChecksConfig::default(), ..first };
        config.interfaces.clear();
        config.service.boot = BootPolicy::On;
        (module.id(), ModuleSetup { name: module.to_string(), signature: 0x1ed6e7, config })
    })
}

impl DirectEngine<'_> {
    /// Carries out an effect of any module other than the first.
    pub(super) fn carry_out_further(&mut self, host: HostId, module: ModuleId, effect: &Effect) {
        let machine = &mut self.machines[host.index()];
        let now = machine.clock.local(self.now);
        let before = *machine.os.further.entry(module).or_default();
        let mut application = FurtherApplication { is_started: before.runs(now), ..before };
        let mut lasts = micros(OPERATION);
        let completion = match effect {
            Effect::RunScript { op, call, .. } => {
                let is_start = call.name == ScriptName::StartPrim;
                if is_start || matches!(call.name, ScriptName::StopPrim | ScriptName::Prestart) {
                    application.is_started = is_start;
                }
                if is_start || before.is_started != application.is_started {
                    let (low, high) = self.plan.setup.script_us;
                    lasts = machine.draw(low, high);
                }
                Some((*op, Outcome::Script(ScriptEnd::Absent)))
            }
            Effect::KillScripts { op, .. } => {
                application.is_started = false;
                Some((*op, Outcome::Done))
            }
            Effect::Volume { op, .. } | Effect::Address { op, .. } => Some((*op, Outcome::Done)),
            Effect::Watchdog { until, .. } => {
                application.watchdog = *until;
                None
            }
            _ => None,
        };
        machine.os.further.insert(module, application);
        if let Some((op, outcome)) = completion {
            self.later(host, lasts, MachineInput::VolumeCompleted { op, outcome });
        }
        let named = self.plan.setup.further_modules().find(|it| it.id() == module);
        if let Some(module) = named.filter(|_| before.is_started != application.is_started) {
            *self.control.further_starts.entry(module.id()).or_default() +=
                u64::from(application.is_started);
            self.fact(Fact::FurtherApplication(host, module, application.is_started));
            self.check_one_primary(module);
        }
    }

    fn runs_further(&self, host: HostId, module: FurtherModule) -> bool {
        let machine = &self.machines[host.index()];
        let application = machine.os.further.get(&module.id());
        machine.is_live() && application.is_some_and(|it| it.runs(machine.clock.local(self.now)))
    }

    /// Returns what a checker on `host` sees of a further module: whether it serves on a reachable
    /// node, and how often it was started. Returns `None` if no further module has this name.
    pub(super) fn observe_further(&self, host: HostId, name: &str) -> Option<(bool, u64)> {
        let module = self.plan.setup.further_modules().find(|it| it.to_string() == name)?;
        let is_ready = self.plan.setup.mirror_nodes().any(|node| {
            let serves = |state| self.further_shows((node, module), state, Some(Phase::Ready));
            self.runs_further(node, module)
                && (serves(State::Prim) || serves(State::Alone))
                && (node == host || self.net.connects(LinkProtocol::Tcp, host, node))
        });
        Some((is_ready, self.control.further_starts.get(&module.id()).copied().unwrap_or(0)))
    }

    fn check_one_primary(&mut self, module: FurtherModule) {
        if self.plan.setup.mirror_nodes().filter(|host| self.runs_further(*host, module)).count()
            > 1
            && self.plan.expect.judged().contains(&Property::OnePrimary)
        {
            self.violated(Property::OnePrimary, format!("both nodes run the module {module}"));
        }
    }

    pub(super) fn further_shows(
        &self,
        (host, module): (HostId, FurtherModule),
        state: State,
        phase: Option<Phase>,
    ) -> bool {
        let daemon = self.machines[host.index()].node();
        let shown = daemon.and_then(|daemon| daemon.node.shown(module.id()));
        shown.is_some_and(|shown| shown.0 == state && phase.is_none_or(|phase| phase == shown.1))
    }

    pub(super) fn command_further(&mut self, host: HostId, of: FurtherModule, it: ModuleCommand) {
        self.control.refused[host.index()] = false;
        self.ask_node(host, Command::Module { module: of.id(), command: it });
    }

    /// Starts the further modules that are stopped on a node.
    pub(super) fn start_stopped_further(&mut self, host: HostId) {
        for module in self.plan.setup.further_modules() {
            if self.further_shows((host, module), State::Stop, None) {
                self.works(host, MachineInput::FurtherCommand(module, ModuleCommand::Start));
            }
        }
    }
}
