//! Simulates the clients of a farm and the packet filter of each node.
//!
//! All nodes of a farm share one virtual IP address, so a client's packets reach every node
//! (`vmac_invisible`). Each client is hashed to a *bucket*, and each bucket is owned by a node.
//! Each node's kernel filters packets with its own table of bucket owners. The owner of a bucket
//! accepts new connections. It also resets connections that it does not know, unless another node
//! may still hold them.

use std::{collections::BTreeMap, net::IpAddr, path::Path, time::Duration};

use havre_core::{
    config::{
        cluster,
        module::{self, ServiceMode},
    },
    effect::{NodeInput, ScriptName},
    filter::{
        FilterEvent, FilterTable,
        explain::{Explanation, PacketQuestion, explain},
        hash::PacketSource,
    },
    members::BucketSet,
    module::ModuleSetup,
    node::NodeConfig,
};

use crate::{
    chance::{Chance, DrawPurpose},
    direct::{DirectEngine, MODULE, event::SimulatedEvent, machine::node_of, os::ApplicationState},
    fact::Fact,
    net::{HostId, NETS_MAX},
    plan::{ClusterSetup, FarmSetup},
    time::{SimTime, micros},
};

/// The maximum number of clients that are waiting to connect.
const WAITING_MAX: usize = 64;
/// The interval between two connection attempts of a client.
const RETRY: Duration = Duration::from_millis(250);
/// The interval between two packets of a connection.
const PACKET: Duration = Duration::from_millis(100);
/// The time that other nodes may need to detect that a node's daemon is running again.
const REJOIN_TIME: Duration = Duration::from_secs(2);
/// The interval at which a node receives a report about its connections.
const REPORT_PERIOD: Duration = Duration::from_secs(1);
/// At or above this loss rate, in messages per million, two nodes count as disconnected.
const ROUGH_PPM: u32 = 60_000;
/// At or above this delay, in microseconds, two nodes count as disconnected.
const SLOW_US: u64 = 40_000;

/// The virtual IP address of the farm.
const ADDRESS: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 100));

/// The clients of a farm, and the time at which each pair of nodes was last disconnected.
#[derive(Debug, Clone)]
pub(super) struct FarmClients {
    chance: Chance,
    turns: u64,
    waiting: Vec<(u32, SimTime)>,
    connections: Vec<SimulatedConnection>,
    disconnected_at: BTreeMap<(HostId, HostId), SimTime>,
    /// For each node, the last time at which its machine or its daemon was not running. The node
    /// sent no heartbeats then.
    down_at: BTreeMap<HostId, SimTime>,
}

#[derive(Debug, Clone)]
struct SimulatedConnection {
    client: u32,
    host: HostId,
    /// The node's counters `app_lives` and `address_sets`, as they were when the client connected.
    /// They change when the application stops or the virtual IP is set again. Either change ends
    /// the connection.
    life: (u32, u32),
    ends: SimTime,
}

impl FarmClients {
    pub(super) const fn new(seed: u64) -> Self {
        Self {
            chance: Chance::new(seed, DrawPurpose::Load, 1),
            turns: 0,
            waiting: Vec::new(),
            connections: Vec::new(),
            disconnected_at: BTreeMap::new(),
            down_at: BTreeMap::new(),
        }
    }
}

fn identity(client: u32) -> PacketSource {
    let port = (client >> 16) as u16 | 1_024;
    PacketSource { addr: IpAddr::from(client.to_be_bytes()), port, ipid: 0 }
}

fn packet_from(client: u32) -> PacketQuestion {
    let protocol = module::RuleProtocol::Tcp;
    PacketQuestion { client: identity(client), addr: ADDRESS, protocol, port: 80 }
}

impl DirectEngine<'_> {
    /// Schedules the first client events and connection reports of a farm.
    pub(super) fn begin_farm(&mut self) {
        if self.plan.setup.farm.is_none() {
            return;
        }
        self.at(SimTime::from_millis(100), SimulatedEvent::FarmClients);
        self.at(SimTime::from_millis(150), SimulatedEvent::FarmPackets);
        for host in self.plan.setup.nodes() {
            self.at(SimTime::from_millis(200 + u64::from(host.0)), SimulatedEvent::FarmLooks(host));
        }
    }

    /// Lets a new client connect, and lets the waiting clients retry.
    pub(super) fn farm_clients(&mut self) {
        let Some(FarmSetup { clients_every, .. }) = self.plan.setup.farm else { return };
        let every = micros(clients_every).max(1_000);
        self.farm.turns += 1;
        let turn = self.farm.turns;
        let pause = self.farm.chance.between(turn * 4, every / 2, every * 3 / 2);
        self.at(self.now.plus_micros(pause), SimulatedEvent::FarmClients);
        if !self.client.on {
            return;
        }
        let now = self.now;
        let mut tries: Vec<u32> = Vec::new();
        for (client, at) in &mut self.farm.waiting {
            if now.since(*at) >= RETRY {
                *at = now;
                tries.push(*client);
            }
        }
        let client = self.farm.chance.bits(turn * 4 + 1) as u32;
        if self.farm.waiting.len() < WAITING_MAX {
            self.farm.waiting.push((client, now));
            tries.push(client);
        }
        for client in tries {
            self.connect(client);
        }
    }

    fn connect(&mut self, client: u32) {
        let takers: Vec<HostId> = self
            .plan
            .setup
            .nodes()
            .into_iter()
            .filter(|host| self.is_reached(*host) && self.owns(*host, client))
            .collect();
        let Some(host) = takers.first().copied() else { return };
        if self.machines[host.index()].os.app != ApplicationState::Runs {
            return self.fact(Fact::TurnedAway(client, host));
        }
        self.farm.waiting.retain(|(waiting, _)| *waiting != client);
        let lasts = self.farm.chance.child(u64::from(client)).between(1, 100_000, 12_000_000);
        let life = self.life(host);
        let ends = self.now.plus_micros(lasts);
        self.farm.connections.push(SimulatedConnection { client, host, life, ends });
        self.fact(Fact::Taken(client, takers));
    }

    fn life(&self, host: HostId) -> (u32, u32) {
        let os = &self.machines[host.index()].os;
        (os.app_lives, os.address_sets)
    }

    /// Returns whether client packets reach the node and its replies reach the clients.
    pub(super) fn is_reached(&self, host: HostId) -> bool {
        let machine = &self.machines[host.index()];
        let open = self.net.carries_tcp(HostId::C, host) && self.net.carries_tcp(host, HostId::C);
        machine.is_live() && machine.os.address && open
    }

    fn table(&self, host: HostId) -> Option<&FilterTable> {
        let machine = &self.machines[host.index()];
        let table = machine.os.filter.as_deref()?;
        let valid = table.until.is_none_or(|until| machine.clock.local(self.now) < until);
        valid.then_some(table)
    }

    /// Returns whether the node's filter table names the node as the owner of the client's bucket.
    fn owns(&self, host: HostId, client: u32) -> bool {
        self.table(host).is_some_and(|table| {
            let found = explain(table, packet_from(client));
            matches!(found, Explanation::Shared { owner, .. } if owner == Some(table.local))
        })
    }

    /// Removes the connections that have finished, were lost, or are reset by another node.
    pub(super) fn farm_packets(&mut self) {
        self.at(self.now + PACKET, SimulatedEvent::FarmPackets);
        self.meter_farm();
        for host in self.plan.setup.nodes() {
            if !self.daemon_runs(host) || !self.machines[host.index()].is_live() {
                self.farm.down_at.insert(host, self.now);
            }
        }
        let connections = std::mem::take(&mut self.farm.connections);
        let mut left = Vec::with_capacity(connections.len());
        let mut facts = Vec::new();
        for connection in connections {
            if connection.ends <= self.now {
                continue;
            }
            let machine = &self.machines[connection.host.index()];
            let path = self.net.carries_tcp(HostId::C, connection.host)
                && self.net.carries_tcp(connection.host, HostId::C);
            let lives = self.life(connection.host) == connection.life
                && machine.powered
                && machine.os.app == ApplicationState::Runs
                && machine.os.address
                && machine.os.filter.is_some();
            if !lives {
                facts.push(Fact::Lost(connection.client, connection.host));
                continue;
            }
            let resets = |host: &HostId| {
                *host != connection.host
                    && path
                    && machine.is_live()
                    && self.resets(*host, connection.client)
            };
            let silent = self.farm.down_at.get(&connection.host);
            let heard = silent.is_none_or(|at| self.now.since(*at) >= REJOIN_TIME);
            match self.plan.setup.nodes().into_iter().find(resets) {
                Some(_) if !heard => facts.push(Fact::Lost(connection.client, connection.host)),
                Some(by) => facts.push(Fact::Reset(connection.client, connection.host, by)),
                None => left.push(connection),
            }
        }
        self.farm.connections = left;
        facts.into_iter().for_each(|fact| self.fact(fact));
    }

    /// Returns whether `host`, which does not know the client's connection, would reset it.
    fn resets(&self, host: HostId, client: u32) -> bool {
        let Some(table) = self.table(host).filter(|_| self.is_reached(host)) else { return false };
        matches!(
            explain(table, packet_from(client)),
            Explanation::Shared { owner, holders, .. }
                if owner == Some(table.local) && holders.is_empty()
        )
    }

    /// Reports a node's connections to that node. The report gives the number of connections. It
    /// also lists the buckets in which the node still has connections although it does not own
    /// them.
    pub(super) fn report_connections(&mut self, host: HostId) {
        self.at(self.now + REPORT_PERIOD, SimulatedEvent::FarmLooks(host));
        let machine = &self.machines[host.index()];
        let Some(table) = machine.os.filter.as_deref().filter(|_| machine.is_live()) else {
            return;
        };
        let here = self.farm.connections.iter().filter(|connection| connection.host == host);
        let mut established = 0;
        let mut foreign = vec![BucketSet::EMPTY; table.groups.len()];
        for connection in here {
            established += 1;
            if let Explanation::Shared { bucket, owner, .. } =
                explain(table, packet_from(connection.client))
                && owner != Some(table.local)
                && let Some(group) = foreign.first_mut()
            {
                group.insert(bucket);
            }
        }
        let event = FilterEvent::Connections { table: table.number, established, foreign };
        self.node_input(host, NodeInput::Filter { module: MODULE, event });
    }

    /// Returns whether the node has at least one client connection.
    pub(super) fn is_connected(&self, host: HostId) -> bool {
        self.farm.connections.iter().any(|connection| connection.host == host)
    }

    /// Returns the buckets in which a node currently accepts new clients.
    pub(super) fn taken_by(&self, host: HostId) -> BucketSet {
        let machine = &self.machines[host.index()];
        if !machine.is_live() || !machine.os.address {
            return BucketSet::EMPTY;
        }
        self.table(host).map_or(BucketSet::EMPTY, |table| table.own(0))
    }

    fn are_joined(&self, one: HostId, other: HostId) -> bool {
        let smooth = |net: u8, from, to| {
            let weather = self.net.weather(net, from, to);
            self.net.is_open(net, from, to)
                && weather.loss_ppm < ROUGH_PPM
                && weather.delay_us.1 < SLOW_US
        };
        let prompt = |host: HostId| self.machines[host.index()].lag_us == 0;
        let nets = 0..self.plan.setup.nets.clamp(1, NETS_MAX as u8);
        let mut nets = nets.filter(|net| smooth(*net, one, other) && smooth(*net, other, one));
        let heard = !self.is_muted(one, other) && !self.is_muted(other, one);
        nets.next().is_some() && prompt(one) && prompt(other) && heard
    }

    /// Returns whether the node `to` may wrongly consider the node `from` down. That happens if no
    /// message of `from` has got through on any network for almost a whole heartbeat timeout.
    fn is_muted(&self, from: HostId, to: HostId) -> bool {
        let long = self.plan.setup.timeout * 15 / 16;
        let muted = |net| {
            let since = self.net.lost_since(net, from, to);
            since.is_some_and(|since| self.now.since(since) >= long)
        };
        (0..self.plan.setup.nets.clamp(1, NETS_MAX as u8)).all(muted)
    }

    /// Records which pairs of nodes are disconnected. Call this before and after every change that
    /// can affect connectivity.
    pub(super) fn note_disconnections(&mut self) {
        if self.plan.setup.farm.is_none() {
            return;
        }
        let nodes = self.plan.setup.nodes();
        for (index, one) in nodes.iter().enumerate() {
            for other in &nodes[..index] {
                if !self.are_joined(*one, *other) {
                    self.farm.disconnected_at.insert((*other, *one), self.now);
                }
            }
        }
    }

    /// Returns how long two nodes have been connected without interruption.
    pub(super) fn joined_since(&self, one: HostId, other: HostId) -> Duration {
        if !self.are_joined(one, other) {
            return Duration::ZERO;
        }
        let pair = (one.min(other), one.max(other));
        let since = self.farm.disconnected_at.get(&pair).copied().unwrap_or(SimTime::ZERO);
        self.now.since(since)
    }

    /// Returns the scripts that start and stop the application.
    pub(super) const fn app_scripts(&self) -> (ScriptName, ScriptName) {
        if self.plan.setup.farm.is_some() {
            (ScriptName::StartBoth, ScriptName::StopBoth)
        } else {
            (ScriptName::StartPrim, ScriptName::StopPrim)
        }
    }
}

/// Builds the configuration of a farm node by generating and parsing `cluster.xml` and
/// `userconfig.xml`.
pub(super) fn node_config(setup: &ClusterSetup, farm: &FarmSetup, host: HostId) -> NodeConfig {
    let lan = |net: u8| {
        let member = |n: u8| format!("<node name=\"n{}\" addr=\"10.0.{net}.{}\"/>", n + 1, n + 1);
        let members: String = (0..farm.nodes).map(member).collect();
        format!("<lan name=\"net{net}\">{members}</lan>")
    };
    let nets = 0..setup.nets.clamp(1, NETS_MAX as u8);
    let lans: String = nets.clone().map(lan).collect();
    let text = format!("<cluster><lans>{lans}</lans></cluster>");
    let cluster = cluster::parse(Path::new("cluster.xml"), &text).expect("a farm's cluster").value;
    let used: String = nets.map(|net| format!("<lan name=\"net{net}\"/>")).collect();
    let power = |n: u8| farm.powers.get(usize::from(n)).copied().unwrap_or(1);
    let host_line = |n: u8| format!("<host name=\"n{}\" power=\"{}\"/>", n + 1, power(n));
    let hosts: String = (0..farm.nodes).map(host_line).collect();
    // The shipped farms forward, but only the nodes' decisions about that are simulated.
    let kind = if setup.unattended { "vmac_directed" } else { "vmac_invisible" };
    let pulse = setup.pulse.as_millis();
    let slost = setup.timeout.as_millis() / pulse.max(1);
    let text = format!(
        "<safe><service mode=\"farm\" boot=\"auto\">\
         <farm pulse=\"{pulse}ms\" slost_count=\"{slost}\" mlost_count=\"{}\">{used}</farm>\
         <vip><interface_list><interface><virtual_interface type=\"{kind}\">\
         <virtual_addr addr=\"{ADDRESS}\" where=\"alias\"/></virtual_interface></interface>\
         </interface_list><loadbalancing_list><group name=\"web\"><cluster>{hosts}</cluster>\
         <rule port=\"80\" proto=\"tcp\" filter=\"on_addr\"/></group></loadbalancing_list></vip>\
         <user/></service></safe>",
        farm.leader_pulses
    );
    let read = module::parse(Path::new("userconfig.xml"), &text, &cluster, &BTreeMap::new());
    let mut config = read.unwrap_or_else(|errors| panic!("a farm's configuration: {errors}")).value;
    assert!(config.service.mode == ServiceMode::Farm, "the generated file configures a farm");
    if !super::checks::checkers(setup).is_empty() {
        config.checks = setup.checks.clone();
    }
    setup.restart_limit.apply_to(&mut config.service);
    if let Some(site) = &setup.site {
        (config.service, config.user) = (site.config.service.clone(), site.config.user.clone());
        config.checks = site.config.checks.clone();
    }
    let module = ModuleSetup { name: "web".into(), signature: 0xfa53, config };
    NodeConfig { cluster, node: node_of(host), modules: BTreeMap::from([(MODULE, module)]) }
}
