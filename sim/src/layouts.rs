//! Simulates membership changes. Any number of nodes and witnesses run the state machines that
//! ship, while administrators add, replace and remove members at random. Power cuts and partitions
//! strike at every step of a change, and replaced machines come back.
//!
//! A run fails if two machines hold the virtual IP address, if a write is acknowledged on a copy
//! that lacks an earlier write, or if a committed change is lost. After the faults end, the cluster
//! must also become protected again. `checks` has the rules for the verdict during a change.
//!
//! In every tenth run, an *impatient* administrator runs `prim` on each node without a peer.
//! That may lose writes, but the witness must still prevent two primaries. These runs have more
//! changes of the witness, and more partitions between the nodes.
//!
//! The data path is a model here (`volume`), because a change affects only which peer the data path
//! talks to.

mod administrator;
mod checks;
mod host;
mod volume;

use std::{collections::BTreeMap, path::Path, time::Duration};

use havre_core::{
    config::{cluster, layout::ClusterLayout},
    effect::ModuleCommand,
    ids::{ModuleId, NodeId},
    rng::Rng,
    time::Instant,
    wire::message::Message,
};

use self::host::LayoutHost;

const MODULE: ModuleId = ModuleId(1);
const TICK: Duration = Duration::from_millis(20);
/// Changes and faults happen between these times, in milliseconds. The run ends at `END_MS`.
const CHANGES_MS: (u64, u64) = (6_000, 40_000);
const END_MS: u64 = 150_000;

/// What a run has done.
#[derive(Debug, Clone, Copy, Default)]
pub struct LayoutTally {
    pub changes: u64,
    pub faults: u64,
    pub writes: u64,
}

/// A broken guarantee, with the events that led to it.
#[derive(Debug, Clone)]
pub struct LayoutFinding {
    pub text: String,
    pub timeline: Vec<String>,
}

struct TravellingDatagram {
    at: Instant,
    from: usize,
    /// The sender's address, and the address to which it was sent.
    addresses: (String, String),
    to: NodeId,
    message: Message,
}

struct LayoutWorld {
    rng: Rng,
    now: Instant,
    hosts: Vec<LayoutHost>,
    datagrams: Vec<TravellingDatagram>,
    /// The pairs of hosts that cannot communicate, and until when.
    cuts: BTreeMap<(usize, usize), Instant>,
    /// The address from which each host has last accepted a datagram of each member.
    heard_at: BTreeMap<(usize, NodeId), String>,
    /// The text of the module's `userconfig.xml`.
    module: String,
    /// Whether the cluster may lack a witness. A partition would then cause a documented split
    /// brain.
    may_lack_witness: bool,
    is_impatient: bool,
    /// The number of acknowledged writes.
    acknowledged: u64,
    /// The committed layouts, each with the host that proposed it.
    committed: Vec<(ClusterLayout, usize)>,
    proposed: Vec<ClusterLayout>,
    /// Whether the last change was refused because the module runs on the wrong node.
    is_switchover_advised: bool,
    /// For each host, since when its verdict has been misleading.
    misled_since: BTreeMap<usize, Instant>,
    tally: LayoutTally,
    timeline: Vec<String>,
    failure: Option<String>,
}

/// Runs the cluster, the changes and the faults that `seed` determines.
///
/// # Errors
/// A guarantee is broken.
pub fn run(seed: u64) -> Result<LayoutTally, LayoutFinding> {
    let mut world = LayoutWorld::new(seed);
    while world.failure.is_none() {
        world.tick();
        let is_calm = world.now > Instant::from_millis(CHANGES_MS.1 + 10_000);
        if is_calm && (world.is_impatient || world.is_complete()) {
            return Ok(world.tally);
        }
        if world.now > Instant::from_millis(END_MS) {
            let hosts: Vec<String> = world.hosts.iter().map(|it| it.describe(world.now)).collect();
            world.fail(format!("the cluster is not protected again: {}", hosts.join(" | ")));
        }
    }
    Err(LayoutFinding { text: world.failure.unwrap_or_default(), timeline: world.timeline })
}

impl LayoutWorld {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::new(seed);
        let (may_lack_witness, is_replicated) = (rng.below(5) == 0, rng.below(4) > 0);
        let has_witness = !may_lack_witness || rng.below(2) == 0;
        let witness = if has_witness { r#"<witness addr="10.0.0.3"/>"# } else { "" };
        let xml = format!(
            r#"<cluster><lans><lan name="lan"><node name="a" addr="10.0.0.1"/>
            <node name="b" addr="10.0.0.2"/></lan></lans>{witness}</cluster>"#
        );
        let cluster = cluster::parse(Path::new("simulated"), &xml).expect("it is valid").value;
        let rfs =
            if is_replicated { r#"<rfs async="none"><replicated dir="/d"/></rfs>"# } else { "" };
        let module = format!(
            r#"<safe><service mode="mirror" boot="auto">
            <heart pulse="200ms" timeout="2s"><heartbeat name="lan"/></heart>
            <vip><interface_list><interface check="off"><real_interface>
            <virtual_addr addr="10.0.0.250" netmask="255.255.255.0" check="off"/>
            </real_interface></interface></interface_list></vip>{rfs}</service></safe>"#
        );
        let members = cluster.node_ids().chain(has_witness.then_some(NodeId::WITNESS));
        let founder = |id| LayoutHost::new(id, ClusterLayout(cluster.clone()), true);
        Self {
            rng,
            now: Instant::ZERO,
            hosts: members.map(founder).collect(),
            datagrams: Vec::new(),
            cuts: BTreeMap::new(),
            heard_at: BTreeMap::new(),
            module,
            may_lack_witness,
            is_impatient: seed.is_multiple_of(10) && !may_lack_witness,
            acknowledged: 0,
            committed: vec![(ClusterLayout(cluster), 0)],
            proposed: Vec::new(),
            is_switchover_advised: false,
            misled_since: BTreeMap::new(),
            tally: LayoutTally::default(),
            timeline: Vec::new(),
            failure: None,
        }
    }

    fn tick(&mut self) {
        self.now += TICK;
        if self.now == Instant::from_millis(500) {
            self.command(0, ModuleCommand::Prim { full_resync: false, force: false });
            self.command(1, ModuleCommand::Start);
        }
        let now = self.now;
        self.cuts.retain(|_, until| *until > now);
        let arrived: Vec<_> = self.datagrams.extract_if(.., |it| it.at <= now).collect();
        arrived.iter().for_each(|datagram| self.deliver(datagram));
        for host in 0..self.hosts.len() {
            self.run_host(host);
            self.run_volume(host);
        }
        self.administer();
        self.check_verdicts();
        if self.rng.below(400) == 0 {
            self.strike();
        }
        let holders: Vec<usize> =
            (0..self.hosts.len()).filter(|it| self.hosts[*it].holds_address()).collect();
        if holders.len() > 1 {
            self.fail(format!("two primaries: hosts {holders:?} hold the virtual IP address"));
        }
    }

    fn is_changing_time(&self) -> bool {
        (Instant::from_millis(CHANGES_MS.0)..Instant::from_millis(CHANGES_MS.1)).contains(&self.now)
    }

    /// Cuts the power of a host, cuts a link, or isolates a host, for up to 8 s. Sometimes a host
    /// dies for good.
    fn strike(&mut self) {
        if !self.is_changing_time() {
            return;
        }
        let (one, other) = (self.pick(self.hosts.len()), self.pick(self.hosts.len()));
        let until = self.now + Duration::from_millis(100 + self.rng.below(8_000));
        self.tally.faults += 1;
        match self.pick(3) {
            0 if self.pick(6) == 0 => self.destroy(one),
            1 if !self.may_lack_witness => self.cut(one, other, until),
            2 if !self.may_lack_witness => {
                (0..self.hosts.len()).for_each(|it| self.cut(one, it, until))
            }
            _ => self.cut_power(one, until),
        }
    }

    /// Cuts a host off from every node, but not from the witnesses.
    fn cut_from_nodes(&mut self, host: usize) {
        let until = self.now + Duration::from_secs(6);
        self.tally.faults += 1;
        for other in 0..self.hosts.len() {
            if self.hosts[other].id != NodeId::WITNESS {
                self.cut(host, other, until);
            }
        }
    }

    fn cut(&mut self, one: usize, other: usize, until: Instant) {
        self.note(one, &format!("is cut off from host {other} until {until}"));
        self.cuts.insert((one.min(other), one.max(other)), until);
    }

    fn are_connected(&self, one: usize, other: usize) -> bool {
        !self.cuts.contains_key(&(one.min(other), one.max(other)))
    }

    fn pick(&mut self, count: usize) -> usize {
        self.rng.below(count as u64) as usize
    }

    fn note(&mut self, host: usize, text: &str) {
        let LayoutHost { id, arrival, .. } = &self.hosts[host];
        self.timeline.push(format!("{} host {host} ({id}, joined in {arrival}) {text}", self.now));
    }

    fn fail(&mut self, text: String) {
        self.failure.get_or_insert(format!("at {}: {text}", self.now));
    }
}
