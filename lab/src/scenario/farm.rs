//! A farm of a scenario: what the packet filters in the kernels take, which nodes hear each other,
//! and what becomes of the clients' connections.
//!
//! A connection that breaks is judged a moment later, when everything that explains it was seen:
//! that its node lost its power, stopped its application or stood still. What remains was reset by
//! another node.

mod clients;
mod filters;

use std::{collections::BTreeMap, path::Path, time::Duration};

use anyhow::Result;
use clients::{ClientEvent, ScenarioClients};
use filters::FilterObserver;
use havre_core::{
    config::module::RuleFilter,
    filter::hash,
    members::{BucketSet, buckets},
    status::{Phase, State},
};
use havre_sim::{
    fact::Fact,
    net::HostId,
    plan::{ClusterSetup, FarmSetup},
    time::SimTime,
};

use super::{
    ScenarioRun,
    stage::{SCRIPTS, ScenarioCluster},
};
pub(super) use crate::machines::farm::{MODULE, PORT};
use crate::machines::{
    cluster::ModuleSpec,
    farm::{FarmSpec, WebServer},
    firewall::{LinkFaults, MachineLink},
};

/// Nodes of a farm that one machine can carry in real time.
const NODES_MAX: u8 = 8;
/// Frames lost, per million, from which on two nodes do not count as hearing each other; as in the
/// simulator.
const ROUGH_PPM: u32 = 60_000;
/// Age at which a broken connection is judged: its cause may be noticed later than the break.
const HINDSIGHT: Duration = Duration::from_millis(700);
/// Time in which the other nodes notice that a daemon is back; as in the simulator.
const KNOWN_AGAIN: Duration = Duration::from_secs(2);

/// Why a farm is too large to be built here, if it is.
pub(super) fn too_large(setup: &ClusterSetup) -> Option<String> {
    let nodes = setup.farm.as_ref()?.nodes;
    (nodes > NODES_MAX).then(|| {
        format!(
            "not possible here: a farm of {nodes} nodes; one machine carries {NODES_MAX} in real \
             time, and more would be judged by its processors"
        )
    })
}

/// The module of a farm: web servers, started by scripts that a scenario can make fail.
pub(super) fn module(
    setup: &ClusterSetup,
    farm: &FarmSetup,
    program: &Path,
    scale: f64,
) -> ModuleSpec {
    let server = WebServer::Own(program.to_owned());
    let scripts = server.scripts(false).into_iter().map(|(name, text)| {
        let kind = name.trim_end_matches("_both").to_owned();
        (name, format!("#!/bin/sh\n{SCRIPTS}\ntake {kind}\n{text}"))
    });
    let names = setup.nodes().into_iter().map(|host| host.name().to_owned());
    let timeout_pulses = setup.timeout.as_millis() / setup.pulse.as_millis().max(1);
    let spec = FarmSpec {
        networks: setup.nets.clamp(1, 2),
        powers: names.zip(farm.powers.iter().copied()).collect(),
        pulse: setup.pulse.mul_f64(scale),
        lost_counts: (u32::try_from(timeout_pulses).unwrap_or(u32::MAX), farm.leader_pulses),
        scripts: scripts.collect(),
        ..FarmSpec::of(usize::from(farm.nodes), Some("vmac_invisible"), &server)
    };
    spec.module()
}

/// Which node takes which clients, and which nodes hear each other.
#[derive(Debug)]
pub(super) struct FarmObserver {
    filters: FilterObserver,
    clients: ScenarioClients,
    connections: BTreeMap<u32, ClientConnection>,
    broken: Vec<ConnectionBreak>,
    /// Lines for the timeline.
    notes: Vec<String>,
    /// When two nodes were last unable to hear each other.
    apart_at: BTreeMap<(HostId, HostId), SimTime>,
    /// When a node last lost its power, its application, its address or its filter, or stood still.
    disturbed_at: BTreeMap<HostId, SimTime>,
    /// When a node was last without a daemon.
    silent_at: BTreeMap<HostId, SimTime>,
}

/// A client's connection on a node.
#[derive(Debug, Clone, Copy)]
struct ClientConnection {
    host: HostId,
    since: SimTime,
}

/// A connection that broke.
#[derive(Debug, Clone, Copy)]
struct ConnectionBreak {
    client: u32,
    connection: ClientConnection,
    at: SimTime,
    /// Another node that took new clients of the same bucket at that time.
    by: Option<HostId>,
}

impl FarmObserver {
    pub(super) fn new(stage: &ScenarioCluster, farm: &FarmSetup, scale: f64) -> Result<Self> {
        Ok(Self {
            filters: FilterObserver::open(stage)?,
            clients: ScenarioClients::start(stage, farm.clients_every, scale)?,
            connections: BTreeMap::new(),
            broken: Vec::new(),
            notes: Vec::new(),
            apart_at: BTreeMap::new(),
            disturbed_at: BTreeMap::new(),
            silent_at: BTreeMap::new(),
        })
    }

    /// Starts or stops the arrival of new clients.
    pub(super) fn switch(&self, on: bool) {
        self.clients.switch(on);
    }

    /// Requests that were answered.
    pub(super) fn answered(&self) -> u64 {
        self.clients.answered()
    }

    /// The buckets in which a node takes new clients now.
    pub(super) fn taken(&self, host: HostId) -> BucketSet {
        self.filters.taken(host)
    }

    /// For how long two nodes have heard each other.
    pub(super) fn joined_for(&self, one: HostId, other: HostId, now: SimTime) -> Duration {
        let apart = self.apart_at.get(&(one.min(other), one.max(other)));
        now.since(apart.copied().unwrap_or(SimTime::ZERO))
    }

    /// Whether a client's connection is on a node.
    fn is_connected(&self, host: HostId) -> bool {
        self.connections.values().any(|connection| connection.host == host)
    }

    /// Notes what explains the end of a connection.
    pub(super) fn note(&mut self, now: SimTime, fact: &Fact) {
        if let Fact::PoweredOff(host, _)
        | Fact::AppStopped(host, _)
        | Fact::AddressRemoved(host)
        | Fact::Paused(host)
        | Fact::Resumed(host) = fact
        {
            self.disturbed_at.insert(*host, now);
        }
    }

    /// What has happened since the last look.
    fn look(
        &mut self,
        stage: &ScenarioCluster,
        firewall: &LinkFaults,
        holds: &dyn Fn(HostId) -> bool,
        now: SimTime,
    ) -> Result<Vec<Fact>> {
        let nodes = stage.nodes();
        for host in nodes {
            if !stage.cluster.runs(stage.node(*host)) {
                self.silent_at.insert(*host, now);
            }
            if !self.filters.is_attached(*host) {
                self.disturbed_at.insert(*host, now);
            }
        }
        for (index, one) in nodes.iter().enumerate() {
            for other in &nodes[..index] {
                if !are_joined(stage, firewall, *one, *other) {
                    self.apart_at.insert((*other, *one), now);
                }
            }
        }
        let mut facts: Vec<Fact> =
            self.filters.look(stage, holds)?.into_iter().map(Fact::Filtered).collect();
        for event in self.clients.event() {
            facts.extend(self.take(stage, event, now));
        }
        facts.extend(self.judge_breaks(now, HINDSIGHT));
        Ok(facts)
    }

    fn taker(&self, stage: &ScenarioCluster, bucket: u8, not: Option<HostId>) -> Option<HostId> {
        let takes = |host: &HostId| Some(*host) != not && self.taken(*host).contains(bucket);
        stage.nodes().iter().copied().find(takes)
    }

    fn take(&mut self, stage: &ScenarioCluster, event: ClientEvent, now: SimTime) -> Option<Fact> {
        match event {
            ClientEvent::Taken(client, node) => {
                let host = stage.nodes().iter().copied().find(|host| host.name() == node)?;
                self.connections.insert(client, ClientConnection { host, since: now });
                Some(Fact::Taken(client, vec![host]))
            }
            ClientEvent::Refused(client, from) => {
                // The node whose filter accepts this bucket has no application. If no filter
                // accepts it now, one did a moment ago; `C` stands for that node.
                let by = self.taker(stage, bucket_of(from), None).unwrap_or(HostId::C);
                Some(Fact::TurnedAway(client, by))
            }
            ClientEvent::Ended(client) => {
                self.connections.remove(&client);
                None
            }
            ClientEvent::Broken(client, from, how) => {
                let connection = self.connections.remove(&client)?;
                let bucket = bucket_of(from);
                let by = self.taker(stage, bucket, Some(connection.host));
                self.notes.push(format!(
                    "{} client {client:08x} from {from}, bucket {bucket}, there since {}: {how}",
                    connection.host, connection.since
                ));
                self.broken.push(ConnectionBreak { client, connection, at: now, by });
                None
            }
        }
    }

    /// Judges the connections that broke at least `age` ago.
    fn judge_breaks(&mut self, now: SimTime, age: Duration) -> Vec<Fact> {
        let old = |one: &ConnectionBreak| now.since(one.at) >= age;
        let (due, later) = std::mem::take(&mut self.broken).into_iter().partition(old);
        self.broken = later;
        let due: Vec<ConnectionBreak> = due;
        due.into_iter().map(|one| self.judge(one)).collect()
    }

    fn judge(&self, ConnectionBreak { client, connection, at, by }: ConnectionBreak) -> Fact {
        let host = connection.host;
        let disturbed = self.disturbed_at.get(&host).is_some_and(|when| *when >= connection.since);
        let unknown = (self.silent_at.get(&host)).is_some_and(|when| at.since(*when) < KNOWN_AGAIN);
        if disturbed || unknown {
            Fact::Lost(client, host)
        } else {
            // If nobody else takes its bucket, its own node has reset it.
            Fact::Reset(client, host, by.unwrap_or(host))
        }
    }
}

/// Whether two nodes hear each other on some network, both ways.
fn are_joined(stage: &ScenarioCluster, firewall: &LinkFaults, one: HostId, other: HostId) -> bool {
    let (one, other) = (stage.node(one), stage.node(other));
    let smooth =
        |network, from, to| firewall.loss_of(MachineLink { network, from, to }) < ROUGH_PPM;
    (0..stage.networks).any(|net| smooth(net, one, other) && smooth(net, other, one))
}

fn bucket_of(from: std::net::IpAddr) -> u8 {
    hash::bucket(RuleFilter::OnAddr, hash::PacketSource { addr: from, port: 0, ipid: 0 })
}

impl ScenarioRun<'_> {
    /// Reports what has happened to the farm since the last look.
    pub(super) fn look_at_farm(&mut self) -> Result<()> {
        let now = self.now();
        let Some(farm) = &mut self.farm else { return Ok(()) };
        let holds = |host| self.senses.holds_address(host);
        let facts = farm.look(&self.stage, &self.firewall, &holds, now)?;
        for note in std::mem::take(&mut farm.notes) {
            (self.tell)(now, &note);
        }
        for fact in facts {
            self.fact(&fact);
        }
        Ok(())
    }

    /// At the end of the run: stops the clients and judges the remaining breaks.
    pub(super) fn judge_clients(&mut self, now: SimTime) {
        let Some(farm) = &mut self.farm else { return };
        farm.clients.stop();
        for fact in farm.judge_breaks(now, Duration::ZERO) {
            self.fact(&fact);
        }
    }

    /// The buckets in which a node takes new clients now.
    pub(super) fn taken(&self, host: HostId) -> BucketSet {
        self.farm.as_ref().map_or(BucketSet::EMPTY, |farm| farm.taken(host))
    }

    pub(super) fn is_connected(&self, host: HostId) -> bool {
        self.farm.as_ref().is_some_and(|farm| farm.is_connected(host))
    }

    /// Whether every bucket is taken by exactly one node.
    pub(super) fn shares_whole(&self) -> bool {
        let taken: Vec<_> = self.stage.nodes().iter().map(|host| self.taken(*host)).collect();
        buckets().all(|bucket| taken.iter().filter(|set| set.contains(bucket)).count() == 1)
    }

    /// Whether every bucket is taken by exactly one node, and the nodes that serve have shares as
    /// equal as possible.
    pub(super) fn shares_even(&self) -> bool {
        let nodes = self.stage.nodes().iter().copied();
        let up = nodes.filter(|host| self.shows(*host, State::Up, Some(Phase::Ready)));
        let shares: Vec<u32> = up.map(|host| self.taken(host).len()).collect();
        let (least, most) = (shares.iter().min(), shares.iter().max());
        let spread = most.copied().unwrap_or(0) - least.copied().unwrap_or(0);
        self.shares_whole() && spread <= if shares.len() <= 7 { 1 } else { 2 }
    }
}
