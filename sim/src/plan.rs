//! What happens in a run, independent of the engine that performs it: the cluster, its weather, a
//! timeline of steps, and what is expected. Scenario files and fuzz seeds both become a
//! [`RunPlan`].

use std::time::Duration;

use havre_core::{
    checks_record::MaintenanceSwitch,
    config::module::{BarrierAcknowledgement, ChecksConfig, StartFailure},
    effect::ModuleCommand,
    resource::{ResourceName, ResourceState},
};

use crate::{
    disk::{DiskFaults, DiskTiming},
    expect::{Condition, Occurrence, Property},
    net::{HostId, LinkConditions},
    time::SimTime,
};

/// Which node may run when all heartbeats are lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// Heartbeats only.
    None,
    /// A node that reaches host `r` may run.
    Ping,
    /// The node with the witness's lease may run.
    Lease,
}

/// `defaultprim` of the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PreferredHost {
    /// A node that runs stays primary.
    Alone,
    Node(HostId),
    /// The node that was primary last.
    Last,
}

/// How the cluster begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// Daemons run, modules never ran.
    Blank,
    /// `prim` on a, then `start` on b as soon as a serves.
    Pair,
    /// `start` on every node of a farm, until all are UP.
    Farm,
}

/// The module and the machines.
#[derive(Debug, Clone, PartialEq)]
pub struct ClusterSetup {
    pub policy: Policy,
    /// When a barrier of the application returns.
    pub contract: BarrierAcknowledgement,
    /// Silence after which the peer counts as lost.
    pub timeout: Duration,
    /// Period of heartbeats.
    pub pulse: Duration,
    /// Whether the time limits of `<rfs>` and `<user>` are the product's defaults, not short ones.
    pub product_limits: bool,
    /// Whether a secondary takes over by itself.
    pub failover: bool,
    /// `defaultprim`.
    pub preferred: PreferredHost,
    /// Networks between the nodes, 1 or 2.
    pub nets: u8,
    pub start: Start,
    /// Weather of every link unless a step changes it.
    pub weather: LinkConditions,
    /// Durations of disk operations.
    pub disk: DiskTiming,
    /// Clock rate of each host, in millionths fast or slow.
    pub drift_ppm: [i32; crate::net::HOSTS],
    /// Shortest and longest duration of a script, in microseconds.
    pub script_us: (u64, u64),
    pub load: ClientLoad,
    /// What checks the application.
    pub checks: ChecksConfig,
    pub watchdog: WatchdogSetup,
    /// Present if the module is a farm; settings that concern data have no effect then.
    pub farm: Option<FarmSetup>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WatchdogSetup {
    /// `maxloop`.
    pub maxloop: u32,
    /// `loop_interval`.
    pub interval: Duration,
    /// `maxloop_retry`.
    pub retry: Option<Duration>,
    /// `onstartfailure`.
    pub on_start_failure: StartFailure,
    /// `automatic_reboot`.
    pub reboot: bool,
}

impl Default for WatchdogSetup {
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

/// The module as a farm.
#[derive(Debug, Clone, PartialEq)]
pub struct FarmSetup {
    pub nodes: u8,
    /// Heartbeat periods of silence after which the leader counts as lost; for a follower it is
    /// `timeout`.
    pub leader_pulses: u32,
    /// Mean pause between new clients.
    pub clients_every: Duration,
    /// Powers of the first nodes; the others have 1.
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
    /// The nodes that run the module.
    pub fn nodes(&self) -> Vec<HostId> {
        self.farm.as_ref().map_or_else(
            || HostId::DATA.to_vec(),
            |farm| (0..farm.nodes).map(HostId::node).collect(),
        )
    }

    /// The hosts on which a daemon runs, in the order in which they start.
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

    /// Clock rate of a host, in millionths fast or slow.
    pub fn drift_of(&self, host: HostId) -> i32 {
        self.drift_ppm.get(host.index()).copied().unwrap_or(0)
    }

    /// Silence after which the leader of a farm counts as lost.
    pub fn leader_timeout(&self) -> Duration {
        self.farm.as_ref().map_or(self.timeout, |farm| self.pulse * farm.leader_pulses)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClientLoad {
    /// Mean pause between transactions; zero: no load.
    pub every: Duration,
    /// Size of the replicated data in blocks of 4 KiB.
    pub blocks: u64,
    /// Blocks that are marked, compared and copied together.
    pub region_blocks: u64,
    /// Writes in one transaction at most; a barrier ends it.
    pub writes_max: u64,
    /// Transactions that only read, per million.
    pub reads_ppm: u32,
    /// Writes go to a window of this many blocks, which moves on; 0: to any block.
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
            watchdog: WatchdogSetup::default(),
            farm: None,
        }
    }
}

/// Hosts that a step concerns; roles are looked up when it fires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    Host(HostId),
    /// The data node whose application runs.
    Primary,
    /// The other data node.
    Secondary,
    /// The data node that is being resynchronised.
    SyncTarget,
    /// All members and the router, without those on the other side of a cut.
    Others,
    /// Both data nodes, or all nodes of a farm.
    Nodes,
    /// Every host, the client included.
    All,
}

/// When a step fires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum When {
    /// At this moment.
    At(SimTime),
    /// This long after the step before it.
    After(Duration),
    /// Some time after the n-th event of a kind, counted from the step before it.
    Event {
        trigger: Trigger,
        /// 1: the first one after the step before it.
        nth: u64,
        delay: Duration,
    },
}

/// What a step may wait for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Trigger {
    /// A node begins to start the application.
    Promotion,
    /// A copy begins to be resynchronised.
    ResyncStarts,
    /// A copy is caught up.
    ResyncEnds,
    /// The client's write is acknowledged.
    Ack,
    /// The application writes a block.
    Write,
    /// A virtual address is set.
    AddressSet,
    /// A virtual address is removed.
    AddressRemoved,
    /// A node loses the right to run.
    LeaseLost,
    /// A stop script of the primary begins.
    StopScript,
    /// A node makes a record durable.
    Record,
    /// A source goes on without its target.
    Standalone,
}

/// What a step does to a disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskStep {
    /// From now on the disk behaves like this.
    Faults(DiskFaults),
    /// A block is spoiled whose other copy is good.
    Rot,
    /// The disk is replaced by an empty one (only while the host is off).
    Replace,
    /// The data are not there when the host boots, and everything else is: their file system is not
    /// mounted, or new (only while the host is off).
    Empty,
    /// An image of the data is made.
    BackUp,
    /// The data are put back from that image (only while the host is off).
    PutBack,
    /// An image of the whole disk is made, records included.
    Snapshot,
    /// The whole disk is put back from that image (only while the host is off).
    Revert,
}

/// What a script does on demand.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScriptFault {
    /// It does not end.
    Hang,
    /// It ends with an error.
    Fail,
}

/// What happens to a subject of checkers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CheckStep {
    Fails,
    Works,
    /// Another module's application is started again.
    Again,
    /// Its state cannot be found out.
    Silent,
}

/// A command of an administrator about checks.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CheckCommand {
    /// `set -r`.
    Set(ResourceName, ResourceState),
    /// `errd`, `checker`, `failover`, `boot`: on or off.
    Switch(MaintenanceSwitch, bool),
}

/// Which scripts a [`PlanAction::Script`] concerns.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ScriptKind {
    /// `start_prim`.
    Start,
    /// `stop_prim`.
    Stop,
    Prestart,
    StartSec,
}

/// What happens in a step.
#[derive(Debug, Clone, PartialEq)]
pub enum PlanAction {
    /// Messages from one side to the other are dropped.
    Cut {
        from: Selector,
        to: Selector,
        /// Cuts the other direction too.
        both: bool,
        /// On this network only; `None`: on all.
        net: Option<u8>,
    },
    /// Messages pass again.
    Heal {
        from: Selector,
        /// Both directions between `from` and `to` are healed.
        to: Selector,
    },
    /// Every link is healed.
    HealAll,
    /// A host is cut off from all others, its clients included.
    Isolate(Selector),
    /// The power fails.
    PowerCut {
        who: Selector,
        /// Not now but inside the next disk write.
        in_write: bool,
        /// Power returns after this long.
        back_after: Option<Duration>,
    },
    /// Power returns.
    PowerOn(Selector),
    /// The daemon dies (SIGKILL); its service manager restarts it.
    Crash {
        who: Selector,
        /// Restarted after this long; `None`: by a later `power_on`.
        back_after: Option<Duration>,
    },
    /// From its next boot on a machine has another configuration of the module than the others, or
    /// again the same one.
    Configuration {
        who: Selector,
        /// Whether it is another one.
        other: bool,
    },
    /// The module is removed from a running node, if it is stopped there, and installed again.
    Reinstall(Selector),
    /// A copy of a node's machine boots at another address. Only the turmoil engine runs it.
    Clone {
        who: Selector,
        /// On the copy, the node's host name resolves to the copy itself.
        has_taken_name: bool,
        /// Switched off after this long; `None`: never.
        span: Option<Duration>,
    },
    /// The machine stands still (a paused virtual machine, SIGSTOP of everything).
    Pause {
        who: Selector,
        /// For this long; `None`: until `resume`.
        span: Option<Duration>,
    },
    /// A paused machine goes on.
    Resume(Selector),
    /// The node takes this much longer for every input.
    Slow {
        who: Selector,
        lag: Duration,
        /// For this long.
        span: Option<Duration>,
    },
    /// The clock of a host runs fast or slow from now on.
    Drift {
        who: Selector,
        /// Millionths by which it is fast, or slow if negative.
        ppm: i32,
    },
    /// The weather of links changes.
    Weather {
        from: Selector,
        /// Both directions between `from` and `to` change.
        to: Selector,
        weather: LinkConditions,
        /// On this network only; `None`: on all.
        net: Option<u8>,
        /// For this long, then back to the setup's.
        span: Option<Duration>,
    },
    /// A disk misbehaves.
    Disk {
        who: Selector,
        fault: DiskStep,
        /// For this long, then healthy.
        span: Option<Duration>,
    },
    /// Scripts hang or fail.
    Script {
        who: Selector,
        kind: ScriptKind,
        fault: ScriptFault,
        /// How many scripts it concerns.
        times: u32,
    },
    /// A subject of checkers changes.
    Check {
        who: Selector,
        /// Name of the resource.
        what: String,
        to: CheckStep,
    },
    /// A failure detector outside Havre gives an order (`-i`).
    CommandBy { who: Selector, command: ModuleCommand },
    /// An administrator sets a resource or switches checks.
    Ask { who: Selector, what: CheckCommand },
    /// An administrator gives an order.
    Command { who: Selector, command: ModuleCommand },
    /// A program on the host writes a block, whether the host holds the address or not.
    Write(Selector),
    /// The client begins or stops to work.
    Load(bool),
    /// All of this must become true in time.
    Expect {
        conditions: Vec<Condition>,
        within: Duration,
        /// The property that is violated otherwise.
        property: Property,
    },
    /// All of this must hold for that long.
    Hold {
        conditions: Vec<Condition>,
        /// Counted from the moment at which the step fires.
        span: Duration,
    },
    /// Every fault is over, every machine runs, every module is started.
    Calm,
    /// The plan left the cluster time to recover from the last fault: copies are compared at the
    /// end.
    Settled,
    /// The run ends.
    End,
}

/// One line of the timeline.
#[derive(Debug, Clone, PartialEq)]
pub struct PlanStep {
    pub when: When,
    pub action: PlanAction,
    /// Line of the scenario file, for messages.
    pub line: Option<usize>,
}

/// What must be true.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Expectations {
    /// Properties checked all the time.
    pub always: Vec<Property>,
    /// Properties that this run must violate (counter-examples of weak policies).
    pub violated: Vec<Property>,
    /// What must become true after the faults.
    pub healed: Vec<Condition>,
    /// Time after the last step in which that must happen.
    pub healed_within: Duration,
    /// What must have happened at least once over all runs, or the verdict is inconclusive.
    pub sometimes: Vec<Occurrence>,
}

impl RunPlan {
    /// Whether data are replaced in this run: only then do copies have labels, which cost time.
    pub fn replaces_data(&self) -> bool {
        let replaces = |fault: &DiskStep| matches!(fault, DiskStep::Empty | DiskStep::PutBack);
        self.steps
            .iter()
            .any(|step| matches!(&step.action, PlanAction::Disk { fault, .. } if replaces(fault)))
    }
}

impl Expectations {
    /// Every property that is judged: those that must hold and those that must not.
    pub fn judged(&self) -> Vec<Property> {
        self.always.iter().chain(&self.violated).copied().collect()
    }
}

/// Everything that determines a run, except its seed.
#[derive(Debug, Clone, PartialEq)]
pub struct RunPlan {
    /// Name for messages.
    pub name: String,
    pub setup: ClusterSetup,
    /// What happens, in order.
    pub steps: Vec<PlanStep>,
    pub expect: Expectations,
    /// The run ends at this moment at the latest.
    pub ends: SimTime,
    /// Whether a step that still waits for its event may fire after the healing. Scenarios need
    /// that, because a fault that hit nothing proves nothing; in fuzzed plans it would break what
    /// has just been healed.
    pub every_fault_must_hit: bool,
}
