//! Adds a liveness test to a plan. A mirror has three members: two nodes and the witness. After the
//! faults, two members are healed while the third stays faulty. The two healed members must serve
//! the application, if they are allowed to. Finally the third member is healed too.
//!
//! Without this test, a cluster that recovers only when everything is repaired would pass every
//! plan. TigerBeetle's simulator found such bugs only in a mode like this one.

use std::time::Duration;

use super::{DrawSequence, HEALED_WITHIN};
use crate::{
    expect::{Condition, Property},
    net::HostId,
    plan::{ClusterSetup, PlanAction, PlanStep, Selector, When},
    time::SimTime,
};

/// Chooses the fault of the member that is not healed.
fn lasting_fault(third: HostId, draw: &mut DrawSequence) -> PlanAction {
    let who = Selector::Host(third);
    let cut = |from, to| PlanAction::Cut { from, to, both: false, net: None };
    match draw.between(0, 4) {
        0 => PlanAction::PowerCut { who, in_write: false, back_after: None },
        1 => PlanAction::Pause { who, span: None },
        2 => PlanAction::Isolate(who),
        // Cut one direction only, so that the member can send but not receive, or the reverse.
        3 => cut(Selector::Others, who),
        _ => cut(who, Selector::Others),
    }
}

/// Adds the steps that heal two members and expect them to serve, if they are allowed to.
pub(super) fn core_first(
    at: u64,
    setup: &ClusterSetup,
    draw: &mut DrawSequence,
    steps: &mut Vec<PlanStep>,
) {
    let then = |action| PlanStep { when: When::After(Duration::ZERO), action, line: None };
    let third = draw.pick(&[HostId::A, HostId::B, HostId::W]);
    let conditions = match third {
        HostId::W => vec![Condition::PrimaryServes, Condition::InSync],
        data => vec![Condition::ServesIfItMay(Selector::Host(data.other()))],
    };
    let within = HEALED_WITHIN + setup.timeout * 4;
    let when = When::At(SimTime::from_micros(at));
    steps.push(PlanStep { when, action: PlanAction::Calm, line: None });
    steps.push(then(lasting_fault(third, draw)));
    steps.push(then(PlanAction::Expect { conditions, within, property: Property::WaitsEnd }));
}
