//! The table of marks, by example and against a model of every change ever made.

use std::collections::{BTreeMap, BTreeSet};

use proptest::prelude::*;

use super::{BatchId, DirtyRegionId, Intent};
use crate::ids::Seq;

#[test]
fn the_first_change_under_a_mark_waits_for_its_batch_and_the_next_one_does_not() {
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
fn what_was_shipped_and_forgotten_keeps_its_marks() {
    let mut intent = Intent::default();
    intent.touch(DirtyRegionId(1), Some(Seq(0)));
    let batch = intent.take_batch().map(|(batch, _)| batch);
    intent.durable(batch.expect("a mark is new"));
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
    let dirty_region = 0_u64..4;
    let one = prop_oneof![
        dirty_region.clone().prop_map(Step::Touch),
        (dirty_region.clone(), any::<bool>())
            .prop_map(|(dirty_region, shipped)| Step::Apply(dirty_region, shipped)),
        dirty_region.clone().prop_map(Step::Refuse),
        dirty_region.prop_map(Step::Copy),
        Just(Step::Persist),
        Just(Step::Durable),
        (0_u64..40).prop_map(Step::Clear),
        Just(Step::Unsettle),
    ];
    prop::collection::vec(one, 0..120)
}

proptest! {
    /// The model holds for each mark the changes under way and the position of the stream from
    /// which on both copies are equal again; `None` if no position makes them equal.
    #[test]
    fn a_mark_is_cleared_only_when_nothing_under_it_can_differ(steps in steps()) {
        let mut intent = Intent::default();
        let mut model: BTreeMap<u64, (u32, Option<u64>)> = BTreeMap::new();
        let (mut seq, mut writing) = (0_u64, None);
        for step in steps {
            match step {
                Step::Touch(dirty_region) => {
                    intent.touch(DirtyRegionId(dirty_region), Some(Seq(seq)));
                    model.entry(dirty_region).or_insert((0, Some(seq))).0 += 1;
                }
                Step::Apply(dirty_region, shipped) => {
                    let Some(known) = model.get_mut(&dirty_region).filter(|known| known.0 > 0) else {
                        continue;
                    };
                    seq += 1;
                    intent.applied(DirtyRegionId(dirty_region), shipped.then_some(Seq(seq)));
                    known.0 -= 1;
                    known.1 = if shipped { known.1.map(|_| seq) } else { None };
                }
                Step::Refuse(dirty_region) => {
                    if let Some(known) = model.get_mut(&dirty_region).filter(|known| known.0 > 0) {
                        intent.unchanged(DirtyRegionId(dirty_region));
                        known.0 -= 1;
                    }
                }
                Step::Copy(dirty_region) => {
                    if let Some(known) = model.get_mut(&dirty_region) {
                        seq += 1;
                        intent.copied(DirtyRegionId(dirty_region), Seq(seq));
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
                    for dirty_region in intent.clear(Seq(upto), &BTreeSet::new()) {
                        let (changes, healed) = model.remove(&dirty_region.0).expect("it was marked");
                        prop_assert_eq!(changes, 0);
                        prop_assert!(healed.is_some_and(|healed| healed <= upto));
                    }
                }
                Step::Unsettle => {
                    intent.unsettle();
                    model.values_mut().for_each(|known| known.1 = None);
                }
            }
            let dirty_regions: Vec<u64> = intent.dirty_regions().map(|dirty_region| dirty_region.0).collect();
            prop_assert_eq!(dirty_regions, model.keys().copied().collect::<Vec<_>>());
        }
    }
}
