//! Keeps a month of samples in a fixed number of slots, like a round-robin database.
//!
//! Each period has its own ring of slots, and a sample's time determines its slot. A sample also
//! stores its time, so a slot that was last written one turn earlier reads as a gap. If the clock
//! jumps, only the slots that are written under the wrong time are affected.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::sample::GraphSample;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum GraphPeriod {
    /// One point for every 10 seconds.
    #[default]
    Hour,
    /// One point for every 5 minutes.
    Day,
    /// 30 days, with one point for every 2 hours.
    Month,
}

/// The number of slots of all periods.
pub(super) const SLOTS: u64 = GraphPeriod::Month.first_slot() + GraphPeriod::Month.slots();

impl GraphPeriod {
    pub(super) const ALL: [Self; 3] = [Self::Hour, Self::Day, Self::Month];

    pub(super) const fn word(self) -> &'static str {
        ["hour", "day", "month"][self as usize]
    }

    pub(super) const fn step_ms(self) -> u64 {
        [10_000, 300_000, 7_200_000][self as usize]
    }

    pub(super) const fn points(self) -> u64 {
        [360, 288, 360][self as usize]
    }

    /// A ring has a few spare slots, because the newest slots are not shown until they have ended.
    const fn slots(self) -> u64 {
        self.points() + 4
    }

    const fn first_slot(self) -> u64 {
        match self {
            Self::Hour => 0,
            Self::Day => Self::Hour.slots(),
            Self::Month => Self::Hour.slots() + Self::Day.slots(),
        }
    }

    /// Returns the start of the slot that contains a time.
    pub(super) const fn floor(self, ms: u64) -> u64 {
        ms - ms % self.step_ms()
    }

    const fn slot(self, ms: u64) -> u64 {
        self.first_slot() + ms / self.step_ms() % self.slots()
    }

    const fn longer(self) -> Option<Self> {
        [Some(Self::Day), Some(Self::Month), None][self as usize]
    }
}

#[derive(Debug, Default)]
pub(super) struct SampleArchive {
    slots: BTreeMap<u64, GraphSample>,
    /// The slots that differ from the file.
    unsaved: BTreeSet<u64>,
}

impl SampleArchive {
    pub(super) fn get(&self, period: GraphPeriod, start_ms: u64) -> Option<GraphSample> {
        let sample = self.slots.get(&period.slot(start_ms));
        Some(sample.filter(|sample| sample.start_ms == start_ms)?.within(period.step_ms()))
    }

    /// Returns the samples of a period that end after `after_ms`.
    pub(super) fn after(&self, period: GraphPeriod, after_ms: u64) -> Vec<GraphSample> {
        let ring = self.slots.range(period.first_slot()..period.first_slot() + period.slots());
        let samples = ring.map(|(_, sample)| *sample);
        samples.filter(|sample| sample.start_ms >= period.floor(after_ms)).collect()
    }

    /// Joins samples into the slots of a period, and updates the longer periods. Samples from
    /// outside the period are ignored, so that they cannot displace current ones.
    pub(super) fn put(&mut self, period: GraphPeriod, samples: &[GraphSample], now_ms: u64) {
        let step = period.step_ms();
        let current = now_ms.saturating_sub((period.points() + 2) * step)..=now_ms + step / 10;
        let samples = samples.iter().filter(|sample| current.contains(&sample.start_ms));
        let changed: Vec<u64> =
            samples.filter(|sample| self.join(period, sample)).map(|one| one.start_ms).collect();
        let Some(longer) = period.longer() else { return };
        let sum = |start_ms: u64| {
            let mut sum = GraphSample::at(start_ms);
            let parts = (start_ms..start_ms + longer.step_ms()).step_by(step as usize);
            parts.filter_map(|ms| self.get(period, ms)).for_each(|part| sum.add(&part));
            sum
        };
        let starts: BTreeSet<u64> = changed.into_iter().map(|ms| longer.floor(ms)).collect();
        let sums: Vec<GraphSample> = starts.into_iter().map(sum).collect();
        self.put(longer, &sums, now_ms);
    }

    /// Returns whether the slot has changed.
    fn join(&mut self, period: GraphPeriod, sample: &GraphSample) -> bool {
        let slot = period.slot(sample.start_ms);
        let mut joined = *sample;
        if let Some(old) = self.slots.get(&slot).filter(|old| old.start_ms == sample.start_ms) {
            joined = *old;
            joined.join(sample);
        }
        let is_new = self.slots.insert(slot, joined) != Some(joined);
        self.unsaved.extend(is_new.then_some(slot));
        is_new
    }

    /// Restores a slot from the file. The sample's time is not checked, because the clock may be
    /// wrong just after a boot.
    pub(super) fn restore(&mut self, slot: u64, saved: &GraphSample) {
        let sample = self.slots.entry(slot).or_insert(*saved);
        if sample.start_ms == saved.start_ms {
            sample.join(saved);
        }
    }

    pub(super) fn take_unsaved(&mut self) -> Vec<(u64, GraphSample)> {
        std::mem::take(&mut self.unsaved)
            .into_iter()
            .map(|slot| (slot, self.slots[&slot]))
            .collect()
    }

    /// Marks every slot as unsaved, after a failed write or the loss of the file.
    pub(super) fn save_again(&mut self) {
        self.unsaved = self.slots.keys().copied().collect();
    }
}

#[cfg(test)]
pub(super) mod tests {
    use std::ops::Range;

    use super::{GraphPeriod::*, *};

    /// The start of a slot of every period.
    pub(in crate::graphs) const START: u64 = 250_000 * Month.step_ms();

    /// Records that the application ran and sent 1,000 bytes per second, during these minutes after
    /// [`START`].
    pub(in crate::graphs) fn run(archive: &mut SampleArchive, minutes: Range<u64>) {
        for ms in (START + minutes.start * 60_000..START + minutes.end * 60_000).step_by(10_000) {
            let sample = GraphSample { up_ms: 10_000, metered_ms: 10_000, ..GraphSample::at(ms) };
            archive.put(Hour, &[GraphSample { bytes: 10_000, ..sample }], ms + 10_000);
        }
    }

    #[test]
    fn the_longer_periods_sum_the_samples_and_an_old_turn_of_a_ring_is_a_gap() {
        let mut archive = SampleArchive::default();
        run(&mut archive, 0..100);
        run(&mut archive, 110..120);
        let month = archive.get(Month, START).expect("a sample");
        assert_eq!((month.up_ms, month.bytes), (110 * 60_000, 110 * 60_000));
        assert_eq!(archive.get(Hour, START + 105 * 60_000), None);
        assert_eq!(archive.get(Day, START + 105 * 60_000), None);
        assert!(archive.slots.keys().all(|slot| *slot < SLOTS));
    }

    #[test]
    fn two_nodes_fill_each_others_gaps_and_count_nothing_twice() {
        let (mut one, mut other) = (SampleArchive::default(), SampleArchive::default());
        run(&mut one, 0..3);
        run(&mut other, 2..5);
        for period in [GraphPeriod::ALL, GraphPeriod::ALL].concat() {
            one.put(period, &other.after(period, 0), START + 300_000);
        }
        assert_eq!(one.get(Month, START).map(|sample| sample.bytes), Some(300_000));
    }

    #[test]
    fn a_jump_of_the_clock_neither_erases_the_past_nor_counts_it_twice() {
        const YEAR: u64 = 365 * 24 * 60;
        let mut archive = SampleArchive::default();
        run(&mut archive, 0..30);
        run(&mut archive, YEAR + 60..YEAR + 61);
        run(&mut archive, 20..40);
        assert_eq!(archive.get(Month, START).map(|sample| sample.up_ms), Some(40 * 60_000));
        // This jump overwrites the day's slot of the first 5 minutes.
        run(&mut archive, YEAR..YEAR + 1);
        run(&mut archive, 39..41);
        assert_eq!(archive.get(Day, START), None);
        assert_eq!(archive.get(Month, START).map(|sample| sample.up_ms), Some(40 * 60_000));
    }
}
