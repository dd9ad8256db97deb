//! Moves a mirror to the node where a mirror that depends on it can run.
//!
//! A dependent application runs only beside its dependency. If it has failed on that node, its own
//! failover therefore needs a switchover of the dependency.
//!
//! Source: docs/adr/0030-protection-without-staff.md

use std::time::Duration;

use super::{
    FollowingProgress, Mirror, MirrorAction, MirrorMode,
    placement::{DOUBTFUL_DELAY, HANDICAP_DELAY, comparison},
};
use crate::{
    checks::{NeighbourRole, TakeoverChance},
    event::{EventKind, ModuleAction},
    machine::Out,
    module::runner::ModuleKind,
    status::{Phase, State},
    time::Instant,
    wire::message::{MirrorSummary, ServingFitness, StartOutlook},
};

/// It outlasts a stop of both nodes, but ends before the peer retries with the shipped settings.
const MOVE_DELAY: Duration = Duration::from_secs(2);
/// It outlasts the failovers of several modules, and leaves time to switch them over one by one.
const REUNION_DELAY: Duration = Duration::from_secs(15);

/// Where a dependent mirror needs its dependency. Among several needs, the greatest wins, so two
/// dependents never pull it back and forth.
#[derive(
    Debug,
    Clone,
    Copy,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    serde::Serialize,
    serde::Deserialize,
)]
pub enum DependentNeed {
    #[default]
    Anywhere,
    /// The dependent is down, but may yet start on the peer.
    PerhapsThisNode,
    /// The peer has given the dependent up, but a start of it or of a dependency has failed here.
    AnotherTry,
    /// The dependent is down because its dependencies run on different nodes.
    EitherNode,
    /// The peer has a full disk or no path to the clients, which only the dependent suffers from.
    BetterHere,
    ThisNode,
    Peer,
    /// The dependent runs here, and has failed on the peer.
    StartsOnlyHere,
    /// The dependent runs here, and its disk on the peer is full.
    RoomOnlyHere,
}

impl DependentNeed {
    pub(super) const fn is_for_this_node(self) -> bool {
        !matches!(self, Self::Anywhere | Self::Peer)
    }

    /// Adjusts the need to what all of the dependent's dependencies do on this node.
    #[must_use]
    pub fn among(self, dependencies: &[NeighbourRole]) -> Self {
        let has = |chance| dependencies.contains(&NeighbourRole::Follows(chance));
        match self {
            Self::Peer | Self::StartsOnlyHere | Self::RoomOnlyHere => self,
            _ if has(TakeoverChance::None) => Self::Anywhere,
            Self::ThisNode | Self::BetterHere | Self::AnotherTry
                if has(TakeoverChance::Doubtful) =>
            {
                Self::AnotherTry
            }
            Self::PerhapsThisNode if has(TakeoverChance::Doubtful) => self,
            _ if has(TakeoverChance::Doubtful) => Self::Anywhere,
            Self::PerhapsThisNode | Self::AnotherTry
                if dependencies.contains(&NeighbourRole::Serves) =>
            {
                Self::EitherNode
            }
            _ => self,
        }
    }
}

impl Mirror {
    /// In a chain, a mirror also passes on what its own dependents need.
    pub fn need_as_dependent(&self) -> DependentNeed {
        let is_tried = self.need_of_dependents == DependentNeed::AnotherTry
            && self.takeover_chance() == TakeoverChance::Doubtful;
        if is_tried {
            self.need_of_dependents
        } else {
            self.own_need().max(self.need_of_dependents)
        }
    }

    fn own_need(&self) -> DependentNeed {
        let Some(peer) = self.summary() else { return DependentNeed::Anywhere };
        let is_peer_full = peer.fitness.is_some_and(|it| !it.has_room);
        if self.application && is_peer_full && self.storage.lack_of_room().is_none() {
            return DependentNeed::RoomOnlyHere;
        }
        let is_peer_doubtful = peer
            .fitness
            .is_some_and(|it| matches!(it.start, StartOutlook::Doubtful | StartOutlook::Futile));
        if self.serving() && self.dependency.is_none() && is_peer_doubtful {
            return DependentNeed::StartsOnlyHere;
        }
        let waits = self.dependency.clone().is_some_and(|it| self.mode == MirrorMode::Waiting(it));
        let is_stranded = waits
            && self.runner.held.is_none()
            && self.settings.failover
            && !(peer.serving || peer.started);
        let is_peer_out = peer.state == State::Stop || !peer.failover;
        // This lasts through all attempts to resynchronise the peer.
        let has_only_copy = self.dependency.is_some()
            && self.runner.held.is_none()
            && self.settings.failover
            && self.settings.procedure_options.replicated
            && self.up_to_date()
            && !(self.lineage().peer_in_sync || self.application || peer.serving)
            && self.mode != MirrorMode::Stopped;
        let is_fit =
            self.takeover_chance() == TakeoverChance::Good && self.storage.lack_of_room().is_none();
        let fails_there = peer.fitness.is_some_and(|it| it.start == StartOutlook::Futile);
        // A cut-off primary holds its barriers for a while, so that this copy stays current.
        let is_kept_current = self.mode
            == MirrorMode::Secondary { data: FollowingProgress::Detached }
            && self.shared_generation().is_some()
            && self.settings.failover
            && self.is_healthy()
            && !self.has_failed_takeover();
        match is_stranded {
            _ if fails_there && is_fit && !self.clients.seems_cut_off() => DependentNeed::ThisNode,
            true if is_peer_out && !self.has_failed_takeover() => DependentNeed::ThisNode,
            _ if (has_only_copy || is_fit || is_kept_current) && self.is_better_off(peer) => {
                DependentNeed::BetterHere
            }
            true if is_peer_out => DependentNeed::AnotherTry,
            _ if self.takeover_chance() == TakeoverChance::Doubtful && self.is_better_off(peer) => {
                DependentNeed::AnotherTry
            }
            true => DependentNeed::PerhapsThisNode,
            false if has_only_copy => DependentNeed::PerhapsThisNode,
            false if peer.state != State::Stop && (!is_fit || self.clients.seems_cut_off()) => {
                DependentNeed::Peer
            }
            false => DependentNeed::Anywhere,
        }
    }

    fn is_better_off(&self, peer: &MirrorSummary) -> bool {
        let own = self.fitness();
        let is_worse = |peer: ServingFitness| {
            !peer.has_room || own.clients.exceeds(peer.clients) || self.clients.has_better_paths()
        };
        own.has_room && !self.clients.seems_cut_off() && peer.fitness.is_some_and(is_worse)
    }

    pub const fn set_need_of_dependents(&mut self, need: DependentNeed) {
        self.need_of_dependents = need;
    }

    /// Requests a switchover if a dependent needs it. The primary's heartbeats cause regular calls.
    pub(super) fn join_dependents(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let since = self.following.needed_since.take().unwrap_or(now);
        // If both nodes asked at the same time, two dependencies would only exchange their places.
        let turn = REUNION_DELAY * if self.settings.node < self.settings.peer { 1 } else { 2 };
        let delay = match self.need_of_dependents {
            DependentNeed::ThisNode => MOVE_DELAY,
            DependentNeed::BetterHere => HANDICAP_DELAY,
            DependentNeed::EitherNode => turn,
            // Each retry of the peer interrupts this need, so the pause counts from the last move.
            DependentNeed::AnotherTry => {
                DOUBTFUL_DELAY.saturating_sub(since.since(self.runner.since)).max(HANDICAP_DELAY)
            }
            DependentNeed::PerhapsThisNode => DOUBTFUL_DELAY,
            DependentNeed::Anywhere
            | DependentNeed::Peer
            | DependentNeed::StartsOnlyHere
            | DependentNeed::RoomOnlyHere => return,
        };
        // While this application is starting, its dependents are rightly down.
        let may_move = self.summary().is_some_and(|it| it.phase == Phase::Ready && it.failover)
            && self.takeover_chance() != TakeoverChance::None
            && self.may_fetch_application()
            && self.dependency.is_none();
        if may_move && now >= since + delay {
            let by = comparison("a module that depends on this one can run only here".into());
            self.notify(EventKind::ActionCalled { action: ModuleAction::Swap, by }, out);
            self.request_swap(now);
        } else if may_move {
            self.following.needed_since = Some(since);
        }
    }
}
