//! One module (a protected application) on one node. The code in this file only routes each input
//! to the state machine that handles it.
//!
//! A module is either a mirror ([`pair`]) or a farm ([`farm`]). In both cases, the module's checks
//! ([`watch`]) run alongside.

mod client_blame;
pub mod client_network;
mod client_paths;
mod configure;
pub mod decide;
pub mod farm;
pub mod mirror;
pub mod pair;
pub mod procedure;
pub mod record;
pub mod runner;
pub mod script;
pub mod sequence;
pub mod watch;

use crate::{
    checks::NeighbourRole,
    config::{cluster::ClusterConfig, module::ServiceMode},
    effect::{Effect, ModuleCommand, Outcome, SavedModule, VolumeEvent},
    filter::{FilterEvent, FilterTable},
    ids::{Incarnation, LinkId, ModuleId, NodeId, OpId, RequestId},
    machine::{Machine, Out, earliest},
    membership::link::HeartbeatOutcome,
    quorum::twins::WitnessTwins,
    rng::Rng,
    status::{ModuleStatus, Phase, State},
    time::Instant,
    wire::message::{Claim, ClaimDecision, FarmSummary, MirrorSummary, WitnessReply},
};

pub use crate::effect::ModuleSetup;

use self::{
    client_network::ClientNetworkProbes,
    farm::FarmModule,
    pair::MirrorModule,
    watch::{CheckedModule, ChecksRequest, ModuleChecks, ModuleFacts},
};

/// The promises that this node made to its peer about a module, and when they expire.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub struct Promises {
    /// This node must not become primary automatically before this time, because it consented to
    /// the peer's request to run the application alone.
    pub peer_until: Instant,
    /// With its heartbeats, this node promised not to take over from the peer. It must therefore
    /// not ask the witness for the lease before this time.
    pub witness_from: Instant,
}

/// The id of a module, together with its configuration.
#[derive(Debug, Clone, Copy)]
pub struct NumberedModule<'a> {
    pub id: ModuleId,
    pub setup: &'a ModuleSetup,
}

/// The configuration of the cluster, together with the id of this node.
#[derive(Debug, Clone, Copy)]
pub struct LocalNode<'a> {
    pub cluster: &'a ClusterConfig,
    pub node: NodeId,
}

impl Promises {
    pub const NONE: Self = Self { peer_until: Instant::ZERO, witness_from: Instant::ZERO };
}

/// The initial state of a module, when the daemon starts or the module is installed on a running
/// node.
#[derive(Debug, Clone)]
pub struct ModuleStart {
    pub incarnation: Incarnation,
    pub saved: SavedModule,
    /// New commands and requests are numbered above this value. A removed module with the same id
    /// may have used the lower numbers.
    pub last_number: u64,
    /// The promises left over from a removed module that had the same id.
    pub promises: Promises,
}

/// The inputs of a module. A mirror ignores the inputs for farms, and a farm ignores the inputs for
/// mirrors.
#[derive(Debug, Clone)]
pub enum ModuleInput {
    /// The daemon started.
    Booted {
        /// Whether the module starts immediately.
        start: bool,
        /// Set if the application is still running from an earlier run of the daemon. The value is
        /// the time at which the watchdog will stop the application.
        running: Option<Instant>,
    },
    /// The delay before an automatic start has elapsed.
    Started,
    /// The module is not started after this boot, although its record may say that it runs.
    StaysStopped,
    /// A heartbeat arrived from the peer of a mirror.
    Heard {
        link: LinkId,
        heard: HeartbeatOutcome,
        /// The peer's summary of this module, or `None` if the peer does not run the module.
        summary: Option<MirrorSummary>,
    },
    /// A heartbeat arrived from another member of a farm.
    HeardFarm {
        from: NodeId,
        link: LinkId,
        heard: HeartbeatOutcome,
        /// The sender's summary of this module.
        summary: Option<FarmSummary>,
    },
    /// A datagram arrived that is sealed with a different key. It names this farm member as its
    /// sender. See [`crate::effect::NodeInput::OtherKey`].
    OtherKey(NodeId),
    /// The peer asks for this node's consent to run the application alone.
    Claimed(Claim),
    /// The peer replied to a claim of this node.
    ClaimAnswered {
        /// The number of the claim.
        nonce: u64,
        verdict: ClaimDecision,
    },
    WitnessAnswered(WitnessReply),
    Commanded(RequestId, ModuleCommand),
    /// An effect was carried out, or failed.
    Completed(OpId, Outcome),
    Volume(VolumeEvent),
    Filter(FilterEvent),
    Watch(watch::ModuleChecksInput),
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
enum MirrorOrFarm {
    /// A module on two nodes, of which only the primary runs the application.
    Mirror(Box<MirrorModule>),
    /// A module in which every node runs the application. A light module is a farm of one node.
    Farm(Box<FarmModule>),
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Module {
    kind: MirrorOrFarm,
    watch: ModuleChecks,
    clients: ClientNetworkProbes,
}

impl Module {
    pub fn new(
        NumberedModule { id, setup }: NumberedModule<'_>,
        LocalNode { cluster, node }: LocalNode<'_>,
        beginning: &ModuleStart,
        rng: Rng,
        now: Instant,
    ) -> Self {
        let mut kind = match setup.config.service.mode {
            ServiceMode::Mirror => {
                let pair = MirrorModule::new(
                    NumberedModule { id, setup },
                    LocalNode { cluster, node },
                    beginning,
                    rng,
                    now,
                );
                MirrorOrFarm::Mirror(Box::new(pair))
            }
            ServiceMode::Farm | ServiceMode::Light => {
                let settings = farm::FarmSettings::new(id, setup, cluster, node);
                MirrorOrFarm::Farm(Box::new(FarmModule::new(settings, beginning, now)))
            }
        };
        let links = setup.config.link_labels();
        let watch = ModuleChecks::new(NumberedModule { id, setup }, &links, beginning, now);
        // The module is not started yet and requests no effects, so the output can be dropped.
        watch.introduce(now, &mut kind, &mut Out::new());
        let module = NumberedModule { id, setup };
        let clients = ClientNetworkProbes::new(module, cluster, beginning.last_number, now);
        Self { kind, watch, clients }
    }

    fn next_network_probe(&self) -> Option<Instant> {
        self.clients.deadline().filter(|_| self.shown().0 != State::Stop)
    }

    /// Returns the summary of a mirror for heartbeats, or `None` for a farm.
    pub fn summary(&self) -> Option<MirrorSummary> {
        match &self.kind {
            MirrorOrFarm::Mirror(pair) => {
                Some(MirrorSummary { resources: self.watch.exported(), ..pair.summary() })
            }
            MirrorOrFarm::Farm(_) => None,
        }
    }

    /// Returns the names of the other local modules that are watched by this module's checkers.
    pub fn neighbours(&self) -> impl Iterator<Item = &str> {
        self.watch.neighbours()
    }

    /// Returns the summary of a farm for heartbeats. Returns `None` if the module is a mirror, or
    /// if the farm does not know the state of its packet filter yet.
    pub fn farm_summary(&self) -> Option<FarmSummary> {
        match &self.kind {
            MirrorOrFarm::Farm(farm) => farm.summary(),
            MirrorOrFarm::Mirror(_) => None,
        }
    }

    /// Returns whether this module is a farm and `node` is another member of the farm.
    pub fn has_member(&self, node: NodeId) -> bool {
        match &self.kind {
            MirrorOrFarm::Farm(farm) => farm.is_member(node),
            MirrorOrFarm::Mirror(_) => false,
        }
    }

    /// Returns whether this module is a mirror and `node` is the peer.
    pub fn is_mirrored_with(&self, node: NodeId) -> bool {
        match &self.kind {
            MirrorOrFarm::Mirror(pair) => pair.peer() == node,
            MirrorOrFarm::Farm(_) => false,
        }
    }

    /// Informs a farm that heartbeats were sent. This node tracks when it last sent a heartbeat to
    /// each other member. `sent` holds the earliest and the latest of those times.
    pub fn announced(&mut self, sent: (Instant, Instant), out: &mut Out<Effect>) {
        if let MirrorOrFarm::Farm(farm) = &mut self.kind {
            farm.announced(sent, out);
        }
    }

    /// Returns whether `summary` contains a change that this node must acknowledge. In that case
    /// the next heartbeat to `from` must be sent ahead of schedule.
    pub fn owes_answer(&self, from: NodeId, summary: &FarmSummary) -> bool {
        match &self.kind {
            MirrorOrFarm::Farm(farm) => farm.owes_answer(from, summary),
            MirrorOrFarm::Mirror(_) => false,
        }
    }

    /// Detects whether the daemon was paused for too long. Call this function before sending
    /// heartbeats, because the heartbeats would otherwise report the outdated state from before the
    /// pause.
    pub fn detect_pause(&mut self, now: Instant, out: &mut Out<Effect>) {
        match &mut self.kind {
            MirrorOrFarm::Mirror(pair) => pair.detect_pause(now, out),
            MirrorOrFarm::Farm(farm) => farm.detect_pause(now, out),
        }
    }

    pub fn filter_table(&self) -> Option<&FilterTable> {
        match &self.kind {
            MirrorOrFarm::Farm(farm) => farm.table(),
            MirrorOrFarm::Mirror(_) => None,
        }
    }

    pub fn shown(&self) -> (State, Phase) {
        match &self.kind {
            MirrorOrFarm::Mirror(pair) => pair.shown(),
            MirrorOrFarm::Farm(farm) => farm.shown(),
        }
    }

    pub fn status(&self, now: Instant) -> ModuleStatus {
        let mut status = match &self.kind {
            MirrorOrFarm::Mirror(pair) => pair.status(now),
            MirrorOrFarm::Farm(farm) => farm.status(),
        };
        self.watch.complete(now, &mut status);
        status
    }

    /// Returns whether the module may be removed. The module must be stopped, and all its records
    /// must be durable.
    pub fn is_at_rest(&self) -> bool {
        let rests = match &self.kind {
            MirrorOrFarm::Mirror(pair) => pair.is_at_rest(),
            MirrorOrFarm::Farm(farm) => farm.is_at_rest(),
        };
        rests && self.watch.is_durable()
    }

    pub fn promises(&self) -> Promises {
        match &self.kind {
            MirrorOrFarm::Mirror(pair) => pair.promises(),
            MirrorOrFarm::Farm(_) => Promises::NONE,
        }
    }

    /// Returns the module's role as `dependent` sees it, and how many times the application has
    /// started since the daemon started.
    pub fn readiness(&self, dependent: &Self) -> (NeighbourRole, u64) {
        let ModuleFacts { classes, .. } = self.kind.facts();
        let can_follow = matches!(dependent.kind, MirrorOrFarm::Mirror(_));
        let role = match &self.kind {
            _ if classes.prim || classes.both && !classes.second => NeighbourRole::Serves,
            MirrorOrFarm::Mirror(pair) if can_follow && pair.shown().0 == State::Second => {
                NeighbourRole::Follows(
                    pair.takeover_chance().min(self.watch.chance_of_dependencies()),
                )
            }
            _ if matches!(self.shown(), (State::Alone | State::Prim, Phase::Transient)) => {
                NeighbourRole::Starts
            }
            _ => NeighbourRole::None,
        };
        (role, self.watch.starts())
    }

    /// Returns where this module needs the modules that it depends on.
    pub fn need_as_dependent(&self) -> mirror::DependentNeed {
        match &self.kind {
            MirrorOrFarm::Mirror(pair) => pair.need_as_dependent(),
            MirrorOrFarm::Farm(_) => mirror::DependentNeed::Anywhere,
        }
    }

    pub fn set_need_of_dependents(&mut self, need: mirror::DependentNeed) {
        if let MirrorOrFarm::Mirror(pair) = &mut self.kind {
            pair.set_need_of_dependents(need);
        }
    }

    pub fn postpone_failback(&mut self, now: Instant) {
        if let MirrorOrFarm::Mirror(pair) = &mut self.kind {
            pair.postpone_failback(now);
        }
    }

    /// Tells a mirror whether the witness responds to this node.
    pub fn note_reach(&mut self, witness: bool, twins: &WitnessTwins) {
        if let MirrorOrFarm::Mirror(pair) = &mut self.kind {
            pair.note_reach(witness, twins);
        }
    }

    pub fn asks_witness(&self) -> bool {
        match &self.kind {
            MirrorOrFarm::Mirror(pair) => pair.asks_witness(),
            MirrorOrFarm::Farm(_) => false,
        }
    }
}

impl CheckedModule for MirrorOrFarm {
    fn facts(&self) -> ModuleFacts {
        match self {
            Self::Mirror(pair) => pair.facts(),
            Self::Farm(farm) => farm.facts(),
        }
    }

    fn on_checks_request(&mut self, now: Instant, request: ChecksRequest, out: &mut Out<Effect>) {
        match self {
            Self::Mirror(pair) => pair.on_checks_request(now, request, out),
            Self::Farm(farm) => farm.on_checks_request(now, request, out),
        }
    }
}

impl Machine for Module {
    type Input = ModuleInput;
    type Action = Effect;

    fn handle(&mut self, now: Instant, input: ModuleInput, out: &mut Out<Effect>) {
        let Self { kind, watch, clients } = self;
        if let ModuleInput::Completed(op, outcome) = &input
            && clients.owns(*op)
        {
            let reach = clients.completed(now, outcome);
            return match kind {
                MirrorOrFarm::Mirror(pair) => pair.note_client_reach(now, reach),
                MirrorOrFarm::Farm(farm) => farm.note_client_reach(now, reach),
            };
        }
        match &input {
            ModuleInput::Watch(_) => {}
            ModuleInput::Completed(op, _) if ModuleChecks::owns(*op) => {}
            &ModuleInput::Commanded(request, command) => {
                let is_done = watch.only_cancels_retry(command);
                watch.administered(now, command, kind, out);
                if is_done {
                    return watch.fulfilled(now, request, kind, out);
                }
            }
            ModuleInput::Heard {
                heard: HeartbeatOutcome::Fresh { latest: true, .. },
                summary: Some(summary),
                ..
            } => {
                watch.peer_resources_received(now, summary.resources.clone(), kind, out);
            }
            _ => {}
        }
        match input {
            ModuleInput::Watch(input) => return watch.handle(now, input, kind, out),
            ModuleInput::Completed(op, outcome) if ModuleChecks::owns(op) => {
                return watch.completed(now, op, outcome, kind, out);
            }
            input => match kind {
                MirrorOrFarm::Mirror(pair) => pair.handle(now, input, out),
                MirrorOrFarm::Farm(farm) => farm.handle(now, input, out),
            },
        }
        watch.settle(now, kind, out);
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<Effect>) {
        let Self { kind, watch, .. } = self;
        let due = |deadline: Option<Instant>| deadline.is_some_and(|at| now >= at);
        match kind {
            MirrorOrFarm::Mirror(pair) if due(pair.deadline()) => pair.handle_timeout(now, out),
            MirrorOrFarm::Farm(farm) if due(farm.deadline()) => farm.handle_timeout(now, out),
            MirrorOrFarm::Mirror(_) | MirrorOrFarm::Farm(_) => {}
        }
        watch.settle(now, kind, out);
        watch.handle_timeout(now, kind, out);
        if due(self.next_network_probe()) {
            let (comparison, nodes) = match &self.kind {
                MirrorOrFarm::Mirror(pair) => pair.client_reach(),
                MirrorOrFarm::Farm(farm) => farm.client_reach(),
            };
            self.clients.send(comparison, nodes, out);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let kind = match &self.kind {
            MirrorOrFarm::Mirror(pair) => pair.deadline(),
            MirrorOrFarm::Farm(farm) => farm.deadline(),
        };
        earliest(kind, earliest(self.watch.deadline(), self.next_network_probe()))
    }
}
