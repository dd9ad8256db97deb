//! Moves the application from a primary that cannot serve to a secondary that can.
//!
//! Each node reports its [`ServingFitness`] in heartbeats. The primary hands over only for a
//! handicap that the secondary lacks, so the application stays put if both nodes are equally bad.
//!
//! Source: docs/adr/0030-protection-without-staff.md

use std::time::Duration;

use super::{
    DependentNeed, FollowingProgress, Mirror, MirrorAction, MirrorMode, SecondaryProgress,
};
use crate::{
    checks::{ModuleCall, TakeoverChance},
    event::{Actor, Cause, EventKind, ModuleAction},
    ids::NodeId,
    machine::Out,
    module::{
        client_network::{ProbedNodes, ProbedReach, ReachComparison},
        procedure::StopGoal,
        runner::ModuleKind,
        script,
        sequence::{ProcedureStep, RunningProcedure},
    },
    mutant::{self, Mutant},
    status::{Phase, State},
    time::Instant,
    wire::message::{
        ApplicationHealth, ReachExtent, ServingFitness, StartOutlook, WitnessSighting,
    },
};

/// How long a handicap must last. If it hits both nodes, the secondary notices it within this time:
/// it needs up to 5 s for a full disk, and up to 13 s for a silent witness.
pub(super) const HANDICAP_DELAY: Duration = Duration::from_secs(15);

/// The same, if the secondary may be unable to start the application. Only a try can tell.
pub(super) const DOUBTFUL_DELAY: Duration = Duration::from_mins(5);

/// A primary that serves no client tries such a secondary sooner. This pause doubles with each try,
/// up to [`DOUBTFUL_DELAY`].
const FIRST_GRAVE_DELAY: Duration = Duration::from_secs(30);

/// How long a cut-off primary holds its barriers while its dependencies may move to the peer.
const DEPENDENCY_LIMIT: Duration = Duration::from_mins(1);

/// How long the stop scripts of a repair may keep a fit secondary waiting. The shipped scripts stop
/// a failed application within a minute.
const REPAIR_STOP_LIMIT: Duration = Duration::from_secs(90);

/// The pause before a [`SecondChance`] grows by this factor with each try, up to the maximum.
const CHANCE_PAUSE_GROWTH: u32 = 4;
const CHANCE_PAUSE_MAX: Duration = Duration::from_hours(24);

/// A node whose start has failed may have been repaired, so it is tried if the primary keeps
/// failing too. The tries quickly become rare, because two equally bad nodes must not flap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub(super) struct SecondChance {
    stage: ChanceStage,
    /// How long the primary must keep failing before the next try.
    pause: Duration,
}

impl SecondChance {
    pub(super) const FIRST: Self = Self { stage: ChanceStage::Unused, pause: DOUBTFUL_DELAY };

    pub(super) fn is_offered(self) -> bool {
        self.stage == ChanceStage::Offered
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
enum ChanceStage {
    Unused,
    DueAt(Instant),
    Offered,
}

/// The times by which a primary decides when to hand over.
#[derive(Debug, Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) struct PlacementTimes {
    /// Since when clients would be better served by the peer.
    handicapped_since: Option<Instant>,
    /// How long a grave handicap must last before a secondary is tried on which a start has failed.
    grave_delay: Duration,
    /// When the running restart or stop began, if the checks have asked for it.
    pub(super) repair_since: Option<Instant>,
}

impl PlacementTimes {
    pub(super) const INITIAL: Self =
        Self { handicapped_since: None, grave_delay: FIRST_GRAVE_DELAY, repair_since: None };
}

/// What this node reaches.
#[derive(Debug, Clone, Copy, Default, serde::Serialize, serde::Deserialize)]
pub struct NetworkReach {
    pub witness: bool,
    pub other_witness: Option<(NodeId, u32)>,
    pub sighting: Option<WitnessSighting>,
    /// Whether the peer's heartbeats arrive on every network.
    pub all_links: bool,
}

/// Returns the cause of a switchover that `finding` has led to.
pub(super) fn comparison(finding: String) -> Actor {
    let (detector, resources) = ("the comparison of the nodes".to_owned(), vec![finding]);
    Actor::Detected(Box::new(Cause { detector, rule: None, resources, count: 0, max: 0 }))
}

impl Mirror {
    pub fn set_reach(&mut self, reach: NetworkReach) {
        self.reach = reach;
    }

    pub fn note_client_reach(&mut self, now: Instant, reach: ProbedReach) {
        self.clients.note(now, self.shown(), reach);
        self.compare_client_reach(now);
    }

    pub(in crate::module) const fn client_reach(&self) -> (&ReachComparison, ProbedNodes) {
        let peer = Some(self.settings.peer);
        (&self.clients, ProbedNodes { partner: peer, knocked: peer })
    }

    /// Returns whether this node reaches only its peer, while the peer reaches the witness.
    fn is_isolated(&self) -> bool {
        self.clients.own.extent == Some(ReachExtent::Nodes)
            && self.reach.all_links
            && !self.reach.witness
            && self.summary().and_then(|it| it.fitness).is_some_and(|it| it.reaches_witness)
            && !mutant::active(Mutant::ClientNetworkIgnored)
    }

    pub(super) fn compare_client_reach(&mut self, now: Instant) {
        let peer = self.summary().filter(|it| it.started).and_then(|it| it.fitness);
        self.clients.hear_knocks(now, self.settings.node, peer.into_iter().map(|it| it.clients));
        self.clients.compare(now, peer.into_iter().map(|it| it.clients), None);
    }

    /// Returns whether this primary seems to have lost its clients, and the peer could serve them.
    /// It must not make the peer outdated then, because replication may use the same interface.
    pub(super) fn is_about_to_yield(&self) -> bool {
        let Some(peer) = self.summary().and_then(|it| it.fitness) else { return false };
        let may_start = match peer.start {
            StartOutlook::Good => true,
            StartOutlook::AwaitsDependency => {
                self.peer.heard_at < self.peer_lost_at + DEPENDENCY_LIMIT
            }
            StartOutlook::Doubtful | StartOutlook::Futile => false,
        };
        may_start && peer.has_room && self.is_cut_off_beside_successor()
    }

    fn is_cut_off_beside_successor(&self) -> bool {
        self.clients.seems_cut_off()
            && (self.clients.lacks_partner || !self.clients.own.is_heard())
            && matches!(self.mode, MirrorMode::Primary { .. })
            && self.settings.failover
            && self.has_successor()
    }

    /// Returns whether a rule's orderly stop would outdate the only node that clients reach. That
    /// rule fires when a dependency has moved there first.
    pub(super) fn must_leave_by_force(&self) -> bool {
        self.is_cut_off_beside_successor()
            && (self.peer.flow_is_down || self.link() == Some(SecondaryProgress::PeerLost))
    }

    pub fn takeover_chance(&self) -> TakeoverChance {
        let is_ready = self.mode == MirrorMode::Secondary { data: FollowingProgress::Ready }
            && self.settings.failover
            && self.is_healthy()
            && self.no_address.is_none();
        match is_ready {
            true if !self.has_failed_takeover() => TakeoverChance::Good,
            true if self.settings.retries => TakeoverChance::Doubtful,
            _ => TakeoverChance::None,
        }
    }

    /// Returns whether the application should move, because nothing would notice its death here.
    fn lacks_checker(&self) -> bool {
        self.application_health == ApplicationHealth::Unknown
            && self.settings.retries
            && self.settings.failover
    }

    fn start_outlook(&self) -> StartOutlook {
        if self.restarts_in_vain && !self.second_chance.is_offered() || self.lacks_checker() {
            StartOutlook::Futile
        } else if self.has_failed_takeover() || self.no_address.is_some() {
            StartOutlook::Doubtful
        } else if self.dependency.is_some() {
            StartOutlook::AwaitsDependency
        } else {
            StartOutlook::Good
        }
    }

    pub(super) fn fitness(&self) -> ServingFitness {
        ServingFitness {
            start: self.start_outlook(),
            has_damaged_data: self.takeover_failure.has_damaged_data,
            has_room: self.storage.lack_of_room().is_none(),
            reaches_witness: self.reach.witness,
            witness: self.reach.sighting,
            clients: self.clients.own,
            promise_ms: self.promise_ms(),
        }
    }

    /// Describes why clients are better served by the peer, if they are.
    fn handicap(&self) -> Option<String> {
        self.handicap_beside(self.summary()?.fitness.filter(|it| it.start == StartOutlook::Good)?)
    }

    /// Describes a handicap that is bad enough to try a peer on which a start has failed. A peer
    /// that lacks a dependency would only hand the application back.
    fn grave_handicap(&self) -> Option<String> {
        let is_tried = self.is_gravely_handicapped() && self.settings.retries;
        let peer = self.summary()?.fitness.filter(|it| it.start != StartOutlook::AwaitsDependency);
        self.handicap_beside(peer.filter(|_| is_tried)?)
    }

    /// Returns whether the application would be no worse off here than on the peer.
    pub(super) fn may_fetch_application(&self) -> bool {
        self.handicap().is_none() && self.grave_handicap().is_none()
    }

    fn is_gravely_handicapped(&self) -> bool {
        self.clients.seems_cut_off() || self.is_isolated() || self.storage.lack_of_room().is_some()
    }

    fn handicap_beside(&self, peer: ServingFitness) -> Option<String> {
        if !peer.has_room {
            return None;
        }
        if self.clients.seems_cut_off() {
            return Some(self.clients.handicap());
        }
        if self.is_isolated() {
            return Some("this node reaches neither the witness nor any host but its peer".into());
        }
        if self.clients.own.exceeds(peer.clients) || self.clients.has_better_paths() {
            return None;
        }
        // A silent network does not show which end has failed. The witness does. This handicap is
        // only a risk, so it counts less than a dependent that is down on the peer.
        let is_cut_off = !self.reach.all_links
            && !self.reach.witness
            && peer.reaches_witness
            && !self.need_of_dependents.is_for_this_node();
        let is_peer_cut_off = !self.reach.all_links
            && self.reach.witness
            && !peer.reaches_witness
            && !peer.clients.is_heard();
        // For modules that belong together, two nodes with one full disk each are equally bad.
        let is_peer_as_bad =
            is_peer_cut_off || self.need_of_dependents == DependentNeed::RoomOnlyHere;
        let full = self.storage.lack_of_room().filter(|_| !is_peer_as_bad);
        let cut_off =
            || "this node reaches neither the witness nor all heartbeat networks".to_owned();
        let unprobed = (self.lacks_checker() && !is_peer_as_bad)
            .then(|| "a checker of the application cannot run its probe".to_owned());
        full.map(|it| it.to_string()).or(is_cut_off.then(cut_off)).or(unprobed)
    }

    /// Turns a restart into a switchover if the application does not work here, and the peer is
    /// fit. The peer reports its own failed starts, so the application moves only once.
    /// A dependent cannot start on the peer yet, so the peer fetches its dependencies instead.
    pub(super) fn placed(&mut self, now: Instant, call: ModuleCall) -> ModuleCall {
        let peer = self.summary().filter(|it| it.failover).and_then(|it| it.fitness);
        self.restarts_in_vain = call.is_node_suspect
            && call.verb == ModuleAction::Restart
            && self.settings.retries
            && self.settings.failover;
        let moves = self.restarts_in_vain
            && self.mode == MirrorMode::Primary { link: SecondaryProgress::InSync }
            && peer.is_some_and(|it| it.start == StartOutlook::Good && it.has_room)
            && !self.clients.is_other_cut_off(now)
            && !self.clients.has_better_paths();
        if moves { ModuleCall { verb: ModuleAction::Swap, services: None, ..call } } else { call }
    }

    /// The peer's heartbeats cause regular calls.
    pub(super) fn weigh_second_chance(&mut self, now: Instant) {
        use ChanceStage::{DueAt, Offered, Unused};
        let peer = self.summary().and_then(|it| it.fitness).map(|it| it.start);
        let has_failed = self.has_failure_on_record();
        let chance = &mut self.second_chance;
        chance.stage = match chance.stage {
            _ if !has_failed => return *chance = SecondChance::FIRST,
            Offered if self.application => {
                chance.pause = CHANCE_PAUSE_MAX.min(chance.pause * CHANCE_PAUSE_GROWTH);
                Unused
            }
            Offered if peer != Some(StartOutlook::Good) => Offered,
            _ if self.application || peer != Some(StartOutlook::Futile) => Unused,
            DueAt(at) if now >= at => Offered,
            Unused => DueAt(now + chance.pause),
            unchanged => unchanged,
        };
    }

    /// Leaves the application to a fit secondary if the stop scripts of a repair hang, as they do
    /// beside a hung service manager. The peer's heartbeats cause regular calls.
    pub(super) fn yield_if_repair_hangs(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let goal = match (&self.mode, &self.stop_goal) {
            (MirrorMode::Restarting { link: SecondaryProgress::InSync }, _) => StopGoal::Yield,
            (MirrorMode::Stopping { parting: Some(it), .. }, Some(goal))
                if it.link == SecondaryProgress::InSync =>
            {
                goal.clone()
            }
            _ => return self.placement.repair_since = None,
        };
        let step = self.runner.sequence.as_ref().and_then(RunningProcedure::current);
        let Some(ProcedureStep::Script(name) | ProcedureStep::Force(name)) = step else {
            return;
        };
        let peer = self.summary().filter(|it| it.failover).and_then(|it| it.fitness);
        if script::is_stop(*name)
            && self.placement.repair_since.is_some_and(|since| now >= since + REPAIR_STOP_LIMIT)
            && self.settings.retries
            && self.settings.failover
            && peer.is_some_and(|it| it.has_room)
        {
            let text = format!(
                "{} has not ended {} s after the application failed: leaving it to {}",
                name.file_name(),
                REPAIR_STOP_LIMIT.as_secs(),
                self.settings.peer_name
            );
            self.notify(EventKind::Warning(text), out);
            self.fence_to(now, goal, out);
        }
    }

    /// Starts a switchover if a handicap has lasted. The peer's heartbeats cause regular calls.
    pub(super) fn move_if_handicapped(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let is_peer_ready = match self.mode {
            MirrorMode::Primary { link: SecondaryProgress::InSync } => true,
            // A full disk may keep this node from recording that the resync has ended.
            MirrorMode::Primary { link: SecondaryProgress::CaughtUp } => {
                self.reach.witness && self.peer.shown == Some((State::Second, Phase::Ready))
            }
            _ => false,
        };
        let may_move =
            is_peer_ready && self.settings.failover && self.summary().is_some_and(|it| it.failover);
        let sure = self.handicap().filter(|_| may_move || self.is_about_to_yield());
        // A try in vain interrupts the comparison of the paths, but not the problem.
        if may_move && !self.is_gravely_handicapped() && self.clients.problem().is_none() {
            self.placement.grave_delay = FIRST_GRAVE_DELAY;
        }
        let is_doubtful = sure.is_none();
        let delay = match is_doubtful {
            true => self.placement.grave_delay,
            false if self.clients.is_unsteady() => Duration::ZERO,
            false => HANDICAP_DELAY,
        };
        let Some(handicap) = sure.or_else(|| self.grave_handicap().filter(|_| may_move)) else {
            self.placement.handicapped_since = None;
            return;
        };
        if now >= *self.placement.handicapped_since.get_or_insert(now) + delay {
            let by = comparison(handicap);
            if is_doubtful {
                self.placement.grave_delay = DOUBTFUL_DELAY.min(delay * 2);
            }
            if may_move && !self.peer.flow_is_down {
                return self.hand_over(now, by, out);
            }
            // An orderly stop would write without the peer, and so make its copy outdated.
            self.notify(EventKind::ActionCalled { action: ModuleAction::Swap, by }, out);
            self.fence_to(now, StopGoal::Yield, out);
        }
    }
}
