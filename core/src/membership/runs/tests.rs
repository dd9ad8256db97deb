//! Tests of the choice between the runs of one member.

use std::assert_matches;

use proptest::prelude::*;

use super::{RunAdmission::*, *};

/// The last byte of each test address. Addresses whose last byte is below 20 count as configured in
/// `cluster.xml`.
const HOME: u8 = 11;
const SECOND_HOME: u8 = 12;
const AWAY: u8 = 50;
const FAR_AWAY: u8 = 51;

fn ip(last: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, last])
}

#[derive(Default)]
struct Receiver {
    runs: MemberRuns,
    now_ms: u64,
    counter: u64,
}

impl Receiver {
    fn hears(&mut self, run: u64, at: u8) -> RunAdmission {
        self.counter += 1;
        let (counter, address) = (self.counter, ip(at));
        let sighting = RunSighting { run, counter, address, is_configured: at < 20 };
        self.runs.judge(Instant::from_millis(self.now_ms), sighting)
    }

    fn waits(&mut self, span: Duration) {
        self.now_ms += u64::try_from(span.as_millis()).expect("a short span");
    }

    /// Lets both runs send for two seconds, and asserts that the first run stays believed. Returns
    /// the last decision on the second run.
    #[track_caller]
    fn hears_both(&mut self, believed: (u64, u8), other: (u64, u8)) -> RunAdmission {
        let mut verdict = Undecided;
        for _ in 0..10 {
            assert_eq!(self.hears(believed.0, believed.1), Believed);
            verdict = self.hears(other.0, other.1);
            assert_matches!(verdict, Undecided | Duplicate { .. });
            self.waits(Duration::from_millis(200));
        }
        verdict
    }
}

fn believing(run: u64, at: u8) -> Receiver {
    let mut receiver = Receiver::default();
    assert_eq!(receiver.hears(run, at), Believed);
    receiver
}

#[test]
fn a_restarted_daemon_is_accepted_immediately() {
    for at in [HOME, AWAY] {
        let mut receiver = believing(1, at);
        for run in 2..20 {
            assert_eq!(receiver.hears(run, at), Believed);
        }
    }
}

#[test]
fn a_clone_is_refused_even_while_the_real_node_restarts_or_is_off() {
    let mut receiver = believing(1, HOME);
    let duplicate = Duplicate { holder: ip(HOME), is_outranked: true };
    assert_eq!(receiver.hears_both((1, HOME), (100, AWAY)), duplicate);
    assert_eq!(receiver.runs.refused_addresses(Instant::from_millis(2_000)), [ip(AWAY)]);
    assert_eq!(receiver.hears(2, HOME), Believed);
    receiver.waits(SILENCE_LONG * 10);
    assert_eq!(receiver.hears(100, AWAY), duplicate);
    assert_eq!(receiver.hears(101, AWAY), duplicate, "a restart does not help the clone");
    assert_eq!(receiver.hears(3, HOME), Believed);
}

#[test]
fn the_real_node_displaces_a_clone_that_was_heard_first() {
    let mut receiver = believing(100, AWAY);
    assert_eq!(receiver.hears(1, HOME), Renumber { above: 100 });
    assert_eq!(receiver.hears(101, HOME), Believed);
    let verdict = receiver.hears_both((101, HOME), (100, AWAY));
    assert_eq!(verdict, Duplicate { holder: ip(HOME), is_outranked: true });
}

#[test]
fn a_clone_that_takes_the_host_name_over_does_not_displace_a_live_node() {
    let mut receiver = believing(1, HOME);
    let verdict = receiver.hears_both((1, HOME), (100, SECOND_HOME));
    assert_eq!(verdict, Duplicate { holder: ip(HOME), is_outranked: false });
}

#[test]
fn a_node_with_a_new_address_is_believed_after_its_old_run_has_fallen_silent() {
    for (at, silence) in [(SECOND_HOME, SILENCE_SHORT), (AWAY, SILENCE_LONG)] {
        let mut receiver = believing(1, HOME);
        assert_eq!(receiver.hears(2, at), Undecided);
        receiver.waits(silence - Duration::from_millis(1));
        assert_matches!(receiver.hears(2, at), Undecided | Elsewhere);
        receiver.waits(Duration::from_millis(1));
        assert_eq!(receiver.hears(2, at), Believed);
    }
}

#[test]
fn behind_nat_the_first_machine_displaces_its_clone_permanently() {
    let mut receiver = believing(1, AWAY);
    assert_eq!(receiver.hears(100, AWAY), Believed, "it looks like a restart");
    assert_eq!(receiver.hears(1, AWAY), Renumber { above: 100 });
    assert_eq!(receiver.hears(101, AWAY), Believed);
    let verdict = receiver.hears_both((101, AWAY), (100, AWAY));
    assert_eq!(verdict, Duplicate { holder: ip(AWAY), is_outranked: false });
    assert!(receiver.runs.refused_addresses(Instant::from_millis(2_000)).is_empty());
    receiver.waits(PRESENCE);
    assert_eq!(receiver.hears(102, AWAY), Believed);
    assert_matches!(receiver.hears(100, AWAY), Duplicate { .. }, "the clone stays out");
}

#[test]
fn a_run_that_withdraws_is_replaced_immediately() {
    let mut receiver = believing(100, AWAY);
    receiver.hears_both((100, AWAY), (101, FAR_AWAY));
    receiver.runs.withdraw(100);
    assert_eq!(receiver.hears(101, FAR_AWAY), Believed);
}

#[test]
fn a_restored_node_is_told_to_renumber_or_that_its_counter_went_back() {
    let mut receiver = believing(10, HOME);
    assert_eq!(receiver.hears(5, HOME), Renumber { above: 10 });
    assert_eq!(receiver.hears(11, HOME), Believed);
    let old = RunSighting { run: 10, counter: 1, address: ip(HOME), is_configured: true };
    assert_eq!(receiver.runs.judge(Instant::ZERO, old), Repeated { highest: 1 });
}

fn sightings() -> impl Strategy<Value = Vec<(u64, u8, u64)>> {
    let places = prop::sample::select(vec![HOME, SECOND_HOME, AWAY, FAR_AWAY]);
    prop::collection::vec((1u64..30, places, 0u64..20_000), 1..100)
}

proptest! {
    #[test]
    fn the_believed_run_number_is_monotonic(sightings in sightings()) {
        let (mut receiver, mut believed) = (Receiver::default(), 0);
        for (run, at, pause_ms) in sightings {
            receiver.now_ms += pause_ms;
            if receiver.hears(run, at) == Believed {
                prop_assert!(run >= believed);
                believed = run;
            }
        }
    }

    #[test]
    fn a_configured_node_is_accepted_once_other_runs_stop_sending(sightings in sightings()) {
        let mut receiver = Receiver::default();
        for (run, at, pause_ms) in sightings {
            receiver.now_ms += pause_ms;
            receiver.hears(run, at);
        }
        receiver.waits(SILENCE_LONG);
        match receiver.hears(7, HOME) {
            Renumber { above } => prop_assert_eq!(receiver.hears(above + 100, HOME), Believed),
            verdict => prop_assert_eq!(verdict, Believed),
        }
    }
}
