//! The configuration of the simulated modules, machines and client.

use std::{fmt, str::FromStr, time::Duration};

use havre_core::{
    config::module::{
        BarrierAcknowledgement, ChecksConfig, ModuleConfig, ServiceConfig, StartFailure,
    },
    ids::ModuleId,
};

use crate::{
    disk::DiskTiming,
    files::workload::FileWorkload,
    net::{HostId, LinkConditions},
    syntax::SyntaxError,
};

/// The quorum policy, which decides which node may run the application when all heartbeats are
/// lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// There is no arbiter, so a node may run whenever its peer sends no heartbeats.
    None,
    /// A node may run if it can ping the router (host `r`).
    Ping,
    /// The node that holds the witness's lease may run.
    Lease,
}

/// The module's preferred primary (`defaultprim`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreferredHost {
    /// The node that is running the application stays primary.
    Alone,
    Node(HostId),
    /// The node that was primary last.
    Last,
}

/// The initial state of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// The daemons are running, but the module has never been started.
    Blank,
    /// The plan runs `prim` on node `a`. As soon as that node serves, the plan runs `start` on node
    /// `b`.
    Pair,
    /// The plan runs `start` on every node of a farm, and waits until all nodes are UP.
    Farm,
}

/// The configuration of the simulated module and machines.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterSetup {
    pub policy: Policy,
    /// The condition under which an application's barrier (such as `fsync`) returns.
    pub contract: BarrierAcknowledgement,
    /// If no heartbeat arrives for this long, the peer counts as lost.
    pub timeout: Duration,
    /// The interval between heartbeats.
    pub pulse: Duration,
    /// Whether `<rfs>` and `<user>` use Havre's default timeouts instead of shortened timeouts.
    pub product_limits: bool,
    /// Whether no administrator starts stopped modules or chooses a copy after the faults.
    pub unattended: bool,
    /// Whether the secondary takes over automatically.
    pub failover: bool,
    /// The preferred primary (`defaultprim`).
    pub preferred: PreferredHost,
    /// The number of networks between the nodes, 1 or 2.
    pub nets: u8,
    pub start: Start,
    /// The delay and error rates of every link, unless a step changes them.
    pub weather: LinkConditions,
    /// The durations of disk operations.
    pub disk: DiskTiming,
    /// The clock drift of each host, in parts per million. A negative value means a slow clock.
    pub drift_ppm: [i32; crate::net::HOSTS],
    /// The minimum and maximum duration of a script, in microseconds.
    pub script_us: (u64, u64),
    pub load: ClientLoad,
    /// File operations that accompany the client's transactions.
    pub files: Option<FileWorkload>,
    /// The number of modules. All but the first are [further modules](FurtherModule).
    pub modules: u8,
    /// Whether the first module has replicated data.
    pub replicated: bool,
    /// The number of machines that can join, or `None` if the members never change.
    pub new_machines: Option<u8>,
    /// The checkers and failover rules that monitor the application.
    pub checks: ChecksConfig,
    pub restart_limit: RestartLimitSetup,
    /// Present if the module is a farm. The settings for replicated data then have no effect.
    pub farm: Option<FarmSetup>,
    /// Present if the module is that of a real site. Its settings override the other fields.
    pub site: Option<Box<SiteSetup>>,
}

/// The module of a real site.
#[derive(Debug, Clone, PartialEq)]
pub struct SiteSetup {
    pub config: ModuleConfig,
    /// The minimum and maximum duration of the application's start, in microseconds.
    pub start_us: (u64, u64),
    /// The same for the application's stop.
    pub stop_us: (u64, u64),
    /// How long a custom checker waits for an application that hangs.
    pub answer_us: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RestartLimitSetup {
    /// The attribute `maxloop`.
    pub maxloop: u32,
    /// The attribute `loop_interval`.
    pub interval: Duration,
    /// The attribute `maxloop_retry`.
    pub retry: Option<Duration>,
    /// The attribute `onstartfailure`.
    pub on_start_failure: StartFailure,
    /// The attribute `automatic_reboot`.
    pub reboot: bool,
}

impl RestartLimitSetup {
    pub(crate) const fn apply_to(self, service: &mut ServiceConfig) {
        service.maxloop = self.maxloop;
        service.loop_interval = self.interval;
        service.maxloop_retry = self.retry;
        service.on_start_failure = self.on_start_failure;
        service.automatic_reboot = self.reboot;
    }
}

impl Default for RestartLimitSetup {
    fn default() -> Self {
        Self {
            maxloop: 3,
            interval: Duration::from_hours(24),
            retry: None,
            on_start_failure: StartFailure::Ignore,
            reboot: false,
        }
    }
}

/// The additional settings of a farm.
#[derive(Debug, Clone, PartialEq)]
pub struct FarmSetup {
    pub nodes: u8,
    /// The leader counts as lost after it has missed this many heartbeat periods. A follower counts
    /// as lost after [`ClusterSetup::timeout`] instead.
    pub leader_pulses: u32,
    /// The mean interval between new clients.
    pub clients_every: Duration,
    /// The powers (load weights) of the first nodes. The remaining nodes have the power 1.
    pub powers: Vec<u32>,
}

impl Default for FarmSetup {
    fn default() -> Self {
        Self {
            nodes: 3,
            leader_pulses: 20,
            clients_every: Duration::from_millis(20),
            powers: Vec::new(),
        }
    }
}

impl ClusterSetup {
    /// Returns the hosts that may run the module.
    pub fn nodes(&self) -> Vec<HostId> {
        self.farm.as_ref().map_or_else(
            || self.mirror_nodes().collect(),
            |farm| (0..farm.nodes).map(HostId::node).collect(),
        )
    }

    /// Returns the two first nodes of a mirror, and the machines that can join them.
    pub fn mirror_nodes(&self) -> impl Iterator<Item = HostId> + use<> {
        (0..2 + self.new_machines.unwrap_or(0)).map(HostId::node)
    }

    /// Returns whether the module replicates data.
    pub fn has_data(&self) -> bool {
        self.farm.is_none()
            && self.site.as_ref().map_or(self.replicated, |site| site.config.rfs.is_some())
    }

    /// Returns whether the setup has a feature that the laboratory lacks.
    pub const fn needs_simulator(&self) -> bool {
        self.modules > 1 || self.files.is_some() || !self.replicated || self.new_machines.is_some()
    }

    pub fn further_modules(&self) -> impl Iterator<Item = FurtherModule> + use<> {
        (2..=self.modules).map(FurtherModule)
    }

    /// Returns the hosts that run a daemon, in the order in which the daemons start.
    pub fn daemons(&self) -> Vec<HostId> {
        let witness = self.farm.is_none().then_some(HostId::W);
        witness.into_iter().chain(self.nodes()).collect()
    }

    pub fn everybody(&self) -> Vec<HostId> {
        let others = [HostId::W, HostId::R, HostId::C];
        let mut all: Vec<_> = self.nodes().into_iter().chain(others).collect();
        all.sort_unstable();
        all
    }

    /// Returns the clock drift of a host, in parts per million.
    pub fn drift_of(&self, host: HostId) -> i32 {
        self.drift_ppm.get(host.index()).copied().unwrap_or(0)
    }

    /// Returns the heartbeat timeout for the leader of a farm. If no heartbeat arrives for this
    /// long, the leader counts as lost.
    pub fn leader_timeout(&self) -> Duration {
        self.farm.as_ref().map_or(self.timeout, |farm| self.pulse * farm.leader_pulses)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientLoad {
    /// The mean interval between transactions. Zero disables the load.
    pub every: Duration,
    /// The size of the replicated data, in blocks of 4 KiB.
    pub blocks: u64,
    /// The number of blocks in a region. Data are marked as dirty and resynchronised one region at
    /// a time.
    pub region_blocks: u64,
    /// The maximum number of writes in one transaction. Each transaction ends with a barrier.
    pub writes_max: u64,
    /// Transactions that only read, per million.
    pub reads_ppm: u32,
    /// If not 0, all writes go to a moving window of this many blocks. If 0, writes go to any
    /// block.
    pub hot_blocks: u64,
}

impl Default for ClientLoad {
    fn default() -> Self {
        Self {
            every: Duration::from_millis(100),
            blocks: 64,
            region_blocks: 4,
            writes_max: 3,
            reads_ppm: 200_000,
            hot_blocks: 0,
        }
    }
}

impl Default for ClusterSetup {
    fn default() -> Self {
        Self {
            policy: Policy::Lease,
            contract: BarrierAcknowledgement::Durable,
            timeout: Duration::from_secs(1),
            pulse: Duration::from_millis(250),
            product_limits: false,
            unattended: false,
            failover: true,
            preferred: PreferredHost::Alone,
            nets: 1,
            start: Start::Pair,
            weather: LinkConditions::default(),
            disk: DiskTiming::default(),
            drift_ppm: [0; crate::net::HOSTS],
            script_us: (20_000, 120_000),
            load: ClientLoad::default(),
            files: None,
            modules: 1,
            replicated: true,
            new_machines: None,
            checks: ChecksConfig::default(),
            restart_limit: RestartLimitSetup::default(),
            farm: None,
            site: None,
        }
    }
}

/// A module other than the first. It is a mirror without data, and is named `m2` to `m32`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FurtherModule(u8);

impl FurtherModule {
    pub const NUMBER_MAX: u8 = 32;

    pub fn id(self) -> ModuleId {
        ModuleId(self.0.into())
    }
}

impl fmt::Display for FurtherModule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "m{}", self.0)
    }
}

impl FromStr for FurtherModule {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, SyntaxError> {
        let number = text.strip_prefix('m').and_then(|number| number.parse().ok());
        number.filter(|it| (2..=Self::NUMBER_MAX).contains(it)).map(Self).ok_or_else(|| {
            SyntaxError::Invalid(format!("`{text}` is not a further module; write m2 to m32"))
        })
    }
}
