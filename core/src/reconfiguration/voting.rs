//! Agrees on a new layout. Every node that remains a member must agree, and so must the witness if
//! a module depends on it.

use std::{collections::BTreeSet, fmt::Display, time::Duration};

use thiserror::Error;

use super::{
    AwaitedResult, LayoutRecord, NodeSurvey, Reconfiguration, ReconfigurationAction,
    transition::AffectedModule, witness::confirmation,
};
use crate::{
    config::{
        cluster::ClusterConfig,
        layout::{ClusterLayout, LayoutId},
        module::{QuorumPolicy, ServiceMode},
    },
    effect::NodeRestraint,
    ids::{ModuleId, NodeId},
    machine::Out,
    mutant::{self, Mutant},
    time::Instant,
    wire::reconfiguration::{LayoutStage, ReconfigurationMessage},
};

/// A proposal is abandoned if a member has not voted within this time.
const VOTE_LIMIT: Duration = Duration::from_secs(5);
/// How long a node that is to be shut out (removed or replaced) may take to object. Its silence
/// counts as consent.
const OBJECTION_LIMIT: Duration = Duration::from_secs(2);
/// How long a witness that gets a new address may take to confirm that it is no copy.
const IDENTITY_LIMIT: Duration = Duration::from_secs(1);

/// The reason why a membership change was not made. The cluster is unchanged.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum ChangeRefusal {
    #[error("{member} objects: {why}")]
    Objection { member: String, why: String },
    #[error(
        "no reply from {0}. If another change is in progress, try again when it is complete. Every \
         remaining member must run this release and be reachable. Replace or remove a dead member \
         first; if two are dead, see \"Changes of members\" in the manual"
    )]
    Silent(String),
    #[error("a node cannot remove or replace itself: make this change on another node")]
    OwnNode,
    #[error("the change cannot be stored: {0}")]
    NotStored(String),
}

const BUSY: &str = "another administrator is changing the cluster at this moment; look at the \
    cluster's members, and try again";

#[derive(Debug, Clone)]
pub(super) struct Proposal {
    /// The ID under which the administrator expects the decision.
    pub(super) asked: LayoutId,
    base: LayoutId,
    pub(super) layout: ClusterLayout,
    /// The members whose votes are missing.
    missing: BTreeSet<NodeId>,
    /// The nodes that would be shut out, and that may still object.
    leavers: BTreeSet<NodeId>,
    begun: Instant,
}

/// A request for this node's vote.
#[derive(Debug, Clone)]
pub(super) struct AskedVote {
    pub(super) from: NodeId,
    pub(super) base: LayoutId,
    pub(super) layout: ClusterLayout,
}

/// The mirrors that part before this node agrees to replace or move their silent witness. Each
/// becomes the last man standing, and so outlives a secondary that dies before the change is in
/// use. They lose no protection, because no failover is possible without the witness.
#[derive(Debug, Clone)]
pub(super) struct EarlyParting {
    mirrors: BTreeSet<ModuleId>,
    begun: Instant,
}

impl EarlyParting {
    /// Returns whether the change has been refused, or has had the time to part the mirrors itself.
    pub(super) fn is_over(&self, now: Instant) -> bool {
        now >= self.begun + VOTE_LIMIT * 2
    }
}

impl Reconfiguration {
    pub(super) fn whole_restraint(&self) -> NodeRestraint {
        let mut restraint = self.restraint.clone();
        restraint.parted.extend(self.early_parting.iter().flat_map(|it| &it.mirrors));
        restraint
    }

    /// Returns whether this node's agreement must wait for an [`EarlyParting`].
    fn parts_early(&mut self, now: Instant, layout: &ClusterLayout, survey: &NodeSurvey) -> bool {
        if let Some(early) = &self.early_parting {
            return !survey.has_parted && now < early.begun + VOTE_LIMIT / 2;
        }
        let [old, new] = [&self.running, layout].map(|it| Some(&it.0.witness.as_ref()?.addr));
        let stays = layout.0.shares_member(&self.running.0, NodeId::WITNESS) && old == new;
        if stays || mutant::active(Mutant::LayoutPartsLate) {
            return false;
        }
        let statuses = self.affected(survey, layout).map(|it| &it.module.status);
        let exposed = statuses.filter(|status| {
            status.safeguards.as_ref().is_some_and(|it| it.replicated && it.witness_overdue)
        });
        let mirrors = BTreeSet::from_iter(exposed.map(|status| status.module));
        self.early_parting = (!mirrors.is_empty()).then_some(EarlyParting { mirrors, begun: now });
        self.early_parting.is_some()
    }

    pub(super) fn repeat_own_vote(&mut self, out: &mut Out<ReconfigurationAction>) {
        if let Some(Proposal { base, layout, missing, .. }) = &self.proposal
            && missing.contains(&self.node)
            && self.awaited.is_none()
        {
            self.asked_to_vote(
                AskedVote { from: self.node, base: *base, layout: layout.clone() },
                out,
            );
        }
    }

    pub(super) fn propose(
        &mut self,
        now: Instant,
        base: LayoutId,
        layout: ClusterLayout,
        out: &mut Out<ReconfigurationAction>,
    ) {
        let refusal = if !layout.0.shares_member(&self.running.0, self.node) {
            Some(ChangeRefusal::OwnNode)
        } else {
            self.proposal.is_some().then(|| self.objection_of(self.node, BUSY.to_owned()))
        };
        if let Some(refusal) = refusal {
            return out.push(ReconfigurationAction::Decided(layout.id(), Err(refusal)));
        }
        // A member that joined through a layout that this node has not applied cannot be asked.
        // Waiting for its vote would make it impossible to replace a node that died meanwhile.
        let members = self.reachable(self.record.newest()).into_iter().chain([self.node]);
        let (missing, mut leavers): (BTreeSet<_>, _) =
            members.partition(|member| layout.0.shares_member(&self.running.0, *member));
        leavers.remove(&NodeId::WITNESS);
        self.proposal = Some(Proposal {
            asked: layout.id(),
            base,
            layout: layout.clone(),
            missing,
            leavers,
            begun: now,
        });
        self.step_at = now;
        self.asked_to_vote(AskedVote { from: self.node, base, layout }, out);
    }

    /// Repeats the proposal to the members that have not voted, or abandons it.
    pub(super) fn pursue_proposal(&mut self, now: Instant, out: &mut Out<ReconfigurationAction>) {
        let is_late = |it: &mut Proposal| now >= it.begun + VOTE_LIMIT;
        if let Some(Proposal { asked, layout, missing, .. }) = self.proposal.take_if(is_late) {
            let place = |member: &NodeId| match (*member, &layout.0.witness) {
                (NodeId::WITNESS, Some(it)) => format!("the witness at {}", it.addr),
                _ => name(&layout.0, *member).to_owned(),
            };
            let names = Vec::from_iter(missing.iter().map(place));
            let refusal = ChangeRefusal::Silent(names.join(", "));
            out.push(ReconfigurationAction::Decided(asked, Err(refusal)));
        }
        self.doubt_silent_witness(now);
        let Some(Proposal { base, layout, missing, leavers, .. }) = &self.proposal else { return };
        for to in missing.union(leavers).copied().filter(|it| *it != self.node) {
            let (base, layout) = (*base, Box::new(layout.clone()));
            let message = ReconfigurationMessage::Propose { base, layout };
            out.push(ReconfigurationAction::Send { to, message });
        }
    }

    /// Begins the vote again with a layout under which the witness may be a copy, whose original
    /// could return to the old address. The mirrors then treat it as a new witness.
    fn doubt_silent_witness(&mut self, now: Instant) {
        let members = self.reachable(self.record.newest()).into_iter().chain([self.node]);
        if let Some(proposal) = &mut self.proposal
            && now >= proposal.begun + IDENTITY_LIMIT
            && proposal.missing.contains(&NodeId::WITNESS)
            && proposal.layout.0.readdresses_witness_of(&self.running.0)
        {
            proposal.layout.0.history.id.revision += 1;
            (proposal.missing, proposal.begun) = (members.collect(), now);
        }
    }

    /// Commits the proposal if the only missing votes are those of silent nodes that it shuts out.
    pub(super) fn stop_awaiting_leavers(
        &mut self,
        now: Instant,
        out: &mut Out<ReconfigurationAction>,
    ) {
        let is_due = |it: &&mut Proposal| now >= it.begun + OBJECTION_LIMIT;
        let Some(proposal) = self.proposal.as_mut().filter(is_due) else { return };
        if let Some(leaver) = proposal.leavers.first().copied() {
            let id = proposal.layout.id();
            self.voted(leaver, id, None, out);
        }
    }

    pub(super) fn asked_to_vote(&mut self, asked: AskedVote, out: &mut Out<ReconfigurationAction>) {
        out.push(ReconfigurationAction::Survey(self.whole_restraint(), asked.layout.clone()));
        self.awaited = Some(AwaitedResult::Vote(asked));
    }

    pub(super) fn vote(
        &mut self,
        now: Instant,
        asked: &AskedVote,
        survey: &NodeSurvey,
        out: &mut Out<ReconfigurationAction>,
    ) {
        let (id, objection) = (asked.layout.id(), self.objection(asked, survey));
        if objection.is_none() && self.parts_early(now, &asked.layout, survey) {
            return;
        }
        if asked.from != self.node {
            let message = ReconfigurationMessage::Vote { id, objection };
            return out.push(ReconfigurationAction::Send { to: asked.from, message });
        }
        // A witness that no module uses may be dead. It receives the layout when it is back.
        let uses_witness =
            survey.modules.iter().any(|it| it.before.config.quorum == QuorumPolicy::Lease)
                || asked.layout.0.readdresses_witness_of(&self.running.0);
        if let Some(proposal) = self.proposal.as_mut().filter(|_| !uses_witness) {
            proposal.missing.remove(&NodeId::WITNESS);
        }
        self.voted(self.node, id, objection, out);
    }

    /// Returns why this node cannot agree to a proposal, and what the administrator can do.
    fn objection(&self, asked: &AskedVote, survey: &NodeSurvey) -> Option<String> {
        let newest = self.record.newest();
        let arrival = asked.layout.0.arrival_of(self.node);
        if arrival.is_some() && arrival != self.running.0.arrival_of(self.node) {
            return Some("it is still running; switch it off before you replace it".to_owned());
        }
        let has_own = asked.from != self.node && self.proposal.is_some();
        if (has_own || asked.base != newest.id()) && !mutant::active(Mutant::LayoutRivalAccepted) {
            return Some(BUSY.to_owned());
        }
        // An incomplete change may be followed only by one that shuts out a member, because a dead
        // member may be the reason why it is incomplete.
        let mut members =
            newest.0.node_ids().chain(newest.0.witness.as_ref().map(|_| NodeId::WITNESS));
        let shuts_out = members.any(|member| !asked.layout.0.shares_member(&newest.0, member));
        // The nodes of a move wait for the old secondary, which must not wait for them in turn. The
        // new node knows that one only from the layout that it has applied.
        let arrives = |(name, nodes): (&String, &BTreeSet<NodeId>)| {
            let next = asked.layout.0.history.placements.get(name);
            next.is_some_and(|it| it.contains(&self.node) && !nodes.contains(&self.node))
                && nodes.iter().all(|it| asked.layout.0.shares_member(&newest.0, *it))
        };
        let begins_move = (self.affected(survey, &asked.layout))
            .any(|it| it.begins_move(&newest.0, &asked.layout.0))
            || newest.0.history.placements.iter().any(arrives);
        if self.stage < LayoutStage::Applied && (!shuts_out || begins_move) || self.must_switch() {
            return Some("the previous change is not complete on this node yet".to_owned());
        }
        // A node without modules cannot tell which nodes run modules, so it might shut out both
        // nodes of a mirror.
        let shut_out =
            newest.0.node_ids().filter(|it| !asked.layout.0.shares_member(&newest.0, *it));
        if asked.from == self.node && survey.modules.is_empty() && shut_out.count() > 1 {
            return Some("this node runs no module; make this change on a node that does".into());
        }
        let mut modules = self.affected(survey, &asked.layout);
        let objection =
            modules.find_map(|module| module.objection(&self.running.0, &asked.layout.0));
        objection.or_else(|| survey.obstacle.clone())
    }

    fn objection_of(&self, member: NodeId, why: String) -> ChangeRefusal {
        ChangeRefusal::Objection { member: name(&self.running.0, member).to_owned(), why }
    }

    pub(super) fn voted(
        &mut self,
        from: NodeId,
        id: LayoutId,
        objection: Option<String>,
        out: &mut Out<ReconfigurationAction>,
    ) {
        let must_switch = self.must_switch();
        let must_confirm = from == NodeId::WITNESS
            && objection.is_none()
            && self.proposal.iter().any(|it| it.layout.0.readdresses_witness_of(&self.running.0));
        let id = if must_confirm { confirmation(id) } else { id };
        let Some(proposal) = self.proposal.as_mut().filter(|it| it.layout.id() == id) else {
            return;
        };
        if !proposal.missing.remove(&from) && !proposal.leavers.remove(&from) {
            return;
        }
        let is_overtaken = proposal.base != self.record.newest().id()
            && !mutant::active(Mutant::LayoutRivalAccepted);
        // A pending switch would use the new layout at once, without parting any mirror for it.
        let is_busy = is_overtaken || must_switch;
        if let Some(why) = objection.or_else(|| is_busy.then(|| BUSY.to_owned())) {
            let asked = proposal.asked;
            self.proposal = None;
            out.push(ReconfigurationAction::Decided(asked, Err(self.objection_of(from, why))));
        } else if proposal.missing.is_empty() && proposal.leavers.is_empty() {
            let next = Some(proposal.layout.clone());
            self.persist(LayoutRecord { next, ..self.record.clone() }, out);
        }
    }
}

impl AffectedModule<'_> {
    /// Returns whether `new` takes this mirror from a node, although both its nodes remain members.
    fn begins_move(&self, old: &ClusterConfig, new: &ClusterConfig) -> bool {
        let (before, after) = (&self.module.before, &self.module.after.config.members);
        let (placed, nodes) = (old.seen_by(Some(&before.name)), &before.config.members);
        self.is_mirror()
            && nodes.iter().all(|it| new.shares_member(old, *it))
            && nodes.iter().any(|it| placed.arrival_of(*it).is_some() && !after.contains(it))
    }

    fn objection(&self, old: &ClusterConfig, new: &ClusterConfig) -> Option<String> {
        let (module, status) = (&self.module.before.name, &self.module.status);
        let members = &self.module.before.config.members;
        // Together with a move, a removal gives the mirrors of a dead node to a remaining one.
        let is_handed_on = self.is_mirror() && !self.leaves && new.places_more_than(old);
        if let Some(gone) = members.iter().find(|node| new.arrival_of(**node).is_none())
            && !is_handed_on
        {
            let gone = old.name_of(*gone);
            return Some(format!(
                "{module} runs on {gone}; place {module} on other nodes first, or replace {gone} \
                 if it is dead"
            ));
        }
        if self.module.before.config.service.mode != ServiceMode::Mirror {
            return (!status.stays_stopped()).then(|| {
                format!("the nodes of the farm {module} would change; stop the farm first")
            });
        }
        let peer = status.peers.first()?;
        let is_replaced = !new.shares_member(old, peer.node);
        if is_replaced && peer.alive {
            return Some(format!(
                "{} is still running; switch it off and wait for the heartbeat timeout, or add the \
                 new server and move the applications to it",
                peer.name
            ));
        }
        let after = &self.module.after.config.members;
        if self.leaves && !after.contains(&peer.node) {
            return Some(format!(
                "{module} must keep one of its nodes, because they hold its data"
            ));
        }
        if self.leaves && is_replaced {
            // A move may have been interrupted before this node had a whole copy.
            let is_empty =
                self.module.before.config.rfs.is_some() && status.lineage.current.is_none();
            return (!is_empty).then(|| format!(
                "{module} was being moved away from this node, which now has its only copy; make \
                 this change on this node"
            ));
        }
        if self.leaves && !peer.alive {
            return Some(format!("{}, which would keep {module}, does not respond", peer.name));
        }
        if self.leaves && peer.state.is_none() {
            return Some(format!("{} does not have {module} yet; wait until it does", peer.name));
        }
        if self.leaves && self.is_primary() {
            return Some(format!(
                "{module} runs on this node; switch it over to {} first",
                peer.name
            ));
        }
        self.needs_old_peer().then(|| {
            format!(
                "this node may lack the newest data of {module}, which must run here first; \
                 `havre state` says why it does not; if the witness is dead too, see \"Changes of \
                 members\" in the manual"
            )
        })
    }
}

fn name(cluster: &ClusterConfig, member: NodeId) -> &str {
    if member == NodeId::WITNESS { "the witness" } else { cluster.name_of(member) }
}

/// Returns the objection of a member that lacks its new address.
pub fn missing_address(address: impl Display) -> String {
    format!(
        "no network interface has the address {address}; add it first, and keep any previous \
         address until the change is complete"
    )
}
