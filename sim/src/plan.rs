//! The plan of a run: the cluster setup, the network conditions, a timeline of steps, and the
//! expectations. A plan does not depend on the engine that runs it. Scenario files and fuzzing
//! seeds are both converted into a [`RunPlan`].

use std::{fmt, time::Duration};

use havre_core::{
    checks_record::MaintenanceSwitch,
    effect::ModuleCommand,
    resource::{ResourceName, ResourceState},
};

use crate::{
    disk::DiskFaults,
    expect::{Condition, Occurrence, Property},
    net::{HostId, LinkConditions},
    time::SimTime,
};

mod members;
mod setup;

pub use members::MembersStep;
pub use setup::{
    ClientLoad, ClusterSetup, FarmSetup, FurtherModule, Policy, PreferredHost, RestartLimitSetup,
    SiteSetup, Start,
};

/// Selects the hosts that a step applies to. Roles are resolved when the step fires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Selector {
    Host(HostId),
    /// Several hosts. Each host's number selects a bit.
    Group(u64),
    /// The data node that runs the application.
    Primary,
    /// The peer of the primary.
    Secondary,
    /// The data node that is being resynchronised.
    SyncTarget,
    /// The nodes on which the module is not placed.
    Spare,
    /// The machine that the data nodes use as their witness.
    CurrentWitness,
    /// All nodes, the witness and the router. In a cut such as `a | others`, this excludes the
    /// hosts named on the other side.
    Others,
    /// Both data nodes, or all nodes of a farm.
    Nodes,
    /// Every host, the client included.
    All,
}

impl Selector {
    /// Returns the hosts of a [`Self::Group`].
    pub fn members(bits: u64) -> impl Iterator<Item = HostId> {
        (0..64).filter(move |number| bits >> number & 1 == 1).map(HostId)
    }
}

/// A discontinuity of a host's monotonic clock. The time of day plays no part in any decision.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockChange {
    Jumps(Duration),
    StopsFor(Duration),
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
    /// A member makes a step of a membership change durable.
    Layout,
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
    /// The start script refuses the data as damaged.
    FindDamage,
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
    /// The subject fails, and no start script repairs it.
    Breaks,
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
    /// The clock of a host jumps forward, or stands still.
    Clock { who: Selector, change: ClockChange },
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
    /// An administrator sends a command to a further module.
    FurtherCommand { who: Selector, module: FurtherModule, command: ModuleCommand },
    /// An administrator changes the cluster's members. Only the direct engine performs this step.
    Members { who: Selector, step: MembersStep, also_removed: Option<Selector> },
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

impl PlanAction {
    /// Returns the conditions of an `expect` or `hold` step.
    pub fn conditions(&self) -> &[Condition] {
        match self {
            Self::Expect { conditions, .. } | Self::Hold { conditions, .. } => conditions,
            _ => &[],
        }
    }
}

/// One step of a plan's timeline.
#[derive(Debug, Clone, PartialEq)]
pub struct PlanStep {
    pub when: When,
    pub action: PlanAction,
    /// The step's line in the scenario file, for messages.
    pub line: Option<usize>,
}

impl PlanStep {
    /// Says that the run has ended too early for this step.
    pub fn unfinished(&self) -> String {
        format!("{self} had not finished when the run ended; end the timeline later")
    }
}

impl fmt::Display for PlanStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.line.iter().try_for_each(|line| write!(f, "line {line}: "))?;
        f.write_str(&crate::scenario::step_text(self))
    }
}

/// The expectations of a plan.
#[derive(Debug, Clone, PartialEq, Default)]
pub struct Expectations {
    /// The properties that must hold throughout every run.
    pub always: Vec<Property>,
    /// Those of `always` that a person has listed. A run that cannot check one is inconclusive.
    pub listed: Vec<Property>,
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
    /// Returns whether the first checks after a step test for a refusal. Otherwise a refused
    /// command has had no effect.
    pub fn expects_refusal_of(&self, step: usize) -> bool {
        let later = self.steps.iter().skip(step).map(|it| it.action.conditions());
        let checks = later.skip_while(|it| it.is_empty()).take_while(|it| !it.is_empty());
        checks.flatten().any(|it| matches!(it, Condition::Refused(_)))
    }

    /// Returns whether an `expect` step stands for this property. Each of them limits a wait.
    pub fn has_step_for(&self, wanted: Property) -> bool {
        self.steps.iter().any(|step| match step.action {
            PlanAction::Expect { property, .. } => {
                property == wanted || wanted == Property::WaitsEnd && step.line.is_some()
            }
            _ => false,
        })
    }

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
    /// Describes the first listed property that is not checked.
    pub fn unchecked(&self, is_checked: impl Fn(Property) -> bool) -> Option<String> {
        let property = self.listed.iter().find(|it| !is_checked(**it))?;
        Some(format!("`always` lists {property}, which this run cannot check"))
    }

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
