//! The event loop that drives a node: it waits for an input or the deadline, lets the machine take
//! one step, and carries out the orders of that step.
//!
//! ```text
//!  sockets ──open──┐                       ┌── Send ── (durable first?) ── seal ── sockets
//!  inbox ──────────┼─ input ─> machine ─> ─┼── Persist, Volume, Address ── one after the other
//!  ended orders ───┘            ^          ├── RunScript, KillScripts, Ping ── at once
//!                            deadline      └── Answer, Notify
//! ```
//! When the loop wakes it first takes everything that has arrived and only then lets the machine
//! act on the passing of time: a node that was starved or stopped must not believe its peer dead
//! while its heartbeats sit in the socket.

mod held;
mod identity;
mod inbox;
mod lanes;
mod rejections;

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use havre_core::{
    effect::{Answer, Command, Effect, NodeInput, Outcome, Route, VolumeRequest},
    event::{Event, EventKind},
    ids::{Incarnation, NodeId, OpId, RequestId},
    machine::{Machine, Out},
    time::Instant,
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
    inbox::InboxMessage,
    lanes::{CommandQueues, CommandSequence},
};
use crate::{
    network::seal::{Rejected, Sealer},
    node::{
        journal::InputJournal,
        net::{Datagram, Net, Peers},
        os::Os,
    },
};

/// Inputs taken per wake-up before the machine's deadline is checked.
const TAKEN_PER_WAKING_MAX: usize = 4096;
/// If the clock moves on by more than this between two datagrams that had both arrived already,
/// this process was suspended.
const STANDSTILL: Duration = Duration::from_millis(20);

/// What an agent needs besides its machine, [`Net`] and [`Os`].
#[derive(Debug)]
pub struct AgentConfig {
    /// Tells this run of the daemon from earlier ones.
    pub incarnation: Incarnation,
    /// Where the other members listen.
    pub peers: Peers,
    pub sealer: Sealer,
    /// Records the machine's inputs for a replay; `None` records nothing.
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
}

/// Runs a node until [`Inbox::stop`] is called or every [`Inbox`] is gone.
///
/// Must run where tokio spawns local tasks: a `LocalRuntime` or a `LocalSet`. Orders that are still
/// under way when it ends are cancelled.
///
/// # Errors
/// The durable records cannot be read, or the machine was restored from a snapshot of its memory.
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
    };
    let now = agent.os.now();
    agent.check_identity(now);
    agent.step(now, NodeInput::Booted { incarnation: config.incarnation, saved });
    while agent.turn().await {}
    // Wait until cancelled orders have released their files, sockets and addresses.
    agent.commands.shutdown().await;
    agent.identity.outcome()
}

/// Result of taking the inputs that had arrived.
enum TakenInputs {
    /// Every input that had arrived by this instant was taken.
    All(Instant),
    /// This process was suspended meanwhile: more inputs may have arrived, so the deadline must not
    /// be checked yet.
    Late,
    End,
}

/// What woke the loop.
enum AgentWakeup {
    Ended(Result<(OpId, Option<CommandSequence>, Outcome), JoinError>),
    Datagram(Datagram),
    Letter(Option<InboxMessage>),
    Time,
}

impl<M, N, O> Agent<M, N, O>
where
    M: Machine<Input = NodeInput, Action = Effect>,
    N: Net,
    O: Os,
{
    /// Handles one wake-up; returns false if the agent must end.
    async fn turn(&mut self) -> bool {
        let woken = self.wait().await;
        // Yield once, so that the runtime polls the sockets: datagrams that have arrived must be
        // taken before the deadline is checked.
        let now = self.os.now();
        tokio::task::yield_now().await;
        let goes_on = match woken {
            AgentWakeup::Ended(ended) => self.ended(now, ended),
            AgentWakeup::Datagram(datagram) => self.received(now, &datagram),
            AgentWakeup::Letter(letter) => self.read(now, letter),
            AgentWakeup::Time => true,
        };
        if !goes_on {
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
            letter = self.letters.next() => AgentWakeup::Letter(letter),
            () = os.sleep_until(deadline.unwrap_or(Instant::FAR_FUTURE)), if deadline.is_some() => {
                AgentWakeup::Time
            }
        }
    }

    /// Takes everything that has already arrived.
    fn take_arrived(&mut self, mut now: Instant) -> TakenInputs {
        let mut goes_on = true;
        for _ in 0..TAKEN_PER_WAKING_MAX {
            if let Some(ended) = self.commands.try_join_next() {
                goes_on &= self.ended(now, ended);
            } else if let Some(datagram) = self.net.try_receive() {
                // Read the clock again: the datagram may have arrived after `now`, and what the
                // peer promises counts from its arrival.
                let before = std::mem::replace(&mut now, self.os.now());
                goes_on &= self.received(now, &datagram);
                if goes_on && now.since(before) > STANDSTILL {
                    return TakenInputs::Late;
                }
            } else if let Some(letter) = self.letters.try_next() {
                goes_on &= self.read(now, Some(letter));
            } else {
                break;
            }
        }
        if goes_on { TakenInputs::All(now) } else { TakenInputs::End }
    }

    fn step(&mut self, now: Instant, input: NodeInput) {
        trace!(%now, ?input, "input");
        self.note(now, Some(&input));
        self.machine.handle(now, input, &mut self.out);
        self.perform(now);
    }

    /// Writes an input to the journal before the machine handles it: if it makes the daemon panic,
    /// the journal must hold it.
    fn note(&mut self, now: Instant, input: Option<&NodeInput>) {
        if let Some(journal) = &mut self.journal {
            journal.told(now, input, || self.machine.image());
        }
    }

    fn ended(
        &mut self,
        now: Instant,
        ended: Result<(OpId, Option<CommandSequence>, Outcome), JoinError>,
    ) -> bool {
        let (op, lane, outcome) = match ended {
            Ok(ended) => ended,
            // A panic in an order is a broken invariant: end the daemon, as a panic in this loop
            // would.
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
            Ok(None) => return self.identity.outcome().is_ok(),
            Ok(Some((from, message))) => {
                let link = datagram.link;
                self.peers.heard(from, link, datagram.from);
                self.step(now, NodeInput::Received { from, link, message });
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

    /// Tells the machine that a member of the cluster uses another key. It may serve the same
    /// clients, so farms must know of it.
    fn other_key(&mut self, now: Instant, datagram: &Datagram) {
        let Some(from) = self.sealer.claimed_sender(&datagram.bytes) else { return };
        let known = self.peers.along(from, Route::All).iter().any(|(_, a)| *a == datagram.from);
        if known && from != NodeId::WITNESS && self.rejections.is_new(now, from) {
            self.step(now, NodeInput::OtherKey { from });
        }
    }

    fn read(&mut self, now: Instant, letter: Option<InboxMessage>) -> bool {
        match letter {
            Some(InboxMessage::Ask { command, answer }) => {
                if matches!(command, Command::Status)
                    && let Some(status) = self.machine.observe(now)
                {
                    self.answer(now, answer, Answer::Status(status));
                    return true;
                }
                let request = self.next_request;
                self.next_request = request.next();
                self.asked.insert(request, answer);
                self.step(now, NodeInput::Asked { request, command });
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
            Some(InboxMessage::Stop) | None => false,
        }
    }

    /// Carries out the orders of the last step.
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
                    self.letters.tell();
                }
                Effect::Watchdog { module, until } => supervised.push((module, until)),
                Effect::Watch { module, checker, what } => self.os.watch(module, checker, what),
                Effect::Unwatch { module, checker } => self.os.unwatch(module, checker),
                Effect::Reboot { module } => self.os.reboot(module),
                other => {
                    for void in self.lanes.withdrawn_by(&other) {
                        self.end(&void, "it was removed before that".into());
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
        }
        // An asker that has gone away does not want the answer.
        let _ = asker.send(answer);
    }

    fn send(
        &mut self,
        now: Instant,
        to: NodeId,
        route: Route,
        message: &havre_core::wire::message::Message,
    ) {
        trace!(%now, %to, ?route, ?message, "send");
        for (link, address) in self.peers.along(to, route) {
            match self.sealer.seal(to, message) {
                Ok(bytes) => self.identity.send(&self.net, link, address, bytes),
                Err(error) => {
                    let kind = EventKind::Failure(error.to_string());
                    self.os.notify(&Event { module: None, kind });
                    return;
                }
            }
        }
    }

    /// Reports that an order has failed before it began.
    fn end(&mut self, effect: &Effect, reason: String) {
        let Some(op) = op_of(effect) else { return };
        self.commands.spawn_local(async move { (op, None, Outcome::Failed(reason)) });
    }

    /// Begins an order whose turn has come; its end comes back through `orders`.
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

/// Whether an order to a data path must not wait for earlier ones.
pub(crate) fn overtakes(request: &VolumeRequest) -> bool {
    matches!(request, VolumeRequest::Fence | VolumeRequest::Probe(_))
}

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;
