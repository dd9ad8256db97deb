//! Drives the node's part in membership changes. The decisions are made by the core's
//! [`Reconfiguration`] machine, and this task carries out its actions one at a time.

use std::{
    collections::{BTreeMap, VecDeque},
    net::{IpAddr, UdpSocket},
    path::{Path, PathBuf},
    time::Duration,
};

use havre_core::{
    config::{
        cluster::{ClusterConfig, LanNode},
        layout::{ClusterLayout, LayoutId},
        module::ServiceMode,
    },
    effect::{Answer, Command, NodeRestraint, PrecopyProgress},
    event::EventLevel,
    ids::{ModuleId, NodeId},
    machine::{Machine as _, Out},
    reconfiguration::{
        self, ChangeRefusal, LayoutRecord, NodeSurvey, Reconfiguration, ReconfigurationAction,
        ReconfigurationInput, SurveyedModule,
    },
    time::Instant,
    wire::{message::Message, reconfiguration::LayoutStage},
};
use tokio::sync::{mpsc, oneshot, watch};

use super::precopy::PrecopyCommand;
use crate::{
    events::{
        log::{LogEntry, NODE_LOG},
        report::LogHandle,
    },
    network::{cluster::ClusterMembership, transport::udp::literal},
    node::{
        agent::{AgentGone, Inbox},
        net::Peers,
        server::on_a_thread,
    },
    packages::{ModuleError, ModuleFolders},
    system::store::ModuleRecords,
};

/// After the commit, the proposer has this long to tell the new machine that it has joined.
const CONFIRM_LIMIT: Duration = Duration::from_secs(15);
/// The API restarts when a layout is applied. This pause lets the proposer's reply leave first.
const REPLY_PAUSE: Duration = Duration::from_millis(300);
/// The maximum number of proposals, and of messages, that wait for the state machine.
const WAITING_MAX: usize = 64;

/// What a membership change asks of the running daemon.
#[derive(Debug)]
pub(super) enum MembersRequest {
    /// Use the membership that is on the disk.
    Switch(oneshot::Sender<anyhow::Result<()>>),
    Precopy(ModuleId, PrecopyCommand, oneshot::Sender<anyhow::Result<Option<PrecopyProgress>>>),
}

/// This node's knowledge of the cluster's layout.
#[derive(Debug, Clone)]
pub struct LayoutProgress {
    pub record: LayoutRecord,
    /// The last known progress of each member with the newest layout.
    pub stages: BTreeMap<NodeId, LayoutStage>,
    /// What a change in progress is waiting for on this node.
    pub waiting_for: Option<String>,
}

/// Delays a committed change, so that the proposer can finish its request. Drop it to continue.
#[derive(Debug)]
pub struct CommittedChange {
    _done: oneshot::Sender<()>,
}

type Decision = oneshot::Sender<Result<CommittedChange, ChangeRefusal>>;

/// The handle with which the API proposes changes and follows their progress.
#[derive(Debug, Clone)]
pub struct LayoutDesk {
    proposals: mpsc::Sender<(LayoutId, ClusterLayout, Decision)>,
    progress: watch::Receiver<LayoutProgress>,
    requests: mpsc::UnboundedSender<MembersRequest>,
}

impl LayoutDesk {
    pub fn progress(&self) -> LayoutProgress {
        self.progress.borrow().clone()
    }

    /// Carries out this node's part in the copy that precedes a move.
    ///
    /// # Errors
    /// The data path has failed, or the daemon is stopping.
    pub async fn precopy(
        &self,
        module: ModuleId,
        command: PrecopyCommand,
    ) -> anyhow::Result<Option<PrecopyProgress>> {
        let (reply, replied) = oneshot::channel();
        self.requests
            .send(MembersRequest::Precopy(module, command, reply))
            .map_err(|_| AgentGone)?;
        replied.await.map_err(|_| AgentGone)?
    }

    /// Proposes `layout`, which was derived from the layout `base`, and waits for the decision.
    ///
    /// # Errors
    /// The daemon is stopping.
    pub async fn propose(
        &self,
        base: LayoutId,
        layout: ClusterLayout,
    ) -> Result<Result<CommittedChange, ChangeRefusal>, AgentGone> {
        let (decision, decided) = oneshot::channel();
        self.proposals.send((base, layout, decision)).await.map_err(|_| AgentGone)?;
        decided.await.map_err(|_| AgentGone)
    }
}

pub(super) struct LayoutDriver {
    pub(super) state_dir: PathBuf,
    pub(super) clock: fn() -> Instant,
    pub(super) inbox: Inbox,
    pub(super) log: LogHandle,
    pub(super) peers: Peers,
    pub(super) requests: mpsc::UnboundedSender<MembersRequest>,
    pub(super) node: NodeId,
    /// The layout that the daemon is using.
    pub(super) running: ClusterConfig,
}

impl LayoutDriver {
    /// Starts the task. The node must already be using the layout `record.applied`, and its mirrors
    /// must already obey `restraint`.
    pub(super) fn start(self, record: LayoutRecord, restraint: NodeRestraint) -> LayoutDesk {
        let machine = Reconfiguration::new(self.node, record, restraint, (self.clock)());
        let (proposals, proposed) = mpsc::channel(WAITING_MAX);
        let (publish, progress) = watch::channel(progress_of(&machine));
        let requests = self.requests.clone();
        tokio::task::spawn_local(self.run(machine, proposed, publish));
        LayoutDesk { proposals, progress, requests }
    }

    async fn run(
        mut self,
        mut machine: Reconfiguration,
        mut proposed: mpsc::Receiver<(LayoutId, ClusterLayout, Decision)>,
        publish: watch::Sender<LayoutProgress>,
    ) -> Result<(), AgentGone> {
        let mut messages = self.inbox.reconfiguration_messages(WAITING_MAX);
        let (mut out, mut decisions, mut expected) = (Out::new(), BTreeMap::new(), None);
        loop {
            self.expect_addresses(&machine);
            let rest = machine.deadline().map(|at| at.since((self.clock)()));
            let input = tokio::select! {
                biased;
                () = tokio::time::sleep(rest.unwrap_or_default()), if rest.is_some() => None,
                Some((base, layout, decision)) = proposed.recv() => {
                    decisions.insert(layout.id(), decision);
                    Some(ReconfigurationInput::Propose { base, layout })
                }
                received = messages.recv() => {
                    let (from, message) = received.ok_or(AgentGone)?;
                    Some(ReconfigurationInput::Received { from, message })
                }
            };
            match input {
                Some(input) => machine.handle((self.clock)(), input, &mut out),
                None => machine.handle_timeout((self.clock)(), &mut out),
            }
            let mut actions: VecDeque<_> = out.drain().collect();
            while let Some(action) = actions.pop_front() {
                if machine.layout_of_next_witness() != expected.as_ref() {
                    expected = machine.layout_of_next_witness().cloned();
                    self.inbox.expect_witness(expected.clone());
                }
                if let Some(result) = self.perform(action, &mut decisions).await? {
                    machine.handle((self.clock)(), result, &mut out);
                    actions.extend(out.drain());
                }
                publish.send_replace(progress_of(&machine));
            }
            publish.send_replace(progress_of(&machine));
        }
    }

    fn expect_addresses(&self, machine: &Reconfiguration) {
        let newest = &machine.record().newest().0;
        for node in newest.node_ids() {
            let place = |(link, address)| Some((link, (literal(address)?, newest.port).into()));
            let next = machine.next_addresses(node).filter_map(place).collect();
            self.peers.expect(node, literals(newest, node, |it| &it.addr), next);
        }
    }

    /// Carries out an action, and returns its result if it has one.
    async fn perform(
        &mut self,
        action: ReconfigurationAction,
        decisions: &mut BTreeMap<LayoutId, Decision>,
    ) -> Result<Option<ReconfigurationInput>, AgentGone> {
        match action {
            ReconfigurationAction::Send { to, message } => {
                self.inbox.send(to, Message::Reconfiguration(message));
            }
            // A refusal needs no handling, because the next survey shows the module's state.
            ReconfigurationAction::Command(module, command) => {
                self.inbox.ask(Command::Module { module, command }).await?;
            }
            ReconfigurationAction::Decided(id, outcome) => {
                let (_done, done) = oneshot::channel();
                let is_committed = outcome.is_ok();
                let outcome = outcome.map(|()| CommittedChange { _done });
                drop(decisions.remove(&id).map(|decision| decision.send(outcome)));
                if is_committed {
                    let _ = tokio::time::timeout(CONFIRM_LIMIT, done).await;
                    tokio::time::sleep(REPLY_PAUSE).await;
                }
            }
            ReconfigurationAction::Survey(restraint, layout) => {
                let survey = self.survey(restraint, layout).await?;
                return Ok(Some(ReconfigurationInput::Surveyed(survey)));
            }
            ReconfigurationAction::Persist(record) => {
                let state_dir = self.state_dir.clone();
                let stored =
                    on_a_thread(move || ClusterMembership::store_layout(&state_dir, *record));
                let failure = stored.await.err().map(|error| error.to_string());
                return Ok(Some(ReconfigurationInput::Persisted(failure)));
            }
            ReconfigurationAction::Switch(layout) => {
                return Ok(Some(ReconfigurationInput::Switched(self.switch(layout).await?)));
            }
        }
        Ok(None)
    }

    async fn switch(&mut self, layout: ClusterLayout) -> Result<Option<String>, AgentGone> {
        let (request, switched) = oneshot::channel();
        self.requests.send(MembersRequest::Switch(request)).map_err(|_| AgentGone)?;
        if let Err(error) = switched.await.map_err(|_| AgentGone)? {
            return Ok(Some(crate::terminal::describe(&error)));
        }
        let text = format!(
            "membership change {} is applied: the nodes are {}, and the witness is {}",
            layout.id().revision,
            layout.0.node_names().join(", "),
            layout.0.witness.as_ref().map_or("none", |witness| &witness.addr)
        );
        tracing::info!("{text}");
        self.log.write(NODE_LOG, LogEntry::of_text(EventLevel::Event, "havre", &text));
        self.running = layout.0;
        Ok(None)
    }

    async fn survey(
        &self,
        restraint: NodeRestraint,
        ClusterLayout(new): ClusterLayout,
    ) -> Result<NodeSurvey, AgentGone> {
        let has_parted = self.inbox.ask(Command::Restrain(restraint)).await? == Answer::Accepted;
        let statuses = self.inbox.status().await?.modules;
        let (state_dir, old, node) = (self.state_dir.clone(), self.running.clone(), self.node);
        Ok(on_a_thread(move || {
            let folders = ModuleFolders::of(&state_dir);
            let mut survey = NodeSurvey { has_parted, ..NodeSurvey::default() };
            for status in statuses {
                let Some(before) = folders.active_named(&status.name, &old) else { continue };
                let before = before.setup();
                // A module that would be invalid counts as changed. `survey.obstacle`, set below,
                // says why it is invalid.
                let changed = || havre_core::effect::ModuleSetup {
                    signature: !before.signature,
                    ..before.clone()
                };
                let after =
                    folders.active_named(&status.name, &new).map_or_else(changed, |it| it.setup());
                survey.modules.push(SurveyedModule { status, before, after });
            }
            survey.obstacle = (folders.active(&new).err().map(|error| error.to_string()))
                .or_else(|| missing_address(&old, &new, node))
                .or_else(|| key_change(&state_dir));
            survey
        })
        .await)
    }
}

fn progress_of(machine: &Reconfiguration) -> LayoutProgress {
    let members = machine.record().newest().0.node_ids().chain([NodeId::WITNESS]);
    LayoutProgress {
        record: machine.record().clone(),
        stages: members.map(|member| (member, machine.stage_of(member))).collect(),
        waiting_for: machine.waiting_for().map(str::to_owned),
    }
}

/// Returns those addresses of a node that are IP addresses rather than host names.
fn literals(
    cluster: &ClusterConfig,
    node: NodeId,
    address: fn(&LanNode) -> &String,
) -> Vec<IpAddr> {
    let places = cluster.lans.iter().flat_map(|lan| &lan.nodes).filter(|it| it.node == node);
    places.filter_map(|it| literal(address(it))).collect()
}

/// Returns a refusal if the new layout gives `node` an IP address that this machine lacks.
fn missing_address(old: &ClusterConfig, new: &ClusterConfig, node: NodeId) -> Option<String> {
    let own = |cluster| literals(cluster, node, |it| it.local_addr.as_ref().unwrap_or(&it.addr));
    let is_missing = |ip: &_| !own(old).contains(ip) && UdpSocket::bind((*ip, 0)).is_err();
    own(new).into_iter().find(is_missing).map(reconfiguration::missing_address)
}

fn key_change(state_dir: &Path) -> Option<String> {
    let text = "a renewal is not finished; run `havre cluster renew --finish` first";
    ClusterMembership::load(state_dir).is_ok_and(|own| own.changes()).then(|| text.to_owned())
}

/// Uninstalls the modules that a membership change has moved to other nodes. Their files stay.
pub(super) fn retire_moved_modules(
    state_dir: &Path,
    membership: &ClusterMembership,
) -> Result<(), ModuleError> {
    let (folders, cluster) = (ModuleFolders::of(state_dir), membership.config());
    if cluster.history.placements.is_empty() {
        return Ok(());
    }
    let modules: BTreeMap<ModuleId, _> = folders.active(cluster)?;
    for (id, module) in modules {
        if cluster.history.placements.contains_key(&module.name)
            && module.config.service.mode != ServiceMode::Light
            && !module.config.members.contains(&membership.node())
        {
            // Delete the records first. If they survived and the module returned to this node, a
            // resync would skip the changes made while the module was elsewhere.
            ModuleRecords::open(state_dir)?.forget(id)?;
            folders.deactivate(&module.name)?;
            folders.uninstall(&module.name)?;
        }
    }
    Ok(())
}
