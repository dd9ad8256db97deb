//! Changes the members of a running cluster: its nodes, their addresses, the witness, and which
//! nodes run a module. The result of a change is a new [layout](crate::config::layout).
//!
//! ```text
//!   propose --every member agrees--> Stored --> Parted --> Applied --> settled
//!      | objection, or no reply         (each member on its own, also after a restart)
//!      v
//!   nothing has changed
//! ```
//!
//! **Agreement** ([`voting`]). The node that an administrator asks proposes the layout, and commits
//! it by storing it once every remaining member has agreed. A vote stores nothing on the voter, so
//! a node that dies before the commit leaves the cluster as it was. A node objects while it has a
//! proposal of its own, so two administrators cannot both commit. Members then pass the committed
//! layout on to each other.
//!
//! **Safety** ([`transition`]). The members cannot apply a layout at the same instant, and two
//! nodes with different witnesses or peers could both become primary. Each affected mirror
//! therefore *parts* first: its primary continues standalone, and its secondary stops with a copy
//! that is recorded as outdated. An outdated copy never takes over, under either layout. The two
//! nodes work together again only when their signatures (digests of the module's configuration) are
//! equal, which is when both have applied the layout. A mirror that replicates nothing has no copy
//! that could be outdated. If the change affects it, its nodes are *held* instead: they do not
//! become primary until every node has applied the layout. While the nodes may use different
//! witnesses, `prim` is refused too, because a lease then does not show that the peer has stopped.
//!
//! Two kinds of mirror neither part nor are held, so they survive the death of their primary: one
//! that keeps its voters, and one that has *retired* its witness (`module/mirror/retirement.rs`).
//! A working witness is given up only after its successor has replied to both nodes.
//!
//! The driver carries out the actions in order. `Survey`, `Persist` and `Switch` are always the
//! last action of a step, and the next input must be their result.

pub mod arrival;
mod transition;
mod voting;
mod witness;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use serde::{Deserialize, Serialize};

use self::voting::{AskedVote, EarlyParting, Proposal};
pub use self::voting::{ChangeRefusal, missing_address};
pub use self::witness::ChangeWitness;
use self::witness::confirmation;
use crate::{
    config::{
        cluster::ClusterConfig,
        layout::{ClusterLayout, LayoutEdit, LayoutEditError, LayoutId},
    },
    effect::{ModuleCommand, ModuleSetup, NodeRestraint, WitnessChange},
    ids::{LinkId, ModuleId, NodeId},
    machine::{Machine, Out},
    mutant::{self, Mutant},
    status::ModuleStatus,
    time::Instant,
    wire::reconfiguration::{LayoutStage, ReconfigurationMessage},
};

/// The interval between steps while a change is in progress.
const STEP_PERIOD: Duration = Duration::from_millis(100);
/// The interval between reports to a member that has not applied the layout.
const REPORT_PERIOD: Duration = Duration::from_millis(500);
/// The interval between reports once every member has applied the layout. Reports continue, so that
/// a member that was restored from a backup receives the layout again.
const IDLE_PERIOD: Duration = Duration::from_secs(10);

/// The durable state of a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LayoutRecord {
    /// The layout with which the daemon starts.
    pub applied: ClusterLayout,
    /// A newer committed layout.
    pub next: Option<ClusterLayout>,
    /// Whether this node's mirrors have parted for `next`. The other nodes rely on that.
    pub has_parted: bool,
    /// Whether every node is known to have applied `applied`.
    pub is_settled: bool,
    /// Whether the witness has changed since the last layout that every node had applied.
    #[serde(default)]
    pub has_new_witness: bool,
    /// The modules that no change has affected since the last layout that every node had applied,
    /// up to and including `applied`.
    #[serde(default)]
    pub unaffected: BTreeSet<ModuleId>,
}

impl LayoutRecord {
    /// Returns the record of a member that has just applied `layout`, or has joined with it.
    pub const fn of(layout: ClusterLayout) -> Self {
        let is_settled = layout.id().revision == 0;
        Self {
            applied: layout,
            next: None,
            has_parted: false,
            is_settled,
            has_new_witness: false,
            unaffected: BTreeSet::new(),
        }
    }

    /// Returns the record after this member has applied the newest layout.
    fn advanced(&self, unaffected: BTreeSet<ModuleId>) -> Self {
        let has_new_witness = self.may_witness_differ();
        Self { has_new_witness, unaffected, ..Self::of(self.newest().clone()) }
    }

    /// Returns whether another node may use another witness. That is possible from the moment this
    /// node has parted, which lets the others apply the layout, until all of them have applied it.
    fn may_witness_differ(&self) -> bool {
        self.has_new_witness || self.has_parted && self.witness_change() != WitnessChange::None
    }

    fn witness_change(&self) -> WitnessChange {
        let (old, new) = (&self.applied, self.newest());
        // A witness that stays, but may be a copy, has made the change skip a revision.
        let step = 1 + u64::from(new.0.shares_member(&old.0, NodeId::WITNESS));
        if new.0.keeps_witness_of(&old.0) || old.0.witness.is_none() && new.0.witness.is_none() {
            WitnessChange::None
        } else if self.is_settled && new.id().revision == old.id().revision + step {
            if new.0.witness.is_some() { WitnessChange::Alone } else { WitnessChange::Removal }
        } else {
            WitnessChange::Combined
        }
    }

    /// Returns the newest committed layout.
    pub fn newest(&self) -> &ClusterLayout {
        self.next.as_ref().unwrap_or(&self.applied)
    }

    /// Returns the layout that `edit` derives from the newest layout, without the nodes
    /// `also_removed`. `nonce` is a random number.
    ///
    /// Replacing a node also cancels each unfinished move of a module that the replaced node was to
    /// keep, because the node that was to leave then has the only copy.
    ///
    /// # Errors
    /// See [`LayoutEdit::apply`].
    pub fn edited(
        &self,
        edit: &LayoutEdit,
        also_removed: &[String],
        nonce: u64,
    ) -> Result<ClusterLayout, LayoutEditError> {
        if !also_removed.is_empty() && !edit.may_remove_others() {
            return Err(LayoutEditError::CannotCombine);
        }
        // The removals come first, because a machine joins in the last revision.
        let mut removals =
            also_removed.iter().map(|it| LayoutEdit::RemoveNode { node: it.clone() });
        let base = removals.try_fold(self.newest().clone(), |it, edit| edit.apply(&it.0, nonce))?;
        let (applied, mut layout) = (&self.applied.0, edit.apply(&base.0, nonce)?);
        let LayoutEdit::ReplaceNode { node, .. } = edit else { return Ok(layout) };
        let newest = &self.newest().0;
        for (module, nodes) in &mut layout.0.history.placements {
            let before = applied.seen_by(Some(module));
            let was_to_keep = before.node_named(node).is_some_and(|id| nodes.contains(&id));
            if was_to_keep && before.node_ids().all(|id| newest.arrival_of(id).is_some()) {
                *nodes = before.node_ids().collect();
            }
        }
        Ok(layout)
    }

    /// Returns the restraint with which a node must boot, that is, which of its mirrors are parted
    /// or held. `modules` are all the node's modules.
    pub fn boot_restraint(&self, modules: impl Iterator<Item = ModuleId>) -> NodeRestraint {
        NodeRestraint {
            parted: modules.filter(|_| self.has_parted).collect(),
            is_held: self.is_held(),
            unaffected: if self.next.is_none() { self.unaffected.clone() } else { BTreeSet::new() },
            may_witness_differ: self.may_witness_differ(),
            witness_change: self.witness_change(),
        }
    }

    const fn is_held(&self) -> bool {
        self.next.is_some() || !self.is_settled
    }
}

/// One local module, and what a layout would change about it.
#[derive(Debug, Clone)]
pub struct SurveyedModule {
    pub status: ModuleStatus,
    /// The module under the layout that the node is running with.
    pub before: ModuleSetup,
    /// The module under the surveyed layout.
    pub after: ModuleSetup,
}

#[derive(Debug, Clone, Default)]
pub struct NodeSurvey {
    pub modules: Vec<SurveyedModule>,
    /// The reason why this node cannot use the layout, such as a module that would be invalid.
    pub obstacle: Option<String>,
    /// Whether the node accepted the restraint, which shows that the parted mirrors have parted.
    pub has_parted: bool,
}

#[derive(Debug, Clone)]
pub enum ReconfigurationInput {
    /// An administrator wants this layout, which was derived from the layout `base`.
    Propose {
        base: LayoutId,
        layout: ClusterLayout,
    },
    Received {
        from: NodeId,
        message: ReconfigurationMessage,
    },
    Surveyed(NodeSurvey),
    /// The record is durable, or the write has failed for this reason.
    Persisted(Option<String>),
    /// The node works with the layout, or it cannot do so yet for this reason.
    Switched(Option<String>),
}

#[derive(Debug, Clone)]
pub enum ReconfigurationAction {
    Send {
        to: NodeId,
        message: ReconfigurationMessage,
    },
    Command(ModuleId, ModuleCommand),
    /// Report the outcome of the proposal with this ID to the administrator.
    Decided(LayoutId, Result<(), ChangeRefusal>),
    /// Give the node this restraint, and then examine its modules under this layout.
    Survey(NodeRestraint, ClusterLayout),
    Persist(Box<LayoutRecord>),
    /// Make the running node use this layout.
    Switch(ClusterLayout),
}

/// The action whose result is awaited.
#[derive(Debug, Clone)]
enum AwaitedResult {
    Vote(AskedVote),
    Progress,
    Record(Box<LayoutRecord>),
    Switch,
}

/// The state machine with which one node takes part in membership changes.
#[derive(Debug, Clone)]
pub struct Reconfiguration {
    node: NodeId,
    record: LayoutRecord,
    /// The layout in use. It is older than the record's until `Switch` has succeeded.
    running: ClusterLayout,
    proposal: Option<Proposal>,
    awaited: Option<AwaitedResult>,
    /// This node's progress with the newest layout.
    stage: LayoutStage,
    /// The progress of the other members with the newest layout.
    others: BTreeMap<NodeId, LayoutStage>,
    /// The nodes that have applied the newest layout only after the old secondaries of its moves.
    successors: BTreeSet<NodeId>,
    restraint: NodeRestraint,
    early_parting: Option<EarlyParting>,
    /// The modules that were stopped for the change, and must be started after it.
    stopped: BTreeSet<ModuleId>,
    /// What the change is waiting for on this node.
    waiting_for: Option<String>,
    /// When this run of the daemon was first seen to use the newest layout.
    switched_at: Option<Instant>,
    step_at: Instant,
    report_at: Instant,
}

impl Reconfiguration {
    /// Creates the machine of a node that has booted with `record.applied` and with `restraint`.
    pub fn new(node: NodeId, record: LayoutRecord, restraint: NodeRestraint, now: Instant) -> Self {
        Self {
            node,
            running: record.applied.clone(),
            proposal: None,
            awaited: None,
            stage: match (&record.next, record.is_settled) {
                (Some(_), _) => LayoutStage::Unknown,
                (None, false) => LayoutStage::Parted,
                (None, true) => LayoutStage::Applied,
            },
            others: BTreeMap::new(),
            successors: BTreeSet::new(),
            restraint,
            early_parting: None,
            stopped: BTreeSet::new(),
            waiting_for: None,
            switched_at: None,
            step_at: now,
            report_at: now,
            record,
        }
    }

    pub const fn record(&self) -> &LayoutRecord {
        &self.record
    }

    /// Returns the layout of a change that adds, replaces or moves the witness. Messages about the
    /// change must go to the witness of that layout too, and its replies must be accepted.
    pub fn layout_of_next_witness(&self) -> Option<&ClusterConfig> {
        let stays = |it: &&ClusterConfig| it.shares_member(&self.running.0, NodeId::WITNESS);
        // A witness that moves must vote, whereas a new one joins only after the commit.
        let proposed = self.proposal.as_ref().map(|it| &it.layout.0).filter(stays);
        let next = proposed.unwrap_or(&self.record.newest().0);
        let differs = !stays(&next) || next.witness != self.running.0.witness;
        (differs && next.witness.is_some()).then_some(next)
    }

    /// Returns the addresses that a proposed or committed change gives another node. Messages about
    /// the change must go there too, because that node may have lost its present address.
    pub fn next_addresses(&self, node: NodeId) -> impl Iterator<Item = (LinkId, &str)> {
        let next = &self.proposal.as_ref().map_or(self.record.newest(), |it| &it.layout).0;
        let stays = next.shares_member(&self.running.0, node)
            && !mutant::active(Mutant::LayoutCallsOldAddress);
        let lans = (0..).map(LinkId).zip(self.running.0.lans.iter().zip(&next.lans));
        lans.filter_map(move |(link, (old, new))| {
            let place = new.nodes.iter().find(|it| it.node == node)?;
            (stays && !old.nodes.contains(place)).then_some((link, place.addr.as_str()))
        })
    }

    /// Returns whether the newest layout has a new witness, or one at a new address.
    fn gets_new_witness(&self) -> bool {
        let newest = &self.record.newest().0;
        newest.witness.is_some()
            && (!newest.shares_member(&self.running.0, NodeId::WITNESS)
                || newest.witness != self.running.0.witness)
    }

    /// Returns the last known progress of a member with the newest layout.
    pub fn stage_of(&self, member: NodeId) -> LayoutStage {
        if member == self.node {
            return self.stage;
        }
        self.others.get(&member).copied().unwrap_or(LayoutStage::Unknown)
    }

    /// Returns what the change in progress is waiting for on this node.
    pub fn waiting_for(&self) -> Option<&str> {
        self.waiting_for.as_deref()
    }

    /// Returns whether the record already has a layout that the running node does not use yet.
    fn must_switch(&self) -> bool {
        self.record.applied.id() != self.running.id()
    }

    fn is_changing(&self) -> bool {
        self.stage < LayoutStage::Applied
            || self.restraint != NodeRestraint::default()
            || self.early_parting.is_some()
    }

    /// Returns the other members of `layout` that this node can reach with the layout in use.
    fn reachable(&self, layout: &ClusterLayout) -> Vec<NodeId> {
        let members = layout.0.node_ids().chain([NodeId::WITNESS]);
        let is_known = |member: &NodeId| layout.0.shares_member(&self.running.0, *member);
        members.filter(|member| *member != self.node).filter(is_known).collect()
    }

    fn report(&self, to: NodeId, wants_reply: bool, out: &mut Out<ReconfigurationAction>) {
        let newest = self.record.newest();
        let layout = (wants_reply && self.stage_of(to) == LayoutStage::Unknown)
            .then(|| Box::new(newest.clone()));
        let (id, stage) = (newest.id(), self.stage);
        let message = ReconfigurationMessage::Report { id, stage, layout, wants_reply };
        out.push(ReconfigurationAction::Send { to, message });
        // Older releases apply a move without waiting, and ignore this vote.
        let may_have_moved = self.running.id() == id && !newest.0.history.placements.is_empty();
        if may_have_moved && to != NodeId::WITNESS && self.stage_of(to) < LayoutStage::Applied {
            let message = ReconfigurationMessage::Vote { id: confirmation(id), objection: None };
            out.push(ReconfigurationAction::Send { to, message });
        }
    }

    fn report_to_all(&mut self, now: Instant, out: &mut Out<ReconfigurationAction>) {
        let mut members = self.reachable(self.record.newest());
        members.extend(self.gets_new_witness().then_some(NodeId::WITNESS));
        members.dedup();
        members.iter().for_each(|member| self.report(*member, true, out));
        let is_behind = |member: &NodeId| self.stage_of(*member) < LayoutStage::Applied;
        let is_urgent = self.is_changing() || members.iter().any(is_behind);
        self.report_at = now + if is_urgent { REPORT_PERIOD } else { IDLE_PERIOD };
    }

    fn reach(&mut self, now: Instant, stage: LayoutStage, out: &mut Out<ReconfigurationAction>) {
        if stage > self.stage {
            self.stage = stage;
            self.report_to_all(now, out);
        }
    }

    fn received(
        &mut self,
        from: NodeId,
        message: ReconfigurationMessage,
        out: &mut Out<ReconfigurationAction>,
    ) {
        // The witness is trusted less than a node, so it cannot change the layout.
        let is_node = from != NodeId::WITNESS;
        match message {
            ReconfigurationMessage::Propose { base, layout } if is_node => {
                self.asked_to_vote(AskedVote { from, base, layout: *layout }, out);
            }
            ReconfigurationMessage::Propose { .. } => {}
            ReconfigurationMessage::Vote { id, .. }
                if is_node && id == confirmation(self.record.newest().id()) =>
            {
                self.successors.insert(from);
            }
            ReconfigurationMessage::Vote { id, objection } => self.voted(from, id, objection, out),
            ReconfigurationMessage::Report { id, stage, layout, wants_reply } => {
                let newest = self.record.newest().id();
                if id == newest {
                    let known = self.others.entry(from).or_insert(stage);
                    *known = stage.max(*known);
                } else if id < newest && (is_node || !self.gets_new_witness()) {
                    self.others.remove(&from);
                }
                if wants_reply {
                    self.report(from, false, out);
                }
                let is_for_this_machine =
                    |layout: &ClusterLayout| layout.0.shares_member(&self.running.0, self.node);
                if let Some(layout) = layout
                    && is_node
                    && layout.id() > newest
                    && is_for_this_machine(&layout)
                    && !self.must_switch()
                {
                    self.persist(LayoutRecord { next: Some(*layout), ..self.record.clone() }, out);
                }
            }
        }
    }

    fn persist(&mut self, record: LayoutRecord, out: &mut Out<ReconfigurationAction>) {
        let record = Box::new(record);
        self.awaited = Some(AwaitedResult::Record(record.clone()));
        out.push(ReconfigurationAction::Persist(record));
    }

    fn persisted(
        &mut self,
        now: Instant,
        record: LayoutRecord,
        failure: Option<String>,
        out: &mut Out<ReconfigurationAction>,
    ) {
        let id = record.newest().id();
        if let Some(proposal) = self.proposal.take_if(|proposal| proposal.layout.id() == id) {
            let outcome = failure.clone().map_or(Ok(()), |why| Err(ChangeRefusal::NotStored(why)));
            out.push(ReconfigurationAction::Decided(proposal.asked, outcome));
        }
        if failure.is_some() {
            self.waiting_for = failure;
            return;
        }
        if id != self.record.newest().id() {
            (self.stage, self.others) = (LayoutStage::Unknown, BTreeMap::new());
            self.successors.clear();
            self.waiting_for = Some("passing the change on to the other members".to_owned());
        }
        if id != self.record.newest().id() || record.is_settled && record.next.is_none() {
            self.restraint.unaffected.clear();
        }
        (self.record, self.step_at) = (record, now);
        if self.stage == LayoutStage::Unknown && self.gets_new_witness() {
            self.report_at = now;
        }
    }
}

impl Machine for Reconfiguration {
    type Input = ReconfigurationInput;
    type Action = ReconfigurationAction;

    fn handle(&mut self, now: Instant, input: Self::Input, out: &mut Out<Self::Action>) {
        use ReconfigurationInput as Input;
        match (input, self.awaited.take()) {
            (Input::Propose { base, layout }, None) => self.propose(now, base, layout, out),
            (Input::Received { from, message }, None) => self.received(from, message, out),
            (Input::Surveyed(survey), Some(AwaitedResult::Vote(asked))) => {
                self.vote(now, &asked, &survey, out);
            }
            (Input::Surveyed(survey), Some(AwaitedResult::Progress)) => {
                self.advance(now, &survey, out);
            }
            (Input::Persisted(failure), Some(AwaitedResult::Record(record))) => {
                self.persisted(now, *record, failure, out);
            }
            (Input::Switched(failure), Some(AwaitedResult::Switch)) => {
                self.switched(now, failure, out);
            }
            (_, awaited) => self.awaited = awaited,
        }
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<Self::Action>) {
        if self.deadline().is_none_or(|at| now < at) {
            return;
        }
        if now >= self.report_at && self.record.newest().id().revision > 0 {
            self.report_to_all(now, out);
        }
        if now < self.step_at {
            return;
        }
        self.step_at = now + STEP_PERIOD;
        self.pursue_proposal(now, out);
        self.stop_awaiting_leavers(now, out);
        self.repeat_own_vote(out);
        if self.is_changing() && self.awaited.is_none() {
            self.early_parting.take_if(|it| it.is_over(now));
            self.restraint.is_held = self.record.is_held();
            self.restraint.may_witness_differ = self.record.may_witness_differ();
            if !self.must_switch() {
                self.restraint.witness_change = self.record.witness_change();
            }
            self.awaited = Some(AwaitedResult::Progress);
            let layout = self.record.newest().clone();
            out.push(ReconfigurationAction::Survey(self.whole_restraint(), layout));
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let steps = (self.is_changing() || self.proposal.is_some()).then_some(self.step_at);
        // A cluster that was never changed sends nothing, because older releases would reject it.
        let reports = (self.record.newest().id().revision > 0).then_some(self.report_at);
        crate::machine::earliest(steps, reports).filter(|_| self.awaited.is_none())
    }
}
