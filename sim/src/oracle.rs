//! Judges a run by what was performed. Each property is one file in [`crate::invariants`].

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

/// A property that did not hold.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// When it was noticed.
    pub at: SimTime,
    pub property: Property,
    /// What was seen.
    pub text: String,
    pub subject: Option<ViolationSubject>,
}

impl Violation {
    /// A violation without a subject.
    pub const fn new(at: SimTime, property: Property, text: String) -> Self {
        Self { at, property, text, subject: None }
    }
}

/// What a violation is about, so that a report can highlight it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ViolationSubject {
    /// The step with this index, whose condition was not met.
    Step(usize),
    /// The acknowledged write with this tag.
    Write(u64),
    Client(u32),
}

/// What invariants may look at besides facts.
pub trait ObservedCluster {
    /// What a read of the local copy would see.
    fn content(&self, host: HostId, block: u64) -> Block;
    /// Whether the machine has power and is not paused.
    fn is_live(&self, host: HostId) -> bool;
    /// Whether it is live and takes no longer than usual for what it does.
    fn is_prompt(&self, host: HostId) -> bool;
    /// Whether its disk still works on something that a fault has slowed down.
    fn disk_lags(&self, _host: HostId) -> bool {
        false
    }
    /// The status that the module reports, if the daemon runs.
    fn module(&self, host: HostId) -> Option<ModuleStatus>;
    /// The buckets in which a node of a farm takes new clients now.
    fn taken(&self, _host: HostId) -> BucketSet {
        BucketSet::EMPTY
    }
    /// For how long two nodes have heard each other without disturbance.
    fn joined_for(&self, _one: HostId, _other: HostId) -> Duration {
        Duration::ZERO
    }
    /// The durable record.
    fn record(&self, host: HostId) -> Option<ModuleRecord>;
}

/// What an invariant is given with each fact.
pub struct InvariantContext<'a> {
    /// True time, not the clock of a machine.
    pub now: SimTime,
    pub world: &'a dyn ObservedCluster,
    /// What was written and acknowledged.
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

/// The judge of one run.
pub struct Oracle {
    setup: ClusterSetup,
    invariants: Vec<Box<dyn Invariant>>,
    ledger: WriteLedger,
    violations: Vec<Violation>,
    seen: Vec<Occurrence>,
    last_primary: Option<HostId>,
}

impl Oracle {
    /// Judges only these properties.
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

    /// An oracle that goes on with this ledger, and judges nothing.
    pub(crate) fn bookkeeper(&self) -> Self {
        Self { ledger: self.ledger.clone(), ..Self::new(&self.setup, &[]) }
    }

    /// What was written and acknowledged so far.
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

    /// The run is over. `settled`: the plan left the cluster time to recover from the last fault.
    pub fn finish(&mut self, now: SimTime, settled: bool, world: &dyn ObservedCluster) {
        let Self { setup, invariants, ledger, violations, .. } = self;
        let mut cx = InvariantContext { now, world, ledger, setup, found: violations };
        for invariant in invariants {
            invariant.finish(settled, &mut cx);
        }
    }

    /// Reports a violation that the engine noticed itself.
    pub fn report(&mut self, violation: Violation) {
        self.violations.push(violation);
    }

    pub fn violations(&self) -> &[Violation] {
        &self.violations
    }

    /// What happened at least once.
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
