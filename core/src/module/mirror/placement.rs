//! Moves the application from a primary that cannot serve to a secondary that can.
//!
//! Each node reports its [`ServingFitness`] in heartbeats. The primary hands over only for a
//! handicap that the secondary lacks, so the application stays put if both nodes are equally bad.
//!
//! Source: docs/adr/0030-protection-without-staff.md

use std::time::Duration;

use super::{FollowingProgress, Mirror, MirrorAction, MirrorMode, SecondaryProgress};
use crate::{
    event::{Actor, Cause},
    machine::Out,
    time::Instant,
    wire::message::ServingFitness,
};

/// How long a handicap must last. If it hits both nodes, the secondary notices it within this time:
/// it needs up to 5 s for a full disk, and up to 13 s for a silent witness.
const HANDICAP_DELAY: Duration = Duration::from_secs(15);

/// What this node reaches.
#[derive(Debug, Clone, Copy, Default, serde::Serialize, serde::Deserialize)]
pub struct NetworkReach {
    pub witness: bool,
    /// Whether the peer's heartbeats arrive on every network.
    pub all_links: bool,
}

impl Mirror {
    pub fn set_reach(&mut self, reach: NetworkReach) {
        self.reach = reach;
    }

    /// Returns whether this node is a secondary that knows of nothing that would prevent a
    /// failover.
    pub fn can_take_over(&self) -> bool {
        self.mode == MirrorMode::Secondary { data: FollowingProgress::Ready }
            && self.settings.failover
            && self.is_healthy()
            && self.takeover_failure == Default::default()
            && self.no_address.is_none()
    }

    pub(super) fn fitness(&self) -> ServingFitness {
        ServingFitness {
            can_start: self.takeover_failure == Default::default()
                && self.application_obstacle().is_none(),
            has_room: self.storage.lack_of_room().is_none(),
            reaches_witness: self.reach.witness,
        }
    }

    /// Describes why clients are better served by the peer, if they are.
    pub(super) fn handicap(&self) -> Option<String> {
        let peer = self.summary()?.fitness.filter(|it| it.can_start && it.has_room)?;
        // A silent network does not show which end has failed. The witness does.
        let is_cut_off = !self.reach.all_links && !self.reach.witness && peer.reaches_witness;
        let is_peer_cut_off = !self.reach.all_links && self.reach.witness && !peer.reaches_witness;
        let full = self.storage.lack_of_room().filter(|_| !is_peer_cut_off);
        let cut_off =
            || "this node reaches neither the witness nor all heartbeat networks".to_owned();
        full.map(|it| it.to_string()).or(is_cut_off.then(cut_off))
    }

    /// Starts a switchover if a handicap has lasted. The peer's heartbeats cause regular calls.
    pub(super) fn move_if_handicapped(&mut self, now: Instant, out: &mut Out<MirrorAction>) {
        let may_move = self.mode == MirrorMode::Primary { link: SecondaryProgress::InSync }
            && self.settings.failover
            && self.summary().is_some_and(|it| it.failover);
        let Some(handicap) = self.handicap().filter(|_| may_move) else {
            self.handicapped_since = None;
            return;
        };
        if now >= *self.handicapped_since.get_or_insert(now) + HANDICAP_DELAY {
            let (detector, resources) = ("the comparison of the nodes".to_owned(), vec![handicap]);
            let cause = Cause { detector, rule: None, resources, count: 0, max: 0 };
            self.hand_over(now, Actor::Detected(Box::new(cause)), out);
        }
    }
}
