//! The oracle, which checks the facts of a run against the properties that must hold. Each property
//! is implemented in one file of [`crate::invariants`].

use std::time::Duration;

use havre_core::{effect::ModuleRecord, members::BucketSet, status::ModuleStatus};

use crate::{
    disk::Block,
    expect::{Occurrence, Property},
    fact::Fact,
    invariants::{self, Invariant},
    ledger::WriteLedger,
    net::HostId,
    plan::ClusterSetup,
    time::SimTime,
};

/// A violation of a property.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The time at which the violation was detected.
    pub at: SimTime,
    pub property: Property,
    /// A description of what was observed.
    pub text: String,
    pub subject: Option<ViolationSubject>,
}

impl Violation {
    /// Creates a violation without a subject.
    pub const fn new(at: SimTime, property: Property, text: String) -> Self {
        Self { at, property, text, subject: None }
    }
}

/// The step, write or client that a violation concerns. Reports highlight it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ViolationSubject {
    /// The step with this index, whose condition was not met.
    Step(usize),
    /// The acknowledged write with this tag.
    Write(u64),
    Client(u32),
}

/// The cluster state that invariants can inspect in addition to the facts.
pub trait ObservedCluster {
    /// Returns the content of a block in the host's local copy.
    fn content(&self, host: HostId, block: u64) -> Block;
    /// Returns whether the machine has power and is not paused.
    fn is_live(&self, host: HostId) -> bool;
    /// Returns whether the machine is live and processes its inputs without delay.
    fn is_prompt(&self, host: HostId) -> bool;
    /// Returns whether the host's disk is still working on an operation that a fault has slowed
    /// down.
    fn disk_lags(&self, _host: HostId) -> bool {
        false
    }
    /// Returns the status that the module reports, or `None` if the daemon is not running.
    fn module(&self, host: HostId) -> Option<ModuleStatus>;
    /// Returns the buckets in which a farm node currently accepts new clients.
    fn taken(&self, _host: HostId) -> BucketSet {
        BucketSet::EMPTY
    }
    /// Returns how long two nodes have been connected without disturbance.
    fn joined_for(&self, _one: HostId, _other: HostId) -> Duration {
        Duration::ZERO
    }
    /// Returns the two machines that currently form the mirror.
    fn pair(&self) -> [HostId; 2] {
        HostId::DATA
    }
    /// Returns the machine that a node uses as its witness.
    fn witness_of(&self, _host: HostId) -> Option<HostId> {
        Some(HostId::W)
    }
    /// Returns the module's record on the host's disk.
    fn record(&self, host: HostId) -> Option<ModuleRecord>;
}

/// The context that an invariant receives with each fact.
pub struct InvariantContext<'a> {
    /// The simulation's true time, as opposed to any machine's clock.
    pub now: SimTime,
    pub world: &'a dyn ObservedCluster,
    /// The writes and acknowledgements so far.
    pub ledger: &'a WriteLedger,
    pub setup: &'a ClusterSetup,
    pub found: &'a mut Vec<Violation>,
}

impl InvariantContext<'_> {
    pub fn violated(&mut self, property: Property, text: String) {
        self.violated_by(None, property, text);
    }

    pub fn violated_by(
        &mut self,
        subject: Option<ViolationSubject>,
        property: Property,
        text: String,
    ) {
        self.found.push(Violation { at: self.now, property, text, subject });
    }
}

/// Checks the properties of one run and collects their violations.
pub struct Oracle {
    setup: ClusterSetup,
    invariants: Vec<Box<dyn Invariant>>,
    ledger: WriteLedger,
    violations: Vec<Violation>,
    seen: Vec<Occurrence>,
    last_primary: Option<HostId>,
}

impl Oracle {
    /// Creates an oracle that checks only these properties.
    pub fn new(setup: &ClusterSetup, properties: &[Property]) -> Self {
        Self {
            setup: setup.clone(),
            invariants: invariants::all(setup.farm.is_some())
                .into_iter()
                .filter(|i| properties.contains(&i.property()))
                .collect(),
            ledger: WriteLedger::new(setup.load.blocks),
            violations: Vec::new(),
            seen: Vec::new(),
            last_primary: None,
        }
    }

    /// Returns a new oracle that has a copy of this oracle's ledger but checks no properties.
    pub(crate) fn with_ledger_only(&self) -> Self {
        Self { ledger: self.ledger.clone(), ..Self::new(&self.setup, &[]) }
    }

    /// Returns the writes and acknowledgements so far.
    pub const fn ledger(&self) -> &WriteLedger {
        &self.ledger
    }

    pub fn observe(&mut self, now: SimTime, fact: &Fact, world: &dyn ObservedCluster) {
        self.ledger.observe(now, fact);
        self.note(fact);
        let Self { setup, invariants, ledger, violations, .. } = self;
        let mut cx = InvariantContext { now, world, ledger, setup, found: violations };
        for invariant in invariants {
            invariant.observe(fact, &mut cx);
        }
    }

    /// Performs the checks at the end of a run. `settled` is `true` if the plan gave the cluster
    /// time to recover from the last fault.
    pub fn finish(&mut self, now: SimTime, settled: bool, world: &dyn ObservedCluster) {
        let Self { setup, invariants, ledger, violations, .. } = self;
        let mut cx = InvariantContext { now, world, ledger, setup, found: violations };
        for invariant in invariants {
            invariant.finish(settled, &mut cx);
        }
    }

    /// Records a violation that the engine itself detected.
    pub fn report(&mut self, violation: Violation) {
        self.violations.push(violation);
    }

    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// Returns the kinds of event that have occurred at least once.
    pub fn seen(&self) -> &[Occurrence] {
        &self.seen
    }

    fn note(&mut self, fact: &Fact) {
        use havre_core::event::{Actor, EventKind, ModuleAction};
        let seen = match fact {
            Fact::AppRuns(host) => {
                let moved = self.last_primary.is_some_and(|last| last != *host);
                self.last_primary = Some(*host);
                moved.then_some(Occurrence::Failover)
            }
            Fact::VolumeTold(_, havre_core::effect::VolumeEvent::CaughtUp { .. }) => {
                Some(Occurrence::Resync)
            }
            Fact::VolumeCommanded(_, havre_core::effect::VolumeRequest::Standalone { .. }) => {
                Some(Occurrence::Standalone)
            }
            Fact::PoweredOff(_, cut) if cut.torn > 0 => Some(Occurrence::TornWrite),
            Fact::Event(_, event) => match event.kind {
                EventKind::LeaseLost => Some(Occurrence::Fencing),
                EventKind::Waiting(_) => Some(Occurrence::Wait),
                EventKind::ActionCalled { by: Actor::Detected(_), .. } => Some(Occurrence::Repair),
                EventKind::ActionCalled { by: Actor::MaxLoop(_), .. } => Some(Occurrence::MaxLoop),
                EventKind::ActionCalled { action: ModuleAction::Wakeup, .. } => {
                    Some(Occurrence::Wakeup)
                }
                _ => None,
            },
            _ => None,
        };
        if let Some(seen) = seen
            && !self.seen.contains(&seen)
        {
            self.seen.push(seen);
        }
    }
}
