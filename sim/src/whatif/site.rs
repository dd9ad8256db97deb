//! Turns the module of a real site into a simulated cluster.

use std::time::Duration;

use havre_core::{
    checks::{checker::CheckerSettings, settings::ChecksSettings},
    config::{
        cluster::{ClusterConfig, LinkTiming},
        module::{BootPolicy, DefaultPrimary, ModuleConfig, QuorumPolicy, ServiceMode},
    },
    event::EventKind,
};
use havre_runtime::events::{log::LogEntry, time::ms_of_stamp};

use super::ForecastError;
use crate::{
    direct::rehearsal::RehearsalTimes,
    expect::Property,
    net::{HostId, NETS_MAX, NODES_MAX},
    plan::{
        ClientLoad, ClusterSetup, Expectations, FarmSetup, PlanAction, Policy, PreferredHost,
        RunPlan, SiteSetup, Start,
    },
    scenario::first_steps,
    time::{SimTime, micros},
};

/// Only this many of the latest runs of a script are used, because an application grows.
const MEASURED_MAX: usize = 10;
/// The longest wait for the service to return. A longer outage counts as one that needs a person.
const WAIT_MAX: Duration = Duration::from_mins(30);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeSource {
    Assumed,
    Given,
    /// The log has this many runs of the script.
    Measured(usize),
}

/// How long the application takes to start or to stop.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ScriptTime {
    pub shortest: Duration,
    pub longest: Duration,
    pub source: TimeSource,
}

impl ScriptTime {
    pub const ASSUMED: Self = Self::exactly(Duration::from_secs(1), TimeSource::Assumed);

    pub const fn exactly(span: Duration, source: TimeSource) -> Self {
        Self { shortest: span, longest: span, source }
    }

    /// Measures the successful runs of the script `name` in a module's log.
    pub fn in_log(log: &str, name: &str) -> Option<Self> {
        let (mut begun, mut spans) = (None, Vec::new());
        let is_named = |script: &str| script.split(' ').next() == Some(name);
        for line in log.lines().filter(|line| line.contains(name)) {
            let Ok(entry) = serde_json::from_str::<LogEntry>(line) else { continue };
            let at = ms_of_stamp(&entry.time);
            match entry.event.map(|event| event.kind) {
                Some(EventKind::ScriptStarted { script }) if is_named(&script) => begun = at,
                Some(EventKind::ScriptEnded { script, ok, .. }) if is_named(&script) => {
                    let span = at.zip(begun.take()).and_then(|(end, begun)| end.checked_sub(begun));
                    spans.extend(span.filter(|_| ok).map(Duration::from_millis));
                }
                _ => {}
            }
        }
        let last = &spans[spans.len().saturating_sub(MEASURED_MAX)..];
        let source = TimeSource::Measured(last.len());
        Some(Self { shortest: *last.iter().min()?, longest: *last.iter().max()?, source })
    }

    fn micros(self) -> (u64, u64) {
        (micros(self.shortest), micros(self.longest))
    }

    fn sentence(self, verb: &str) -> String {
        let span = super::output::range(self.shortest, self.longest);
        match self.source {
            TimeSource::Assumed => format!(
                "The application is assumed to {verb} in {span}. Use --{verb}-time to correct that."
            ),
            TimeSource::Given => format!("The application is said to {verb} in {span}."),
            TimeSource::Measured(count) => {
                format!("The application took {span} to {verb}, in its last {count} run(s).")
            }
        }
    }
}

/// A module with its cluster, as the site runs it.
#[derive(Debug, Clone)]
pub struct SiteModule {
    pub name: String,
    pub config: ModuleConfig,
    /// The names of the module's nodes. The first is the primary of a mirror.
    nodes: Vec<String>,
    pub start: ScriptTime,
    pub stop: ScriptTime,
}

impl SiteModule {
    pub fn new(name: &str, cluster: &ClusterConfig, mut config: ModuleConfig) -> Self {
        let mut members = config.members.clone();
        members.sort_by_key(|it| config.service.default_primary != DefaultPrimary::Node(*it));
        let nodes = members.iter().map(|node| cluster.name_of(*node).to_owned()).collect();
        // The simulated nodes replicate over their first network.
        config.heart.heartbeats.sort_by_key(|heartbeat| heartbeat.ident != "flow");
        let (start, stop) = (ScriptTime::ASSUMED, ScriptTime::ASSUMED);
        Self { name: name.to_owned(), config, nodes, start, stop }
    }

    pub(super) fn name_of(&self, host: HostId) -> String {
        let mut hosts = (0..NODES_MAX).map(HostId::node).zip(&self.nodes);
        hosts.find(|(it, _)| *it == host).map_or("the witness", |(_, name)| name).to_owned()
    }

    pub(super) fn checkers(&self) -> Vec<CheckerSettings> {
        ChecksSettings::new(&self.name, &self.config).checkers
    }

    /// Returns how long a custom checker is assumed to wait for the application. The variable and
    /// its default are those of the shipped modules (modules/common/common.sh).
    fn answer_limit(&self) -> Duration {
        let mut variables = self.config.user.iter().flat_map(|user| &user.variables);
        let given = variables.find(|(name, _)| name == "ANSWER_LIMIT_S");
        Duration::from_secs(given.and_then(|it| it.1.parse::<u16>().ok()).unwrap_or(10).into())
    }

    /// Returns the longest heartbeat timeout.
    pub(super) fn timeout(&self) -> Duration {
        let timeouts = self.config.networks().into_iter().map(|(_, timing)| timing.timeout);
        let leader = self.config.farm.as_ref().map(|farm| farm.leader_timeout());
        timeouts.chain(leader).max().unwrap_or_default()
    }

    pub(super) fn times(&self) -> RehearsalTimes {
        let checkers = self.checkers();
        let probes =
            checkers.iter().map(|it| it.delay + it.interval + it.limit.unwrap_or_default());
        let probe = probes.max().unwrap_or_default() + self.config.checks.failover.handle_time;
        let interval = checkers.iter().map(|it| it.interval).max().unwrap_or_default();
        let storage = self
            .config
            .rfs
            .as_ref()
            .map_or(Duration::ZERO, |rfs| self.config.disk_timeout + rfs.send_timeout);
        let scripts = self.start.longest + self.stop.longest + self.config.service.boot_delay;
        RehearsalTimes {
            lead: (interval + Duration::from_secs(3)).min(WAIT_MAX),
            quiet: (self.timeout() * 2 + probe + self.stop.longest).min(WAIT_MAX),
            limit: ((self.timeout() + scripts) * 4 + probe * 2 + storage).min(WAIT_MAX),
        }
    }

    fn setup(&self) -> Result<ClusterSetup, ForecastError> {
        let (mut config, networks) = (self.config.clone(), self.config.networks());
        let (_, LinkTiming { pulse, timeout }) = *networks.first().ok_or(ForecastError::Light)?;
        if config.service.boot == BootPolicy::Ignore {
            config.service.boot = BootPolicy::On;
        }
        let farm = config.farm.as_ref().map(|farm| FarmSetup {
            nodes: self.nodes.len().min(NODES_MAX.into()) as u8,
            leader_pulses: farm.mlost_count,
            clients_every: Duration::from_secs(1),
            powers: Vec::new(),
        });
        Ok(ClusterSetup {
            policy: match config.quorum {
                QuorumPolicy::None => Policy::None,
                QuorumPolicy::Ping(_) => Policy::Ping,
                QuorumPolicy::Lease => Policy::Lease,
            },
            timeout: config.farm.as_ref().map_or(timeout, |farm| farm.follower_timeout()),
            pulse,
            product_limits: true,
            preferred: match config.service.default_primary {
                DefaultPrimary::Alone => PreferredHost::Alone,
                DefaultPrimary::Node(_) => PreferredHost::Node(HostId::A),
                DefaultPrimary::Last => PreferredHost::Last,
            },
            nets: networks.len().min(NETS_MAX) as u8,
            start: if farm.is_some() { Start::Farm } else { Start::Pair },
            load: ClientLoad { reads_ppm: 0, writes_max: 1, blocks: 8, ..ClientLoad::default() },
            farm,
            site: Some(Box::new(SiteSetup {
                answer_us: crate::time::micros(self.answer_limit()),
                config,
                start_us: self.start.micros(),
                stop_us: self.stop.micros(),
            })),
            ..ClusterSetup::default()
        })
    }

    /// Returns a plan that only forms the cluster.
    pub(super) fn plan(&self) -> Result<RunPlan, ForecastError> {
        let setup = self.setup()?;
        let mut steps = first_steps(setup.start);
        for step in &mut steps {
            if let PlanAction::Expect { within, .. } = &mut step.action {
                *within = self.times().limit;
            }
        }
        let mut always = vec![Property::OnePrimary];
        always.extend(self.config.rfs.as_ref().map(|_| Property::AckedSurvive));
        Ok(RunPlan {
            name: self.name.clone(),
            setup,
            steps,
            expect: Expectations { always, ..Expectations::default() },
            ends: SimTime::ZERO + WAIT_MAX * 10,
            every_fault_must_hit: false,
        })
    }

    pub(super) fn assumptions(&self) -> Vec<String> {
        let (config, timeout) = (&self.config, super::output::span(self.timeout()));
        let arbiter = match config.quorum {
            QuorumPolicy::None => "no witness",
            QuorumPolicy::Ping(_) => "a pinged host instead of a witness",
            QuorumPolicy::Lease => "a witness",
        };
        let first = match (config.service.mode, &self.nodes[..]) {
            (ServiceMode::Mirror, [primary, secondary]) => {
                format!("{primary} is primary and {secondary} is in sync, with {arbiter}.")
            }
            (_, nodes) => format!("{} share the clients.", nodes.join(", ")),
        };
        let mut all = vec![format!("{first} The heartbeat timeout is {timeout}.")];
        all.extend([self.start.sentence("start"), self.stop.sentence("stop")]);
        if config.service.boot == BootPolicy::Ignore {
            all.push("The module is assumed to start at boot (`havre boot on`).".to_owned());
        }
        if config.networks().len() > NETS_MAX {
            all.push(format!("Only the first {NETS_MAX} networks are simulated."));
        }
        all
    }
}
