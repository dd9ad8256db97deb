//! The alarms that this node has sent or has yet to send. This file also decides whether an alarm
//! is redundant because of what another node has sent.
//!
//! The outbox is kept only in memory. After a restart, the daemon raises a new alarm unless the
//! receivers already know the current state.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Mutex, MutexGuard, PoisonError},
};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::{changes::AlarmLevel, failure::AlarmFailure, message::AlarmMessage};

/// The maximum number of deliveries that are kept for each receiver.
const KEPT_MAX: usize = 64;
/// If two nodes raise alarms within this time of each other, the alarms count as being about the
/// same change.
const SAME_CHANGE_MS: u64 = 90_000;
/// The start time of a failure is only an estimate, which varies between nodes and over time. If
/// two estimates differ by less than this, they refer to the same failure.
pub(super) const SAME_FAILURE_MS: u64 = 2_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub(super) enum DeliveryStage {
    Waiting,
    Sending,
    Sent,
    /// Another node has already sent this alarm.
    Needless,
    GivenUp,
}

/// The delivery of one alarm to one receiver by one node. Times are in milliseconds since 1970.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub struct AlarmDelivery {
    pub(super) receiver: String,
    pub(super) node: String,
    pub title: String,
    /// What the alarm is about. Absent for a test alarm.
    pub(super) about: Option<AlarmSubject>,
    pub raised_ms: u64,
    pub(super) stage: DeliveryStage,
    /// When the delivery reached this stage.
    pub(super) stage_ms: u64,
    /// Why the last attempt failed.
    pub(super) failure: Option<AlarmFailure>,
}

#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema)]
pub(super) struct AlarmSubject {
    pub(super) module: String,
    pub(super) level: AlarmLevel,
    /// The start of the incident that the alarm reports.
    pub(super) incident_ms: Option<u64>,
}

impl AlarmDelivery {
    pub(super) fn new(receiver: &str, message: &AlarmMessage, about: Option<AlarmSubject>) -> Self {
        Self {
            receiver: receiver.to_owned(),
            node: message.node.clone(),
            title: message.title.clone(),
            about,
            raised_ms: message.time_ms,
            stage: DeliveryStage::Waiting,
            stage_ms: message.time_ms,
            failure: None,
        }
    }

    pub(super) fn is_open(&self) -> bool {
        matches!(self.stage, DeliveryStage::Waiting | DeliveryStage::Sending)
    }

    /// Converts the times to the local clock. They come from a clock that is `offset_ms` ahead.
    pub(super) fn correct(&mut self, offset_ms: i64) {
        let incident = self.about.as_mut().and_then(|about| about.incident_ms.as_mut());
        for ms in [&mut self.raised_ms, &mut self.stage_ms].into_iter().chain(incident) {
            *ms = ms.saturating_add_signed(offset_ms.saturating_neg());
        }
    }

    /// Returns whether the receiver has already got this state, or a later state, from another
    /// node. `all` contains the deliveries of every node.
    pub(super) fn is_needless(&self, all: &[Self]) -> bool {
        let Some(own) = &self.about else { return false };
        let mut sent = all.iter().filter_map(|other| {
            let about = other.about.as_ref().filter(|about| about.module == own.module)?;
            let counts = other.stage == DeliveryStage::Sent && other.receiver == self.receiver;
            counts.then_some((other, about))
        });
        let last = sent.clone().max_by_key(|(other, _)| other.stage_ms);
        let knows_level = last.is_some_and(|(last, about)| {
            let is_same = !own.level.is_new_after(about.level)
                && last.raised_ms.abs_diff(self.raised_ms) < SAME_CHANGE_MS;
            last.node != self.node && (is_same || last.raised_ms > self.raised_ms)
        });
        let knows_incident = own.incident_ms.is_none_or(|own| {
            sent.any(|(_, about)| about.incident_ms.is_some_and(|ms| ms + SAME_FAILURE_MS > own))
        });
        knows_level && knows_incident
    }
}

#[derive(Clone)]
pub(super) struct OutboxEntry {
    pub(super) number: u64,
    pub(super) raised: Instant,
    pub(super) delivery: AlarmDelivery,
    pub(super) message: AlarmMessage,
}

/// The alarms and counters for one receiver.
#[derive(Default)]
pub(super) struct AlarmOutbox {
    /// The alarms, oldest first.
    pub(super) alarms: VecDeque<OutboxEntry>,
    pub(super) counts: AlarmCounts,
}

/// Counts since the daemon started. Test alarms are not counted.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct AlarmCounts {
    pub(crate) sent: u64,
    pub(crate) failed_attempts: u64,
    pub(crate) given_up: u64,
}

impl AlarmOutbox {
    pub(super) fn add(&mut self, delivery: AlarmDelivery, message: AlarmMessage) {
        let number = self.alarms.back().map_or(0, |last| last.number + 1);
        self.alarms.push_back(OutboxEntry { number, raised: Instant::now(), delivery, message });
        if self.alarms.len() > KEPT_MAX {
            let done = self.alarms.iter().position(|alarm| !alarm.delivery.is_open());
            self.counts.given_up += u64::from(done.is_none());
            self.alarms.remove(done.unwrap_or(0));
        }
    }
}

#[derive(Default)]
pub(crate) struct AlarmState {
    outboxes: Mutex<BTreeMap<String, AlarmOutbox>>,
    /// The other nodes' deliveries, cached for pages, and when they were fetched.
    pub(super) shown: tokio::sync::Mutex<Option<(Instant, Vec<AlarmDelivery>)>>,
    /// The SNMPv3 engine, which starts with the first trap.
    pub(super) engine: tokio::sync::OnceCell<async_snmp::AuthoritativeEngine>,
}

impl AlarmState {
    /// Returns the outboxes by the name of their receiver.
    pub(super) fn outboxes(&self) -> MutexGuard<'_, BTreeMap<String, AlarmOutbox>> {
        self.outboxes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn deliveries(&self) -> Vec<AlarmDelivery> {
        let outboxes = self.outboxes();
        outboxes.values().flat_map(|one| &one.alarms).map(|one| one.delivery.clone()).collect()
    }

    pub(crate) fn counts(&self, receiver: &str) -> AlarmCounts {
        self.outboxes().get(receiver).map(|outbox| outbox.counts).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use havre_core::verdict::{
        Protection::{self, Protected, Unprotected},
        Responsible,
    };

    use super::*;

    fn sent(
        node: &str,
        second: u64,
        protection: Protection,
        incident: Option<u64>,
    ) -> AlarmDelivery {
        let level = AlarmLevel { protection, responsible: Responsible::Nobody };
        let about = AlarmSubject { module: "db".to_owned(), level, incident_ms: incident };
        let message =
            AlarmMessage { node: node.to_owned(), time_ms: second * 1_000, ..Default::default() };
        AlarmDelivery {
            stage: DeliveryStage::Sent,
            ..AlarmDelivery::new("r", &message, Some(about))
        }
    }

    #[test]
    fn an_alarm_is_needless_only_if_another_node_has_sent_it() {
        let (own, same) = (sent("a", 500, Unprotected, None), || sent("b", 490, Unprotected, None));
        assert!(own.is_needless(&[same()]));
        assert!(own.is_needless(&[sent("b", 520, Protected, None)]), "it is out of date");
        assert!(!own.is_needless(&[AlarmDelivery { stage: DeliveryStage::Waiting, ..same() }]));
        assert!(!own.is_needless(&[AlarmDelivery { receiver: "other".to_owned(), ..same() }]));
        assert!(!own.is_needless(&[same(), sent("a", 495, Protected, None)]), "it came back");
        assert!(!own.is_needless(&[sent("b", 100, Unprotected, None)]), "an earlier change");
    }

    #[test]
    fn a_failover_is_reported_once_even_if_its_repair_was_reported_first() {
        let own = sent("a", 500, Unprotected, Some(490_000));
        assert!(!own.is_needless(&[sent("b", 520, Protected, None)]));
        let mut ahead = sent("b", 4_099, Unprotected, Some(4_089_900));
        ahead.correct(3_600_000);
        assert_eq!((ahead.raised_ms, own.is_needless(&[ahead])), (499_000, true));
    }

    #[test]
    fn a_full_outbox_drops_finished_alarms_first_and_counts_unsent_ones() {
        let (mut outbox, message) = (AlarmOutbox::default(), AlarmMessage::default());
        for _ in 0..=KEPT_MAX {
            outbox.add(sent("a", 0, Protected, None), message.clone());
            outbox.add(AlarmDelivery::new("r", &message, None), message.clone());
        }
        assert_eq!((outbox.alarms.len(), outbox.counts.given_up), (KEPT_MAX, 1));
    }
}
