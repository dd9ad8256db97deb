//! The other members of a farm: who is heard, and what each said last.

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
    /// What it said last; `None`: nothing yet, or nothing since the daemon of this node paused.
    pub(super) summary: Option<FarmSummary>,
    /// When this node sent the heartbeat that `beat` acknowledges.
    answered: Option<Instant>,
    /// Digest of a differing configuration that was reported already.
    refused: Option<u64>,
    /// Until this moment it counts as present under another key.
    foreign_until: Option<Instant>,
}

#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct Roster {
    signature: u64,
    /// Heartbeats sent from this moment on name the members that share by this node's present view.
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

    /// Takes a heartbeat of another member. `said`: its content, and when this node sent the
    /// heartbeat that it acknowledges; `None` if a newer one was heard before. Says whether
    /// anything changed on which the table of the packet filter depends.
    pub(super) fn heard(
        &mut self,
        now: Instant,
        (from, link): (NodeId, LinkId),
        said: Option<(FarmSummary, Option<Instant>)>,
        events: &mut Vec<EventKind>,
    ) -> bool {
        let Some(peer) = self.peers.iter_mut().find(|peer| peer.node == from) else {
            return false;
        };
        let mut actions = Out::new();
        peer.membership.handle(now, membership::MembershipInput::Heard(link), &mut actions);
        let woken = report(peer.node, &self.link_names, &mut actions, events);
        peer.foreign_until = None;
        let Some((summary, answered)) = said else { return woken };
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

    /// Notes that a member seems to be there under another key. Ignored for a member that is heard
    /// under this cluster's key: the datagram came from somebody else.
    pub(super) fn foreign(&mut self, node: NodeId, until: Instant) {
        let peer = self.peers.iter_mut().find(|peer| peer.node == node);
        if let Some(peer) = peer.filter(|peer| !peer.alive()) {
            peer.foreign_until = Some(until);
        }
    }

    /// The lowest member under another key, if its side is the one that may serve.
    ///
    /// Sides with different keys cannot agree, so both must come to the same result alone: the side
    /// with more members serves, or of two equal ones that with the lowest member. This node cannot
    /// know whether the other side serves, but both must not.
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

    /// Heartbeats sent from `at` on name another set of sharing members: only their
    /// acknowledgements count.
    pub(super) fn asks_since(&mut self, at: Instant) {
        self.asks_since = at;
    }

    /// Whether `beat` names other sharing members, or another state, than the last one did: its
    /// sender waits for an acknowledgement.
    pub(super) fn owes_answer(&self, from: NodeId, summary: &FarmSummary) -> bool {
        let peer = self.peers.iter().find(|peer| peer.node == from);
        let known = peer.and_then(|peer| peer.summary.as_ref());
        known.is_none_or(|known| known.sharing != summary.sharing || known.state != summary.state)
    }

    /// The members that have acknowledged the present set of sharing members.
    pub(super) fn answered(&self) -> MemberSet {
        let answered = self.peers.iter().filter(|peer| peer.has_answered(self.asks_since));
        answered.map(|peer| peer.slot).collect()
    }

    /// Whether a member with another configuration takes clients, or may begin to: of two nodes
    /// that begin at once the lower one does.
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

    /// Forgets what the members said: it is out of date after a pause of this daemon.
    pub(super) fn forget(&mut self) {
        self.peers.iter_mut().for_each(|peer| (peer.summary, peer.answered) = (None, None));
    }

    /// Whether a member's heartbeats arrive.
    pub(super) fn is_alive(&self, slot: MemberSlot) -> bool {
        self.peers.iter().any(|peer| peer.slot == slot && peer.membership.alive())
    }

    /// The members whose heartbeats arrive.
    pub(super) fn hears(&self) -> MemberSet {
        self.peers.iter().filter(|peer| peer.membership.alive()).map(|peer| peer.slot).collect()
    }

    /// Members that are heard, with the same configuration, and what they said last.
    pub(super) fn counted(&self) -> impl Iterator<Item = (MemberSlot, &FarmSummary)> {
        let foreign = crate::mutant::active(crate::mutant::Mutant::FarmCountsAnyConfiguration);
        self.peers.iter().filter(|peer| peer.membership.alive()).filter_map(move |peer| {
            let summary = peer.summary.as_ref()?;
            (summary.signature == self.signature || foreign).then_some((peer.slot, summary))
        })
    }

    /// What the election must know of the others.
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

    /// Members that are heard, with another configuration.
    fn outsiders(&self) -> impl Iterator<Item = &FarmPeer> {
        let counted = crate::mutant::active(crate::mutant::Mutant::FarmCountsAnyConfiguration);
        self.peers.iter().filter(move |peer| {
            let strange = |summary: &FarmSummary| summary.signature != self.signature;
            !counted && peer.membership.alive() && peer.summary.as_ref().is_some_and(strange)
        })
    }

    /// Members with another configuration that may have connections. Their groups and buckets may
    /// be numbered otherwise, so these connections may be in any bucket of this one.
    pub(super) fn outsiders_with_clients(&self) -> MemberSet {
        let has = |summary: &FarmSummary| !summary.held.is_empty() || !summary.claims.is_empty();
        let outsiders = self.outsiders().filter(|peer| peer.summary.as_ref().is_some_and(has));
        outsiders.map(|peer| peer.slot).collect()
    }

    /// Nodes that are UP with another configuration, in order: which, that configuration, and
    /// whether any node with it takes clients.
    pub(super) fn outsiders_up(&self) -> impl Iterator<Item = (NodeId, u64, bool)> {
        let beats =
            || self.outsiders().filter_map(|peer| Some((peer.node, peer.summary.as_ref()?)));
        beats().filter(|(_, summary)| summary.state == State::Up).map(move |(node, summary)| {
            let alike = |other: &FarmSummary| other.signature == summary.signature;
            let takes = beats().any(|(_, other)| alike(other) && !other.claims.is_empty());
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

/// Turns actions of the membership into events. Returns whether the member came or went.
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
