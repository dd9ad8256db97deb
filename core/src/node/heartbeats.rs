//! Decides when heartbeats to one peer are due. They are sent at a regular interval (the *pulse*),
//! and immediately when their content has changed.
//!
//! Mirrors and farms have separate intervals, so a node may have two sessions with the same peer.

use std::{collections::BTreeMap, time::Duration};

use super::NodeConfig;
use crate::{
    config::module::ServiceMode,
    ids::{Incarnation, LinkId},
    membership::link::{HeartbeatOutcome, HeartbeatSession},
    time::Instant,
};

/// Even a heartbeat that is sent ahead of schedule waits at least this long after the previous
/// heartbeat.
const HEARTBEAT_GAP_MIN: Duration = Duration::from_millis(2);

/// The schedule of the heartbeats to one peer. `B` is the type of the summary of one module.
#[derive(Debug, Clone, serde::Serialize, serde::Deserialize)]
pub(super) struct PeerHeartbeats<B> {
    pub(super) session: HeartbeatSession,
    next: BTreeMap<LinkId, Instant>,
    last_sent: Vec<B>,
    /// Whether the summaries have changed since the last heartbeat.
    changed: bool,
    /// Whether the peer is waiting for an acknowledgement.
    owed: bool,
    last_sent_at: Instant,
}

/// A heartbeat that is due.
pub(super) struct DueHeartbeat<B> {
    pub(super) number: u64,
    pub(super) heard: Option<(Incarnation, u64)>,
    pub(super) links: Vec<LinkId>,
    pub(super) summaries: Vec<B>,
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
            last_sent: Vec::new(),
            changed: false,
            owed: false,
            last_sent_at: now,
        }
    }

    /// Sends heartbeats on the networks in `pulses` from now on.
    pub(super) fn use_links(&mut self, pulses: &BTreeMap<LinkId, Duration>, now: Instant) {
        self.next.retain(|link, _| pulses.contains_key(link));
        for link in pulses.keys() {
            self.next.entry(*link).or_insert(now);
        }
    }

    /// Processes a heartbeat from the peer. If the peer's daemon has restarted, its first heartbeat
    /// is acknowledged immediately. Until the new daemon has received an acknowledgement, it
    /// ignores this node's heartbeats.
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

    /// Makes the next heartbeat due immediately, because the peer is waiting for an
    /// acknowledgement.
    pub(super) fn owes_answer(&mut self) {
        self.owed = true;
    }

    /// Returns the heartbeat that is due now and the networks to send it on, or `None` if no
    /// heartbeat is due. `summaries` is the current state of the modules.
    pub(super) fn due<'b>(
        &mut self,
        now: Instant,
        summaries: impl Iterator<Item = &'b B> + Clone,
        pulses: &BTreeMap<LinkId, Duration>,
    ) -> Option<DueHeartbeat<B>>
    where
        B: 'b,
    {
        self.changed = !self.last_sent.iter().eq(summaries.clone());
        let changed = (self.changed || self.owed) && now >= self.last_sent_at + HEARTBEAT_GAP_MIN;
        let due = |(link, at): (&LinkId, &Instant)| (changed || now >= *at).then_some(*link);
        let links: Vec<LinkId> = self.next.iter().filter_map(due).collect();
        if links.is_empty() {
            return None;
        }
        for link in &links {
            if let (Some(next), Some(pulse)) = (self.next.get_mut(link), pulses.get(link)) {
                *next = now + *pulse;
            }
        }
        self.last_sent_at = now;
        self.owed = false;
        if std::mem::take(&mut self.changed) {
            self.last_sent = summaries.cloned().collect();
        }
        let heard = self.session.heard();
        Some(DueHeartbeat {
            number: self.session.sending(now),
            heard,
            links,
            summaries: self.last_sent.clone(),
        })
    }

    /// Returns the time at which the last heartbeat was sent.
    pub(super) fn last_sent_at(&self) -> Instant {
        self.last_sent_at
    }

    /// Returns the time at which the next heartbeat is due, as of the last call of
    /// [`due`](Self::due).
    pub(super) fn deadline(&self) -> Option<Instant> {
        let pulse = self.next.values().copied().min();
        let soon = self.changed || self.owed;
        crate::machine::earliest(pulse, soon.then_some(self.last_sent_at + HEARTBEAT_GAP_MIN))
    }
}

/// Returns the shortest heartbeat interval for each network. If `farms` is true, only the farms are
/// considered. Otherwise only the mirrors are considered.
pub(super) fn pulses_of(config: &NodeConfig, farms: bool) -> BTreeMap<LinkId, Duration> {
    let mut pulses: BTreeMap<LinkId, Duration> = BTreeMap::new();
    let setups = config.modules.values();
    let kind = setups.filter(|setup| (setup.config.service.mode != ServiceMode::Mirror) == farms);
    for (name, timing) in kind.flat_map(|setup| setup.config.networks()) {
        if let Some(link) = config.cluster.lan_named(name) {
            let pulse = if farms { timing.pulse } else { timing.mirror_pulse() };
            pulses.entry(link).and_modify(|p| *p = pulse.min(*p)).or_insert(pulse);
        }
    }
    pulses
}
