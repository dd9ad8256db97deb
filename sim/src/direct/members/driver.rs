//! Drives a daemon's part in membership changes, as `runtime/src/node/daemon/layout.rs` does on a
//! server.

use std::collections::{BTreeMap, VecDeque};

use havre_core::{
    config::{
        cluster::ClusterConfig,
        layout::{ClusterLayout, LayoutId},
        module::{DefaultPrimary, QuorumPolicy},
    },
    effect::{Command, LayoutSwitch, ModuleCommand, NodeInput, NodeRestraint, Route, SavedState},
    ids::{ModuleId, NodeId, RequestId},
    machine::{Machine as _, Out},
    module::ModuleSetup,
    node::NodeConfig,
    reconfiguration::{
        ChangeRefusal, ChangeWitness, LayoutRecord, NodeSurvey, Reconfiguration,
        ReconfigurationAction, ReconfigurationInput, SurveyedModule,
        arrival::{ReserveStanding, arrival_record, precopied_record},
    },
    wire::{message::Message, reconfiguration::ReconfigurationMessage},
};

use super::moving::AskedMove;
use crate::{
    direct::{DirectEngine, MODULE, boot, event::MachineInput, node, store::RecordQueue},
    disk::DiskTicket,
    fact::Fact,
    net::{HostId, LinkProtocol},
    oracle::ObservedCluster,
    time::{SimTime, micros},
};

/// Identifies the commands of the driver. Those of administrators are numbered from 1.
pub(in crate::direct) const DRIVER_REQUEST: RequestId = RequestId(0);
const LAYOUT_FILE: &str = "layout";
/// The time that a proposer needs to confirm a change. If it dies meanwhile, no machine joins.
const CONFIRM_US: u64 = 20_000;
/// The maximum number of waiting inputs. Source: runtime/src/node/daemon/layout.rs.
const WAITING_MAX: usize = 64;

#[derive(Debug, Clone)]
pub(in crate::direct) enum LayoutInput {
    Wake,
    /// An administrator proposes a layout, which was derived from the layout with this ID.
    Propose(LayoutId, Box<ClusterLayout>),
    Confirmed,
    /// A move looks again whether its pre-copy may begin.
    Move(Box<AskedMove>),
    /// The console looks for modules that were placed on its node.
    Fetch,
}

impl From<LayoutInput> for MachineInput {
    fn from(input: LayoutInput) -> Self {
        Self::Layout(input)
    }
}

/// The state that ends with the daemon.
#[derive(Clone, Default)]
pub(super) struct ChangeDriver {
    /// `None` on a witness.
    pub(super) changes: Option<Reconfiguration>,
    /// The address from which each member was last heard on each network.
    pub(super) heard_at: BTreeMap<(u8, NodeId), String>,
    pub(super) witness: ChangeWitness,
    inputs: VecDeque<ReconfigurationInput>,
    store: RecordQueue<LayoutRecord>,
    /// Whether a record is being stored, or a change is being confirmed.
    is_busy: bool,
    wake: Option<SimTime>,
}

impl DirectEngine<'_> {
    /// Returns the plan's modules under a layout, without those that the layout makes invalid.
    pub(super) fn setups_under(
        &self,
        host: HostId,
        cluster: &ClusterConfig,
    ) -> BTreeMap<ModuleId, ModuleSetup> {
        let is_outsider = self.machines[host.index()].may_run_outsider_config;
        let mut modules = boot::daemon_config(self.plan, host, false).0.modules;
        modules.retain(|_, ModuleSetup { name, signature, config }| {
            config.members = cluster.seen_by(Some(name)).node_ids().collect();
            if cluster.witness.is_some() {
                config.quorum = QuorumPolicy::Lease;
            } else if config.quorum == QuorumPolicy::Lease {
                config.quorum = QuorumPolicy::None;
            }
            *signature = cluster.signature_of(name, config) ^ u64::from(is_outsider);
            let preferred = config.service.default_primary;
            config.members.len() == 2
                && !matches!(preferred, DefaultPrimary::Node(it) if !config.members.contains(&it))
        });
        modules
    }

    /// Reads the layout record of a starting daemon. Returns the restraint with which it boots.
    pub(in crate::direct) fn load_layout(&mut self, host: HostId) -> NodeRestraint {
        let Some(it) = self.roster.machines.get_mut(&host) else { return NodeRestraint::default() };
        let machine = &self.machines[host.index()];
        let stored = machine.disk.peek_file(LAYOUT_FILE).map(serde_json::from_slice);
        let first = || LayoutRecord::of(it.joined_with.clone());
        it.record = stored.and_then(Result::ok).unwrap_or_else(first);
        it.running = it.record.applied.0.clone();
        let restraint = it.record.boot_restraint(it.modules.keys().copied());
        let now = machine.clock.local(self.now);
        let changes = (it.id != NodeId::WITNESS)
            .then(|| Reconfiguration::new(it.id, it.record.clone(), restraint.clone(), now));
        it.driver = ChangeDriver { changes, ..ChangeDriver::default() };
        self.check_commit(host);
        self.later(host, 1, LayoutInput::Wake.into());
        restraint
    }

    /// Configures a node's modules for its layout, and drops those that have moved away. Returns
    /// `None` if the plan allows no membership changes.
    pub(in crate::direct) fn apply_layout(&mut self, host: HostId) -> Option<NodeConfig> {
        let it = self.roster.machines.get(&host)?;
        let (cluster, node) = (it.running.clone(), it.id);
        let mut modules = self.setups_under(host, &cluster);
        modules.retain(|id, new| it.modules.contains_key(id) && new.config.members.contains(&node));
        self.roster.at(host).modules.clone_from(&modules);
        self.renew_signature(host);
        Some(NodeConfig { cluster, node, modules })
    }

    pub(in crate::direct) fn renew_signature(&mut self, host: HostId) {
        let setup = self.roster.machines.get(&host).and_then(|it| it.modules.get(&MODULE));
        if let (Some(setup), Some(daemon)) = (setup, self.machines[host.index()].node_mut()) {
            daemon.volume.set_signature(setup.signature);
        }
    }

    pub(in crate::direct) fn layout_input(&mut self, host: HostId, input: LayoutInput) {
        let it = self.roster.at(host);
        match input {
            LayoutInput::Wake => _ = it.driver.wake.take_if(|at| *at <= self.now),
            LayoutInput::Propose(base, layout) => {
                it.driver.inputs.push_back(ReconfigurationInput::Propose { base, layout: *layout });
            }
            LayoutInput::Confirmed => {
                it.driver.is_busy = false;
                let layout = it.record.newest().clone();
                self.invite(&layout);
            }
            LayoutInput::Move(asked) => _ = self.continue_move(host, *asked),
            LayoutInput::Fetch => self.fetch_modules(host),
        }
        self.drive_changes(host);
    }

    pub(in crate::direct) fn layout_message(
        &mut self,
        host: HostId,
        from: NodeId,
        message: ReconfigurationMessage,
    ) {
        let now = self.machines[host.index()].clock.local(self.now);
        let (is_running, is_behind_nat) = (self.daemon_runs(host), self.seed.is_multiple_of(3));
        let it = self.roster.at(host);
        if it.id != NodeId::WITNESS {
            it.driver.inputs.push_back(ReconfigurationInput::Received { from, message });
            it.driver.inputs.truncate(WAITING_MAX);
            self.drive_changes(host);
        } else if is_running && !it.driver.is_busy {
            let has = |address: &str| match &it.only_address {
                Some(only) => Some(only == address),
                None => (!is_behind_nat).then_some(true),
            };
            let (replies, layout) = it.driver.witness.reply(now, &it.running, from, message, has);
            for reply in replies {
                self.transmit(0, host, from, Message::Reconfiguration(reply));
            }
            layout.into_iter().for_each(|it| self.store_layout(host, LayoutRecord::of(it)));
        }
    }

    /// Handles the deadline and the waiting inputs, until the driver must wait.
    fn drive_changes(&mut self, host: HostId) {
        while self.daemon_runs(host) {
            let (clock, driver) =
                (self.machines[host.index()].clock, &mut self.roster.at(host).driver);
            let (Some(changes), false) = (&driver.changes, driver.is_busy) else { return };
            let deadline = changes.deadline();
            if deadline.is_some_and(|at| at <= clock.local(self.now)) {
                self.step_changes(host, None);
            } else if let Some(input) = driver.inputs.pop_front() {
                self.step_changes(host, Some(input));
            } else {
                let at = deadline.map(|at| clock.when(at).max(self.now.plus_micros(1)));
                if let Some(at) = at.filter(|at| driver.wake.is_none_or(|wake| *at < wake)) {
                    driver.wake = Some(at);
                    self.later(host, micros(at - self.now), LayoutInput::Wake.into());
                }
                return;
            }
        }
    }

    /// Passes an input, or the expiry of its deadline, to the state machine.
    fn step_changes(&mut self, host: HostId, input: Option<ReconfigurationInput>) {
        let (now, mut out) = (self.machines[host.index()].clock.local(self.now), Out::new());
        let Some(changes) = &mut self.roster.at(host).driver.changes else { return };
        match input {
            Some(input) => changes.handle(now, input, &mut out),
            None => changes.handle_timeout(now, &mut out),
        }
        for action in out.drain() {
            match action {
                ReconfigurationAction::Send { to, message } => {
                    self.send(host, to, Route::All, Message::Reconfiguration(message), None);
                }
                ReconfigurationAction::Command(module, command) => {
                    self.accepts(host, Command::Module { module, command });
                }
                ReconfigurationAction::Decided(id, outcome) => self.decided(host, id, outcome),
                ReconfigurationAction::Persist(record) => self.store_layout(host, *record),
                ReconfigurationAction::Survey(restraint, layout) => {
                    let Some(survey) = self.survey(host, restraint, &layout.0) else { return };
                    self.step_changes(host, Some(ReconfigurationInput::Surveyed(survey)));
                }
                ReconfigurationAction::Switch(layout) => {
                    let failure = (!self.switch(host, layout.0)).then(|| "refused".to_owned());
                    self.step_changes(host, Some(ReconfigurationInput::Switched(failure)));
                }
            }
        }
    }

    fn accepts(&mut self, host: HostId, command: Command) -> bool {
        self.node_input(host, NodeInput::Asked { request: DRIVER_REQUEST, command });
        std::mem::take(&mut self.roster.is_accepted)
    }

    fn decided(&mut self, host: HostId, id: LayoutId, outcome: Result<(), ChangeRefusal>) {
        if let Err(refusal) = outcome {
            return self.change_refused(host, refusal.to_string());
        }
        self.roster.at(host).driver.is_busy = true;
        self.later(host, CONFIRM_US, LayoutInput::Confirmed.into());
        self.fact(Fact::LayoutCommitted(host, id.revision));
    }

    fn survey(
        &mut self,
        host: HostId,
        of: NodeRestraint,
        new: &ClusterConfig,
    ) -> Option<NodeSurvey> {
        let has_parted = self.accepts(host, Command::Restrain(of));
        let mut survey = NodeSurvey { has_parted, ..NodeSurvey::default() };
        let (machine, mut setups) = (&self.machines[host.index()], self.setups_under(host, new));
        for status in machine.node()?.node.status(machine.clock.local(self.now)).modules {
            let before = self.roster.at(host).modules[&status.module].clone();
            let after = setups.remove(&status.module).unwrap_or_else(|| {
                survey.obstacle = Some(format!("{} would be invalid", status.name));
                ModuleSetup { signature: !before.signature, ..before.clone() }
            });
            survey.modules.push(SurveyedModule { status, before, after });
        }
        Some(survey)
    }

    fn switch(&mut self, host: HostId, cluster: ClusterConfig) -> bool {
        let setups = self.setups_under(host, &cluster);
        if let Some((new, daemon)) = setups.get(&MODULE).zip(self.machines[host.index()].node_mut())
        {
            daemon.volume.set_signature(new.signature);
        }
        let it = self.roster.at(host);
        let leaves = |id: &_| setups.get(id).is_none_or(|new| !new.config.members.contains(&it.id));
        let moved: Vec<ModuleId> = it.modules.keys().copied().filter(leaves).collect();
        let switch = Box::new(LayoutSwitch::new(&it.running, &cluster, setups));
        // The datagrams that the switch causes already go to the new addresses.
        let old = std::mem::replace(&mut it.running, cluster);
        if old != it.running && !self.accepts(host, Command::SwitchLayout(switch)) {
            self.roster.at(host).running = old;
            return false;
        }
        moved.into_iter().all(|module| self.accepts(host, Command::Remove { module }))
            && self.apply_layout(host).is_some()
    }

    fn store_layout(&mut self, host: HostId, record: LayoutRecord) {
        let bytes = serde_json::to_vec(&record).expect("a record is plain data");
        let driver = &mut self.roster.at(host).driver;
        driver.is_busy = true;
        driver.store.push(record, LAYOUT_FILE.to_owned(), bytes);
        let submitted = driver.store.begin(self.now, &mut self.machines[host.index()].disk);
        self.await_disk(host, submitted);
    }

    /// Continues to store a layout record. Returns `false` if `ticket` belongs to something else.
    pub(in crate::direct) fn layout_disk_ready(
        &mut self,
        host: HostId,
        ticket: DiskTicket,
    ) -> bool {
        let owner = self.roster.machines.get_mut(&host).filter(|it| it.driver.store.owns(ticket));
        let (Some(it), disk) = (owner, &mut self.machines[host.index()].disk) else { return false };
        let Some(done) = disk.complete(ticket) else { return true };
        let (next, ended) = it.driver.store.done(self.now, &done, disk);
        let Some((record, result)) = ended else {
            self.await_disk(host, next);
            return true;
        };
        it.driver.is_busy = false;
        if result.is_ok() {
            if it.id == NodeId::WITNESS {
                it.running = record.applied.0.clone();
            }
            it.record = record.clone();
            self.fact(Fact::LayoutRecorded(host, Box::new(record)));
            self.check_commit(host);
            self.check_majorities(host);
        }
        let failure = result.err().map(|error| error.to_string());
        self.step_changes(host, Some(ReconfigurationInput::Persisted(failure)));
        self.drive_changes(host);
        true
    }

    fn take_due_reserve(&mut self, host: HostId) -> Option<ModuleSetup> {
        let it = self.roster.at(host);
        let standing = ReserveStanding::of(boot::MODULE_NAME, it.reserve?, it.id, &it.running);
        it.reserve.take_if(|_| standing != ReserveStanding::Early)?;
        let is_due = standing == ReserveStanding::Due && !it.modules.contains_key(&MODULE);
        let cluster = is_due.then(|| it.running.clone())?;
        self.setups_under(host, &cluster).remove(&MODULE)
    }

    /// Installs and starts the modules that were placed on a node, as its console does.
    fn fetch_modules(&mut self, host: HostId) {
        let mut fetched = std::mem::take(&mut self.roster.at(host).fetched);
        let command = ModuleCommand::Start;
        fetched.retain(|&module| !self.accepts(host, Command::Module { module, command }));
        let reserved = self.take_due_reserve(host);
        let it = &self.roster.machines[&host];
        let sources = self.roster.machines.iter().filter(|&(&source, other)| {
            other.running.history.id == it.running.history.id
                && self.daemon_runs(source)
                && self.is_live(source)
                && self.net.connects(LinkProtocol::Tcp, host, source)
        });
        let wanted = sources.flat_map(|(_, other)| &other.modules).find(|(module, setup)| {
            setup.config.members.contains(&it.id) && !it.modules.contains_key(module)
        });
        if let Some((&module, setup)) = reserved.as_ref().map(|it| (&MODULE, it)).or(wanted) {
            let (setup, layout) = (setup.clone(), it.running.history.id);
            // A module that was on this node before has left its data, but not its records.
            let disk = &mut self.machines[host.index()].disk;
            disk.remove_files([node::record_name(module), node::checks_name(module)]);
            let mut saved = Box::new(SavedState::default().of(module));
            if setup.config.rfs.is_some() {
                let first = if reserved.is_some() { precopied_record } else { arrival_record };
                saved.record = first(layout);
                let bytes = serde_json::to_vec(&saved.record).expect("a record is plain data");
                disk.put_file(node::record_name(module), bytes);
            }
            self.roster.at(host).modules.insert(module, setup.clone());
            self.renew_signature(host);
            let ModuleSetup { name, signature, config } = setup;
            let config = Box::new(config);
            self.accepts(host, Command::Install { module, name, signature, config, saved });
            fetched.push(module);
            self.check_arrival(host);
        }
        self.roster.at(host).fetched = fetched;
    }
}
