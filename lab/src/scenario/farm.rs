//! Observes the farm of a scenario: which clients each node's packet filter accepts, which nodes
//! can reach each other, and what happens to the clients' connections. Clients are divided into 256
//! *buckets*, and a filter accepts whole buckets.
//!
//! When a connection breaks, it is classified only after a short delay, which leaves time to
//! observe the cause. The break is expected if the connection's node lost power, stopped its
//! application or was frozen. Any other break counts as a reset by a node.

mod clients;
mod filters;

use std::{collections::BTreeMap, path::Path, time::Duration};

use anyhow::Result;
use clients::{ClientEvent, ScenarioClients};
use filters::FilterObserver;
use havre_core::{config::module::RuleFilter, filter::hash, members::BucketSet};
use havre_sim::{
    conditions::ScenarioMachines,
    expect::Condition,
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

/// The largest farm that one host can run in real time.
const NODES_MAX: u8 = 8;
/// If a link loses at least this many frames per million, the two nodes count as unable to reach
/// each other. The simulator uses the same value.
const UNREACHABLE_PPM: u32 = 60_000;
/// The delay before a broken connection is classified. The delay is needed because the cause may be
/// noticed later than the break.
const CLASSIFY_AFTER: Duration = Duration::from_millis(700);
/// How long the other nodes may take to notice that a daemon is back. The simulator uses the same
/// value.
const KNOWN_AGAIN: Duration = Duration::from_secs(2);

/// Returns an explanation if the farm is too large for the laboratory.
pub(super) fn too_large(setup: &ClusterSetup) -> Option<String> {
    let nodes = setup.farm.as_ref()?.nodes;
    (nodes > NODES_MAX).then(|| {
        format!(
            "not possible here: a farm of {nodes} nodes; one host can run at most {NODES_MAX} \
             nodes in real time, and with more nodes the result would depend on the host's CPUs"
        )
    })
}

/// Returns the farm's module: web servers, with start and stop scripts that a scenario can make
/// fail.
pub(super) fn module(
    setup: &ClusterSetup,
    farm: &FarmSetup,
    program: &Path,
    scale: f64,
) -> ModuleSpec {
    let server = WebServer::Own(program.to_owned());
    // The filters are polled, so a scenario must be able to make a restart last.
    let seconds = Duration::from_micros(setup.script_us.0).as_secs_f64() * scale;
    let scripts = server.scripts(false).into_iter().map(|(name, text)| {
        let kind = name.trim_end_matches("_both").to_owned();
        (name, format!("#!/bin/sh\n{SCRIPTS}\ntake {kind}\nsleep {seconds:.3}\n{text}"))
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

/// A client notices a reset only at its next request. The node that sent the reset may have given
/// up the client's bucket this long before.
const NOTICED_WITHIN: Duration = Duration::from_millis(500);

/// Tracks which node takes which clients, and which nodes can reach each other.
#[derive(Debug)]
pub(super) struct FarmObserver {
    filters: FilterObserver,
    clients: ScenarioClients,
    connections: BTreeMap<u32, ClientConnection>,
    broken: Vec<ConnectionBreak>,
    /// The shares that nodes have had lately, each with the time at which it changed.
    former_shares: Vec<(HostId, BucketSet, SimTime)>,
    /// Lines for the timeline.
    notes: Vec<String>,
    /// For each pair of nodes, the last time at which they could not reach each other.
    apart_at: BTreeMap<(HostId, HostId), SimTime>,
    /// For each node, the last time at which it was frozen or lost its power, application, address
    /// or packet filter.
    disturbed_at: BTreeMap<HostId, SimTime>,
    /// For each node, the last time at which its daemon was not running.
    daemon_down_at: BTreeMap<HostId, SimTime>,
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
    /// Another node, if any, that was accepting new clients from this client's bucket when the
    /// connection broke.
    by: Option<HostId>,
}

impl FarmObserver {
    pub(super) fn new(stage: &ScenarioCluster, farm: &FarmSetup, scale: f64) -> Result<Self> {
        Ok(Self {
            filters: FilterObserver::open(stage)?,
            clients: ScenarioClients::start(stage, farm.clients_every, scale)?,
            connections: BTreeMap::new(),
            broken: Vec::new(),
            former_shares: Vec::new(),
            notes: Vec::new(),
            apart_at: BTreeMap::new(),
            disturbed_at: BTreeMap::new(),
            daemon_down_at: BTreeMap::new(),
        })
    }

    /// Starts or stops the arrival of new clients.
    pub(super) fn switch(&self, on: bool) {
        self.clients.switch(on);
    }

    /// Returns the number of requests that were answered.
    pub(super) fn answered(&self) -> u64 {
        self.clients.answered()
    }

    /// Returns the buckets for which a node accepts new clients now.
    pub(super) fn taken(&self, host: HostId) -> BucketSet {
        self.filters.taken(host)
    }

    /// Returns how long two nodes have been able to reach each other without interruption.
    pub(super) fn joined_for(&self, one: HostId, other: HostId, now: SimTime) -> Duration {
        let apart = self.apart_at.get(&(one.min(other), one.max(other)));
        now.since(apart.copied().unwrap_or(SimTime::ZERO))
    }

    /// Returns whether any client has a connection to this node.
    fn is_connected(&self, host: HostId) -> bool {
        self.connections.values().any(|connection| connection.host == host)
    }

    /// Remembers a fact if it can explain why a connection breaks.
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

    /// Returns the facts that have occurred since the previous poll.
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
                self.daemon_down_at.insert(*host, now);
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
        // The filters are read last, so that they already show the node that broke a connection.
        let events = self.clients.events();
        let before: BTreeMap<_, _> = nodes.iter().map(|host| (*host, self.taken(*host))).collect();
        let changed = self.filters.look(stage, holds)?;
        self.former_shares.retain(|(_, _, until)| now.since(*until) < NOTICED_WITHIN);
        self.former_shares.extend(changed.iter().map(|host| (*host, before[host], now)));
        let mut facts: Vec<Fact> = changed.into_iter().map(Fact::Filtered).collect();
        for event in events {
            facts.extend(self.take(stage, event, now));
        }
        facts.extend(self.judge_breaks(now, CLASSIFY_AFTER));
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
                // A refusal means that a node's filter accepted the client while the application
                // was not running. Look for that node. If its filter has closed since, report the
                // client's machine (`HostId::C`) as a placeholder.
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
                let mut former = self.former_shares.iter();
                let former =
                    former.rfind(|(host, had, _)| *host != connection.host && had.contains(bucket));
                let by = self.taker(stage, bucket, Some(connection.host));
                let by = by.or(former.map(|(host, ..)| *host));
                self.notes.push(format!(
                    "{} client {client:08x} from {from}, bucket {bucket}, connected since {}: \
                     {how}",
                    connection.host, connection.since
                ));
                self.broken.push(ConnectionBreak { client, connection, at: now, by });
                None
            }
        }
    }

    /// Classifies the connections that broke at least `age` ago.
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
        let unknown =
            (self.daemon_down_at.get(&host)).is_some_and(|when| at.since(*when) < KNOWN_AGAIN);
        if disturbed || unknown {
            Fact::Lost(client, host)
        } else {
            // If no other node accepts the client's bucket, the reset came from the node that was
            // serving the connection.
            Fact::Reset(client, host, by.unwrap_or(host))
        }
    }
}

/// Returns whether two nodes can reach each other in both directions on at least one network.
fn are_joined(stage: &ScenarioCluster, firewall: &LinkFaults, one: HostId, other: HostId) -> bool {
    let (one, other) = (stage.node(one), stage.node(other));
    let is_usable =
        |network, from, to| firewall.loss_of(MachineLink { network, from, to }) < UNREACHABLE_PPM;
    (0..stage.networks).any(|net| is_usable(net, one, other) && is_usable(net, other, one))
}

fn bucket_of(from: std::net::IpAddr) -> u8 {
    hash::bucket(RuleFilter::OnAddr, hash::PacketSource { addr: from, port: 0, ipid: 0 })
}

impl ScenarioRun<'_> {
    /// Reports what has happened in the farm since the previous poll.
    pub(super) fn look_at_farm(&mut self) -> Result<()> {
        let now = self.now();
        let Some(farm) = &mut self.farm else { return Ok(()) };
        let holds = |host| self.observer.holds_address(host);
        let facts = farm.look(&self.stage, &self.firewall, &holds, now)?;
        for note in std::mem::take(&mut farm.notes) {
            (self.log)(now, &note);
        }
        for fact in facts {
            self.fact(&fact);
        }
        Ok(())
    }

    /// Stops the clients and classifies the remaining broken connections. Called at the end of the
    /// run.
    pub(super) fn judge_clients(&mut self, now: SimTime) {
        let Some(farm) = &mut self.farm else { return };
        farm.clients.stop();
        for fact in farm.judge_breaks(now, Duration::ZERO) {
            self.fact(&fact);
        }
    }

    pub(super) fn is_connected(&self, host: HostId) -> bool {
        self.farm.as_ref().is_some_and(|farm| farm.is_connected(host))
    }

    /// Waits until the nodes have reported the shares that their filters accept for some time. A
    /// node reports a new share just before its filter has it, and a run may end in between.
    pub(super) fn await_reported_shares(&mut self) -> Result<()> {
        const STEADY: Duration = Duration::from_millis(300);
        const LIMIT: Duration = Duration::from_secs(5);
        let begun = std::time::Instant::now();
        let mut since = begun;
        while since.elapsed() < STEADY && begun.elapsed() < LIMIT {
            std::thread::sleep(super::CHECK_EVERY);
            self.look()?;
            let agrees = |host: &HostId| {
                let farm = self.stage.status(*host).and_then(|module| module.farm);
                let share = farm.and_then(|farm| Some(u32::from(farm.groups.first()?.share)));
                share.is_none_or(|share| share == self.buckets(*host).len())
            };
            if !(self.holds(Condition::SharesWhole) && self.stage.nodes().iter().all(agrees)) {
                since = std::time::Instant::now();
            }
        }
        Ok(())
    }
}
