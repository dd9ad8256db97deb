//! Tracks which machine is which member of the cluster, and which machines can talk to each other.
//!
//! A *layout* lists the members and their addresses. During a membership change the machines use
//! different layouts, and a replaced machine has the same node ID as its replacement. If a plan
//! allows no changes, the roster is empty, and each host has a fixed node ID.

mod administrator;
mod checks;
mod driver;
mod moving;

use std::collections::BTreeMap;

use havre_core::{
    config::{
        cluster::ClusterConfig,
        layout::{ClusterLayout, LayoutId},
    },
    ids::{ModuleId, NodeId},
    module::ModuleSetup,
    reconfiguration::LayoutRecord,
    time::Instant,
    wire::message::Message,
};

pub(super) use self::driver::{DRIVER_REQUEST, LayoutInput};
use super::{DirectEngine, MODULE, boot, event::SimulatedEvent, machine};
use crate::{net::HostId, time::SimTime};

/// The interval at which nodes fetch modules, and at which their verdicts are checked.
const TURN_US: u64 = 200_000;

#[derive(Clone, Default)]
pub(super) struct MachineRoster {
    /// Every machine that has ever joined.
    machines: BTreeMap<HostId, JoinedMachine>,
    /// The committed layouts, each with the host that proposed it.
    committed: Vec<(ClusterLayout, HostId)>,
    /// The number of addresses that have been given out.
    addresses: u16,
    /// Until then, a replicated mirror may have parted for a new witness that is only proposed.
    parts_early_until: SimTime,
    /// Whether the last change was refused because the module runs on the wrong node.
    is_switchover_advised: bool,
    /// Whether a node has accepted the last [`DRIVER_REQUEST`].
    pub(super) is_accepted: bool,
}

#[derive(Clone)]
struct JoinedMachine {
    id: NodeId,
    joined_with: ClusterLayout,
    /// The record that the daemon has last read or written.
    record: LayoutRecord,
    running: ClusterConfig,
    modules: BTreeMap<ModuleId, ModuleSetup>,
    /// The modules that were fetched and have not been started yet.
    fetched: Vec<ModuleId>,
    /// The layout under which this node has been prepared for a move of the first module.
    reserve: Option<LayoutId>,
    /// Set for a machine that has lost its earlier addresses on network 0.
    only_address: Option<String>,
    is_dead: bool,
    has_heard_new_witness: bool,
    misled_since: Option<SimTime>,
    driver: driver::ChangeDriver,
}

impl JoinedMachine {
    /// Returns the layout with whose witness this machine also exchanges such a message.
    fn next_witness(&self, of: &Message) -> Option<&ClusterConfig> {
        let layout = self.driver.changes.as_ref()?.layout_of_next_witness();
        layout.filter(|_| matches!(of, Message::Reconfiguration(_)))
    }

    /// Returns the address of a node that lacks the one which its layout gives it.
    fn stray_address(&self, net: u8) -> Option<&str> {
        let only = self.only_address.as_deref().filter(|_| net == 0 && self.id != NodeId::WITNESS);
        only.filter(|_| only != address_of(&self.running, net, self.id))
    }

    fn is_in(&self, cluster: &ClusterConfig) -> bool {
        cluster.shares_member(&self.joined_with.0, self.id)
    }
}

fn members_of(cluster: &ClusterConfig) -> impl Iterator<Item = NodeId> {
    cluster.witness.iter().map(|_| NodeId::WITNESS).chain(cluster.node_ids())
}

fn address_of(cluster: &ClusterConfig, net: u8, member: NodeId) -> Option<&str> {
    if member == NodeId::WITNESS {
        return Some(&cluster.witness.as_ref()?.addr);
    }
    Some(&cluster.lans[usize::from(net)].nodes.iter().find(|it| it.node == member)?.addr)
}

impl MachineRoster {
    pub(super) fn is_fixed(&self) -> bool {
        self.machines.is_empty()
    }

    fn at(&mut self, host: HostId) -> &mut JoinedMachine {
        self.machines.get_mut(&host).expect("only a machine that has joined runs a daemon")
    }

    fn join(&mut self, host: HostId, id: NodeId, layout: &ClusterLayout) {
        let machine = JoinedMachine {
            id,
            joined_with: layout.clone(),
            record: LayoutRecord::of(layout.clone()),
            running: layout.0.clone(),
            modules: BTreeMap::new(),
            fetched: Vec::new(),
            reserve: None,
            only_address: None,
            is_dead: false,
            has_heard_new_witness: false,
            misled_since: None,
            driver: driver::ChangeDriver::default(),
        };
        self.machines.insert(host, machine);
    }

    pub(super) fn is_dead(&self, host: HostId) -> bool {
        self.machines.get(&host).is_some_and(|it| it.is_dead)
    }

    /// Returns the node ID of a host, or `None` if the host has not joined.
    pub(super) fn id_of(&self, host: HostId) -> Option<NodeId> {
        let fixed = self.is_fixed().then(|| machine::node_of(host));
        fixed.or_else(|| Some(self.machines.get(&host)?.id))
    }

    pub(super) fn is_witness(&self, host: HostId) -> bool {
        self.id_of(host) == Some(NodeId::WITNESS)
    }

    fn host_in(&self, cluster: &ClusterConfig, member: NodeId) -> Option<HostId> {
        // Only its address distinguishes a witness from its copy.
        let is_elsewhere =
            |it: &JoinedMachine| it.only_address.as_deref() != address_of(cluster, 0, member);
        let hosts = self.machines.iter().filter(|(_, it)| it.id == member && it.is_in(cluster));
        hosts.min_by_key(|(_, it)| is_elsewhere(it)).map(|it| *it.0)
    }

    /// Returns the machine that `host` takes for `member`.
    pub(super) fn known_to(&self, host: HostId, member: NodeId) -> Option<HostId> {
        let fixed = self.is_fixed().then(|| machine::host_of(member));
        fixed.or_else(|| self.host_in(&self.machines.get(&host)?.running, member))
    }

    /// Returns the machine with which `host` runs the first module.
    pub(super) fn peer_of(&self, host: HostId) -> Option<HostId> {
        if self.is_fixed() {
            return Some(host.other());
        }
        let it = self.machines.get(&host)?;
        let peer = it.modules.get(&MODULE)?.config.members.iter().find(|node| **node != it.id)?;
        self.known_to(host, *peer)
    }

    /// Returns the layout that the cluster is heading for.
    fn newest(&self) -> &ClusterConfig {
        // A change dies with its proposer if no other machine has received it. If two nodes have
        // replaced each other, the witness decides.
        let newest = self.machines.values().max_by_key(|it| {
            let id = it.record.newest().id();
            (!it.is_dead, id.revision, it.id == NodeId::WITNESS, id)
        });
        &newest.expect("the roster has its founders").record.newest().0
    }

    /// Returns the witness under the newest layout, if it has joined. A witness that has left the
    /// last address that `host` knows does not count.
    pub(super) fn witness_for(&self, host: HostId) -> Option<HostId> {
        if self.is_fixed() {
            return Some(HostId::W);
        }
        let used = address_of(&self.machines.get(&host)?.record.newest().0, 0, NodeId::WITNESS)?;
        let is_there = |it: &HostId| self.machines[it].only_address.iter().all(|it| it == used);
        self.host_in(self.newest(), NodeId::WITNESS).filter(is_there)
    }

    /// Returns whether a member has left the address that the newest layout gives it.
    pub(super) fn has_stray_member(&self) -> bool {
        let is_stray = |member| {
            let host = self.host_in(self.newest(), member);
            let address = host.and_then(|it| self.machines[&it].only_address.as_deref());
            address.is_some() && address != address_of(self.newest(), 0, member)
        };
        !self.is_fixed() && members_of(self.newest()).any(is_stray)
    }

    /// Returns whether the first witness has a successor that a founding node has never heard.
    pub(super) fn has_unheard_witness(&self) -> bool {
        !self.has(HostId::W)
            && self.newest().witness.is_some()
            && HostId::DATA.iter().any(|host| !self.machines[host].has_heard_new_witness)
    }

    /// Returns whether a host is a member under the newest layout.
    pub(super) fn has(&self, host: HostId) -> bool {
        self.is_fixed() || self.machines.get(&host).is_some_and(|it| it.is_in(self.newest()))
    }

    /// Returns the nodes on which the newest layout does not place the first module.
    pub(super) fn spares(&self) -> Vec<HostId> {
        let spares = self.machines.iter().filter(|(at, it)| self.has(**at) && self.is_spare(it.id));
        spares.map(|(host, _)| *host).collect()
    }

    fn is_spare(&self, member: NodeId) -> bool {
        self.newest().seen_by(Some(boot::MODULE_NAME)).arrival_of(member).is_none()
    }

    /// Returns the machines at the addresses to which a datagram goes. A replacement may have the
    /// address of the old machine, and then both receive.
    pub(super) fn recipients(
        &self,
        net: u8,
        from: HostId,
        to: NodeId,
        of: &Message,
    ) -> Vec<HostId> {
        let sender = &self.machines[&from];
        let next = sender.next_witness(of).filter(|_| to == NodeId::WITNESS);
        let further = match to {
            NodeId::WITNESS => next.and_then(|it| address_of(it, net, to)),
            _ => sender.driver.heard_at.get(&(net, to)).map(String::as_str),
        };
        let is_about_change = matches!(of, Message::Reconfiguration(_));
        let changes = sender.driver.changes.iter().filter(|_| is_about_change);
        let moved =
            changes.flat_map(|it| it.next_addresses(to)).find(|it| it.0.0 == u16::from(net));
        let skips = matches!(of, Message::Reconfiguration(it) if it.skips_old_witness_address());
        let present = address_of(&sender.running, net, to).filter(|_| next.is_none() || !skips);
        let addresses = [present, further, moved.map(|it| it.1)];
        let is_reply = is_about_change && further.is_some();
        if sender.stray_address(net).is_some() && to != NodeId::WITNESS && !is_reply {
            return Vec::new();
        }
        let is_there = |it: &JoinedMachine| match (to, &it.only_address) {
            (NodeId::WITNESS, None) => {
                it.is_in(&sender.running) || next.is_some_and(|next| it.is_in(next))
            }
            (NodeId::WITNESS, Some(only)) => addresses.contains(&Some(only)),
            _ if it.stray_address(net).is_some() => {
                (is_about_change || sender.id == NodeId::WITNESS)
                    && addresses.contains(&it.stray_address(net))
            }
            _ => addresses.contains(&address_of(&it.running, net, to)),
        };
        self.machines.iter().filter(|(_, it)| it.id == to && is_there(it)).map(|it| *it.0).collect()
    }

    /// Returns the node ID of a datagram's sender, if `host` has the keys of that very machine and
    /// expects its address.
    pub(super) fn admit(
        &mut self,
        host: HostId,
        net: u8,
        from: HostId,
        of: &Message,
    ) -> Option<NodeId> {
        if self.is_fixed() {
            return self.id_of(from);
        }
        let (it, sender) = (&self.machines[&host], &self.machines[&from]);
        let id = sender.id;
        let source = sender.stray_address(net).or(address_of(&sender.running, net, id))?.to_owned();
        let is_called =
            (it.driver.changes.iter()).any(|it| it.next_addresses(id).any(|it| it.1 == source));
        let expected = [&it.running, &it.record.newest().0].map(|it| address_of(it, net, id));
        let is_expected = expected.contains(&Some(&source))
            || is_called
            || [it.id, id].contains(&NodeId::WITNESS);
        let is_next =
            id == NodeId::WITNESS && it.next_witness(of).is_some_and(|it| sender.is_in(it));
        (sender.is_in(&it.running) && is_expected || is_next).then(|| {
            self.at(host).has_heard_new_witness |= id == NodeId::WITNESS && from != HostId::W;
            self.at(host).driver.heard_at.insert((net, id), source);
            id
        })
    }

    pub(super) fn note_lease_request(&mut self, witness: HostId, now: Instant) {
        self.machines.entry(witness).and_modify(|it| it.driver.witness.note_lease_request(now));
    }

    pub(super) fn restore_addresses(&mut self) {
        let identity = |it: &JoinedMachine| (it.id, it.joined_with.id());
        let all = Vec::from_iter(self.machines.values().map(identity));
        for it in self.machines.values_mut() {
            if all.iter().filter(|other| **other == identity(it)).count() == 1 {
                it.only_address = None;
            }
        }
    }
}

impl DirectEngine<'_> {
    pub(super) fn begin_members(&mut self) {
        if self.plan.setup.new_machines.is_none() {
            return;
        }
        let (config, _) = boot::daemon_config(self.plan, HostId::A, false);
        let layout = ClusterLayout(config.cluster);
        members_of(&layout.0).for_each(|id| self.roster.join(machine::host_of(id), id, &layout));
        for host in HostId::DATA {
            self.roster.at(host).modules.clone_from(&config.modules);
        }
        self.roster.committed.push((layout, HostId::A));
        self.at(self.now, SimulatedEvent::MembersTurn);
    }

    pub(super) fn members_turn(&mut self) {
        for host in self.plan.setup.mirror_nodes() {
            if self.machines[host.index()].node().is_some() {
                self.works(host, LayoutInput::Fetch.into());
            }
            self.check_verdict_in_change(host);
        }
        self.at(self.now.plus_micros(TURN_US), SimulatedEvent::MembersTurn);
    }

    /// Returns the hosts that should be running a daemon.
    pub(super) fn members(&self) -> Vec<HostId> {
        self.plan.setup.daemons().into_iter().filter(|host| self.roster.has(*host)).collect()
    }
}
