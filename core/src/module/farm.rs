//! A farm module on one node. The module runs the application and serves this node's share of the
//! clients. A light module is handled as a farm of one node.
//!
//! ```text
//!           start              scripts ran, filter and address are set
//!  Stopped ------> Starting ------> Waiting ------> Rising ------> Up <-----> Restarting
//!     ^                |              ^   |            |            |              |
//!     +---- stop ------+------ Stopping <-+------------+------------+--------------+
//! ```
//! Clients are divided into 256 *buckets*, and a packet filter on each node accepts only the
//! buckets that the node owns. The nodes do not depend on each other: when one node starts or
//! stops, only the shares of the other nodes change. The decisions are divided as follows:
//! - [`membership`](crate::membership) decides which members are alive.
//! - [`election`](crate::farm::election) chooses the leader and the members that share the clients.
//! - [`buckets`](crate::farm::buckets) assigns each bucket to a member.
//! - [`shares`] builds the table for the packet filter.
//!
//! If the daemon restarts while the application is running, the new daemon adopts the application.
//! If the daemon is paused for too long, the other members count this node as lost. This node then
//! accepts no clients until it has received new heartbeats from them. During such a pause, the
//! packet filter closes automatically at [`FilterTable::until`](crate::filter::FilterTable::until).

mod call;
mod command;
mod mode;
mod procedure;
mod roster;
mod settings;
mod shares;
mod step;
mod traffic;
mod view;

use crate::{
    effect::{AddressRequest, Effect, ModuleCommand, ScriptName},
    event::{Actor, EventKind},
    farm::election::{self, FarmView},
    ids::NodeId,
    machine::{Machine, Out, earliest},
    members::MemberSlot,
    membership::link::HeartbeatOutcome,
    module::{
        ModuleInput, ModuleStart,
        client_network::{ProbedNodes, ProbedReach, ReachComparison},
        runner::{ModuleKind, ProcedureRunner},
    },
    mutant::{self, Mutant},
    status::{DrainState, Phase, State, StateReason, WaitReason},
    time::Instant,
    wire::message::{ApplicationHealth, FarmSummary},
};

pub use self::settings::FarmSettings;
use self::{mode::FarmMode, procedure::FarmProcedureOptions, roster::Roster, shares::FilterState};

const EVALUATE_PERIOD: std::time::Duration = std::time::Duration::from_millis(250);
/// The delay before a retry if the operating system failed to set up an address or the packet
/// filter.
const RETRY_PERIOD: std::time::Duration = std::time::Duration::from_secs(5);

/// A leader that has missed this many heartbeats is not blamed on the clients' network.
const FORWARDER_PULSES: u32 = 5;

/// The reason why the module's record is being written.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum FarmRecordPurpose {
    /// The write is a step of the running procedure.
    Step,
    /// The write records whether a restarted daemon may adopt the running application.
    Application,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct FarmModule {
    settings: FarmSettings,
    mode: FarmMode,
    runner: ProcedureRunner<FarmRecordPurpose>,
    roster: Roster,
    shares: FilterState,
    view: FarmView,
    clients: ReachComparison,
    forwarder_heard_at: Instant,
    health: ApplicationHealth,
    /// Whether the application is running and may receive clients.
    open: bool,
    drain: DrainState,
    /// Whether the module stops when the drain has finished and the last connection has closed.
    drain_stops: bool,
    connections: u32,
    /// The end of the listening period, or `None` once it is over. While listening, this node waits
    /// for the first heartbeats of the other members. It does not become leader, and takes no
    /// bucket that a silent member may own.
    listening: Option<Instant>,
    /// If the leader stops responding, the current view (the leader and the members that share the
    /// clients) stays in force until this time.
    hold: Option<Instant>,
    /// The time at which the other members will count this node as lost, unless they receive
    /// another heartbeat from it.
    until: Option<Instant>,
    /// When this node last noticed that the other members had counted it as lost. Heartbeats that
    /// were sent before this time are outdated, but may still be queued in the sockets.
    awake_since: Option<Instant>,
    /// Whether the packet filter still needs a new table after this node was counted as lost.
    lapsed: bool,
    /// When a heartbeat was last sent to any member.
    last_heartbeat_at: Instant,
    /// Whether the state of the packet filter is known. A restarted daemon does not know whether an
    /// old table is still in force. Until it knows, its heartbeats omit this farm.
    known: bool,
    evaluate_at: Option<Instant>,
    application: bool,
    supervised: bool,
    reported_shares: Vec<u16>,
    reported_open: bool,
    /// Whether the table of the packet filter must be recomputed because its inputs have changed.
    stale: bool,
}

impl FarmModule {
    pub fn new(settings: FarmSettings, beginning: &ModuleStart, now: Instant) -> Self {
        Self {
            mode: FarmMode::Stopping,
            runner: ProcedureRunner::new(settings.module, beginning, now),
            roster: Roster::new(&settings),
            shares: FilterState::new(&settings, beginning.last_number),
            view: FarmView::default(),
            clients: ReachComparison::default(),
            forwarder_heard_at: Instant::ZERO,
            health: ApplicationHealth::Good,
            open: false,
            drain: DrainState::No,
            drain_stops: false,
            connections: 0,
            listening: Some(now + settings.follower_timeout),
            hold: None,
            until: None,
            awake_since: None,
            lapsed: false,
            last_heartbeat_at: Instant::ZERO,
            known: !settings.filtered(),
            evaluate_at: None,
            application: false,
            supervised: false,
            reported_shares: vec![0; settings.groups.len()],
            reported_open: false,
            stale: true,
            settings,
        }
    }

    /// See [`Module::owes_answer`](super::Module::owes_answer).
    pub fn owes_answer(&self, from: NodeId, summary: &FarmSummary) -> bool {
        self.roster.owes_answer(from, summary)
    }

    /// See [`Module::detect_pause`](super::Module::detect_pause).
    pub fn detect_pause(&mut self, now: Instant, out: &mut Out<Effect>) {
        if self.wake(now) {
            self.settle(now, out);
        }
    }

    /// Takes effect with the next heartbeat of another member.
    pub fn note_client_reach(&mut self, now: Instant, reach: ProbedReach) {
        self.clients.note(now, self.shown(), reach);
    }

    /// The members knock at each other's ports in a ring.
    pub(super) fn client_reach(&self) -> (&ReachComparison, ProbedNodes) {
        let others = self.roster.counted().map(|(slot, _)| slot);
        let next = others.min_by_key(|it| (Some(it.0) < self.settings.own.map(|own| own.0), it.0));
        let [partner, knocked] = [self.forwarder(), next].map(|it| self.settings.node_at(it?));
        (&self.clients, ProbedNodes { partner, knocked })
    }

    /// Returns the other member through which all clients come.
    fn forwarder(&self) -> Option<MemberSlot> {
        self.view.leader.filter(|it| self.settings.directed() && Some(*it) != self.settings.own)
    }

    fn compare_client_reach(&mut self, now: Instant) {
        let serving = || self.roster.counted().filter(|(_, summary)| summary.ready);
        // A dead leader replies to no probe either, and may count as alive for a long time.
        let is_heard = now < self.forwarder_heard_at + self.settings.pulse * FORWARDER_PULSES;
        let forwarder = serving().find(|(slot, _)| is_heard && Some(*slot) == self.forwarder());
        let forwarder = forwarder.map(|(_, summary)| summary.clients);
        if let Some(node) = self.settings.own.and_then(|slot| self.settings.node_at(slot)) {
            self.clients.hear_knocks(now, node, self.roster.counted().map(|(_, it)| it.clients));
        }
        self.clients.compare(now, serving().map(|(_, summary)| summary.clients), forwarder);
    }

    fn procedure_options(&self) -> FarmProcedureOptions {
        FarmProcedureOptions { script_control: self.settings.script_control }
    }

    /// Changes the mode. No other function does so.
    fn transition(
        &mut self,
        now: Instant,
        to: FarmMode,
        reason: StateReason,
        out: &mut Out<Effect>,
    ) {
        assert!(
            self.mode.may_become(&to),
            "the transition from {:?} to {to:?} is not allowed ({reason})",
            self.mode
        );
        let before = self.shown();
        self.mode = to;
        self.evaluate_at = None;
        if let FarmMode::Waiting(wait) = &self.mode {
            let refused = matches!(wait, WaitReason::Address(_));
            self.evaluate_at = Some(now + if refused { RETRY_PERIOD } else { EVALUATE_PERIOD });
            if *wait != WaitReason::Transition {
                self.notify(EventKind::Waiting(wait.clone()), out);
            }
        }
        self.state_changed(now, before, reason, out);
        let is_started = match self.mode {
            FarmMode::Up => true,
            FarmMode::Restarting | FarmMode::Stopping => false,
            _ => return,
        };
        if let Some(change) = self.runner.application_change(is_started) {
            self.persist(vec![change], FarmRecordPurpose::Application, out);
        }
    }

    fn booted(&mut self, now: Instant, start: bool, running: bool, out: &mut Out<Effect>) {
        self.supervised = running;
        if running && self.settings.own.is_some() && self.runner.may_resume(ScriptName::StartBoth) {
            self.application = true;
            self.shares.hold_everything();
            self.transition(now, FarmMode::Rising, StateReason::DaemonRestarted, out);
            return self.begin(now, procedure::resume(), out);
        }
        self.runner.start_after_cleaning = Some(start);
        self.begin(now, procedure::clean(), out);
    }

    fn heard(
        &mut self,
        now: Instant,
        from: (NodeId, crate::ids::LinkId),
        heard: HeartbeatOutcome,
        summary: Option<FarmSummary>,
        out: &mut Out<Effect>,
    ) {
        let HeartbeatOutcome::Fresh { latest, echo, .. } = heard else { return };
        let Some(summary) = summary else { return };
        let old = |awake| echo.is_none_or(|echo| echo.sent < awake);
        if self.awake_since.is_some_and(old) {
            return;
        }
        if self.forwarder().is_some_and(|slot| self.settings.node_at(slot) == Some(from.0)) {
            self.forwarder_heard_at = now;
        }
        let mut events = Vec::new();
        let said = latest.then_some((summary, echo.map(|echo| echo.sent)));
        self.stale |= self.roster.heard(now, from, said, &mut events);
        events.into_iter().for_each(|kind| self.notify(kind, out));
    }

    /// Returns whether the daemon was paused for so long that the other members counted this node
    /// as lost. If so, restarts the listening period, because those members may have taken over
    /// this node's buckets.
    fn wake(&mut self, now: Instant) -> bool {
        let lapsed = self.until.is_some_and(|until| now >= until);
        if lapsed {
            self.until = None;
            self.awake_since = Some(now);
            self.lapsed = true;
            self.view = FarmView::default();
            self.hold = None;
            self.roster.forget();
            self.listening = Some(now + self.settings.follower_timeout);
            self.stale = true;
        }
        lapsed
    }

    /// Uses the latest heartbeats to elect the leader and to choose which members share the
    /// clients.
    fn elect(&mut self, now: Instant, out: &mut Out<Effect>) {
        let Some(slot) = self.settings.own else { return };
        let silent = |leader| leader != slot && !self.roster.is_alive(leader);
        let lost = self.view.leader.is_some_and(silent);
        if !lost {
            self.hold = None;
        } else if self.hold.is_none()
            && self.settings.leader_timeout > self.settings.follower_timeout
        {
            self.hold = Some(now + (self.settings.leader_timeout - self.settings.follower_timeout));
        }
        let own = election::LocalMember {
            slot,
            ready: self.open,
            draining: self.drain != DrainState::No,
            listened: self.listening.is_none(),
            leader: self.view.leader,
            sharing: self.view.sharing,
            holds: self.hold.is_some_and(|hold| now < hold),
        };
        let mut view = election::elect(own, &self.roster.candidates());
        if view.leader == Some(slot) && self.settings.retries {
            view.sharing = self.choose_sharing(slot, view.sharing);
        }
        let known = self.view.sharing;
        if mutant::active(Mutant::FarmForgetsReturned) && known.len() > 1 {
            view.sharing = view.sharing.intersection(known);
        }
        if view == self.view {
            return;
        }
        let leads = view.leader == Some(slot) && self.view.leader != Some(slot);
        if view.sharing != self.view.sharing {
            // The other members must acknowledge the new set of members. The last heartbeat carried
            // the old set, and its send time may equal `now`. So count only heartbeats that are
            // sent strictly later.
            let next = self.last_heartbeat_at + std::time::Duration::from_nanos(1);
            self.roster.asks_since(now.max(next));
        }
        self.view = view;
        self.stale = true;
        let node = |slot| self.settings.node_at(slot);
        let members = view.sharing.iter().filter_map(node).collect();
        self.notify(EventKind::FarmChanged { leader: view.leader.and_then(node), members }, out);
        if leads && self.settings.directed() && self.runner.address_held {
            let (op, module) = (self.runner.ops.take(), self.settings.module);
            let request = AddressRequest::Announce(self.settings.addresses());
            out.push(Effect::Address { op, module, request });
        }
    }

    /// Checks whether a waiting module may start its application, and whether a serving module must
    /// stop and wait.
    fn evaluate(&mut self, now: Instant, out: &mut Out<Effect>) {
        if self.runner.sequence.is_some() {
            return;
        }
        self.compare_client_reach(now);
        let stays_out = self.clients.may_be_cut_off()
            && matches!(self.mode, FarmMode::Waiting(_))
            && self
                .roster
                .counted()
                .any(|(_, it)| it.ready && !self.clients.own.exceeds(it.clients));
        let cut_off = (stays_out || self.clients.is_cut_off(now))
            .then(|| WaitReason::Address(self.clients.handicap()));
        let wait_reason = self.runner.held.clone().or_else(|| self.conflict()).or(cut_off);
        match (&self.mode, wait_reason) {
            (FarmMode::Waiting(WaitReason::Address(_)), _) if self.evaluate_at.is_some() => {}
            (FarmMode::Waiting(known), Some(reason)) if *known == reason => {}
            (FarmMode::Waiting(_), Some(reason)) => {
                self.transition(now, FarmMode::Waiting(reason.clone()), reason.into(), out);
            }
            (FarmMode::Waiting(_), None) => {
                self.transition(now, FarmMode::Rising, StateReason::Start, out);
                self.begin(now, procedure::up(self.procedure_options()), out);
            }
            (FarmMode::Up, Some(reason)) => {
                self.stop_to(now, &crate::module::procedure::StopGoal::Wait(reason), out);
            }
            _ => {}
        }
    }

    /// Returns a reason to wait if this node must yield to a member with a different configuration
    /// or key.
    ///
    /// Nodes with different configurations form separate sides, which must not serve at the same
    /// time. The side that already accepts clients has priority. If both sides accept clients, or
    /// if neither does, the side with the lowest node id has priority.
    fn conflict(&self) -> Option<WaitReason> {
        let own = self.settings.own?;
        // A datagram with a different key cannot be authenticated, so it could be forged. It may
        // therefore block a start, but it never stops a node that already serves.
        let serves = self.mode == FarmMode::Up && (self.takes() || self.listening.is_none());
        if let Some(foreign) = self.roster.yields_to_foreign(own).filter(|_| !serves) {
            let name = self.settings.members[usize::from(foreign.0)].name.clone();
            return Some(WaitReason::OtherKey { name });
        }
        let lowest = self.view.sharing.with(own).iter().next();
        let ours = lowest.and_then(|slot| self.settings.node_at(slot));
        let takes = !self.shares.claims().is_empty()
            || self.roster.counted().any(|(_, summary)| !summary.claims.is_empty());
        let goes_first = |(outsider, _, theirs): &(NodeId, u64, bool)| {
            self.mode != FarmMode::Up || (!theirs, Some(*outsider)) < (!takes, ours)
        };
        let (_, remote, _) = self.roster.outsiders_up().find(goes_first)?;
        Some(WaitReason::ConfigurationDiffers { local: self.settings.signature, remote })
    }

    /// Updates the election, the mode, the packet filter, the events and the watchdog after an
    /// input.
    fn settle(&mut self, now: Instant, out: &mut Out<Effect>) {
        self.elect(now, out);
        self.evaluate(now, out);
        self.elect(now, out);
        self.refresh(out);
        self.report_shares(out);
        self.rewrite_if_due(now, out);
        let running =
            self.application || !matches!(self.mode, FarmMode::Stopped | FarmMode::Waiting(_));
        if running != self.supervised && self.runner.start_after_cleaning.is_none() {
            self.supervised = running;
            let until = running.then_some(Instant::FAR_FUTURE);
            out.push(Effect::Watchdog { module: self.settings.module, until });
        }
    }

    pub fn shown(&self) -> (State, Phase) {
        match &self.mode {
            FarmMode::Stopped => (State::Stop, Phase::NotReady),
            FarmMode::Starting | FarmMode::Stopping | FarmMode::Waiting(WaitReason::Transition) => {
                (State::Wait, Phase::Transient)
            }
            FarmMode::Waiting(_) => (State::Wait, Phase::NotReady),
            FarmMode::Rising | FarmMode::Restarting => (State::Up, Phase::Transient),
            FarmMode::Up => (State::Up, Phase::Ready),
        }
    }
}

impl Machine for FarmModule {
    type Input = ModuleInput;
    type Action = Effect;

    fn handle(&mut self, now: Instant, input: ModuleInput, out: &mut Out<Effect>) {
        self.wake(now);
        match input {
            ModuleInput::Booted { start, running } => {
                self.booted(now, start, running.is_some(), out);
            }
            ModuleInput::Started => {
                if self.mode == FarmMode::Stopped {
                    self.obey(now, ModuleCommand::Start, Actor::Boot, out);
                } else {
                    self.runner.start_when_cleaned();
                }
            }
            ModuleInput::StaysStopped => self.stay_stopped(out),
            ModuleInput::HeardFarm { from, link, heard, summary } => {
                self.heard(now, (from, link), heard, summary, out);
            }
            ModuleInput::OtherKey(from) => {
                self.roster.foreign(from, now + self.settings.follower_timeout);
            }
            ModuleInput::Commanded(request, command) => self.commanded(now, request, command, out),
            ModuleInput::Completed(op, outcome) => self.completed(now, op, outcome, out),
            ModuleInput::Filter(event) => self.filter_event(now, event, out),
            // These inputs concern only mirrors.
            ModuleInput::Heard { .. }
            | ModuleInput::Claimed(_)
            | ModuleInput::ClaimAnswered { .. }
            | ModuleInput::WitnessAnswered(_)
            | ModuleInput::Volume(_)
            // The checks handle this input.
            | ModuleInput::Watch(_) => {}
        }
        self.settle(now, out);
    }

    fn handle_timeout(&mut self, now: Instant, out: &mut Out<Effect>) {
        if self.deadline().is_none_or(|at| now < at) {
            return;
        }
        self.wake(now);
        let mut events = Vec::new();
        self.stale |= self.roster.handle_timeout(now, &mut events);
        events.into_iter().for_each(|kind| self.notify(kind, out));
        let listened = self.listening.take_if(|at| now >= *at).is_some();
        self.stale |= listened;
        self.evaluate_at = self.evaluate_at.filter(|at| now < *at);
        if self.runner.grace_period.is_some_and(|at| now >= at) {
            self.end_grace_period(now, out);
        }
        self.settle(now, out);
        self.hold = self.hold.filter(|at| now < *at);
        if matches!(self.mode, FarmMode::Waiting(_)) && self.evaluate_at.is_none() {
            self.evaluate_at = Some(now + EVALUATE_PERIOD);
        }
    }

    fn deadline(&self) -> Option<Instant> {
        let waits = earliest(self.listening, self.evaluate_at);
        let members = earliest(self.roster.deadline(), self.hold);
        earliest(earliest(waits, members), earliest(self.until, self.runner.deadline()))
    }
}
