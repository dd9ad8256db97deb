//! Performs the membership steps of a plan. After the faults have ended, a simulated administrator
//! also replaces the missing members, as the manual describes.

use std::collections::BTreeMap;

use havre_core::{
    config::{
        cluster::ClusterConfig,
        layout::{ClusterLayout, LayoutEdit},
    },
    effect::ModuleCommand,
    ids::NodeId,
    status::{State, WaitReason},
};

use super::{JoinedMachine, LayoutInput, MachineRoster, members_of, moving::AskedMove};
use crate::{
    conditions::ScenarioMachines,
    direct::{DirectEngine, MODULE, event::MachineInput, machine::Daemon},
    expect::Condition,
    fact::Fact,
    net::HostId,
    oracle::ObservedCluster,
    plan::{MembersStep, Selector},
};

/// The time limit of a vote plus that of an early parting. Source:
/// core/src/reconfiguration/voting.rs.
const EARLY_PARTING_US: u64 = 15_000_000;
const FORCED_START: ModuleCommand = ModuleCommand::Prim { full_resync: false, force: true };

impl MachineRoster {
    pub(super) fn living(&self, member: NodeId) -> Option<HostId> {
        self.host_in(self.newest(), member).filter(|host| !self.is_dead(*host))
    }

    /// Returns the members that have died or never joined.
    fn missing(&self) -> Vec<NodeId> {
        members_of(self.newest()).filter(|member| self.living(*member).is_none()).collect()
    }

    fn new_address(&mut self) -> String {
        self.addresses = self.addresses.wrapping_add(1);
        let [high, low] = self.addresses.to_be_bytes();
        format!("10.1.{high}.{low}")
    }
}

impl DirectEngine<'_> {
    /// Performs a step on one machine. Returns `None` if the step has no effect.
    pub(in crate::direct) fn members_step(
        &mut self,
        host: HostId,
        step: MembersStep,
        also_removed: Option<Selector>,
    ) -> Option<()> {
        let cluster = self.roster.machines.get(&host)?.record.newest().0.clone();
        let address = self.roster.new_address();
        let lans = cluster.lans.iter();
        let addresses = lans.map(|lan| (lan.name.clone(), self.roster.new_address())).collect();
        let id = |who| self.hosts(who, &[]).iter().find_map(|it| self.roster.id_of(*it));
        let name = |who| Some(cluster.nodes.get(usize::from(id(who)?.0))?.clone());
        let also_removed = Vec::from_iter(also_removed.and_then(name));
        let edit = match step {
            MembersStep::Destroy => return self.may_lose_member().then(|| self.destroy(host)),
            MembersStep::Insist => return self.insist(host),
            MembersStep::AddNode => {
                LayoutEdit::AddNode { node: self.unused_machine()?.to_string(), addresses }
            }
            MembersStep::ReplaceNode(who) => {
                LayoutEdit::ReplaceNode { node: name(who)?, addresses: BTreeMap::new() }
            }
            MembersStep::ReplaceElsewhere(who) => {
                LayoutEdit::ReplaceNode { node: name(who)?, addresses }
            }
            MembersStep::RemoveNode(who) => LayoutEdit::RemoveNode { node: name(who)? },
            MembersStep::Place(one, other) => {
                let nodes = [name(one)?, name(other)?];
                return self.continue_move(host, AskedMove { nodes, also_removed, at: self.now });
            }
            MembersStep::SetWitness => LayoutEdit::SetWitness { address },
            MembersStep::RemoveWitness => LayoutEdit::RemoveWitness,
            MembersStep::SetAddress(who) | MembersStep::MoveNode(who)
                if id(who)? != NodeId::WITNESS =>
            {
                let network = cluster.lans[0].name.clone();
                LayoutEdit::SetAddress { node: name(who)?, network, address }
            }
            MembersStep::MoveNode(_) => return None,
            MembersStep::SetAddress(_) | MembersStep::MoveWitness | MembersStep::CopyWitness => {
                LayoutEdit::SetWitnessAddress { address }
            }
        };
        if let LayoutEdit::SetWitnessAddress { address } = &edit {
            let witness = self.roster.host_in(&cluster, NodeId::WITNESS)?;
            let has_moved = step == MembersStep::MoveWitness;
            self.roster.at(witness).only_address = has_moved.then(|| address.clone());
            if step == MembersStep::CopyWitness {
                self.copy_witness(witness, Some(address))?;
            }
        }
        if let LayoutEdit::SetAddress { node, address, .. } = &edit
            && let Some(it) =
                cluster.node_named(node).and_then(|it| self.roster.host_in(&cluster, it))
        {
            let has_moved = matches!(step, MembersStep::MoveNode(_));
            self.roster.at(it).only_address = has_moved.then(|| address.clone());
        }
        self.propose(host, &edit, &also_removed)
    }

    /// Without an `address`, the copy answers wherever the original does. The copy of a suspended
    /// machine includes its memory.
    pub(in crate::direct) fn copy_witness(
        &mut self,
        original: HostId,
        address: Option<&str>,
    ) -> Option<()> {
        let (copy, it) = (self.unused_machine()?, self.roster.at(original));
        let twin = JoinedMachine { only_address: address.map(str::to_owned), ..it.clone() };
        it.only_address = it.running.witness.as_ref().map(|it| it.addr.clone());
        self.roster.machines.insert(copy, twin);
        self.machines[copy.index()].disk = self.machines[original.index()].disk.clone();
        self.machines[copy.index()].disk.power_cut();
        self.machines[copy.index()].disk.revert();
        self.daemon_starts(copy);
        let [from, to] = self.machines.get_disjoint_mut([original.index(), copy.index()]).ok()?;
        if let (true, Daemon::Witness(running), Daemon::Witness(fresh)) =
            (from.paused, &from.daemon, &mut to.daemon)
        {
            (fresh.witness, to.clock) = (running.witness.clone(), from.clock);
        }
        Some(())
    }

    pub(super) fn propose(
        &mut self,
        host: HostId,
        edit: &LayoutEdit,
        also_removed: &[String],
    ) -> Option<()> {
        self.machines[host.index()].node()?;
        if edit.invites_a_machine() {
            self.unused_machine()?;
        }
        if matches!(edit, LayoutEdit::SetWitness { .. } | LayoutEdit::RemoveWitness) {
            self.roster.parts_early_until = self.now.plus_micros(EARLY_PARTING_US);
        }
        let nonce = self.machines[host.index()].draw(0, u32::MAX.into());
        let record = &self.roster.at(host).record;
        self.control.refused[host.index()] = false;
        match (record.newest().id(), record.edited(edit, also_removed, nonce)) {
            (base, Ok(layout)) => {
                self.works(host, LayoutInput::Propose(base, layout.into()).into())
            }
            (_, Err(error)) => self.change_refused(host, error.to_string()),
        }
        Some(())
    }

    pub(super) fn change_refused(&mut self, host: HostId, why: String) {
        self.roster.is_switchover_advised = why.contains("switch it over");
        self.note_refused_change(host);
        self.fact(Fact::Refused(host, why));
    }

    fn unused_machine(&self) -> Option<HostId> {
        self.plan.setup.mirror_nodes().find(|host| self.roster.id_of(*host).is_none())
    }

    /// Starts the machine that joins through a change, if there is one.
    pub(super) fn invite(&mut self, layout: &ClusterLayout) {
        let is_new = |member: &NodeId| layout.0.arrival_of(*member) == Some(layout.id().revision);
        if let Some((member, host)) = members_of(&layout.0).find(is_new).zip(self.unused_machine())
        {
            self.roster.join(host, member, layout);
            self.daemon_starts(host);
        }
    }

    /// As the manual demands, no node is forced while the only current copy is being served. An
    /// earlier `prim` that still waits for its lease is then withdrawn (ADR 31).
    fn insist(&mut self, host: HostId) -> Option<()> {
        let status =
            self.module(host).filter(|it| matches!(it.state, State::Wait | State::Stop))?;
        let mut others = self.plan.setup.mirror_nodes().filter_map(|it| self.module(it));
        let has_last_man = others.any(|it| it.application && !it.lineage.peer_in_sync);
        let command = if has_last_man { ModuleCommand::StopStart } else { FORCED_START };
        let is_alone = status.peers.iter().all(|peer| !peer.alive);
        is_alone.then(|| self.works(host, MachineInput::Command(command)))
    }

    fn may_lose_member(&self) -> bool {
        let Some(primary) = self.primary() else { return false };
        let is_on_record = self.roster.machines[&primary].running.witness.is_none()
            || self.witness_of(primary).is_some_and(|it| !self.roster.is_dead(it))
                && self.witness_record().is_some_and(|it| it.in_sync.len() == 2);
        self.holds(Condition::InSync) && is_on_record && self.roster.missing().is_empty()
    }

    fn destroy(&mut self, host: HostId) {
        self.roster.at(host).is_dead = true;
        self.power_fails(host);
    }

    /// Keeps a machine switched off if it is shut out and the cluster's witness cannot tell it so.
    /// The manual demands that, because the machine could form a cluster of its own.
    pub(super) fn switch_off_rivals(&mut self, cluster: &ClusterConfig) {
        let rivals = self.roster.machines.iter().filter(|(_, it)| {
            it.id != NodeId::WITNESS
                && it.joined_with.id().revision < cluster.history.id.revision
                && !it.is_in(cluster)
                && !cluster.shares_member(&it.running, NodeId::WITNESS)
        });
        Vec::from_iter(rivals.map(|it| *it.0)).into_iter().for_each(|host| self.destroy(host));
    }

    /// Visits one node, replaces a missing member from there, and does what the messages advise.
    pub(in crate::direct) fn repair_members(&mut self) {
        let roster = &self.roster;
        let nodes = roster.machines.keys().filter(|it| self.machines[it.index()].node().is_some());
        let nodes = Vec::from_iter(nodes.copied());
        let Some(&host) = nodes.get(self.hash as usize % nodes.len().max(1)) else { return };
        let (mut spares, mut needed): (Vec<_>, _) =
            roster.missing().into_iter().partition(|it| roster.is_spare(*it));
        // Havre promises no recovery if two members are missing, apart from spares, or if an
        // administrator has declared the last machine with the module dead.
        let mut holders = roster.machines.iter().filter(|it| it.1.modules.contains_key(&MODULE));
        self.ended |= needed.len() > 1
            || holders.clone().count() > 0 && holders.all(|(host, _)| !roster.has(*host));
        let (cluster, is_member) = (roster.newest().clone(), roster.has(host));
        if let Some(member) = needed.pop().or_else(|| spares.pop()) {
            let name = |node| cluster.name_of(node).to_owned();
            let edit = match member {
                // A replaced node that still runs can obstruct the next replacement.
                _ if !is_member => return self.destroy(host),
                NodeId::WITNESS => LayoutEdit::SetWitness { address: self.roster.new_address() },
                node => LayoutEdit::ReplaceNode { node: name(node), addresses: BTreeMap::new() },
            };
            self.propose(host, &edit, &Vec::from_iter(spares.into_iter().map(name)));
        }
        let Some(status) = self.module(host) else { return };
        // A peer is also dead if a change that this node cannot apply has replaced it.
        let is_dead = |node| {
            self.roster.living(node).is_none_or(|it| self.roster.known_to(host, node) != Some(it))
        };
        let has_dead_peer = status.peers.iter().any(|it| is_dead(it.node));
        let command = match (status.state, status.wait) {
            // A second fault has followed the death of the peer, so the start must be forced.
            (State::Wait, Some(WaitReason::NotUpToDate | WaitReason::NoQuorum))
                if is_member && has_dead_peer && self.could_serve(host) =>
            {
                FORCED_START
            }
            (State::Stop, _) if is_member && self.roster.at(host).record.next.is_none() => {
                ModuleCommand::Start
            }
            (State::Prim, _) if !is_member || self.roster.is_switchover_advised => {
                self.roster.is_switchover_advised = false;
                ModuleCommand::Swap
            }
            _ => return,
        };
        self.works(host, MachineInput::Command(command));
    }
}
