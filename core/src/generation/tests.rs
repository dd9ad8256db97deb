//! Property tests that check the comparison of two copies against a model with unlimited history.

use proptest::prelude::*;

use super::{ANCESTORS_MAX, CopyState, Generation, Lineage, Origin, Relation, compare};
use crate::ids::NodeId;

/// An operation on one of two copies. The `bool` selects the copy.
#[derive(Debug, Clone, Copy)]
enum Operation {
    /// The selected copy begins a generation alone.
    Advance(bool),
    /// The selected copy is resynchronised from the other copy.
    Adopt(bool),
}

fn operations() -> impl Strategy<Value = Vec<Operation>> {
    let one = prop_oneof![
        any::<bool>().prop_map(Operation::Advance),
        any::<bool>().prop_map(Operation::Adopt),
    ];
    prop::collection::vec(one, 0..ANCESTORS_MAX)
}

/// Applies the operations to two blank copies. Returns the lineage of each copy, and the full list
/// of its generations.
fn replay(operations: &[Operation]) -> [(Lineage, Vec<Generation>); 2] {
    let mut copies = [(Lineage::blank(), Vec::new()), (Lineage::blank(), Vec::new())];
    for (nonce, operation) in operations.iter().enumerate() {
        match *operation {
            Operation::Advance(which) => {
                let (lineage, past) = &mut copies[usize::from(which)];
                let creator = NodeId(u16::from(which));
                let generation = lineage.successor(creator, nonce as u64, Origin::Standalone);
                lineage.advance(generation);
                past.push(generation);
            }
            Operation::Adopt(which) => {
                let source = copies[usize::from(!which)].clone();
                let (lineage, past) = &mut copies[usize::from(which)];
                lineage.adopt(&source.0);
                *past = source.1;
            }
        }
    }
    copies
}

fn mirrored(relation: Relation) -> Relation {
    match relation {
        Relation::LocalNewer => Relation::RemoteNewer,
        Relation::RemoteNewer => Relation::LocalNewer,
        same => same,
    }
}

proptest! {
    #[test]
    fn generation_relation_is_antisymmetric(history in operations()) {
        let [(a, _), (b, _)] = replay(&history);
        prop_assert_eq!(compare(&a, &b), mirrored(compare(&b, &a)));
    }

    #[test]
    fn generation_relation_is_reflexive(history in operations()) {
        let [(a, _), _] = replay(&history);
        let expected = if a.current.is_none() { Relation::BothBlank } else { Relation::Same };
        prop_assert_eq!(compare(&a, &a), expected);
    }

    #[test]
    fn generation_relation_is_that_of_the_whole_histories(history in operations()) {
        let [(a, past_a), (b, past_b)] = replay(&history);
        let expected = match (past_a.last(), past_b.last()) {
            (None, None) => Relation::BothBlank,
            (Some(_), None) => Relation::LocalNewer,
            (None, Some(_)) => Relation::RemoteNewer,
            (Some(x), Some(y)) if x == y => Relation::Same,
            (Some(_), Some(y)) if past_a.contains(y) => Relation::LocalNewer,
            (Some(x), Some(_)) if past_b.contains(x) => Relation::RemoteNewer,
            _ if past_a.iter().any(|x| past_b.contains(x)) => Relation::Diverged,
            _ => Relation::Unrelated,
        };
        prop_assert_eq!(compare(&a, &b), expected);
    }

    #[test]
    fn a_resynchronised_copy_equals_its_source_and_is_older_once_the_source_goes_on(
        history in operations()
    ) {
        let [(mut source, _), (mut target, _)] = replay(&history);
        source.advance(source.successor(NodeId(0), 1_000, Origin::Forced));
        target.adopt(&source);
        prop_assert_eq!(compare(&source, &target), Relation::Same);
        prop_assert_eq!(target.copy, CopyState::Consistent);
        source.advance(source.successor(NodeId(0), 1_001, Origin::Standalone));
        prop_assert_eq!(compare(&source, &target), Relation::LocalNewer);
    }

    #[test]
    fn generation_relation_survives_any_number_of_generations(count in 0_u64..60) {
        let mut old = Lineage::blank();
        old.advance(old.successor(NodeId(0), 0, Origin::Forced));
        let mut new = old.clone();
        for nonce in 0..count {
            new.advance(new.successor(NodeId(1), nonce + 1, Origin::Failover));
        }
        let expected = match count as usize {
            0 => Relation::Same,
            1..=ANCESTORS_MAX => Relation::LocalNewer,
            _ => Relation::Unrelated,
        };
        prop_assert_eq!(compare(&new, &old), expected);
        prop_assert!(new.ancestors.len() <= ANCESTORS_MAX);
    }

    #[test]
    fn a_long_history_keeps_the_shared_generation_and_every_kind_since(
        kinds in prop::collection::vec((0..3usize, prop::bool::weighted(0.05)), 1..80),
    ) {
        let mut old = Lineage::blank();
        old.advance(old.successor(NodeId(0), 0, Origin::Forced));
        let (mut new, mut all) = (old.clone(), Vec::new());
        for (nonce, (origin, restores)) in (1..).zip(kinds) {
            let origin = [Origin::Forced, Origin::Standalone, Origin::Failover][origin];
            let next = new.successor(NodeId(1), nonce, origin);
            let next = if restores { next.as_restore() } else { next };
            new.advance_keeping(next, old.current);
            all.push(next);
        }
        prop_assert_eq!(compare(&new, &old), Relation::LocalNewer);
        prop_assert!(new.ancestors.len() <= ANCESTORS_MAX);
        let kind = |it: Generation| (it.origin, it.is_restore());
        for begun in all {
            prop_assert!(new.unknown_to(&old).any(|kept| kind(kept) == kind(begun)));
        }
    }
}
