//! The bandwidth that each module's replication has used lately. SafeKit's guide (8.2, section
//! 13.7.4.7) defines the four figures, and calls them resources.
//!
//! The figures stay out of the core, because they change all the time and no decision depends on
//! them.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use havre_core::ids::ModuleId;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::traffic;

const PERIOD: Duration = Duration::from_secs(1);
/// The readings that span the 3 s over which the figures are averaged.
const READINGS_MAX: usize = 4;

/// The average bandwidth of a module during the last 3 s, in KiB per second.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ModuleBandwidth {
    /// The application's changes that this node sent as primary.
    pub rep: u64,
    /// The data of a resync that this node sent as primary.
    pub rei: u64,
    /// Everything that this node received on the replication connection.
    pub netin: u64,
    /// Everything that this node sent on the replication connection.
    pub netout: u64,
}

impl ModuleBandwidth {
    /// Returns each figure with the name of its resource.
    pub const fn resources(self) -> [(&'static str, u64); 4] {
        [
            ("rfs.rep_bandwidth", self.rep),
            ("rfs.rei_bandwidth", self.rei),
            ("rfs.netin_bandwidth", self.netin),
            ("rfs.netout_bandwidth", self.netout),
        ]
    }
}

/// The byte counters of one module, and their latest readings.
#[derive(Debug, Default)]
pub struct BandwidthMeter {
    /// The part of the bytes in [`traffic`] that belongs to resyncs.
    resync: AtomicU64,
    received: AtomicU64,
    sent: AtomicU64,
    readings: Mutex<VecDeque<(Instant, [u64; 4])>>,
}

impl BandwidthMeter {
    pub fn count_resync(&self, bytes: usize) {
        self.resync.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn count_received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Relaxed);
    }

    pub(super) fn count_sent(&self, bytes: usize) {
        self.sent.fetch_add(bytes as u64, Relaxed);
    }

    /// Takes a reading. `shipped` is the total of the bytes of changes and resyncs.
    fn read(&self, now: Instant, shipped: u64) {
        let [resync, received, sent] =
            [&self.resync, &self.received, &self.sent].map(|counter| counter.load(Relaxed));
        let mut readings = locked(&self.readings);
        if readings.len() == READINGS_MAX {
            readings.pop_front();
        }
        readings.push_back((now, [shipped.saturating_sub(resync), resync, received, sent]));
    }

    fn average(&self) -> ModuleBandwidth {
        let readings = locked(&self.readings);
        let Some(((begun, first), (ended, last))) = readings.front().zip(readings.back()) else {
            return ModuleBandwidth::default();
        };
        let ms = (ended.duration_since(*begun).as_millis() as u64).max(1);
        let [rep, rei, netin, netout] =
            std::array::from_fn(|at| last[at].saturating_sub(first[at]) * 1000 / ms / 1024);
        ModuleBandwidth { rep, rei, netin, netout }
    }
}

static METERS: Mutex<BTreeMap<ModuleId, Arc<BandwidthMeter>>> = Mutex::new(BTreeMap::new());

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub fn meter_of(module: ModuleId) -> Arc<BandwidthMeter> {
    Arc::clone(locked(&METERS).entry(module).or_default())
}

/// Returns the figures of a module, or `None` if it has no data path.
pub(crate) fn of(module: ModuleId) -> Option<ModuleBandwidth> {
    locked(&METERS).get(&module).map(|meter| meter.average())
}

/// Reads all meters once per second, forever.
pub(crate) async fn keep() {
    loop {
        for (module, meter) in locked(&METERS).iter() {
            meter.read(Instant::now(), traffic::of(*module).totals().bytes);
        }
        tokio::time::sleep(PERIOD).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_averaged_over_three_seconds_and_then_forgotten() {
        let (meter, begun) = (BandwidthMeter::default(), Instant::now());
        let at = |second, shipped_kib: u64| {
            meter.read(begun + PERIOD * second, shipped_kib << 10);
            meter.average()
        };
        (0..4).for_each(|second| assert_eq!(at(second, 0), ModuleBandwidth::default()));
        meter.count_resync(600 << 10);
        meter.count_received(30 << 10);
        meter.count_sent(930 << 10);
        let burst = ModuleBandwidth { rep: 100, rei: 200, netin: 10, netout: 310 };
        (4..7).for_each(|second| assert_eq!(at(second, 900), burst));
        assert_eq!(at(7, 900), ModuleBandwidth::default());
    }
}
