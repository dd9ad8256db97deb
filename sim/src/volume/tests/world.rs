//! The test fixture: two volumes, their disks, one stream and an application.
//!
//! They are driven by a minimal control loop that honours the contract of `VolumeRequest`. Unlike a
//! real node, this control loop always knows which nodes hold every acknowledged write.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use havre_core::{
    config::module::{BarrierAcknowledgement, RfsConfig, WriteMode},
    effect::{Outcome, OverwriteRight, VolumeEvent, VolumeRequest},
    generation::{Generation, Origin},
    ids::{ModuleId, NodeId, OpId},
    machine::Out,
    replication::{source::SourceMode, target::TargetState},
    rng::Rng,
    time::Instant,
};

use super::super::{
    ApplicationCall, CallAnswer, CallId, INTENT_LOG, SimVolume, VolumeAction, VolumeConfig,
    VolumeFrame, VolumeInput, VolumeRole,
};
use crate::{
    disk::{Block, DiskTicket, DiskTiming, SimDisk, block::SECTORS},
    time::SimTime,
};

pub(super) const REGIONS: u64 = 8;
pub(super) const REGION_BLOCKS: u64 = 4;
const BLOCKS: u64 = REGIONS * REGION_BLOCKS;
fn rfs(contract: BarrierAcknowledgement, write: WriteMode) -> RfsConfig {
    RfsConfig {
        contract,
        write,
        acl: false,
        disk: Default::default(),
        verify_period: None,
        lacking: Default::default(),
        port: None,
        lock_timeout: Duration::from_secs(2),
        send_timeout: Duration::from_secs(1),
        resync_bytes_per_second_max: None,
        directories: Vec::new(),
    }
}

#[derive(Debug)]
enum PairEvent {
    Disk { node: usize, life: u64, id: u64, ticket: DiskTicket },
    Frame { connection: u64, to: usize, frame: VolumeFrame },
    Open { connection: u64, target: usize },
    Closed { connection: u64, to: usize },
    Standalone { number: u32 },
    Restart { node: usize },
}

struct PairNode {
    disk: SimDisk,
    volume: Option<SimVolume>,
    life: u64,
    /// Whether the durable record of a real node would describe this copy as consistent.
    consistent: bool,
    generation: Option<Generation>,
}

/// The application's record of its writes to one block.
#[derive(Debug, Clone, Default)]
struct History {
    /// The contents that may remain from before the last failover. If empty, the block may contain
    /// zeros.
    base: Vec<Block>,
    /// The tags of the writes issued since the last failover, in order.
    writes: Vec<u64>,
    /// The index in `writes` of the last write that a completed barrier covered.
    safe: Option<usize>,
}

#[derive(Debug, Clone, Copy)]
enum PendingCall {
    Write { block: u64, index: usize, sync: bool },
    Barrier,
    Read,
}

/// The conditions of one run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Profile {
    pub(super) contract: BarrierAcknowledgement,
    /// The interval at which a source clears dirty regions.
    pub(super) checkpoint: Duration,
    /// When a target is lost, the control loop takes this long to declare it outdated.
    pub(super) standalone_delay_us: u64,
    /// The maximum time until a dead node restarts.
    pub(super) restart_us: u64,
    /// How many times slower than normal each disk is.
    pub(super) slowdown: [u32; 2],
    /// The maximum network delay of a frame.
    pub(super) network_us: u64,
    pub(super) write: WriteMode,
}

impl Profile {
    pub(super) fn plain(contract: BarrierAcknowledgement) -> Self {
        Self {
            contract,
            checkpoint: Duration::from_secs(10),
            standalone_delay_us: 30_000,
            restart_us: 400_000,
            slowdown: [1, 1],
            network_us: 400,
            write: WriteMode::Back,
        }
    }

    pub(super) fn volume(&self) -> VolumeConfig {
        VolumeConfig {
            labels: false,
            module: ModuleId(1),
            signature: 7,
            rfs: rfs(self.contract, self.write),
            regions: REGIONS,
            region_blocks: REGION_BLOCKS,
            checkpoint_period: self.checkpoint,
        }
    }

    pub(super) fn draw(rng: &mut Rng, contract: BarrierAcknowledgement) -> Self {
        Self {
            contract,
            checkpoint: Duration::from_millis([20, 200, 10_000][rng.below(3) as usize]),
            standalone_delay_us: [2_000, 30_000, 300_000][rng.below(3) as usize],
            restart_us: [20_000, 400_000][rng.below(2) as usize],
            slowdown: [[1, 1], [1, 30], [30, 1]][rng.below(3) as usize],
            network_us: [400, 400, 20_000][rng.below(3) as usize],
            write: if rng.chance(200_000) { WriteMode::Through } else { WriteMode::Back },
        }
    }
}

pub(super) struct VolumePair {
    pub(super) now: SimTime,
    rng: Rng,
    profile: Profile,
    contract: BarrierAcknowledgement,
    nodes: [PairNode; 2],
    events: BTreeMap<(SimTime, u64), PairEvent>,
    last_event: u64,
    connection: Option<u64>,
    last_connection: u64,
    /// The arrival time of the last frame in each direction. It keeps the frames in order.
    arrival: [SimTime; 2],
    primary: Option<usize>,
    generation: Generation,
    in_sync: BTreeSet<usize>,
    admitted_full: bool,
    /// Whether the copies have ever been in sync. From then on, the dirty regions must cover every
    /// difference.
    pub(super) paired: bool,
    checked_life: (usize, u64, u32),
    history: BTreeMap<u64, History>,
    pending: BTreeMap<CallId, PendingCall>,
    /// The writes that each pending barrier covers. For each block, the map holds the index of the
    /// last covered write.
    covered: BTreeMap<CallId, BTreeMap<u64, usize>>,
    returned: BTreeMap<u64, usize>,
    last_call: u64,
    last_tag: u64,
    last_op: u64,
    pub(super) violations: Vec<String>,
    pub(super) caught_up: u32,
    pub(super) failovers: u32,
    pub(super) bytes_copied: u64,
    pub(super) answered: u32,
}

impl VolumePair {
    pub(super) fn new(seed: u64, profile: Profile) -> Self {
        let contract = profile.contract;
        let disk = |which: u64| {
            let mut disk = SimDisk::new(seed, which, DiskTiming::default());
            disk.faults.slowdown = profile.slowdown[which as usize];
            disk
        };
        let node = |which: u64| PairNode {
            disk: disk(which),
            volume: None,
            life: 0,
            consistent: which == 0,
            generation: None,
        };
        let mut rng = Rng::new(seed);
        let generation = Generation {
            number: 1,
            creator: NodeId(0),
            nonce: rng.next_u64(),
            origin: Origin::Forced,
        };
        let mut world = Self {
            now: SimTime::ZERO,
            rng,
            profile,
            contract,
            nodes: [node(0), node(1)],
            events: BTreeMap::new(),
            last_event: 0,
            connection: None,
            last_connection: 0,
            arrival: [SimTime::ZERO; 2],
            primary: None,
            generation,
            in_sync: BTreeSet::from([0]),
            admitted_full: true,
            paired: false,
            checked_life: (0, 0, 0),
            history: BTreeMap::new(),
            pending: BTreeMap::new(),
            covered: BTreeMap::new(),
            returned: BTreeMap::new(),
            last_call: 0,
            last_tag: 0,
            last_op: 0,
            violations: Vec::new(),
            caught_up: 0,
            failovers: 0,
            bytes_copied: 0,
            answered: 0,
        };
        world.start(0);
        world.start(1);
        world
    }

    /// Returns a node's local time. The clocks differ because the nodes booted at different times.
    fn local(&self, node: usize) -> Instant {
        Instant::from_nanos(self.now.as_micros() * 1_000 + 7_000_000_000 * node as u64)
    }

    fn at(&mut self, delay_us: u64, event: PairEvent) {
        self.at_time(self.now.plus_micros(delay_us), event);
    }

    fn at_time(&mut self, at: SimTime, event: PairEvent) {
        self.last_event += 1;
        self.events.insert((at, self.last_event), event);
    }

    fn start(&mut self, node: usize) {
        let rng = self.rng.split(node as u64);
        self.nodes[node].life += 1;
        self.nodes[node].volume = Some(SimVolume::new(self.profile.volume(), rng));
        self.command(node, VolumeRequest::Prepare);
        self.choose_roles();
    }

    fn new_generation(&mut self, creator: usize) {
        self.generation = Generation {
            number: self.generation.number + 1,
            creator: NodeId(creator as u16),
            nonce: self.rng.next_u64(),
            origin: Origin::Standalone,
        };
    }

    /// Acts as the control loop, by deciding which node is the source and which is the target.
    fn choose_roles(&mut self) {
        if self.primary.is_none() {
            let able = |node: &usize| {
                let it = &self.nodes[*node];
                it.volume.is_some() && it.consistent && self.in_sync.contains(node)
            };
            let Some(next) = [0, 1].into_iter().find(able) else { return };
            if self.in_sync.len() > 1 {
                self.new_generation(next);
            }
            self.in_sync = BTreeSet::from([next]);
            self.primary = Some(next);
            self.failovers += 1;
            self.nodes[next].generation = Some(self.generation);
            self.command(next, VolumeRequest::Serve { generation: self.generation, held: false });
            self.completed(next);
            let full = self.admitted_full;
            self.command(next, VolumeRequest::Admit { peer: NodeId(1 - next as u16), full });
        }
        let Some(primary) = self.primary else { return };
        let other = 1 - primary;
        if self.nodes[other].volume.is_some()
            && self.nodes[other].generation != Some(self.generation)
        {
            self.nodes[other].generation = Some(self.generation);
            self.nodes[other].consistent = false;
            let source = NodeId(primary as u16);
            let generation = self.generation;
            self.command(
                other,
                VolumeRequest::Follow {
                    source,
                    generation,
                    quarantine_as: None,
                    full: false,
                    overwrites: OverwriteRight::Always,
                },
            );
        }
    }

    fn command(&mut self, node: usize, request: VolumeRequest) {
        self.last_op += 1;
        let op = OpId(self.last_op);
        self.input(node, VolumeInput::Request { op, request });
    }

    fn input(&mut self, node: usize, input: VolumeInput) {
        let now = self.local(node);
        let mut out = Out::new();
        if let Some(volume) = &mut self.nodes[node].volume {
            volume.handle(now, input, &mut out);
        }
        self.perform(node, out);
    }

    fn perform(&mut self, node: usize, mut out: Out<VolumeAction>) {
        let actions: Vec<VolumeAction> = out.drain().collect();
        for action in actions {
            match action {
                VolumeAction::Disk { id, op } => {
                    let life = self.nodes[node].life;
                    let submitted = self.nodes[node].disk.submit(self.now, op);
                    let ticket = submitted.ticket;
                    self.at_time(submitted.ready, PairEvent::Disk { node, life, id, ticket });
                }
                VolumeAction::Connect { .. } => {
                    self.last_connection += 1;
                    let connection = self.last_connection;
                    let delay = 100 + self.rng.below(900);
                    self.at(delay, PairEvent::Open { connection, target: node });
                }
                VolumeAction::Send(frame) => self.send(node, frame),
                VolumeAction::Disconnect => {
                    if let Some(connection) = self.connection.take() {
                        self.at(500, PairEvent::Closed { connection, to: 1 - node });
                    }
                }
                VolumeAction::Answer { id, answer } => self.answered(node, id, answer),
                VolumeAction::Completed { outcome, .. } => {
                    if let Outcome::Failed(reason) = outcome {
                        self.violations.push(format!("a request failed: {reason}"));
                    }
                }
                VolumeAction::Event(event) => self.event(node, event),
            }
        }
    }

    fn send(&mut self, node: usize, frame: VolumeFrame) {
        let Some(connection) = self.connection else { return };
        let bytes = frame.encode();
        let decoded = match &frame {
            VolumeFrame::ToSource(_) => VolumeFrame::decode_to_source(&bytes),
            VolumeFrame::ToTarget(..) => VolumeFrame::decode_to_target(&bytes),
        };
        assert_eq!(
            decoded,
            Ok(Some((frame.clone(), bytes.len()))),
            "a frame decodes to what was encoded"
        );
        let to = 1 - node;
        let at = self
            .now
            .plus_micros(50 + self.rng.below(self.profile.network_us))
            .max(self.arrival[to]);
        self.arrival[to] = at;
        self.at_time(at, PairEvent::Frame { connection, to, frame });
    }

    fn event(&mut self, node: usize, event: VolumeEvent) {
        let current = |generation| generation == self.generation;
        match event {
            VolumeEvent::CaughtUp { generation, bytes_copied } if current(generation) => {
                if self.primary == Some(node) {
                    self.in_sync = BTreeSet::from([0, 1]);
                    self.admitted_full = false;
                    self.paired = true;
                    self.caught_up += 1;
                    self.bytes_copied = bytes_copied;
                } else {
                    self.nodes[node].consistent = true;
                    let source = self.role(1 - node);
                    if source == VolumeRole::Source(SourceMode::Resyncing) {
                        self.violations
                            .push("the target finished its resync before the source".into());
                    }
                }
            }
            VolumeEvent::PeerLost { .. } if self.primary == Some(node) => {
                let number = self.generation.number;
                self.at(self.profile.standalone_delay_us, PairEvent::Standalone { number });
            }
            VolumeEvent::Receiving => self.command(node, VolumeRequest::AcknowledgeReceipt),
            VolumeEvent::Failed { error } => {
                self.violations.push(format!("a healthy disk failed: {error}"));
            }
            _ => {}
        }
    }

    fn go_standalone(&mut self, number: u32) {
        let Some(primary) = self.primary else { return };
        let role = self.role(primary);
        let lost = matches!(role, VolumeRole::Source(SourceMode::PeerLost | SourceMode::Resyncing));
        if number != self.generation.number || !lost || self.in_sync.len() < 2 {
            return;
        }
        self.new_generation(primary);
        self.in_sync = BTreeSet::from([primary]);
        self.nodes[primary].generation = Some(self.generation);
        self.command(primary, VolumeRequest::Standalone { generation: self.generation });
        self.choose_roles();
    }

    pub(super) fn role(&self, node: usize) -> VolumeRole {
        self.nodes[node].volume.as_ref().map_or(VolumeRole::Idle, SimVolume::role)
    }

    pub(super) const fn primary(&self) -> Option<usize> {
        self.primary
    }

    // ---- the application

    fn call(&mut self, pending: PendingCall, call: ApplicationCall) {
        let Some(primary) = self.primary else { return };
        self.last_call += 1;
        let id = CallId(self.last_call);
        self.pending.insert(id, pending);
        self.input(primary, VolumeInput::Call { id, call });
    }

    pub(super) fn write(&mut self, block: u64, sync: bool) {
        let block = block % BLOCKS;
        if self.primary.is_none() {
            return;
        }
        self.last_tag += 1;
        let tag = self.last_tag;
        let history = self.history.entry(block).or_default();
        history.writes.push(tag);
        let index = history.writes.len() - 1;
        let content = Block::whole(tag);
        self.call(
            PendingCall::Write { block, index, sync },
            ApplicationCall::Write { block, content, sync },
        );
    }

    pub(super) fn barrier(&mut self) {
        let id = CallId(self.last_call + 1);
        self.covered.insert(id, self.returned.clone());
        self.call(PendingCall::Barrier, ApplicationCall::Barrier);
    }

    pub(super) fn read(&mut self, block: u64) {
        self.call(PendingCall::Read, ApplicationCall::Read { block: block % BLOCKS });
    }

    fn answered(&mut self, node: usize, id: CallId, answer: CallAnswer) {
        let Some(pending) = self.pending.remove(&id) else { return };
        let done = answer == CallAnswer::Done;
        if !done || self.primary != Some(node) {
            self.covered.remove(&id);
            return;
        }
        self.answered += 1;
        match pending {
            PendingCall::Write { block, index, sync } => {
                let last = self.returned.entry(block).or_default();
                *last = (*last).max(index);
                if sync {
                    self.make_safe(block, index);
                }
            }
            PendingCall::Barrier => {
                for (block, index) in self.covered.remove(&id).unwrap_or_default() {
                    self.make_safe(block, index);
                }
            }
            PendingCall::Read => {}
        }
    }

    fn make_safe(&mut self, block: u64, index: usize) {
        let history = self.history.entry(block).or_default();
        history.safe = history.safe.max(Some(index));
    }

    /// Checks that the copy of a new primary holds every acknowledged write.
    fn check_survivor(&mut self, node: usize) {
        for block in 0..BLOCKS {
            let content = self.nodes[node].disk.peek(block);
            let history = self.history.entry(block).or_default();
            let from = history.safe.unwrap_or(0);
            for sector in 0..SECTORS {
                let value = content.0[sector];
                let old = history.safe.is_none()
                    && (value == 0 && history.base.is_empty()
                        || history.base.iter().any(|block| block.0[sector] == value));
                if !old && !history.writes[from.min(history.writes.len())..].contains(&value) {
                    self.violations.push(format!(
                        "block {block} of node {node} holds {value}, acknowledged was {:?} of {:?}",
                        history.safe, history.writes
                    ));
                    break;
                }
            }
            // A write that is only in the cache may still be lost, so the block may revert to an
            // older write.
            let mut base = vec![content];
            if self.nodes[node].disk.durable(block) != content {
                base.push(self.nodes[node].disk.durable(block));
                let since = from.min(history.writes.len());
                base.extend(history.writes[since..].iter().map(|tag| Block::whole(*tag)));
                if history.safe.is_none() {
                    base.append(&mut history.base);
                    base.push(Block::default());
                }
            }
            *history = History { base, writes: Vec::new(), safe: None };
        }
        self.returned.clear();
        self.covered.clear();
        self.pending.clear();
    }

    // ---- faults

    /// Kills a node's process. With `power`, also loses all data that are not durable.
    pub(super) fn kill(&mut self, node: usize, power: bool) {
        let promoting =
            self.primary == Some(node) && matches!(self.role(node), VolumeRole::Target(_));
        if promoting && self.contract == BarrierAcknowledgement::Received {
            // Skip this kill, because the surviving node has not flushed the writes that it
            // received. Havre does not promise to survive a second failure at that point.
            return;
        }
        if self.nodes[node].volume.take().is_none() {
            return;
        }
        self.nodes[node].life += 1;
        self.nodes[node].generation = None;
        if power {
            self.nodes[node].disk.power_cut();
        } else {
            self.nodes[node].disk.process_crash();
        }
        self.cut_stream();
        let follower = self.primary != Some(node);
        if follower && self.contract == BarrierAcknowledgement::Received {
            // Under this contract, the target acknowledges writes before they are durable. Killing
            // it may lose them, as documented, so its copy must not be promoted.
            self.nodes[node].consistent = false;
        }
        if !follower {
            self.primary = None;
            self.pending.clear();
        }
        let delay = 5_000 + self.rng.below(self.profile.restart_us);
        self.at(delay, PairEvent::Restart { node });
    }

    /// Fences the primary, so that it may no longer complete changes.
    pub(super) fn fence(&mut self) {
        if let Some(primary) = self.primary {
            self.command(primary, VolumeRequest::Fence);
        }
    }

    pub(super) fn cut_stream(&mut self) {
        if let Some(connection) = self.connection.take() {
            self.at(100, PairEvent::Closed { connection, to: 0 });
            self.at(100, PairEvent::Closed { connection, to: 1 });
        }
    }

    /// Promotes the surviving node if there is no primary.
    pub(super) fn fail_over(&mut self) {
        if self.primary.is_some() {
            return;
        }
        self.choose_roles();
    }

    // ---- time

    fn step(&mut self) -> bool {
        let next = self.events.first_key_value().map(|((at, _), _)| *at);
        let deadline = (0..2).filter_map(|node| self.deadline(node)).min();
        match (next, deadline) {
            (None, None) => return false,
            (Some(at), deadline) if deadline.is_none_or(|due| at.as_micros() <= due) => {
                self.now = self.now.max(at);
                if let Some((_, event)) = self.events.pop_first() {
                    self.happen(event);
                }
            }
            (_, Some(due)) => {
                self.now = self.now.max(SimTime::from_micros(due));
                self.timeouts();
            }
            (Some(_), None) => {}
        }
        self.check_dirty_regions();
        true
    }

    /// Returns the next deadline of a node, in microseconds of true time, rounded up.
    fn deadline(&self, node: usize) -> Option<u64> {
        let at = self.nodes[node].volume.as_ref()?.deadline()?;
        Some(at.as_nanos().saturating_sub(7_000_000_000 * node as u64).div_ceil(1_000))
    }

    fn timeouts(&mut self) {
        for node in 0..2 {
            let now = self.local(node);
            let mut out = Out::new();
            if let Some(volume) = &mut self.nodes[node].volume
                && volume.deadline().is_some_and(|due| due <= now)
            {
                volume.handle_timeout(now, &mut out);
                let next = volume.deadline();
                assert!(next.is_none_or(|next| next > now), "deadlines move on: {:?}", next);
            }
            self.perform(node, out);
        }
    }

    fn happen(&mut self, event: PairEvent) {
        match event {
            PairEvent::Disk { node, life, id, ticket } => {
                if self.nodes[node].life == life
                    && let Some(done) = self.nodes[node].disk.complete(ticket)
                {
                    self.input(node, VolumeInput::Disk { id, done });
                    self.completed(node);
                }
            }
            PairEvent::Frame { connection, to, frame } => {
                if self.connection == Some(connection) {
                    self.input(to, VolumeInput::Frame(frame));
                }
            }
            PairEvent::Open { connection, target } => {
                let source = 1 - target;
                if self.nodes[target].volume.is_none() {
                    return;
                }
                if self.nodes[source].volume.is_none() {
                    let reason = "connection refused".into();
                    self.input(target, VolumeInput::Disconnected { reason });
                    return;
                }
                self.connection = Some(connection);
                self.arrival = [self.now; 2];
                self.input(source, VolumeInput::Connected);
                self.input(target, VolumeInput::Connected);
            }
            PairEvent::Closed { connection, to } => {
                // Do not report the close of a connection that a newer connection has replaced.
                if self.connection.is_none() && connection == self.last_connection {
                    let reason = "the connection was cut".into();
                    self.input(to, VolumeInput::Disconnected { reason });
                }
            }
            PairEvent::Standalone { number } => self.go_standalone(number),
            PairEvent::Restart { node } => {
                if self.nodes[node].volume.is_none() {
                    self.start(node);
                }
            }
        }
    }

    /// Checks the copy of a new primary as soon as its volume serves. Each new primary is checked
    /// only once.
    fn completed(&mut self, node: usize) {
        if self.primary == Some(node)
            && self.checked_life != (node, self.nodes[node].life, self.failovers)
            && matches!(self.role(node), VolumeRole::Source(_))
        {
            self.checked_life = (node, self.nodes[node].life, self.failovers);
            self.check_survivor(node);
        }
    }

    pub(super) fn run_for(&mut self, micros: u64) {
        let end = self.now.plus_micros(micros);
        while self.events.first_key_value().is_some_and(|((at, _), _)| *at <= end)
            || (0..2).any(|node| self.deadline(node).is_some_and(|due| due <= end.as_micros()))
        {
            if !self.violations.is_empty() || !self.step() {
                return;
            }
        }
        self.now = end;
    }

    // ---- checks

    /// Checks the dirty regions. If the copies differ in a region, at least one node must have
    /// durably marked that region as dirty.
    fn check_dirty_regions(&mut self) {
        if !self.paired {
            return;
        }
        let marked = |node: &PairNode, region: u64| {
            node.disk.durable(INTENT_LOG + region) != Block::default()
                || node.disk.durable(INTENT_LOG + REGIONS) != Block::default()
        };
        for region in 0..REGIONS {
            let blocks = region * REGION_BLOCKS..(region + 1) * REGION_BLOCKS;
            let [a, b] = &self.nodes;
            let differs = blocks.clone().any(|block| {
                a.disk.peek(block) != b.disk.peek(block)
                    || a.disk.durable(block) != b.disk.durable(block)
            });
            if differs && !marked(a, region) && !marked(b, region) {
                self.violations
                    .push(format!("region {region} differs but is not dirty on either node"));
            }
        }
    }

    /// Checks that both copies are equal.
    pub(super) fn check_equal(&mut self) {
        for block in 0..BLOCKS {
            let [a, b] = &self.nodes;
            let (here, there) = (a.disk.peek(block), b.disk.peek(block));
            if here != there {
                self.violations.push(format!("block {block}: {here:?} here, {there:?} there"));
            }
        }
    }

    /// Returns the number of regions that are dirty in at least one of the two logs.
    pub(super) fn dirty_regions(&self) -> usize {
        let marked =
            |node: &PairNode, place: u64| node.disk.peek(INTENT_LOG + place) != Block::default();
        (0..=REGIONS).filter(|place| self.nodes.iter().any(|node| marked(node, *place))).count()
    }

    /// Returns whether the pair is in sync, with one source and one target.
    pub(super) fn is_whole(&self) -> bool {
        self.primary.is_some_and(|primary| {
            self.role(primary) == VolumeRole::Source(SourceMode::InSync)
                && self.role(1 - primary) == VolumeRole::Target(TargetState::Following)
        })
    }
}
