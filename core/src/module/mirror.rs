//! A mirror module on one node: who is primary, when to take over, what to start and stop.
//!
//! ```text
//!              start            decide: follow                  peer in sync
//!    Stopped ---------> Waiting -----------> Secondary   Primary(ALONE) <-----> Primary(PRIM)
//!       ^               |  ^  ^                |   |        ^        |
//!       |        promote|  |  +--- peer gone --+   |takeover|        | stop, swap
//!       |               v  |                       v        |        v
//!       +--- stop --- Acquiring ----- right held -----> Promoting  Stopping --> Waiting | Stopped
//!                                                                    ^
//!                    right lost: Fencing ---------------------------/
//! ```
//!
//! Every run of the daemon begins in Fencing, because an earlier run may have left the address and
//! the application: both are removed before heartbeats say that this node serves nothing. A node
//! that was primary and still may be resumes instead, without stopping the application.
//!
//! Decisions that depend on both nodes are pure functions in [`decide`](super::decide); the steps
//! of each transition are data in [`procedure`](super::procedure); the right to run is
//! [`quorum`](crate::quorum)'s, liveness of the peer [`membership`](crate::membership)'s.

mod acquiring;
mod call;
mod command;
mod consent;
mod deferral;
mod directory;
mod edition;
mod failback;
mod health;
mod leaving;
mod leftovers;
mod mode;
mod primary;
mod resume;
mod secondary;
mod settings;
mod step;
mod trouble;
mod view;
mod waiting;

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use crate::{
    effect::{Effect, ModuleCommand, Outcome, SourceActivity, TakeoverFailure, VolumeEvent},
    event::{Actor, EventKind},
    generation::Generation,
    ids::{Epoch, OpId, RequestId},
    machine::{Out, earliest},
    module::{
        ModuleStart,
        decide::RequestedRole,
        procedure::StopGoal,
        record::{CommandNumbers, RecordWriter},
        runner::{ModuleKind, ProcedureRunner},
        watch::ChecksRequest,
    },
    quorum,
    rng::Rng,
    status::{Phase, QuarantinedFiles, ResyncProgress, State, StateReason, WaitReason},
    storage::StorageMonitor,
    time::Instant,
    wire::message::{Claim, ClaimDecision, MirrorSummary},
};

pub use self::settings::MirrorSettings;
use self::{
    deferral::DeferredGeneration,
    directory::DirectoryCheck,
    edition::EditionWatch,
    failback::{Failback, PromotionStage},
    health::{AwaitedProof, ResyncWatch},
    leaving::DelayedStop,
    mode::{Admission, Following, FollowingProgress, MirrorMode, RoleSearch, SecondaryProgress},
    settings::PreferredPrimary,
};

#[derive(Debug, Clone)]
pub enum MirrorInput {
    /// The daemon started.
    Booted {
        /// Whether the module starts at once.
        start: bool,
        /// The application still runs since an earlier run of the daemon; the guard stops it at
        /// this moment.
        running: Option<Instant>,
    },
    /// The delay of an automatic start is over.
    Started,
    /// What the peer's latest heartbeat says of this module.
    Beat(MirrorSummary),
    /// Whether heartbeats of the peer arrive.
    PeerAlive(bool),
    /// Whether heartbeats of the peer arrive on the network of this name.
    LinkChanged(String, bool),
    /// The peer asks for consent.
    Claimed(Claim),
    Commanded(RequestId, ModuleCommand),
    Quorum(quorum::QuorumAction),
    /// An effect was carried out, or failed.
    Completed(OpId, Outcome),
    Volume(VolumeEvent),
    /// What the checks say.
    Told(ChecksRequest),
}

#[derive(Debug, Clone)]
pub enum MirrorAction {
    Effect(Effect),
    Quorum(quorum::QuorumInput),
    ClaimAnswer {
        /// Number of the claim.
        nonce: u64,
        verdict: ClaimDecision,
    },
}

impl From<Effect> for MirrorAction {
    fn from(effect: Effect) -> Self {
        Self::Effect(effect)
    }
}

/// What a change of the record is for.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum MirrorRecordPurpose {
    /// A step of the sequence under way.
    Step,
    /// Before the peer is told that it may go on alone.
    Consent {
        /// Number of its claim.
        nonce: u64,
    },
    /// The peer holds everything.
    InSync,
    /// This copy equals the primary's.
    Adopt,
    /// This primary goes on without the peer, in this generation.
    Standalone(Generation),
    /// The disk of this copy failed.
    Unfit,
    /// Nobody waits for it.
    Note,
    /// New editions: no decision depends on them being durable.
    Edition,
    /// What the next daemon must know of the application: no decision here depends on it.
    Application,
}

#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
struct MirrorPeer {
    alive: bool,
    summary: Option<MirrorSummary>,
    shown: Option<(State, Phase)>,
    /// A claim that came before the heartbeat that it must agree with.
    early: Option<Claim>,
    /// Heartbeats have stopped on the network that carries replication.
    flow_is_down: bool,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub struct Mirror {
    settings: MirrorSettings,
    mode: MirrorMode,
    runner: ProcedureRunner<MirrorRecordPurpose>,
    search: RoleSearch,
    following: Following,
    admission: Admission,
    rng: Rng,
    peer: MirrorPeer,
    leaving: Option<DelayedStop>,
    fencing: BTreeSet<OpId>,
    full_resync: bool,
    was_primary_at_start: bool,
    /// The primary went on without this copy, or may have, whatever the durable record says.
    outdated: bool,
    /// The disk of this copy failed: not fit to take over, whatever the durable record says.
    unfit: bool,
    unfit_at: Option<Instant>,
    application: bool,
    progress: Option<ResyncProgress>,
    quarantined_folders: Vec<QuarantinedFiles>,
    /// How many differences between the copies a verification has found.
    differences: u32,
    /// Why replication does not work at present, as it was reported.
    trouble: Option<String>,
    /// Why the primary's data path refused this copy the last time, and how often in a row.
    turned_away: Option<(String, u32)>,
    epoch: Option<Epoch>,
    evaluate_at: Option<Instant>,
    /// Everything that this run received as secondary is durable, whatever the record says.
    settled: bool,
    /// What is known of the replicated directories.
    directory: DirectoryCheck,
    /// Why the virtual addresses could not be set, until there is a network interface for each.
    no_address: Option<String>,
    /// When the directories or network interfaces were last checked again.
    prepare_at: Instant,
    promised_until: Instant,
    storage: StorageMonitor,
    proof: Option<AwaitedProof>,
    /// What the data path answered to its last probe.
    activity: SourceActivity,
    /// When the secondary was last lost while it was in sync.
    peer_lost_at: Instant,
    resync_watch: Option<ResyncWatch>,
    /// The orders of a fence that a hanging disk may block, each with the moment from which it is
    /// not awaited any more in that case.
    blockable: BTreeMap<OpId, Instant>,
    /// Where the stop or the fence that is under way leads.
    stop_goal: Option<StopGoal>,
    /// The stop that is under way is a `forcestop`, or follows a fence.
    leaving_is_forced: bool,
    /// `stop_prim` has not succeeded since `start_prim` began; see `leftovers.rs`.
    is_stop_owed: bool,
    promotion: PromotionStage,
    deferred: Option<DeferredGeneration>,
    failback: Option<Failback>,
    /// The present start has taken the place of a failback, which is owed again if it is given up.
    is_second_attempt: bool,
    /// The stop that is under way ends a failback: the peer is to take over.
    hands_back: bool,
    /// The daemon is about to end, so a failback that is owed is left to the next one.
    is_shut_down: bool,
    /// Kept until a promotion succeeds, or an administrator starts the module again.
    takeover_failure: TakeoverFailure,
    edition: EditionWatch,
}

/// Period at which a waiting module looks again.
const EVALUATE_PERIOD: Duration = Duration::from_millis(250);
/// Pause before a secondary connects again to a primary that refused or lost it.
const FOLLOW_PERIOD: Duration = Duration::from_millis(300);
/// How long a swap may wait for the peer to answer.
const SWAP_LIMIT: Duration = Duration::from_secs(20);

impl Mirror {
    pub fn new(settings: MirrorSettings, beginning: &ModuleStart, rng: Rng, now: Instant) -> Self {
        let record_writer = RecordWriter::new(settings.module, beginning.saved.record.clone());
        let ops = CommandNumbers::new(settings.module, beginning.last_number);
        Self {
            mode: MirrorMode::Fencing { from: State::Stop },
            runner: ProcedureRunner::new(record_writer, ops, now),
            search: RoleSearch::default(),
            following: Following::default(),
            admission: Admission::default(),
            rng,
            peer: MirrorPeer::default(),
            leaving: None,
            fencing: BTreeSet::new(),
            full_resync: false,
            was_primary_at_start: false,
            outdated: false,
            unfit: false,
            unfit_at: None,
            application: false,
            progress: None,
            quarantined_folders: Vec::new(),
            differences: 0,
            trouble: None,
            turned_away: None,
            epoch: None,
            evaluate_at: None,
            settled: false,
            directory: DirectoryCheck::Usable,
            no_address: None,
            prepare_at: Instant::ZERO,
            promised_until: beginning.promises.peer_until,
            storage: StorageMonitor::new(settings.procedure_options.replicated),
            proof: None,
            activity: SourceActivity::default(),
            peer_lost_at: now,
            resync_watch: None,
            blockable: BTreeMap::new(),
            stop_goal: None,
            leaving_is_forced: false,
            is_stop_owed: beginning.saved.record.unfinished.stop,
            promotion: PromotionStage::None,
            deferred: None,
            failback: beginning.saved.record.unfinished.failback.then(|| Failback::owed(now)),
            is_second_attempt: false,
            hands_back: false,
            is_shut_down: false,
            takeover_failure: beginning.saved.record.takeover_failure.clone(),
            edition: EditionWatch::default(),
            settings,
        }
    }

    pub fn handle(&mut self, now: Instant, input: MirrorInput, out: &mut Out<MirrorAction>) {
        match input {
            MirrorInput::Booted { start, running } => self.booted(now, start, running, out),
            MirrorInput::Started => {
                if self.mode == MirrorMode::Stopped {
                    self.start_anew(&Actor::Boot);
                    self.start(now, RequestedRole::None, Actor::Boot, out);
                }
            }
            MirrorInput::Beat(summary) => self.heard(now, summary, out),
            MirrorInput::PeerAlive(alive) => self.peer_alive(now, alive, out),
            MirrorInput::LinkChanged(name, up) if name == self.settings.flow_name => {
                self.peer.flow_is_down = !up;
            }
            MirrorInput::LinkChanged(..) => {}
            MirrorInput::Claimed(claim) => self.claimed(now, &claim, out),
            MirrorInput::Commanded(request, command) => self.commanded(now, request, command, out),
            MirrorInput::Quorum(event) => self.quorum_event(now, event, out),
            MirrorInput::Completed(op, outcome) => self.completed(now, op, outcome, out),
            MirrorInput::Volume(event) => self.volume_event(now, event, out),
            MirrorInput::Told(told) => self.told(now, told, out),
        }
        self.settle(now, out);
    }

    /// Draws the conclusions that depend on a state rather than on an event.
    fn settle(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        self.pursue_failback(now, out);
        self.watch_storage(now, out);
        self.note_reminders(out);
        self.note_editions(now, out);
    }

    pub fn handle_timeout(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        if self.evaluate_at.is_some_and(|at| now >= at) {
            self.evaluate_at = None;
            self.resume_or_end(now, out);
            self.evaluate(now, out);
        }
        if self.following.again_at.is_some_and(|at| now >= at) {
            self.following.again_at = None;
            self.follow_again(now, out);
        }
        if self.parts_at().is_some_and(|at| now >= at) {
            self.part(now, out);
        }
        if self.leaves_at().is_some_and(|at| now >= at) {
            self.stop_if_due(now, out);
        }
        if self.unfit_at.is_some_and(|at| now >= at) {
            self.record_unfit(now, out);
        }
        if self.runner.grace_period.is_some_and(|at| now >= at) {
            self.end_grace_period(now, out);
        }
        if self.following.swap_until.is_some_and(|at| now >= at) {
            self.following.swap_until = None;
            self.notify(
                EventKind::Failure(
                    "swap: the other node did not hand over in time; look at its state".to_owned(),
                ),
                out,
            );
        }
        self.settle(now, out);
    }

    pub fn deadline(&self) -> Option<Instant> {
        let soon = earliest(self.evaluate_at, self.following.again_at);
        let late = earliest(
            self.following.swap_until,
            earliest(self.parts_at(), self.runner.grace_period),
        );
        let disk = earliest(self.unfit_at, self.storage_deadline());
        earliest(earliest(soon, disk), earliest(late, self.leaves_at()))
    }

    /// The only place where the mode changes.
    fn transition(
        &mut self,
        now: Instant,
        to: MirrorMode,
        reason: StateReason,
        out: &mut Out<MirrorAction>,
    ) {
        assert!(
            self.mode.may_become(&to),
            "only listed transitions happen: {:?} to {:?} ({reason})",
            self.mode.kind(),
            to.kind()
        );
        let before = self.shown();
        self.mode = to;
        if !self.mode.follows() {
            self.following = Following::default();
        }
        if !self.mode.admits() {
            self.admission = Admission::default();
        }
        if self.link() != Some(SecondaryProgress::PeerLost) {
            self.deferred = None;
        }
        if !matches!(self.mode, MirrorMode::Stopping { .. } | MirrorMode::Fencing { .. }) {
            (self.stop_goal, self.leaving_is_forced) = (None, false);
        }
        if !matches!(self.mode, MirrorMode::Stopping { .. } | MirrorMode::Stopped) {
            self.hands_back = false;
        }
        self.evaluate_at = self.evaluate_at.filter(|_| self.mode.evaluates());
        if let MirrorMode::Waiting(wait) = &self.mode {
            self.evaluate_at = Some(now + EVALUATE_PERIOD);
            let repeated = self.search.refused.as_ref() == Some(wait);
            if *wait != WaitReason::Transition && !repeated {
                self.notify(EventKind::Waiting(wait.clone()), out);
            }
        }
        self.state_changed(now, before, reason, out);
        self.note_application(out);
    }

    fn quorum_event(
        &mut self,
        now: Instant,
        event: quorum::QuorumAction,
        out: &mut Out<MirrorAction>,
    ) {
        match event {
            quorum::QuorumAction::Acquired { epoch, recorded } => {
                self.lease_held(now, epoch, recorded, out);
            }
            quorum::QuorumAction::Refused(refusal) => self.lease_refused(now, refusal, out),
            quorum::QuorumAction::Committed(generation) => self.committed(now, generation, out),
            quorum::QuorumAction::Lost => {
                self.notify(EventKind::LeaseLost, out);
                self.fence(now, out);
            }
            // Questions to the peer, the witness and other hosts are sent by `module/pair.rs`.
            quorum::QuorumAction::Claim(_)
            | quorum::QuorumAction::Ask(_)
            | quorum::QuorumAction::Ping => {}
        }
    }

    fn peer_alive(&mut self, now: Instant, alive: bool, out: &mut Out<MirrorAction>) {
        self.peer.alive = alive;
        if alive {
            return;
        }
        self.peer.early = None;
        if self.peer.shown.take().is_some() {
            self.notify(EventKind::RemoteChanged { to: None }, out);
        }
        match self.mode {
            MirrorMode::Primary { .. }
            | MirrorMode::Restarting { .. }
            | MirrorMode::FailingBack { .. }
            | MirrorMode::Stopping { .. } => {
                self.lose_secondary(now, StateReason::NoHeartbeat, out);
            }
            MirrorMode::Secondary { .. } => self.primary_gone(now, Actor::NoHeartbeat, out),
            MirrorMode::Waiting(_) => self.evaluate(now, out),
            _ => {}
        }
    }

    fn heard(&mut self, now: Instant, summary: MirrorSummary, out: &mut Out<MirrorAction>) {
        let shown = (summary.state, summary.phase);
        if self.peer.shown != Some(shown) {
            self.peer.shown = Some(shown);
            self.notify(EventKind::RemoteChanged { to: Some(shown) }, out);
        }
        self.peer.summary = Some(summary);
        self.search.heir = false;
        self.editions_heard(now, out);
        self.drop_overtaken_command(out);
        match self.mode {
            MirrorMode::Waiting(_) => self.evaluate(now, out),
            MirrorMode::Acquiring { .. } => self.reconsider_acquiring(now, out),
            MirrorMode::Promoting { .. } => self.reconsider_promoting(now, out),
            MirrorMode::Resuming { .. } => self.resume(now, out),
            MirrorMode::Primary { .. }
            | MirrorMode::Restarting { .. }
            | MirrorMode::FailingBack { .. } => self.secondary_heard(now, out),
            MirrorMode::Secondary { .. } => self.primary_heard(now, out),
            _ => {}
        }
        if let Some(claim) = self.peer.early.take() {
            self.claimed(now, &claim, out);
            self.peer.early = None;
        }
    }

    /// The peer's latest heartbeat, if it is heard.
    fn summary(&self) -> Option<&MirrorSummary> {
        self.peer.summary.as_ref().filter(|_| self.peer.alive)
    }
}
