//! Tracks the other members of a farm: which members are alive, and the latest summary that each
//! member sent in a heartbeat.

use crate::{
    event::EventKind,
    farm::election,
    ids::{LinkId, NodeId},
    machine::{Machine, Out, earliest},
    members::{MemberSet, MemberSlot},
    membership::{self, Membership},
    status::State,
    time::Instant,
    wire::message::FarmSummary,
};

use super::settings::FarmSettings;

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct FarmPeer {
    pub(super) slot: MemberSlot,
    pub(super) node: NodeId,
    membership: Membership,
    /// The member's latest summary. `None` until the first summary arrives. A pause of the local
    /// daemon resets this field to `None`.
    pub(super) summary: Option<FarmSummary>,
    /// The send time of the local heartbeat that the member acknowledged together with `summary`.
    answered: Option<Instant>,
    /// The digest of the member's configuration, if it differs and the mismatch was already logged.
    refused: Option<u64>,
    /// Until this time, the member is assumed to be running with a different key.
    foreign_until: Option<Instant>,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct Roster {
    signature: u64,
    /// When the set of sharing members (the members that serve clients) last changed. Heartbeats
    /// sent from this time onwards carry the current set.
    asks_since: Instant,
    pub(super) peers: Vec<FarmPeer>,
    link_names: Vec<(LinkId, String)>,
}

impl Roster {
    pub(super) fn new(settings: &FarmSettings) -> Self {
        let own = settings.own.unwrap_or_default();
        let links = || settings.links.iter().map(|(link, _, timing)| (*link, *timing));
        let peer = |(slot, node): (MemberSlot, NodeId)| FarmPeer {
            slot,
            node,
            membership: Membership::new(links()),
            summary: None,
            answered: None,
            refused: None,
            foreign_until: None,
        };
        let members = (0..).map(MemberSlot).zip(settings.members.iter().map(|member| member.node));
        Self {
            signature: settings.signature,
            asks_since: Instant::ZERO,
            peers: members.filter(|(slot, _)| *slot != own).map(peer).collect(),
            link_names: settings.links.iter().map(|(id, name, _)| (*id, name.clone())).collect(),
        }
    }

    /// Processes a heartbeat from another member. Returns whether the table of the packet filter
    /// must be recomputed.
    ///
    /// `content` holds the member's summary, and the send time of the local heartbeat that the
    /// member acknowledges. `content` is `None` if a newer heartbeat from that member has already
    /// arrived.
    pub(super) fn heard(
        &mut self,
        now: Instant,
        (from, link): (NodeId, LinkId),
        content: Option<(FarmSummary, Option<Instant>)>,
        events: &mut Vec<EventKind>,
    ) -> bool {
        let Some(peer) = self.peers.iter_mut().find(|peer| peer.node == from) else {
            return false;
        };
        let mut actions = Out::new();
        peer.membership.handle(now, membership::MembershipInput::Heard(link), &mut actions);
        let woken = report(peer.node, &self.link_names, &mut actions, events);
        peer.foreign_until = None;
        let Some((summary, answered)) = content else { return woken };
        let before = peer.has_answered(self.asks_since);
        peer.answered = answered;
        let woken = woken || peer.has_answered(self.asks_since) != before;
        if summary.signature != self.signature && peer.refused != Some(summary.signature) {
            peer.refused = Some(summary.signature);
            let (local, remote) = (self.signature, summary.signature);
            events.push(EventKind::MemberRefused { peer: from, local, remote });
        }
        let changed = peer.summary.as_ref() != Some(&summary);
        if peer.summary.as_ref().map(|b| (b.state, b.phase)) != Some((summary.state, summary.phase))
        {
            events.push(EventKind::RemoteChanged { to: Some((summary.state, summary.phase)) });
        }
        peer.summary = Some(summary);
        changed || woken
    }

    /// Returns whether a member was lost.
    pub(super) fn handle_timeout(&mut self, now: Instant, events: &mut Vec<EventKind>) -> bool {
        let mut lost = false;
        for peer in &mut self.peers {
            lost |= peer.foreign_until.take_if(|until| now >= *until).is_some();
            if peer.membership.deadline().is_none_or(|at| now < at) {
                continue;
            }
            let mut actions = Out::new();
            peer.membership.handle_timeout(now, &mut actions);
            lost |= report(peer.node, &self.link_names, &mut actions, events);
        }
        lost
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let members = self.peers.iter().filter_map(|peer| peer.membership.deadline()).min();
        let foreign = self.peers.iter().filter_map(|peer| peer.foreign_until).min();
        earliest(members, foreign)
    }

    /// Records that a member appears to be running with a different key. The evidence is an
    /// unauthenticated datagram that names the member as its sender. That datagram is ignored while
    /// valid heartbeats still arrive from the member.
    pub(super) fn foreign(&mut self, node: NodeId, until: Instant) {
        let peer = self.peers.iter_mut().find(|peer| peer.node == node);
        if let Some(peer) = peer.filter(|peer| !peer.alive()) {
            peer.foreign_until = Some(until);
        }
    }

    /// Checks whether the members with a different key have priority over this node's side. If so,
    /// returns the lowest slot among those members.
    ///
    /// Sides with different keys cannot communicate, so each side must reach the same result
    /// independently. The side with more members serves. If the sides are equal in size, the side
    /// with the lowest slot serves. This node yields even if the other side might be idle, because
    /// it cannot check that.
    pub(super) fn yields_to_foreign(&self, own: MemberSlot) -> Option<MemberSlot> {
        let slots = |foreign: bool| {
            let side = move |peer: &&FarmPeer| {
                let is = peer.foreign_until.is_some();
                if foreign { is } else { !is && peer.membership.alive() }
            };
            self.peers.iter().filter(side).map(|peer| peer.slot)
        };
        let lowest = slots(true).min()?;
        let ours = (slots(false).count() + 1, slots(false).min().map_or(own, |slot| slot.min(own)));
        let theirs = (slots(true).count(), lowest);
        let serves = ours.0 > theirs.0 || ours.0 == theirs.0 && ours.1 < theirs.1;
        (!serves).then_some(lowest)
    }

    /// Records that heartbeats sent from `at` onwards carry a new set of sharing members.
    /// Acknowledgements of earlier heartbeats no longer count.
    pub(super) fn asks_since(&mut self, at: Instant) {
        self.asks_since = at;
    }

    /// Returns whether the sender's state or its set of sharing members has changed since its
    /// previous summary. In that case the sender is waiting for an acknowledgement.
    pub(super) fn owes_answer(&self, from: NodeId, summary: &FarmSummary) -> bool {
        let peer = self.peers.iter().find(|peer| peer.node == from);
        let known = peer.and_then(|peer| peer.summary.as_ref());
        known.is_none_or(|known| known.sharing != summary.sharing || known.state != summary.state)
    }

    /// Returns the members that have acknowledged the current set of sharing members.
    pub(super) fn answered(&self) -> MemberSet {
        let answered = self.peers.iter().filter(|peer| peer.has_answered(self.asks_since));
        answered.map(|peer| peer.slot).collect()
    }

    /// Returns whether a member with a different configuration accepts clients or may be about to.
    /// If two nodes start at the same time, the node with the lower slot has priority.
    pub(super) fn outsider_in_the_way(&self, own: MemberSlot) -> bool {
        self.outsiders().any(|peer| {
            let Some(summary) = peer.summary.as_ref().filter(|summary| summary.hears.contains(own))
            else {
                return false;
            };
            let first = summary.state == State::Up && peer.slot < own;
            !summary.claims.is_empty() || first || !peer.has_answered(self.asks_since)
        })
    }

    /// Discards the summaries of all members, because they are outdated after the local daemon was
    /// paused.
    pub(super) fn forget(&mut self) {
        self.peers.iter_mut().for_each(|peer| (peer.summary, peer.answered) = (None, None));
    }

    /// Returns whether heartbeats arrive from the member in `slot`.
    pub(super) fn is_alive(&self, slot: MemberSlot) -> bool {
        self.peers.iter().any(|peer| peer.slot == slot && peer.membership.alive())
    }

    /// Returns the members from which heartbeats arrive.
    pub(super) fn hears(&self) -> MemberSet {
        self.peers.iter().filter(|peer| peer.membership.alive()).map(|peer| peer.slot).collect()
    }

    /// Returns the live members that have the same configuration, each with its latest summary.
    pub(super) fn counted(&self) -> impl Iterator<Item = (MemberSlot, &FarmSummary)> {
        let foreign = crate::mutant::active(crate::mutant::Mutant::FarmCountsAnyConfiguration);
        self.peers.iter().filter(|peer| peer.membership.alive()).filter_map(move |peer| {
            let summary = peer.summary.as_ref()?;
            (summary.signature == self.signature || foreign).then_some((peer.slot, summary))
        })
    }

    /// Returns the facts about the other members that the election needs.
    pub(super) fn candidates(&self) -> Vec<election::RemoteMember> {
        let other = |(slot, summary): (MemberSlot, &FarmSummary)| election::RemoteMember {
            slot,
            ready: summary.ready,
            listening: summary.listening,
            draining: summary.draining,
            hears: summary.hears,
            leader: summary.leader,
            sharing: summary.sharing,
        };
        self.counted().map(other).collect()
    }

    /// Returns the live members that have a different configuration.
    fn outsiders(&self) -> impl Iterator<Item = &FarmPeer> {
        let counted = crate::mutant::active(crate::mutant::Mutant::FarmCountsAnyConfiguration);
        self.peers.iter().filter(move |peer| {
            let differs = |summary: &FarmSummary| summary.signature != self.signature;
            !counted && peer.membership.alive() && peer.summary.as_ref().is_some_and(differs)
        })
    }

    /// Returns the members that have a different configuration and may have connections. A
    /// different configuration may number its groups and buckets differently. Their connections may
    /// therefore belong to any local bucket.
    pub(super) fn outsiders_with_clients(&self) -> MemberSet {
        let has = |summary: &FarmSummary| !summary.held.is_empty() || !summary.claims.is_empty();
        let outsiders = self.outsiders().filter(|peer| peer.summary.as_ref().is_some_and(has));
        outsiders.map(|peer| peer.slot).collect()
    }

    /// Returns, in slot order, the nodes that are UP with a different configuration. Each item
    /// holds the node, the digest of its configuration, and whether any node with that
    /// configuration accepts clients.
    pub(super) fn outsiders_up(&self) -> impl Iterator<Item = (NodeId, u64, bool)> {
        let summaries =
            || self.outsiders().filter_map(|peer| Some((peer.node, peer.summary.as_ref()?)));
        summaries().filter(|(_, summary)| summary.state == State::Up).map(move |(node, summary)| {
            let alike = |other: &FarmSummary| other.signature == summary.signature;
            let takes = summaries().any(|(_, other)| alike(other) && !other.claims.is_empty());
            (node, summary.signature, takes)
        })
    }
}

impl FarmPeer {
    pub(super) fn alive(&self) -> bool {
        self.membership.alive()
    }

    fn has_answered(&self, since: Instant) -> bool {
        self.answered.is_some_and(|sent| sent >= since)
    }

    pub(super) fn link_up(&self, link: LinkId) -> bool {
        self.membership.link_up(link)
    }
}

/// Converts the actions of a membership state machine into events. Returns whether the member
/// became alive or was lost.
fn report(
    peer: NodeId,
    names: &[(LinkId, String)],
    actions: &mut Out<membership::MembershipAction>,
    events: &mut Vec<EventKind>,
) -> bool {
    let mut changed = false;
    for action in actions.drain() {
        match action {
            membership::MembershipAction::LinkChanged { link, up } => {
                let name = names.iter().find(|(id, _)| *id == link);
                let link = name.map_or_else(String::new, |(_, name)| name.clone());
                events.push(EventKind::LinkChanged { peer, link, up });
            }
            membership::MembershipAction::PeerAlive | membership::MembershipAction::PeerSilent => {
                changed = true
            }
        }
    }
    changed
}
