//! The plan of a run: the cluster setup, the network conditions, a timeline of steps, and the
//! expectations. A plan does not depend on the engine that runs it. Scenario files and fuzzing
//! seeds are both converted into a [`RunPlan`].

use std::time::Duration;

use havre_core::{
    checks_record::MaintenanceSwitch,
    config::module::{BarrierAcknowledgement, ChecksConfig, ModuleConfig, StartFailure},
    effect::ModuleCommand,
    resource::{ResourceName, ResourceState},
};

use crate::{
    disk::{DiskFaults, DiskTiming},
    expect::{Condition, Occurrence, Property},
    net::{HostId, LinkConditions},
    time::SimTime,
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
    /// Returns the nodes that run the module.
    pub fn nodes(&self) -> Vec<HostId> {
        self.farm.as_ref().map_or_else(
            || HostId::DATA.to_vec(),
            |farm| (0..farm.nodes).map(HostId::node).collect(),
        )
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
            failover: true,
            preferred: PreferredHost::Alone,
            nets: 1,
            start: Start::Pair,
            weather: LinkConditions::default(),
            disk: DiskTiming::default(),
            drift_ppm: [0; crate::net::HOSTS],
            script_us: (20_000, 120_000),
            load: ClientLoad::default(),
            checks: ChecksConfig::default(),
            restart_limit: RestartLimitSetup::default(),
            farm: None,
            site: None,
        }
    }
}

/// Selects the hosts that a step applies to. Roles are resolved when the step fires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    Host(HostId),
    /// The data node that runs the application.
    Primary,
    /// The peer of the primary.
    Secondary,
    /// The data node that is being resynchronised.
    SyncTarget,
    /// All nodes, the witness and the router. In a cut such as `a | others`, this excludes the
    /// hosts named on the other side.
    Others,
    /// Both data nodes, or all nodes of a farm.
    Nodes,
    /// Every host, the client included.
    All,
}

/// When a step fires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum When {
    /// At this absolute time.
    At(SimTime),
    /// This long after the previous step.
    After(Duration),
    /// The step waits until an event has occurred `nth` times since the previous step, and then
    /// waits for `delay`.
    Event {
        trigger: Trigger,
        /// The occurrence to wait for, where 1 is the first occurrence after the previous step.
        nth: u64,
        delay: Duration,
    },
}

/// An event that a step can wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Trigger {
    /// A node begins to start the application.
    Promotion,
    /// A resync begins.
    ResyncStarts,
    /// A resync finishes.
    ResyncEnds,
    /// The client's write is acknowledged.
    Ack,
    /// The application writes a block.
    Write,
    /// A virtual IP address is set.
    AddressSet,
    /// A virtual IP address is removed.
    AddressRemoved,
    /// A node loses its lease.
    LeaseLost,
    /// A stop script of the primary begins.
    StopScript,
    /// A node makes a record durable.
    Record,
    /// A replication source continues standalone, without its target.
    Standalone,
}

/// What a step does to a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskStep {
    /// The disk has these faults from now on.
    Faults(DiskFaults),
    /// Corrupts one block. The block is chosen so that the other node has a good copy of it.
    Rot,
    /// Replaces the disk with an empty disk. Works only while the host is off.
    Replace,
    /// Erases the data but keeps everything else. At the next boot, the data's file system then
    /// looks new or unmounted. Works only while the host is off.
    Empty,
    /// Makes a backup of the data.
    BackUp,
    /// Restores the data from the backup. Works only while the host is off.
    PutBack,
    /// Takes a snapshot of the whole disk, including the records.
    Snapshot,
    /// Restores the whole disk from the snapshot. Works only while the host is off.
    Revert,
}

/// A fault that a step injects into a script.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScriptFault {
    /// The script never exits.
    Hang,
    /// The script exits with an error.
    Fail,
}

/// A change to something that a checker monitors.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckStep {
    Fails,
    Works,
    /// The application of the monitored module is restarted.
    Again,
    /// The checker cannot determine the state.
    Silent,
}

/// An administrator's command that concerns checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckCommand {
    /// Sets the state of a resource (`set -r`).
    Set(ResourceName, ResourceState),
    /// Switches `errd`, `checker`, `failover` or `boot` on or off.
    Switch(MaintenanceSwitch, bool),
}

/// The scripts that a [`PlanAction::Script`] affects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScriptKind {
    /// The script `start_prim`, or `start_both` in a farm.
    Start,
    /// The script `stop_prim`, or `stop_both` in a farm.
    Stop,
    Prestart,
    StartSec,
}

/// The action of a step.
#[derive(Debug, Clone, PartialEq)]
pub enum PlanAction {
    /// Messages from one side to the other are dropped.
    Cut {
        from: Selector,
        to: Selector,
        /// Whether the opposite direction is cut too.
        both: bool,
        /// The network to cut, or `None` for all networks.
        net: Option<u8>,
    },
    /// Cut links carry messages again.
    Heal {
        from: Selector,
        to: Selector,
        /// Whether the opposite direction is healed too.
        both: bool,
    },
    /// Every link is healed.
    HealAll,
    /// A host is cut off from all others, its clients included.
    Isolate(Selector),
    /// The power fails.
    PowerCut {
        who: Selector,
        /// If set, the power fails during the next disk operation instead of immediately.
        in_write: bool,
        /// The time after which the power returns, or `None` if it stays off.
        back_after: Option<Duration>,
    },
    /// The power returns.
    PowerOn(Selector),
    /// The daemon is killed (SIGKILL).
    Crash {
        who: Selector,
        /// The time after which the service manager restarts the daemon. If `None`, a later
        /// `power_on` step restarts it.
        back_after: Option<Duration>,
    },
    /// Changes the module configuration that a machine uses from its next boot on.
    Configuration {
        who: Selector,
        /// If `true`, the configuration differs from that of the other nodes. If `false`, it
        /// matches again.
        other: bool,
    },
    /// The module is removed from a running node and installed again. This has no effect unless the
    /// module is stopped on that node.
    Reinstall(Selector),
    /// A clone of a node's machine boots with a different address. Only the turmoil engine runs
    /// clones.
    Clone {
        who: Selector,
        /// Whether the clone resolves the node's host name to its own address.
        has_taken_name: bool,
        /// The time after which the clone is switched off, or `None` if it keeps running.
        span: Option<Duration>,
    },
    /// The whole machine freezes, like a paused virtual machine.
    Pause {
        who: Selector,
        /// The duration of the pause. If `None`, the pause lasts until a `resume` step.
        span: Option<Duration>,
    },
    /// A paused machine resumes.
    Resume(Selector),
    /// The node takes `lag` longer to process each input.
    Slow {
        who: Selector,
        lag: Duration,
        /// The duration of the slowdown, or `None` if it does not end automatically.
        span: Option<Duration>,
    },
    /// The clock of a host runs fast or slow from now on.
    Drift {
        who: Selector,
        /// The drift in parts per million. A negative value makes the clock slow.
        ppm: i32,
    },
    /// The delay and error rates of links change.
    Weather {
        from: Selector,
        to: Selector,
        /// Whether the opposite direction changes too.
        both: bool,
        weather: LinkConditions,
        /// The network to change, or `None` for all networks.
        net: Option<u8>,
        /// The time after which the links return to the conditions of the cluster setup.
        span: Option<Duration>,
    },
    /// A disk gets a fault, or its content is saved or replaced.
    Disk {
        who: Selector,
        fault: DiskStep,
        /// The time after which the disk is healthy again.
        span: Option<Duration>,
    },
    /// Scripts hang or fail.
    Script {
        who: Selector,
        kind: ScriptKind,
        fault: ScriptFault,
        /// The number of script calls that the fault affects.
        times: u32,
    },
    /// Something that a checker monitors changes its state.
    Check {
        who: Selector,
        /// The name of the checker's resource.
        what: String,
        to: CheckStep,
    },
    /// An external failure detector sends a command (`-i`).
    CommandBy { who: Selector, command: ModuleCommand },
    /// An administrator sets a resource, or switches checks on or off.
    Ask { who: Selector, what: CheckCommand },
    /// An administrator sends a command.
    Command { who: Selector, command: ModuleCommand },
    /// A program on the host writes a block, even if the host does not hold the virtual IP.
    Write(Selector),
    /// The client starts (`true`) or stops (`false`) sending transactions.
    Load(bool),
    /// All conditions must become true together, within the time `within`.
    Expect {
        conditions: Vec<Condition>,
        within: Duration,
        /// The property that is reported as violated if the conditions are not met.
        property: Property,
    },
    /// All conditions must stay true for `span`.
    Hold {
        conditions: Vec<Condition>,
        /// The duration, counted from the time at which the step fires.
        span: Duration,
    },
    /// Ends every fault, powers on every machine, and starts every module.
    Calm,
    /// Declares that the cluster has had time to recover from the last fault. This enables the
    /// final checks, such as the comparison of the copies.
    Settled,
    /// The run ends.
    End,
}

/// One step of a plan's timeline.
#[derive(Debug, Clone, PartialEq)]
pub struct PlanStep {
    pub when: When,
    pub action: PlanAction,
    /// The step's line in the scenario file, for messages.
    pub line: Option<usize>,
}

/// The expectations of a plan.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Expectations {
    /// The properties that must hold throughout every run.
    pub always: Vec<Property>,
    /// The properties that some run must violate. They demonstrate the limits of weak quorum
    /// policies.
    pub violated: Vec<Property>,
    /// The conditions that must become true after the faults.
    pub healed: Vec<Condition>,
    /// The `healed` conditions must become true within this time after the last step.
    pub healed_within: Duration,
    /// The events that must occur in at least one run. Otherwise the result is inconclusive.
    pub sometimes: Vec<Occurrence>,
}

impl RunPlan {
    /// Returns whether the plan erases or restores a node's data. Only such runs give each copy a
    /// label (an identifier on its disk), because labels slow the simulation down.
    pub fn replaces_data(&self) -> bool {
        let replaces = |fault: &DiskStep| matches!(fault, DiskStep::Empty | DiskStep::PutBack);
        self.steps
            .iter()
            .any(|step| matches!(&step.action, PlanAction::Disk { fault, .. } if replaces(fault)))
    }
}

impl Expectations {
    /// Returns all properties that are checked, whether they must hold or must be violated.
    pub fn judged(&self) -> Vec<Property> {
        self.always.iter().chain(&self.violated).copied().collect()
    }
}

/// Everything that determines a run, except its seed.
#[derive(Debug, Clone, PartialEq)]
pub struct RunPlan {
    /// The name of the plan, for messages.
    pub name: String,
    pub setup: ClusterSetup,
    /// The steps, in order.
    pub steps: Vec<PlanStep>,
    pub expect: Expectations,
    /// The latest time at which the run ends.
    pub ends: SimTime,
    /// Whether a step that waits for an event may still fire after the cluster has been healed.
    /// Scenario files set this field, because each of their faults must fire. Random plans clear
    /// it, because a late fault would disturb the final recovery.
    pub every_fault_must_hit: bool,
}
