//! Takes one node from its layout to a newer committed layout, without stopping an application that
//! runs on it.

use std::collections::BTreeSet;

use super::{
    AwaitedResult, LayoutRecord, NodeSurvey, Reconfiguration, ReconfigurationAction, SurveyedModule,
};
use crate::{
    config::{
        layout::ClusterLayout,
        module::{QuorumPolicy, ServiceMode},
    },
    effect::{ModuleCommand, WitnessChange},
    generation::CopyState,
    ids::{ModuleId, NodeId},
    machine::Out,
    mutant::{self, Mutant},
    status::{Phase, State},
    time::Instant,
    wire::reconfiguration::LayoutStage,
};

/// A local module whose signature differs under a new layout.
pub(super) struct AffectedModule<'a> {
    pub(super) module: &'a SurveyedModule,
    /// Whether this node no longer runs the module.
    pub(super) leaves: bool,
    /// Whether this node keeps a replicated mirror whose other node becomes another machine.
    gets_new_peer: bool,
    is_peer_removed: bool,
    /// Whether this is a mirror for which only addresses or unused members change.
    keeps_voters: bool,
}

impl AffectedModule<'_> {
    pub(super) fn is_primary(&self) -> bool {
        matches!(self.module.status.state, State::Prim | State::Alone) && self.is_mirror()
    }

    /// Returns whether this node's record shows that the peer lacks acknowledged writes.
    pub(super) fn has_only_copy(&self) -> bool {
        let status = &self.module.status;
        status.lineage.copy == CopyState::Consistent
            && !status.lineage.peer_in_sync
            && status.up_to_date
    }

    /// Returns whether this node would give up a peer that may have newer data. A node that has
    /// never had a whole copy may give up a removed peer, so that a move can be undone.
    pub(super) fn needs_old_peer(&self) -> bool {
        let has_nothing = self.module.status.lineage.current.is_none();
        // After a `prim` on the peer, this node's record is wrong until it has followed that peer.
        let is_overruled =
            self.module.status.peers.iter().any(|peer| {
                peer.alive && matches!(peer.state, Some((State::Prim | State::Alone, _)))
            });
        let is_ahead = self.has_only_copy() && !is_overruled;
        self.gets_new_peer
            && !(self.is_primary() || is_ahead || self.is_peer_removed && has_nothing)
    }

    pub(super) fn is_mirror(&self) -> bool {
        self.module.before.config.service.mode == ServiceMode::Mirror
    }

    fn is_replicated(&self) -> bool {
        self.module.before.config.rfs.is_some()
    }

    fn has_retired_witness(&self) -> bool {
        self.module.status.safeguards.as_ref().is_some_and(|it| it.has_retired_witness)
    }

    fn peer(&self) -> Option<NodeId> {
        self.module.status.peers.first().filter(|_| self.is_mirror()).map(|peer| peer.node)
    }

    /// Returns whether this is a replicated mirror that this node leaves, or keeps with a new peer.
    fn is_moved(&self) -> bool {
        self.gets_new_peer || self.leaves && self.is_replicated()
    }

    /// Returns whether the newest data may be on the node that leaves the mirror. That happens if a
    /// failover followed the vote. The two nodes must then keep replicating.
    fn has_data_on_wrong_node(&self) -> bool {
        let is_on_leaver = if self.leaves {
            self.is_replicated() && (self.is_primary() || self.has_only_copy())
        } else {
            self.needs_old_peer()
        };
        is_on_leaver && !mutant::active(Mutant::LayoutKeepsOldData)
    }

    /// Returns whether stopping the module on this node cannot prevent a failover that is still
    /// possible under the old layout.
    fn may_stop(&self, is_peer_parted: bool, change: WitnessChange) -> bool {
        let status = &self.module.status;
        if self.is_primary() {
            return self.leaves;
        }
        // The node that keeps the mirror may need this node to learn that it has the newest data.
        if self.leaves && self.is_replicated() {
            return is_peer_parted;
        }
        let is_idle = |state| matches!(state, Some((State::Wait | State::Stop, Phase::NotReady)));
        let are_both_idle = is_idle(Some((status.state, status.phase)))
            && status.peers.first().is_some_and(|peer| is_idle(peer.state));
        let is_held = !self.is_replicated() && !change.is_alone();
        is_held || !status.up_to_date || are_both_idle || is_peer_parted
    }
}

impl Reconfiguration {
    pub(super) fn affected<'a>(
        &'a self,
        survey: &'a NodeSurvey,
        layout: &'a ClusterLayout,
    ) -> impl Iterator<Item = AffectedModule<'a>> {
        let differs = |module: &&SurveyedModule| {
            module.before.signature != module.after.signature
                && module.before.config.service.mode != ServiceMode::Light
        };
        survey.modules.iter().filter(differs).map(|module| {
            let members = &module.after.config.members;
            let stays = |node: &NodeId| {
                members.contains(node) && layout.0.shares_member(&self.running.0, *node)
            };
            let leaves = !members.contains(&self.node);
            let gets_new_peer = !leaves
                && module.before.config.rfs.is_some()
                && !module.before.config.members.iter().all(stays);
            let (before, after) = (&module.before.config, &module.after.config);
            let keeps_voters = before.service.mode == ServiceMode::Mirror
                && before.members.iter().all(stays)
                && before.quorum == after.quorum
                && (before.quorum != QuorumPolicy::Lease
                    || layout.0.keeps_witness_of(&self.running.0));
            let is_peer_removed =
                before.members.iter().any(|it| layout.0.arrival_of(*it).is_none());
            AffectedModule { module, leaves, gets_new_peer, is_peer_removed, keeps_voters }
        })
    }

    /// Returns why this node must keep its present layout for now.
    fn obstacle(&self, survey: &NodeSurvey) -> Option<String> {
        survey.obstacle.clone().or_else(|| self.silent_new_witness(survey))
    }

    /// Describes a new witness that has never replied, if a mirror would depend on it.
    fn silent_new_witness(&self, survey: &NodeSurvey) -> Option<String> {
        let newest = self.record.newest();
        let witness = newest.0.witness.as_ref()?;
        // A new peer joins with the new witness, and a second copy matters more than a vote.
        let would_use = |it: AffectedModule<'_>| {
            it.module.after.config.quorum == QuorumPolicy::Lease && !it.gets_new_peer
        };
        // Another node has not waited for this one, and needs it to have the same layout.
        let is_in_use = newest.0.readdresses_witness_of(&self.running.0)
            && self.others.values().any(|it| *it >= LayoutStage::Parted);
        let must_wait = self.gets_new_witness()
            && !is_in_use
            && self.stage_of(NodeId::WITNESS) == LayoutStage::Unknown
            && self.stage == LayoutStage::Unknown
            && !self.record.has_parted
            && self.affected(survey, newest).any(would_use)
            && !mutant::active(Mutant::LayoutTrustsSilentWitness);
        must_wait.then(|| {
            format!(
                "waiting for a reply of the new witness at {}, UDP port {}; nothing changes until \
                 then. Check its firewall, and that the address leads to the same machine from \
                 every node. If `havre setup` on that machine still \
                 shows a setup code, it has not joined: run `havre cluster set-witness` again",
                witness.addr, witness.port
            )
        })
    }

    /// Tells the other members that this node obeys the restraint, which the survey has shown. Also
    /// releases the modules that have the same voters under every layout that a node may use.
    fn confirm_storing(
        &mut self,
        now: Instant,
        survey: &NodeSurvey,
        out: &mut Out<ReconfigurationAction>,
    ) {
        // While this node cannot use the layout, the others must not give up their protection.
        if self.obstacle(survey).is_none() || self.record.has_parted || self.must_switch() {
            self.reach(now, LayoutStage::Stored, out);
        }
        if !self.must_switch() {
            let affected = self.affected(survey, self.record.newest());
            let held = affected.filter(|it| !it.keeps_voters && !it.has_retired_witness());
            let held = Vec::from_iter(held.map(|it| it.module.status.module));
            let was_free = |id: &_| self.record.is_settled || self.record.unaffected.contains(id);
            let all = survey.modules.iter().map(|it| it.status.module);
            self.restraint.unaffected =
                all.filter(|id| !held.contains(id) && was_free(id)).collect();
        }
    }

    fn is_peer_parted(&self, it: &AffectedModule<'_>) -> bool {
        self.old_peer(it).is_none_or(|peer| {
            self.stage_of(peer) >= LayoutStage::Parted
                || !self.reachable(self.record.newest()).contains(&peer)
        })
    }

    /// Returns whether the change cannot end until a silent peer returns. The module must stay
    /// started meanwhile, because it may look outdated only while its disk is sick.
    fn awaits_silent_peer(&self, it: &AffectedModule<'_>, is_urgent: bool) -> bool {
        it.is_replicated()
            && it.module.status.peers.iter().all(|peer| !peer.alive)
            && !(self.is_peer_parted(it) || self.must_switch() || is_urgent)
    }

    /// Returns whether a module that must part is to be stopped now. `is_urgent` says that another
    /// mirror has retired its witness, and so has none until this node applies the layout.
    fn is_due_to_stop(&self, it: &AffectedModule<'_>, is_urgent: bool) -> bool {
        let (status, change) = (&it.module.status, self.restraint.witness_change);
        // A peer that has retired the witness also reports that it has parted.
        let may_have_retired = change.is_alone()
            && status.peers.iter().all(|it| it.state.is_none_or(|(state, _)| state == State::Prim));
        let is_in_the_way = self.must_switch()
            || is_urgent && (status.state, status.phase) == (State::Wait, Phase::NotReady);
        !status.stays_stopped()
            && !self.awaits_silent_peer(it, is_urgent)
            && it.may_stop(self.is_peer_parted(it) && !may_have_retired || is_in_the_way, change)
    }

    /// Returns a module that the change has stopped, and that must run until its peer returns.
    fn due_to_start(&self, affected: &[AffectedModule<'_>], is_urgent: bool) -> Option<ModuleId> {
        let needed = affected.iter().filter(|it| self.awaits_silent_peer(it, is_urgent));
        let stopped = needed.map(|it| &it.module.status).filter(|it| it.stays_stopped());
        stopped.map(|it| it.module).find(|it| self.stopped.contains(it))
    }

    /// Takes the next step of the change that is in progress.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        survey: &NodeSurvey,
        out: &mut Out<ReconfigurationAction>,
    ) {
        if self.stage == LayoutStage::Applied {
            return self.settle(out);
        }
        if self.running.id() == self.record.newest().id() {
            return self.outwait_replaced_peers(now, survey, out);
        }
        self.confirm_storing(now, survey, out);
        let newest = self.record.newest().clone();
        let mut affected: Vec<AffectedModule<'_>> = self.affected(survey, &newest).collect();
        let is_applied = self.must_switch();
        let obstacle = self.obstacle(survey).or_else(|| self.blocker(&affected, out));
        if let Some(reason) = obstacle.filter(|_| !is_applied) {
            let rejoining = self.rejoining(&affected);
            self.restraint.parted.retain(|it| self.record.has_parted && !rejoining.contains(it));
            self.waiting_for = Some(reason);
            return;
        }
        affected.retain(|it| !it.keeps_voters);
        let mirrors = affected.iter().filter(|it| it.is_mirror());
        let parted = mirrors.map(|it| it.module.status.module).collect();
        let is_urgent = affected.iter().any(AffectedModule::has_retired_witness);
        affected.retain(|it| !it.has_retired_witness());
        if let Some(module) = self.due_to_start(&affected, is_urgent) {
            self.stopped.remove(&module);
            return out.push(ReconfigurationAction::Command(module, ModuleCommand::Start));
        }
        let is_stopped = (affected.iter())
            .all(|it| it.module.status.stays_stopped() || it.is_primary() && !it.leaves);
        let due = affected.iter().filter(|it| self.is_due_to_stop(it, is_urgent));
        let stopped = Vec::from_iter(due.map(|it| it.module.status.module));
        for module in &stopped {
            out.push(ReconfigurationAction::Command(*module, ModuleCommand::Shutdown));
        }
        // The peer may be dead. Unless forced, it can only rival a primary that replicates nothing.
        affected.retain(|it| !is_urgent || it.is_primary() && !it.is_replicated());
        let peers = affected.iter().filter_map(|it| self.old_peer(it));
        let peers: Vec<NodeId> = peers.filter(|it| self.reachable(&newest).contains(it)).collect();
        let leavers = self.leavers(&affected);
        let hides_parting = self.hides_parting(&affected);
        self.stopped.extend(stopped);
        let was_restrained =
            std::mem::replace(&mut self.restraint.parted, parted) == self.restraint.parted;
        if !(was_restrained && is_stopped && survey.has_parted) {
            self.waiting_for = Some("the mirrors on this node are still separating".to_owned());
            return;
        }
        if is_applied {
            self.awaited = Some(AwaitedResult::Switch);
            return out.push(ReconfigurationAction::Switch(newest));
        }
        if !self.record.has_parted {
            return self.persist(LayoutRecord { has_parted: true, ..self.record.clone() }, out);
        }
        if !hides_parting {
            self.reach(now, LayoutStage::Parted, out);
        }
        let mut movers = self.earlier_movers();
        movers.extend(leavers.into_iter().chain(self.predecessors(survey)));
        self.waiting_for = (self.behind(&peers, LayoutStage::Parted))
            .or_else(|| self.behind(&movers, LayoutStage::Applied));
        if self.waiting_for.is_none() {
            self.persist(self.record.advanced(self.restraint.unaffected.clone()), out);
        }
    }

    /// Reports the layout as applied once no machine that was replaced can still hold a lease.
    /// Until this node switched to the layout, it backed that machine's lease. Only a mirror
    /// without replication must wait, because in a replicated mirror this node has the only
    /// up-to-date copy.
    fn outwait_replaced_peers(
        &mut self,
        now: Instant,
        survey: &NodeSurvey,
        out: &mut Out<ReconfigurationAction>,
    ) {
        self.reach(now, LayoutStage::Parted, out);
        let history = &self.running.0.history;
        let may_be_new =
            |node: &NodeId| history.arrivals.contains_key(node) || !history.placements.is_empty();
        let waiting = survey.modules.iter().filter(|module| {
            let config = &module.before.config;
            config.service.mode == ServiceMode::Mirror
                && config.rfs.is_none()
                && !matches!(module.status.state, State::Prim | State::Alone)
                && config.members.iter().filter(|node| **node != self.node).any(may_be_new)
        });
        // Until the witness has the layout, it keeps renewing the replaced machine's lease.
        if waiting.clone().any(|module| module.before.config.quorum == QuorumPolicy::Lease) {
            self.waiting_for = self.behind(&[NodeId::WITNESS], LayoutStage::Stored);
            if self.waiting_for.is_some() {
                return;
            }
        }
        // A lease is shorter than the heartbeat timeout.
        let heartbeats = waiting.flat_map(|module| &module.before.config.heart.heartbeats);
        let wait = heartbeats.map(|it| it.timing.timeout).max().unwrap_or_default();
        if now < *self.switched_at.get_or_insert(now) + wait {
            self.waiting_for = Some("waiting until any earlier lease has ended".to_owned());
            return;
        }
        self.reach(now, LayoutStage::Applied, out);
    }

    /// Returns a mirror's present peer, unless the new one confirms that it has left. That peer may
    /// be off by now, while the new one has been forced.
    fn old_peer(&self, mirror: &AffectedModule<'_>) -> Option<NodeId> {
        let has_left = mirror.gets_new_peer
            && mirror.module.after.config.members.iter().any(|it| self.successors.contains(it))
            && !mutant::active(Mutant::LayoutNeedsLeaversWord);
        mirror.peer().filter(|_| !has_left)
    }

    /// Returns the old peer of a mirror that moves, unless the change shuts that peer out.
    fn partner_in_move(&self, mirror: &AffectedModule<'_>) -> Option<NodeId> {
        let stays = |node: &NodeId| self.record.newest().0.shares_member(&self.running.0, *node);
        self.old_peer(mirror).filter(|peer| mirror.is_moved() && stays(peer))
    }

    /// Returns the members that must give a mirror up before this node joins its new peer. After a
    /// `prim`, such a member and the witness would be one majority, and the new pair another.
    fn leavers(&self, affected: &[AffectedModule<'_>]) -> Vec<NodeId> {
        let must_wait = !mutant::active(Mutant::LayoutOvertakesLeaver);
        let kept = affected.iter().filter(|it| it.gets_new_peer && must_wait);
        kept.filter_map(|it| self.partner_in_move(it)).collect()
    }

    /// Returns the members that must give a module up before this node may install it. After a
    /// `prim`, this node and the witness would be one majority, and the old pair another.
    fn predecessors(&self, survey: &NodeSurvey) -> Vec<NodeId> {
        let (old, new) = (&self.running.0, &self.record.newest().0);
        let arrives = |(name, nodes): &(&String, &BTreeSet<NodeId>)| {
            nodes.contains(&self.node)
                && old.history.placements.get(*name) != Some(nodes)
                && !survey.modules.iter().any(|it| {
                    it.before.name == **name && it.before.config.members.contains(&self.node)
                })
                // The primary has waited for the old secondary.
                && nodes.iter().all(|it| self.stage_of(*it) < LayoutStage::Applied)
                && !mutant::active(Mutant::LayoutInstallsEarly)
        };
        let mut former = Vec::new();
        for (name, nodes) in new.history.placements.iter().filter(arrives) {
            let leaves = |it: &NodeId| !nodes.contains(it) && new.shares_member(old, *it);
            former.extend(old.seen_by(Some(name)).node_ids().filter(leaves));
        }
        former
    }

    /// Returns whether this node reports no progress until it has given its mirrors up. That makes
    /// a primary of an older release wait too. Beside a change of witness, this node refuses `prim`
    /// instead, and the peers of its other mirrors need the report.
    fn hides_parting(&self, affected: &[AffectedModule<'_>]) -> bool {
        affected.iter().any(|it| it.leaves && self.partner_in_move(it).is_some())
            && self.record.witness_change() == WitnessChange::None
            && !mutant::active(Mutant::LayoutOvertakesLeaver)
    }

    /// Returns the mirrors whose old pair must replicate again although it may have parted. That is
    /// safe, because neither node applies the layout while the leaver has the newest data. Mirrors
    /// that move together may need each other.
    fn rejoining(&self, affected: &[AffectedModule<'_>]) -> Vec<ModuleId> {
        let moving = affected.iter().filter(|it| self.partner_in_move(it).is_some());
        let is_needed = moving.clone().any(AffectedModule::has_data_on_wrong_node);
        moving.filter(|_| is_needed).map(|it| it.module.status.module).collect()
    }

    /// Returns why the mirrors of this node must not part yet.
    fn blocker(
        &self,
        affected: &[AffectedModule<'_>],
        out: &mut Out<ReconfigurationAction>,
    ) -> Option<String> {
        // A member that lacks the layout might be unable to receive it once addresses have changed.
        // It also would not reject a replaced machine.
        let uses_witness =
            affected.iter().any(|it| it.module.before.config.quorum == QuorumPolicy::Lease);
        let mut members = self.reachable(self.record.newest());
        // A node needs the witness's new address most if another node has died.
        let needs_nodes = !self.record.newest().0.readdresses_witness_of(&self.running.0);
        members.retain(|it| if *it == NodeId::WITNESS { uses_witness } else { needs_nodes });
        let behind = self.behind(&members, LayoutStage::Stored);
        // A peer that has parted has seen that every member has the layout.
        let mut peers = affected.iter().filter_map(AffectedModule::peer);
        let is_seen = peers.any(|peer| self.stage_of(peer) >= LayoutStage::Parted)
            || affected.iter().any(AffectedModule::has_retired_witness);
        if behind.is_some() && !is_seen && !self.record.has_parted {
            return behind;
        }
        let wrong = affected.iter().find(|it| it.has_data_on_wrong_node())?;
        let status = &wrong.module.status;
        if (status.state, status.phase) == (State::Prim, Phase::Ready) {
            out.push(ReconfigurationAction::Command(status.module, ModuleCommand::Swap));
        }
        // The change may have stopped the module just before the other node became primary.
        let rejoining = self.rejoining(affected);
        for other in affected.iter().map(|it| &it.module.status) {
            let is_needed = other.module == status.module || rejoining.contains(&other.module);
            if is_needed && other.state == State::Stop && self.stopped.contains(&other.module) {
                out.push(ReconfigurationAction::Command(other.module, ModuleCommand::Start));
            }
        }
        Some(format!(
            "{} must first run on the node that keeps it. If that node is dead, replace it, or \
             place the module elsewhere with `--also-remove`",
            status.name
        ))
    }

    /// Returns the nodes that switch before this one because their addresses change. The other
    /// nodes accept both addresses meanwhile. If they switched first, they would send to the new
    /// address, where that node does not listen yet.
    fn earlier_movers(&self) -> Vec<NodeId> {
        let mut movers = self.reachable(self.record.newest());
        movers.retain(|node| self.moves(*node) && (*node < self.node || !self.moves(self.node)));
        movers
    }

    /// Returns whether the newest layout takes an address away from `node`.
    fn moves(&self, node: NodeId) -> bool {
        let mut lans = self.running.0.lans.iter().zip(&self.record.newest().0.lans);
        lans.any(|(old, new)| old.nodes.iter().any(|it| it.node == node && !new.nodes.contains(it)))
    }

    /// Names those of `members` that have not reached `stage`, if there are any.
    fn behind(&self, members: &[NodeId], stage: LayoutStage) -> Option<String> {
        let behind = members.iter().filter(|member| self.stage_of(**member) < stage);
        let behind: BTreeSet<NodeId> = behind.copied().collect();
        let names: Vec<&str> = behind.iter().map(|it| self.running.0.name_of(*it)).collect();
        (!names.is_empty()).then(|| {
            format!(
                "waiting for {}. A member that is running shows its own reason for waiting. \
                 Replace or remove a member only if it is dead",
                names.join(", ")
            )
        })
    }

    pub(super) fn switched(
        &mut self,
        now: Instant,
        failure: Option<String>,
        out: &mut Out<ReconfigurationAction>,
    ) {
        self.waiting_for = failure;
        if self.waiting_for.is_some() {
            return;
        }
        self.running = self.record.applied.clone();
        self.restraint.parted.clear();
        self.restraint.witness_change = WitnessChange::None;
        (self.step_at, self.switched_at, self.early_parting) = (now, None, None);
        for module in std::mem::take(&mut self.stopped) {
            out.push(ReconfigurationAction::Command(module, ModuleCommand::Start));
        }
    }

    /// Lets the mirrors without replication become primary again, once every node that took part in
    /// the change has applied the layout.
    fn settle(&mut self, out: &mut Out<ReconfigurationAction>) {
        let layout = &self.record.applied;
        let mut nodes = self.reachable(layout);
        nodes.retain(|node| {
            *node != NodeId::WITNESS && layout.0.arrival_of(*node) != Some(layout.id().revision)
        });
        self.waiting_for = self.behind(&nodes, LayoutStage::Applied);
        if self.waiting_for.is_none() && !self.record.is_settled {
            let record = LayoutRecord::of(self.record.applied.clone());
            self.persist(LayoutRecord { is_settled: true, ..record }, out);
        }
    }
}
