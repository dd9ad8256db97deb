//! Tests of journals and replays. They use a machine that adds up its inputs and panics on the
//! input 7.

use super::*;
use crate::{
    image,
    machine::{Machine, Out},
};

#[derive(Debug, Default, Serialize, Deserialize)]
struct Sum(u64);

impl Machine for Sum {
    type Input = u64;
    type Action = u64;

    fn handle(&mut self, _now: Instant, input: u64, out: &mut Out<u64>) {
        assert!(input != 7, "no seven");
        self.0 += input;
        out.push(self.0);
    }
    fn handle_timeout(&mut self, _now: Instant, _out: &mut Out<u64>) {}
    fn deadline(&self) -> Option<Instant> {
        None
    }
    fn image(&self) -> Option<Vec<u8>> {
        image::encode(self)
    }
}

/// Builds a journal for a machine with the initial sum `start`. Each step is a pair of an input and
/// the sum that the machine emitted. The sum is `None` if the daemon exited during that step.
fn journal(start: u64, continues: bool, steps: &[(u64, Option<u64>)]) -> Vec<u8> {
    let mut bytes = Vec::new();
    let opening = SegmentOpening { now: Instant::ZERO, unix_us: 5_000_000, continues };
    opening.encode(&Sum(start).image().expect("a number"), &mut bytes);
    for (now, (input, sum)) in (1..).map(Instant::from_millis).zip(steps) {
        assert!(JournalEntry { now, input: Some(*input) }.encode(&mut bytes));
        bytes.extend(sum.iter().flat_map(|sum| digest(&[*sum])));
    }
    bytes
}

/// Replays the files. Returns the result and the messages of all panics.
fn repeat(files: &[Vec<u8>]) -> (Replay, Vec<String>) {
    let mut broke = Vec::new();
    let replay = replay::<Sum>(files, |_, _, shown| {
        if let ReplayEvent::Broke(text) = shown {
            broke.push(text.to_owned());
        }
    });
    (replay, broke)
}

#[test]
fn a_step_that_differs_is_named_with_its_time() {
    let (replay, _) = repeat(&[journal(1, false, &[(1, Some(2)), (2, Some(5)), (3, Some(7))])]);
    let difference = replay.difference.expect("1 + 1 + 2 is not 5");
    assert_eq!(difference.at, JournalMoment { now: Instant::from_millis(2), unix_us: 5_002_000 });
    assert_eq!(replay.steps, 3);
}

#[test]
fn a_continuing_segment_must_begin_with_the_replayed_state() {
    let first = journal(1, false, &[(1, Some(2))]);
    let (replay, _) = repeat(&[first.clone(), journal(2, true, &[(1, Some(3))])]);
    assert_eq!((replay.difference, replay.steps), (None, 2));
    let (replay, _) = repeat(&[first.clone(), journal(9, true, &[(1, Some(10))])]);
    assert!(replay.difference.is_some());
    // A new run of the daemon does not continue from the state of the previous run.
    let (replay, _) = repeat(&[first, journal(9, false, &[(1, Some(10))])]);
    assert_eq!(replay.difference, None);
}

#[test]
fn a_panic_is_expected_only_where_the_daemon_exited() {
    let (replay, broke) = repeat(&[journal(1, false, &[(1, Some(2)), (7, None)])]);
    assert_eq!((replay.difference, broke), (None, vec!["no seven".to_owned()]));
    let (replay, _) = repeat(&[journal(1, false, &[(7, Some(8)), (1, Some(9))])]);
    assert!(replay.difference.is_some_and(|difference| difference.what.contains("no seven")));
}
