//! Tells the daemon's log which facts to store with each event, and logs each change of a module's
//! settings. The history is computed from these stored facts, never from today's settings.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
    time::{Duration, Instant},
};

use havre_core::event::{Event, EventKind};
use havre_runtime::events::{
    log::{EventFacts, LogEntry, SettingsNote},
    text::EventNames,
};
use tokio::time::timeout;

use crate::{
    cluster_status::{ClusterStatus, ModuleOverview},
    context::Console,
};

/// How often the clocks are compared while the cluster status does not change.
const PERIOD: Duration = Duration::from_secs(5);
/// The number of readings from which the offset of a clock is estimated.
const READINGS_MAX: usize = 4;
/// A smaller change of an offset is noise. Ignoring it keeps the events of a node in order.
const NOISE_MS_MAX: u64 = 100;

#[derive(Default)]
struct PeerClock {
    readings: VecDeque<i64>,
    read: Option<Instant>,
    offset_ms: i64,
}

impl PeerClock {
    fn take(&mut self, reading_ms: i64) {
        self.readings.push_back(reading_ms);
        self.readings.drain(..self.readings.len().saturating_sub(READINGS_MAX));
        // A reading is too small by the time that the reply took, so the largest is the best.
        let best = self.readings.iter().copied().fold(reading_ms, i64::max);
        if best.abs_diff(self.offset_ms) > NOISE_MS_MAX {
            self.offset_ms = if best.unsigned_abs() > NOISE_MS_MAX { best } else { 0 };
        }
    }
}

pub(crate) async fn keep(console: Arc<Console>) {
    let mut updates = console.status_updates.subscribe();
    let mut clocks: BTreeMap<String, PeerClock> = BTreeMap::new();
    let mut revisions: BTreeMap<String, u64> = BTreeMap::new();
    loop {
        let status = Arc::clone(&updates.borrow_and_update());
        read_clocks(&mut clocks, &status, console.own_name());
        let facts = status.modules.iter().filter_map(|module| {
            let known = module.members.iter().filter_map(|node| clocks.get_key_value(node));
            let clocks_ms = known.map(|(node, clock)| (node.clone(), clock.offset_ms)).collect();
            let facts = current(module, console.own_name())?;
            Some((module.name.clone(), EventFacts { clocks_ms, ..facts }))
        });
        let facts: BTreeMap<String, EventFacts> = facts.collect();
        for own in status.modules.iter().filter_map(|module| module.installed.as_ref()) {
            if revisions.insert(own.name.clone(), own.revision).is_some_and(|r| r != own.revision) {
                let kind = EventKind::Message("Settings changed".to_owned());
                let entry =
                    LogEntry::of(&Event { module: Some(own.id), kind }, &EventNames::default());
                let (facts, settings) =
                    (facts.get(&own.name).cloned(), Some(SettingsNote::Changed));
                console.api.log.write(&own.name, LogEntry { level: 'E', facts, settings, ..entry });
            }
        }
        console.api.log.set_facts(facts);
        drop(timeout(PERIOD, updates.changed()).await);
    }
}

fn read_clocks(clocks: &mut BTreeMap<String, PeerClock>, status: &ClusterStatus, own: &str) {
    for node in status.nodes.iter().filter(|node| node.name != own) {
        let answer = node.current();
        let Some((at, reading_ms)) = answer.and_then(|a| Some((a.confirmed, a.clock_offset_ms?)))
        else {
            // The node may come back with another clock.
            clocks.entry(node.name.clone()).and_modify(|clock| clock.readings.clear());
            continue;
        };
        let clock = clocks.entry(node.name.clone()).or_default();
        if clock.read.replace(at) != Some(at) {
            clock.take(reading_ms);
        }
    }
}

/// Returns the facts that follow from today's settings, or `None` if this node does not have the
/// module.
pub(super) fn current(module: &ModuleOverview, own: &str) -> Option<EventFacts> {
    let config = &module.installed.as_ref()?.config;
    let timeout = match &config.farm {
        Some(farm) => Some(farm.follower_timeout()),
        None => config.heart.heartbeats.iter().map(|beat| beat.timing.timeout).max(),
    };
    let is_mirror = config.farm.is_none() && config.members.len() == 2;
    Some(EventFacts {
        timeout_ms: timeout.and_then(|span| span.as_millis().try_into().ok()).unwrap_or(0),
        peer: module.members.iter().find(|node| is_mirror && *node != own).cloned(),
        replicated: config.rfs.is_some(),
        clocks_ms: BTreeMap::new(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_slow_reply_does_not_move_the_offset_of_a_clock_but_setting_the_clock_does() {
        let mut clock = PeerClock::default();
        let offsets = [-3, -900, -2, 60_000, 59_990].map(|reading_ms| {
            clock.take(reading_ms);
            clock.offset_ms
        });
        assert_eq!(offsets, [0, 0, 0, 60_000, 60_000]);
    }
}
