//! Tests of the run gate and its notices, with real encryption.

use std::{assert_matches, cell::RefCell, net::SocketAddr};

use havre_core::{
    ids::{ClusterId, LinkId, ModuleId},
    wire::message::ClaimDecision,
};
use proptest::prelude::*;

use super::*;
use crate::network::{redacted::Redacted, seal::MemberIdentity};

const ONE: NodeId = NodeId(0);
const TWO: NodeId = NodeId(1);
const MESSAGE: Message =
    Message::ClaimReply { module: ModuleId(1), nonce: 1, verdict: ClaimDecision::Granted };

#[derive(Default)]
struct Outbox(RefCell<Vec<Vec<u8>>>);

impl Net for Outbox {
    fn send(&self, _link: LinkId, _to: SocketAddr, bytes: &[u8]) {
        self.0.borrow_mut().push(bytes.to_vec());
    }

    async fn receive(&self) -> Datagram {
        std::future::pending().await
    }

    fn try_receive(&self) -> Option<Datagram> {
        None
    }
}

struct Member {
    address: SocketAddr,
    sealer: Sealer,
    gate: RunGate,
    outbox: Outbox,
    peers: Peers,
}

fn at(last: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, last], 4800))
}

fn member(node: NodeId, run: u64, last: u8) -> Member {
    let peers = Peers::new();
    for (node, name, last) in [(ONE, "node1", 1), (TWO, "node2", 2)] {
        peers.place(node, LinkId(0), vec![at(last)]);
        peers.set_name(node, name);
    }
    let identity = MemberIdentity::of_node(ClusterId(7), node, &Redacted::new([1; 32]));
    let (sealer, gate) = (Sealer::new(identity, run), RunGate::default());
    Member { address: at(last), sealer, gate, outbox: Outbox::default(), peers }
}

type Received = Result<GateOutcome, Rejected>;

impl Member {
    fn receive(&mut self, ms: u64, from: SocketAddr, bytes: Vec<u8>) -> Received {
        let (now, datagram) = (Instant::from_millis(ms), Datagram { link: LinkId(0), from, bytes });
        self.gate.receive(now, &mut self.sealer, &self.outbox, &self.peers, &datagram)
    }

    /// Sends a message to `other`. Returns whether the message was admitted, and the outcome of any
    /// notice that `other` sent back.
    fn tell(&mut self, ms: u64, other: &mut Self) -> (bool, Option<GateOutcome>) {
        let bytes = self.sealer.seal(other.sealer.identity.node, &MESSAGE).expect("small");
        let outcome = other.receive(ms, self.address, bytes);
        let notice = other.outbox.0.borrow_mut().pop();
        let answer = notice.map(|bytes| self.receive(ms, other.address, bytes).expect("authentic"));
        (matches!(outcome, Ok(GateOutcome::Message { .. })), answer)
    }
}

#[test]
fn a_clone_is_refused_reported_and_kept_from_the_data_port() {
    let (mut real, mut clone, mut peer) = (member(ONE, 1, 1), member(ONE, 9, 5), member(TWO, 1, 2));
    let mut last_outcome = None;
    for ms in (0..2_000).step_by(200) {
        assert_eq!(real.tell(ms, &mut peer), (true, None));
        let (is_admitted, answer) = clone.tell(ms, &mut peer);
        assert!(!is_admitted);
        last_outcome = answer;
    }
    let addresses = RivalAddresses { holder: at(1).ip(), duplicate: at(5).ip() };
    assert_eq!(
        last_outcome,
        Some(GateOutcome::Duplicate { says: TWO, addresses, is_outranked: true })
    );
    let [report] = &peer.gate.take_reports()[..] else { panic!("it is logged once") };
    assert!(report.starts_with("two machines claim to be node1: 10.0.0.1 and 10.0.0.5"));
    let now = Instant::from_millis(2_000);
    assert_eq!(peer.gate.problems(now).count(), 1);
    assert_eq!(peer.gate.problems(now + SHOWN_FOR).count(), 0);
    peer.gate.publish_refusals(now, &peer.peers);
    assert!(peer.peers.is_refused(ONE, at(5).ip()) && !peer.peers.is_refused(ONE, at(1).ip()));
}

#[test]
fn a_node_with_an_old_run_number_is_renumbered_and_replays_stay_rejected() {
    let (mut before, mut peer) = (member(ONE, 9, 1), member(TWO, 1, 2));
    assert!(before.tell(0, &mut peer).0);
    let mut restored = member(ONE, 3, 1);
    let recorded = restored.sealer.seal(TWO, &MESSAGE).expect("small");
    assert_eq!(peer.receive(100, at(1), recorded.clone()), Err(Rejected::OldRun));
    let notice = peer.outbox.0.borrow_mut().pop().expect("a notice was sent");
    for _ in 0..2 {
        assert_eq!(restored.receive(100, at(2), notice.clone()), Ok(GateOutcome::Handled));
        assert_eq!(restored.sealer.run, 10, "a replayed notice has no effect");
    }
    assert_eq!(restored.tell(200, &mut peer), (true, None));
    assert_eq!(peer.receive(300, at(1), recorded), Err(Rejected::Replayed));
}

#[test]
fn a_reused_run_number_repeats_no_nonce_and_is_admitted() {
    for _ in 0..20 {
        let (mut first, mut again) = (member(ONE, 9, 1), member(ONE, 9, 1));
        assert_ne!(first.sealer.counter, again.sealer.counter);
        let mut peer = member(TWO, 1, 2);
        assert!(first.tell(0, &mut peer).0);
        assert_matches!(again.tell(100, &mut peer).1, None | Some(GateOutcome::Handled));
        assert!(again.tell(200, &mut peer).0);
    }
}

#[test]
fn a_memory_rollback_is_detected_and_a_replay_cannot_fake_one() {
    let (mut node, mut peer) = (member(ONE, 9, 1), member(TWO, 1, 2));
    let snapshot = node.sealer.counter;
    let recorded = node.sealer.seal(TWO, &MESSAGE).expect("small");
    assert!(peer.receive(0, at(1), recorded.clone()).is_ok());
    assert_eq!(peer.receive(0, at(1), recorded.clone()), Err(Rejected::Replayed));
    assert!(peer.outbox.0.borrow().is_empty(), "a copy made by the network triggers no notice");
    (0..100).for_each(|ms| assert!(node.tell(ms, &mut peer).0));
    assert_eq!(peer.receive(100, at(1), recorded), Err(Rejected::Replayed));
    let notice = peer.outbox.0.borrow_mut().pop().expect("it may have been restored");
    assert_eq!(node.receive(100, at(2), notice), Ok(GateOutcome::Handled));
    node.sealer.counter = snapshot;
    assert_eq!(node.tell(200, &mut peer), (false, Some(GateOutcome::RolledBack { says: TWO })));
    assert_eq!(node.sealer.run, 10);
}

#[test]
fn notices_survive_a_round_trip_and_every_altered_byte_is_noticed() {
    let holder = "fd00::1".parse().expect("an address");
    let addresses = RivalAddresses { holder, duplicate: at(5).ip() };
    let (one, two) = (member(ONE, 1, 1).sealer, member(TWO, 1, 2).sealer);
    for notice in [
        RunNotice::Renumber { above: 5 },
        RunNotice::Repeated { highest: 6 },
        RunNotice::Duplicate { addresses, is_outranked: true },
        RunNotice::Probe { incarnation: 7, address: holder },
        RunNotice::Withdrawn { addresses },
    ] {
        let bytes = one.seal_notice(TWO, 3, notice).remove(0);
        assert_eq!(two.open_notice(&bytes), Ok(ReceivedNotice { from: ONE, run: 3, notice }));
        assert!(DatagramHeader::split(&bytes).is_err(), "earlier releases must refuse it");
        for position in 0..bytes.len() {
            let mut altered = bytes.clone();
            altered[position] ^= 1;
            assert!(two.open_notice(&altered).is_err(), "byte {position}");
        }
    }
}

#[test]
fn the_bytes_of_a_notice_never_change() {
    let addresses = RivalAddresses { holder: at(1).ip(), duplicate: at(5).ip() };
    let notice = RunNotice::Duplicate { addresses, is_outranked: true };
    let bytes = member(TWO, 1, 2).sealer.seal_notice(ONE, 9, notice).remove(0);
    let hex: String = bytes.iter().map(|byte| format!("{byte:02x}")).collect();
    let golden = "4801010300000000000000070001000000000000000000090000000000000001\
                  00000000000000000000ffff0a00000100000000000000000000ffff0a000005\
                  020fa0e940edc9498bd1d504677efaf8605bb2d682fb8a7bada862520d69627f";
    assert_eq!(hex, golden);
}

proptest! {
    #[test]
    fn random_bytes_with_a_notice_header_are_rejected(
        mut bytes in prop::collection::vec(any::<u8>(), 90..100),
    ) {
        let notice = member(ONE, 1, 1).sealer.seal_notice(TWO, 1, RunNotice::Renumber { above: 1 });
        bytes[..16].copy_from_slice(&notice[0][..16]);
        prop_assert!(member(TWO, 1, 2).receive(0, at(1), bytes).is_err());
    }
}
