//! A farm module on one node, or a light one: runs the application and takes its share of the
//! clients.
//!
//! ```text
//!           start              scripts ran, filter and address stand
//!  Stopped ------> Starting ------> Waiting ------> Rising ------> Up <-----> Restarting
//!     ^                |              ^   |            |            |              |
//!     +---- stop ------+------ Stopping <-+------------+------------+--------------+
//! ```
//! Nodes do not depend on each other: the start or stop of one changes the shares of the others
//! only. Who is alive is [`membership`](crate::membership)'s concern, who leads and shares
//! [`election`](crate::farm::election)'s, who owns which bucket [`buckets`](crate::farm::buckets)',
//! what the filter is told [`shares`]'.
//!
//! A restarted daemon goes on with an application that still runs. A node whose daemon did not run
//! for longer than the time-out of the other members takes no clients until it has heard them
//! again; its packet filter has closed by itself at
//! [`FilterTable::until`](crate::filter::FilterTable::until).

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
    membership::link::HeartbeatOutcome,
    module::{
        ModuleInput, ModuleStart,
        record::{CommandNumbers, RecordWriter},
        runner::{ModuleKind, ProcedureRunner},
    },
    mutant::{self, Mutant},
    status::{DrainState, Phase, State, StateReason, WaitReason},
    time::Instant,
    wire::message::FarmSummary,
};

pub use self::settings::FarmSettings;
use self::{mode::FarmMode, procedure::FarmProcedureOptions, roster::Roster, shares::FilterState};

const EVALUATE_PERIOD: std::time::Duration = std::time::Duration::from_millis(250);
/// Pause before another attempt when the operating system refused an address or the packet filter.
const RETRY_PERIOD: std::time::Duration = std::time::Duration::from_secs(5);

/// What a change of the record is for.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum FarmRecordPurpose {
    /// A step of the sequence under way.
    Step,
    /// Whether the next daemon may go on with the application.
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
    /// The application runs, and clients may come.
    open: bool,
    drain: DrainState,
    /// Stop when the last connection has ended.
    drain_stops: bool,
    connections: u32,
    /// Until this moment this node only listens: it neither leads, nor takes buckets that a member
    /// it has not heard yet may be taking. `None`: it has listened long enough.
    listening: Option<Instant>,
    /// Until this moment the view of a leader that fell silent stays in force.
    hold: Option<Instant>,
    /// When the other members count this node as lost, unless they hear it again.
    until: Option<Instant>,
    /// When this node last noticed that the others had counted it as lost. Heartbeats sent before
    /// that may still wait in its sockets, and say nothing about the present.
    awake_since: Option<Instant>,
    /// The packet filter has got no new table since this node was counted as lost.
    lapsed: bool,
    /// When a heartbeat was last sent to any member.
    told_last: Instant,
    /// Whether it is known what the packet filter does. Until then a table of an earlier run of the
    /// daemon may be in force, and heartbeats do not mention this farm.
    known: bool,
    evaluate_at: Option<Instant>,
    application: bool,
    supervised: bool,
    told_shares: Vec<u16>,
    told_open: bool,
    /// The state from which the packet filter gets its table has changed.
    stale: bool,
}

impl FarmModule {
    pub fn new(settings: FarmSettings, beginning: &ModuleStart, now: Instant) -> Self {
        let record_writer = RecordWriter::new(settings.module, beginning.saved.record.clone());
        let ops = CommandNumbers::new(settings.module, beginning.last_number);
        Self {
            mode: FarmMode::Stopping,
            runner: ProcedureRunner::new(record_writer, ops, now),
            roster: Roster::new(&settings),
            shares: FilterState::new(&settings, beginning.last_number),
            view: FarmView::default(),
            open: false,
            drain: DrainState::No,
            drain_stops: false,
            connections: 0,
            listening: Some(now + settings.follower_timeout),
            hold: None,
            until: None,
            awake_since: None,
            lapsed: false,
            told_last: Instant::ZERO,
            known: !settings.filtered(),
            evaluate_at: None,
            application: false,
            supervised: false,
            told_shares: vec![0; settings.groups.len()],
            told_open: false,
            stale: true,
            settings,
        }
    }

    /// See [`Module::owes_answer`](super::Module::owes_answer).
    pub fn owes_answer(&self, from: NodeId, summary: &FarmSummary) -> bool {
        self.roster.owes_answer(from, summary)
    }

    /// See [`Module::rouse`](super::Module::rouse).
    pub fn rouse(&mut self, now: Instant, out: &mut Out<Effect>) {
        if self.wake(now) {
            self.settle(now, out);
        }
    }

    fn procedure_options(&self) -> FarmProcedureOptions {
        FarmProcedureOptions { script_control: self.settings.script_control }
    }

    /// The only place where the mode changes.
    fn transition(
        &mut self,
        now: Instant,
        to: FarmMode,
        reason: StateReason,
        out: &mut Out<Effect>,
    ) {
        assert!(
            self.mode.may_become(&to),
            "only listed transitions happen: {:?} to {to:?} ({reason})",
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
        let mut events = Vec::new();
        let said = latest.then_some((summary, echo.map(|echo| echo.sent)));
        self.stale |= self.roster.heard(now, from, said, &mut events);
        events.into_iter().for_each(|kind| self.notify(kind, out));
    }

    /// Begins to listen anew if the daemon did not run for so long that the other members have
    /// counted this node as lost: they may have taken its buckets. Says whether that is so.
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

    /// Decides who leads and who shares, from what is known now.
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
        let known = self.view.sharing;
        if mutant::active(Mutant::FarmForgetsReturned) && known.len() > 1 {
            view.sharing = view.sharing.intersection(known);
        }
        if view == self.view {
            return;
        }
        let leads = view.leader == Some(slot) && self.view.leader != Some(slot);
        if view.sharing != self.view.sharing {
            // Heartbeats sent earlier in this instant still described the old set.
            let next = self.told_last + std::time::Duration::from_nanos(1);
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

    /// A module that waits may go on; one that serves may have to wait.
    fn evaluate(&mut self, now: Instant, out: &mut Out<Effect>) {
        if self.runner.sequence.is_some() {
            return;
        }
        let differs = self.runner.held.clone().or_else(|| self.conflict());
        match (&self.mode, differs) {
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

    /// Nodes with different configurations must not both serve: the side that takes clients does,
    /// and if both sides do or none, the one with the lowest node.
    fn conflict(&self) -> Option<WaitReason> {
        let own = self.settings.own?;
        // A datagram under another key proves nothing: it may keep a node from starting to serve,
        // but not stop one that serves.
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

    /// Brings election, mode, packet filter, events and guard up to date after an input.
    fn settle(&mut self, now: Instant, out: &mut Out<Effect>) {
        self.elect(now, out);
        self.evaluate(now, out);
        self.elect(now, out);
        self.refresh(out);
        self.tell(out);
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
                }
            }
            ModuleInput::HeardFarm { from, link, heard, summary } => {
                self.heard(now, (from, link), heard, summary, out);
            }
            ModuleInput::OtherKey(from) => {
                self.roster.foreign(from, now + self.settings.follower_timeout);
            }
            ModuleInput::Commanded(request, command) => self.commanded(now, request, command, out),
            ModuleInput::Completed(op, outcome) => self.completed(now, op, outcome, out),
            ModuleInput::Filter(event) => self.filter_event(now, event, out),
            // Only for mirrors.
            ModuleInput::Heard { .. }
            | ModuleInput::Claimed(_)
            | ModuleInput::ClaimAnswered { .. }
            | ModuleInput::WitnessAnswered(_)
            | ModuleInput::Volume(_)
            // Handled by the checks.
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
        earliest(earliest(waits, members), earliest(self.until, self.runner.grace_period))
    }
}
