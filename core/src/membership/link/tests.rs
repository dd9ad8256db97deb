//! Tests of the heartbeat session.

use std::assert_matches;

use super::*;

const OURS: Incarnation = Incarnation(1);
const LAN: LinkId = LinkId(0);

fn at(ms: u64) -> Instant {
    Instant::from_millis(ms)
}

/// Returns an acknowledgement of a heartbeat from the local node's current run.
fn own(number: u64) -> Option<(Incarnation, u64)> {
    Some((OURS, number))
}

#[test]
fn repeated_and_reordered_heartbeats_are_stale() {
    let mut c = HeartbeatSession::new(OURS);
    assert_matches!(c.receive(LAN, Incarnation(9), 2, own(1)), HeartbeatOutcome::Fresh { .. });
    assert_eq!(c.receive(LAN, Incarnation(9), 2, own(1)), HeartbeatOutcome::Stale);
    assert_eq!(c.receive(LAN, Incarnation(9), 1, own(1)), HeartbeatOutcome::Stale);
    // The same number on another network shows that the network works, but its content is not new.
    assert_eq!(
        c.receive(LinkId(1), Incarnation(9), 2, own(1)),
        HeartbeatOutcome::Fresh { restarted: false, latest: false, echo: None }
    );
}

#[test]
fn a_replay_from_before_the_local_start_is_never_accepted() {
    let mut c = HeartbeatSession::new(OURS);
    let peer = Incarnation(9);
    let earlier = |number| Some((Incarnation(0), number));
    for number in 1..100 {
        assert_eq!(c.receive(LAN, peer, number, earlier(500)), HeartbeatOutcome::Unproven);
        assert!(!c.believes(peer));
    }
    // The heartbeats must still be acknowledged, because the peer needs acknowledgements for its
    // own proof.
    assert_eq!(c.heard(), Some((peer, 99)));
    let sent = c.sending(at(10));
    assert_matches!(
        c.receive(LAN, peer, 100, own(sent)),
        HeartbeatOutcome::Fresh { latest: true, .. }
    );
    assert!(c.believes(peer) && !c.believes(Incarnation(8)));
    // The peer has proven that it is live, so its heartbeats count even without a valid
    // acknowledgement.
    assert_matches!(
        c.receive(LAN, peer, 101, earlier(501)),
        HeartbeatOutcome::Fresh { echo: None, .. }
    );
}

#[test]
fn a_restart_of_the_peer_is_reported_once_the_new_run_is_proven() {
    let mut c = HeartbeatSession::new(OURS);
    let sent = c.sending(at(10));
    c.receive(LAN, Incarnation(9), 5, own(sent));
    assert_eq!(c.receive(LAN, Incarnation(10), 1, None), HeartbeatOutcome::Unproven);
    assert!(!c.proven(), "the new run is not proven yet");
    assert_matches!(
        c.receive(LAN, Incarnation(10), 2, own(sent)),
        HeartbeatOutcome::Fresh { restarted: true, latest: true, .. }
    );
    assert_eq!(c.receive(LAN, Incarnation(9), 6, own(sent)), HeartbeatOutcome::Stale);
}

#[test]
fn a_retired_run_is_restored_if_it_acknowledges_a_later_heartbeat() {
    let mut c = HeartbeatSession::new(OURS);
    let (present, earlier) = (Incarnation(10), Incarnation(9));
    let before = c.sending(at(10));
    c.receive(LAN, present, 1, own(before));
    // A delayed datagram arrives from a run that ended long ago.
    c.receive(LAN, earlier, 7, None);
    assert_eq!(
        c.receive(LAN, present, 2, own(before)),
        HeartbeatOutcome::Stale,
        "this heartbeat could also be delayed"
    );
    let since = c.sending(at(20));
    assert_eq!(c.receive(LAN, present, 3, Some((Incarnation(2), since))), HeartbeatOutcome::Stale);
    assert_matches!(c.receive(LAN, present, 4, own(since)), HeartbeatOutcome::Fresh { .. });
    assert_eq!(c.receive(LAN, earlier, 8, own(before)), HeartbeatOutcome::Stale);
    assert_eq!(c.heard(), Some((present, 4)));
}

#[test]
fn an_echo_carries_the_send_time() {
    let mut c = HeartbeatSession::new(OURS);
    let one = c.sending(at(10));
    c.sending(at(20));
    let HeartbeatOutcome::Fresh { echo: Some(echo), .. } =
        c.receive(LAN, Incarnation(9), 1, own(one))
    else {
        panic!("the heartbeat acknowledges one from the local run");
    };
    assert_eq!(echo.sent, at(10));
    // An acknowledgement for an earlier local run is not a promise to the current run.
    assert_matches!(
        c.receive(LAN, Incarnation(9), 2, Some((Incarnation(0), one))),
        HeartbeatOutcome::Fresh { echo: None, .. }
    );
}
