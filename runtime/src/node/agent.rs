//! The agent: the event loop that drives a node's state machine (the *machine*, from `havre_core`).
//!
//! The agent waits until an input arrives or the machine's deadline passes, and then calls the
//! machine. The machine returns *effects*, which are commands such as "send this message" or "run
//! this script". The agent executes the effects and feeds their results back as inputs.
//!
//! ```text
//!  sockets ──open───┐                       ┌── Send ── (durable first?) ── seal ── sockets
//!  inbox ───────────┼─ input ─> machine ─> ─┼── Persist, Volume, Address ── one after the other
//!  finished effects ┘            ^          ├── RunScript, KillScripts, Ping ── immediately
//!                            deadline       └── Answer, Notify
//! ```
//! When the loop wakes, it handles every input that has arrived before it checks the deadline.
//! Otherwise, a node that was suspended or starved of CPU time would declare its peer dead while
//! the peer's heartbeats are waiting in the socket.

mod held;
mod identity;
mod inbox;
mod lanes;
mod rejections;

use std::{collections::BTreeMap, net::SocketAddr, rc::Rc, time::Duration};

use havre_core::{
    effect::{Answer, Command, Effect, NodeInput, Outcome, Route, VolumeRequest},
    event::{Event, EventKind},
    ids::{Incarnation, ModuleId, NodeId, OpId, RequestId},
    machine::{Machine, Out},
    time::Instant,
    wire::message::Message,
};
use tokio::{
    sync::oneshot,
    task::{JoinError, JoinSet},
};
use tracing::{debug, trace};

pub use self::inbox::{AgentGone, Inbox, InboxReceiver, inbox};
pub(crate) use self::rejections::Rejections;
use self::{
    held::HeldDatagrams,
    identity::IdentityCheck,
    inbox::{InboxMessage, ReconfigurationSink, layout_in},
    lanes::{CommandQueues, CommandSequence},
};
use crate::{
    network::seal::{Rejected, Sealer},
    node::{
        journal::InputJournal,
        net::{Datagram, Net, PROBE_LINK, Peers, STRAY_LINK},
        os::Os,
    },
};

/// The maximum number of inputs that are handled in one wake-up before the deadline is checked.
const TAKEN_PER_WAKING_MAX: usize = 4096;
/// If more than this time passes between reading two datagrams, this process is assumed to have
/// been suspended. Datagrams that are already waiting in a socket are normally read much faster.
const SUSPENSION_MIN: Duration = Duration::from_millis(20);

/// The configuration of an agent, apart from its machine, [`Net`] and [`Os`].
#[derive(Debug)]
pub struct AgentConfig {
    /// Distinguishes this run of the daemon from earlier runs.
    pub incarnation: Incarnation,
    /// The addresses of the other members.
    pub peers: Peers,
    pub sealer: Sealer,
    /// Records the machine's inputs for replay. If `None`, nothing is recorded.
    pub journal: Option<InputJournal>,
}

/// The agent of one node.
struct Agent<M, N, O> {
    machine: M,
    net: N,
    os: Rc<O>,
    peers: Peers,
    sealer: Sealer,
    journal: Option<InputJournal>,
    letters: InboxReceiver,
    out: Out<Effect>,
    asked: BTreeMap<RequestId, oneshot::Sender<Answer>>,
    next_request: RequestId,
    held: HeldDatagrams,
    lanes: CommandQueues,
    commands: JoinSet<(OpId, Option<CommandSequence>, Outcome)>,
    rejections: Rejections,
    identity: IdentityCheck,
    confcheck_problems: BTreeMap<ModuleId, Option<String>>,
    reconfiguration: Option<ReconfigurationSink>,
    /// Opens the replies of the witness that a membership change brings. It seals nothing.
    next_witness: Option<Sealer>,
    /// The nodes that have reached this node on [`STRAY_LINK`].
    callers: BTreeMap<NodeId, SocketAddr>,
}

/// Runs a node until [`Inbox::stop`] is called or every [`Inbox`] is dropped. Effects that are
/// still in progress at that point are cancelled.
///
/// Must run in a `LocalRuntime` or a `LocalSet`, because it spawns local tasks.
///
/// # Errors
/// The durable records cannot be read, or this computer was restored from a snapshot of its memory.
pub async fn run<M, N, O>(
    machine: M,
    net: N,
    os: Rc<O>,
    config: AgentConfig,
    letters: InboxReceiver,
) -> anyhow::Result<()>
where
    M: Machine<Input = NodeInput, Action = Effect>,
    N: Net,
    O: Os,
{
    let saved = os.load().await?;
    let mut agent = Agent {
        machine,
        net,
        os,
        peers: config.peers,
        sealer: config.sealer,
        journal: config.journal,
        letters,
        out: Out::new(),
        asked: BTreeMap::new(),
        next_request: RequestId(1),
        held: HeldDatagrams::default(),
        lanes: CommandQueues::default(),
        commands: JoinSet::new(),
        rejections: Rejections::default(),
        identity: IdentityCheck::new(config.incarnation),
        confcheck_problems: BTreeMap::new(),
        reconfiguration: None,
        next_witness: None,
        callers: BTreeMap::new(),
    };
    let now = agent.os.now();
    agent.check_identity(now);
    agent.step(now, NodeInput::Booted { incarnation: config.incarnation, saved });
    while agent.turn().await {}
    // Wait until the cancelled effects have released their files, sockets and addresses.
    agent.commands.shutdown().await;
    agent.identity.outcome()
}

/// The result of handling the inputs that had already arrived.
enum TakenInputs {
    /// Every input that had arrived by this instant was handled.
    All(Instant),
    /// This process was suspended while it handled the inputs. More inputs may have arrived in the
    /// meantime, so the deadline must not be checked yet.
    Late,
    End,
}

/// The reason why the loop woke up.
enum AgentWakeup {
    Ended(Result<(OpId, Option<CommandSequence>, Outcome), JoinError>),
    Datagram(Datagram),
    Inbound(Option<InboxMessage>),
    Time,
}

impl<M, N, O> Agent<M, N, O>
where
    M: Machine<Input = NodeInput, Action = Effect>,
    N: Net,
    O: Os,
{
    /// Handles one wake-up. Returns `false` if the agent must stop.
    async fn turn(&mut self) -> bool {
        let woken = self.wait().await;
        // Yield once so that the runtime polls the sockets, because datagrams that have arrived
        // must be handled before the deadline is checked.
        let now = self.os.now();
        tokio::task::yield_now().await;
        let continues = match woken {
            AgentWakeup::Ended(ended) => self.ended(now, ended),
            AgentWakeup::Datagram(datagram) => self.received(now, &datagram),
            AgentWakeup::Inbound(inbox_message) => self.read(now, inbox_message),
            AgentWakeup::Time => true,
        };
        if !continues {
            return false;
        }
        let now = match self.take_arrived(now) {
            TakenInputs::All(now) => now,
            TakenInputs::Late => return true,
            TakenInputs::End => return false,
        };
        if self.machine.deadline().is_some_and(|deadline| deadline <= now) {
            self.note(now, None);
            self.machine.handle_timeout(now, &mut self.out);
            self.perform(now);
        }
        self.check_identity(now);
        if let Some(report) = self.rejections.report(now) {
            self.os.notify(&Event { module: None, kind: EventKind::Failure(report) });
        }
        true
    }

    async fn wait(&mut self) -> AgentWakeup {
        let deadline = self.machine.deadline();
        let deadline = havre_core::machine::earliest(deadline, self.rejections.deadline());
        let deadline = havre_core::machine::earliest(deadline, self.identity.deadline());
        let os = &self.os;
        tokio::select! {
            biased;
            Some(ended) = self.commands.join_next() => AgentWakeup::Ended(ended),
            datagram = self.net.receive() => AgentWakeup::Datagram(datagram),
            inbox_message = self.letters.next() => AgentWakeup::Inbound(inbox_message),
            () = os.sleep_until(deadline.unwrap_or(Instant::FAR_FUTURE)), if deadline.is_some() => {
                AgentWakeup::Time
            }
        }
    }

    /// Handles every input that has already arrived.
    fn take_arrived(&mut self, mut now: Instant) -> TakenInputs {
        let mut continues = true;
        for _ in 0..TAKEN_PER_WAKING_MAX {
            if let Some(ended) = self.commands.try_join_next() {
                continues &= self.ended(now, ended);
            } else if let Some(datagram) = self.net.try_receive() {
                // Read the clock again, because the datagram may have arrived after `now`. On
                // receiving a heartbeat, this node may promise not to take over for a while. With
                // an earlier time, that promise would end too soon.
                let before = std::mem::replace(&mut now, self.os.now());
                continues &= self.received(now, &datagram);
                if continues && now.since(before) > SUSPENSION_MIN {
                    return TakenInputs::Late;
                }
            } else if let Some(inbox_message) = self.letters.try_next() {
                continues &= self.read(now, Some(inbox_message));
            } else {
                break;
            }
        }
        if continues { TakenInputs::All(now) } else { TakenInputs::End }
    }

    fn step(&mut self, now: Instant, input: NodeInput) {
        trace!(%now, ?input, "input");
        self.note(now, Some(&input));
        self.machine.handle(now, input, &mut self.out);
        self.perform(now);
    }

    /// Writes an input to the journal. This happens before the machine handles the input, so that
    /// even an input that causes a panic is recorded.
    fn note(&mut self, now: Instant, input: Option<&NodeInput>) {
        if let Some(journal) = &mut self.journal {
            journal.record(now, input, || self.machine.image());
        }
    }

    fn ended(
        &mut self,
        now: Instant,
        ended: Result<(OpId, Option<CommandSequence>, Outcome), JoinError>,
    ) -> bool {
        let (op, lane, outcome) = match ended {
            Ok(ended) => ended,
            // A panic in an effect means that an invariant is broken. Propagate it, so that the
            // daemon exits as it would after a panic in this loop.
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => return true,
            },
        };
        if let Some(effect) = lane.and_then(|lane| self.lanes.ended(lane)) {
            self.start(effect);
        }
        let durable = outcome == Outcome::Done;
        for (to, route, message) in self.held.settle(op, durable) {
            self.send(now, to, route, &message);
        }
        self.step(now, NodeInput::Completed { op, outcome });
        true
    }

    fn received(&mut self, now: Instant, datagram: &Datagram) -> bool {
        match self.admit(now, datagram) {
            Err(Rejected::Seal) if self.passes_on_next_witness(datagram) => {}
            Ok(None) => return self.identity.outcome().is_ok(),
            Ok(Some((from, message))) => {
                let link = datagram.link;
                self.peers.heard(from, link, datagram.from);
                match (message, &self.reconfiguration) {
                    (Message::Reconfiguration(message), Some(sink)) => {
                        self.callers.extend((link == STRAY_LINK).then_some((from, datagram.from)));
                        let _ = sink.try_send((from, message));
                    }
                    _ if link == STRAY_LINK => {}
                    (message, _) => self.step(now, NodeInput::Received { from, link, message }),
                }
            }
            Err(reason) => {
                debug!(from = %datagram.from, link = %datagram.link, %reason, "datagram refused");
                self.rejections.count(now, reason, datagram.from);
                if reason == Rejected::Seal {
                    self.other_key(now, datagram);
                }
            }
        }
        true
    }

    /// Returns whether a datagram comes from a witness that is not in use yet. Only its messages
    /// about the membership change count.
    fn passes_on_next_witness(&mut self, datagram: &Datagram) -> bool {
        let opened = self.next_witness.as_mut().map(|it| it.open(&datagram.bytes));
        let Some(Ok((NodeId::WITNESS, message))) = opened else { return false };
        if let (Message::Reconfiguration(message), Some(sink)) = (message, &self.reconfiguration) {
            let _ = sink.try_send((NodeId::WITNESS, message));
        }
        true
    }

    /// Reports to the machine that a member of the cluster uses a different key. Farms need to
    /// know, because that member may be serving the same clients.
    fn other_key(&mut self, now: Instant, datagram: &Datagram) {
        let Some(from) = self.sealer.claimed_sender(&datagram.bytes) else { return };
        let known = self.peers.along(from, Route::All).iter().any(|(_, a)| *a == datagram.from);
        if known && from != NodeId::WITNESS && self.rejections.is_new(now, from) {
            self.step(now, NodeInput::OtherKey { from });
        }
    }

    fn read(&mut self, now: Instant, inbox_message: Option<InboxMessage>) -> bool {
        match inbox_message {
            Some(InboxMessage::Ask { command, answer }) => {
                if matches!(command, Command::Status)
                    && let Some(status) = self.machine.observe(now)
                {
                    self.answer(now, answer, Answer::Status(status));
                    return true;
                }
                let Some(cluster) = layout_in(&command) else {
                    self.ask(now, command, answer);
                    return true;
                };
                // The keys and addresses change before the machine handles its next input.
                let (reply, mut replied) = oneshot::channel();
                self.ask(now, command, reply);
                let Ok(reply) = replied.try_recv() else { return true };
                if reply == Answer::Accepted {
                    self.sealer.switch_layout(&cluster);
                    self.net.switch_layout(&cluster);
                }
                self.answer(now, answer, reply);
                true
            }
            Some(InboxMessage::Send { to, message }) => {
                self.send(now, to, Route::All, &message);
                true
            }
            Some(InboxMessage::Subscribe(sink)) => {
                self.reconfiguration = Some(sink);
                true
            }
            Some(InboxMessage::ExpectWitness(layout)) => {
                self.net.expect_witness(layout.as_ref().and_then(|it| it.witness.as_ref()));
                let identity = layout.map(|it| self.sealer.identity().clone().with_arrivals(&it));
                self.next_witness = identity.map(|it| Sealer::new(it, self.sealer.run()));
                true
            }
            Some(InboxMessage::SwitchKeys(identity)) => {
                self.sealer.switch_keys(*identity);
                true
            }
            Some(InboxMessage::WitnessHeard(reply)) => {
                drop(reply.send(self.sealer.witness_heard()));
                true
            }
            Some(InboxMessage::Volume { module, event }) => {
                self.step(now, NodeInput::Volume { module, event });
                true
            }
            Some(InboxMessage::Filter { module, event }) => {
                self.step(now, NodeInput::Filter { module, event });
                true
            }
            Some(InboxMessage::Checked { module, checker, finding }) => {
                self.step(now, NodeInput::Checked { module, checker, finding });
                true
            }
            Some(InboxMessage::Confchecked { module, problem }) => {
                self.confcheck_problems.insert(module, problem);
                true
            }
            Some(InboxMessage::Stop) | None => false,
        }
    }

    fn ask(&mut self, now: Instant, command: Command, answer: oneshot::Sender<Answer>) {
        let request = self.next_request;
        self.next_request = request.next();
        self.asked.insert(request, answer);
        self.step(now, NodeInput::Asked { request, command });
    }

    /// Executes the effects of the machine's last step.
    fn perform(&mut self, now: Instant) {
        if let Some(journal) = &mut self.journal {
            journal.commanded(self.out.as_slice());
        }
        let commands: Vec<Effect> = self.out.drain().collect();
        let mut supervised = Vec::new();
        for effect in &commands {
            if let Effect::Persist { op, .. } = effect {
                self.held.expect(*op);
            }
        }
        for effect in commands {
            match effect {
                Effect::Send { to, route, message, after } => {
                    if let Some(send) = self.held.admit(after, (to, route, message)) {
                        self.send(now, send.0, send.1, &send.2);
                    }
                }
                Effect::Answer { request, answer } => {
                    if let Some(asker) = self.asked.remove(&request) {
                        self.answer(now, asker, answer);
                    }
                }
                Effect::Notify(event) => {
                    self.os.notify(&event);
                    self.letters.notify();
                }
                Effect::Watchdog { module, until } => supervised.push((module, until)),
                Effect::Watch { module, checker, what } => self.os.watch(module, checker, what),
                Effect::Unwatch { module, checker } => self.os.unwatch(module, checker),
                Effect::Reboot { module } => self.os.reboot(module),
                other => {
                    for cancelled in self.lanes.withdrawn_by(&other) {
                        self.end(&cancelled, "cancelled by a later removal".into());
                    }
                    if let Some(effect) = self.lanes.admit(other) {
                        self.start(effect);
                    }
                }
            }
        }
        if !supervised.is_empty() {
            self.os.watchdog(&supervised);
        }
    }

    fn answer(&mut self, now: Instant, asker: oneshot::Sender<Answer>, mut answer: Answer) {
        if let Answer::Status(status) = &mut answer {
            status.problems.extend(self.identity.problems(now));
            status.problems.extend(self.rejections.present(now));
            status.problems.extend(self.net.problems());
            for module in &mut status.modules {
                let problem = self.confcheck_problems.get(&module.module);
                if let Some((safeguards, problem)) = module.safeguards.as_mut().zip(problem) {
                    safeguards.confcheck_problem.clone_from(problem);
                }
            }
        }
        // If the caller has gone away, the reply is no longer needed.
        let _ = asker.send(answer);
    }

    fn send(&mut self, now: Instant, to: NodeId, route: Route, message: &Message) {
        trace!(%now, %to, ?route, ?message, "send");
        let mut places = self.peers.along(to, route);
        if let (NodeId::WITNESS, Message::Reconfiguration(it)) = (to, message) {
            if self.next_witness.is_some() && it.skips_old_witness_address() {
                places.clear();
            }
            // No other message may go there, because two machines must never grant leases.
            places.extend(self.net.next_witness().into_iter().map(|at| (PROBE_LINK, at)));
        } else if matches!(message, Message::Reconfiguration(_)) {
            places.extend(self.peers.next_places(to));
            places.extend(self.callers.get(&to).map(|at| (STRAY_LINK, *at)));
        }
        for (link, address) in places {
            let sealed = match link {
                PROBE_LINK => self.sealer.seal_for_successor(to, message),
                _ => self.sealer.seal(to, message),
            };
            match sealed {
                Ok(bytes) => self.identity.send(&self.net, link, address, bytes),
                Err(error) => {
                    let kind = EventKind::Failure(error.to_string());
                    self.os.notify(&Event { module: None, kind });
                    return;
                }
            }
        }
    }

    /// Completes an effect as failed without starting it.
    fn end(&mut self, effect: &Effect, reason: String) {
        let Some(op) = op_of(effect) else { return };
        self.commands.spawn_local(async move { (op, None, Outcome::Failed(reason)) });
    }

    /// Starts executing an effect. Its result arrives through `self.commands`.
    fn start(&mut self, effect: Effect) {
        let lane = CommandSequence::of(&effect);
        let os = Rc::clone(&self.os);
        let Some(op) = op_of(&effect) else { return };
        self.commands.spawn_local(async move { (op, lane, carry_out(&*os, effect).await) });
    }
}

fn op_of(effect: &Effect) -> Option<OpId> {
    match effect {
        Effect::Persist { op, .. }
        | Effect::Volume { op, .. }
        | Effect::RunScript { op, .. }
        | Effect::KillScripts { op, .. }
        | Effect::Address { op, .. }
        | Effect::Filter { op, .. }
        | Effect::Probe { op, .. }
        | Effect::Ping { op, .. } => Some(*op),
        Effect::Send { .. }
        | Effect::Answer { .. }
        | Effect::Notify(_)
        | Effect::Watch { .. }
        | Effect::Unwatch { .. }
        | Effect::Reboot { .. }
        | Effect::Watchdog { .. } => None,
    }
}

async fn carry_out<O: Os>(os: &O, effect: Effect) -> Outcome {
    match effect {
        Effect::Persist { record, .. } => os.persist(record).await,
        Effect::Volume { module, request, .. } => os.volume(module, request).await,
        Effect::RunScript { module, call, .. } => {
            Outcome::Script(os.run_script(module, call).await)
        }
        Effect::KillScripts { module, .. } => os.kill_scripts(module).await,
        Effect::Address { module, request, .. } => os.address(module, request).await,
        Effect::Filter { module, request, .. } => os.filter(module, request).await,
        Effect::Ping { targets, limit, .. } => Outcome::Reached(os.ping(targets, limit).await),
        Effect::Probe { module, checker, what, limit, .. } => {
            Outcome::Probed(os.probe(module, checker, what, limit).await)
        }
        Effect::Send { .. }
        | Effect::Answer { .. }
        | Effect::Notify(_)
        | Effect::Watch { .. }
        | Effect::Unwatch { .. }
        | Effect::Reboot { .. }
        | Effect::Watchdog { .. } => Outcome::Done,
    }
}

/// Returns whether a request to a data path bypasses the queue of earlier requests.
pub(crate) fn overtakes(request: &VolumeRequest) -> bool {
    matches!(request, VolumeRequest::Fence | VolumeRequest::Probe(_))
}

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
