//! Tests what the filter in user mode adds to the verdict of the XDP program.

use havre_core::{
    config::module::{InterfaceKind, RuleFilter, RuleProtocol},
    filter::FilterBucket,
    members::{MemberSet, MemberSlot},
};
use havre_ebpf::{
    frames::{FrameBuilder, FrameContent},
    layout::mac_value,
    rewrite::FrameDisposition::{Drop, Pass, Transmit},
};

use super::*;
use crate::system::filter::plan::{
    ModuleShare, plan,
    tests::{CLIENT, OWN, interface, ip, macs, rule, table},
};

const VIPS: [&str; 2] = ["10.0.0.100", "fd00::100"];

/// Returns the plan of the leader, in which all buckets have the same owner and holders.
fn planned(owner: u8, holders: u64) -> InterfacePlan {
    let mut table = table(0, vec![rule(RuleProtocol::Tcp, Some(80), RuleFilter::OnAddr, 0)], 1);
    let bucket = FilterBucket { owner: Some(MemberSlot(owner)), holders: MemberSet(holders) };
    table.groups[0].buckets.fill(bucket);
    let interface = interface(InterfaceKind::VmacDirected, &VIPS);
    plan(&[ModuleShare { table: &table, interface: &interface, number: 0 }], OWN, &macs())
        .expect("it fits")
}

fn state() -> PathState {
    PathState::new(&planned(0, 0), || Instant::FAR_FUTURE)
}

#[test]
fn a_connection_stays_although_it_is_too_young_to_be_listed_until_its_port_is_reused() {
    for (client, vip) in ["10.0.0.1", "fd00::1"].into_iter().zip(VIPS) {
        let syn = FrameBuilder::new(mac_value(OWN), mac_value(CLIENT), ip(client), ip(vip));
        let ack = syn.with(FrameContent::Tcp { from: 40_000, to: 80, flags: 16 });
        let mut state = state();
        assert_eq!(state.decide(&mut syn.bytes()), Pass);
        state.replace_plan(planned(1, 1));
        // This listing began before the connection.
        state.flows.relist(HashSet::new());
        assert_eq!(state.decide(&mut ack.bytes()), Pass, "{vip}: the connection is here");
        assert_eq!(state.decide(&mut syn.bytes()), Transmit, "{vip}: a new connection");
        assert_eq!(state.decide(&mut ack.bytes()), Transmit, "{vip}: the new connection's packet");
    }
}

#[test]
fn only_the_claims_of_other_members_are_hidden_from_the_network_stack() {
    let member = *macs().values().last().expect("three members");
    let (IpAddr::V4(v4), IpAddr::V6(v6)) = (ip(VIPS[0]), ip(VIPS[1])) else { unreachable!() };
    for (sender, wanted) in [(member, Drop), (CLIENT, Pass)] {
        assert_eq!(state().decide(&mut arp::announcements(sender, v4)[1]), wanted);
        assert_eq!(state().decide(&mut nd::announcement(sender, v6)), wanted);
    }
    let mut unrelated = arp::announcements(member, [10, 0, 0, 9].into())[1];
    assert_eq!(state().decide(&mut unrelated), Pass);
}

#[test]
fn a_link_that_fails_is_reported() {
    struct Broken;
    impl FrameLink for Broken {
        fn exchange(&mut self, _: impl FnMut(&mut [u8]) -> FrameDisposition) -> io::Result<()> {
            Err(io::Error::other("unplugged"))
        }
        fn transmit(&mut self, _: &[u8]) -> io::Result<()> {
            Ok(())
        }
    }
    let clock = || Instant::FAR_FUTURE;
    let filter = UserFilter::start(vec![Broken], &planned(0, 0), clock, |_| Ok(Vec::new()));
    let filter = filter.expect("threads can be started");
    while filter.failure().is_none() {
        thread::yield_now();
    }
    assert_eq!(filter.failure().as_deref(), Some("unplugged"));
}
