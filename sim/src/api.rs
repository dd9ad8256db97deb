//! The interface for other programs' tests. The crate's root exports all its names.

mod observing;

use std::{path::Path, time::Duration};

use havre_core::effect::ModuleCommand;

pub use self::observing::{ClusterView, Request, SimEvent, SimInvariant, SimWorkload, WriteId};
use crate::{
    direct,
    disk::{DiskArea, DiskFaults},
    expect::{Condition, Property},
    net::{HostId, NODES_MAX},
    plan::{
        ClusterSetup, DiskStep, Expectations, FarmSetup, PlanAction, PlanStep, Policy, RunPlan,
        Selector, Start, When,
    },
    scenario,
    time::{SimTime, micros},
};

/// The servers and the settings of a simulated cluster.
///
/// ```
/// use std::time::Duration;
///
/// let cluster = havre_sim::SimCluster::mirror().timeout(Duration::from_secs(5));
/// assert!(havre_sim::SimScenario::new(cluster).run(1).passed());
/// ```
#[derive(Debug, Clone)]
#[must_use]
pub struct SimCluster(ClusterSetup);

impl SimCluster {
    /// Two nodes and a witness, with a heartbeat timeout of 1 s. Node 0 starts as primary.
    pub fn mirror() -> Self {
        Self(ClusterSetup::default())
    }

    /// A farm.
    ///
    /// # Panics
    /// `nodes` is not between 2 and 32.
    pub fn farm(nodes: u8) -> Self {
        assert!((2..=NODES_MAX).contains(&nodes), "a farm has 2 to {NODES_MAX} nodes");
        let farm = Some(FarmSetup { nodes, ..FarmSetup::default() });
        Self(ClusterSetup { farm, start: Start::Farm, ..ClusterSetup::default() })
    }

    /// Removes the witness, so that a partition causes a split brain.
    pub fn without_witness(self) -> Self {
        Self(ClusterSetup { policy: Policy::None, ..self.0 })
    }

    /// Sets the heartbeat timeout.
    ///
    /// # Panics
    /// `timeout` is shorter than 10 ms.
    pub fn timeout(self, timeout: Duration) -> Self {
        assert!(timeout >= scenario::TIMEOUT_MIN, "the timeout must be at least 10 ms");
        Self(ClusterSetup { timeout, pulse: timeout / 4, ..self.0 })
    }

    /// Sets how long the application takes to start, and to stop.
    pub fn script_time(self, span: Duration) -> Self {
        Self(ClusterSetup { script_us: (micros(span), micros(span)), ..self.0 })
    }
}

/// A machine of the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Server {
    /// The node with this number, counted from 0.
    Node(u8),
    /// The node of a mirror that runs the application when the fault strikes.
    Primary,
    /// The other node of a mirror.
    Secondary,
    /// The witness of a mirror.
    Witness,
}

/// Something that happens to the cluster. [Scenario files](SimScenario::from_file) have more kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Fault {
    /// The server loses power. Each write that it has not flushed is lost, kept or torn.
    PowerCut(Server),
    /// Havre's daemon is killed.
    Crash(Server),
    /// The whole server stands still.
    Freeze(Server),
    /// The server loses all its networks.
    Isolate(Server),
    /// Two servers cannot reach each other.
    Partition(Server, Server),
    /// The server's data disk stops responding.
    HangingDisk(Server),
    /// An administrator switches the application over to the secondary.
    Switchover,
    /// All earlier faults end, and every server is switched on.
    Repair,
}

/// A cluster, its faults, and what must be true in spite of them.
///
/// ```
/// use std::time::Duration;
/// use havre_sim::{SimCluster, Fault, SimScenario, Server};
///
/// let report = SimScenario::new(SimCluster::mirror())
///     .after(Duration::from_secs(5), Fault::PowerCut(Server::Primary))
///     .after(Duration::from_secs(10), Fault::Repair)
///     .run(7);
/// assert!(report.passed(), "{:?}", report.violations);
/// assert!(report.outage < Duration::from_secs(3));
/// ```
#[must_use]
pub struct SimScenario {
    /// The plan, without the steps that end it.
    plan: RunPlan,
    additions: observing::Additions,
}

impl SimScenario {
    /// Creates a scenario without faults. Each run checks all of Havre's own guarantees. It ends by
    /// repairing every fault, and by checking that the cluster is protected again.
    pub fn new(cluster: SimCluster) -> Self {
        let setup = cluster.0;
        let healed = match setup.farm {
            Some(_) => vec![Condition::SharesWhole],
            None => vec![Condition::PrimaryServes, Condition::InSync, Condition::CopiesIdentical],
        };
        let slowest = setup.leader_timeout() + Duration::from_micros(setup.script_us.1);
        let healed_within = Duration::from_secs(60) + slowest * 10;
        let always = Property::ALL.into();
        let plan = RunPlan {
            name: String::new(),
            steps: scenario::first_steps_for(&setup),
            setup,
            expect: Expectations { always, healed, healed_within, ..Expectations::default() },
            ends: SimTime::ZERO,
            every_fault_must_hit: true,
        };
        Self { plan, additions: observing::Additions::default() }
    }

    /// Reads a scenario file, in the format of `scenarios/README.md`.
    ///
    /// # Errors
    /// The file cannot be read or is invalid. The error names the line.
    pub fn from_file(path: impl AsRef<Path>) -> anyhow::Result<Self> {
        let plan = scenario::load(path.as_ref())?.plan;
        Ok(Self { plan, additions: observing::Additions::default() })
    }

    /// Adds a fault, which strikes `delay` after the previous one. The first delay counts from the
    /// moment at which the cluster is protected.
    ///
    /// # Panics
    /// The cluster lacks the server, or the scenario comes from a file.
    pub fn after(mut self, delay: Duration, fault: Fault) -> Self {
        assert!(self.plan.ends == SimTime::ZERO, "a scenario file has all its faults in the file");
        let action = self.action(fault);
        self.plan.steps.push(PlanStep { when: When::After(delay), action, line: None });
        self
    }

    /// Replaces the requests of a mirror's client. Each run gets its own clone of `workload`.
    pub fn workload(mut self, workload: impl SimWorkload + Clone + 'static) -> Self {
        self.additions.workload = Some(Box::new(move || Box::new(workload.clone())));
        self
    }

    /// Adds an invariant. Each run gets its own clone of `invariant`.
    pub fn invariant(mut self, invariant: impl SimInvariant + Clone + 'static) -> Self {
        self.additions.invariants.push(Box::new(move || Box::new(invariant.clone())));
        self
    }

    /// Runs the scenario once. The same seed always gives the same run.
    pub fn run(&self, seed: u64) -> SimReport {
        let mut plan = self.plan.clone();
        scenario::finish_steps(&mut plan.steps, &self.plan.expect);
        plan.ends = scenario::ends_of(&plan.steps);
        let run = direct::extension::run(&plan, seed, self.additions.for_run(&plan.setup));
        let found = run.violations.iter().filter(|it| !plan.expect.violated.contains(&it.property));
        let violations = found.map(|it| SimViolation {
            at: it.at.since(SimTime::ZERO),
            property: it.property.to_string(),
            text: it.text.clone(),
        });
        let idle = run.idle_steps.iter().map(|step| scenario::step_text(&plan.steps[*step]));
        SimReport {
            seed,
            violations: violations.collect(),
            idle_faults: idle.collect(),
            outage: run.outage,
            acknowledged: run.acked,
        }
    }

    fn action(&self, fault: Fault) -> PlanAction {
        let select = |server| self.select(server);
        match fault {
            Fault::PowerCut(it) => {
                PlanAction::PowerCut { who: select(it), in_write: false, back_after: None }
            }
            Fault::Crash(it) => PlanAction::Crash { who: select(it), back_after: None },
            Fault::Freeze(it) => PlanAction::Pause { who: select(it), span: None },
            Fault::Isolate(it) => PlanAction::Isolate(select(it)),
            Fault::Partition(one, other) => {
                PlanAction::Cut { from: select(one), to: select(other), both: true, net: None }
            }
            Fault::HangingDisk(it) => {
                let hangs = DiskFaults { area: DiskArea::Data, hangs: true, ..Default::default() };
                PlanAction::Disk { who: select(it), fault: DiskStep::Faults(hangs), span: None }
            }
            Fault::Switchover => {
                PlanAction::Command { who: select(Server::Primary), command: ModuleCommand::Swap }
            }
            Fault::Repair => PlanAction::Calm,
        }
    }

    fn select(&self, server: Server) -> Selector {
        let (setup, is_mirror) = (&self.plan.setup, self.plan.setup.farm.is_none());
        match server {
            Server::Node(number) if usize::from(number) < setup.nodes().len() => {
                Selector::Host(HostId::node(number))
            }
            Server::Primary if is_mirror => Selector::Primary,
            Server::Secondary if is_mirror => Selector::Secondary,
            Server::Witness if is_mirror && setup.policy == Policy::Lease => {
                Selector::Host(HostId::W)
            }
            _ => panic!("the cluster has no server {server:?}"),
        }
    }
}

/// The result of one run.
#[derive(Debug, Clone, PartialEq, Eq)]
#[must_use]
#[non_exhaustive]
pub struct SimReport {
    /// The seed that repeats this run.
    pub seed: u64,
    /// The broken guarantees and invariants, in the order of time.
    pub violations: Vec<SimViolation>,
    /// The faults that had no effect in this run, and so tested nothing.
    pub idle_faults: Vec<String>,
    /// The longest time for which no write was acknowledged. In a farm, it is the longest time for
    /// which some clients found no node.
    pub outage: Duration,
    /// The number of acknowledged transactions.
    pub acknowledged: u64,
}

impl SimReport {
    /// Returns whether nothing was violated, and every fault had an effect.
    pub const fn passed(&self) -> bool {
        self.violations.is_empty() && self.idle_faults.is_empty()
    }
}

/// A broken guarantee or invariant.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct SimViolation {
    /// The simulated time since the start of the run.
    pub at: Duration,
    /// The name of the guarantee, such as `one-primary`. It is `expected` for an [`SimInvariant`].
    pub property: String,
    /// What was observed.
    pub text: String,
}
