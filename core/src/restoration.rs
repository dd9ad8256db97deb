//! Decides the steps of a restore, which replaces a mirror's data with those of a restore point.
//!
//! The restore runs on one node, in a job that may be interrupted at any time. The job shows both
//! nodes' status to [`RestoreSequence`], and carries out the action that it returns. Before the job
//! changes anything, it leaves notes from which [`recovery`] brings the application back.
//!
//! ```text
//!   note, stop both nodes -> save, unpack -> note, replace the files -> serve -> resync the peer
//! ```

pub mod admission;
pub mod recovery;

use std::{collections::VecDeque, time::Duration};

use crate::{
    effect::ModuleCommand,
    generation::{Generation, Relation, compare},
    mutant::{self, Mutant},
    status::{Arbiter, ModuleStatus, Phase, State, WaitReason},
    time::Instant,
};

/// How long a stop or a start may take.
const STEP_LIMIT: Duration = Duration::from_mins(15);
/// How long a command may be refused, or may have no visible effect.
const REACTION: Duration = Duration::from_secs(15);
/// How long the peer may fail to begin its resync.
const FOLLOWING_LIMIT: Duration = Duration::from_mins(1);
/// How long the peer's resync may make no progress. No points are made until the restore has ended.
const STALL_LIMIT: Duration = Duration::from_mins(5);

/// A node, as the restoring node sees it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreSide {
    Own,
    Peer,
}

/// Where a restore begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreStart {
    /// An administrator has just asked for it.
    Requested,
    /// It was interrupted while it replaced the files.
    AtMixture,
    /// It was interrupted after it had replaced the files.
    AtRestoredData,
}

/// The status of both nodes. The peer's status is missing if its API does not respond.
#[derive(Debug, Clone, Copy)]
pub struct PairView<'a> {
    pub own: &'a ModuleStatus,
    pub peer: Option<&'a ModuleStatus>,
}

/// What the job does next. If an action other than `Give` fails, the job ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreAction {
    /// Note durably, on that node too, that the module must start there if the job ends.
    NoteRestart(RestoreSide),
    ForgetRestart(RestoreSide),
    /// Give a command, and call [`RestoreSequence::accepted`] unless it is refused.
    Give(RestoreSide, ModuleCommand),
    Wait,
    /// Keep the module from starting on this node, save the present data and unpack the point.
    Prepare {
        /// Whether the peer has the same data, so that it may discard them once they are saved.
        is_peer_equal: bool,
    },
    /// Note durably how the restore can be resumed, and replace the files.
    Replace,
    /// Report that the application runs on the restored data.
    Serves,
    /// Wait for the peer's resync, and let it continue if it has paused.
    Resynchronise,
    End(RestoreEnd),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreEnd {
    /// Both nodes have the restored data.
    Protected,
    /// The application runs on the restored data, but the peer does not follow.
    Unprotected,
    /// The peer sends heartbeats, but its API does not respond.
    PeerCannotBeStopped,
    /// The peer does not respond, and holds the lease.
    RunsElsewhere,
    /// The peer has data of its own, and has not followed this primary yet.
    PeerDiverged,
    DoesNotStop,
    StartedMeanwhile,
    /// The files were replaced, but this node has not become primary.
    NoEffect,
    /// The restore is given up, because the peer has continued since the interruption.
    Superseded,
    /// The restore is not resumed. An administrator has rejected the peer's data, but without a
    /// witness the peer may have served them since.
    NeedsChoice,
    /// The restore is not resumed now, because the module no longer waits.
    Suspended,
    ApplicationFails,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum RestoreStage {
    Beginning,
    Stopping,
    Prepared,
    Replacing,
    Replaced,
    Promoting,
    Serving,
    Resynchronising,
}

impl RestoreStage {
    const fn first(start: RestoreStart) -> Self {
        match start {
            RestoreStart::AtRestoredData => Self::Replaced,
            RestoreStart::Requested | RestoreStart::AtMixture => Self::Beginning,
        }
    }
}

#[derive(Debug, Clone)]
pub struct RestoreSequence {
    start: RestoreStart,
    stage: RestoreStage,
    /// When the stage began, or when it last made progress.
    since: Instant,
    /// The actions that come before the next decision.
    due: VecDeque<RestoreAction>,
    /// The nodes that have not accepted `stop` yet, in the order in which they get it.
    to_stop: VecDeque<RestoreSide>,
    /// Whether this restore stops the peer too.
    has_peer: bool,
    /// Whether this node had the latest data before the stop.
    was_latest: bool,
    /// Whether the nodes were primary and secondary, and in sync, before the stop.
    was_in_sync: bool,
    /// The peer's generation when the present data were saved.
    peer_generation: Option<Generation>,
    only_if_latest: bool,
    /// The most bytes that the peer's resync has reported as done, and when it did so.
    resync_progress: Option<(u64, Instant)>,
}

/// Returns whether the module is stopped, and will not be started automatically.
fn is_stopped(status: &ModuleStatus) -> bool {
    status.stays_stopped() && status.phase != Phase::Transient
}

fn is_in_sync(status: &ModuleStatus) -> bool {
    matches!(status.state, State::Prim | State::Second) && status.phase == Phase::Ready
}

const fn is_primary(state: State) -> bool {
    matches!(state, State::Prim | State::Alone)
}

/// Returns whether the other node runs the application, according to itself or to the witness.
fn runs_elsewhere(status: &ModuleStatus) -> bool {
    let mut states = status.peers.iter().filter(|peer| peer.alive).filter_map(|peer| peer.state);
    matches!(status.wait, Some(WaitReason::LeaseHeld(_))) || states.any(|it| is_primary(it.0))
}

impl<'a> PairView<'a> {
    const fn of(self, side: RestoreSide) -> Option<&'a ModuleStatus> {
        match side {
            RestoreSide::Own => Some(self.own),
            RestoreSide::Peer => self.peer,
        }
    }

    fn hears_peer(self) -> bool {
        self.own.peers.iter().any(|peer| peer.alive)
    }

    fn peer_generation(self) -> Option<Generation> {
        let heard = self.own.peers.first().and_then(|peer| peer.generation);
        self.peer.map_or(heard, |peer| peer.lineage.current)
    }

    /// Returns whether the peer has usable data from another history, as after a forced primary.
    fn has_diverged(self) -> bool {
        let relation = self.peer.map(|peer| compare(&self.own.lineage, &peer.lineage));
        matches!(relation, Some(Relation::Diverged | Relation::Unrelated))
            && self.peer.is_some_and(|peer| peer.up_to_date)
            && !mutant::active(Mutant::RestoreNeverGivenUp)
    }

    fn has_witness(self) -> bool {
        self.own.safeguards.iter().any(|it| it.arbiter == Arbiter::Witness)
    }

    /// Returns how a resumed restore ends if the peer's diverged data stand in its way.
    fn conflict(self) -> Option<RestoreEnd> {
        let peer = self.peer.filter(|_| self.has_diverged())?;
        match self.own.lineage.is_chosen_over(&peer.lineage) {
            false => Some(RestoreEnd::Superseded),
            true if !self.has_witness() && mutant::active(Mutant::RestoreServesRejected) => {
                Some(RestoreEnd::Superseded)
            }
            true => (!self.has_witness()).then_some(RestoreEnd::NeedsChoice),
        }
    }

    fn is_idle(self) -> bool {
        is_stopped(self.own) && !runs_elsewhere(self.own)
    }
}

impl RestoreSequence {
    pub fn new(now: Instant, start: RestoreStart) -> Self {
        Self {
            start,
            stage: RestoreStage::first(start),
            since: now,
            due: VecDeque::new(),
            to_stop: VecDeque::new(),
            has_peer: false,
            was_latest: false,
            was_in_sync: false,
            peer_generation: None,
            only_if_latest: start != RestoreStart::Requested,
            resync_progress: None,
        }
    }

    /// Records that the last command was accepted.
    pub fn accepted(&mut self, now: Instant) {
        match self.stage {
            RestoreStage::Stopping => drop(self.to_stop.pop_front()),
            RestoreStage::Replaced => self.enter(now, RestoreStage::Promoting),
            RestoreStage::Serving => self.enter(now, RestoreStage::Resynchronising),
            _ => {}
        }
    }

    /// Returns the next action. Call this when the last action has ended.
    pub fn next(&mut self, now: Instant, pair: PairView<'_>) -> RestoreAction {
        if let Some(action) = self.due.pop_front() {
            return action;
        }
        let conflict = pair.conflict().filter(|_| self.start != RestoreStart::Requested);
        match self.stage {
            _ if self.is_suspended(pair.own) => RestoreAction::End(RestoreEnd::Suspended),
            RestoreStage::Beginning | RestoreStage::Replaced
                if conflict == Some(RestoreEnd::NeedsChoice) =>
            {
                RestoreAction::End(RestoreEnd::NeedsChoice)
            }
            // This node would otherwise protect its former data, which the restore has replaced.
            RestoreStage::Beginning | RestoreStage::Replaced if conflict.is_some() => {
                self.due.push_back(RestoreAction::End(RestoreEnd::Superseded));
                RestoreAction::Give(RestoreSide::Own, ModuleCommand::Second { full_resync: true })
            }
            RestoreStage::Beginning => self.begin(now, pair),
            RestoreStage::Stopping => self.stop(now, pair),
            RestoreStage::Prepared if !pair.is_idle() || self.has_peer_continued(pair) => {
                RestoreAction::End(RestoreEnd::StartedMeanwhile)
            }
            RestoreStage::Prepared => {
                self.enter(now, RestoreStage::Replacing);
                if mutant::active(Mutant::RestoreForgetsRestart) {
                    self.due.push_back(RestoreAction::Replace);
                    return RestoreAction::ForgetRestart(RestoreSide::Peer);
                }
                RestoreAction::Replace
            }
            RestoreStage::Replacing => {
                self.enter(now, RestoreStage::Replaced);
                RestoreAction::Wait
            }
            // The command is repeated, because this node may not have seen the peer's stop yet.
            RestoreStage::Replaced
                if now.since(self.since) > REACTION || self.has_peer_continued(pair) =>
            {
                RestoreAction::End(RestoreEnd::NoEffect)
            }
            RestoreStage::Replaced => {
                let only_if_latest = self.only_if_latest;
                RestoreAction::Give(
                    RestoreSide::Own,
                    ModuleCommand::PrimRestored { only_if_latest },
                )
            }
            RestoreStage::Promoting => self.promote(now, pair.own),
            RestoreStage::Serving | RestoreStage::Resynchronising => self.follow(now, pair),
        }
    }

    const fn enter(&mut self, now: Instant, stage: RestoreStage) {
        (self.stage, self.since) = (stage, now);
    }

    /// Returns whether an administrator has stopped the module since its restore was resumed.
    fn is_suspended(&self, own: &ModuleStatus) -> bool {
        let has_just_begun = self.stage == RestoreStage::first(self.start);
        let waits = (own.state, own.phase) == (State::Wait, Phase::NotReady);
        self.start != RestoreStart::Requested && has_just_begun && !waits
    }

    /// Returns whether the peer has run the application since the present data were saved.
    fn has_peer_continued(&self, pair: PairView<'_>) -> bool {
        self.has_peer && pair.peer_generation() != self.peer_generation
    }

    fn begin(&mut self, now: Instant, pair: PairView<'_>) -> RestoreAction {
        let is_requested = self.start == RestoreStart::Requested;
        match pair.peer {
            None if is_requested && pair.hears_peer() => {
                return RestoreAction::End(RestoreEnd::PeerCannotBeStopped);
            }
            None if runs_elsewhere(pair.own) => {
                return RestoreAction::End(RestoreEnd::RunsElsewhere);
            }
            // A resumed restore leaves the peer alone, because it may be about to serve.
            peer => self.has_peer = is_requested && peer.is_some(),
        }
        // Once stopped, this node might not start again without an administrator's choice.
        if is_primary(pair.own.state) && pair.has_diverged() {
            return RestoreAction::End(RestoreEnd::PeerDiverged);
        }
        self.was_latest = is_requested && pair.own.up_to_date;
        self.was_in_sync = is_in_sync(pair.own) && pair.peer.is_some_and(is_in_sync);
        // The primary stops first, so that the secondary receives its last writes.
        let mut sides = vec![RestoreSide::Own];
        sides.extend(self.has_peer.then_some(RestoreSide::Peer));
        sides.retain(|side| pair.of(*side).is_some_and(|status| !is_stopped(status)));
        sides.sort_by_key(|side| !pair.of(*side).is_some_and(|status| is_primary(status.state)));
        self.due.extend(sides.iter().copied().map(RestoreAction::NoteRestart));
        self.to_stop.extend(sides);
        self.enter(now, RestoreStage::Stopping);
        self.next(now, pair)
    }

    fn stop(&mut self, now: Instant, pair: PairView<'_>) -> RestoreAction {
        self.to_stop.retain(|side| !pair.of(*side).is_some_and(is_stopped));
        let is_peer_lost = self.has_peer && pair.peer.is_none() && !pair.hears_peer();
        let limit = if self.to_stop.is_empty() { STEP_LIMIT } else { REACTION };
        if is_peer_lost || now.since(self.since) > limit {
            return RestoreAction::End(RestoreEnd::DoesNotStop);
        }
        if let Some(side) = self.to_stop.front() {
            return RestoreAction::Give(*side, ModuleCommand::Stop);
        }
        let mut nodes = [Some(pair.own), pair.peer.filter(|_| self.has_peer)].into_iter().flatten();
        let is_running = |it: &ModuleStatus| !is_stopped(it) && it.phase != Phase::Transient;
        let is_late = now.since(self.since) > REACTION;
        if is_late && nodes.any(is_running) || !self.has_peer && runs_elsewhere(pair.own) {
            return RestoreAction::End(RestoreEnd::StartedMeanwhile);
        }
        if !pair.is_idle() || self.has_peer && !pair.peer.is_some_and(is_stopped) {
            return RestoreAction::Wait;
        }
        // The peer may have taken over before it got its own `stop`.
        let is_overtaken = pair
            .peer
            .is_some_and(|peer| compare(&pair.own.lineage, &peer.lineage) == Relation::RemoteNewer);
        if self.was_latest && (is_overtaken || !pair.own.up_to_date) {
            return RestoreAction::End(RestoreEnd::StartedMeanwhile);
        }
        // With a witness, a peer that is cut off from now on starts the application by itself.
        self.peer_generation = pair.peer_generation();
        self.only_if_latest |=
            self.has_peer && pair.has_witness() && pair.own.up_to_date && !pair.has_diverged();
        // Even an outdated peer may have the only copy of data that an earlier restore has undone.
        // The records of a stopped pair prove nothing, because its files may have been changed.
        let is_equal = |peer: &ModuleStatus| {
            let relation = compare(&pair.own.lineage, &peer.lineage);
            self.was_in_sync && peer.up_to_date && relation == Relation::Same
                || mutant::active(Mutant::RestoreDiscardsUnsaved)
        };
        let is_peer_equal = self.has_peer && pair.own.up_to_date && pair.peer.is_some_and(is_equal);
        self.enter(now, RestoreStage::Prepared);
        RestoreAction::Prepare { is_peer_equal }
    }

    fn promote(&mut self, now: Instant, own: &ModuleStatus) -> RestoreAction {
        // With `onstartfailure="ignore"`, a node is Ready although its start script has failed.
        if own.failed_script.is_some() || now.since(self.since) > STEP_LIMIT {
            return RestoreAction::End(RestoreEnd::ApplicationFails);
        }
        if is_primary(own.state) && own.phase == Phase::Ready {
            self.enter(now, RestoreStage::Serving);
            self.due.push_back(RestoreAction::ForgetRestart(RestoreSide::Own));
            return RestoreAction::Serves;
        }
        // The node cancels the command if the other node is primary, or may be.
        let is_stuck = is_stopped(own)
            || own.problem.is_some() && !own.application
            || own.wait.as_ref().is_some_and(|it| *it != WaitReason::Transition);
        let is_late = now.since(self.since) > REACTION;
        match own.state == State::Second || runs_elsewhere(own) || is_late && is_stuck {
            true => RestoreAction::End(RestoreEnd::NoEffect),
            false => RestoreAction::Wait,
        }
    }

    fn follow(&mut self, now: Instant, pair: PairView<'_>) -> RestoreAction {
        if now.since(self.since) > FOLLOWING_LIMIT || pair.peer.is_none() && !pair.hears_peer() {
            return RestoreAction::End(RestoreEnd::Unprotected);
        }
        let Some(peer) = pair.peer else { return RestoreAction::Wait };
        if is_in_sync(peer) {
            self.due.push_back(RestoreAction::End(RestoreEnd::Protected));
            return RestoreAction::ForgetRestart(RestoreSide::Peer);
        }
        if self.stage == RestoreStage::Serving && peer.state != State::Second {
            let command = ModuleCommand::Second { full_resync: true };
            return RestoreAction::Give(RestoreSide::Peer, command);
        }
        let resyncs = [pair.own, peer].into_iter().filter_map(|it| it.resync.as_ref());
        let done = resyncs.map(|it| it.bytes_done).max().unwrap_or(0);
        let progress = self.resync_progress.filter(|(most, _)| *most >= done);
        let (_, progressed_at) = *self.resync_progress.insert(progress.unwrap_or((done, now)));
        let is_working = peer.state == State::Second && now.since(progressed_at) < STALL_LIMIT
            || mutant::active(Mutant::RestoreAwaitsHungPeer);
        if is_working && peer.phase == Phase::Transient && peer.problem.is_none() {
            self.since = now;
        }
        RestoreAction::Resynchronise
    }
}
