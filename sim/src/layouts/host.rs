//! One machine in the simulation of membership changes: its disk, its daemon, and its network
//! interface.

use std::{
    collections::{BTreeMap, VecDeque},
    path::Path,
};

use havre_core::{
    config::{cluster::ClusterConfig, layout::ClusterLayout, module},
    effect::{
        AddressRequest, Answer, Command, Effect, LayoutSwitch, ModuleCommand, ModuleSetup,
        NodeInput, Outcome, Record, SavedState, ScriptEnd, WitnessRecord,
    },
    event::EventKind,
    ids::{Incarnation, LinkId, ModuleId, NodeId, RequestId},
    machine::{Machine as _, Out},
    node::{Node, NodeConfig},
    quorum::witness::{Witness, WitnessAction, WitnessInput},
    reconfiguration::{
        LayoutRecord, NodeSurvey, Reconfiguration, ReconfigurationAction, ReconfigurationInput,
        SurveyedModule, witness_reply,
    },
    status::ModuleStatus,
    time::Instant,
    wire::message::Message,
};

use super::{LayoutWorld, MODULE, TICK, TravellingDatagram, volume::ModelVolume};

pub(super) const MODULE_NAME: &str = "db";
/// The time until which a dead machine is without power.
pub(super) const NEVER: Instant = Instant::from_millis(1 << 40);

pub(super) struct LayoutHost {
    pub(super) id: NodeId,
    /// The revision in which this machine joined.
    pub(super) arrival: u64,
    pub(super) record: LayoutRecord,
    pub(super) has_module: bool,
    /// Whether the module has just been adopted, and must be started.
    pub(super) starts_module: bool,
    saved: SavedState,
    pub(super) leases: BTreeMap<ModuleId, WitnessRecord>,
    /// The number of acknowledged writes in this machine's copy.
    pub(super) writes: u64,
    off_until: Instant,
    pub(super) daemon: Option<Box<LayoutDaemon>>,
    witness: Option<Witness<ModuleId>>,
}

pub(super) struct LayoutDaemon {
    pub(super) node: Node,
    pub(super) changes: Reconfiguration,
    pub(super) running: ClusterConfig,
    pub(super) setup: Option<ModuleSetup>,
    pub(super) inputs: VecDeque<ReconfigurationInput>,
    actions: VecDeque<ReconfigurationAction>,
    /// The effects that complete at the next tick.
    effects: Vec<Effect>,
    answer: Option<Answer>,
    holds_address: bool,
    pub(super) volume: ModelVolume,
}

fn address_of(cluster: &ClusterConfig, member: NodeId) -> Option<String> {
    if member == NodeId::WITNESS {
        return cluster.witness.as_ref().map(|witness| witness.addr.clone());
    }
    cluster.lans[0].nodes.iter().find(|it| it.node == member).map(|it| it.addr.clone())
}

impl LayoutHost {
    pub(super) fn new(id: NodeId, layout: ClusterLayout, is_founder: bool) -> Self {
        Self {
            id,
            arrival: layout.id().revision,
            record: LayoutRecord::of(layout),
            has_module: is_founder && id != NodeId::WITNESS,
            starts_module: false,
            saved: SavedState::default(),
            leases: BTreeMap::new(),
            writes: 0,
            off_until: Instant::ZERO,
            daemon: None,
            witness: None,
        }
    }

    pub(super) fn layout(&self) -> &ClusterConfig {
        self.daemon.as_ref().map_or(&self.record.applied.0, |daemon| &daemon.running)
    }

    /// Returns whether this machine has the keys of `other`, which is so if its layout names that
    /// very machine.
    pub(super) fn knows(&self, other: &Self) -> bool {
        self.layout().arrival_of(other.id) == Some(other.arrival)
    }

    pub(super) fn is_dead(&self) -> bool {
        self.off_until == NEVER
    }

    pub(super) fn holds_address(&self) -> bool {
        self.daemon.as_ref().is_some_and(|daemon| daemon.holds_address)
    }

    pub(super) fn status(&self, now: Instant) -> Option<ModuleStatus> {
        self.daemon.as_ref()?.node.status(now).modules.pop()
    }

    pub(super) fn describe(&self, now: Instant) -> String {
        let state = self.status(now).map(|it| (it.state, it.phase, it.wait));
        let waits = self.daemon.as_ref().and_then(|daemon| daemon.changes.waiting_for());
        let (applied, newest) =
            (self.record.applied.id().revision, self.record.newest().id().revision);
        format!("{} of {} has {applied} of {newest}, {state:?}, {waits:?}", self.id, self.arrival)
    }
}

impl LayoutWorld {
    pub(super) fn setup_under(&self, cluster: &ClusterConfig) -> Option<ModuleSetup> {
        let seen = cluster.seen_by(Some(MODULE_NAME));
        let config = module::parse(Path::new("simulated"), &self.module, &seen, &BTreeMap::new());
        let config = config.ok()?.value;
        let signature = cluster.signature_of(MODULE_NAME, &config);
        Some(ModuleSetup { name: MODULE_NAME.to_owned(), signature, config })
    }

    pub(super) fn cut_power(&mut self, host: usize, until: Instant) {
        self.heard_at.retain(|(hearer, _), _| *hearer != host);
        self.note(host, &format!("has no power until {until}"));
        let is_written = self.pick(2) == 0;
        let it = &mut self.hosts[host];
        // A write that was in progress may have reached the disk.
        let next = it.daemon.as_ref().and_then(|daemon| daemon.actions.front());
        if let Some(ReconfigurationAction::Persist(record)) = next.filter(|_| is_written) {
            let record = (**record).clone();
            self.store_record(host, record);
        }
        let it = &mut self.hosts[host];
        (it.daemon, it.witness, it.off_until) = (None, None, until.max(it.off_until));
    }

    fn boot(&mut self, host: usize) {
        let (now, rng) = (self.now, self.rng.split(0));
        let incarnation = Incarnation(self.rng.next_u64());
        let setup = self.setup_under(&self.hosts[host].record.applied.0);
        let it = &mut self.hosts[host];
        if it.id == NodeId::WITNESS {
            it.witness = Some(Witness::new(now, it.leases.clone()));
            return;
        }
        let setup = setup.filter(|setup| it.has_module && setup.config.members.contains(&it.id));
        if setup.is_none() {
            (it.has_module, it.saved) = (false, SavedState::default());
        }
        let (running, saved) = (it.record.applied.0.clone(), it.saved.clone());
        let modules: BTreeMap<_, _> = setup.iter().map(|setup| (MODULE, setup.clone())).collect();
        let restraint = it.record.boot_restraint(modules.keys().copied());
        let config = NodeConfig { cluster: running.clone(), node: it.id, modules };
        it.daemon = Some(Box::new(LayoutDaemon {
            node: Node::new(config, rng).restrained(restraint.clone()),
            changes: Reconfiguration::new(it.id, it.record.clone(), restraint, now),
            running,
            setup,
            inputs: VecDeque::new(),
            actions: VecDeque::new(),
            effects: Vec::new(),
            answer: None,
            holds_address: false,
            volume: ModelVolume::Idle,
        }));
        self.feed(host, Some(NodeInput::Booted { incarnation, saved }));
    }

    pub(super) fn run_host(&mut self, host: usize) {
        let (now, it) = (self.now, &mut self.hosts[host]);
        if it.daemon.is_none() && it.witness.is_none() && now >= it.off_until {
            self.boot(host);
        }
        let Some(daemon) = &mut self.hosts[host].daemon else { return };
        let is_due = daemon.node.deadline().is_some_and(|at| at <= now);
        let effects = std::mem::take(&mut daemon.effects);
        if is_due {
            self.feed(host, None);
        }
        effects.into_iter().for_each(|effect| self.complete(host, effect));
        let (now, it) = (self.now, &self.hosts[host]);
        if it.starts_module
            && it.status(now).is_some_and(|it| it.state == havre_core::status::State::Stop)
        {
            self.hosts[host].starts_module = false;
            self.command(host, ModuleCommand::Start);
        }
        self.run_changes(host);
    }

    /// Passes an input, or the expiry of its deadline, to a node.
    pub(super) fn feed(&mut self, host: usize, input: Option<NodeInput>) {
        let (Some(daemon), mut out) = (&mut self.hosts[host].daemon, Out::new()) else { return };
        match input {
            Some(input) => daemon.node.handle(self.now, input, &mut out),
            None => daemon.node.handle_timeout(self.now, &mut out),
        }
        for effect in out.drain() {
            let Some(daemon) = &mut self.hosts[host].daemon else { return };
            match effect {
                Effect::Send { to, message, after: None, .. } => self.send(host, to, message),
                Effect::Answer { answer, .. } => daemon.answer = Some(answer),
                Effect::Notify(event) => {
                    if let EventKind::StateChanged { .. } = event.kind {
                        self.note(host, &format!("{:?}", event.kind));
                    }
                }
                other => daemon.effects.push(other),
            }
        }
    }

    fn complete(&mut self, host: usize, effect: Effect) {
        let it = &mut self.hosts[host];
        let Some(daemon) = &mut it.daemon else { return };
        let (op, outcome) = match effect {
            Effect::Send { to, message, .. } => return self.send(host, to, message),
            Effect::Persist { op, record: Record::Module { module, record } } => {
                it.saved.modules.insert(module, record);
                (op, Outcome::Done)
            }
            Effect::Address { op, request, .. } => {
                match request {
                    AddressRequest::Add(_) | AddressRequest::Take(_) => daemon.holds_address = true,
                    AddressRequest::Remove(_) => daemon.holds_address = false,
                    AddressRequest::Announce(_) | AddressRequest::Look(_) => {}
                }
                (op, Outcome::Done)
            }
            Effect::Volume { op, request, .. } => (op, daemon.volume.perform(&request)),
            Effect::RunScript { op, .. } => (op, Outcome::Script(ScriptEnd::Absent)),
            Effect::Persist { op, .. } | Effect::KillScripts { op, .. } => (op, Outcome::Done),
            _ => return,
        };
        self.feed(host, Some(NodeInput::Completed { op, outcome }));
    }

    pub(super) fn ask(&mut self, host: usize, command: Command) -> bool {
        self.feed(host, Some(NodeInput::Asked { request: RequestId(0), command }));
        let daemon = self.hosts[host].daemon.as_mut();
        daemon.and_then(|daemon| daemon.answer.take()) == Some(Answer::Accepted)
    }

    pub(super) fn command(&mut self, host: usize, command: ModuleCommand) {
        self.ask(host, Command::Module { module: MODULE, command });
    }

    /// Drives the node's part in membership changes. A tick carries out at most one step (storing a
    /// record, switching layout or confirming a change), so that a fault can strike between any two
    /// steps.
    fn run_changes(&mut self, host: usize) {
        let (now, mut out) = (self.now, Out::new());
        while let Some(daemon) = &mut self.hosts[host].daemon {
            let Some(action) = daemon.actions.pop_front() else {
                match daemon.inputs.pop_front() {
                    Some(input) => daemon.changes.handle(now, input, &mut out),
                    None if daemon.changes.deadline().is_some_and(|at| at <= now) => {
                        daemon.changes.handle_timeout(now, &mut out);
                    }
                    None => return,
                }
                daemon.actions.extend(out.drain());
                if self.is_before_a_step(host) {
                    return;
                }
                continue;
            };
            let result = self.perform(host, action);
            if let (Some(daemon), Some(result)) = (&mut self.hosts[host].daemon, result) {
                daemon.changes.handle(now, result, &mut out);
                daemon.actions.extend(out.drain());
            }
            if self.is_before_a_step(host) {
                return;
            }
        }
    }

    /// Returns whether a host's next action is a step of a change. If so, a fault may strike.
    fn is_before_a_step(&mut self, host: usize) -> bool {
        use ReconfigurationAction::{Decided, Persist, Switch};
        let next = self.hosts[host].daemon.as_ref().and_then(|daemon| daemon.actions.front());
        let is_step = matches!(next, Some(Persist(_) | Switch(_) | Decided(_, Ok(()))));
        if is_step && self.pick(10) == 0 {
            self.strike();
        }
        if is_step && self.is_impatient && self.pick(8) == 0 {
            self.cut_from_nodes(host);
        }
        is_step
    }

    fn perform(
        &mut self,
        host: usize,
        action: ReconfigurationAction,
    ) -> Option<ReconfigurationInput> {
        match action {
            ReconfigurationAction::Send { to, message } => {
                self.send(host, to, Message::Reconfiguration(message));
            }
            ReconfigurationAction::Command(_, command) => self.command(host, command),
            ReconfigurationAction::Decided(id, outcome) => self.decided(host, id, &outcome),
            ReconfigurationAction::Survey(restraint, layout) => {
                let has_parted = self.ask(host, Command::Restrain(restraint));
                let mut survey = NodeSurvey { has_parted, ..NodeSurvey::default() };
                let it = &self.hosts[host];
                if let Some((status, before)) =
                    it.status(self.now).zip(it.daemon.as_ref()?.setup.clone())
                {
                    match self.setup_under(&layout.0) {
                        Some(after) => {
                            survey.modules.push(SurveyedModule { status, before, after })
                        }
                        None => survey.obstacle = Some("the module would be invalid".to_owned()),
                    }
                }
                return Some(ReconfigurationInput::Surveyed(survey));
            }
            ReconfigurationAction::Persist(record) => {
                self.store_record(host, *record);
                return Some(ReconfigurationInput::Persisted(None));
            }
            ReconfigurationAction::Switch(layout) => {
                let failure = self.switch(host, layout.0).is_none().then(|| "refused".to_owned());
                return Some(ReconfigurationInput::Switched(failure));
            }
        }
        None
    }

    fn store_record(&mut self, host: usize, record: LayoutRecord) {
        let LayoutRecord { applied, has_parted, is_settled, .. } = &record;
        let (applied, newest) = (applied.id().revision, record.newest().id().revision);
        self.note(
            host,
            &format!("stores {applied} of {newest}, parted {has_parted}, settled {is_settled}"),
        );
        self.check_commit(host, record.newest());
        self.hosts[host].record = record;
    }

    fn switch(&mut self, host: usize, cluster: ClusterConfig) -> Option<()> {
        let (setup, it) = (self.setup_under(&cluster), &self.hosts[host]);
        let setup = setup.filter(|_| it.has_module);
        let modules = setup.iter().map(|setup| (MODULE, setup.clone())).collect();
        let (switch, id) = (LayoutSwitch::new(it.layout(), &cluster, modules), it.id);
        if *it.layout() != cluster {
            self.ask(host, Command::SwitchLayout(Box::new(switch))).then_some(())?;
        }
        let setup = setup.filter(|setup| setup.config.members.contains(&id));
        let daemon = self.hosts[host].daemon.as_mut()?;
        (daemon.running, daemon.setup) = (cluster, setup.clone().or(daemon.setup.take()));
        if setup.is_none() && self.hosts[host].has_module {
            self.ask(host, Command::Remove { module: MODULE }).then_some(())?;
            let it = &mut self.hosts[host];
            (it.has_module, it.saved, it.daemon.as_mut()?.setup) =
                (false, SavedState::default(), None);
        }
        self.note(host, "switches");
        Some(())
    }

    fn send(&mut self, from: usize, to: NodeId, message: Message) {
        let it = &self.hosts[from];
        let own = address_of(it.layout(), it.id).unwrap_or_default();
        // The witness replies to the address from which it was asked.
        let address = if it.id == NodeId::WITNESS {
            Some(String::new())
        } else {
            address_of(it.layout(), to)
        };
        let at = self.now + TICK * self.rng.below(3) as u32;
        // As on a real node, a datagram also goes to the address at which the member was heard.
        let heard = self.heard_at.get(&(from, to)).filter(|it| address.as_ref() != Some(*it));
        let heard = heard.filter(|_| it.id != NodeId::WITNESS && to != NodeId::WITNESS).cloned();
        for address in address.into_iter().chain(heard) {
            let (addresses, message) = ((own.clone(), address), message.clone());
            if self.rng.below(100) > 0 {
                self.datagrams.push(TravellingDatagram { at, from, addresses, to, message });
            }
        }
    }

    pub(super) fn deliver(&mut self, datagram: &TravellingDatagram) {
        let TravellingDatagram { from, addresses: (source, address), to, message, .. } = datagram;
        for host in 0..self.hosts.len() {
            let (sender, it) = (&self.hosts[*from], &self.hosts[host]);
            // A replacement may have the address of the old machine, and then both receive. The
            // witness listens on all its addresses.
            let is_there = address.is_empty()
                || address_of(it.layout(), it.id).as_ref() == Some(address)
                || it.id == NodeId::WITNESS && sender.knows(it);
            let is_expected = |layout| address_of(layout, sender.id).as_ref() == Some(source);
            let is_trusted = it.knows(sender)
                && (is_expected(it.layout())
                    || is_expected(&it.record.newest().0)
                    || [it.id, sender.id].contains(&NodeId::WITNESS));
            if it.id == *to && is_there && is_trusted && self.are_connected(*from, host) {
                self.heard_at.insert((host, sender.id), source.clone());
                self.receive(host, sender.id, message.clone());
            }
        }
    }

    fn receive(&mut self, host: usize, from: NodeId, message: Message) {
        let it = &mut self.hosts[host];
        match (message, &mut it.daemon, &mut it.witness) {
            (Message::Reconfiguration(message), Some(daemon), _) => {
                daemon.inputs.push_back(ReconfigurationInput::Received { from, message });
            }
            (message, Some(_), _) => {
                self.feed(host, Some(NodeInput::Received { from, link: LinkId(0), message }));
            }
            (Message::Reconfiguration(message), _, Some(_)) => {
                let (reply, layout) = witness_reply(&it.record.applied.0, message, |_| None);
                layout
                    .into_iter()
                    .for_each(|layout| self.store_record(host, LayoutRecord::of(layout)));
                reply
                    .into_iter()
                    .for_each(|it| self.send(host, from, Message::Reconfiguration(it)));
            }
            (Message::Witness { module, request }, _, Some(witness)) => {
                let mut out = Out::new();
                witness.handle(
                    self.now,
                    WitnessInput::Asked { key: module, from, request },
                    &mut out,
                );
                if let Some(WitnessAction::Persist { op, key, record }) =
                    out.as_slice().first().cloned()
                {
                    it.leases.insert(key, record);
                    witness.handle(self.now, WitnessInput::Persisted { op, ok: true }, &mut out);
                }
                for action in out.drain() {
                    if let WitnessAction::Reply { key: module, to, reply } = action {
                        self.send(host, to, Message::WitnessReply { module, reply });
                    }
                }
            }
            _ => {}
        }
    }
}
