//! Tests of sealed datagrams.

use std::assert_matches;

use havre_core::{
    ids::ModuleId,
    wire::message::{ClaimDecision, WitnessAnswer, WitnessReply},
};
use proptest::prelude::*;

use super::*;

const CLUSTER: ClusterId = ClusterId(7);

fn key(byte: u8) -> ClusterKey {
    Redacted::new([byte; KEY_BYTES])
}

fn node(number: u16, run: u64) -> Sealer {
    Sealer::new(MemberIdentity::of_node(CLUSTER, NodeId(number), &key(1)), run)
}

fn message(nonce: u64) -> Message {
    Message::ClaimReply { module: ModuleId(1), nonce, verdict: ClaimDecision::Granted }
}

fn sealed(sender: &mut Sealer, nonce: u64) -> Vec<u8> {
    sender.seal(NodeId(1), &message(nonce)).expect("small")
}

#[test]
fn a_datagram_is_opened_by_its_receiver_with_the_senders_name() {
    let (mut a, mut b) = (node(0, 1), node(1, 1));
    let datagram = sealed(&mut a, 9);
    assert_eq!(b.open(&datagram), Ok((NodeId(0), message(9))));
}

#[test]
fn a_repeated_datagram_is_refused_even_out_of_order() {
    let (mut a, mut b) = (node(0, 1), node(1, 1));
    let datagrams: Vec<_> = (0..5).map(|n| sealed(&mut a, n)).collect();
    for index in [2, 0, 4, 1, 3] {
        assert!(b.open(&datagrams[index]).is_ok(), "{index}");
    }
    for datagram in &datagrams {
        assert_eq!(b.open(datagram), Err(Rejected::Replayed));
    }
}

#[test]
fn after_a_restart_the_new_run_is_accepted_and_the_old_one_refused() {
    let (mut old, mut new, mut b) = (node(0, 10), node(0, 11), node(1, 1));
    assert!(b.open(&sealed(&mut old, 1)).is_ok());
    let late = sealed(&mut old, 2);
    assert!(b.open(&sealed(&mut new, 3)).is_ok());
    assert_eq!(b.open(&late), Err(Rejected::OldRun));
    assert!(b.open(&sealed(&mut new, 4)).is_ok());
}

#[test]
fn another_cluster_a_wrong_key_and_a_wrong_receiver_are_told_apart() {
    let mut b = node(1, 1);
    let other = MemberIdentity::of_node(ClusterId(8), NodeId(0), &key(1));
    let datagram = sealed(&mut Sealer::new(other, 1), 1);
    assert_eq!(b.open(&datagram), Err(Rejected::OtherCluster));
    let outsider = MemberIdentity::of_node(CLUSTER, NodeId(0), &key(2));
    assert_eq!(b.open(&sealed(&mut Sealer::new(outsider, 1), 1)), Err(Rejected::Seal));
    let elsewhere = node(0, 1).seal(NodeId(2), &message(1)).expect("small");
    assert_eq!(b.open(&elsewhere), Err(Rejected::Misaddressed));
    let reflected = b.seal(NodeId(0), &message(1)).expect("small");
    assert_eq!(b.open(&reflected), Err(Rejected::Misaddressed));
}

#[test]
fn the_witness_exchanges_datagrams_with_nodes_but_cannot_impersonate_them() {
    let reply = WitnessReply {
        nonce: 1,
        verdict: WitnessAnswer::RefusedHeld { holder: NodeId(1), remaining_ms: 5 },
    };
    let reply = Message::WitnessReply { module: ModuleId(1), reply };
    let identity = MemberIdentity::of_witness(CLUSTER, witness_key(&key(1)));
    let mut witness = Sealer::new(identity.clone(), 1);
    let mut a = node(0, 1);
    let datagram = witness.seal(NodeId(0), &reply).expect("small");
    assert_eq!(a.open(&datagram), Ok((NodeId::WITNESS, reply)));
    let question = a.seal(NodeId::WITNESS, &message(3)).expect("small");
    assert_eq!(witness.open(&question), Ok((NodeId(0), message(3))));

    let forger = MemberIdentity {
        node: NodeId(1),
        nodes_key: Some(identity.witness_key),
        ..a.identity.clone()
    };
    let forged = Sealer::new(forger, 1).seal(NodeId(0), &message(4)).expect("small");
    assert_eq!(a.open(&forged), Err(Rejected::Seal));
}

#[test]
fn secrets_are_not_printed() {
    let shown = format!("{:?}", node(0, 1));
    assert!(shown.contains("(redacted)") && !shown.contains("1, 1, 1"), "{shown}");
}

#[test]
fn every_altered_byte_is_noticed() {
    let datagram = sealed(&mut node(0, 1), 1);
    for position in 0..datagram.len() {
        let mut altered = datagram.clone();
        altered[position] ^= 1;
        let mut b = node(1, 1);
        assert!(b.open(&altered).is_err(), "byte {position}");
        assert!(b.open(&datagram).is_ok(), "the true one still opens after {position}");
    }
}

proptest! {
    #[test]
    fn random_bytes_are_rejected(mut bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let mut b = node(1, 1);
        prop_assert!(b.open(&bytes).is_err());
        let header = DatagramHeader::new(CLUSTER, NodeId(0), NodeId(1), 1, 1).encode();
        let length = bytes.len().min(HEADER_BYTES);
        bytes[..length].copy_from_slice(&header[..length]);
        prop_assert!(b.open(&bytes).is_err());
    }
}

fn speaks(oldest: u8, newest: u8, number: u16) -> Sealer {
    let identity = MemberIdentity::of_node(CLUSTER, NodeId(number), &key(1));
    Sealer::speaking(VersionRange { oldest, newest }, identity, 1)
}

/// Sends a datagram. Returns its protocol version and whether `to` accepted it.
fn sends(from: &mut Sealer, to: &mut Sealer) -> (u8, Result<(), Rejected>) {
    let datagram = from.seal(to.identity.node, &message(1)).expect("small");
    (datagram[1], to.open(&datagram).map(drop))
}

#[test]
fn neighbouring_releases_find_the_newest_version_that_both_speak() {
    // The newer release starts with its oldest version, which the older release also supports.
    let (mut newer, mut older) = (speaks(1, 2, 0), speaks(1, 1, 1));
    assert_eq!(sends(&mut newer, &mut older), (1, Ok(())));
    assert_eq!(sends(&mut older, &mut newer), (1, Ok(())));
    assert_eq!(sends(&mut newer, &mut older), (1, Ok(())));
    // Both are upgraded. Each starts with version 1, and then both move to version 2.
    let (mut a, mut b) = (speaks(1, 2, 0), speaks(1, 2, 1));
    assert_eq!(sends(&mut a, &mut b), (1, Ok(())));
    assert_eq!(sends(&mut b, &mut a), (2, Ok(())));
    assert_eq!(sends(&mut a, &mut b), (2, Ok(())));
    // The newest release rejects version 1. Its own datagram shows the other release that both
    // support version 2.
    let (mut newest, mut middle) = (speaks(2, 3, 0), speaks(1, 2, 1));
    assert_matches!(sends(&mut middle, &mut newest), (1, Err(Rejected::Version(_))));
    assert_eq!(sends(&mut newest, &mut middle), (2, Ok(())));
    assert_eq!(sends(&mut middle, &mut newest), (2, Ok(())));
}

#[test]
fn releases_without_a_common_version_are_told_which_one_to_upgrade() {
    let (mut old, mut new) = (speaks(1, 1, 0), speaks(2, 3, 1));
    let (_, refused) = sends(&mut new, &mut old);
    let text = refused.expect_err("nothing in common").to_string();
    assert!(text.contains("this node speaks 1, the other 2 to 3; upgrade the local"), "{text}");
    let (_, refused) = sends(&mut old, &mut new);
    let text = refused.expect_err("nothing in common").to_string();
    assert!(text.contains("this node speaks 2 to 3, the other 1; upgrade the other"), "{text}");
}

#[test]
fn a_successor_may_run_an_older_release_than_the_machine_that_it_replaces() {
    let mut own = node(0, 1);
    own.open(&node(1, 1).seal(NodeId(0), &message(1)).expect("small")).expect("the same release");
    let mut successor = speaks(OURS.oldest, OURS.newest - 1, 1);
    assert!(successor.open(&sealed(&mut own, 1)).is_err());
    let greeting = own.seal_for_successor(NodeId(1), &message(4)).expect("small");
    assert!(successor.open(&greeting).is_ok());
}
