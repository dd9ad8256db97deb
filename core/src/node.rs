//! The top-level state machine of one node. It sends heartbeats to each peer, and routes each input
//! to the module that the input concerns.

mod boot;
mod configure;
mod heartbeats;
mod layout;
mod witness;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use self::{
    configure::unknown_module,
    heartbeats::{DueHeartbeat, PeerHeartbeats, pulses_of},
};
use crate::{
    checks::ChecksCommand,
    config::cluster::ClusterConfig,
    effect::{Answer, Command, Effect, NodeInput, NodeRestraint, Route},
    event::{Event, EventKind},
    filter::explain::explain,
    ids::{Incarnation, LinkId, ModuleId, NodeId, RequestId},
    machine::{Machine, Out, earliest},
    membership::link::HeartbeatOutcome,
    module::{
        self, Module, ModuleSetup, Promises, record::CommandNumbers, watch::ModuleChecksInput,
    },
    quorum::{monitor::WitnessMonitor, twins::WitnessTwins},
    rng::Rng,
    status::{NodeStatus, Phase, RefusalCode, State},
    time::Instant,
    wire::message::{FarmHeartbeat, FarmSummary, Heartbeat, Message, MirrorSummary},
};

/// The version of the protocol between nodes.
pub const PROTOCOL: u16 = 1;

/// The configuration of a node and of its modules.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct NodeConfig {
    pub cluster: ClusterConfig,
    pub node: NodeId,
    pub modules: BTreeMap<ModuleId, ModuleSetup>,
}

/// What preceded the start of a daemon.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, serde::Serialize, serde::Deserialize)]
pub enum DaemonOrigin {
    /// The machine has booted, or the previous daemon was stopped. `boot=` decides what starts.
    #[default]
    Boot,
    /// The previous daemon was restarted or has crashed, so every module that ran continues too.
    Restart,
}

/// The complete state of one node, including its modules.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Node {
    config: NodeConfig,
    rng: Rng,
    pulses: BTreeMap<LinkId, Duration>,
    /// If a change of the configuration made the heartbeat intervals longer, the new intervals take
    /// effect at this time.
    slower_at: Option<Instant>,
    peers: BTreeMap<NodeId, PeerHeartbeats<MirrorSummary>>,
    farm_pulses: BTreeMap<LinkId, Duration>,
    farm_peers: BTreeMap<NodeId, PeerHeartbeats<FarmSummary>>,
    /// The other nodes that share a farm with this node.
    farm_members: BTreeSet<NodeId>,
    modules: BTreeMap<ModuleId, Module>,
    boots: BTreeMap<ModuleId, Instant>,
    incarnation: Incarnation,
    /// The monitor of the witness, or `None` if no module has needed a witness yet.
    witness: Option<WitnessMonitor>,
    twins: WitnessTwins,
    /// The promises that were made to peers for modules that have since been removed.
    promises: BTreeMap<ModuleId, Promises>,
    /// The conflicts that have already been reported in a warning. In each conflict, another node
    /// uses the number of a local module for a different module.
    reported_duplicates: BTreeSet<(ModuleId, NodeId)>,
    /// The summaries of the mirrors for heartbeats, as of the last input.
    summaries: Vec<MirrorSummary>,
    farms: Vec<FarmSummary>,
    restraint: NodeRestraint,
    origin: DaemonOrigin,
}

impl Node {
    /// Creates a node that waits for [`NodeInput::Booted`].
    pub fn new(config: NodeConfig, rng: Rng) -> Self {
        let pulses = pulses_of(&config, false);
        let farm_pulses = pulses_of(&config, true);
        Self {
            config,
            rng,
            pulses,
            slower_at: None,
            peers: BTreeMap::new(),
            farm_pulses,
            farm_peers: BTreeMap::new(),
            farm_members: BTreeSet::new(),
            modules: BTreeMap::new(),
            boots: BTreeMap::new(),
            incarnation: Incarnation(0),
            witness: None,
            twins: WitnessTwins::default(),
            promises: BTreeMap::new(),
            reported_duplicates: BTreeSet::new(),
            summaries: Vec::new(),
            farms: Vec::new(),
            restraint: NodeRestraint::default(),
            origin: DaemonOrigin::Boot,
        }
    }

    #[must_use]
    pub fn after(self, origin: DaemonOrigin) -> Self {
        Self { origin, ..self }
    }

    pub fn status(&self, now: Instant) -> NodeStatus {
        NodeStatus {
            node: self.config.node,
            name: self.config.cluster.name_of(self.config.node).to_owned(),
            modules: self.modules.values().map(|module| self.status_of(module, now)).collect(),
            witness: self.witness_answers(),
            protocol: PROTOCOL,
            // The code that receives datagrams fills in this field.
            problems: Vec::from_iter(self.witness_problem()),
        }
    }

    pub fn shown(&self, module: ModuleId) -> Option<(State, Phase)> {
        self.modules.get(&module).map(Module::shown)
    }

    fn received(
        &mut self,
        now: Instant,
        from: NodeId,
        link: LinkId,
        message: Message,
        out: &mut Out<Effect>,
    ) {
        let is_peers = |id| self.modules.get(&id).is_some_and(|m| m.is_mirrored_with(from));
        let (id, input) = match message {
            Message::Claim { module, .. } | Message::ClaimReply { module, .. }
                if !is_peers(module) =>
            {
                return;
            }
            Message::Heartbeat(heartbeat) => return self.heard(now, from, link, heartbeat, out),
            Message::Farms(heartbeat) => return self.heard_farms(now, from, link, heartbeat, out),
            Message::Claim { module, claim } => {
                // The claim could be a replay, so ignore it unless the peer's current daemon has
                // proved that it is live. A live peer repeats its claim.
                let asker = self.peers.get(&from);
                if !asker.is_some_and(|peer| peer.session.believes(claim.incarnation)) {
                    return;
                }
                (module, module::ModuleInput::Claimed(claim))
            }
            Message::ClaimReply { module, nonce, verdict } => {
                (module, module::ModuleInput::ClaimAnswered { nonce, verdict })
            }
            Message::WitnessReply { module, reply } if from == NodeId::WITNESS => {
                if !self.witness_heard(now, module, &reply.verdict, out) {
                    return;
                }
                (module, module::ModuleInput::WitnessAnswered(reply))
            }
            // A data node does not act as a witness. It also ignores a witness reply that does not
            // come from the witness.
            Message::Witness { .. } | Message::WitnessReply { .. } => return,
            // The driver passes this message to the node's `Reconfiguration` machine instead.
            Message::Reconfiguration(_) => return,
        };
        if let Some(module) = self.modules.get_mut(&id) {
            module.handle(now, input, out);
        }
    }

    fn heard(
        &mut self,
        now: Instant,
        from: NodeId,
        link: LinkId,
        heartbeat: Heartbeat,
        out: &mut Out<Effect>,
    ) {
        let Some(peer) = self.peers.get_mut(&from) else { return };
        let Heartbeat { incarnation, number, heard, modules: summaries } = heartbeat;
        let heard = peer.hears(link, incarnation, number, heard);
        if !matches!(heard, HeartbeatOutcome::Fresh { .. }) {
            return;
        }
        for (id, module) in &mut self.modules {
            let summary = summaries.iter().find(|b| b.module == *id).cloned();
            // Other pairs of nodes in the cluster may use the same number for a different module.
            if !module.is_mirrored_with(from) {
                if summary.is_some()
                    && module.asks_witness()
                    && !self.restraint.is_held
                    && self.reported_duplicates.insert((*id, from))
                {
                    out.push(duplicate_number_warning(*id, self.config.cluster.name_of(from)));
                }
                continue;
            }
            // During a membership change, the nodes may rightly use different witnesses.
            let signature = self.config.modules.get(id).map(|it| it.signature);
            let comparable = summary.as_ref().filter(|it| Some(it.signature) == signature);
            if let Some(seen) = comparable.and_then(|it| it.fitness?.witness) {
                self.twins.note_peer(from, seen);
            }
            module.handle(now, module::ModuleInput::Heard { link, heard, summary }, out);
        }
    }

    fn heard_farms(
        &mut self,
        now: Instant,
        from: NodeId,
        link: LinkId,
        heartbeat: FarmHeartbeat,
        out: &mut Out<Effect>,
    ) {
        let Some(peer) = self.farm_peers.get_mut(&from) else { return };
        let FarmHeartbeat { incarnation, number, heard, farms } = heartbeat;
        let heard = peer.hears(link, incarnation, number, heard);
        if !matches!(heard, HeartbeatOutcome::Fresh { .. }) {
            return;
        }
        for summary in farms {
            if let Some(module) = self.modules.get_mut(&summary.module) {
                if module.owes_answer(from, &summary) {
                    peer.owes_answer();
                }
                let summary = Some(summary);
                module.handle(
                    now,
                    module::ModuleInput::HeardFarm { from, link, heard, summary },
                    out,
                );
            }
        }
    }

    fn asked(&mut self, now: Instant, request: RequestId, command: Command, out: &mut Out<Effect>) {
        match command {
            Command::Status => {
                let answer = Answer::Status(self.status(now).for_journal());
                out.push(Effect::Answer { request, answer });
            }
            Command::Configure { .. }
            | Command::Install { .. }
            | Command::Remove { .. }
            | Command::Restrain(_)
            | Command::SwitchLayout(_) => {
                let answer = self.change(now, command, out);
                out.push(Effect::Answer { request, answer });
            }
            Command::Explain { module: id, question } => {
                let table = self.modules.get(&id).and_then(Module::filter_table);
                let answer = match table {
                    Some(table) => {
                        let explanation = explain(table, question);
                        let words = explanation.words(table);
                        Answer::Explained { explanation, words }
                    }
                    None => Answer::refused(
                        RefusalCode::UnknownModule,
                        format!(
                            "{id} has no shared address on this node: either it is stopped, or it \
                             is not a farm with virtual IP addresses"
                        ),
                    ),
                };
                out.push(Effect::Answer { request, answer });
            }
            Command::Module { module, command } => {
                self.command_module(now, request, module, command, out);
            }
            Command::ModuleBy { module, command: module_command, detector } => {
                let input = ModuleChecksInput::Detected(request, module_command, detector);
                self.watch(now, request, module, input, out);
            }
            Command::SetResource { module, resource, state, by, history } => {
                let module_command = ChecksCommand::Set { resource, state, by, history };
                self.command_checks(now, request, module, module_command, out);
            }
            Command::Switch { module, switch, on } => {
                self.command_checks(now, request, module, ChecksCommand::Switch(switch, on), out);
            }
            Command::Class { module, class, on } => {
                self.command_checks(now, request, module, ChecksCommand::Class(class, on), out);
            }
            Command::PostponeFailback => {
                self.modules.values_mut().for_each(|module| module.postpone_failback(now));
                out.push(Effect::Answer { request, answer: Answer::Accepted });
            }
            Command::AwaitRecord { module } => {
                self.command_checks(now, request, module, ChecksCommand::AwaitRecord, out);
            }
            Command::Loop { module, verb } => {
                self.command_checks(now, request, module, ChecksCommand::Loop(verb), out);
            }
        }
    }

    fn command_checks(
        &mut self,
        now: Instant,
        request: RequestId,
        module: ModuleId,
        command: ChecksCommand,
        out: &mut Out<Effect>,
    ) {
        self.watch(now, request, module, ModuleChecksInput::Asked(request, command), out);
    }

    /// Passes an input to the checks of a module.
    fn watch(
        &mut self,
        now: Instant,
        request: RequestId,
        id: ModuleId,
        input: ModuleChecksInput,
        out: &mut Out<Effect>,
    ) {
        match self.modules.get_mut(&id) {
            Some(module) => module.handle(now, module::ModuleInput::Watch(input), out),
            None => out.push(Effect::Answer { request, answer: unknown_module(id) }),
        }
    }

    /// A checker may watch another module on this node. This function passes the state of each
    /// watched module to the modules that watch it, and their needs back to it.
    fn update_neighbours(&mut self, now: Instant, out: &mut Out<Effect>) {
        let (mut updates, mut needs) = (Vec::new(), Vec::new());
        for (id, module) in &self.modules {
            let (mut others, mut roles) = (Vec::new(), Vec::new());
            for name in module.neighbours() {
                let of_name = |(_, setup): &(&ModuleId, &ModuleSetup)| setup.name == name;
                let other = self.config.modules.iter().find(of_name);
                let Some((other, _)) = other else { continue };
                if let Some((role, starts)) = self.modules.get(other).map(|it| it.readiness(module))
                {
                    updates.push((*id, name.to_owned(), role, starts));
                    others.push(*other);
                    roles.push(role);
                }
            }
            needs.extend(
                others.into_iter().map(|it| (it, module.need_as_dependent().among(&roles))),
            );
        }
        for (id, module) in &mut self.modules {
            let own = needs.iter().filter(|(of, _)| of == id).map(|(_, need)| *need);
            module.set_need_of_dependents(own.max().unwrap_or_default());
        }
        for (id, name, role, starts) in updates {
            if let Some(module) = self.modules.get_mut(&id) {
                let input = ModuleChecksInput::Neighbour(name, role, starts);
                module.handle(now, module::ModuleInput::Watch(input), out);
            }
        }
    }

    /// Updates the modules' neighbours, the witness monitor and the heartbeats. This function is
    /// called after every input and every timeout.
    fn settle(&mut self, now: Instant, out: &mut Out<Effect>) {
        self.update_neighbours(now, out);
        self.poll_witness(now, out);
        let answers = self.witness_answers() == Some(true);
        self.modules.values_mut().for_each(|module| module.note_reach(answers, &self.twins));
        self.send_heartbeats(now, out);
    }

    /// Sends the heartbeats that are due. A heartbeat whose content has changed is due immediately.
    fn send_heartbeats(&mut self, now: Instant, out: &mut Out<Effect>) {
        self.slow_down(now);
        // If the daemon was paused for too long, the modules must react before heartbeats report
        // their outdated state.
        self.modules.values_mut().for_each(|module| module.detect_pause(now, out));
        let incarnation = self.incarnation;
        self.summaries.clear();
        self.summaries.extend(self.modules.values().filter_map(Module::summary));
        let peers = self.peers.iter_mut().filter(|_| !self.summaries.is_empty());
        for (&id, peer) in peers {
            if let Some(due) = peer.due(now, self.summaries.iter(), &self.pulses) {
                let DueHeartbeat { number, heard, links, summaries: mut modules } = due;
                // Promise nothing to a peer whose daemon has not yet proved that it is live. Until
                // then, the local modules ignore the peer's heartbeats and may count the peer as
                // lost. They could therefore take over despite a promise.
                let proven = peer.session.proven();
                modules.iter_mut().for_each(|summary| summary.backing &= proven);
                let heartbeat = Heartbeat { incarnation, number, heard, modules };
                send(id, links, &Message::Heartbeat(heartbeat), out);
            }
        }
        self.farms.clear();
        self.farms.extend(self.modules.values().filter_map(Module::farm_summary));
        let mut sent: Option<(Instant, Instant)> = None;
        let met = self.farm_peers.iter_mut().filter(|(id, _)| self.farm_members.contains(id));
        for (&id, peer) in met {
            let shared = |summary: &&FarmSummary| {
                self.modules.get(&summary.module).is_some_and(|module| module.has_member(id))
            };
            if let Some(due) = peer.due(now, self.farms.iter().filter(shared), &self.farm_pulses) {
                let DueHeartbeat { number, heard, links, summaries: farms } = due;
                let heartbeat = FarmHeartbeat { incarnation, number, heard, farms };
                send(id, links, &Message::Farms(heartbeat), out);
            }
            let at = peer.last_sent_at();
            sent = Some(sent.map_or((at, at), |(first, last)| (first.min(at), last.max(at))));
        }
        if let Some(sent) = sent {
            self.modules.values_mut().for_each(|module| module.announced(sent, out));
        }
    }

    /// Returns the time at which the next heartbeat is due.
    fn heartbeat_deadline(&self) -> Option<Instant> {
        let peers = self.peers.values().filter(|_| !self.summaries.is_empty());
        let mirrors = peers.filter_map(PeerHeartbeats::deadline).min();
        let met = self.farm_peers.iter().filter(|(id, _)| self.farm_members.contains(id));
        earliest(mirrors, met.filter_map(|(_, peer)| peer.deadline()).min())
    }
}

/// Returns the warning that another node uses the same module number. This is a problem because the
/// witness identifies a module only by its cluster and its number.
fn duplicate_number_warning(module: ModuleId, node: &str) -> Effect {
    let text = format!(
        "{node} has a different module with the same number {module}, so the witness cannot tell \
         the two modules apart and one of them may never start; give one module another number \
         on both of its nodes (`havre module install --id N`)"
    );
    Effect::Notify(Event { module: Some(module), kind: EventKind::Warning(text) })
}

fn send(to: NodeId, links: Vec<LinkId>, message: &Message, out: &mut Out<Effect>) {
    for link in links {
        let message = message.clone();
        out.push(Effect::Send { to, route: Route::Link(link), message, after: None });
    }
}

impl Machine for Node {
    type Input = NodeInput;
    type Action = Effect;

    fn handle(&mut self, now: Instant, input: NodeInput, out: &mut Out<Effect>) {
        match input {
            NodeInput::Booted { incarnation, saved } => self.booted(now, incarnation, &saved, out),
            NodeInput::Received { from, link, message } => {
                self.received(now, from, link, message, out)
            }
            NodeInput::Asked { request, command } => self.asked(now, request, command, out),
            NodeInput::Completed { op, outcome } => {
                if let Some(module) = self.modules.get_mut(&CommandNumbers::module_of(op)) {
                    module.handle(now, module::ModuleInput::Completed(op, outcome), out);
                }
            }
            NodeInput::Volume { module: id, event } => {
                if let Some(module) = self.modules.get_mut(&id) {
                    module.handle(now, module::ModuleInput::Volume(event), out);
                }
            }
            NodeInput::Checked { module: id, checker, finding } => {
                if let Some(module) = self.modules.get_mut(&id) {
                    let input = ModuleChecksInput::Checked(checker, finding);
                    module.handle(now, module::ModuleInput::Watch(input), out);
                }
            }
            NodeInput::Filter { module: id, event } => {
                if let Some(module) = self.modules.get_mut(&id) {
                    module.handle(now, module::ModuleInput::Filter(event), out);
                }
            }
            NodeInput::OtherKey { from } => {
                for module in self.modules.values_mut() {
                    module.handle(now, module::ModuleInput::OtherKey(from), out);
                }
            }
        }
        self.settle(now, out);
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<Effect>) {
        self.start_due_modules(now, out);
        for module in self.modules.values_mut() {
            if module.deadline().is_some_and(|at| now >= at) {
                module.handle_timeout(now, out);
            }
        }
        self.settle(now, out);
    }

    fn deadline(&self) -> Option<Instant> {
        let modules = self.modules.values().filter_map(Machine::deadline).min();
        let boots = self.boots.values().copied().min();
        let witness = self.witness_deadline();
        earliest(earliest(modules, witness), earliest(boots, self.heartbeat_deadline()))
    }

    fn image(&self) -> Option<Vec<u8>> {
        crate::image::encode(self)
    }

    fn observe(&self, now: Instant) -> Option<NodeStatus> {
        Some(self.status(now))
    }
}

#[cfg(test)]
mod tests;
