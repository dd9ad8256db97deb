//! Tests of the replies that give and keep the permission to run.

use std::time::Duration;

use super::*;
use crate::{
    generation::Origin,
    ids::NodeId,
    wire::message::{ClaimDecision, WitnessAnswer},
};

const LEASE: Duration = Duration::from_millis(750);

fn at(ms: u64) -> Instant {
    Instant::from_millis(ms)
}

/// Creates a `Quorum` for the daemon with the number `run`, and makes it send a claim. Returns the
/// `Quorum` and the claim's number.
fn asking(run: u64) -> (Quorum, u64) {
    let config = QuorumSettings {
        kind: PolicyKind::Lease,
        node: NodeId(0),
        peer: NodeId(1),
        lease: LEASE,
        attempt: LEASE * 2,
        resend: LEASE / 10,
        notice_period: Duration::ZERO,
    };
    let mut quorum = Quorum::new(config, Incarnation(run), at(0));
    let mut out = Out::new();
    quorum.handle(at(10), QuorumInput::PeerAlive(true), &mut out);
    let (creator, origin) = (NodeId(0), Origin::Failover);
    let generation = Generation { number: 2, creator, nonce: 7, origin };
    quorum.handle(
        at(10),
        QuorumInput::Acquire { generation, forced: false, history: Vec::new() },
        &mut out,
    );
    let asked = out.drain().find_map(|action| match action {
        QuorumAction::Claim(claim) => Some(claim.nonce),
        _ => None,
    });
    (quorum, asked.expect("a responding peer is sent a claim"))
}

#[test]
fn a_consent_for_an_earlier_run_is_ignored() {
    let (_, earlier) = asking(0x5eed_0001);
    let (mut quorum, present) = asking(0xfeed_0002);
    let mut out = Out::new();
    let granted = |nonce| QuorumInput::ClaimAnswered { nonce, verdict: ClaimDecision::Granted };
    quorum.handle(at(20), granted(earlier), &mut out);
    assert!(!quorum.held());
    quorum.handle(at(20), granted(present), &mut out);
    assert!(quorum.held());
}

#[test]
fn a_grant_for_an_earlier_run_is_ignored() {
    let ask = |run| {
        let (mut quorum, _) = asking(run);
        let mut out = Out::new();
        quorum.handle(at(20), QuorumInput::Unbound, &mut out);
        quorum.handle(at(20), QuorumInput::PeerAlive(false), &mut out);
        let asked = out.drain().find_map(|action| match action {
            QuorumAction::Ask(request) => Some(request.nonce),
            _ => None,
        });
        (quorum, asked.expect("a node without a peer asks the witness"))
    };
    let (_, earlier) = ask(0x5eed_0001);
    let (mut quorum, present) = ask(0xfeed_0002);
    let verdict = WitnessAnswer::Granted { epoch: Epoch(1), generation: None, in_sync: Vec::new() };
    let mut out = Out::new();
    for (nonce, held) in [(earlier, false), (present, true)] {
        let reply = WitnessReply { nonce, verdict: verdict.clone() };
        quorum.handle(at(30), QuorumInput::WitnessAnswered(reply), &mut out);
        assert_eq!(quorum.held(), held);
    }
}

#[test]
fn a_last_man_needs_its_lease_from_a_sign_of_a_rival_until_the_next_grant() {
    let (mut quorum, nonce) = asking(1);
    let mut out = Out::new();
    let verdict = ClaimDecision::Granted;
    quorum.handle(at(20), QuorumInput::ClaimAnswered { nonce, verdict }, &mut out);
    quorum.handle(at(30), QuorumInput::PeerOutdated(true), &mut out);
    quorum.handle_timeout(at(40), &mut out);
    let nonce = out.drain().find_map(|action| match action {
        QuorumAction::Ask(request) => Some(request.nonce),
        _ => None,
    });
    let nonce = nonce.expect("the holder asks the witness too");
    let refused = WitnessAnswer::RefusedHeld { holder: NodeId(1), remaining_ms: 100 };
    let granted = WitnessAnswer::Granted { epoch: Epoch(2), generation: None, in_sync: Vec::new() };
    for (verdict, needs_lease) in [(refused, true), (granted, false)] {
        let reply = WitnessReply { nonce, verdict };
        quorum.handle(at(50), QuorumInput::WitnessAnswered(reply), &mut out);
        assert_eq!(quorum.permitted_until().is_some(), needs_lease);
    }
}
