//! Tests of how buckets are distributed over the nodes of a farm.

use proptest::prelude::*;

use super::*;

fn equal(nodes: u8) -> BucketPlan {
    BucketPlan::new(&vec![1; usize::from(nodes)])
}

fn shares(plan: &BucketPlan, sharing: MemberSet) -> Vec<u32> {
    sharing.iter().map(|slot| plan.own(slot, sharing).len()).collect()
}

fn spread(plan: &BucketPlan, sharing: MemberSet) -> u32 {
    let shares = shares(plan, sharing);
    let (least, most) = (shares.iter().min(), shares.iter().max());
    most.copied().unwrap_or(0) - least.copied().unwrap_or(0)
}

/// Returns every non-empty subset of the first `nodes` members.
fn sets(nodes: u8) -> impl Iterator<Item = MemberSet> {
    (1..1u64 << nodes).map(MemberSet)
}

#[test]
fn equal_powers_differ_by_at_most_one_bucket_whichever_nodes_are_lost() {
    for nodes in 1..=7 {
        let plan = equal(nodes);
        for sharing in sets(nodes) {
            assert!(spread(&plan, sharing) <= 1, "{sharing:?}: {:?}", shares(&plan, sharing));
        }
    }
}

#[test]
fn large_farms_are_balanced_with_one_node_lost_and_nearly_balanced_with_two() {
    for nodes in [8, 12, 16, 32] {
        let plan = equal(nodes);
        let all: MemberSet = (0..nodes).map(MemberSlot).collect();
        assert!(spread(&plan, all) <= 1, "{nodes} nodes: {:?}", shares(&plan, all));
        for one in all.iter() {
            for other in all.iter() {
                let left = all.without(one).without(other);
                let most = if one == other { 1 } else { 2 };
                assert!(spread(&plan, left) <= most, "{left:?}: {:?}", shares(&plan, left));
            }
        }
    }
}

#[test]
fn shares_follow_the_powers_of_the_reference() {
    let all: MemberSet = [0, 1, 2].map(MemberSlot).into_iter().collect();
    let of = |powers: &[u32], sharing| shares(&BucketPlan::new(powers), sharing);
    assert_eq!(of(&[1, 1, 1], all), [86, 85, 85]);
    assert_eq!(of(&[3, 1, 1], all), [154, 51, 51]);
    assert_eq!(of(&[0, 1, 1], all), [0, 128, 128]);
    // The exact share is 162.9 for the first node, and 23.3 for each of the other four. The
    // Sainte-Laguë method alone would give the first node 164.
    let five = (0..5).map(MemberSlot).collect();
    assert_eq!(of(&[7, 1, 1, 1, 1], five), [163, 24, 23, 23, 23]);
    // A strict failover chain: a standby gets nothing while a stronger node shares the load.
    let chain = [1, 64, 4096];
    assert_eq!(of(&chain, all), [0, 0, 256]);
    assert_eq!(of(&chain, all.without(MemberSlot(2))), [0, 256]);
    assert_eq!(of(&chain, MemberSet::only(MemberSlot(0))), [256]);
}

#[test]
fn buckets_have_no_owner_if_no_sharing_node_has_power() {
    let plan = BucketPlan::new(&[0, 0]);
    assert_eq!(plan.owners(MemberSet(0b11)), [None; BUCKETS]);
    assert_eq!(equal(2).owners(MemberSet::EMPTY), [None; BUCKETS]);
}

fn farm() -> impl Strategy<Value = (Vec<u32>, MemberSet, MemberSlot)> {
    let power =
        prop_oneof![4 => Just(1u32), 1 => Just(0), 2 => 1u32..5, 1 => Just(64), 1 => Just(4096)];
    prop::collection::vec(power, 1..12).prop_flat_map(|powers| {
        let nodes = powers.len() as u8;
        (Just(powers), 1..1u64 << nodes, 0..nodes)
            .prop_map(|(powers, sharing, lost)| (powers, MemberSet(sharing), MemberSlot(lost)))
    })
}

proptest! {
    #[test]
    fn every_bucket_has_exactly_one_owner_among_the_sharing_members(
        (powers, sharing, _) in farm()
    ) {
        let plan = BucketPlan::new(&powers);
        let someone = !plan.hosts().intersection(sharing).is_empty();
        for owner in plan.owners(sharing) {
            prop_assert_eq!(owner.is_some(), someone);
            prop_assert!(owner.is_none_or(|owner| sharing.contains(owner)));
        }
        let total: u32 = shares(&plan, sharing).iter().sum();
        prop_assert_eq!(total, if someone { BUCKETS as u32 } else { 0 });
    }

    #[test]
    fn a_loss_moves_exactly_the_buckets_of_the_lost_node((powers, sharing, lost) in farm()) {
        let plan = BucketPlan::new(&powers);
        let before = plan.owners(sharing.with(lost));
        let after = plan.owners(sharing.without(lost));
        for (before, after) in before.into_iter().zip(after) {
            prop_assert_eq!(before != after, before == Some(lost));
        }
    }

    #[test]
    fn a_rejoin_moves_buckets_only_to_the_rejoining_node((powers, sharing, back) in farm()) {
        let plan = BucketPlan::new(&powers);
        let before = plan.owners(sharing.without(back));
        let after = plan.owners(sharing.with(back));
        for (before, after) in before.into_iter().zip(after) {
            prop_assert!(before == after || after == Some(back));
        }
    }

    #[test]
    fn the_map_does_not_depend_on_how_the_membership_came_about(
        (powers, sharing, lost) in farm(), losses in prop::collection::vec(0u8..12, 0..6)
    ) {
        // Another node computes its own plan and reaches the same view through a different history.
        let (one, other) = (BucketPlan::new(&powers), BucketPlan::new(&powers));
        let mut view = sharing.with(lost);
        for slot in losses {
            view = view.without(MemberSlot(slot));
            other.owners(view);
        }
        prop_assert_eq!(one.owners(sharing), other.owners(sharing));
    }

    #[test]
    fn shares_are_proportional_to_powers(powers in prop::collection::vec(1u32..9, 1..7)) {
        let plan = BucketPlan::new(&powers);
        let all: MemberSet = (0..powers.len() as u8).map(MemberSlot).collect();
        let total: u32 = powers.iter().sum();
        for (share, power) in shares(&plan, all).into_iter().zip(&powers) {
            let exact = f64::from(*power) * BUCKETS as f64 / f64::from(total);
            prop_assert!((f64::from(share) - exact).abs() < 1.0, "{share} of {exact}");
        }
    }
}
