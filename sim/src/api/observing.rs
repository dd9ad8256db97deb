//! The workloads and invariants that a user of the library adds to a scenario.

use std::time::Duration;

use crate::{
    direct::extension::RunExtension, fact::Fact, net::HostId, oracle::ObservedCluster,
    plan::ClusterSetup, time::SimTime,
};

/// Identifies one write to one block. A later write has a greater id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WriteId(u64);

/// One request of a mirror's client. The data consists of 64 blocks, unless a scenario file sets
/// another number.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Request {
    /// Writes these blocks, and then waits for `fsync`.
    Write(Vec<u64>),
    /// Reads this block.
    Read(u64),
}

/// Chooses the requests of a mirror's client.
///
/// ```
/// use havre_sim::{SimCluster, Request, SimScenario, SimWorkload};
///
/// #[derive(Clone)]
/// struct Counter;
///
/// impl SimWorkload for Counter {
///     fn next(&mut self, _random: u64) -> Request {
///         Request::Write(vec![0])
///     }
/// }
///
/// assert!(SimScenario::new(SimCluster::mirror()).workload(Counter).run(1).acknowledged > 0);
/// ```
pub trait SimWorkload {
    /// Returns the next request. `random` depends on the seed. Use no other source of randomness,
    /// or a run cannot be repeated. A request without a block, or with a block that does not
    /// exist, makes the run panic.
    fn next(&mut self, random: u64) -> Request;
}

/// Something that has really happened in the cluster. Nodes are numbered from 0.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum SimEvent {
    /// The application is starting on this node, or continues there after a restart of the daemon.
    ApplicationStarted(u8),
    /// The application on this node has stopped, or can no longer write.
    ApplicationStopped(u8),
    /// This node has lost power, and its application with it.
    PowerLost(u8),
    /// A transaction was acknowledged to the client.
    Acknowledged {
        /// The node that acknowledged it.
        node: u8,
        /// Each block of the transaction, with its write.
        writes: Vec<(u64, WriteId)>,
    },
}

/// The true state of the cluster at the moment of an event.
pub struct ClusterView<'a> {
    now: SimTime,
    cluster: &'a dyn ObservedCluster,
}

impl ClusterView<'_> {
    /// Returns the simulated time since the start of the run.
    pub const fn now(&self) -> Duration {
        self.now.since(SimTime::ZERO)
    }

    /// Returns the write that a block holds in a node's copy. Returns `None` if the block was never
    /// written, or if a power cut has torn it.
    pub fn stored(&self, node: u8, block: u64) -> Option<WriteId> {
        self.cluster.content(HostId::node(node), block).tag().filter(|tag| *tag > 0).map(WriteId)
    }
}

/// A rule that must hold after every event.
///
/// ```
/// use std::time::Duration;
/// use havre_sim::{SimCluster, ClusterView, SimEvent, Fault, SimInvariant, SimScenario};
///
/// #[derive(Clone)]
/// struct LicensedForOneNode;
///
/// impl SimInvariant for LicensedForOneNode {
///     fn check(&mut self, event: &SimEvent, _: &ClusterView<'_>) -> Option<String> {
///         match event {
///             SimEvent::ApplicationStarted(1) => Some("node 1 has no licence".to_owned()),
///             _ => None,
///         }
///     }
/// }
///
/// let scenario = SimScenario::new(SimCluster::mirror()).invariant(LicensedForOneNode);
/// let report = scenario.after(Duration::from_secs(1), Fault::Switchover).run(1);
/// assert_eq!(report.violations[0].text, "node 1 has no licence");
/// ```
pub trait SimInvariant {
    /// Checks one event. Returns what was observed if the rule is broken, and `None` otherwise.
    fn check(&mut self, event: &SimEvent, cluster: &ClusterView<'_>) -> Option<String>;
}

type Factory<T> = Box<dyn Fn() -> Box<T>>;

#[derive(Default)]
pub(super) struct Additions {
    pub(super) workload: Option<Factory<dyn SimWorkload>>,
    pub(super) invariants: Vec<Factory<dyn SimInvariant>>,
}

impl Additions {
    pub(super) fn for_run(&self, setup: &ClusterSetup) -> impl RunExtension + use<> {
        AddedToRun {
            workload: self.workload.as_ref().map(|new| new()),
            invariants: self.invariants.iter().map(|new| new()).collect(),
            nodes: setup.nodes(),
            blocks: setup.load.blocks,
        }
    }
}

struct AddedToRun {
    workload: Option<Box<dyn SimWorkload>>,
    invariants: Vec<Box<dyn SimInvariant>>,
    nodes: Vec<HostId>,
    blocks: u64,
}

impl AddedToRun {
    fn event(&self, fact: &Fact) -> Option<SimEvent> {
        let node = self.nodes.iter().position(|node| Some(*node) == fact.host())? as u8;
        Some(match fact {
            Fact::AppRuns(_) => SimEvent::ApplicationStarted(node),
            Fact::AppStopped(..) => SimEvent::ApplicationStopped(node),
            Fact::PoweredOff(..) => SimEvent::PowerLost(node),
            Fact::Acked(_, writes) => {
                let writes = writes.iter().map(|(block, tag)| (*block, WriteId(*tag))).collect();
                SimEvent::Acknowledged { node, writes }
            }
            _ => return None,
        })
    }
}

impl RunExtension for AddedToRun {
    fn request(&mut self, random: u64) -> Option<Request> {
        let request = self.workload.as_mut()?.next(random);
        let last = match &request {
            Request::Write(blocks) => blocks.iter().max(),
            Request::Read(block) => Some(block),
        };
        let count = self.blocks;
        assert!(last.is_some_and(|it| *it < count), "{request:?} must name blocks below {count}");
        Some(request)
    }

    fn observe(&mut self, now: SimTime, fact: &Fact, cluster: &dyn ObservedCluster) -> Vec<String> {
        let Some(event) = self.event(fact) else { return Vec::new() };
        let view = ClusterView { now, cluster };
        self.invariants.iter_mut().filter_map(|it| it.check(&event, &view)).collect()
    }
}
