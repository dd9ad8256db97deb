//! Example-based and property tests of the farm's leader election.

use proptest::prelude::*;

use super::*;

const ALL: MemberSet = MemberSet(0b1111);

fn own(slot: u8) -> LocalMember {
    LocalMember {
        slot: MemberSlot(slot),
        ready: true,
        draining: false,
        listened: true,
        leader: None,
        sharing: MemberSet::EMPTY,
        holds: false,
    }
}

fn other(slot: u8) -> RemoteMember {
    RemoteMember {
        slot: MemberSlot(slot),
        ready: true,
        listening: false,
        draining: false,
        hears: ALL,
        leader: None,
        sharing: MemberSet::EMPTY,
    }
}

fn led_by(slot: u8, sharing: u64) -> FarmView {
    FarmView { leader: Some(MemberSlot(slot)), sharing: MemberSet(sharing) }
}

#[test]
fn a_node_alone_leads_itself_once_it_has_listened() {
    assert_eq!(elect(own(2), &[]), led_by(2, 0b100));
    assert_eq!(elect(LocalMember { listened: false, ..own(2) }, &[]), FarmView::default());
}

#[test]
fn the_lowest_candidate_leads_and_the_others_wait_for_it() {
    assert_eq!(elect(own(0), &[other(1), other(2)]), led_by(0, 0b111));
    assert_eq!(elect(own(1), &[other(0), other(2)]), FarmView::default());
}

#[test]
fn a_rejoining_node_follows_the_existing_leader() {
    let leader =
        RemoteMember { leader: Some(MemberSlot(1)), sharing: MemberSet(0b110), ..other(1) };
    assert_eq!(elect(own(0), &[leader, other(2)]), led_by(1, 0b110));
}

#[test]
fn of_two_leaders_that_meet_the_higher_yields() {
    let high = RemoteMember { leader: Some(MemberSlot(2)), sharing: MemberSet(0b100), ..other(2) };
    let low = LocalMember { leader: Some(MemberSlot(1)), sharing: MemberSet(0b10), ..own(1) };
    assert_eq!(elect(low, &[high]), led_by(1, 0b110));
    let low = RemoteMember { leader: Some(MemberSlot(1)), sharing: MemberSet(0b110), ..other(1) };
    let high = LocalMember { leader: Some(MemberSlot(2)), sharing: MemberSet(0b100), ..own(2) };
    assert_eq!(elect(high, &[low]), led_by(1, 0b110));
}

#[test]
fn the_last_decision_of_an_unresponsive_leader_is_kept_until_the_timeout() {
    let held = LocalMember {
        leader: Some(MemberSlot(0)),
        sharing: MemberSet(0b111),
        holds: true,
        ..own(1)
    };
    assert_eq!(elect(held, &[other(2)]), led_by(0, 0b111));
    assert_eq!(elect(LocalMember { holds: false, ..held }, &[other(2)]), led_by(1, 0b110));
}

#[test]
fn a_node_cut_off_from_the_leader_accepts_nothing_while_others_follow_that_leader() {
    let follower =
        RemoteMember { leader: Some(MemberSlot(0)), sharing: MemberSet(0b110), ..other(2) };
    assert_eq!(elect(own(1), &[follower]), FarmView::default());
    // When the follower has lost the leader too, the remaining member with the lowest slot leads.
    let lost = RemoteMember { hears: MemberSet(0b110), ..follower };
    assert_eq!(elect(own(1), &[lost]), led_by(1, 0b110));
}

#[test]
fn of_two_leaders_that_share_only_a_follower_the_higher_yields() {
    let leader = LocalMember { leader: Some(MemberSlot(1)), sharing: MemberSet(0b1010), ..own(1) };
    let follower_of = |slot| RemoteMember { leader: Some(MemberSlot(slot)), ..other(3) };
    assert_eq!(elect(leader, &[follower_of(0)]), FarmView::default());
    assert_eq!(elect(leader, &[follower_of(2)]), led_by(1, 0b1010));
}

#[test]
fn one_way_heartbeats_count_as_no_contact() {
    let deaf = RemoteMember { hears: MemberSet(0b1), leader: Some(MemberSlot(0)), ..other(0) };
    assert_eq!(elect(own(1), &[deaf]), led_by(1, 0b10));
}

#[test]
fn a_node_that_still_listens_is_not_counted() {
    let listening = RemoteMember { listening: true, ..other(1) };
    assert_eq!(elect(own(0), &[listening]), led_by(0, 0b1));
    // Member 0 is still listening for heartbeats, but it has the lower slot. Member 1 therefore
    // waits for it to become leader.
    let listening = RemoteMember { listening: true, ..other(0) };
    assert_eq!(elect(own(1), &[listening]), FarmView::default());
}

#[test]
fn a_draining_node_leads_only_if_no_other_node_can() {
    let draining = LocalMember { draining: true, ..own(0) };
    assert_eq!(elect(draining, &[other(1)]), FarmView::default());
    assert_eq!(elect(draining, &[]), led_by(0, 0));
}

/// Generates a farm in which all members receive each other's heartbeats. The members start in
/// arbitrary states.
fn farm() -> impl Strategy<Value = Vec<LocalMember>> {
    let member = (any::<[bool; 2]>(), proptest::option::of(0u8..6));
    prop::collection::vec(member, 1..6).prop_map(|members| {
        let nodes = members.len() as u8;
        let member =
            |(slot, ([ready, draining], leader)): (u8, ([bool; 2], Option<u8>))| LocalMember {
                ready,
                draining,
                leader: leader.filter(|leader| *leader < nodes).map(MemberSlot),
                ..own(slot)
            };
        (0..).zip(members).map(member).collect()
    })
}

fn round(farm: &[LocalMember]) -> Vec<LocalMember> {
    let everybody: MemberSet = farm.iter().map(|own| own.slot).collect();
    let seen = |own: &LocalMember| RemoteMember {
        slot: own.slot,
        ready: own.ready,
        listening: false,
        draining: own.draining,
        hears: everybody,
        leader: own.leader,
        sharing: own.sharing,
    };
    let decide = |own: &LocalMember| {
        let others: Vec<_> = farm.iter().filter(|o| o.slot != own.slot).map(seen).collect();
        let view = elect(*own, &others);
        LocalMember { leader: view.leader, sharing: view.sharing, ..*own }
    };
    farm.iter().map(decide).collect()
}

proptest! {
    #[test]
    fn connected_members_agree_after_a_few_rounds(farm in farm()) {
        let mut now = farm;
        for _ in 0..4 {
            now = round(&now);
        }
        let ready: Vec<_> = now.iter().filter(|own| own.ready).collect();
        let expected: MemberSet =
            ready.iter().filter(|own| !own.draining).map(|own| own.slot).collect();
        for own in &ready {
            prop_assert_eq!(own.leader, ready[0].leader, "{:?}", now);
            prop_assert_eq!(own.sharing, expected, "{:?}", now);
        }
        prop_assert_eq!(&round(&now), &now, "the agreement is stable");
    }
}
