//! The state machine of a mirror module on one node. It decides whether this node is primary, when
//! to fail over, and what to start and stop.
//!
//! ```text
//!              start            decide: follow                  peer in sync
//!    Stopped ---------> Waiting -----------> Secondary   Primary(ALONE) <-----> Primary(PRIM)
//!       ^               |  ^  ^                |   |        ^        |
//!       |        promote|  |  +--- peer gone --+   |failover|        | stop, swap
//!       |               v  |                       v        |        v
//!       +--- stop --- Acquiring ----- lease held -----> Promoting  Stopping --> Waiting | Stopped
//!                                                                    ^
//!                    lease lost: Fencing ---------------------------/
//! ```
//!
//! Every run of the daemon begins in the mode `Fencing`, because an earlier run may have left the
//! virtual IP address and the application behind. Both are removed before heartbeats report that
//! this node is not serving. The exception is a node that was primary and is still allowed to be
//! primary. Such a node resumes without stopping the application.
//!
//! Related decisions are made elsewhere:
//! - [`decide`](super::decide) chooses the role from the state of both nodes.
//! - [`procedure`](super::procedure) lists the steps of each transition.
//! - [`quorum`](crate::quorum) grants the lease, which is the permission to run the application.
//! - [`membership`](crate::membership) decides whether the peer is alive.

mod acquiring;
mod call;
mod command;
mod consent;
mod damage;
mod deferral;
mod dependents;
mod directory;
mod edition;
mod failback;
mod flushed;
mod health;
mod heartbeats;
mod idleness;
mod leaving;
mod leftovers;
mod mode;
mod parting;
mod placement;
mod primary;
mod rejoining;
mod resume;
mod retirement;
mod secondary;
mod settings;
mod step;
mod trouble;
mod unheard;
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
        client_network::ReachComparison,
        decide::RequestedRole,
        procedure::StopGoal,
        runner::{ModuleKind, ProcedureRunner},
        watch::ChecksRequest,
    },
    quorum,
    rng::Rng,
    status::{Phase, QuarantinedFiles, ResyncProgress, State, StateReason, WaitReason},
    storage::StorageMonitor,
    time::Instant,
    wire::message::{ApplicationHealth, Claim, ClaimDecision, MirrorSummary},
};

use self::{
    deferral::DeferredGeneration,
    directory::DirectoryCheck,
    edition::EditionWatch,
    failback::{Failback, FailureSequel, PromotionStage},
    health::{AwaitedProof, ResyncWatch},
    leaving::DelayedStop,
    mode::{Admission, Following, FollowingProgress, MirrorMode, RoleSearch, SecondaryProgress},
    parting::Relinking,
    retirement::WitnessRetirement,
    settings::PreferredPrimary,
};
pub use self::{
    dependents::DependentNeed, parting::MirrorRestraint, placement::NetworkReach,
    settings::MirrorSettings,
};

#[derive(Debug, Clone)]
pub enum MirrorInput {
    /// The daemon started.
    Booted {
        /// Whether the module starts immediately.
        start: bool,
        /// Set if the application is still running from an earlier run of the daemon. The value is
        /// the time at which the watchdog will stop the application.
        running: Option<Instant>,
    },
    /// The delay before an automatic start has elapsed.
    Started,
    /// The module is not started after this boot, although its record may say that it runs.
    StaysStopped,
    /// The peer's latest heartbeat arrived with this summary of the module.
    Summary(MirrorSummary),
    /// The peer's heartbeats started (`true`) or stopped (`false`) arriving.
    PeerAlive(bool),
    /// The peer's heartbeats started or stopped arriving on the named network.
    LinkChanged(String, bool),
    /// The peer asks for this node's consent to run the application alone.
    Claimed(Claim),
    Commanded(RequestId, ModuleCommand),
    Quorum(quorum::QuorumAction),
    /// An effect was carried out, or failed.
    Completed(OpId, Outcome),
    Volume(VolumeEvent),
    /// A request from the module's checks.
    Checks(ChecksRequest),
    Restrained(MirrorRestraint),
}

#[derive(Debug, Clone)]
pub enum MirrorAction {
    Effect(Effect),
    Quorum(quorum::QuorumInput),
    ClaimAnswer {
        /// The number of the claim.
        nonce: u64,
        verdict: ClaimDecision,
    },
}

impl From<Effect> for MirrorAction {
    fn from(effect: Effect) -> Self {
        Self::Effect(effect)
    }
}

/// The reason why the module's record is being written.
#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum MirrorRecordPurpose {
    /// The write is a step of the running procedure.
    Step,
    /// The write records the local copy as outdated. The peer then receives consent to run alone.
    Consent {
        /// The number of the peer's claim.
        nonce: u64,
    },
    /// The primary records that the peer is in sync.
    InSync,
    /// The secondary records that its copy equals the primary's copy.
    Adopt,
    /// The primary begins this generation, in which it runs without the peer.
    Standalone(Generation),
    /// The local copy is recorded as unfit for a failover, because its disk failed.
    Unfit,
    /// Nothing waits for the write to complete.
    Note,
    /// The write stores new editions, which are counters that reveal a restored snapshot (see
    /// `mirror/edition.rs`). No decision waits for this write.
    Edition,
    /// The write stores the state of the application for the next run of the daemon. No decision in
    /// this run waits for it.
    Application,
    /// The write records an idle secondary as flushed.
    Flushed,
    /// The write withdraws that statement. The data path may then acknowledge changes on receipt.
    Receiving,
}

#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize)]
struct MirrorPeer {
    alive: bool,
    /// Since when heartbeats have been arriving, and when the last one did.
    alive_since: Instant,
    heard_at: Instant,
    /// When this node sent the last heartbeat that the peer has acknowledged.
    echoed_at: Instant,
    /// When a heartbeat last showed that at most one node serves.
    unrivalled_at: Instant,
    summary: Option<MirrorSummary>,
    shown: Option<(State, Phase)>,
    /// A claim (the peer's request to run alone) that the peer's heartbeats have not confirmed yet.
    /// It is kept until the next heartbeat.
    early: Option<Claim>,
    /// Whether heartbeats have stopped on the network that carries replication.
    flow_is_down: bool,
    /// A peer that a membership change has brought has until then to become secondary.
    is_new_until: Option<Instant>,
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
    /// Whether `second` holds for every automatic start, until the module has a role.
    is_second_requested: bool,
    was_primary_at_start: bool,
    /// Whether the primary may have continued without this copy, even if the durable record does
    /// not show that yet.
    outdated: bool,
    /// Whether the disk of this copy has failed. If so, this node must not take over, even if the
    /// durable record does not show the failure yet.
    unfit: bool,
    unfit_at: Option<Instant>,
    /// How many attempts at a resync may have changed a copy that was merely old before them.
    resync_attempts: Option<u32>,
    application: bool,
    progress: Option<ResyncProgress>,
    quarantined_folders: Vec<QuarantinedFiles>,
    /// The number of differences between the copies that a verification has found.
    differences: u32,
    /// The last reported reason why replication is not working.
    trouble: Option<String>,
    /// Why the primary last refused this node's replication connection, and how many times in a row
    /// it gave that reason.
    last_refusal: Option<(String, u32)>,
    epoch: Option<Epoch>,
    evaluate_at: Option<Instant>,
    /// Whether all data received as secondary since the daemon started are durable. The record may
    /// not show that yet.
    settled: bool,
    /// The result of the last check of the replicated directories.
    directory: DirectoryCheck,
    /// The reason why the virtual IPs could not be added. The reason is cleared when every address
    /// has a network interface.
    no_address: Option<String>,
    /// The time at which the directories or network interfaces were last rechecked.
    prepare_at: Instant,
    promised_until: Instant,
    storage: StorageMonitor,
    proof: Option<AwaitedProof>,
    /// Set while the state disk is broken. The peer's report that it reaches the witness is
    /// believed only from this time on.
    witness_believed_at: Option<Instant>,
    /// The data path's reply to the last probe.
    activity: SourceActivity,
    /// The time at which an in-sync secondary was last lost.
    peer_lost_at: Instant,
    /// When this node last fenced itself, had a sick disk, or missed several heartbeats.
    unstable_at: Instant,
    /// Until when planned work holds `defaultprim` back.
    postponed_until: Instant,
    resync_watch: Option<ResyncWatch>,
    /// The fencing commands that may be blocked by a hanging disk, each with a deadline. If the
    /// disk is unhealthy, the mirror stops waiting for a command at that deadline.
    blockable: BTreeMap<OpId, Instant>,
    /// The goal of the stop or the fencing that is in progress.
    stop_goal: Option<StopGoal>,
    /// Whether the stop in progress is a `forcestop` or follows fencing.
    leaving_is_forced: bool,
    /// Whether `start_prim` has run and no `stop_prim` has succeeded after it. See
    /// `mirror/leftovers.rs`.
    is_stop_owed: bool,
    mounts: leftovers::LeftoverMounts,
    promotion: PromotionStage,
    deferred: Option<DeferredGeneration>,
    failback: Option<Failback>,
    /// Whether the current start cancelled a pending failback. (A failback returns the primary role
    /// to the peer after a failed start.) If the current start is abandoned, the failback becomes
    /// pending again.
    is_second_attempt: bool,
    /// Whether the current stop is the last step of a failback. If so, the peer should take over.
    hands_back: bool,
    /// Whether the daemon is about to exit. If so, a pending failback is left to the next run of
    /// the daemon.
    is_shut_down: bool,
    /// The reason why the last takeover failed. It is kept until a promotion succeeds.
    takeover_failure: TakeoverFailure,
    after_failure: FailureSequel,
    /// Whether the checkers have found a start to be in vain, and no later start has lasted.
    is_on_probation: bool,
    application_health: ApplicationHealth,
    second_chance: placement::SecondChance,
    /// See [`StartOutlook::Futile`](crate::wire::message::StartOutlook::Futile).
    restarts_in_vain: bool,
    edition: EditionWatch,
    restraint: MirrorRestraint,
    retirement: WitnessRetirement,
    relinking: Relinking,
    reach: NetworkReach,
    clients: ReachComparison,
    placement: placement::PlacementTimes,
    /// Set while a primary that has lost its secondary begins no generation, because nothing is
    /// being written. The value is the end of that time.
    idle_until: Option<Instant>,
    /// Why the application must not start, although this node may be secondary.
    dependency: Option<WaitReason>,
    need_of_dependents: DependentNeed,
}

/// The interval at which a waiting module re-evaluates its role.
const EVALUATE_PERIOD: Duration = Duration::from_millis(250);
/// The delay before a secondary reconnects after the primary refused or lost the connection.
const FOLLOW_PERIOD: Duration = Duration::from_millis(300);
/// The longest time that a secondary waits for the primary to hand over in a switchover.
const SWAP_LIMIT: Duration = Duration::from_secs(20);

impl Mirror {
    pub fn new(settings: MirrorSettings, beginning: &ModuleStart, rng: Rng, now: Instant) -> Self {
        let (record, owed) = (&beginning.saved.record, beginning.saved.record.unfinished);
        Self {
            mode: MirrorMode::Fencing { from: State::Stop },
            runner: ProcedureRunner::new(settings.module, beginning, now),
            search: RoleSearch::default(),
            following: Following::default(),
            admission: Admission::default(),
            rng,
            peer: MirrorPeer::default(),
            leaving: None,
            fencing: BTreeSet::new(),
            full_resync: owed.full_resync,
            is_second_requested: owed.is_second_requested,
            was_primary_at_start: false,
            outdated: false,
            unfit: false,
            unfit_at: None,
            resync_attempts: None,
            application: false,
            progress: None,
            quarantined_folders: Vec::new(),
            differences: 0,
            trouble: None,
            last_refusal: None,
            epoch: None,
            evaluate_at: None,
            settled: false,
            directory: DirectoryCheck::Usable,
            no_address: None,
            unstable_at: Instant::ZERO,
            postponed_until: Instant::ZERO,
            prepare_at: Instant::ZERO,
            promised_until: beginning.promises.peer_until,
            storage: StorageMonitor::new(settings.procedure_options.replicated),
            proof: None,
            witness_believed_at: None,
            activity: SourceActivity::default(),
            peer_lost_at: now,
            resync_watch: None,
            blockable: BTreeMap::new(),
            stop_goal: None,
            leaving_is_forced: false,
            is_stop_owed: owed.stop,
            mounts: leftovers::LeftoverMounts::Absent,
            promotion: PromotionStage::None,
            deferred: None,
            failback: owed.failback.then(|| Failback::owed(now)),
            is_second_attempt: false,
            hands_back: false,
            is_shut_down: false,
            takeover_failure: record.takeover_failure.clone(),
            after_failure: FailureSequel::Nothing,
            is_on_probation: beginning.saved.checks.probation.is_some(),
            application_health: ApplicationHealth::Good,
            second_chance: placement::SecondChance::FIRST,
            restarts_in_vain: false,
            edition: EditionWatch::default(),
            restraint: MirrorRestraint::default(),
            retirement: WitnessRetirement::None,
            relinking: Relinking::None,
            reach: NetworkReach { other_witness: owed.other_witness, ..NetworkReach::default() },
            clients: ReachComparison::default(),
            placement: placement::PlacementTimes::INITIAL,
            idle_until: None,
            dependency: None,
            need_of_dependents: DependentNeed::Anywhere,
            settings,
        }
    }

    pub fn handle(&mut self, now: Instant, input: MirrorInput, out: &mut Out<MirrorAction>) {
        match input {
            MirrorInput::Booted { start, running } => self.booted(now, start, running, out),
            MirrorInput::Started => {
                if self.mode == MirrorMode::Stopped {
                    self.cancel_failback(&Actor::Boot);
                    self.start(now, RequestedRole::None, Actor::Boot, out);
                } else {
                    self.runner.start_when_cleaned();
                }
            }
            MirrorInput::StaysStopped => self.stay_stopped(out),
            MirrorInput::Summary(summary) => self.heard(now, summary, out),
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
            MirrorInput::Checks(request) => self.on_checks_request(now, request, out),
            MirrorInput::Restrained(restraint) => self.restrain(restraint, out),
        }
        self.settle(now, out);
    }

    /// Does the work that depends on the current state rather than on a particular input. This
    /// function is called after every input and every timeout.
    fn settle(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        self.compare_client_reach(now);
        self.retire_witness(now, out);
        self.obey_restraint(now, out);
        self.end_idleness_if_due(now);
        self.start_application_if_due(now, out);
        self.pursue_failback(now, out);
        self.probe_address_if_due(now, out);
        self.watch_storage(now, out);
        self.recheck_addresses_if_due(now, out);
        self.note_reminders(out);
        self.note_editions(now, out);
        self.rewrite_if_due(now, out);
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
        if self.mounts.deadline().is_some_and(|at| now >= at) {
            self.fencing.clear();
            self.end_leftovers(now, out);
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
                    "swap: the other node did not hand over the primary role in time; check its \
                     state"
                        .to_owned(),
                ),
                out,
            );
        }
        self.settle(now, out);
    }

    pub fn deadline(&self) -> Option<Instant> {
        let soon = earliest(self.evaluate_at, self.following.again_at);
        let soon = earliest(soon, self.awaits_secondary_until());
        let soon = earliest(soon, self.next_address_probe());
        let late =
            earliest(self.following.swap_until, earliest(self.parts_at(), self.runner.deadline()));
        let disk =
            earliest(self.unfit_at, earliest(self.storage_deadline(), self.mounts.deadline()));
        earliest(earliest(soon, disk), earliest(late, earliest(self.leaves_at(), self.idle_until)))
    }

    /// Changes the mode. No other function does so.
    fn transition(
        &mut self,
        now: Instant,
        to: MirrorMode,
        reason: StateReason,
        out: &mut Out<MirrorAction>,
    ) {
        assert!(
            self.mode.may_become(&to),
            "the transition from {:?} to {:?} is not allowed ({reason})",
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
            (self.deferred, self.idle_until) = (None, None);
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
            quorum::QuorumAction::Retired => self.witness_retired(),
            quorum::QuorumAction::Succeeded => self.witness_succeeded(),
            quorum::QuorumAction::Lost => {
                self.notify(EventKind::LeaseLost, out);
                self.fence(now, out);
            }
            // `module/pair.rs` sends these requests to the peer, the witness and other hosts.
            quorum::QuorumAction::Claim(_)
            | quorum::QuorumAction::Ask(_)
            | quorum::QuorumAction::Ping => {}
        }
    }
}
