//! Adds faults that happen while a node is powered off: its data are erased, or restored from an
//! old backup.

use std::time::Duration;

use super::DrawSequence;
use crate::{
    chance::{Chance, DrawPurpose},
    net::HostId,
    plan::{ClusterSetup, DiskStep, PlanAction, PlanStep, Selector, When},
    time::SimTime,
};

/// Adds one or two such faults, starting between the times `from` and `to` (in microseconds). In
/// half of the cases, the other node is powered off too.
///
/// The faults use a separate sequence of random draws, so that the rest of the seed's plan does not
/// change.
pub(super) fn add(seed: u64, setup: &ClusterSetup, from: u64, to: u64, steps: &mut Vec<PlanStep>) {
    let mut draw = DrawSequence { chance: Chance::new(seed, DrawPurpose::Plan, 5), number: 0 };
    let timeout = crate::time::micros(setup.timeout);
    let mut at = draw.between(from, to);
    for _ in 0..draw.between(1, 2) {
        let host = draw.pick(&HostId::DATA);
        let who = Selector::Host(host);
        let mut push = |at: u64, action| {
            let when = When::At(SimTime::from_micros(at));
            steps.push(PlanStep { when, action, line: None });
        };
        let put_back = draw.one_in(2);
        let disk = |fault| PlanAction::Disk { who, fault, span: None };
        if put_back {
            push(at, disk(DiskStep::BackUp));
            // Let the backup age, because a fresh backup would be identical to the data.
            at += draw.between(12_000_000, 30_000_000);
        }
        let off = draw.between(200_000, timeout * 5);
        if draw.one_in(2) {
            let back_after = Some(Duration::from_micros(draw.between(100_000, off * 2)));
            let who = Selector::Host(host.other());
            push(at, PlanAction::PowerCut { who, in_write: false, back_after });
        }
        let back_after = Some(Duration::from_micros(off));
        push(at + 1_000, PlanAction::PowerCut { who, in_write: false, back_after });
        push(at + 100_000, disk(if put_back { DiskStep::PutBack } else { DiskStep::Empty }));
        at += off + draw.between(5_000_000, 40_000_000);
    }
}
