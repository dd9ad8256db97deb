//! Decides when heartbeats to one peer are due: periodically, and at once when their content has
//! changed.
//!
//! Mirrors and farms have pulses of their own, so a node may have two sessions with the same peer.

use std::{collections::BTreeMap, time::Duration};

use super::NodeConfig;
use crate::{
    config::module::ServiceMode,
    ids::{Incarnation, LinkId},
    membership::link::{HeartbeatOutcome, HeartbeatSession},
    time::Instant,
};

/// Shortest pause between two heartbeats that are sent before their time.
const EVENT_PAUSE: Duration = Duration::from_millis(2);

/// The heartbeats to one peer. `B`: what they say of one module.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct PeerHeartbeats<B> {
    pub(super) session: HeartbeatSession,
    next: BTreeMap<LinkId, Instant>,
    told: Vec<B>,
    /// What the last heartbeat said has changed since.
    event: bool,
    /// The peer waits for an acknowledgement.
    owed: bool,
    told_at: Instant,
}

/// A heartbeat that is due.
pub(super) struct DueHeartbeat<B> {
    pub(super) number: u64,
    pub(super) heard: Option<(Incarnation, u64)>,
    pub(super) links: Vec<LinkId>,
    pub(super) beats: Vec<B>,
}

impl<B: Clone + PartialEq> PeerHeartbeats<B> {
    pub(super) fn new(
        incarnation: Incarnation,
        pulses: &BTreeMap<LinkId, Duration>,
        now: Instant,
    ) -> Self {
        Self {
            session: HeartbeatSession::new(incarnation),
            next: pulses.keys().map(|link| (*link, now)).collect(),
            told: Vec::new(),
            event: false,
            owed: false,
            told_at: now,
        }
    }

    /// Uses these networks from now on.
    pub(super) fn use_links(&mut self, pulses: &BTreeMap<LinkId, Duration>, now: Instant) {
        self.next.retain(|link, _| pulses.contains_key(link));
        for link in pulses.keys() {
            self.next.entry(*link).or_insert(now);
        }
    }

    /// Takes a heartbeat of the peer. The first one of a run is answered at once: before that, the
    /// peer believes nothing that it is told.
    pub(super) fn hears(
        &mut self,
        link: LinkId,
        run: Incarnation,
        number: u64,
        heard: Option<(Incarnation, u64)>,
    ) -> HeartbeatOutcome {
        let before = self.session.peer();
        let heard = self.session.receive(link, run, number, heard);
        self.owed |= self.session.peer() != before;
        heard
    }

    /// The peer waits for an acknowledgement: the next heartbeat is sent at once.
    pub(super) fn owes_answer(&mut self) {
        self.owed = true;
    }

    /// The heartbeat that is due now, if any, and its networks. `beats`: the present state of the
    /// modules.
    pub(super) fn due<'b>(
        &mut self,
        now: Instant,
        beats: impl Iterator<Item = &'b B> + Clone,
        pulses: &BTreeMap<LinkId, Duration>,
    ) -> Option<DueHeartbeat<B>>
    where
        B: 'b,
    {
        self.event = !self.told.iter().eq(beats.clone());
        let event = (self.event || self.owed) && now >= self.told_at + EVENT_PAUSE;
        let due = |(link, at): (&LinkId, &Instant)| (event || now >= *at).then_some(*link);
        let links: Vec<LinkId> = self.next.iter().filter_map(due).collect();
        if links.is_empty() {
            return None;
        }
        for link in &links {
            if let (Some(next), Some(pulse)) = (self.next.get_mut(link), pulses.get(link)) {
                *next = now + *pulse;
            }
        }
        self.told_at = now;
        self.owed = false;
        if std::mem::take(&mut self.event) {
            self.told = beats.cloned().collect();
        }
        let heard = self.session.heard();
        Some(DueHeartbeat {
            number: self.session.sending(now),
            heard,
            links,
            beats: self.told.clone(),
        })
    }

    /// When the last heartbeat was sent.
    pub(super) fn told_at(&self) -> Instant {
        self.told_at
    }

    /// When the next heartbeat is due, as far as was known at the last call of [`due`](Self::due).
    pub(super) fn deadline(&self) -> Option<Instant> {
        let pulse = self.next.values().copied().min();
        let soon = self.event || self.owed;
        crate::machine::earliest(pulse, soon.then_some(self.told_at + EVENT_PAUSE))
    }
}

/// The shortest pulse of each network among the mirrors, or among the farms.
pub(super) fn pulses_of(config: &NodeConfig, farms: bool) -> BTreeMap<LinkId, Duration> {
    let mut pulses: BTreeMap<LinkId, Duration> = BTreeMap::new();
    let setups = config.modules.values();
    let kind = setups.filter(|setup| (setup.config.service.mode != ServiceMode::Mirror) == farms);
    for (name, timing) in kind.flat_map(|setup| setup.config.networks()) {
        if let Some(link) = config.cluster.lan_named(name) {
            let pulse = timing.pulse;
            pulses.entry(link).and_modify(|p| *p = pulse.min(*p)).or_insert(pulse);
        }
    }
    pulses
}
