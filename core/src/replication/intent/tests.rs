//! Tests the table of dirty regions, with examples and against a model that tracks every change.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{BatchId, DirtyRegionId, Intent};
use crate::ids::Seq;

#[test]
fn a_change_waits_only_until_its_dirty_region_is_durable() {
    let mut intent = Intent::default();
    assert_eq!(intent.touch(DirtyRegionId(7), None), Some(BatchId(1)));
    assert_eq!(intent.take_batch(), Some((BatchId(1), vec![DirtyRegionId(7)])));
    assert_eq!(intent.touch(DirtyRegionId(7), None), Some(BatchId(1)));
    assert_eq!(intent.touch(DirtyRegionId(8), None), Some(BatchId(2)));
    assert_eq!(intent.take_batch(), None, "one batch at a time");
    intent.durable(BatchId(1));
    assert_eq!(intent.touch(DirtyRegionId(7), None), None);
    assert_eq!(intent.take_batch(), Some((BatchId(2), vec![DirtyRegionId(8)])));
}

#[test]
fn a_difference_of_unknown_extent_is_not_healed_by_a_later_change() {
    let mut intent = Intent::recovered([DirtyRegionId(1)]);
    intent.touch(DirtyRegionId(1), Some(Seq(3)));
    intent.applied(DirtyRegionId(1), Some(Seq(4)));
    assert_eq!(intent.clear(Seq(100), &BTreeSet::new()), []);
    intent.copied(DirtyRegionId(1), Seq(5));
    assert_eq!(intent.clear(Seq(4), &BTreeSet::new()), []);
    assert_eq!(intent.clear(Seq(5), &BTreeSet::new()), [DirtyRegionId(1)]);
}

#[test]
fn a_region_stays_dirty_after_its_stream_position_is_discarded() {
    let mut intent = Intent::default();
    intent.touch(DirtyRegionId(1), Some(Seq(0)));
    let batch = intent.take_batch().map(|(batch, _)| batch);
    intent.durable(batch.expect("the dirty region is new"));
    intent.applied(DirtyRegionId(1), Some(Seq(1)));
    intent.unsettle();
    assert_eq!(intent.clear(Seq(100), &BTreeSet::new()), []);
}

#[derive(Debug, Clone, Copy)]
enum Step {
    Touch(u64),
    Apply(u64, bool),
    Refuse(u64),
    Copy(u64),
    Persist,
    Durable,
    Clear(u64),
    Unsettle,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let region = 0_u64..4;
    let one = prop_oneof![
        region.clone().prop_map(Step::Touch),
        (region.clone(), any::<bool>()).prop_map(|(region, shipped)| Step::Apply(region, shipped)),
        region.clone().prop_map(Step::Refuse),
        region.prop_map(Step::Copy),
        Just(Step::Persist),
        Just(Step::Durable),
        (0_u64..40).prop_map(Step::Clear),
        Just(Step::Unsettle),
    ];
    prop::collection::vec(one, 0..120)
}

proptest! {
    /// For each region, the model holds the number of changes in progress, and the stream position
    /// at which the copies become equal again. The position is `None` if no position makes them
    /// equal.
    #[test]
    fn a_region_is_cleared_only_when_the_copies_cannot_differ(steps in steps()) {
        let mut intent = Intent::default();
        let mut model: BTreeMap<u64, (u32, Option<u64>)> = BTreeMap::new();
        let (mut seq, mut writing) = (0_u64, None);
        for step in steps {
            match step {
                Step::Touch(region) => {
                    intent.touch(DirtyRegionId(region), Some(Seq(seq)));
                    model.entry(region).or_insert((0, Some(seq))).0 += 1;
                }
                Step::Apply(region, shipped) => {
                    let Some(known) = model.get_mut(&region).filter(|known| known.0 > 0) else {
                        continue;
                    };
                    seq += 1;
                    intent.applied(DirtyRegionId(region), shipped.then_some(Seq(seq)));
                    known.0 -= 1;
                    known.1 = if shipped { known.1.map(|_| seq) } else { None };
                }
                Step::Refuse(region) => {
                    if let Some(known) = model.get_mut(&region).filter(|known| known.0 > 0) {
                        intent.unchanged(DirtyRegionId(region));
                        known.0 -= 1;
                    }
                }
                Step::Copy(region) => {
                    if let Some(known) = model.get_mut(&region) {
                        seq += 1;
                        intent.copied(DirtyRegionId(region), Seq(seq));
                        known.1 = Some(seq);
                    }
                }
                Step::Persist => writing = intent.take_batch().map(|(batch, _)| batch).or(writing),
                Step::Durable => {
                    if let Some(batch) = writing.take() {
                        intent.durable(batch);
                    }
                }
                Step::Clear(upto) => {
                    for region in intent.clear(Seq(upto), &BTreeSet::new()) {
                        let (changes, healed) = model.remove(&region.0).expect("it was dirty");
                        prop_assert_eq!(changes, 0);
                        prop_assert!(healed.is_some_and(|healed| healed <= upto));
                    }
                }
                Step::Unsettle => {
                    intent.unsettle();
                    model.values_mut().for_each(|known| known.1 = None);
                }
            }
            let dirty_regions: Vec<u64> = intent.dirty_regions().map(|region| region.0).collect();
            prop_assert_eq!(dirty_regions, model.keys().copied().collect::<Vec<_>>());
        }
    }
}

#[test]
fn an_inherited_region_counts_again_once_either_node_marks_it() {
    let [idle, written, reported] = [1, 2, 3].map(DirtyRegionId);
    let mut intent = Intent::recovered([idle, written, reported]);
    intent.set_inherited([idle, written, reported].into());
    intent.touch(written, None);
    intent.add(reported);
    assert_eq!(Vec::from_iter(intent.own_regions()), [written, reported]);
    assert!(intent.has(idle));
}
