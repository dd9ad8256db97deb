//! One module on one node, of either kind: passes each input to the part that decides, and decides
//! nothing itself.
//!
//! A module is a mirror ([`pair`]) or a farm ([`farm`]); its checks ([`watch`]) run beside either.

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
    config::{
        cluster::ClusterConfig,
        module::{ModuleConfig, ServiceMode},
    },
    effect::{Effect, ModuleCommand, Outcome, SavedModule, VolumeEvent},
    filter::{FilterEvent, FilterTable},
    ids::{Incarnation, LinkId, ModuleId, NodeId, OpId, RequestId},
    machine::{Machine, Out, earliest},
    membership::link::HeartbeatOutcome,
    rng::Rng,
    status::{ModuleStatus, Phase, State},
    time::Instant,
    wire::message::{Claim, ClaimDecision, FarmSummary, MirrorSummary, WitnessReply},
};

use self::{
    farm::FarmModule,
    pair::MirrorModule,
    watch::{CheckedModule, ChecksRequest, ModuleChecks, ModuleFacts},
};

/// What this node promised to others about a module, as far as it still binds.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub struct Promises {
    /// Before this moment this node must not become primary by itself: it consented to the claim of
    /// its peer.
    pub peer_until: Instant,
    /// Before this moment this node must not ask the witness for the lease: its heartbeats backed
    /// the peer as primary.
    pub witness_from: Instant,
}

/// A module's number and its configuration.
#[derive(Debug, Clone, Copy)]
pub struct NumberedModule<'a> {
    pub id: ModuleId,
    pub setup: &'a ModuleSetup,
}

/// The cluster, and which of its nodes this one is.
#[derive(Debug, Clone, Copy)]
pub struct LocalNode<'a> {
    pub cluster: &'a ClusterConfig,
    pub node: NodeId,
}

impl Promises {
    pub const NONE: Self = Self { peer_until: Instant::ZERO, witness_from: Instant::ZERO };
}

/// What a module begins with: at the start of the daemon, or when it joins a node that runs.
#[derive(Debug, Clone)]
pub struct ModuleStart {
    pub incarnation: Incarnation,
    pub saved: SavedModule,
    /// An earlier module with the same id may have given numbers up to this one to its orders and
    /// questions; new ones begin behind it.
    pub last_number: u64,
    /// Promises given for an earlier module with the same id, which was removed.
    pub promises: Promises,
}

/// A module as configured on this node.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct ModuleSetup {
    pub name: String,
    /// Digest of the configuration: nodes whose digests differ do not work together.
    pub signature: u64,
    pub config: ModuleConfig,
}

/// What a module is told. Inputs for the other kind of module are ignored.
#[derive(Debug, Clone)]
pub enum ModuleInput {
    /// The daemon started.
    Booted {
        /// Whether the module starts at once.
        start: bool,
        /// The application still runs since an earlier run of the daemon; the guard stops it at
        /// this moment.
        running: Option<Instant>,
    },
    /// The delay of an automatic start is over.
    Started,
    /// A heartbeat of the peer of a mirror.
    Heard {
        link: LinkId,
        heard: HeartbeatOutcome,
        /// What it says of this module; `None` if the peer does not run it.
        summary: Option<MirrorSummary>,
    },
    /// A heartbeat of another member of a farm.
    HeardFarm {
        from: NodeId,
        link: LinkId,
        heard: HeartbeatOutcome,
        /// What it says of this module.
        summary: Option<FarmSummary>,
    },
    /// A datagram that is sealed with another key names this member as its sender; see
    /// [`crate::effect::NodeInput::OtherKey`].
    OtherKey(NodeId),
    /// The peer asks for consent.
    Claimed(Claim),
    /// The peer answered a claim.
    ClaimAnswered {
        /// Number of the claim.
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
    /// Two nodes, one of which serves.
    Mirror(Box<MirrorModule>),
    /// Every node serves. A light module is a farm of one node.
    Farm(Box<FarmModule>),
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Module {
    kind: MirrorOrFarm,
    watch: ModuleChecks,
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
        // A module that is not started orders nothing in response, so the output is dropped.
        watch.introduce(now, &mut kind, &mut Out::new());
        Self { kind, watch }
    }

    /// What heartbeats say of a mirror; `None` for a farm.
    pub fn summary(&self) -> Option<MirrorSummary> {
        match &self.kind {
            MirrorOrFarm::Mirror(pair) => {
                Some(MirrorSummary { resources: self.watch.exported(), ..pair.summary() })
            }
            MirrorOrFarm::Farm(_) => None,
        }
    }

    /// Names of the modules on this node that a checker of this module watches.
    pub fn neighbours(&self) -> impl Iterator<Item = &str> {
        self.watch.neighbours()
    }

    /// What heartbeats say of a farm; `None` for a mirror, and while a farm does not know what its
    /// packet filter does.
    pub fn farm_beat(&self) -> Option<FarmSummary> {
        match &self.kind {
            MirrorOrFarm::Farm(farm) => farm.summary(),
            MirrorOrFarm::Mirror(_) => None,
        }
    }

    /// Whether this is a farm, and `node` another member of it.
    pub fn has_member(&self, node: NodeId) -> bool {
        match &self.kind {
            MirrorOrFarm::Farm(farm) => farm.is_member(node),
            MirrorOrFarm::Mirror(_) => false,
        }
    }

    /// Whether this is a mirror, and `node` the other one of its pair.
    pub fn is_mirrored_with(&self, node: NodeId) -> bool {
        match &self.kind {
            MirrorOrFarm::Mirror(pair) => pair.peer() == node,
            MirrorOrFarm::Farm(_) => false,
        }
    }

    /// Tells a farm when each other member was last sent a heartbeat: the earliest and the latest
    /// of these moments.
    pub fn announced(&mut self, sent: (Instant, Instant), out: &mut Out<Effect>) {
        if let MirrorOrFarm::Farm(farm) = &mut self.kind {
            farm.announced(sent, out);
        }
    }

    /// Whether `beat` says something new that its sender waits to have acknowledged, so that the
    /// next heartbeat to it must not wait for its turn.
    pub fn owes_answer(&self, from: NodeId, summary: &FarmSummary) -> bool {
        match &self.kind {
            MirrorOrFarm::Farm(farm) => farm.owes_answer(from, summary),
            MirrorOrFarm::Mirror(_) => false,
        }
    }

    /// Notices if the daemon did not run for too long. Call it before heartbeats are sent, which
    /// would otherwise say that all is well.
    pub fn rouse(&mut self, now: Instant, out: &mut Out<Effect>) {
        match &mut self.kind {
            MirrorOrFarm::Mirror(pair) => pair.rouse(now, out),
            MirrorOrFarm::Farm(farm) => farm.rouse(now, out),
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

    /// Whether the module is stopped and everything that it must remember is durable, so that it
    /// may be removed.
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

    /// Whether the application serves here, and how often it was started in this run of the daemon.
    pub fn readiness(&self) -> (bool, u64) {
        let ModuleFacts { classes, .. } = self.kind.facts();
        (classes.prim || classes.both && !classes.second, self.watch.starts())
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

    fn told(&mut self, now: Instant, told: ChecksRequest, out: &mut Out<Effect>) {
        match self {
            Self::Mirror(pair) => pair.told(now, told, out),
            Self::Farm(farm) => farm.told(now, told, out),
        }
    }
}

impl Machine for Module {
    type Input = ModuleInput;
    type Action = Effect;

    fn handle(&mut self, now: Instant, input: ModuleInput, out: &mut Out<Effect>) {
        let Self { kind, watch } = self;
        match &input {
            ModuleInput::Watch(_) => {}
            ModuleInput::Completed(op, _) if ModuleChecks::owns(*op) => {}
            // The daemon ends. Only an order of an administrator resets the loop guard.
            ModuleInput::Commanded(_, ModuleCommand::Shutdown) => {}
            ModuleInput::Commanded(..) => watch.administered(now, kind, out),
            ModuleInput::Heard {
                heard: HeartbeatOutcome::Fresh { latest: true, .. },
                summary: Some(summary),
                ..
            } => {
                watch.peer_says(now, summary.resources.clone(), kind, out);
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
        let Self { kind, watch } = self;
        let due = |deadline: Option<Instant>| deadline.is_some_and(|at| now >= at);
        match kind {
            MirrorOrFarm::Mirror(pair) if due(pair.deadline()) => pair.handle_timeout(now, out),
            MirrorOrFarm::Farm(farm) if due(farm.deadline()) => farm.handle_timeout(now, out),
            MirrorOrFarm::Mirror(_) | MirrorOrFarm::Farm(_) => {}
        }
        watch.settle(now, kind, out);
        watch.handle_timeout(now, kind, out);
    }

    fn deadline(&self) -> Option<Instant> {
        let kind = match &self.kind {
            MirrorOrFarm::Mirror(pair) => pair.deadline(),
            MirrorOrFarm::Farm(farm) => farm.deadline(),
        };
        earliest(kind, self.watch.deadline())
    }
}
