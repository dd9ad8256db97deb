//! Test helpers that check the *laws*, a few properties that every state machine must have. If a
//! law is broken, the helper panics with a message that names the law.

use std::{fmt::Debug, time::Duration};

use serde::de::DeserializeOwned;

use crate::{
    image,
    machine::{Machine, Out},
    time::Instant,
};

/// One step of a test run: a pause, followed by an optional input. If a deadline falls within the
/// pause, the machine's timeout handler is called.
pub type TimedInput<I> = (Duration, Option<I>);

/// Runs a machine and checks the laws along the way. Returns the commands that the machine emitted,
/// each with its time.
///
/// The laws are:
/// - The same inputs produce the same commands.
/// - A timeout before the deadline changes nothing.
/// - After a timeout, the deadline is later than the current time.
/// - No input causes a panic.
#[track_caller]
pub fn run<M>(fresh: impl Fn() -> M, steps: &[TimedInput<M::Input>]) -> Vec<(Instant, M::Action)>
where
    M: Machine,
    M::Input: Clone,
    M::Action: Debug + PartialEq,
{
    let once = timeline(&mut fresh(), steps, false);
    let again = timeline(&mut fresh(), steps, true);
    assert_eq!(
        once, again,
        "law: the same inputs must give the same timeline, even with spurious timeouts"
    );
    once
}

#[track_caller]
fn timeline<M>(
    machine: &mut M,
    steps: &[TimedInput<M::Input>],
    spurious: bool,
) -> Vec<(Instant, M::Action)>
where
    M: Machine,
    M::Input: Clone,
    M::Action: Debug + PartialEq,
{
    let mut now = Instant::ZERO;
    let mut commands = Vec::new();
    let mut out = Out::new();
    for (pause, input) in steps {
        let until = now + *pause;
        fire_deadlines(machine, &mut now, until, &mut commands);
        now = until;
        if spurious && machine.deadline().is_none_or(|at| at > now) {
            machine.handle_timeout(now, &mut out);
            assert!(
                out.is_empty(),
                "law: a spurious timeout emits no commands: {:?}",
                out.as_slice()
            );
        }
        if let Some(input) = input {
            machine.handle(now, input.clone(), &mut out);
        }
        commands.extend(out.drain().map(|action| (now, action)));
    }
    commands
}

/// Advances the time to `until`, and calls the machine's timeout handler at each deadline on the
/// way.
#[track_caller]
fn fire_deadlines<M: Machine>(
    machine: &mut M,
    now: &mut Instant,
    until: Instant,
    commands: &mut Vec<(Instant, M::Action)>,
) {
    let mut out = Out::new();
    let mut fired = 0;
    while let Some(at) = machine.deadline().filter(|at| *at <= until) {
        *now = at.max(*now);
        machine.handle_timeout(*now, &mut out);
        commands.extend(out.drain().map(|action| (*now, action)));
        let next = machine.deadline();
        assert!(
            next.is_none_or(|next| next > *now),
            "law: after a timeout at {now} the deadline must be later, but it is {next:?}"
        );
        fired += 1;
        assert!(fired < 1_000_000, "law: a finite time contains a finite number of deadlines");
    }
}

/// Encodes the machine's state as an image, and returns a new machine restored from that image.
/// Also checks the law that the image contains the machine's whole state.
#[track_caller]
pub fn revived<M: Machine + DeserializeOwned>(machine: &M) -> M {
    let image = machine.image().expect("law: a machine that is revived has an image");
    let revived: M = image::decode(&image).expect("law: an image can be read");
    assert!(
        revived.image() == Some(image),
        "law: a machine restored from an image must produce the same image"
    );
    revived
}
