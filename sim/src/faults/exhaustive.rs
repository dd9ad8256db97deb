//! Enumerates all plans in which up to three faults hit a mirror pair at steps of its protocol.
//!
//! The plans are not random. Each plan has a number, which encodes the faults and the moments at
//! which they fire. Running all numbers therefore covers every combination.

use std::time::Duration;

use super::{FIRST_FAULT_US, finish, whole};
use crate::{
    net::HostId,
    plan::{ClientLoad, ClusterSetup, PlanAction, PlanStep, RunPlan, Selector, Trigger, When},
    scenario::pair_steps,
    time::SimTime,
};

/// The heartbeat timeout.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The time from the first fault until all faults are healed, in microseconds.
const TROUBLE_US: u64 = 8_000_000;

const A: Selector = Selector::Host(HostId::A);
const B: Selector = Selector::Host(HostId::B);
const W: Selector = Selector::Host(HostId::W);

/// Returns the faults to choose from. A network cut lasts until a `HealAll` or the final healing.
fn faults() -> Vec<PlanAction> {
    let back_after = Some(TIMEOUT * 3);
    let power = |who| PlanAction::PowerCut { who, in_write: false, back_after };
    let crash = |who| PlanAction::Crash { who, back_after: Some(TIMEOUT / 10) };
    let cut = |from, to| PlanAction::Cut { from, to, both: true, net: None };
    vec![
        power(A),
        power(B),
        power(W),
        crash(A),
        crash(B),
        cut(A, B),
        cut(A, W),
        cut(B, W),
        PlanAction::Isolate(A),
        PlanAction::Isolate(B),
        PlanAction::HealAll,
    ]
}

/// Returns the possible times of the second and third faults, relative to the previous fault.
fn moments() -> Vec<When> {
    let event = |trigger, nth| When::Event { trigger, nth, delay: Duration::ZERO };
    let records = (1..=8).map(|nth| event(Trigger::Record, nth));
    let steps = [Trigger::Promotion, Trigger::ResyncStarts, Trigger::ResyncEnds, Trigger::Ack];
    let times = [Duration::ZERO, TIMEOUT / 2, TIMEOUT * 6 / 5, TIMEOUT * 5];
    let events = records.chain(steps.into_iter().map(|trigger| event(trigger, 1)));
    events.chain(times.into_iter().map(When::After)).collect()
}

/// Returns the number of plans that have at most `faults_max` faults.
pub fn count(faults_max: u32) -> u64 {
    let (faults, moments) = (faults().len() as u64, moments().len() as u64);
    (0..faults_max).map(|others| faults * (faults * moments).pow(others)).sum()
}

/// Returns the plan with this number, counted from 1. Numbers beyond the last plan wrap around.
pub fn plan(number: u64) -> RunPlan {
    let (faults, moments) = (faults(), moments());
    let mut rest = number.saturating_sub(1) % count(3);
    let others = (0..3).find(|others| rest < count(others + 1)).expect("below the count of three");
    rest -= count(others);
    let mut digit = |base: usize| {
        let digit = rest % base as u64;
        rest /= base as u64;
        digit as usize
    };
    let load = ClientLoad { every: Duration::from_millis(20), blocks: 16, ..ClientLoad::default() };
    let setup =
        ClusterSetup { timeout: TIMEOUT, pulse: TIMEOUT / 5, load, ..ClusterSetup::default() };
    let mut steps = pair_steps();
    let first = When::At(SimTime::from_micros(FIRST_FAULT_US));
    steps.push(PlanStep { when: first, action: faults[digit(faults.len())].clone(), line: None });
    for _ in 0..others {
        let when = moments[digit(moments.len())].clone();
        steps.push(PlanStep { when, action: faults[digit(faults.len())].clone(), line: None });
    }
    finish(FIRST_FAULT_US + TROUBLE_US, &setup, &mut steps);
    whole(format!("plan {number}"), setup, steps)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn every_number_gives_a_different_plan() {
        let text = |number| format!("{:?}", plan(number).steps);
        let all: BTreeSet<String> = (1..=count(2)).map(text).collect();
        assert_eq!(all.len() as u64, count(2));
        assert_eq!(text(count(3) + 1), text(1));
    }
}
