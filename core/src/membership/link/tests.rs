//! Tests of the heartbeat session.

use super::*;

const OURS: Incarnation = Incarnation(1);
const LAN: LinkId = LinkId(0);

fn at(ms: u64) -> Instant {
    Instant::from_millis(ms)
}

/// An answer to a heartbeat of this run of ours.
fn own(number: u64) -> Option<(Incarnation, u64)> {
    Some((OURS, number))
}

#[test]
fn repeated_and_reordered_heartbeats_are_stale() {
    let mut c = HeartbeatSession::new(OURS);
    assert!(matches!(c.receive(LAN, Incarnation(9), 2, own(1)), HeartbeatOutcome::Fresh { .. }));
    assert_eq!(c.receive(LAN, Incarnation(9), 2, own(1)), HeartbeatOutcome::Stale);
    assert_eq!(c.receive(LAN, Incarnation(9), 1, own(1)), HeartbeatOutcome::Stale);
    // The same number on another network is news about that network, not about the peer.
    assert_eq!(
        c.receive(LinkId(1), Incarnation(9), 2, own(1)),
        HeartbeatOutcome::Fresh { restarted: false, latest: false, echo: None }
    );
}

#[test]
fn what_was_recorded_before_our_start_is_never_believed() {
    let mut c = HeartbeatSession::new(OURS);
    let peer = Incarnation(9);
    let earlier = |number| Some((Incarnation(0), number));
    for number in 1..100 {
        assert_eq!(c.receive(LAN, peer, number, earlier(500)), HeartbeatOutcome::Unproven);
        assert!(!c.believes(peer));
    }
    // The peer must know that it was heard, or it could prove nothing.
    assert_eq!(c.heard(), Some((peer, 99)));
    let sent = c.sending(at(10));
    assert!(matches!(
        c.receive(LAN, peer, 100, own(sent)),
        HeartbeatOutcome::Fresh { latest: true, .. }
    ));
    assert!(c.believes(peer) && !c.believes(Incarnation(8)));
    // It lives: that it hears us no more is news.
    assert!(matches!(
        c.receive(LAN, peer, 101, earlier(501)),
        HeartbeatOutcome::Fresh { echo: None, .. }
    ));
}

#[test]
fn a_new_run_of_the_peer_is_told_once_it_has_proven_itself() {
    let mut c = HeartbeatSession::new(OURS);
    let sent = c.sending(at(10));
    c.receive(LAN, Incarnation(9), 5, own(sent));
    assert_eq!(c.receive(LAN, Incarnation(10), 1, None), HeartbeatOutcome::Unproven);
    assert!(!c.proven(), "the run before it has ended");
    assert!(matches!(
        c.receive(LAN, Incarnation(10), 2, own(sent)),
        HeartbeatOutcome::Fresh { restarted: true, latest: true, .. }
    ));
    assert_eq!(c.receive(LAN, Incarnation(9), 6, own(sent)), HeartbeatOutcome::Stale);
}

#[test]
fn a_run_that_was_taken_for_ended_lives_if_it_answers_what_was_sent_since() {
    let mut c = HeartbeatSession::new(OURS);
    let (present, earlier) = (Incarnation(10), Incarnation(9));
    let before = c.sending(at(10));
    c.receive(LAN, present, 1, own(before));
    // The network kept this one back: the run that it belongs to ended long ago.
    c.receive(LAN, earlier, 7, None);
    assert_eq!(
        c.receive(LAN, present, 2, own(before)),
        HeartbeatOutcome::Stale,
        "it may be old too"
    );
    let since = c.sending(at(20));
    assert_eq!(c.receive(LAN, present, 3, Some((Incarnation(2), since))), HeartbeatOutcome::Stale);
    assert!(matches!(c.receive(LAN, present, 4, own(since)), HeartbeatOutcome::Fresh { .. }));
    assert_eq!(c.receive(LAN, earlier, 8, own(before)), HeartbeatOutcome::Stale);
    assert_eq!(c.heard(), Some((present, 4)));
}

#[test]
fn an_echo_names_the_moment_of_sending() {
    let mut c = HeartbeatSession::new(OURS);
    let one = c.sending(at(10));
    c.sending(at(20));
    let HeartbeatOutcome::Fresh { echo: Some(echo), .. } =
        c.receive(LAN, Incarnation(9), 1, own(one))
    else {
        panic!("the echo of our own run is found");
    };
    assert_eq!(echo.sent, at(10));
    // An echo of an earlier run of ours promises nothing to this one.
    assert!(matches!(
        c.receive(LAN, Incarnation(9), 2, Some((Incarnation(0), one))),
        HeartbeatOutcome::Fresh { echo: None, .. }
    ));
}
